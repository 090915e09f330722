//! The log in memory, from which the engine reads entries.
//!
//! ```text
//!      start            snapshot                     last
//!        ▼                 ▼                          ▼
//!        │ margin: entries │ entries after the snapshot│
//! ```
//!
//! `start` is the last position without an entry. The snapshot is the newest one that is durable on this node. A peer
//! that lacks entries from before `start` gets the snapshot instead. The margin between the two is for peers that are
//! slightly behind.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use crate::limits::ENTRY_OVERHEAD_BYTES;
use crate::{PeerId, SnapshotMeta};

pub(crate) struct RaftStorage {
    start_index: u64,
    start_term: u64,
    initial: RaftState,
    snapshot: SnapshotMeta,
    entries: VecDeque<Entry>,
    /// Size of all entries in bytes, including their overhead.
    bytes: u64,
    /// A peer needs a snapshot that is newer than the current one, or that lists the peer as a member.
    wanted: Cell<bool>,
}

fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len()) as u64 + ENTRY_OVERHEAD_BYTES
}

impl RaftStorage {
    /// `snapshot` holds everything up to its index. `entries` have no gaps; the first one directly follows the
    /// snapshot or comes earlier.
    pub(crate) fn new(snapshot: SnapshotMeta, hard: HardState, entries: Vec<Entry>) -> Self {
        let mut this = Self {
            start_index: snapshot.index,
            start_term: snapshot.term,
            initial: RaftState::new(hard, snapshot.conf()),
            snapshot,
            bytes: 0,
            entries: VecDeque::new(),
            wanted: Cell::new(false),
        };
        let mut entries = entries.into_iter().peekable();
        if let Some(first) = entries.next_if(|first| first.index <= this.start_index) {
            // Only the term of the first entry is needed, to check that the next ones follow it.
            (this.start_index, this.start_term) = (first.index, first.term);
        }
        this.append(entries.collect());
        this
    }

    /// Index of the last entry, or of the start if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.start_index + self.entries.len() as u64
    }

    /// Position of this node's newest snapshot.
    pub(crate) fn snapshot_base(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Whether a peer needs a newer snapshot. Resets the flag.
    pub(crate) fn take_wanted(&self) -> bool {
        self.wanted.take()
    }

    /// Appends entries. The first one replaces everything from its index on.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(
            first.index > self.start_index && first.index <= self.last() + 1,
            "the engine hands over entries without a hole"
        );
        // The cast is lossless: the log is in memory.
        let keep = (first.index - self.start_index - 1) as usize;
        self.bytes -= self.entries.iter().skip(keep).map(entry_bytes).sum::<u64>();
        self.entries.truncate(keep);
        self.bytes += entries.iter().map(entry_bytes).sum::<u64>();
        self.entries.extend(entries);
    }

    /// Records a newer durable snapshot. Drops the entries before it, except for the last `margin_bytes`.
    pub(crate) fn compact(&mut self, snapshot: SnapshotMeta, margin_bytes: u64) {
        self.snapshot = snapshot;
        let after = self.entries.iter().rev().take_while(|entry| entry.index > self.snapshot.index);
        let mut before = self.bytes - after.map(entry_bytes).sum::<u64>();
        while before > margin_bytes {
            let Some(first) = self.entries.pop_front() else { return };
            before -= entry_bytes(&first);
            self.bytes -= entry_bytes(&first);
            (self.start_index, self.start_term) = (first.index, first.term);
        }
    }

    /// Replaces the whole log by a leader's snapshot.
    pub(crate) fn replace(&mut self, snapshot: SnapshotMeta) {
        self.entries.clear();
        self.bytes = 0;
        (self.start_index, self.start_term) = (snapshot.index, snapshot.term);
        self.snapshot = snapshot;
    }

    fn at(&self, index: u64) -> Option<&Entry> {
        let position = index.checked_sub(self.start_index + 1)?;
        self.entries.get(usize::try_from(position).ok()?)
    }
}

impl Storage for RaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.start_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let bound = max_size.into().unwrap_or(u64::MAX);
        let mut taken = Vec::new();
        let mut bytes = 0_u64;
        for entry in (low..high).filter_map(|index| self.at(index)) {
            bytes = bytes.saturating_add(entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES);
            if bytes > bound && !taken.is_empty() {
                break;
            }
            taken.push(entry.clone());
        }
        Ok(taken)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.start_index {
            return Ok(self.start_term);
        }
        if index < self.start_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.at(index).map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let real = self.snapshot.is_real() && self.snapshot.index >= request_index;
        if real && self.snapshot.has_member(PeerId(to)) {
            return Ok(self.snapshot.clone().into_engine());
        }
        // A peer needs a snapshot only if the log is incomplete, and it would refuse one that does not list it as a
        // member. After this error the engine leaves the peer's state unchanged, and asks again when the peer sends
        // its next message.
        self.wanted.set(self.start_index > crate::snapshot_meta::FIRST_INDEX);
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}
