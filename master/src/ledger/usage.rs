//! What each submitter has used, by month. The sums outlast the history of jobs.
//!
//! They are sums over the records of ended attempts. A late result changes the record of a lost or cancelled attempt; then what was
//! counted for it is replaced.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{AttemptState, Job, JobId};
use serde::{Deserialize, Serialize};
use text::month_of;

use super::{Ledger, is_recorded};
use crate::limits::{USAGE_MONTHS, USAGE_NAMES};

/// From this level on, an attempt that was given back before its start does not count as lost.
const NOT_STARTED_LEVEL: u16 = 5;

/// Sums over attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageSums {
    /// Their number.
    pub attempts: u64,
    /// Those of them that were lost.
    pub lost: u64,
    /// Measured processor time.
    pub cpu_ms: u64,
    /// Time from assignment to end.
    pub slot_ms: u64,
    /// That time, multiplied by the reserved cores.
    pub core_ms: u64,
    /// That time, multiplied by the reserved GPUs.
    pub gpu_ms: u64,
}

impl UsageSums {
    fn combine(&mut self, other: &Self, with: fn(u64, u64) -> u64) {
        *self = Self {
            attempts: with(self.attempts, other.attempts),
            lost: with(self.lost, other.lost),
            cpu_ms: with(self.cpu_ms, other.cpu_ms),
            slot_ms: with(self.slot_ms, other.slot_ms),
            core_ms: with(self.core_ms, other.core_ms),
            gpu_ms: with(self.gpu_ms, other.gpu_ms),
        };
    }
}

/// The attempts that ended in one month.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonthUsage {
    /// The first [`USAGE_NAMES`] submitters.
    pub named: BTreeMap<Arc<str>, UsageSums>,
    /// All others together.
    pub others: UsageSums,
    /// The earliest end that was counted. Attempts before it ended at a level without sums.
    first_ms: u64,
}

impl MonthUsage {
    fn combine(&mut self, name: &str, sums: &UsageSums, with: fn(u64, u64) -> u64) {
        let has_room = self.named.len() < USAGE_NAMES;
        match self.named.get_mut(name) {
            Some(row) => row.combine(sums, with),
            None if has_room => self.named.entry(name.into()).or_default().combine(sums, with),
            None => self.others.combine(sums, with),
        }
    }
}

/// The newest [`USAGE_MONTHS`], by [`month_of`].
pub(crate) type Months = BTreeMap<u32, Arc<MonthUsage>>;

/// The time of an attempt's end, and what it has used.
type Ended = (u64, UsageSums);

/// The attempts of a job whose records can still change, by index. Usually that is only the running one, which needs no allocation.
pub(super) struct OpenRecords {
    running: Option<usize>,
    ended: Vec<(usize, Option<Ended>)>,
}

impl OpenRecords {
    pub(super) fn of(job: &Job) -> Self {
        let mut open = Self { running: None, ended: Vec::new() };
        for (index, attempt) in job.attempts.iter().enumerate().filter(|(_, attempt)| !is_recorded(attempt)) {
            match attempt.state {
                AttemptState::Running => open.running = Some(index),
                _ => open.ended.push((index, ended(job, index))),
            }
        }
        open
    }
}

fn ended(job: &Job, index: usize) -> Option<Ended> {
    let attempt = job.attempts.get(index)?;
    // An attempt that is stopped has no end of its own until its result arrives, and that may never happen.
    let end_ms = attempt.finished_wall_ms.or(job.finished_wall_ms)?;
    let slot_ms = end_ms.saturating_sub(attempt.started_wall_ms);
    let reserved_ms = |milli: u64| slot_ms.saturating_mul(milli) / 1_000;
    let sums = UsageSums {
        attempts: 1,
        lost: (attempt.state == AttemptState::Lost).into(),
        cpu_ms: attempt.cpu_ms.unwrap_or(0),
        slot_ms,
        core_ms: reserved_ms(job.spec.cpu_milli.into()),
        gpu_ms: job.spec.extensions.resources.get("gpu").copied().map_or(0, reserved_ms),
    };
    Some((end_ms, sums))
}

impl Ledger {
    /// What the submitters have used.
    #[must_use]
    pub fn usage(&self) -> &Months {
        &self.usage
    }

    /// Brings the sums in line with a job that has changed.
    pub(super) fn count_usage(&mut self, before: OpenRecords, job: &Job) {
        if self.level < protocol::quota::LEVEL {
            return;
        }
        for (index, old) in before.ended.into_iter().chain(before.running.map(|index| (index, None))) {
            let new = ended(job, index);
            if new == old {
                continue;
            }
            let (months, name) = (Arc::make_mut(&mut self.usage), job.spec.turn());
            if let Some((end_ms, sums)) = old
                && let Some(month) =
                    months.get_mut(&month_of(end_ms)).filter(|month| month.first_ms <= end_ms)
            {
                Arc::make_mut(month).combine(name, &sums, u64::saturating_sub);
            }
            if let Some((end_ms, sums)) = new {
                let begin = || Arc::new(MonthUsage { first_ms: end_ms, ..MonthUsage::default() });
                let month = Arc::make_mut(months.entry(month_of(end_ms)).or_insert_with(begin));
                month.first_ms = month.first_ms.min(end_ms);
                month.combine(name, &sums, u64::saturating_add);
            }
            if months.len() > USAGE_MONTHS {
                months.pop_first();
            }
        }
    }

    /// Takes back the loss that was just counted for an attempt that has not started. Its record says only `lost`, and never
    /// changes again.
    pub(super) fn uncount_loss(&mut self, id: JobId) {
        if self.level < NOT_STARTED_LEVEL {
            return;
        }
        let Some(spec) = self.spec(id).cloned() else { return };
        let Some(month) = Arc::make_mut(&mut self.usage).get_mut(&month_of(self.wall_ms)) else { return };
        let loss = UsageSums { lost: 1, ..UsageSums::default() };
        Arc::make_mut(month).combine(spec.turn(), &loss, u64::saturating_sub);
    }

    /// Restores a month from a snapshot. Returns false if it comes twice.
    pub(super) fn restore_usage(&mut self, month: u32, usage: Arc<MonthUsage>) -> bool {
        Arc::make_mut(&mut self.usage).insert(month, usage).is_none()
    }
}
