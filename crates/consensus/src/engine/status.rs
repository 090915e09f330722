//! Cheap queries for each iteration.

use super::Consensus;

impl Consensus {
    /// The current term, as in [`Consensus::status`]. Cheaper, for callers that need it with every message.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.raw.raft.term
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
