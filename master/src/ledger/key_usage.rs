//! Usage of the limits that jobs share by key: how many run, and how many started recently.
//!
//! Starts are counted in slices of one twentieth of the limit's period, by the cluster time of the entry that committed
//! them. The slices that overlap the last period must not contain more starts than the limit. So no period of this
//! length ever exceeds the limit; in return, a start counts for up to one slice too long. The counts are part of the
//! ledger and its snapshots, so the next leader continues them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use protocol::limits::RATE_PERIODS_MS;
use protocol::{Job, JobId, JobState, KeyLimits};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;
use crate::ledger::sharded_map::ShardedMap;
use crate::limits::{RATE_KEYS, RATE_SLICES};

/// Usage of all keys. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyUsageTable {
    keys: ShardedMap<String, KeyUsage>,
    /// Windows of each period, in the order in which they are checked for removal.
    expiring: [ExpiringWindows; RATE_PERIODS_MS.len()],
}

/// Usage of one key.
#[derive(Clone, Debug, Default)]
struct KeyUsage {
    running: u32,
    /// One window for each period that has recent starts.
    windows: Vec<StartWindow>,
}

/// Recent starts of one key, for one period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StartWindow {
    period_ms: u64,
    /// Slices of cluster time with their number of starts, oldest first.
    slices: Vec<(u64, u32)>,
}

impl StartWindow {
    fn slice_of(&self, at_ms: u64) -> u64 {
        at_ms / (self.period_ms / RATE_SLICES)
    }

    /// The time from which the starts of a slice no longer count.
    fn end_ms(&self, slice: u64) -> u64 {
        (slice + RATE_SLICES + 1) * (self.period_ms / RATE_SLICES)
    }

    fn remove_expired(&mut self, now_ms: u64) {
        let first = self.slice_of(now_ms).saturating_sub(RATE_SLICES);
        self.slices.retain(|(slice, _)| *slice >= first);
    }

    fn add_start(&mut self, now_ms: u64) {
        self.remove_expired(now_ms);
        let now = self.slice_of(now_ms);
        match self.slices.last_mut().filter(|(slice, _)| *slice == now) {
            Some((_, starts)) => *starts = starts.saturating_add(1),
            None => self.slices.push((now, 1)),
        }
    }

    /// Number of starts that count at this time.
    fn starts(&self, now_ms: u64) -> u64 {
        let first = self.slice_of(now_ms).saturating_sub(RATE_SLICES);
        self.slices.iter().filter(|(slice, _)| *slice >= first).map(|(_, starts)| u64::from(*starts)).sum()
    }

    /// The time from which fewer than `most` starts count if no more are added.
    fn below_ms(&self, most: u64) -> u64 {
        let mut left: u64 = self.slices.iter().map(|(_, starts)| u64::from(*starts)).sum();
        for (slice, starts) in &self.slices {
            left -= u64::from(*starts);
            if left < most {
                return self.end_ms(*slice);
            }
        }
        0
    }

    /// The time from which no start counts any more.
    fn expiry_ms(&self) -> u64 {
        self.slices.last().map_or(0, |(slice, _)| self.end_ms(*slice))
    }
}

/// Windows of one period, each with the time of its next check.
#[derive(Clone, Debug, Default)]
struct ExpiringWindows {
    first: u64,
    next: u64,
    entries: ShardedMap<u64, (u64, String)>,
}

impl ExpiringWindows {
    fn push(&mut self, at_ms: u64, key: String) {
        self.entries.insert(self.next, (at_ms, key));
        self.next += 1;
    }

    fn first(&self) -> Option<&(u64, String)> {
        self.entries.get(&self.first)
    }

    fn pop(&mut self, now_ms: u64) -> Option<String> {
        self.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        let popped = self.entries.remove(&self.first);
        self.first += 1;
        popped.map(|(_, key)| key)
    }
}

/// The recent starts of one key in one period, as stored in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartCounts {
    pub(crate) key: String,
    check_ms: u64,
    window: StartWindow,
}

/// The limit that keeps a job from starting. `until_ms` is the time at which it ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LimitReached {
    /// This many jobs of the key are running.
    Running(u64),
    /// This many jobs of the key started recently.
    Started { starts: u64, until_ms: u64 },
    /// Starts are counted for so many keys that no other key can be added.
    Keys { until_ms: u64 },
}

impl KeyUsageTable {
    /// Counts a job that starts (true) or stops running (false).
    pub(crate) fn count_running(&mut self, key: &String, starts: bool) {
        match self.keys.get_mut(key) {
            Some(usage) => usage.running = if starts { usage.running + 1 } else { usage.running - 1 },
            None if starts => self.keys.insert(key.clone(), KeyUsage { running: 1, windows: Vec::new() }),
            None => unreachable!("a job that runs is counted"),
        }
        if self.keys.get(key).is_some_and(|usage| usage.running == 0 && usage.windows.is_empty()) {
            self.keys.remove(key);
        }
    }

