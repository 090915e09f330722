//! Ephemeral members: which node may be one, and when one is removed. `replicas.rs` keeps them out of the consensus configuration.

use alloc::format;
use alloc::vec::Vec;

use protocol::level::{EPHEMERAL_LEVEL, EPHEMERAL_TOO_EARLY};
use protocol::{Answer, ClusterChange, Command, Member, NodeId, Refusal};

use crate::leader::roster::RosterNode;
use crate::leader::{Master, RequestOrigin};
use crate::ledger::Ledger;

impl Master {
    /// Why a node cannot join as an ephemeral one.
    pub(crate) fn cannot_be_ephemeral(&self, ledger: &Ledger, member: &Member) -> Option<Refusal> {
        let Member { id, name, .. } = member;
        let is_ordinary = ledger.member(*id).is_some() && !ledger.is_ephemeral(*id);
        if ledger.level() < EPHEMERAL_LEVEL {
            let is_rising = self.level.proposed >= EPHEMERAL_LEVEL;
            let refusal = if is_rising { Refusal::NotNow } else { Refusal::Impossible };
            Some(refusal(EPHEMERAL_TOO_EARLY.into()))
        } else if is_ordinary || self.replica_planner.is_replica(*id) {
            Some(Refusal::Impossible(format!(
                "{name} has joined without --ephemeral before; an ephemeral node needs an empty data folder"
            )))
        } else {
            None
        }
    }

    /// Removes an ephemeral member that is about to exit. The answer does not wait for that: if the command is lost, the next
    /// leader removes the node for its silence.
    pub(crate) fn let_leave(&mut self, requester: RequestOrigin) {
        self.push(Command::Configure(ClusterChange::Leave(requester.gateway)));
        self.answer(requester, Answer::Done);
    }

    /// Removes the ephemeral members that are lost, unless attempts of theirs are still waited for. Also drops lost nodes that are not
    /// members: a last message often follows the removal, and the number of peers is limited. Called each second.
    pub(crate) fn forget_lost_nodes(&mut self, ledger: &Ledger) {
        let is_lost = |peer: &&RosterNode| {
            let id = peer.status.id;
            !peer.status.alive
                && peer.silence_ms(self.now_ms) >= self.settings.replace_after_ms
                && ledger.attempts_on(id).next().is_none()
                && !self.joins.contains_key(&id)
        };
        let lost: Vec<NodeId> = self.peers.values().filter(is_lost).map(|peer| peer.status.id).collect();
        for node in lost {
            let leave = Command::Configure(ClusterChange::Leave(node));
            if ledger.member(node).is_none() {
                self.remove_peer(node);
            } else if ledger.is_ephemeral(node) && !self.waiting.contains(&leave) {
                self.push(leave);
            }
        }
    }
}
