//! Decides whether and when a job gets another attempt after a failure or a loss.
//!
//! After the n-th failure, a job waits for base·2^(n-1), at most `max`. A hash of the job's id and of n reduces this by
//! up to one half, so jobs that failed together are not retried together, and every node computes the same time. Lost
//! workers are counted separately and have their own pause.

use super::EntryApplier;
use crate::limits::LOST_PAUSE_MS;
use protocol::{FailureReason, Job, JobId, JobSpec, JobState, LossCause, Mutant, Outcome, RetryRule};

/// Retry rules, chosen by the command. Old log entries keep the rules of the program version that wrote them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryRules {
    /// Every failure is retried, after the full pause.
    First,
    /// The job's own rules apply.
    OfJob,
    /// No failure is retried.
    Never,
}

/// The consequence of a lost attempt for its job.
pub(super) struct RetryDecision {
    pub(super) state: JobState,
    pub(super) reason: Option<FailureReason>,
    pub(super) pause_ms: u64,
}

/// The pause after the job's latest failure. `failures` includes that one. Returns `None` if there is no further attempt.
pub(super) fn pause_after_failure(
    rules: RetryRules,
    job: &Job,
    failures: u32,
    (reason, outcome): (FailureReason, &Outcome),
    most_attempts: usize,
) -> Option<u64> {
    let spec = &*job.spec;
    // The node has applied the rule of a chunk's items.
    let round_pause_ms = outcome.retry_pause_ms();
    let is_last = round_pause_ms.is_none() && failures + losses_that_count(job) >= spec.max_attempts;
    if spec.extensions.at_most_once || is_last || job.attempts.len() >= most_attempts {
        return None;
    }
    let full_ms = doubled(spec.retry_base_ms, failures - 1).min(spec.retry_max_ms);
    match rules {
        RetryRules::First => Some(full_ms),
        RetryRules::Never => None,
        RetryRules::OfJob if let Some(pause_ms) = round_pause_ms => {
            Some(jittered(pause_ms, job.id, failures))
        }
        RetryRules::OfJob => {
            is_retried(spec, reason, outcome.exit_code).then(|| jittered(full_ms, job.id, failures))
        }
    }
}

/// Number of lost workers that count as failures. For evaluations all of them do, because the front end counts both together.
fn losses_that_count(job: &Job) -> u32 {
    if job.spec.extensions.recodex.is_some() { job.lost } else { 0 }
}

fn is_retried(spec: &JobSpec, reason: FailureReason, exit_code: Option<i32>) -> bool {
    match &spec.extensions.retry {
        Some(rule) => rule.covers(reason, exit_code),
        None => RetryRule::default_rule().covers(reason, exit_code),
    }
}

impl EntryApplier<'_> {
    /// Returns true if a job that has had an attempt must not get another one.
    pub(super) fn is_spent(&self, spec: &JobSpec) -> bool {
        if self.ledger.breaks(Mutant::OnceMore) {
            return false;
        }
        spec.extensions.at_most_once
    }

    /// Decides what happens to a job whose attempt was lost. Losses that the job may have caused ([`counts`]) count
    /// towards `max_lost`; from the second one on, the job pauses, each time twice as long. A restart of the worker
    /// does not count, because the whole cluster may have restarted. So only the limit on attempts stops a job that
    /// crashes its node, if the node always returns before it counts as lost. A lab worker that is only late does not
    /// count either: it may still deliver the result. An at-most-once job fails, even if its attempt has not started.
    pub(super) fn after_loss(&self, job: &Job, lost: u32, cause: LossCause) -> RetryDecision {
        let is_evaluation = job.spec.extensions.recodex.is_some();
        let failures = if is_evaluation { job.failures } else { 0 };
        let poison = lost + failures >= job.spec.max_lost && counts(cause);
        if poison || self.is_spent(&job.spec) || job.attempts.len() >= self.ledger.limits.attempts {
            return RetryDecision { state: JobState::Failed, reason: Some(FailureReason::Lost), pause_ms: 0 };
        }
        if lost < 2 || !counts(cause) || is_evaluation {
            return RetryDecision { state: JobState::Queued, reason: None, pause_ms: 0 };
        }
        let pause_ms = doubled(LOST_PAUSE_MS, lost - 2).min(job.spec.retry_max_ms);
        RetryDecision { state: JobState::Scheduled, reason: None, pause_ms }
    }
}

/// Returns true if the job may have caused such a loss.
pub(super) fn counts(cause: LossCause) -> bool {
    match cause {
        LossCause::Silent | LossCause::WorkerGone | LossCause::OutOfMemory | LossCause::Unsupervised => true,
        LossCause::Restarted
        | LossCause::Late
        | LossCause::NotStarted
        | LossCause::Abandoned
        | LossCause::Requested => false,
    }
}

/// Doubles `base_ms` `times` times. Saturates instead of overflowing.
fn doubled(base_ms: u64, times: u32) -> u64 {
    base_ms.saturating_mul(1_u64.checked_shl(times).unwrap_or(u64::MAX))
}

/// Returns a value between half of `full_ms` and all of it, both included.
fn jittered(full_ms: u64, id: JobId, failures: u32) -> u64 {
    let half_ms = full_ms / 2;
    half_ms + hash(id, failures) % (full_ms - half_ms + 1)
}

/// A hash in which every input bit affects about half of the output bits (the steps of SplitMix64).
fn hash(id: JobId, failures: u32) -> u64 {
    let halves = [(id.0 >> 64) as u64, id.0 as u64, u64::from(failures)];
    halves.into_iter().fold(0, |hash: u64, word| {
        let mixed = (hash ^ word).wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_spread_over_its_upper_half_and_the_same_each_time() {
        let pauses: alloc::vec::Vec<u64> = (0..1_000).map(|id| jittered(1_000, JobId(id), 1)).collect();
        assert!(pauses.iter().all(|ms| (500..=1_000).contains(ms)));
        for tenth in (500..1_000).step_by(50) {
            let here = pauses.iter().filter(|ms| (tenth..tenth + 50).contains(*ms)).count();
            assert!((60..150).contains(&here), "{here} of 1000 pauses from {tenth} ms on");
        }
        assert_eq!(jittered(1_000, JobId(7), 1), pauses[7]);
        assert_ne!(jittered(1_000, JobId(7), 2), pauses[7]);
        assert_eq!((jittered(0, JobId(7), 1), jittered(u64::MAX, JobId(7), 1) >= u64::MAX / 2), (0, true));
    }

    #[test]
    fn doubling_never_runs_over() {
        assert_eq!((doubled(3, 0), doubled(3, 4), doubled(3, 64)), (3, 48, u64::MAX));
    }
}
