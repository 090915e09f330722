//! A job for which a node is sought, with what the leader has found out about it beforehand.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{JobId, JobSpec, NodeId, NodeLoad, placement_hints};

use crate::leader::Master;
use crate::leader::feasibility::excluded_nodes;
use crate::leader::placement::{Preferences, TimeNeeded, large_inputs};
use crate::ledger::Ledger;

#[derive(Clone, Debug)]
pub(crate) struct WaitingJob {
    pub(crate) job: JobId,
    pub(crate) spec: Arc<JobSpec>,
    /// The nodes on which it must not be tried again.
    pub(crate) excluded: Vec<NodeId>,
    /// Set if the job waits for a node that lasts this long.
    needs_time: Option<TimeNeeded>,
    pub(crate) preferences: Preferences,
    /// Cluster time at which it entered the queue.
    pub(crate) since_ms: u64,
    /// Its rank among the priorities, with ageing. The lowest goes first.
    pub(crate) rank_ms: u64,
}

impl WaitingJob {
    /// Returns false if the job's earlier attempts or the node's end rule the node out.
    pub(crate) fn accepts(&self, node: &NodeLoad) -> bool {
        !self.excluded.contains(&node.id) && !self.needs_time.is_some_and(|needed| needed.outlasts(node))
    }
}

impl Master {
    pub(crate) fn waiting_job(
        &self,
        ledger: &Ledger,
        job: JobId,
        spec: Arc<JobSpec>,
        since_ms: u64,
        rank_ms: u64,
    ) -> WaitingJob {
        let tried = ledger.changed_job(job).map(|job| &**job);
        let excluded = tried.map_or_else(Vec::new, |job| excluded_nodes(ledger, job));
        let preferences = Preferences::default();
        let mut waiting =
            WaitingJob { job, spec, excluded, needs_time: None, preferences, since_ms, rank_ms };
        // Older programs could not read the reasons of these choices.
        if ledger.level() < placement_hints::LEVEL {
            return waiting;
        }
        let spec = &waiting.spec;
        waiting.preferences.fullest = spec.cpu_milli > 0 && self.reservations.asks_for_packing(self.now_ms);
        waiting.preferences.inputs = large_inputs(spec).next().is_some();
        if !ledger.members.has_ephemeral() {
            return waiting;
        }
        let needed = TimeNeeded::of(spec, tried, ledger, |id| self.peers.get(&id).map(|peer| &peer.status));
        if needed.is_unknown() {
            return waiting;
        }
        // A new member is not waited for before its first report.
        let members = self.peers.values().filter(|peer| peer.member_boot.is_some() && peer.counts_as_alive());
        let nodes = members.map(|peer| &peer.status).filter(|node| !waiting.excluded.contains(&node.id));
        if needed.has_lasting_node(spec, nodes, Some(self.settings.me), self.settings.runs_jobs) {
            waiting.needs_time = Some(needed);
        } else {
            waiting.preferences.most_time = true;
        }
        waiting
    }
}
