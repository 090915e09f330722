//! Errors that only nodes return. `http-service` has those of every container.

use http_service::{Problem, ProblemKind};
use master::Ledger;
use protocol::submit::FieldError;
use protocol::{JobId, Refusal};
use storage::HistoryError;

/// Error for an invalid submission. It is `TooLarge` if only the size of the payload is wrong.
pub fn submission(errors: Vec<FieldError>) -> Problem {
    let only_size = errors.iter().all(|e| e.field == "payload" && e.limit.is_some());
    Problem::fields(if only_size { ProblemKind::TooLarge } else { ProblemKind::Invalid }, errors)
}

/// The request may have been carried out, or may still be.
pub fn outcome_unknown(id: Option<JobId>) -> Problem {
    Problem::new(ProblemKind::OutcomeUnknown, unknown_outcome_text(id)).about(id)
}

/// The same for a request that a leader has got, but could not decide.
pub(crate) fn undecided(id: Option<JobId>) -> Problem {
    let detail = format!("no leader with a majority has answered in time, and {}", unknown_outcome_text(id));
    Problem::new(ProblemKind::OutcomeUnknown, detail).about(id)
}

fn unknown_outcome_text(id: Option<JobId>) -> &'static str {
    match id {
        Some(_) => {
            "the request may have been accepted: ask for this id, or repeat it with the same Idempotency-Key"
        }
        None => "the request may have been carried out: check that, or repeat it",
    }
}

/// A request has waited for transfers between the nodes as long as it may. `was_sent`: the leader may have it.
pub(crate) fn too_slow(id: Option<JobId>, was_sent: bool) -> Problem {
    let minutes = protocol::limits::TRANSFER_WAIT_MS / 60_000;
    let reason =
        format!("the links between the nodes are too slow: data was still on its way after {minutes} min");
    if !was_sent {
        return Problem::new(ProblemKind::Full, format!("{reason}; repeating is safe")).not_accepted();
    }
    let advice = "the request may still take effect: check that, or repeat it with the same Idempotency-Key";
    Problem::new(ProblemKind::OutcomeUnknown, format!("{reason}; {advice}")).about(id)
}

/// The node was stopped by `/stop`.
pub fn stopped() -> Problem {
    Problem::stopped("node")
}

/// History cannot be read.
pub fn history(error: &HistoryError) -> Problem {
    Problem::new(ProblemKind::Internal, error.to_string())
}

/// The job may be in a part of history that this node still lacks. The kind is as for a stopped node, so clients ask another one.
pub fn incomplete() -> Problem {
    unavailable(
        "this node does not know the job, and is still fetching history from the others; ask one of them",
    )
}

/// The job is unknown. If jobs of its age are past their retention it may have been one of them, so the error is `Forgotten`.
pub fn unknown_job(ledger: &Ledger, id: JobId) -> Problem {
    if may_be_forgotten(ledger, id) {
        let detail = "jobs of that time were deleted after their retention time";
        return Problem::new(ProblemKind::Forgotten, detail);
    }
    Problem::new(ProblemKind::NotFound, "there is no such job")
}

/// Returns true if jobs of this one's age are past their retention.
pub fn may_be_forgotten(ledger: &Ledger, id: JobId) -> bool {
    let created_ms = (id.0 >> 80) as u64;
    let forgotten = ledger.retention_floor();
    forgotten.upto > 0 && created_ms <= forgotten.wall_ms
}

/// This node takes no part because its disk failed. The kind is as for a stopped node, so clients ask another one.
pub fn unavailable(why: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Stopped, why)
}

/// Fewer voters than `--expect` demands have ever been in sync.
pub fn starting(voters: usize, expected: usize) -> Problem {
    let detail = "no jobs are accepted until enough voters have been in sync";
    let detail = match expected.saturating_sub(voters) {
        0 => detail.to_string(),
        missing => format!("{detail}: {voters} of {expected} are there (--expect), {missing} more must join"),
    };
    Problem::new(ProblemKind::Starting, detail).not_accepted()
}

/// Converts a refusal by the leader. `id` is the job that the request was about.
pub fn refused(refusal: Refusal, id: Option<JobId>) -> Problem {
    let problem = Problem::new;
    match refusal {
        Refusal::NotLeader | Refusal::Stale => {
            problem(ProblemKind::NoQuorum, "there is no leader").not_accepted()
        }
        Refusal::Starting => starting(0, 0),
        Refusal::Full => {
            problem(ProblemKind::Full, "the queue is at its bound; try again later").not_accepted()
        }
        Refusal::Short(what) => problem(ProblemKind::Full, &what).not_accepted(),
        Refusal::KeyReused { job } => {
            let detail = "this Idempotency-Key was used for another request, which created another job";
            problem(ProblemKind::KeyReused, detail).about(Some(job))
        }
        Refusal::NameTaken { name } => {
            Problem::new(ProblemKind::NameTaken, format!("a live node already bears the name {name:?}"))
        }
        Refusal::NotFound => problem(ProblemKind::NotFound, "there is no such job").about(id),
        Refusal::Ended { job } => problem(ProblemKind::Ended, "the job has ended already").about(Some(job)),
        Refusal::Running { job } => {
            let detail = "the job is running: only a job that waits can be held or given another priority";
            problem(ProblemKind::Running, detail).about(Some(job))
        }
        Refusal::Impossible(why) => Problem::new(ProblemKind::Invalid, why),
        // An earlier evaluation that was submitted again by hand.
        Refusal::NoWorker => {
            Problem::new(ProblemKind::Invalid, "no connected ReCodEx worker has the required headers")
        }
        Refusal::Frozen => {
            Problem::new(ProblemKind::NoQuorum, "no evaluations are accepted now").not_accepted()
        }
        Refusal::Withdrawn => Problem::new(ProblemKind::NoQuorum, "the request was withdrawn").not_accepted(),
        Refusal::NotNow(why) => Problem::new(ProblemKind::NoQuorum, why).not_accepted(),
        Refusal::BatchOpen { batch } => {
            let detail = "the batch has jobs that have not ended, or was retried just now";
            problem(ProblemKind::BatchOpen, detail).about(Some(batch))
        }
        Refusal::Unsettled { parent } => {
            let detail = format!("job {parent} ended while this request was decided; repeating is safe");
            Problem::new(ProblemKind::NoQuorum, detail).not_accepted()
        }
    }
}
