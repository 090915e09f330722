//! Messages to the monitor: progress reported by workers, and events that no worker reports.

use bytes::Bytes;
use master::Ledger;
use protocol::recodex::is_bad_job;
use protocol::{FactKind, Job, JobId, JobState, LossCause};

/// Identity of the monitor, which the sender must know.
const MONITOR: &[u8] = b"recodex-monitor";
/// The worker is lost, and another one gets the job.
const ABORTED: &str = "ABORTED";
/// The job has failed for good.
pub(super) const FAILED: &str = "FAILED";

/// Returns a message addressed to the monitor.
pub(super) fn addressed(message: Vec<Bytes>) -> Vec<Bytes> {
    std::iter::once(Bytes::from_static(MONITOR)).chain(message).collect()
}

/// Returns the message for a job's new state.
pub(super) fn state_message(id: &str, state: &'static str) -> Vec<Bytes> {
    vec![Bytes::copy_from_slice(id.as_bytes()), Bytes::from_static(state.as_bytes())]
}

/// Returns the message for a fact. Returns `None` if the fact does not concern an evaluation or the monitor.
pub(super) fn of_fact(what: &FactKind, ledger: &Ledger) -> Option<Vec<Bytes>> {
    let recodex_job = |id: JobId| ledger.job(id).filter(|job| job.spec.extensions.recodex.is_some());
    let (job, state) = match what {
        FactKind::Requeued { attempt, state: JobState::Failed, .. } => (recodex_job(attempt.job)?, FAILED),
        // The attempt had not started, so nothing was aborted.
        FactKind::Requeued { cause: LossCause::NotStarted, .. } => return None,
        FactKind::Requeued { attempt, .. } => (recodex_job(attempt.job)?, ABORTED),
        FactKind::Finished { attempt, state: JobState::Failed, .. } => {
            (recodex_job(attempt.job).filter(|job| !was_bad(job))?, FAILED)
        }
        FactKind::Expired { job, .. } => (recodex_job(*job)?, FAILED),
        _ => return None,
    };
    let evaluation = job.spec.extensions.recodex.as_ref()?;
    Some(state_message(&evaluation.id, state))
}

/// Returns true if the job itself was at fault. Then its worker has already informed the monitor.
fn was_bad(job: &Job) -> bool {
    job.result.as_ref().is_some_and(|outcome| is_bad_job(outcome))
}
