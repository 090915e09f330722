//! The earliest and the latest time to start a job.

use serde::{Deserialize, Serialize};

/// A time to start a job: the earliest (`delay`, `run_at`) or the latest (`expires`). This is calendar time, so it also
/// passes while the whole cluster is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StartTime {
    /// Milliseconds since 1970.
    At(u64),
    /// Milliseconds after the cluster accepted the job.
    After(u64),
}

impl StartTime {
    /// The time in milliseconds since 1970, for a job that was accepted at `accepted_ms`.
    #[must_use]
    pub fn wall_ms(self, accepted_ms: u64) -> u64 {
        match self {
            Self::At(at_ms) => at_ms,
            Self::After(after_ms) => accepted_ms.saturating_add(after_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_from_the_acceptance() {
        assert_eq!((StartTime::At(7).wall_ms(100), StartTime::After(7).wall_ms(100)), (7, 107));
        assert_eq!(StartTime::After(7).wall_ms(u64::MAX), u64::MAX);
    }
}
