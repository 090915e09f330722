//! Retention of job history: what the leader proposes to forget. Ages are measured in cluster time, so a wrong clock deletes nothing.

use protocol::Command;
use protocol::limits::{FORGET_JOBS, KEEP_BYTES, KEEP_FILES_MS, KEEP_JOBS, KEEP_MS};

use crate::leader::Master;
use crate::ledger::Ledger;
use crate::ledger::ended_jobs::EndMark;

/// Limits of the history. Whatever exceeds one of them is forgotten, oldest end first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Longest time since a job's end, in cluster time.
    pub keep_ms: u64,
    /// Most ended jobs.
    pub keep_jobs: u64,
    /// Most bytes of ended jobs, approximately.
    pub keep_bytes: u64,
    /// Longest time since a job's end for which it keeps its stored files.
    pub keep_files_ms: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { keep_ms: KEEP_MS, keep_jobs: KEEP_JOBS, keep_bytes: KEEP_BYTES, keep_files_ms: KEEP_FILES_MS }
    }
}

impl Ledger {
    /// The last end that is past this retention at the given cluster time, or `None` if there is nothing new to forget.
    #[must_use]
    pub fn past_retention(&self, retention: &Retention, now_ms: u64) -> Option<u64> {
        let bytes = self.totals.ended_bytes;
        let is_past = |mark: &EndMark| {
            mark.clock_ms.saturating_add(retention.keep_ms) <= now_ms
                || bytes - mark.bytes >= retention.keep_bytes
        };
        let by_mark = self.end_times.newest(is_past).map_or(0, |mark| mark.number);
        let upto = by_mark.max(self.last_end().saturating_sub(retention.keep_jobs)).min(self.unneeded_ends());
        (upto > self.retention_floor.upto).then_some(upto)
    }
}

impl Master {
    /// Proposes to end the retention of stored files.
    pub(crate) fn propose_forget_files(&mut self, ledger: &Ledger) {
        let is_past = |mark: &EndMark| {
            mark.clock_ms.saturating_add(self.settings.retention.keep_files_ms) <= self.now_ms
        };
        let upto = ledger.end_times.newest(is_past).map_or(0, |mark| mark.number).min(ledger.unneeded_ends());
        if upto > ledger.files_floor().max(self.forgetting_files)
            && ledger.level() >= protocol::stored_file::LEVEL
        {
            self.forgetting_files = upto;
            self.push(Command::ForgetFiles { upto });
        }
    }

    /// Proposes to forget history that is past its retention, a limited number of jobs at a time.
    pub(crate) fn propose_forget(&mut self, ledger: &Ledger) {
        let after = ledger.retention_floor().upto;
        if self.forgetting == Some(after) {
            return;
        }
        let past = ledger.past_retention(&self.settings.retention, self.now_ms);
        self.forgetting = past.map(|_| after);
        if let Some(upto) = past {
            self.push(Command::Forget { after, upto: upto.min(after + FORGET_JOBS) });
        }
    }
}
