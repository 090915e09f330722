//! Queries of the state.

use raft::StateRole;

use super::Consensus;
use crate::{PeerId, Role, Status, members};

impl Consensus {
    /// The current state.
    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let (voters, learners, joint) = members::from_conf(&self.conf());
        let role = match raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        };
        let mut progress = Vec::new();
        if role == Role::Leader {
            let all = raft.prs().iter();
            progress.extend(all.map(|(id, member)| (PeerId(*id), member.matched, member.recent_active)));
            progress.sort_unstable();
        }
        Status {
            id: self.config.id,
            term: raft.term,
            leader: PeerId::some(raft.leader_id),
            role,
            commit: raft.raft_log.committed,
            applied: raft.raft_log.applied,
            last_index: raft.raft_log.last_index(),
            voters,
            learners,
            joint,
            progress,
        }
    }

    /// The current term, as in [`Consensus::status`]. Cheaper, for callers that need it with every message.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Whether the configuration that this node has applied makes it a voter.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.raw.raft.promotable()
    }

    /// Number of entries in this node's log that are not known to be committed.
    #[must_use]
    pub fn uncommitted(&self) -> u64 {
        let log = &self.raw.raft.raft_log;
        log.last_index().saturating_sub(log.committed)
    }

    /// Whether there are entries that are committed and on this node's disk, but not yet returned as
    /// [`crate::ReadyAction::Apply`]. The next [`Consensus::ready`] returns them. Entries that only other nodes have
    /// on disk wait for this node's disk.
    #[must_use]
    pub fn has_unapplied(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.committed.min(log.persisted) > log.applied
    }

    /// Approximate size in bytes of the commands that this node proposed as the leader and that are not known to be committed.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        self.raw.raft.uncommitted_size()
    }
}
