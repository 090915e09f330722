//! Counts the jobs of a filter, and finds those of each group that changed last, all as of one moment of the ledger.
//!
//! ```text
//!   ends:  forgotten │ tables │ backlog │ ledger        open jobs: ledger
//!                             └ `last_written`
//! ```
//!
//! Each job is counted in one of these places. The tables count by themselves where they can; else their rows are read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use master::Ledger;
use protocol::{Job, JobId, JobState};
use sqlx::{QueryBuilder, Sqlite};

use super::details::{DetailFilter, is_held};
use super::ends::EndFilter;
use super::filter::{JobFilter, state_number};
use super::limits::{SCAN_ROWS, SUMMARY_IDS, SUMMARY_TIME};
use super::retries::Retries;
use super::rows::ListedJob;
use super::tables::signed;
use super::{History, locked};
use crate::error::HistoryError;

/// A group of jobs in a summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// Failed and not retried. These are also in [`Self::Ended`].
    Failed,
    /// Running.
    Running,
    /// Scheduled, blocked or queued.
    Waiting,
    /// Succeeded, failed or cancelled.
    Ended,
}

impl Group {
    fn of(state: JobState) -> Self {
        match state {
            JobState::Running => Self::Running,
            state if state.is_terminal() => Self::Ended,
            _ => Self::Waiting,
        }
    }
}

/// The place of a job in its group. A later change has a greater one.
pub type Place = (u64, u64);

/// The jobs of a group that changed last.
#[derive(Debug)]
pub struct GroupPage {
    /// Which group it is.
    pub group: Group,
    /// All its jobs.
    pub count: u64,
    /// Last change first.
    pub jobs: Vec<ListedJob>,
    /// The next page begins below this place.
    pub next: Option<Place>,
}

/// What a filter selects.
#[derive(Debug, Default)]
pub struct Summary {
    /// Jobs by state, whatever states the filter names.
    pub counts: BTreeMap<JobState, u64>,
    /// Failed jobs without a retry.
    pub unretried: u64,
    /// Held jobs in the states of the filter.
    pub held: u64,
    /// The groups of the filter's states. [`Group::Failed`] only if it names none.
    pub groups: Vec<GroupPage>,
    /// If the time ran out: jobs in the tables below this acceptance number were not looked at.
    pub unread_below: Option<u64>,
    /// The retries of the listed jobs.
    pub retries: Arc<Retries>,
}

/// A summary while it is made.
#[derive(Default)]
struct Tally {
    summary: Summary,
    /// The states that are listed. Empty for all.
    states: Vec<JobState>,
    below: Option<Place>,
    limit: usize,
    /// One more than the limit, to find out whether there is a next page.
    last: BTreeMap<Group, BTreeMap<Place, JobId>>,
}

impl Tally {
    fn is_listed(&self, state: JobState) -> bool {
        self.states.is_empty() || self.states.contains(&state)
    }

    fn add(&mut self, state: JobState, place: Place, id: JobId) {
        *self.summary.counts.entry(state).or_default() += 1;
        if self.is_listed(state) {
            self.offer(Group::of(state), place, id);
        }
        if state == JobState::Failed && !self.summary.retries.has(id) {
            self.summary.unretried += 1;
            if self.states.is_empty() {
                self.offer(Group::Failed, place, id);
            }
        }
    }

    fn add_job(&mut self, job: &Job) {
        self.summary.held += u64::from(is_held(job) && self.is_listed(job.state));
        let place = job.ending.map_or((job.rev.index, job.order), |ending| (ending.number, 0));
        self.add(job.state, place, job.id);
    }

    fn offer(&mut self, group: Group, place: Place, id: JobId) {
        let last = self.last.entry(group).or_default();
        let is_too_early = last.len() > self.limit && last.keys().next() > Some(&place);
        if is_too_early || self.below.is_some_and(|below| place >= below) {
            return;
        }
        last.insert(place, id);
        if last.len() > self.limit + 1 {
            last.pop_first();
        }
    }

    /// Adds the jobs of the ledger and the backlog. Returns the last end that is left to the tables.
    fn add_memory(&mut self, ledger: &Ledger, backlog: &BTreeMap<u64, Arc<Job>>, filter: &JobFilter) -> u64 {
        let retries = Arc::clone(&self.summary.retries);
        let mut add = |job: Arc<Job>| {
            if filter.matches(&job)
                && !ledger.has_forgotten(&job)
                && filter.end.fits(&job, ledger, &retries)
                && filter.fits_printed(&job)
                && (filter.end.cause.is_none() || filter.end.fits_cause(&Arc::clone(&job).into()))
            {
                self.add_job(&job);
            }
        };
        let mut last_written = ledger.last_end();
        for job in ledger.newest(None) {
            last_written = job.ending.map_or(last_written, |ending| last_written.min(ending.number - 1));
            add(job);
        }
        while let Some(job) = backlog.get(&last_written) {
            add(Arc::clone(job));
            last_written -= 1;
        }
        last_written
    }
}

