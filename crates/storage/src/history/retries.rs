//! Which jobs have been retried. Only the retry names the old job, so this is an index in memory: each job is read once, when somebody
//! first asks about one that was accepted before it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use master::Ledger;
use protocol::{Job, JobId, JobState};

use super::filter::state_number;
use super::limits::{READ_HEADS, RETRIES_KEPT, RETRIES_PROVISIONAL, RETRIES_SCANNED};
use super::tables::signed;
use super::{History, locked};
use crate::error::HistoryError;

/// Retried jobs, each with its retries.
#[derive(Clone, Debug, Default)]
pub struct Retries {
    /// The old job and the new one.
    pairs: BTreeSet<(JobId, JobId)>,
    /// The newest job that was dropped for lack of room.
    dropped: Option<JobId>,
    changes: u64,
}

impl Retries {
    /// The newest retry of a job.
    #[must_use]
    pub fn of(&self, id: JobId) -> Option<JobId> {
        self.all_of(id).next_back()
    }

    /// The retries of a job, in the order of their ids.
    pub fn all_of(&self, id: JobId) -> impl DoubleEndedIterator<Item = JobId> + '_ {
        self.pairs.range((id, JobId(0))..=(id, JobId(u128::MAX))).map(|(_, new)| *new)
    }

    /// Whether the job has a retry. One that is too old to tell counts as retried, so that it does not run twice by mistake.
    #[must_use]
    pub fn is_retried(&self, job: &Job) -> bool {
        matches!(job.state, JobState::Failed | JobState::Cancelled) && self.has(job.id)
    }

    /// The same for a job that has failed or was cancelled.
    pub(super) fn has(&self, id: JobId) -> bool {
        self.of(id).is_some() || Some(id) <= self.dropped
    }

    /// A number that rises with each change.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }
}

/// The idempotency key with which calls by a filter, and forced retries, retry a job. Contains a control character, which keys of users cannot contain.
#[must_use]
pub fn retry_key(of: JobId) -> String {
    format!("\u{1}retry {of}")
}

/// The retries, and which jobs were read for them.
#[derive(Debug, Default)]
pub(super) struct RetryIndex {
    retries: Arc<Retries>,
    /// All jobs with acceptance numbers from the first to below the second were read. `None` before the first use.
    read: Option<(u64, u64)>,
    /// When jobs were first read while the history lacked some.
    provisional_since: Option<Instant>,
}

impl RetryIndex {
    fn add(&mut self, pairs: impl IntoIterator<Item = (JobId, JobId)>) {
        for (old, new) in pairs {
            if self.retries.pairs.contains(&(old, new)) {
                continue;
            }
            let retries = Arc::make_mut(&mut self.retries);
            retries.pairs.insert((old, new));
            retries.changes += 1;
            if retries.pairs.len() > RETRIES_KEPT {
                retries.dropped = retries.dropped.max(retries.pairs.pop_first().map(|(old, _)| old));
            }
        }
    }
}

/// The old job and the new one, if the job is a retry.
fn pair(job: &Job) -> Option<(JobId, JobId)> {
    Some((job.spec.extensions.retry_of?, job.id))
}

/// Like [`History::retries`], but with all forced retries. Recent jobs are answered by the ledger alone: the index may have much to catch up on.
///
/// # Errors
/// The database cannot be read at the moment.
pub async fn retries_from(
    ledger: &Ledger,
    history: Option<&History>,
    lowest: u64,
) -> Result<Arc<Retries>, HistoryError> {
    let jobs = (ledger.last_order() + 1).saturating_sub(lowest);
    if let Some(history) = history.filter(|_| jobs > RETRIES_SCANNED) {
        return history.read_retries(ledger, lowest, true).await;
    }
    let (pairs, held) = in_ledger(ledger.clone(), lowest).await;
    if let Some(history) = history.filter(|_| held < jobs) {
        return history.read_retries(ledger, lowest, true).await;
    }
    let mut index = RetryIndex::default();
    index.add(pairs);
    Ok(index.retries)
}

impl History {
    /// Returns the retries of all unsuccessful jobs from the acceptance number `lowest` on, at least as of this ledger. A call that is
    /// dropped keeps what it has read for the next one.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn retries(&self, ledger: &Ledger, lowest: u64) -> Result<Arc<Retries>, HistoryError> {
        self.read_retries(ledger, lowest, false).await
    }

    async fn read_retries(
        &self,
        ledger: &Ledger,
        mut lowest: u64,
        has_forced: bool,
    ) -> Result<Arc<Retries>, HistoryError> {
        let mut index = self.0.retries.lock().await;
        if index.provisional_since.take_if(|since| since.elapsed() > RETRIES_PROVISIONAL).is_some() {
            index.read = None;
        }
        let backlog = locked(&self.0.backlog).all();
        if !self.is_complete() || backlog.iter().any(|batch| batch.is_whole) {
            index.provisional_since.get_or_insert_with(Instant::now);
        }
        let end = ledger.last_order() + 1;
        let unread = index.read.map_or(1, |(_, high)| high);
        let (mut low, mut high) = index.read.unwrap_or((end, end));
        if unread < end {
            let (pairs, held) = in_ledger(ledger.clone(), unread).await;
            index.add(pairs);
            index.add(backlog.iter().flat_map(|batch| &batch.jobs).filter_map(|job| pair(job)));
            if held == end - unread {
                high = end;
            }
        }
        index.read = Some((low, high));
        while high < end {
            let next = end.min(high + READ_HEADS);
            index.add(self.pairs(high, next).await?);
            high = next;
            index.read = Some((low, high));
        }
        // A retry ends after its old job, so it is in the tables only if that one is.
        if lowest < low && !has_forced {
            lowest = self.first_unsuccessful(lowest).await?;
        }
        while lowest < low {
            let next = lowest.max(low.saturating_sub(READ_HEADS));
            index.add(self.pairs(next, low).await?);
            low = next;
            index.read = Some((low, high));
        }
        Ok(Arc::clone(&index.retries))
    }

    /// The retries in the tables with acceptance numbers from `first` to below `end`.
    async fn pairs(&self, first: u64, end: u64) -> Result<Vec<(JobId, JobId)>, HistoryError> {
        let jobs = self.heads("SELECT ord, head FROM jobs WHERE ord >= ? AND ord < ?", first, end).await?;
        Ok(jobs.iter().filter_map(|job| pair(job)).collect())
    }

    /// The first job in the tables from this acceptance number on that failed or was cancelled.
    async fn first_unsuccessful(&self, lowest: u64) -> Result<u64, HistoryError> {
        let mut first = u64::MAX;
        for state in [JobState::Failed, JobState::Cancelled] {
            let query = sqlx::query_scalar("SELECT min(ord) FROM jobs WHERE state = ? AND ord >= ?");
            let found: Option<u64> =
                query.bind(state_number(state)).bind(signed(lowest)).fetch_one(&self.0.pool).await?;
            first = first.min(found.unwrap_or(first));
        }
        Ok(first)
    }
}

/// The retries among the ledger's jobs from this acceptance number on, and how many jobs those are.
async fn in_ledger(ledger: Ledger, first: u64) -> (Vec<(JobId, JobId)>, u64) {
    let scan = move || {
        let (mut pairs, mut held) = (Vec::new(), 0);
        for job in ledger.newest(None).take_while(|job| job.order >= first) {
            pairs.extend(pair(&job));
            held += 1;
        }
        (pairs, held)
    };
    tokio::task::spawn_blocking(scan).await.unwrap_or_default()
}
