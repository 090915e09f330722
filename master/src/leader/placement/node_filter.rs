//! The nodes that a job passes over although they could run it. The scheduler and its explanation both ask a [`NodeFilter`].
//!
//! Only the nodes that could not run the job's command are excluded for good. Any other node is avoided only while the cluster has a
//! better one for the job, so avoiding never makes a job fail.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use protocol::leader_headers::BatchPause;
use protocol::{Job, JobSpec, NodeId, NodeLoad, failed_nodes, placement_hints};

use super::{Obstacle, Policy, RunsJobs, TimeNeeded, could_ever, overflow_after_ms};
use crate::leader::feasibility::excluded_nodes;
use crate::ledger::Ledger;

/// The nodes that keep failing the jobs of one batch. None of them is paused while no other node does better.
pub(crate) type FailingNodes = BTreeMap<NodeId, Option<BatchPause>>;

/// What is known of a job.
#[derive(Clone, Copy)]
pub(crate) struct JobFacts<'a> {
    pub(crate) spec: &'a JobSpec,
    /// `None` if it has no attempts.
    pub(crate) tried: Option<&'a Job>,
    /// How long its current attempt has run.
    pub(crate) used_ms: u64,
    /// The time for which a retry waits for another node is not over.
    pub(crate) may_wait: bool,
    /// Those of its batch.
    pub(crate) failing: &'a FailingNodes,
}

/// What is known of the cluster.
pub(crate) struct ClusterFacts<'a, Nodes> {
    pub(crate) ledger: &'a Ledger,
    /// The members.
    pub(crate) nodes: Nodes,
    pub(crate) leader: Option<NodeId>,
    pub(crate) runs_jobs: RunsJobs,
    pub(crate) policy: Policy,
}

/// The nodes that one job passes over now.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeFilter {
    /// The nodes on which it must not be tried again.
    pub(crate) excluded: Vec<NodeId>,
    /// Unknown in a cluster without ephemeral nodes.
    pub(crate) needed: TimeNeeded,
    /// It waits for a node that lasts for the needed time.
    pub(crate) needs_lasting: bool,
    /// The nodes that are paused for its batch, sorted.
    pub(crate) paused: Vec<NodeId>,
    /// The nodes on which it has failed, sorted.
    pub(crate) failed: Vec<NodeId>,
    /// It waits for a node that is not among `failed`.
    pub(crate) needs_untried: bool,
    /// One more failure would end it.
    pub(crate) is_last_attempt: bool,
}

impl NodeFilter {
    pub(crate) fn of<'a>(
        job: JobFacts<'_>,
        cluster: &ClusterFacts<'_, impl Iterator<Item = &'a NodeLoad> + Clone>,
    ) -> Self {
        let ledger = cluster.ledger;
        let excluded = job.tried.map_or_else(Vec::new, |tried| excluded_nodes(ledger, tried));
        let mut filter = Self { excluded, ..Self::default() };
        if ledger.level() >= placement_hints::LEVEL && ledger.members.has_ephemeral() {
            filter.avoid_ending(job, cluster);
        }
        if ledger.level() >= failed_nodes::LEVEL {
            filter.avoid_failing(job, cluster);
        }
        filter
    }

    /// Why the job passes over this node. `None` if it does not.
    pub(crate) fn obstacle(&self, node: &NodeLoad) -> Option<Obstacle<'static>> {
        if self.excluded.contains(&node.id) {
            Some(Obstacle::NoCommand)
        } else if self.needs_lasting && self.needed.outlasts(node) {
            Some(Obstacle::Ends(node.offer.lifetime()))
        } else if self.paused.binary_search(&node.id).is_ok() {
            Some(Obstacle::Paused)
        } else if self.needs_untried && self.failed.binary_search(&node.id).is_ok() {
            Some(Obstacle::Failed)
        } else {
            None
        }
    }

    pub(crate) fn accepts(&self, node: &NodeLoad) -> bool {
        self.obstacle(node).is_none()
    }

    /// Returns true if the job waits for a better node than some.
    pub(crate) fn avoids_any(&self) -> bool {
        self.needs_lasting || self.needs_untried || !self.paused.is_empty()
    }

    fn avoid_ending<'a>(
        &mut self,
        job: JobFacts<'_>,
        cluster: &ClusterFacts<'_, impl Iterator<Item = &'a NodeLoad> + Clone>,
    ) {
        let find = |id: NodeId| cluster.nodes.clone().find(|node| node.id == id);
        self.needed = TimeNeeded::of(job.spec, job.tried, cluster.ledger, find);
        self.needed.timeout_ms = self.needed.timeout_ms.map(|all_ms| all_ms.saturating_sub(job.used_ms));
        if self.needed.is_unknown() {
            return;
        }
        let open = cluster.nodes.clone().filter(|node| !self.excluded.contains(&node.id));
        self.needs_lasting = self.needed.has_lasting_node(job.spec, open, cluster.leader, cluster.runs_jobs);
    }

    fn avoid_failing<'a>(
        &mut self,
        job: JobFacts<'_>,
        cluster: &ClusterFacts<'_, impl Iterator<Item = &'a NodeLoad> + Clone>,
    ) {
        let spec = job.spec;
        let mut failed = job.tried.map_or_else(|| spec.extensions.failed_on.clone(), Job::failed_nodes);
        if (failed.is_empty() && job.failing.is_empty()) || !spec.avoids_failed_nodes() {
            return;
        }
        failed.sort_unstable();
        let failures = job.tried.map_or(0, |tried| tried.failures);
        let is_last_attempt = failures + 1 >= spec.max_attempts;
        let leader_helps = cluster.runs_jobs == RunsJobs::Always
            || overflow_after_ms(spec, (cluster.runs_jobs, cluster.policy)).is_some();
        let is_better = |node: &NodeLoad| {
            // A node that has not reported to a new leader yet might fit.
            let fits = !node.has_reported() || could_ever(spec, node);
            let works = node.alive && !node.offer.draining && !job.failing.contains_key(&node.id);
            fits && works && self.accepts(node) && (leader_helps || Some(node.id) != cluster.leader)
        };
        let mut paused = Vec::new();
        for (node, pause) in job.failing {
            let is_paused = match pause {
                Some(BatchPause::Paused) => true,
                Some(BatchPause::TrialDue) => is_last_attempt && failed.contains(node),
                Some(BatchPause::TrialOverdue) | None => false,
            };
            if is_paused {
                paused.push(*node);
            }
        }
        if !paused.is_empty() && !cluster.nodes.clone().any(is_better) {
            paused.clear();
        }
        let is_untried = |node: &NodeLoad| !failed.contains(&node.id) && is_better(node);
        // A job that has failed on several nodes, and again after waiting in vain, is itself the likely cause.
        let is_hopeless = failed.len() > 1 && failures as usize > failed.len();
        let may_wait = job.may_wait && !failed.is_empty() && !is_hopeless;
        let needs_untried = may_wait && cluster.nodes.clone().any(is_untried);
        self.needs_untried = needs_untried;
        self.paused = paused;
        self.failed = failed;
        self.is_last_attempt = is_last_attempt;
    }
}
