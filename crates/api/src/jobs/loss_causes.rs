//! Why attempts of a job were taken back. The job records only that they were; the cause is in its facts.

use std::collections::BTreeMap;

use node::NodeView;
use protocol::limits::ATTEMPTS_KEPT;
use protocol::{AttemptState, FactKind, Job, LossCause, NodeId};

use crate::context::ApiContext;

/// An attempt has at most four facts: assigned, lost, released and a late result.
const JOB_FACTS: usize = 4 * ATTEMPTS_KEPT;

/// From which node an attempt was taken back, and why.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    pub(super) node: NodeId,
    pub(super) cause: LossCause,
}

/// The losses whose facts this node has, by the number of the attempt.
pub(super) async fn of(context: &ApiContext, job: &Job, view: &NodeView) -> BTreeMap<u32, Loss> {
    let mut losses = BTreeMap::new();
    if !job.attempts.iter().any(|attempt| attempt.state == AttemptState::Lost || attempt.details.is_requeued)
    {
        return losses;
    }
    let older = match context.node.handle.history.now() {
        Some(history) => history.facts_of(job.id, Some(job), JOB_FACTS).await.unwrap_or_default(),
        None => Vec::new(),
    };
    for fact in view.ledger.facts_after(0).map(|fact| &**fact).chain(&older) {
        if let FactKind::Requeued { attempt, node, cause, .. } = fact.kind
            && attempt.job == job.id
        {
            losses.insert(attempt.attempt, Loss { node, cause });
        }
    }
    losses
}
