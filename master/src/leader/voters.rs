//! Planning of the voters. There are 1, 3 or 5 voters, never an even number. The other replicas are learners
//! (`replicas.rs`).
//!
//! ```text
//!   a voter silent for too long, or no member now  ─┬─ a learner is ready ──▶ replaces it in one joint change
//!                                                   ├─ five voters, two lost ▶ the other three remain
//!                                                   └─ else ────────────────▶ nothing changes
//!   no voter lost, fewer than desired, two learners ready ──▶ both become voters
//! ```
//! Changes are made one at a time. After a voter was replaced, there is none for [`CHANGE_PAUSE_MS`], unless one more
//! loss would stop the cluster. Silence is measured in this leader's ticks and starts when it takes over.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use crate::leader::{Action, Master, RequestOrigin};
use crate::ledger::Ledger;
use crate::limits::{CHANGE_PAUSE_MS, REPEAT_MS, TRANSFERS};
use protocol::limits::LIVENESS_MS;
use protocol::{Answer, NodeId, Refusal};

/// The state of consensus, as its leader sees it.
#[derive(Clone, Debug, Default)]
pub struct Configuration {
    /// Nodes that vote.
    pub voters: Vec<NodeId>,
    /// Nodes that replicate the log without voting.
    pub learners: Vec<NodeId>,
    /// A change of the configuration is in progress.
    pub joint: bool,
    /// Nodes that sent a message on the consensus link recently, including this one.
    pub reachable: BTreeSet<NodeId>,
    /// Nodes whose log matches the leader's near its end, including this one.
    pub caught_up: BTreeSet<NodeId>,
    /// Nodes whose log is at most a moment behind the leader's, including this one.
    pub nearly_caught_up: BTreeSet<NodeId>,
}

/// The leader's state about voters and learners.
#[derive(Clone, Debug, Default)]
pub(crate) struct VoterPlanner {
    current: Configuration,
    /// Cluster time of each node's last message on the consensus link.
    last_message_ms: BTreeMap<NodeId, u64>,
    /// Cluster time at which a voter was last removed.
    changed_ms: Option<u64>,
    /// The last requested voters and learners, with the time of the request.
    requested: Option<(Vec<NodeId>, Vec<NodeId>, u64)>,
    /// Transfers that wait for a suitable voter: the request, the wanted leader, and the time.
    transfers: Vec<(RequestOrigin, Option<NodeId>, u64)>,
}

impl VoterPlanner {
    /// Returns true once consensus has reported the voters.
    pub(crate) fn is_known(&self) -> bool {
        !self.current.voters.is_empty()
    }

    pub(crate) fn voters(&self) -> &[NodeId] {
        &self.current.voters
    }

    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        self.current.voters.contains(&node)
    }

    /// Milliseconds of cluster time since the node's last message on the consensus link.
    pub(crate) fn silence_ms(&self, node: NodeId, now_ms: u64) -> u64 {
        self.last_message_ms.get(&node).map_or(0, |at_ms| now_ms.saturating_sub(*at_ms))
    }

    /// Restarts the measurement of silence for all nodes. Called when the silence was this node's own delay.
    pub(crate) fn reset_silence(&mut self, now_ms: u64) {
        self.last_message_ms.values_mut().for_each(|at_ms| *at_ms = now_ms);
    }

    fn update(&mut self, new: &Configuration, now_ms: u64) {
        for node in new.voters.iter().chain(&new.learners) {
            let at_ms = self.last_message_ms.entry(*node).or_insert(now_ms);
            if new.reachable.contains(node) {
                *at_ms = now_ms;
            }
        }
        self.last_message_ms.retain(|node, _| new.voters.contains(node) || new.learners.contains(node));
        if self.current.voters.iter().any(|voter| !new.voters.contains(voter)) {
            self.changed_ms = Some(now_ms);
        }
        self.current = new.clone();
    }

    fn one_more_loss_stops_all(&self, now_ms: u64) -> bool {
        let voters = &self.current.voters;
        let live = voters.iter().filter(|voter| self.silence_ms(**voter, now_ms) < LIVENESS_MS).count();
        live <= voters.len() / 2 + 1
    }

    /// Returns true if the voters may change: the pause after the last removal is over, or one more loss would stop the
    /// cluster.
    fn may_change(&self, now_ms: u64) -> bool {
        let pause_is_over =
            self.changed_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= CHANGE_PAUSE_MS);
        self.one_more_loss_stops_all(now_ms) || pause_is_over
    }
}