    /// Counts the start of an attempt that was committed at this cluster time.
    pub(crate) fn count_start(&mut self, limits: &KeyLimits, now_ms: u64) {
        let Some((_, period_ms)) = limits.rate else { return };
        let Some(index) = RATE_PERIODS_MS.iter().position(|known| *known == period_ms) else { return };
        if self.keys.get(&limits.key).is_none() {
            self.keys.insert(limits.key.clone(), KeyUsage::default());
        }
        if let Some(usage) = self.keys.get_mut(&limits.key) {
            match usage.windows.iter_mut().find(|window| window.period_ms == period_ms) {
                Some(window) => window.add_start(now_ms),
                None => {
                    let mut window = StartWindow { period_ms, slices: Vec::new() };
                    window.add_start(now_ms);
                    self.expiring[index].push(window.expiry_ms(), limits.key.clone());
                    usage.windows.push(window);
                }
            }
        }
        // Checks two old windows for each new start, so expired ones are removed gradually.
        for _ in 0..2 {
            self.remove_expired(index, now_ms);
        }
    }

    /// Removes the first window of a period if it has expired. Otherwise schedules its next check.
    fn remove_expired(&mut self, index: usize, now_ms: u64) {
        let period_ms = RATE_PERIODS_MS[index];
        let Some(key) = self.expiring[index].pop(now_ms) else { return };
        let Some(usage) = self.keys.get_mut(&key) else { return };
        let expiry_ms =
            usage.windows.iter().find(|window| window.period_ms == period_ms).map(StartWindow::expiry_ms);
        if let Some(expiry_ms) = expiry_ms.filter(|expiry_ms| *expiry_ms > now_ms) {
            self.expiring[index].push(expiry_ms, key);
            return;
        }
        usage.windows.retain(|window| window.period_ms != period_ms);
        if usage.running == 0 && usage.windows.is_empty() {
            self.keys.remove(&key);
        }
    }

    /// Number of running jobs of a key.
    pub(crate) fn running(&self, key: &String) -> u32 {
        self.keys.get(key).map_or(0, |usage| usage.running)
    }

    /// All keys with running jobs, and their number.
    pub(crate) fn all_running(&self) -> BTreeMap<&str, u32> {
        let running = self.keys.iter().filter(|(_, usage)| usage.running > 0);
        running.map(|(key, usage)| (key.as_str(), usage.running)).collect()
    }

    /// The limit that a job with these limits has reached, or `None` if it may start. `running` counts if it is higher
    /// than the recorded number; `starts` in flight are added.
    pub(crate) fn limit_reached(
        &self,
        limits: &KeyLimits,
        now_ms: u64,
        (running, starts): (u64, u64),
    ) -> Option<LimitReached> {
        let usage = self.keys.get(&limits.key);
        let running = running.max(usage.map_or(0, |usage| u64::from(usage.running)));
        if limits.concurrency.is_some_and(|most| running >= u64::from(most)) {
            return Some(LimitReached::Running(running));
        }
        let (most, period_ms) = limits.rate?;
        let index = RATE_PERIODS_MS.iter().position(|known| *known == period_ms)?;
        let window =
            usage.and_then(|usage| usage.windows.iter().find(|window| window.period_ms == period_ms));
        let Some(window) = window else {
            let expiring = &self.expiring[index];
            let many = expiring.next - expiring.first >= RATE_KEYS;
            // The first window that expires makes space for the next key.
            let until_ms = expiring.first().map(|(at_ms, _)| *at_ms).filter(|at_ms| many && *at_ms > now_ms);
            return match until_ms {
                Some(until_ms) => Some(LimitReached::Keys { until_ms }),
                None if starts >= u64::from(most) => Some(LimitReached::Started { starts, until_ms: 0 }),
                None => None,
            };
        };
        let starts = window.starts(now_ms) + starts;
        let is_full = starts >= u64::from(most);
        is_full.then(|| LimitReached::Started { starts, until_ms: window.below_ms(u64::from(most)) })
    }