/// The rows of the tables that a summary is about.
struct Rows<'a> {
    history: &'a History,
    ledger: &'a Ledger,
    /// Without states.
    filter: &'a JobFilter,
    /// Acceptance numbers from the first to below the second.
    orders: (u64, u64),
    /// End numbers above the first up to the second.
    ends: (u64, u64),
    deadline: Instant,
}

impl Rows<'_> {
    async fn add_to(&self, tally: &mut Tally) -> Result<(), HistoryError> {
        let end = EndFilter { retried: None, as_of: None, ..self.filter.end.clone() };
        if (JobFilter { end, ..self.filter.clone() }).reads_results() {
            return self.read_heads(tally).await;
        }
        // Retries are no column, so the jobs for which they matter are looked at by their ids.
        let (counted, by_id): (&[JobState], &[JobState]) = match self.filter.end.retried {
            None => (&[JobState::Succeeded, JobState::Cancelled], &[JobState::Failed]),
            Some(false) => (&[JobState::Succeeded], &[JobState::Failed, JobState::Cancelled]),
            Some(true) => (&[], &[JobState::Failed, JobState::Cancelled]),
        };
        for state in counted {
            self.count(tally, *state).await?;
        }
        for state in by_id {
            self.read_ids(tally, *state).await?;
        }
        Ok(())
    }

    /// Begins a statement about the matching rows in one state with acceptance numbers below `end`.
    fn select(&self, columns: &str, state: JobState, end: u64) -> QueryBuilder<Sqlite> {
        let range = (signed(self.orders.0), signed(end));
        let mut query = QueryBuilder::new(format!("SELECT {columns} FROM jobs WHERE state = "));
        query.push_bind(state_number(state)).push(" AND ord >= ").push_bind(range.0);
        query.push(" AND ord < ").push_bind(range.1);
        self.filter.push(&mut query, range);
        query
    }

    async fn count(&self, tally: &mut Tally, state: JobState) -> Result<(), HistoryError> {
        let (pool, (forgotten, last)) = (&self.history.0.pool, self.ends);
        // Written so that indexes are enough, and no row is read.
        let mut query = self.select("count(*)", state, self.orders.1);
        query.push(" AND ord NOT IN (SELECT ord FROM jobs WHERE ended > ").push_bind(signed(last));
        query.push(" UNION ALL SELECT ord FROM jobs WHERE ended <= ").push_bind(signed(forgotten)).push(")");
        let count: u64 = query.build_query_scalar().persistent(false).fetch_one(pool).await?;
        *tally.summary.counts.entry(state).or_default() += count;
        // Only jobs that ended later than those at hand can take their place.
        let at_hand = tally.last.get(&Group::Ended).filter(|last| last.len() > tally.limit);
        let first = at_hand.and_then(|last| last.keys().next()).map_or(forgotten, |place| place.0);
        let last = tally.below.map_or(last, |below| last.min(below.0.saturating_sub(1)));
        if count == 0 || first >= last || !tally.is_listed(state) {
            return Ok(());
        }
        let mut query = self.select("ended, id", state, self.orders.1);
        query.push(" AND ended > ").push_bind(signed(first)).push(" AND ended <= ").push_bind(signed(last));
        query.push(" ORDER BY ended DESC LIMIT ").push_bind(signed(tally.limit as u64 + 1));
        let rows: Vec<(u64, Vec<u8>)> = query.build_query_as().persistent(false).fetch_all(pool).await?;
        rows.into_iter().for_each(|(ended, id)| tally.offer(Group::Ended, (ended, 0), id_of(&id)));
        Ok(())
    }

    async fn read_ids(&self, tally: &mut Tally, state: JobState) -> Result<(), HistoryError> {
        let mut below = self.orders.1;
        loop {
            let mut query = self.select("ord, ended, id", state, below);
            query.push(" ORDER BY ord DESC LIMIT ").push_bind(signed(SUMMARY_IDS as u64));
            let rows: Vec<(u64, u64, Vec<u8>)> =
                query.build_query_as().persistent(false).fetch_all(&self.history.0.pool).await?;
            for (order, ended, id) in &rows {
                let (id, retried) = (id_of(id), self.filter.end.retried);
                if self.has_end(*ended)
                    && retried.is_none_or(|retried| retried == tally.summary.retries.has(id))
                {
                    tally.add(state, (*ended, 0), id);
                }
                below = *order;
            }
            if rows.len() < SUMMARY_IDS || self.is_late(tally, below) {
                return Ok(());
            }
        }
    }

    async fn read_heads(&self, tally: &mut Tally) -> Result<(), HistoryError> {
        let failed = self.filter.end.cause.is_some() || !self.filter.reasons.is_empty();
        let states = if failed { vec![JobState::Failed] } else { Vec::new() };
        let (filter, mut below) = (JobFilter { states, ..self.filter.clone() }, self.orders.1);
        loop {
            let rows = self.history.window(&filter, self.orders.0, below, SCAN_ROWS).await?;
            let is_exhausted = rows.len() < SCAN_ROWS;
            for (mut listed, is_cut) in rows {
                below = listed.job.order;
                if listed.job.ending.is_some_and(|ending| self.has_end(ending.number))
                    && filter.end.fits(&listed.job, self.ledger, &tally.summary.retries)
                    && self.history.fits(&filter, &mut listed, is_cut).await?
                {
                    tally.add_job(&listed.job);
                }
                if self.is_late(tally, below) {
                    return Ok(());
                }
            }
            if is_exhausted {
                return Ok(());
            }
        }
    }

    fn has_end(&self, number: u64) -> bool {
        self.ends.0 < number && number <= self.ends.1
    }

    fn is_late(&self, tally: &mut Tally, below: u64) -> bool {
        let is_late = Instant::now() > self.deadline;
        tally.summary.unread_below = tally.summary.unread_below.max(is_late.then_some(below));
        is_late
    }
}

