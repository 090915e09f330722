//! Calendar time of the cluster: the median of the live voters' clocks, so that one wrong clock starts no job.
//!
//! Every node reports its clock. The leader keeps each as an offset from cluster time, because its own clock may jump between
//! two reports. Of an even number of clocks the lower middle one counts: late rather than early. Until a majority of the voters
//! has reported to a new leader, nothing becomes due.
//!
//! Cluster time stands still without a leader and while the leader stalls, and a new leader goes on from the last entry. Its own
//! clock is then far ahead of all that it knows, just as a wrong one would be. So entries wait briefly for the voters' reports.

use alloc::vec::Vec;

use protocol::limits::REPORT_MS;
use protocol::{Command, Mutant};

use crate::leader::Master;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;
use crate::limits::{
    CLOCK_AHEAD_MS, CLOCK_REPORTS_WAIT_MS, CLOCK_STEP_MS, CLOCK_STEP_WAIT_MS, CLOCK_WAITS_APART_MS,
};

/// Voters below this number have no median that a single wrong clock cannot change.
const SAFE_VOTERS: usize = 3;

/// The offset from cluster time to the calendar time at which jobs become due.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CalendarClock {
    /// `None`: not known yet.
    offset_ms: Option<i64>,
    /// Cluster time at which the clock of a small cluster was first found far ahead.
    ahead_since_ms: Option<u64>,
    /// Cluster time of the last large step, or of the first known time.
    stepped_ms: u64,
    /// Whether there was such a step since the last call of [`CalendarClock::take_step`].
    has_stepped: bool,
}

impl CalendarClock {
    /// Follows the median of the voters' offsets. With few voters, a large step forward counts only after it has lasted for a
    /// while: it could be a mistake that is corrected, and started jobs cannot be taken back.
    fn follow(&mut self, median_ms: Option<i64>, voters: usize, now_ms: u64) {
        let step_ms =
            median_ms.zip(self.offset_ms).map_or(0, |(new_ms, old_ms)| new_ms.saturating_sub(old_ms));
        let has_stepped = self.offset_ms.is_some() != median_ms.is_some()
            || step_ms.unsigned_abs() > CLOCK_STEP_MS.unsigned_abs();
        if voters < SAFE_VOTERS && step_ms > CLOCK_STEP_MS {
            let since_ms = *self.ahead_since_ms.get_or_insert(now_ms);
            if now_ms.saturating_sub(since_ms) < CLOCK_STEP_WAIT_MS {
                return;
            }
        }
        (self.offset_ms, self.ahead_since_ms) = (median_ms, None);
        if has_stepped {
            (self.stepped_ms, self.has_stepped) = (now_ms, true);
        }
    }

    /// Returns true once after each large step of the time.
    pub(crate) fn take_step(&mut self) -> bool {
        core::mem::take(&mut self.has_stepped)
    }

    /// Whether the time has been known for a while without a large step: a correction is hardly taken back.
    pub(crate) fn is_steady(&self, now_ms: u64) -> bool {
        self.offset_ms.is_some() && now_ms.saturating_sub(self.stepped_ms) >= CLOCK_STEP_WAIT_MS
    }

    /// The calendar time up to which jobs are due. `None`: not known yet.
    pub(crate) fn due_ms(&self, now_ms: u64) -> Option<u64> {
        self.offset_ms.map(|offset_ms| now_ms.saturating_add_signed(offset_ms))
    }
}

/// The leader's own clock, as the last proposal saw it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnClock {
    /// Its offset from cluster time. `None` before the first proposal.
    offset_ms: Option<i64>,
    /// Cluster time at which this node began to lead.
    led_since_ms: u64,
    /// Cluster time at which a jump of it ahead of cluster time last made entries wait.
    jumped_ms: Option<u64>,
}

impl OwnClock {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self { offset_ms: None, led_since_ms: now_ms, jumped_ms: None }
    }

    fn follow(&mut self, own_ms: u64, now_ms: u64) {
        let offset_ms = i64::try_from(own_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(now_ms);
        let before_ms = self.offset_ms.replace(offset_ms).unwrap_or(offset_ms);
        let has_just_waited =
            self.jumped_ms.is_some_and(|jumped_ms| now_ms.saturating_sub(jumped_ms) < CLOCK_WAITS_APART_MS);
        if offset_ms > before_ms.saturating_add_unsigned(CLOCK_AHEAD_MS) && !has_just_waited {
            self.jumped_ms = Some(now_ms);
        }
    }
}

impl Master {
    /// Updates the time at which jobs become due, once a tick. It is the earliest that an entry can have now, so that applying
    /// the entry finds the same jobs due.
    pub(crate) fn follow_voters_clocks(&mut self) {
        let earliest = self.median_offset_ms().map(|ms| ms.saturating_sub_unsigned(self.settings.tick_ms));
        self.calendar.follow(earliest, self.voter_planner.voters().len(), self.now_ms);
    }

    /// The median of the live voters' offsets from cluster time, once a majority of the voters has reported.
    fn median_offset_ms(&self) -> Option<i64> {
        if self.breaks(Mutant::OwnClock) {
            return self.peers.get(&self.settings.me)?.clock_offset_ms;
        }
        let offsets = self.voters_offsets_ms();
        let middle = offsets.len().checked_sub(1)? / 2;
        (offsets.len() > self.voter_planner.voters().len() / 2).then(|| offsets[middle])
    }

