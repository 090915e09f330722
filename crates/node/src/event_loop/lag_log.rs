//! Limits the lines about late ticks. On a busy machine nearly every tick is late, and its lines would hide all others.

use std::time::Duration;

use tokio::time::Instant;

/// A tick that is later than this is logged.
const LOGGED_LAG: Duration = Duration::from_millis(100);
/// Shortest time between two lines.
const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LagLog {
    logged_at: Option<Instant>,
}

impl LagLog {
    /// Whether this tick gets a line.
    pub(super) fn admits(&mut self, late: Duration, now: Instant) -> bool {
        if late <= LOGGED_LAG || self.logged_at.is_some_and(|at| now < at + INTERVAL) {
            return false;
        }
        self.logged_at = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_ticks_are_logged_once_a_minute() {
        let start = Instant::now();
        let mut log = LagLog::default();
        assert!(!log.admits(LOGGED_LAG, start));
        let is_logged = |second: &u64| log.admits(2 * LOGGED_LAG, start + Duration::from_secs(*second));
        assert_eq!((1..150).filter(is_logged).collect::<Vec<_>>(), [1, 61, 121]);
    }
}
