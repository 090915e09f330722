//! Why attempts of a job were lost. The job records only that they were; the cause is in its facts.

use std::collections::BTreeMap;

use api_types::AttemptLoss;
use node::json;
use protocol::limits::ATTEMPTS_KEPT;
use protocol::{AttemptState, FactKind, Job, LossCause};

use super::FoundJob;
use crate::context::ApiContext;

/// An attempt has at most four facts: assigned, lost, released and a late result.
const JOB_FACTS: usize = 4 * ATTEMPTS_KEPT;
/// The code of [`LossCause::Silent`].
const SILENT: &str = "silent";

/// The losses whose facts this node has, in the order of the attempts.
pub(super) async fn of(context: &ApiContext, found: &FoundJob) -> Vec<AttemptLoss> {
    let job = &found.job;
    if !job.attempts.iter().any(|attempt| attempt.state == AttemptState::Lost || attempt.details.is_requeued)
    {
        return Vec::new();
    }
    let older = match context.node.handle.history.now() {
        Some(history) => history.facts_of(job.id, Some(job), JOB_FACTS).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let ledger = &found.view.ledger;
    let facts = ledger.facts_after(0).map(|fact| &**fact).chain(&older);
    let losses = facts.filter_map(|fact| match fact.kind {
        FactKind::Requeued { attempt, node, cause, .. } if attempt.job == job.id => {
            let (code, text) = words(cause, &json::node_name(ledger, node));
            Some((attempt.attempt, AttemptLoss { attempt: attempt.attempt, code: code.into(), text }))
        }
        _ => None,
    });
    losses.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// The advice for the last long attempt that was lost to silence.
pub(super) fn advice(job: &Job, losses: &[AttemptLoss]) -> Option<String> {
    let is_silent = |number| losses.iter().any(|loss| loss.attempt == number && loss.code == SILENT);
    job.attempts.iter().rev().filter(|attempt| is_silent(attempt.number)).find_map(node::silence::advice)
}

fn words(cause: LossCause, node: &str) -> (&'static str, String) {
    match cause {
        LossCause::Silent => (SILENT, format!("{node} stopped answering")),
        LossCause::Restarted => ("restarted", format!("{node} restarted")),
        LossCause::Late => ("late", format!("a worker attached to {node} did not answer in time")),
        LossCause::WorkerGone => ("worker-gone", format!("the worker attached to {node} is gone")),
        LossCause::NotStarted => ("not-started", format!("{node} gave it back before it started")),
        LossCause::Abandoned => ("abandoned", format!("{node} was shut down")),
        LossCause::Requested => ("requeued", format!("it was stopped on {node} on request")),
        LossCause::OutOfMemory => ("out-of-memory", format!("{node} had no memory left")),
        LossCause::Unsupervised => ("unsupervised", format!("its supervisor on {node} was killed")),
    }
}
