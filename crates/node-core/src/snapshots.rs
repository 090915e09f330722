//! Snapshots: copies the ledger for a new one, and replaces the ledger by one from a peer.

use consensus::SnapshotMeta;
use master::Ledger;

use crate::Output;
use crate::core::NodeCore;
use crate::digests::LedgerDigests;

impl NodeCore {
    /// Returns a copy of the ledger for a snapshot, and its position in the log. The copy shares its data, so it is
    /// cheap. Call only between iterations. Report [`crate::Input::SnapshotSafe`] when the snapshot is on disk.
    pub fn begin_snapshot(&mut self) -> (SnapshotMeta, Ledger) {
        (self.consensus.begin_snapshot(), self.ledger.clone())
    }

    /// Bytes of commands applied since the newest snapshot.
    #[must_use]
    pub fn bytes_after_snapshot(&self) -> u64 {
        self.consensus.bytes_after_snapshot()
    }

    /// Whether a member needs a newer snapshot than the existing one to catch up. Returns true once per need.
    #[must_use]
    pub fn newer_snapshot_wanted(&self) -> bool {
        self.consensus.newer_snapshot_wanted()
    }

    /// Position of the newest snapshot on this node's disk. Without a snapshot: the start of the log.
    #[must_use]
    pub fn snapshot(&self) -> &SnapshotMeta {
        self.consensus.snapshot()
    }

    pub(crate) fn snapshot_fetched(&mut self, index: u64, ledger: Box<Ledger>) {
        self.retire_fetched();
        self.fetched = Some((index, ledger));
        self.consensus.snapshot_ready(index);
    }

    /// Replaces the ledger by that of a fetched snapshot, after consensus has replaced its log by it.
    pub(crate) fn restore(&mut self, index: u64) {
        match self.fetched.take_if(|(fetched, _)| *fetched == index) {
            Some((_, ledger)) => {
                let previous =
                    std::mem::replace(&mut self.ledger, ledger.replace_limits(self.settings.ledger_limits));
                self.shared_payloads.clear();
                self.digests = LedgerDigests::from(self.ledger.applied(), self.ledger.digest());
                self.outputs.push(Output::Retired(Box::new(previous)));
                self.outputs.push(Output::Restored { index, last_fact: self.ledger.last_fact() });
                self.outputs.push(Output::Members);
                self.links.mark_changed();
                self.replica.is_history_complete = false;
                self.knows_level(self.ledger.level());
                self.update_draining();
                // The skipped entries may have contained the leader's address.
                self.announce_leader();
            }
            None => {
                let text = format!("taking the snapshot at index {index}: its ledger is not here");
                self.outputs.push(Output::Fatal(text));
            }
        }
    }

    /// Drops a fetched ledger that consensus no longer waits for.
    pub(crate) fn retire_unwanted(&mut self) {
        if self.fetched.is_some()
            && self.consensus.awaited_snapshot() != self.fetched.as_ref().map(|(i, _)| *i)
        {
            self.retire_fetched();
        }
    }

    fn retire_fetched(&mut self) {
        self.outputs.extend(self.fetched.take().map(|(_, ledger)| Output::Retired(ledger)));
    }
}
