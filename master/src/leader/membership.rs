//! Adds and removes members, decides who may use a name, and has the leader recorded.
//!
//! A drained node gets no new attempts. This is a property of the member in the log, so it survives
//! changes of the leader and restarts of the node.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use protocol::level::WORKERS_LEVEL;
use protocol::limits::{LIVENESS_MS, MEMBERS, REPLICAS_MAX};
use protocol::runs::{self, RunId};
use protocol::{Answer, ClusterChange, Command, Member, Mutant, NodeId, Refusal};

use crate::leader::{Master, RequestOrigin, weight_bytes};
use crate::ledger::Ledger;

/// State of a member whose name another node requests.
enum NameHolder {
    /// The member is alive, so the name is taken.
    Alive,
    /// The member is silent but may still return, or has not had the time to report to this leader.
    MayReturn,
    /// The member is lost. The new node can replace it.
    Lost,
}

/// A node that asks to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Applicant {
    pub(crate) member: Member,
    pub(crate) is_ephemeral: bool,
}

impl Master {
    /// Handles the request of a node to join, whose program knows levels up to `level`.
    pub(crate) fn admit(
        &mut self,
        ledger: &Ledger,
        requester: RequestOrigin,
        applicant: Applicant,
        level: u16,
    ) {
        match self.too_old(ledger, &applicant.member, level) {
            Some(refusal) => self.answer(requester, Answer::Refused(refusal)),
            None => self.join(ledger, requester, applicant),
        }
    }

    /// Adds a member, or updates its run or address. A lost member with the same name is removed. If that one is a
    /// voter, it stays one, silent, until a learner that has caught up replaces it.
    fn join(&mut self, ledger: &Ledger, requester: RequestOrigin, applicant: Applicant) {
        let (member, is_ephemeral) = (applicant.member.clone(), applicant.is_ephemeral);
        if is_known(ledger, &member) && ledger.is_ephemeral(member.id) == is_ephemeral {
            self.answer(requester, Answer::Done);
            return;
        }
        let known = ledger.member(member.id);
        if known.is_some_and(|known| known.boot > member.boot) {
            self.answer(requester, Answer::Refused(Refusal::Stale));
            return;
        }
        if let Some(refusal) = self.cannot_be_ephemeral(ledger, &member).filter(|_| is_ephemeral) {
            self.answer(requester, Answer::Refused(refusal));
            return;
        }
        let holder = ledger.member_named(&member.name).map(|holder| holder.id).filter(|id| *id != member.id);
        match holder.map(|holder| self.name_holder(holder)) {
            Some(NameHolder::Alive) => {
                self.answer(requester, Answer::Refused(Refusal::NameTaken { name: member.name }));
                return;
            }
            Some(NameHolder::MayReturn) => {
                let text = format!("the node that has the name {} may return yet", member.name);
                self.answer(requester, Answer::Refused(Refusal::NotNow(text)));
                return;
            }
            Some(NameHolder::Lost) | None => {}
        }
        if let Some(text) = self.no_room(ledger, member.id).filter(|_| known.is_none() && holder.is_none()) {
            self.answer(requester, Answer::Refused(Refusal::Impossible(text)));
            return;
        }
        if let Some((_, requesters)) =
            self.joins.get_mut(&member.id).filter(|(pending, _)| *pending == applicant)
        {
            if !requesters.contains(&requester) {
                requesters.push(requester);
            }
            return;
        }
        if let Some(holder) = holder {
            self.push(Command::Configure(ClusterChange::Leave(holder)));
        }
        let change = if is_ephemeral { ClusterChange::Ephemeral } else { ClusterChange::Member };
        self.push(Command::Configure(change(member.clone())));
        let mut requesters =
            self.joins.remove(&member.id).map_or_else(Vec::new, |(_, requesters)| requesters);
        requesters.push(requester);
        self.joins.insert(member.id, (applicant, requesters));
    }

