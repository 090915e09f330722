//! The files of one node, and the two rules for deleting them.
//!
//! A node that says that it has a file keeps it for some minutes. Another node deletes its own copy only within a shorter time after
//! enough such answers, and only while it has made no promise itself. So copies are left whatever either believes about members and
//! ranks. The same promise covers a submission between the search for its files and its log entry.

use alloc::collections::{BTreeMap, VecDeque};

use protocol::placement_hints::{LARGE_FILE_BYTES, REPORTED_FILES};
use protocol::{FileSum, Mutant};

/// The times of the rules. All are multiples of a minute, which tests shorten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// How long the answers of other nodes and of the ledger may be used for deleting.
    pub minute_ms: u64,
}

impl Default for Times {
    fn default() -> Self {
        Self { minute_ms: 60_000 }
    }
}

impl Times {
    /// How long a node keeps a file after it has said that it has it, and after its own start.
    #[must_use]
    pub fn promise_ms(self) -> u64 {
        10 * self.minute_ms
    }

    /// Time between two comparisons of all files of a node with the others.
    #[must_use]
    pub fn comparison_ms(self) -> u64 {
        60 * self.minute_ms
    }

    /// How long a file that is not needed stays after its last use.
    #[must_use]
    pub fn unused_ms(self) -> u64 {
        24 * self.comparison_ms()
    }
}

/// Why a node does not need its copy of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Enough other nodes have promised to keep it, in answer to questions since this time.
    Surplus {
        /// When the first question was sent.
        since_ms: u64,
    },
    /// No job and no schedule names it, by a ledger that a majority has confirmed after this time.
    Unnamed {
        /// When the confirmation was asked for.
        since_ms: u64,
    },
}

#[derive(Clone, Copy, Debug)]
struct Holding {
    bytes: u64,
    promised_until_ms: u64,
    /// Until then it stays unless its room is needed.
    wanted_until_ms: u64,
}

/// The synced files of one run of a node. Times are milliseconds since the start of that run.
#[derive(Clone, Debug)]
pub struct Holdings {
    files: BTreeMap<FileSum, Holding>,
    /// The large files that were promised last, the newest first. At most [`REPORTED_FILES`].
    recent_large: VecDeque<FileSum>,
    bytes: u64,
    times: Times,
    mutant: Option<Mutant>,
}

impl Holdings {
    /// No files.
    #[must_use]
    pub fn new(times: Times, mutant: Option<Mutant>) -> Self {
        Self { files: BTreeMap::new(), recent_large: VecDeque::new(), bytes: 0, times, mutant }
    }

    /// Adds a file of an earlier run, whose promises are not known. `age_ms` comes from a clock that may be wrong.
    pub fn restore(&mut self, sum: FileSum, bytes: u64, age_ms: u64) {
        self.add(sum, bytes, 0);
        if let Some(holding) = self.files.get_mut(&sum) {
            holding.wanted_until_ms =
                self.times.unused_ms().saturating_sub(age_ms).max(self.times.comparison_ms());
        }
    }

    /// Adds a file that is synced now.
    pub fn add(&mut self, sum: FileSum, bytes: u64, now_ms: u64) {
        self.remove(sum);
        self.files.insert(sum, Holding { bytes, promised_until_ms: 0, wanted_until_ms: 0 });
        self.bytes += bytes;
        self.promise(sum, now_ms);
    }

    /// Forgets a file.
    pub fn remove(&mut self, sum: FileSum) {
        self.bytes -= self.files.remove(&sum).map_or(0, |holding| holding.bytes);
        self.recent_large.retain(|other| *other != sum);
    }

    /// The size of a file, without a promise.
    #[must_use]
    pub fn size(&self, sum: FileSum) -> Option<u64> {
        self.files.get(&sum).map(|holding| holding.bytes)
    }

    /// The size of a file that this node has, and now promises to keep.
    pub fn promise(&mut self, sum: FileSum, now_ms: u64) -> Option<u64> {
        let holding = self.files.get_mut(&sum)?;
        if !Mutant::BreaksPromise.is(self.mutant) {
            holding.promised_until_ms = now_ms + self.times.promise_ms();
        }
        holding.wanted_until_ms = now_ms + self.times.unused_ms();
        if holding.bytes >= LARGE_FILE_BYTES {
            self.recent_large.retain(|other| *other != sum);
            self.recent_large.truncate(REPORTED_FILES - 1);
            self.recent_large.push_front(sum);
        }
        Some(holding.bytes)
    }

    /// The large files that were used or asked for last, the newest first.
    pub fn recent_large(&self) -> impl Iterator<Item = FileSum> + '_ {
        self.recent_large.iter().copied()
    }

    /// Whether the file may be deleted now. With `needs_room`, it does not get its day.
    #[must_use]
    pub fn may_delete(&self, sum: FileSum, evidence: Evidence, needs_room: bool, now_ms: u64) -> bool {
        let (Evidence::Surplus { since_ms } | Evidence::Unnamed { since_ms }) = evidence;
        let is_free = |holding: &Holding| {
            holding.promised_until_ms <= since_ms && (needs_room || holding.wanted_until_ms <= since_ms)
        };
        now_ms <= since_ms + self.times.minute_ms
            && self.files.get(&sum).is_some_and(is_free)
            && !Mutant::KeepsAll.is(self.mutant)
    }

    /// All files with their sizes, and when each was last used, by a time that only orders them.
    pub fn files(&self) -> impl Iterator<Item = (FileSum, u64, u64)> + '_ {
        self.files.iter().map(|(sum, holding)| (*sum, holding.bytes, holding.wanted_until_ms))
    }

    /// Number and size of all files.
    #[must_use]
    pub fn totals(&self) -> (usize, u64) {
        (self.files.len(), self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUM: FileSum = FileSum([1; 32]);
    const TIMES: Times = Times { minute_ms: 1 };

    fn may_delete(holdings: &Holdings, since_ms: u64, needs_room: bool) -> bool {
        holdings.may_delete(SUM, Evidence::Unnamed { since_ms }, needs_room, since_ms)
    }

    #[test]
    fn a_promise_holds_against_any_need_and_an_unused_file_stays_a_day() {
        let mut holdings = Holdings::new(TIMES, None);
        holdings.add(SUM, 5, 0);
        assert_eq!(holdings.promise(SUM, 100), Some(5));
        assert_eq!([109, 110].map(|at_ms| may_delete(&holdings, at_ms, true)), [false, true]);
        assert_eq!([1_539, 1_540].map(|at_ms| may_delete(&holdings, at_ms, false)), [false, true]);
    }

    #[test]
    fn old_answers_and_answers_from_before_the_end_of_a_promise_delete_nothing() {
        let mut holdings = Holdings::new(TIMES, None);
        holdings.add(SUM, 5, 0);
        let after = |since_ms, now_ms| holdings.may_delete(SUM, Evidence::Surplus { since_ms }, true, now_ms);
        assert_eq!([after(20, 21), after(20, 22), after(9, 10)], [true, false, false]);
    }

    #[test]
    fn a_node_keeps_the_promises_of_its_earlier_run() {
        let mut holdings = Holdings::new(TIMES, None);
        holdings.restore(SUM, 5, u64::MAX);
        assert_eq!([9, 10].map(|at_ms| may_delete(&holdings, at_ms, true)), [false, true]);
        assert_eq!([59, 60].map(|at_ms| may_delete(&holdings, at_ms, false)), [false, true]);
    }
}
