//! Ledger digests after each of the last entries. With them, members can be compared at the same index while they go on applying.

use std::collections::VecDeque;

use protocol::{Envelope, LedgerCheckpoint, ToMaster};

use crate::core::NodeCore;

/// Number of entries whose digests are kept: some seconds under load, 256 KiB.
const KEPT: usize = 16_384;
/// Below [`protocol::level::DIGEST_LEVEL`], members compare their ledgers once per this many entries.
const CHECKPOINT_ENTRIES: u64 = 1_000;

/// The recent digests.
#[derive(Clone, Debug, Default)]
pub(crate) struct LedgerDigests {
    /// Pairs of index and digest after that entry, in rising order. Indices without a command are left out.
    recent: VecDeque<(u64, u64)>,
}

impl LedgerDigests {
    /// Starts from the ledger of a snapshot. Earlier digests are unknown.
    pub(crate) fn from(index: u64, digest: u64) -> Self {
        Self { recent: VecDeque::from([(index, digest)]) }
    }

    /// Records the digest after entry `index`. `before` is the previous index and its digest. Returns the checkpoint
    /// that this entry passed, if any: the last index below a multiple of [`CHECKPOINT_ENTRIES`].
    pub(crate) fn applied(
        &mut self,
        before: (u64, u64),
        index: u64,
        digest: u64,
    ) -> Option<LedgerCheckpoint> {
        if self.recent.is_empty() {
            self.recent.push_back(before);
        }
        if self.recent.len() >= KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back((index, digest));
        let passed = index / CHECKPOINT_ENTRIES > before.0 / CHECKPOINT_ENTRIES;
        let boundary = index / CHECKPOINT_ENTRIES * CHECKPOINT_ENTRIES;
        passed.then(|| LedgerCheckpoint { index: boundary - 1, digest: before.1 })
    }

    /// The digest after all entries up to this index. `None` if it is no longer kept. The index must have been applied.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        let after = self.recent.partition_point(|(known, _)| *known <= index);
        self.recent.get(after.checked_sub(1)?).map(|(_, digest)| *digest)
    }
}

impl NodeCore {
    /// The digest for a report. `None` if the ledger is empty.
    pub(crate) fn present_digest(&self) -> Option<LedgerCheckpoint> {
        let index = self.ledger.applied();
        (index > 0).then(|| LedgerCheckpoint { index, digest: self.ledger.digest() })
    }

    /// As the leader, compares the digest in a report with its own. Returns true if the sender has to stop, and so must get no job.
    pub(crate) fn refuse_diverged(&mut self, envelope: &Envelope<ToMaster>) -> bool {
        let (ToMaster::Report(report) | ToMaster::ReportWithLedger(report, _)) = &envelope.body else {
            return false;
        };
        let Some(theirs) = report.checkpoint else { return false };
        let Some(is_equal) = self.has_digest(theirs) else { return false };
        let is_member = self.ledger.member(envelope.from).is_some();
        let Some(master) = self.master.as_mut().filter(|_| is_member) else { return false };
        if is_equal {
            master.on_equal_ledger(envelope.from, theirs.index);
            return false;
        }
        master.on_other_ledger(envelope.from, theirs.index)
    }

    /// Whether this leader's ledger had this digest. `None` if it does not know yet, or not any more.
    fn has_digest(&self, theirs: LedgerCheckpoint) -> Option<bool> {
        if theirs.index <= self.ledger.applied() {
            return Some(self.digests.at(theirs.index)? == theirs.digest);
        }
        // A leader's log has every entry that was ever applied, unless its disk has gone back.
        (theirs.index > self.consensus.status().last_index).then_some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records digests of a ledger in which entry `i` results in the digest `10 * i`.
    fn record(indices: impl Iterator<Item = u64>) -> (LedgerDigests, Vec<LedgerCheckpoint>) {
        let (mut digests, mut passed, mut before) = (LedgerDigests::default(), Vec::new(), (0, 0));
        for index in indices {
            passed.extend(digests.applied(before, index, 10 * index));
            before = (index, 10 * index);
        }
        (digests, passed)
    }

    #[test]
    fn each_index_has_the_digest_of_the_last_entry_up_to_it() {
        let (digests, _) = record([2, 3, 7].into_iter());
        let all = [0, 1, 2, 3, 4, 6, 7, 9].map(|index| digests.at(index));
        assert_eq!(all, [0, 0, 20, 30, 30, 30, 70, 70].map(Some));
    }

    #[test]
    fn what_is_long_ago_is_forgotten() {
        let (digests, _) = record(1..=KEPT as u64 + 10);
        assert_eq!(digests.at(5), None);
        assert_eq!(digests.at(11), Some(110));
        assert_eq!(digests.recent.len(), KEPT);
    }

    #[test]
    fn after_a_snapshot_nothing_is_said_of_what_was_before() {
        let mut digests = LedgerDigests::from(40, 400);
        assert_eq!([39, 40, 41].map(|index| digests.at(index)), [None, Some(400), Some(400)]);
        assert_eq!(digests.applied((40, 400), 43, 430), None);
        assert_eq!([39, 42, 43].map(|index| digests.at(index)), [None, Some(400), Some(430)]);
    }

    #[test]
    fn a_checkpoint_is_the_same_whichever_indices_have_commands() {
        let (_, passed) = record([1, 998, 1_003, 1_004, 2_000].into_iter());
        let expected = [(999, 9_980), (1_999, 10_040)];
        assert_eq!(passed, expected.map(|(index, digest)| LedgerCheckpoint { index, digest }));
    }
}