    /// The offsets of the live voters that have reported, earliest first.
    fn voters_offsets_ms(&self) -> Vec<i64> {
        let voters = self.voter_planner.voters();
        let peers = voters.iter().filter_map(|voter| self.peers.get(voter)).filter(|peer| peer.status.alive);
        let mut offsets: Vec<i64> = peers.filter_map(|peer| peer.clock_offset_ms).collect();
        offsets.sort_unstable();
        offsets
    }

    /// The time that the clocks of a majority of all voters have not passed. Only this takes time back: while voters are silent, the
    /// median of the others can be one clock that is behind.
    pub(crate) fn majority_wall_ms(&self) -> Option<u64> {
        let offset_ms = *self.voters_offsets_ms().get(self.voter_planner.voters().len() / 2)?;
        Some(self.now_ms.saturating_add_signed(offset_ms))
    }

    /// Proposes to take the time of the ledger back if it has followed a clock that was ahead.
    pub(crate) fn propose_correction(&mut self, ledger: &Ledger) {
        if let Some(wall_ms) = self.majority_wall_ms().filter(|wall_ms| ledger.is_ahead_of(*wall_ms)) {
            self.push(Command::CorrectTime { wall_ms });
        }
    }

    /// The calendar time of an entry that is proposed now. It is this node's own clock as long as the median confirms it, so that
    /// times are exact to the millisecond. The median is known less precisely: cluster time advances in ticks, and reports take
    /// some time.
    pub(crate) fn entry_wall_ms(&self, ledger: &Ledger, own_ms: u64) -> u64 {
        match self.median_offset_ms() {
            Some(offset_ms) => {
                let median_ms = self.now_ms.saturating_add_signed(offset_ms);
                own_ms.clamp(
                    median_ms.saturating_sub(self.settings.tick_ms),
                    median_ms.saturating_add(REPORT_MS),
                )
            }
            // The time of a new cluster begins with its founder's clock.
            None if ledger.wall_ms() == 0 => own_ms,
            // One clock alone may be wrong, so it must not get far into the ledger.
            None => {
                let passed_ms = self.now_ms.saturating_sub(ledger.clock_ms());
                let latest_ms =
                    ledger.wall_ms().saturating_add(passed_ms).saturating_add_signed(CLOCK_STEP_MS);
                own_ms.clamp(ledger.wall_ms(), latest_ms)
            }
        }
    }

    /// Returns true while entries wait, because they would get the time `entry_ms` and reports may soon confirm `own_ms`.
    pub(crate) fn awaits_clocks(&mut self, own_ms: u64, entry_ms: u64) -> bool {
        self.own_clock.follow(own_ms, self.now_ms);
        if own_ms <= entry_ms.saturating_add(CLOCK_AHEAD_MS) {
            return false;
        }
        let is_recent = |since_ms: u64| self.now_ms.saturating_sub(since_ms) < CLOCK_REPORTS_WAIT_MS;
        // All reports to a new leader are fresh, so their median decides. After a stall, old ones can still arrive.
        let lacks_reports = is_recent(self.own_clock.led_since_ms) && self.median_offset_ms().is_none();
        lacks_reports || self.own_clock.jumped_ms.is_some_and(is_recent)
    }

    /// Returns true if this command needs calendar time before it is known. Its gateway repeats it. The times of a job count from
    /// its acceptance for good, so this waits for every live voter: of the first two clocks, one may be far behind.
    pub(crate) fn needs_calendar(&self, command: &Command) -> bool {
        let has_times = match command {
            Command::Submit { spec, .. } => spec.extensions.has_times(),
            Command::Schedule { .. } => true,
            _ => command
                .batch()
                .is_some_and(|batch| batch.specs.iter().any(|spec| spec.extensions.has_times())),
        };
        let voters = self.voter_planner.voters();
        let is_missing = |peer: &RosterNode| peer.status.alive && peer.clock_offset_ms.is_none();
        has_times
            && (self.median_offset_ms().is_none()
                || voters.iter().filter_map(|voter| self.peers.get(voter)).any(is_missing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_step_of_a_single_clock_counts_after_a_minute_and_a_small_one_at_once() {
        let mut clock = CalendarClock::default();
        assert_eq!(clock.due_ms(0), None);
        clock.follow(Some(1_000_000), 1, 0);
        clock.follow(Some(1_010_000), 1, 50);
        assert_eq!(clock.due_ms(50), Some(1_010_050));
        clock.follow(Some(5_000_000), 1, 100);
        clock.follow(Some(5_000_000), 1, 60_099);
        assert_eq!(clock.due_ms(60_099), Some(1_070_099), "it may be a mistake");
        clock.follow(Some(5_000_000), 1, 60_100);
        assert_eq!(clock.due_ms(60_100), Some(5_060_100));
        clock.follow(Some(0), 1, 60_150);
        assert_eq!(clock.due_ms(60_150), Some(60_150), "a step back counts at once");
    }

    #[test]
    fn a_step_that_is_taken_back_never_counts() {
        let mut clock = CalendarClock::default();
        for (offset_ms, now_ms) in [(0, 0), (99_000, 50), (0, 50_000), (99_000, 60_050), (99_000, 120_000)] {
            clock.follow(Some(offset_ms), 1, now_ms);
            assert_eq!(clock.due_ms(now_ms), Some(now_ms));
        }
    }

    #[test]
    fn with_three_voters_the_median_counts_at_once() {
        let mut clock = CalendarClock::default();
        clock.follow(Some(0), 3, 0);
        clock.follow(Some(99_000), 3, 50);
        assert_eq!(clock.due_ms(50), Some(99_050));
        clock.follow(None, 3, 100);
        assert_eq!(clock.due_ms(100), None, "no majority of clocks");
    }
}
