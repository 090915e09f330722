//! Waits for the results of cancelled chunks. A cancel ends a job at once, but its node reports only when the program has stopped,
//! and only that result says which items have finished.

use std::collections::{BTreeMap, BTreeSet};

use api_types::chunk;
use http_service::{Problem, ProblemKind};
use node::{NodeEvent, NodeView};
use protocol::limits::DEFAULT_KILL_GRACE_MS;
use protocol::{AttemptState, JobId, JobState, NodeId};
use system::clock::wall_ms;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::time::timeout;

use crate::NodeClient;
use crate::limits::{LATE_RESULT_LOOKS, LATE_RESULT_MARGIN_MS, LATE_RESULT_PAUSE};

/// The end of a wait for late results.
pub struct LateResults {
    /// A state with the results that have come. The jobs must be read from this one.
    pub view: NodeView,
    /// A job whose result is still expected.
    pub missing: Option<JobId>,
}

impl LateResults {
    /// The state, or a refusal that is safe to repeat if a result is still expected.
    pub fn or_refuse(self) -> Result<NodeView, Problem> {
        let Some(job) = self.missing else { return Ok(self.view) };
        let detail = format!(
            "the cancelled chunk {job} is still stopping, so it is not known yet which of its items have finished; \
             repeating is safe"
        );
        Err(Problem::new(ProblemKind::Stopping, detail).about(Some(job)).not_accepted())
    }
}

/// Waits a few seconds for the results of those of the jobs that are cancelled chunks. Returns at once if none is expected.
///
/// A result is not expected from a node that is lost or holds no attempt, nor long after the job's `kill_grace`.
pub async fn wait_for_late_results(
    client: &NodeClient,
    view: NodeView,
    ids: &[JobId],
) -> Result<LateResults, Problem> {
    let mut awaited: BTreeMap<JobId, NodeId> = BTreeMap::new();
    for id in ids {
        awaited.extend(reporting_node(&view, *id).map(|node| (*id, node)));
    }
    if awaited.is_empty() {
        return Ok(LateResults { view, missing: None });
    }
    // Subscribes before reading the state again, so that no result is missed in between.
    let mut events = client.events();
    let mut view = client.view().await?;
    awaited.retain(|id, _| reporting_node(&view, *id).is_some());
    for _ in 0..LATE_RESULT_LOOKS {
        if awaited.is_empty() {
            break;
        }
        let ids = awaited.keys().copied().collect();
        let is_over = timeout(LATE_RESULT_PAUSE, results(&mut events, ids)).await.is_err();
        let before = std::mem::replace(&mut view, client.view().await?);
        // A node drops an attempt that has not started without a word. One look proves nothing: a slot is free before its result
        // is in the log, and the roster may be older than the attempt.
        let has_dropped = |node: NodeId| is_over && is_idle(&before, node) && is_idle(&view, node);
        awaited.retain(|id, node| reporting_node(&view, *id).is_some() && !has_dropped(*node));
    }
    Ok(LateResults { view, missing: awaited.into_keys().next() })
}

/// The node from which the result of a cancelled chunk can still come. A job that has left the ledger gets no result any more.
fn reporting_node(view: &NodeView, id: JobId) -> Option<NodeId> {
    if view.ledger.state(id)? != JobState::Cancelled {
        return None;
    }
    let job = view.ledger.job(id)?;
    let attempt = job.attempts.last()?;
    let is_stopping = attempt.state == AttemptState::Cancelled && attempt.finished_wall_ms.is_none();
    // In a later attempt, the job has the results of the earlier ones until then.
    let has_result =
        job.result.as_ref().is_some_and(|result| result.retry_pause_ms().is_none() || job.failures == 0);
    if !is_stopping || has_result || !job.spec.labels.contains_key(chunk::LABEL) {
        return None;
    }
    let grace_ms = job.spec.extensions.kill_grace_ms.unwrap_or(DEFAULT_KILL_GRACE_MS);
    let is_overdue = wall_ms().saturating_sub(job.finished_wall_ms?) > grace_ms + LATE_RESULT_MARGIN_MS;
    let is_alive = view.roster.iter().any(|node| node.id == attempt.node && node.alive);
    let is_lost = view.roster_is_new && !is_alive;
    (!is_overdue && !is_lost).then_some(attempt.node)
}

fn is_idle(view: &NodeView, id: NodeId) -> bool {
    let mut nodes = view.roster.iter();
    view.roster_is_new && nodes.any(|node| node.id == id && node.has_reported() && node.running == 0)
}

/// Returns when all these jobs have got a result. One that is missed among too many events is found by the next look.
async fn results(events: &mut Receiver<NodeEvent>, mut ids: BTreeSet<JobId>) {
    while !ids.is_empty() {
        match events.recv().await {
            Ok(NodeEvent::Job { job, .. }) if job.result.is_some() => {
                ids.remove(&job.id);
            }
            Err(RecvError::Closed) => return,
            _ => {}
        }
    }
}