    /// Has the run recorded in which a member sends to this leader, unless the ledger has it.
    pub fn record_run(&mut self, ledger: &Ledger, node: NodeId) {
        if ledger.level() < runs::LEVEL || self.breaks(Mutant::RecordsNoRun) {
            return;
        }
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let has_sent = peer.session > 0;
        if !has_sent || peer.recorded_boot == peer.boot || !ledger.lacks_run(node, peer.boot) {
            return;
        }
        peer.recorded_boot = peer.boot;
        let run = RunId::of_session(peer.boot, peer.session);
        let command = Command::Configure(ClusterChange::Run { node, run });
        // The record precedes the run's first assignment. Otherwise another run with its boot number could get that attempt again.
        self.waiting_bytes += weight_bytes(&command);
        self.waiting.push_front(command);
    }

    /// Why no further node can join. Those that are about to join count too.
    fn no_room(&self, ledger: &Ledger, node: NodeId) -> Option<String> {
        let joining = self.joins.keys().filter(|id| **id != node && ledger.member(**id).is_none());
        let members = ledger.members().count() + joining.count();
        let advice = "`understudy forget` removes one that is gone";
        if members >= MEMBERS {
            Some(format!("the cluster has {MEMBERS} members, which is its limit; {advice}"))
        } else if members >= REPLICAS_MAX && ledger.level() < WORKERS_LEVEL {
            Some(format!(
                "the cluster has {members} members; until all are updated, its limit is {REPLICAS_MAX}"
            ))
        } else {
            None
        }
    }

    /// Handles a user's request to remove a silent node from the cluster.
    pub(crate) fn forget_node(&mut self, ledger: &Ledger, requester: RequestOrigin, node: NodeId) {
        let Some(member) = ledger.member(node) else {
            self.answer(requester, Answer::Done);
            return;
        };
        let refusal = match self.name_holder(node) {
            NameHolder::Alive => Refusal::Impossible(format!(
                "{} is alive: stop it first, and wait {} s until it is silent",
                member.name,
                LIVENESS_MS.div_ceil(1_000)
            )),
            NameHolder::MayReturn => Refusal::NotNow(format!(
                "{} has not been silent for long enough yet: wait about {} s",
                member.name,
                self.time_until_lost_ms(node).div_ceil(1_000).max(1)
            )),
            NameHolder::Lost => {
                if !self.removals.iter().any(|(_, other)| *other == node) {
                    self.push(Command::Configure(ClusterChange::Leave(node)));
                }
                if !self.removals.contains(&(requester, node)) {
                    self.removals.push((requester, node));
                }
                return;
            }
        };
        self.answer(requester, Answer::Refused(refusal));
    }

    /// Answers open removal requests, or tries them again. `changed` is the removed node, or `None` after a change
    /// without effect.
    pub(crate) fn retry_removals(&mut self, ledger: &Ledger, changed: Option<NodeId>) {
        let is_due = |(_, node): &mut (RequestOrigin, NodeId)| changed.is_none_or(|changed| changed == *node);
        for (requester, node) in self.removals.extract_if(.., is_due).collect::<Vec<_>>() {
            self.forget_node(ledger, requester, node);
        }
    }

    /// A silent voter counts as lost after the time for its replacement, a learner as soon as it is no longer alive.
    fn name_holder(&self, holder: NodeId) -> NameHolder {
        let peer = self.peers.get(&holder).filter(|peer| peer.status.alive);
        if holder == self.settings.me || peer.is_some_and(|peer| peer.reported) {
            return NameHolder::Alive;
        }
        if peer.is_some() {
            // A new leader takes all members for alive until they were silent for too long.
            return NameHolder::MayReturn;
        }
        let silent_ms = self.voter_planner.silence_ms(holder, self.now_ms);
        let may_return = self.voter_planner.is_voter(holder) && silent_ms < self.settings.replace_after_ms;
        if may_return || !self.voter_planner.is_known() { NameHolder::MayReturn } else { NameHolder::Lost }
    }