    /// All starts that may still count, in the order of their next checks.
    pub(crate) fn start_counts(&self) -> impl Iterator<Item = StartCounts> + '_ {
        let expiring = self.expiring.iter().zip(RATE_PERIODS_MS);
        expiring.flat_map(move |(expiring, period_ms)| {
            let entries = (expiring.first..expiring.next).filter_map(|index| expiring.entries.get(&index));
            entries.filter_map(move |(check_ms, key)| {
                let windows = &self.keys.get(key)?.windows;
                let window = windows.iter().find(|window| window.period_ms == period_ms)?.clone();
                Some(StartCounts { key: key.clone(), check_ms: *check_ms, window })
            })
        })
    }

    /// Restores the starts of a key from a snapshot. Returns false if their period is unknown.
    pub(crate) fn restore(&mut self, started: StartCounts) -> bool {
        let StartCounts { key, check_ms, window } = started;
        let Some(index) = RATE_PERIODS_MS.iter().position(|known| *known == window.period_ms) else {
            return false;
        };
        if self.keys.get(&key).is_none() {
            self.keys.insert(key.clone(), KeyUsage::default());
        }
        if let Some(usage) = self.keys.get_mut(&key) {
            usage.windows.push(window);
        }
        self.expiring[index].push(check_ms, key);
        true
    }
}

impl Ledger {
    /// Returns true if a limit of its key keeps this job from starting, according to the ledger.
    #[must_use]
    pub fn is_held_back(&self, id: JobId) -> bool {
        let limits = self.spec(id).and_then(|spec| spec.extensions.limits.as_ref());
        limits.is_some_and(|limits| self.key_usage.limit_reached(limits, self.clock_ms(), (0, 0)).is_some())
    }
}

/// Explains in a sentence which limit holds a queued job back. Returns `None` if none does.
pub(crate) fn held_back_text(ledger: &Ledger, job: &Job) -> Option<String> {
    let limits = job.spec.extensions.limits.as_ref().filter(|_| job.state == JobState::Queued)?;
    let key = &limits.key;
    Some(match ledger.key_usage.limit_reached(limits, ledger.clock_ms(), (0, 0))? {
        LimitReached::Running(running) => {
            let most = limits.concurrency.unwrap_or(0);
            format!("waits: {running} of the key {key} run, and at most {most} may")
        }
        LimitReached::Started { starts, .. } => {
            let (most, period_ms) = limits.rate.unwrap_or((0, 0));
            let period = match period_ms {
                1_000 => "a second",
                60_000 => "a minute",
                _ => "an hour",
            };
            format!("waits: {starts} of the key {key} started within {period}, and at most {most} may")
        }
        LimitReached::Keys { .. } => {
            format!("waits: starts of {RATE_KEYS} keys are counted already, as many as can be")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(n: u64) -> KeyLimits {
        KeyLimits { key: format!("key {n}"), concurrency: None, rate: Some((2, 1_000)) }
    }

    #[test]
    fn starts_that_count_no_more_are_forgotten() {
        let mut table = KeyUsageTable::default();
        for n in 0..5_000 {
            table.count_start(&limits(n), n * 10);
            table.count_start(&limits(0), n * 10);
        }
        let left = table.start_counts().count();
        assert_eq!(left, table.keys.len());
        assert!((100..=110).contains(&left), "{left}");
        assert!(table.limit_reached(&limits(0), 50_000, (0, 0)).is_some(), "it started all the time");
    }

    #[test]
    fn a_start_counts_for_its_period_and_at_most_a_slice_longer() {
        let mut table = KeyUsageTable::default();
        for at_ms in [1_049, 1_400] {
            table.count_start(&limits(1), at_ms);
        }
        let at = |now_ms| table.limit_reached(&limits(1), now_ms, (0, 0));
        assert_eq!(at(1_400), Some(LimitReached::Started { starts: 2, until_ms: 2_050 }));
        assert_eq!((at(2_049).is_some(), at(2_050)), (true, None));
        assert!(table.limit_reached(&limits(1), 2_050, (0, 1)).is_some(), "what is on its way counts, too");
        let other = KeyLimits { rate: Some((1, 60_000)), ..limits(1) };
        assert_eq!(table.limit_reached(&other, 1_400, (0, 0)), None, "another unit is counted for itself");
    }

    #[test]
    fn when_as_many_keys_are_counted_as_can_be_others_wait_until_one_is_over() {
        let mut table = KeyUsageTable::default();
        for n in 0..RATE_KEYS {
            table.count_start(&limits(n), 100);
        }
        assert_eq!(
            table.limit_reached(&limits(RATE_KEYS), 500, (0, 0)),
            Some(LimitReached::Keys { until_ms: 1_150 })
        );
        assert_eq!(table.limit_reached(&limits(7), 500, (0, 0)), None, "who is counted goes on");
        assert_eq!(table.limit_reached(&limits(RATE_KEYS), 1_150, (0, 0)), None);
        for n in 0..10 {
            table.count_start(&limits(RATE_KEYS + n), 1_150);
        }
        assert!(table.start_counts().count() as u64 <= RATE_KEYS - 9);
    }
}
