//! Suggests a value for the field `memory` from what a job has used.

use protocol::{FailureReason, Job, JobState};

/// Least suggestion. Below it, the program's libraries decide more than its data.
const LEAST_BYTES: u64 = 16 << 20;

/// A limit for jobs like this one. `None` unless its program has succeeded or was killed for its memory, because any other may have
/// ended before its peak.
#[must_use]
pub fn suggested_bytes(job: &Job) -> Option<u64> {
    let peak = job.attempts.last()?.details.memory_peak_bytes?;
    let bytes = match (job.state, job.reason) {
        (JobState::Succeeded, _) => peak.saturating_add(peak / 4),
        // Nobody knows how much more it would have taken.
        (JobState::Failed, Some(FailureReason::Memory)) => peak.max(job.spec.memory_bytes).saturating_mul(2),
        _ => return None,
    };
    readable(bytes)
}

/// The same, but only for a job that was killed for its memory.
#[must_use]
pub fn after_kill(job: &Job) -> Option<u64> {
    suggested_bytes(job).filter(|_| job.state == JobState::Failed)
}

/// Rounds up to a quarter of a power of two: 512, 640, 768, 896 and 1024 MiB.
fn readable(bytes: u64) -> Option<u64> {
    let bytes = bytes.max(LEAST_BYTES);
    bytes.checked_next_multiple_of(1 << (bytes.ilog2() - 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_is_rounded_up_by_less_than_a_quarter() {
        for (mib, rounded) in [(0, 16), (17, 20), (375, 384), (512, 512), (513, 640), (9_000, 10_240)] {
            assert_eq!(readable(mib << 20), Some(rounded << 20));
        }
        assert_eq!(readable(u64::MAX), None);
    }
}
