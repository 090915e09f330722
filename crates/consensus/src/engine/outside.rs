//! Nodes outside the configuration. They follow the leader and its term, get no entries, and count for no majority.
//!
//! The leader sends them ordinary heartbeats with a context of their own. A former voter may have missed its removal, and still
//! regard itself as a voter. While it is outside it starts no election, but it votes: a node that has not yet learned of the removal
//! may need its vote.

use bytes::Bytes;
use raft::StateRole;

use super::Consensus;
use crate::{Message, MessageKind, Mutant, PeerId};

/// The context of a heartbeat to a node outside. Reads have longer ones.
const CONTEXT: &[u8] = b"outside";

impl Consensus {
    /// As the leader, sends a heartbeat to a node that the configuration does not name.
    pub fn heartbeat_outside(&mut self, to: PeerId) {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader || raft.prs().get(to.0).is_some() {
            return;
        }
        self.outside_term = raft.term;
        let mut heartbeat = Message::empty(MessageKind::Heartbeat, self.config.id, to, raft.term);
        heartbeat.context = Bytes::from_static(CONTEXT);
        self.outbox.put(heartbeat, true);
    }

    /// While the last word of a leader was that this node is outside the configuration: the ticks since then.
    #[must_use]
    pub fn outside_ticks(&self) -> Option<u64> {
        self.outside_ticks
    }

    /// Forgets a leader that has been silent towards this node outside. The engine does that only on voters. A former voter may
    /// start elections again, because it may have the longest log.
    pub fn end_outside(&mut self) {
        if self.outside_ticks.take().is_some() && self.raw.raft.state == StateRole::Follower {
            self.raw.raft.leader_id = raft::INVALID_ID;
        }
    }

    /// Notes whether a message of a leader says that this node is outside.
    pub(super) fn note_outside(&mut self, message: &Message) {
        let of_leader =
            matches!(message.kind, MessageKind::Heartbeat | MessageKind::Append | MessageKind::Snapshot);
        if of_leader && message.term >= self.raw.raft.term {
            self.outside_ticks = (message.context == CONTEXT).then_some(0);
        }
    }

    /// Whether this node is outside, and so starts no election.
    pub(super) fn waits_outside(&self) -> bool {
        self.outside_ticks.is_some() && !self.breaks(Mutant::OutsiderStands)
    }

    /// Counts a tick outside. Returns false if the engine has to count it.
    pub(super) fn tick_outside(&mut self) -> bool {
        if !self.waits_outside() {
            return false;
        }
        if !self.breaks(Mutant::LeaseStays) {
            self.outside_ticks = self.outside_ticks.map(|ticks| ticks.saturating_add(1));
            // The leader's lease has to end, or this node would refuse every vote.
            let raft = &mut self.raw.raft;
            raft.election_elapsed = (raft.election_elapsed + 1).min(self.config.election_ticks);
        }
        true
    }

    /// Steps down if a node outside has a higher term, as a former voter has after an interrupted transfer. It would never follow
    /// this term. Returns true if the message says so.
    pub(super) fn yield_to_outside_term(&mut self, message: &Message) -> bool {
        let is_ignored = self.breaks(Mutant::IgnoresHigherTerm);
        let raft = &mut self.raw.raft;
        let is_ahead = message.kind == MessageKind::AppendResponse
            && message.to == self.config.id
            && raft.state == StateRole::Leader
            && self.outside_term == raft.term
            && raft.prs().get(message.from.0).is_none()
            && (raft.term + 1..=crate::limits::NUMBER_MAX).contains(&message.term);
        if is_ahead && !is_ignored {
            raft.become_follower(message.term, raft::INVALID_ID);
            self.start_election();
            self.fix_timeout();
        }
        is_ahead
    }

    pub(super) fn breaks(&self, rule: Mutant) -> bool {
        cfg!(feature = "mutants") && self.config.mutant == Some(rule)
    }
}

/// Whether this answers a heartbeat to a node outside. No leader has a use for that.
pub(super) fn is_answer_from_outside(message: &Message) -> bool {
    message.kind == MessageKind::HeartbeatResponse && message.context == CONTEXT
}
