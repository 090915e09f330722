//! The latest ended jobs. They stay in the ledger so that late results, cancels and repeated requests have the same
//! effect on every node. The one that ended first is removed first, and is then only in the job history.
//!
//! A sparse index holds when jobs ended. The leader uses it to find history that is past its retention.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use protocol::JobId;
use serde::{Deserialize, Serialize};

use crate::ledger::sharded_map::ShardedMap;
use crate::limits::{MARK_BYTES, MARK_JOBS, MARK_MS, MARKS};

/// The ends of jobs, numbered from 1 without gaps. Only the latest ones still have their job.
#[derive(Clone, Debug)]
pub(crate) struct EndedJobs {
    jobs: ShardedMap<u64, JobId>,
    /// Number of the oldest end with a job.
    first: u64,
    /// Number of the newest end, or 0 if there is none.
    last: u64,
    /// Bytes of these jobs.
    bytes: u64,
}

impl Default for EndedJobs {
    fn default() -> Self {
        Self { jobs: ShardedMap::default(), first: 1, last: 0, bytes: 0 }
    }
}

impl EndedJobs {
    /// Adds a job that has just ended.
    pub(crate) fn push(&mut self, job: JobId, bytes: u64) {
        self.last += 1;
        self.bytes += bytes;
        self.jobs.insert(self.last, job);
    }

    /// Number of the oldest end with a job, and of the newest end.
    pub(crate) fn range(&self) -> (u64, u64) {
        (self.first, self.last)
    }

    pub(crate) fn restore_range(&mut self, (first, last): (u64, u64)) {
        (self.first, self.last) = (first, last);
    }

    /// Restores a job from a snapshot. Returns false if its number is out of range or occurs twice.
    pub(crate) fn restore(&mut self, number: u64, job: JobId, bytes: u64) -> bool {
        self.bytes += bytes;
        let new = self.jobs.get(&number).is_none();
        self.jobs.insert(number, job);
        new && (self.first..=self.last).contains(&number)
    }

    /// Number of the newest end, or 0 if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn len(&self) -> u64 {
        self.jobs.len() as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Updates the total after the size of a job has changed.
    pub(crate) fn update_bytes(&mut self, before_bytes: u64, after_bytes: u64) {
        self.bytes = self.bytes - before_bytes + after_bytes;
    }

    /// Returns true if a limit is exceeded, or if the oldest job belongs to the forgotten history.
    pub(crate) fn is_over(&self, keep_jobs: u64, keep_bytes: u64, forgotten: u64) -> bool {
        self.len() > keep_jobs || self.bytes > keep_bytes || (self.first <= forgotten && self.len() > 0)
    }

    /// The job that ended first.
    pub(crate) fn oldest(&self) -> Option<JobId> {
        self.jobs.get(&self.first).copied()
    }

    /// Removes the oldest job.
    pub(crate) fn pop(&mut self, bytes: u64) {
        if self.jobs.remove(&self.first).is_some() {
            self.first += 1;
            self.bytes -= bytes;
        }
    }
}

/// Cluster time, wall time and total bytes when the job with this end number ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndMark {
    /// Number of the end ([`protocol::EndRecord::number`]).
    pub(crate) number: u64,
    /// Cluster time.
    pub(crate) clock_ms: u64,
    /// Wall time.
    pub(crate) wall_ms: u64,
    /// Bytes of all jobs that had ended, including this one.
    pub(crate) bytes: u64,
}

/// Marks for the history that is not forgotten, oldest first. If there are too many, every second one is removed and
/// new ones are set less often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndTimeIndex {
    marks: Arc<VecDeque<EndMark>>,
    /// How often the distance between marks has been doubled.
    doubled: u32,
}

impl EndTimeIndex {
    /// Sets a mark if one is due.
    pub(crate) fn record(&mut self, mark: EndMark) {
        let is_due = self.marks.back().is_none_or(|last| {
            mark.clock_ms >= last.clock_ms + (MARK_MS << self.doubled)
                || mark.number >= last.number + (MARK_JOBS << self.doubled)
                || mark.bytes >= last.bytes + (MARK_BYTES << self.doubled)
        });
        if !is_due {
            return;
        }
        let marks = Arc::make_mut(&mut self.marks);
        marks.push_back(mark);
        if marks.len() > MARKS {
            *marks = marks.iter().skip(1).step_by(2).copied().collect();
            self.doubled += 1;
        }
    }

    /// The newest mark that matches, or `None`. The matching marks must be the oldest ones.
    pub(crate) fn newest(&self, matches: impl Fn(&EndMark) -> bool) -> Option<&EndMark> {
        self.marks.get(self.marks.partition_point(matches).checked_sub(1)?)
    }

    /// Removes the marks of ends up to this number.
    pub(crate) fn forget(&mut self, upto: u64) {
        let removed = self.marks.partition_point(|mark| mark.number <= upto);
        if removed > 0 {
            Arc::make_mut(&mut self.marks).drain(..removed);
        }
        if self.marks.len() < MARKS / 4 {
            self.doubled = self.doubled.saturating_sub(1);
        }
    }
}
