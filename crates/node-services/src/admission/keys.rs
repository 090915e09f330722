//! Answers a request by its idempotency key, which outlives the stored files that the request names.

use http_service::Problem;
use protocol::{Answer, BatchRound, Refusal, Request};

use crate::limits::APPLY_PATIENCE;
use crate::{NodeClient, problem};

/// The key and the fingerprint of a request that submits jobs.
pub(super) fn of(request: &Request) -> Option<(&str, [u8; 32])> {
    match request {
        Request::Submit { key, fingerprint, .. } => Some((key.as_deref()?, *fingerprint)),
        Request::SubmitAll(jobs) | Request::SubmitBatch(BatchRound { jobs, .. }) => {
            Some((jobs.key.as_deref()?, jobs.fingerprint))
        }
        _ => None,
    }
}

/// What the leader would answer, if the key is known. The request itself must not go there: the key could
/// expire on the way, and the jobs would be accepted without their files.
pub(super) async fn known_answer(client: &NodeClient, request: &Request) -> Result<Option<Answer>, Problem> {
    let Some((key, fingerprint)) = of(request) else { return Ok(None) };
    let view = client.majority_view(APPLY_PATIENCE, "no majority can be reached; repeating is safe").await;
    let ledger = view.map_err(Problem::not_accepted)?.ledger;
    let Some((job, known)) = ledger.job_of_key(key) else { return Ok(None) };
    if known != fingerprint {
        return Err(problem::refused(Refusal::KeyReused { job }, None));
    }
    Ok(Some(match request {
        Request::Submit { .. } => Answer::Accepted { job, replayed: true },
        _ => Answer::AllAccepted { first: job, jobs: request.jobs().len() as u32, replayed: true },
    }))
}
