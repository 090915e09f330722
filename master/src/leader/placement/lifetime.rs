//! Keeps a job away from ephemeral nodes that may end before it does, as long as the cluster has another node for it.

use alloc::vec::Vec;

use protocol::placement_hints::Lifetime;
use protocol::{AttemptState, Job, JobSpec, NodeId, NodeLoad, PlacementReason};

use super::{RunsJobs, could_ever};
use crate::ledger::Ledger;

/// What is known of the time that a job needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeNeeded {
    pub(crate) timeout_ms: Option<u64>,
    /// The end of an ephemeral node has stopped the job before.
    pub(crate) was_stopped: bool,
}

impl TimeNeeded {
    /// `job` is `None` if it has no attempts. `node` returns what is known of a node.
    pub(crate) fn of<'a>(
        spec: &JobSpec,
        job: Option<&Job>,
        ledger: &Ledger,
        node: impl Fn(NodeId) -> Option<&'a NodeLoad>,
    ) -> Self {
        // A new leader has not heard yet whether a node is leaving.
        let works = |node: &NodeLoad| node.alive && node.has_reported() && !node.offer.draining;
        let has_ended = |id: &NodeId| ledger.was_ephemeral(*id) && !node(*id).is_some_and(works);
        let was_stopped = job.is_some_and(|job| nodes_that_lost(job).iter().any(has_ended));
        Self { timeout_ms: spec.timeout_ms, was_stopped }
    }

    /// Returns true if nothing suggests that the job could outlast any node.
    pub(crate) fn is_unknown(self) -> bool {
        self == Self::default()
    }

    /// Returns true if the node may end before the job does.
    pub(crate) fn outlasts(self, node: &NodeLoad) -> bool {
        match (node.offer.lifetime(), self.timeout_ms) {
            (Lifetime::Lasting, _) => false,
            (Lifetime::Left(left_ms), Some(timeout_ms)) => timeout_ms > left_ms,
            (Lifetime::Left(_) | Lifetime::Unknown, _) => self.was_stopped,
        }
    }

    /// Returns true if one of these nodes could ever run the job to its end. A node that has not reported yet might.
    pub(crate) fn has_lasting_node<'a>(
        self,
        spec: &JobSpec,
        nodes: impl Iterator<Item = &'a NodeLoad>,
        leader: Option<NodeId>,
        runs_jobs: RunsJobs,
    ) -> bool {
        for node in nodes {
            let is_idle_leader = Some(node.id) == leader && runs_jobs == RunsJobs::Never;
            if !node.alive || node.offer.draining || is_idle_leader {
                continue;
            }
            if !node.has_reported() || (!self.outlasts(node) && could_ever(spec, node)) {
                return true;
            }
        }
        false
    }
}

/// The nodes on which attempts of the job were lost, sorted. Does not change while the job is queued. A prefetched attempt does not
/// count, because it is short or has not begun.
pub(crate) fn nodes_that_lost(job: &Job) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    // The lost attempt of a queued evaluation can be adopted, and ephemeral nodes run no evaluations.
    if job.spec.extensions.recodex.is_some() {
        return nodes;
    }
    for attempt in &job.attempts {
        let was_prefetched = matches!(attempt.details.placement, Some(PlacementReason::Prefetched { .. }));
        if attempt.state == AttemptState::Lost && !attempt.details.is_requeued && !was_prefetched {
            nodes.push(attempt.node);
        }
    }
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
