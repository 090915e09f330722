//! Whether this node reads its own ledger or forwards requests, and what it tells the leader about that.
//!
//! A node forwards from the moment in which it hears that it is outside the configuration, or gets a summary. It stops when it is
//! inside and gets a roster again. Its ledger is old or empty meanwhile, so the summary takes its place.

use std::sync::Arc;

use protocol::level::WORKERS_LEVEL;
use protocol::limits::WORKER_SILENCE_MS;
use protocol::{LedgerStatus, Member, WorkerSummary};

use crate::Output;
use crate::core::NodeCore;

/// What the driver knows about the use of the ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerUse {
    /// Something on this node cannot be forwarded.
    pub is_wanted: bool,
    /// Requests are open that read the ledger.
    pub is_in_use: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaState {
    is_outside: bool,
    forwards: bool,
    /// The last summary, while this node forwards.
    summary: Option<Arc<WorkerSummary>>,
    usage: LedgerUse,
    pub(crate) is_history_complete: bool,
}

impl ReplicaState {
    /// An ephemeral node forwards from the beginning.
    pub(crate) fn new(is_ephemeral: bool) -> Self {
        Self { forwards: is_ephemeral, ..Self::default() }
    }
}

impl NodeCore {
    /// Sets how the ledger is used.
    pub fn set_ledger_use(&mut self, usage: LedgerUse) {
        self.replica.usage = usage;
    }

    /// Sets whether the history holds all that has left the ledger. After [`Output::Restored`] it is taken to have gaps.
    pub fn set_history_complete(&mut self, is_complete: bool) {
        self.replica.is_history_complete = is_complete;
    }

    /// Whether this node has a leader that sends it no log.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        self.replica.is_outside
    }

    /// Whether requests that read the ledger have to go to another node.
    #[must_use]
    pub fn forwards(&self) -> bool {
        self.replica.forwards
    }

    /// The leader's last summary, while this node forwards.
    #[must_use]
    pub fn summary(&self) -> Option<&Arc<WorkerSummary>> {
        self.replica.summary.as_ref()
    }

    /// This node's record among the members, as far as it knows.
    #[must_use]
    pub fn own_member(&self) -> Option<&Member> {
        match self.summary() {
            Some(summary) => summary.member.as_ref(),
            None => self.ledger.member(self.me()),
        }
    }

    /// The level of the cluster, as far as this node knows.
    #[must_use]
    pub fn level(&self) -> u16 {
        let of_summary = self.summary().map_or(0, |summary| summary.cluster.level);
        let least = if self.forwards() { WORKERS_LEVEL } else { 0 };
        self.ledger.level().max(of_summary).max(least)
    }

    /// Whether the cluster has members that are no replicas, as far as this node knows.
    #[must_use]
    pub fn has_workers(&self) -> bool {
        self.forwards() || self.settings.master.has_workers(&self.ledger)
    }

    /// Whether this node gets no log and takes no part in elections. If hundreds of such nodes did more without a leader than with one,
    /// they would keep the voters from electing it.
    pub(crate) fn is_worker(&self) -> bool {
        self.is_outside() || (self.forwards() && self.following.is_none() && !self.consensus.is_voter())
    }

    /// Whether this is a worker on which no program runs.
    #[must_use]
    pub fn is_idle_worker(&self) -> bool {
        self.is_worker() && self.worker.running() == 0
    }

    /// Number of coming ticks in which nothing is due, so that the driver may deliver them late, with the tick after them. Above 0
    /// only on a worker.
    #[must_use]
    pub fn idle_ticks(&self) -> u64 {
        let waits =
            self.gateway.is_open() || !self.reads.is_empty() || self.leaving.is_some() || self.is_adopting();
        if !self.is_worker() || self.worker.offer().attached_workers() > 0 || waits {
            return 0;
        }
        self.worker.report_due_in_ms().div_ceil(self.settings.master.tick_ms).saturating_sub(1)
    }

    /// Follows what consensus has heard from a leader.
    pub(crate) fn update_outside(&mut self) {
        let is_outside = self.consensus.outside_ticks().is_some();
        if is_outside != self.replica.is_outside {
            self.replica.is_outside = is_outside;

            self.links.mark_changed();
        }
        // The first reports are not delayed: they fetch the summary, and show that the leader's answers arrive.
        let is_settled = self.following.is_none() || (self.roster_is_new && self.summary().is_some());
        self.worker.set_may_idle(
            self.is_worker() && is_settled && self.ledger_status().is_some_and(|status| !status.is_wanted),
        );
        if is_outside && !std::mem::replace(&mut self.replica.forwards, true) {
            self.outputs.push(Output::Forwarding);
            self.announce_leader();
        }
    }

    /// Forgets a silent leader. This node still has no current ledger, so it goes on forwarding.
    pub(crate) fn tick_outside(&mut self) {
        let silent_ms = self.consensus.outside_ticks().unwrap_or(0) * self.settings.master.tick_ms;
        if silent_ms >= WORKER_SILENCE_MS {
            self.consensus.end_outside();
        }
    }

    /// Takes the summary of an answer. Without one, the leader regards this node's ledger as current.
    pub(crate) fn set_summary(&mut self, summary: Option<WorkerSummary>) {
        if summary.is_none() && (!self.forwards() || self.consensus.outside_ticks().is_some()) {
            return;
        }
        if self.forwards() != summary.is_some() {
            self.replica.forwards = summary.is_some();
            self.links.mark_changed();
            self.outputs.push(Output::Forwarding);
        }
        self.replica.summary = summary.map(Arc::new);
        self.knows_level(self.level());
        self.update_draining();
    }

    /// What the next report says about the ledger. `None` while older programs may read it.
    pub(crate) fn ledger_status(&self) -> Option<LedgerStatus> {
        let ReplicaState { is_outside, forwards, usage, is_history_complete, .. } = self.replica;
        let is_in_use = usage.is_in_use || !self.reads.is_empty();
        (self.level() >= WORKERS_LEVEL).then(|| LedgerStatus {
            complete_index: is_history_complete.then(|| self.ledger.applied()),
            // Without entries, what reads the ledger would wait for ever.
            is_wanted: !self.settings.is_ephemeral && (usage.is_wanted || (is_outside && is_in_use)),
            forwards,
            is_in_use,
        })
    }
}