impl Master {
    /// Processes the state of consensus, and requests other voters or learners if the rules of this module demand it.
    /// Must be called on each tick and after every change of that state.
    pub fn on_configuration(&mut self, ledger: &Ledger, current: &Configuration) {
        self.voter_planner.update(current, self.now_ms);
        self.replica_planner.update(current, ledger.applied());
        self.send_heartbeats(ledger);
        if current.joint {
            return;
        }
        let needed = self.settings.expected_voters.min(self.settings.voters).max(1);
        let in_sync = |voter: &NodeId| current.caught_up.contains(voter) && current.reachable.contains(voter);
        if current.voters.len() >= needed && current.voters.iter().all(in_sync) {
            self.open(ledger);
        }
        let target = self.target_voters(ledger);
        let rest = self.target_learners(ledger, &target);
        let (voters, learners): (Vec<_>, Vec<_>) = (target.into_iter().collect(), rest.into_iter().collect());
        if voters == current.voters && learners == current.learners {
            self.voter_planner.requested = None;
            return;
        }
        let is_requested = self.voter_planner.requested.as_ref().is_some_and(|(v, l, at_ms)| {
            (v, l) == (&voters, &learners) && self.now_ms.saturating_sub(*at_ms) < REPEAT_MS
        });
        if !is_requested {
            self.voter_planner.requested = Some((voters.clone(), learners.clone(), self.now_ms));
            self.outputs.push(Action::Members { voters, learners });
        }
    }

    /// Returns true if the node applies committed entries almost at once, and so learns the answers by itself.
    pub(crate) fn applies_soon(&self, node: NodeId) -> bool {
        node == self.settings.me || self.voter_planner.current.nearly_caught_up.contains(&node)
    }

    /// The desired voters, by the rules at the top of this module.
    fn target_voters(&self, ledger: &Ledger) -> BTreeSet<NodeId> {
        let planner = &self.voter_planner;
        let voters = &planner.current.voters;
        let mut target: BTreeSet<NodeId> = voters.iter().copied().collect();
        if !planner.may_change(self.now_ms) {
            return target;
        }
        let ready = self.ready_learners(ledger);
        let lost = self.lost_voters(ledger);
        if let Some(first) = lost.first() {
            match ready.first() {
                Some(candidate) => {
                    target.remove(first);
                    target.insert(*candidate);
                }
                None if voters.len() == 5 && lost.len() >= 2 => {
                    target.retain(|voter| !lost[..2].contains(voter));
                }
                None => {}
            }
        } else if voters.len() % 2 == 1 && voters.len() + 2 <= self.settings.voters && ready.len() >= 2 {
            target.extend(&ready[..2]);
        }
        target
    }

    /// Learners that could vote now, in the order of joining. Where workers become learners, one with gaps in its history comes last,
    /// and only if one more loss would stop the cluster.
    fn ready_learners(&self, ledger: &Ledger) -> Vec<NodeId> {
        let is_learner =
            |id: &NodeId| self.voter_planner.current.learners.contains(id) && !ledger.is_ephemeral(*id);
        let learners = ledger.members().map(|member| member.id).filter(is_learner);
        let healthy = learners.filter(|id| self.is_healthy(*id));
        let (mut ready, incomplete): (Vec<_>, Vec<_>) =
            healthy.partition(|id| !self.has_workers(ledger) || self.is_complete(*id));
        if self.voter_planner.one_more_loss_stops_all(self.now_ms) {
            ready.extend(incomplete);
        }
        ready
    }