    /// How much longer a member that may return has to stay silent until it counts as lost.
    fn time_until_lost_ms(&self, node: NodeId) -> u64 {
        let alive = self.peers.get(&node).filter(|peer| peer.status.alive);
        let until_silent_ms =
            alive.map_or(0, |peer| LIVENESS_MS.saturating_sub(peer.silence_ms(self.now_ms)));
        let vote_kept_ms = if self.voter_planner.is_voter(node) { self.settings.replace_after_ms } else { 0 };
        until_silent_ms.max(vote_kept_ms.saturating_sub(self.voter_planner.silence_ms(node, self.now_ms)))
    }

    /// Answers open join requests, or tries them again. `joined` is the new member, or `None` after a change without effect.
    pub(crate) fn retry_joins(&mut self, ledger: &Ledger, joined: Option<NodeId>) {
        let waiting: Vec<NodeId> =
            self.joins.keys().copied().filter(|id| joined.is_none_or(|j| j == *id)).collect();
        for id in waiting {
            let Some((applicant, requesters)) = self.joins.remove(&id) else { continue };
            for requester in requesters {
                self.join(ledger, requester, applicant.clone());
            }
        }
    }
}

/// Returns true if the ledger already contains this member with the same data, apart from its number.
fn is_known(ledger: &Ledger, member: &Member) -> bool {
    ledger.member(member.id).is_some_and(|known| Member { number: member.number, ..known.clone() } == *member)
}

impl Master {
    /// Handles a request to start or end the drain of a node.
    pub(crate) fn drain_node(
        &mut self,
        ledger: &Ledger,
        requester: RequestOrigin,
        node: NodeId,
        draining: bool,
    ) {
        if let Some(answer) = already_done(ledger, node, draining) {
            self.answer(requester, answer);
            return;
        }
        let request = (requester, node, draining);
        if !self.drains.contains(&request) {
            self.push(Command::Configure(ClusterChange::Drain { node, draining }));
            self.drains.push(request);
        }
    }

    /// Answers the open requests that are fulfilled now, and tries the others again. `changed` is the changed node, or
    /// `None` after a change without effect.
    pub(crate) fn retry_drains(&mut self, ledger: &Ledger, changed: Option<NodeId>) {
        let requests = core::mem::take(&mut self.drains);
        for (requester, node, draining) in requests {
            if changed.is_none_or(|changed| changed == node) {
                self.drain_node(ledger, requester, node, draining);
            } else {
                self.drains.push((requester, node, draining));
            }
        }
    }
}

/// The answer if nothing needs to be done, otherwise `None`.
fn already_done(ledger: &Ledger, node: NodeId, draining: bool) -> Option<Answer> {
    if ledger.member(node).is_none() {
        let text = "it is no member of the cluster any more".to_string();
        return Some(Answer::Refused(Refusal::Impossible(text)));
    }
    (ledger.is_draining(node) == draining).then_some(Answer::Done)
}

impl Master {
    /// Has this leader recorded as soon as the cluster's level allows it. `silent_ms`: how long there was no leader before.
    pub fn announce(&mut self, ledger: &Ledger, silent_ms: Option<u64>) {
        self.unannounced = Some(silent_ms);
        self.propose_announcement(ledger);
    }

    pub(crate) fn propose_announcement(&mut self, ledger: &Ledger) {
        let node = self.settings.me;
        // The founder joins its own cluster as a leader.
        if ledger.member(node).is_none() {
            return;
        }
        let lead = |silent_ms| Command::Configure(ClusterChange::Lead { node, silent_ms });
        let command = self.unannounced.map(lead).filter(|command| command.level() <= ledger.level());
        if let Some(command) = command {
            self.unannounced = None;
            self.push(command);
        }
    }
}
