//! Signs of life while a large entry is sent, written or applied. They promise nothing, so they wait for no sync.
//!
//! A follower's sign is an append response with index 0. The leader counts it when it checks its majority. Unlike the answer to a
//! heartbeat, it makes the leader send nothing.

use raft::StateRole;

use super::Consensus;
use crate::{Message, MessageKind, PeerId};

impl Message {
    /// Whether this is the sign of life of a follower that is busy with a large entry.
    pub fn is_keep_alive(&self) -> bool {
        self.kind == MessageKind::AppendResponse && !self.reject && self.index == 0
    }
}

impl Consensus {
    /// Bytes of a long message have arrived from `peer`. If that is the leader, they count as the heartbeats that wait behind them,
    /// and true is returned.
    pub fn arriving(&mut self, peer: PeerId) -> bool {
        let raft = &mut self.raw.raft;
        if self.reported.last_leader != Some((raft.term, peer)) || self.outside_ticks.is_some() {
            return false;
        }
        if raft.leader_id != peer.0 {
            // The connection has stalled for an election timeout, but no other node was elected.
            let term = raft.term;
            raft.become_follower(term, peer.0);
        }
        raft.election_elapsed = 0;
        self.fix_timeout();
        self.send_keep_alives();
        true
    }

    /// Whether the log has a large entry that is not applied yet.
    #[must_use]
    pub fn has_large_unapplied(&self) -> bool {
        self.last_large_index > self.raw.raft.raft_log.applied
    }

    /// Whether the log has a large entry that is not synced yet.
    #[must_use]
    pub fn has_large_unsynced(&self) -> bool {
        self.last_large_index > self.raw.raft.raft_log.persisted && !self.outbox.all_synced()
    }

    /// Sends [`Consensus::keep_alives`].
    pub fn send_keep_alives(&mut self) {
        for message in self.keep_alives() {
            self.outbox.put(message, true);
        }
    }

    /// Messages that show this node to be alive in its present role. They may be sent at any later time, and repeatedly.
    #[must_use]
    pub fn keep_alives(&self) -> Vec<Message> {
        let raft = &self.raw.raft;
        if !self.outbox.is_term_synced() || self.voted.0 != raft.term || self.outside_ticks.is_some() {
            return Vec::new();
        }
        let message = |kind, to| Message::empty(kind, self.config.id, PeerId(to), raft.term);
        if raft.state == StateRole::Leader {
            let mut others: Vec<u64> =
                raft.prs().iter().map(|(id, _)| *id).filter(|id| *id != raft.id).collect();
            others.sort_unstable();
            return others.into_iter().map(|to| message(MessageKind::Heartbeat, to)).collect();
        }
        if raft.leader_id == raft::INVALID_ID {
            return Vec::new();
        }
        vec![message(MessageKind::AppendResponse, raft.leader_id)]
    }
}