    /// Voters to replace: first those that are no longer members, then the ones with the longest silence.
    fn lost_voters(&self, ledger: &Ledger) -> Vec<NodeId> {
        let silence_ms = |id: NodeId| match ledger.member(id) {
            None => u64::MAX,
            Some(_) => self.voter_planner.silence_ms(id, self.now_ms),
        };
        let others = self.voter_planner.current.voters.iter().copied().filter(|id| *id != self.settings.me);
        let mut lost: Vec<NodeId> =
            others.filter(|id| silence_ms(*id) >= self.settings.replace_after_ms).collect();
        lost.sort_by_key(|id| (u64::MAX - silence_ms(*id), *id));
        lost
    }

    /// Returns true if the node's log is up to date and the node is alive and not shutting down.
    pub(crate) fn is_healthy(&self, id: NodeId) -> bool {
        let is_present = |peer: &crate::leader::roster::RosterNode| peer.is_available() && !peer.is_leaving();
        self.voter_planner.current.caught_up.contains(&id)
            && self.voter_planner.silence_ms(id, self.now_ms) < LIVENESS_MS
            && self.peers.get(&id).is_some_and(is_present)
    }

    /// Handles a request of a user or of this node to transfer leadership.
    pub(crate) fn transfer(&mut self, requester: RequestOrigin, to: Option<NodeId>) {
        let me = self.settings.me;
        if to == Some(me) {
            self.answer(requester, Answer::Done);
            return;
        }
        if to.is_some_and(|to| !self.voter_planner.is_voter(to)) {
            let text = "only a voter can take the lead".to_string();
            self.answer(requester, Answer::Refused(Refusal::Impossible(text)));
            return;
        }
        if !self.try_transfer(requester, to) {
            // A new leader has not received messages from every voter yet.
            self.voter_planner.transfers.push((requester, to, self.now_ms));
            if self.voter_planner.transfers.len() > TRANSFERS {
                let (requester, to, _) = self.voter_planner.transfers.remove(0);
                self.refuse_transfer(requester, to);
            }
        }
    }

    /// Tries the waiting transfers again, once a tick.
    pub(crate) fn retry_transfers(&mut self) {
        for (requester, to, requested_ms) in core::mem::take(&mut self.voter_planner.transfers) {
            if self.try_transfer(requester, to) {
            } else if self.now_ms.saturating_sub(requested_ms) >= LIVENESS_MS {
                self.refuse_transfer(requester, to);
            } else {
                self.voter_planner.transfers.push((requester, to, requested_ms));
            }
        }
    }

    fn try_transfer(&mut self, requester: RequestOrigin, to: Option<NodeId>) -> bool {
        let mut candidates = self.transfer_candidates();
        candidates.retain(|id| to.is_none_or(|to| to == *id));
        let found = !candidates.is_empty();
        if found {
            self.answer(requester, Answer::Done);
            self.outputs.push(Action::Transfer { to: candidates });
        }
        found
    }

    fn refuse_transfer(&mut self, requester: RequestOrigin, to: Option<NodeId>) {
        let subject = if to.is_some() { "it" } else { "every other voter, if there is one," };
        let text = format!("{subject} is silent, about to leave, or has not caught up");
        self.answer(requester, Answer::Refused(Refusal::NotNow(text)));
    }

    /// Transfers leadership because this node shuts down or can no longer lead. Returns false if no other voter is suitable.
    pub fn transfer_leadership(&mut self) -> bool {
        let candidates = self.transfer_candidates();
        let found = !candidates.is_empty();
        if found {
            self.outputs.push(Action::Transfer { to: candidates });
        }
        found
    }

    /// Other voters that are able to lead.
    fn transfer_candidates(&self) -> Vec<NodeId> {
        let others = self.voter_planner.current.voters.iter().copied().filter(|id| *id != self.settings.me);
        others.filter(|id| self.is_healthy(*id)).collect()
    }
}