fn id_of(key: &[u8]) -> JobId {
    JobId(key.try_into().map_or(0, u128::from_be_bytes))
}

/// Returns the counts of a filter, and of each group up to `limit` jobs whose place is `below` the given one.
///
/// # Errors
/// The database cannot be read at the moment.
pub async fn summarize_jobs(
    ledger: Ledger,
    history: Option<History>,
    mut filter: JobFilter,
    below: Option<Place>,
    limit: usize,
) -> Result<Summary, HistoryError> {
    let mut tally = Tally { states: std::mem::take(&mut filter.states), below, limit, ..Tally::default() };
    let (mut orders, mut batches) = ((0, 0), Vec::new());
    if let Some(history) = &history {
        orders = history.orders(&filter).await?;
        tally.summary.retries = history.retries(&ledger, orders.0).await?;
        batches = locked(&history.0.backlog).all();
    }
    // The ledger may hold hundreds of thousands of jobs, so it is read on a thread for blocking work.
    let scan = move || {
        let jobs = batches.iter().flat_map(|batch| &batch.jobs);
        let backlog = jobs.filter_map(|job| Some((job.ending?.number, Arc::clone(job)))).collect();
        let last_written = tally.add_memory(&ledger, &backlog, &filter);
        (ledger, filter, tally, backlog, last_written)
    };
    let Ok((ledger, filter, mut tally, backlog, last_written)) = tokio::task::spawn_blocking(scan).await
    else {
        return Ok(Summary::default());
    };
    let ends = (ledger.retention_floor().upto, last_written.min(filter.end.as_of.unwrap_or(u64::MAX)));
    if let Some(history) = history.as_ref().filter(|_| ends.0 < ends.1) {
        let deadline = Instant::now() + SUMMARY_TIME;
        Rows { history, ledger: &ledger, filter: &filter, orders, ends, deadline }.add_to(&mut tally).await?;
    }
    for group in [Group::Failed, Group::Running, Group::Waiting, Group::Ended] {
        let is_own = |state: &JobState| Group::of(*state) == group && tally.is_listed(*state);
        let count = match group {
            Group::Failed if tally.states.is_empty() => tally.summary.unretried,
            _ if !JobState::ALL.iter().any(is_own) => continue,
            _ => tally.summary.counts.iter().filter(|(state, _)| is_own(state)).map(|(_, count)| count).sum(),
        };
        let last = tally.last.remove(&group).unwrap_or_default();
        let next = last.keys().nth(1).copied().filter(|_| last.len() > limit);
        let in_memory = |place: &Place, id: JobId| ledger.job(id).or_else(|| backlog.get(&place.0).cloned());
        let wanted = last.iter().rev().take(limit).map(|(place, id)| (*id, in_memory(place, *id))).collect();
        let jobs = listed(history.as_ref(), wanted).await?;
        tally.summary.groups.push(GroupPage { group, count, jobs, next });
    }
    Ok(tally.summary)
}

/// Reads the jobs that are not in memory.
async fn listed(
    history: Option<&History>,
    wanted: Vec<(JobId, Option<Arc<Job>>)>,
) -> Result<Vec<ListedJob>, HistoryError> {
    let ids: BTreeSet<JobId> = wanted.iter().filter(|(_, job)| job.is_none()).map(|(id, _)| *id).collect();
    let mut read = BTreeMap::new();
    if let Some(history) = history.filter(|_| !ids.is_empty()) {
        let filter =
            JobFilter { details: DetailFilter { ids, ..DetailFilter::default() }, ..JobFilter::default() };
        for (mut listed, is_cut) in history.window(&filter, 0, u64::MAX, wanted.len()).await? {
            if is_cut {
                history.restore_cause(&mut listed).await?;
            }
            read.insert(listed.job.id, listed);
        }
    }
    Ok(wanted
        .into_iter()
        .filter_map(|(id, job)| job.map(ListedJob::from).or_else(|| read.remove(&id)))
        .collect())
}
