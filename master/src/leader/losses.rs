//! Decides when the attempts of a node that is silent or has restarted are lost.
//!
//! A new run of a node may have taken over the attempts of the one before. It then reports only after the ledger has moved them
//! ([`Command::Adopt`]). So a higher boot number proves nothing, but the first report does: what still belongs to an earlier run is lost.
//!
//! The attempts of a silent node are waited for if `lost_after` or an announced restart says so. They stay running in the ledger, and
//! so keep their places in concurrency limits. A new leader goes on from the cluster time of the last entry. So while an age or a
//! wait depends on that time, entries are written even if nothing happens.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use protocol::level::RESTART_LEVEL;
use protocol::{AttemptRef, Boot, Command, LossCause, LostAfter, Mutant, NodeId, Silence, absence};

use crate::leader::{Master, RequestOrigin};
use crate::ledger::Ledger;

/// Longest time without an entry while an attempt is waited for.
const WAIT_ENTRY_MS: u64 = 1_000;
/// Longest time without an entry while the age of an attempt matters.
const AGE_ENTRY_MS: u64 = 5_000;

/// The leader's state about silent nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct LossState {
    /// The silences in the ledger, as they will be after the commands in flight.
    silences: BTreeMap<NodeId, Silence>,
    /// Cluster time of the last [`Command::KeepTime`].
    kept_time_ms: u64,
    /// The last request of each node to adopt attempts.
    pub(crate) adoptions: BTreeMap<NodeId, RequestOrigin>,
}

impl LossState {
    pub(crate) fn of(ledger: &Ledger) -> Self {
        let silences = ledger.members().filter_map(|member| Some((member.id, ledger.silence_of(member.id)?)));
        Self { silences: silences.collect(), ..Self::default() }
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.silences.remove(&node);
        self.adoptions.remove(&node);
    }
}

impl Master {
    /// Requeues the lost attempts of all nodes, and keeps the ledger's time current for the others. Called each second.
    pub(crate) fn check_losses(&mut self, ledger: &Ledger) {
        let busy: Vec<NodeId> = ledger.busy_nodes().collect();
        busy.iter().for_each(|node| self.requeue_lost(ledger, *node));
        let idle_ms = self.now_ms.saturating_sub(ledger.clock_ms().max(self.losses.kept_time_ms));
        let is_awaited = |node: &NodeId| self.losses.silences.contains_key(node);
        let ages = |(attempt, _): (AttemptRef, Boot)| {
            let own = ledger.spec(attempt.job).and_then(|spec| spec.extensions.lost_after);
            own.or(self.settings.lost_after) == Some(LostAfter::Auto)
        };
        let is_due = (idle_ms >= WAIT_ENTRY_MS && busy.iter().any(is_awaited))
            || (idle_ms >= AGE_ENTRY_MS && busy.iter().any(|node| ledger.attempts_on(*node).any(ages)));
        if is_due && ledger.level() >= absence::LEVEL {
            self.losses.kept_time_ms = self.now_ms;
            self.push(Command::KeepTime);
        }
    }

    /// Requeues the lost attempts of a node, each attempt once.
    pub(crate) fn requeue_lost(&mut self, ledger: &Ledger, node: NodeId) {
        // The node's reports are ignored meanwhile, so its silence proves nothing.
        if self.awaits_adoption(node) {
            return;
        }
        let peer = self.peers.get(&node);
        let is_silent = peer.is_none_or(|peer| !peer.status.alive);
        let known_boot = peer.map_or(Boot(0), |peer| peer.boot);
        let boot = ledger.member(node).map_or(known_boot, |member| member.boot.max(known_boot));
        let may_adopt = ledger.level() >= RESTART_LEVEL && !self.breaks(Mutant::RequeuesHanded);
        let ended_before = match peer {
            Some(peer) if may_adopt && peer.reported => known_boot,
            _ if may_adopt => Boot(0),
            _ => boot,
        };
        for (attempt, assigned_to) in ledger.attempts_on(node) {
            let notices = !self.breaks(Mutant::ForgetsRestarts);
            let has_ended = notices && assigned_to < ended_before;
            if !has_ended && (!is_silent || self.waits_for(ledger, node, attempt)) {
                continue;
            }
            let cause = if notices && assigned_to < boot { LossCause::Restarted } else { LossCause::Silent };
            if !self.is_adopting(attempt) && self.requeueing.insert(attempt) {
                self.push(Command::Requeue { job: attempt.job, attempt: attempt.attempt, cause });
            }
        }
    }

    /// Whether an attempt of a silent node is still waited for. If so, has the silence recorded.
    fn waits_for(&mut self, ledger: &Ledger, node: NodeId, attempt: AttemptRef) -> bool {
        let Some(peer) = self.peers.get(&node).filter(|_| ledger.level() >= absence::LEVEL) else {
            return false;
        };
        let since_ms = self.now_ms - peer.silence_ms(self.now_ms);
        let recorded = self.losses.silences.get(&node).copied();
        let silence = recorded.unwrap_or(Silence { since_ms, lost_after: self.settings.lost_after });
        let wait = ledger.changed_job(attempt.job).and_then(|job| ledger.wait_for(job, silence));
        let wait = wait.filter(|wait| wait.is_restart || !self.breaks(Mutant::IgnoresLostAfter));
        let waits = wait.is_some_and(|wait| self.now_ms < wait.until_ms);
        if waits && recorded.is_none() {
            self.losses.silences.insert(node, silence);
            self.push(Command::Silent { node, silence: Some(silence) });
        }
        waits
    }

    /// Ends the recorded silence of a node that has given a sign of life.
    pub(crate) fn end_silence(&mut self, node: NodeId) {
        if self.losses.silences.remove(&node).is_some() {
            self.push(Command::Silent { node, silence: None });
        }
    }

    /// The announced restart no longer covers an adopted attempt, so the new run gets the usual time for its first report.
    pub(crate) fn on_continued(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.status.alive = true;
            peer.reset_silence(self.now_ms);
        }
        self.end_silence(node);
    }

    /// Whether a node's adoption is in flight. A follower may apply it, and report, before the leader has.
    pub(crate) fn awaits_adoption(&self, node: NodeId) -> bool {
        self.losses.adoptions.get(&node).is_some_and(|requester| self.submits.contains(requester))
    }

    pub(crate) fn is_adopting(&self, attempt: AttemptRef) -> bool {
        self.adopting.values().any(|adopting| *adopting == attempt)
    }
}
