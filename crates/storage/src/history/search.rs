//! Reads from the job history: one job, a page of a list, facts. The backlog is read before the tables, so that data written
//! meanwhile is found at least once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use master::Ledger;
use protocol::{Fact, Job, JobId, JobState};
use sqlx::{QueryBuilder, Sqlite};

use super::backlog::find;
use super::filter::{CORRECTED_LABEL, JobFilter};
use super::limits::{SCAN_JOBS, SCAN_ORDERS, SCAN_PRINTED_BYTES, SCAN_ROWS, SCAN_TIME};
use super::retries::Retries;
use super::{History, facts, locked};
use crate::error::HistoryError;
use crate::history::rows::{JobRow, ListedJob, listed};
use crate::history::tables::{key, signed};

/// A part of a list, newest accepted job first.
#[derive(Debug, Default)]
pub struct JobPage {
    /// The jobs of this part.
    pub jobs: Vec<ListedJob>,
    /// The next page begins below this acceptance number. `None` if this is the last page.
    pub next: Option<u64>,
}

/// Facts from a number on.
#[derive(Debug, Default)]
pub struct FactsFrom {
    /// The lowest requested number that is not past its retention.
    pub start: u64,
    /// The facts from `start` on, without gaps.
    pub facts: Vec<Fact>,
}

/// Matches from one source, and the acceptance number down to which that source was searched.
struct PartialPage {
    jobs: Vec<ListedJob>,
    floor: u64,
}

impl History {
    /// Returns an ended job, or `None` if the history does not have it.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn job(&self, id: JobId) -> Result<Option<Arc<Job>>, HistoryError> {
        let backlog = locked(&self.0.backlog).all();
        if let Some(job) = find(&backlog, id) {
            return Ok(Some(job));
        }
        let sql = "SELECT jobs.ord, head, body FROM jobs LEFT JOIN bodies ON bodies.ord = jobs.ord \
                   WHERE id = ? ORDER BY jobs.ord DESC LIMIT 1";
        let row = sqlx::query_as(sql).bind(key(id)).fetch_optional(&self.0.pool).await?;
        row.map(whole_job).transpose()
    }

    /// Returns those of these ended jobs that the history has, as lists show them: their long data may be cut.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn listed_jobs(&self, ids: &[JobId]) -> Result<Vec<Arc<Job>>, HistoryError> {
        let backlog = locked(&self.0.backlog).all();
        let mut query = QueryBuilder::<Sqlite>::new("SELECT ord, head FROM jobs WHERE id IN (");
        let mut list = query.separated(", ");
        for id in ids {
            list.push_bind(key(*id));
        }
        query.push(") ORDER BY ord");
        let mut found = BTreeMap::new();
        for row in query.build_query_as().persistent(false).fetch_all(&self.0.pool).await? {
            let job = listed_job(row)?.job;
            found.insert(job.id, job);
        }
        let wanted: BTreeSet<JobId> = ids.iter().copied().collect();
        // A later batch replaces an earlier one.
        for job in backlog.iter().flat_map(|batch| &batch.jobs).filter(|job| wanted.contains(&job.id)) {
            found.insert(job.id, Arc::clone(job));
        }
        Ok(found.into_values().collect())
    }

    /// Returns up to `limit` facts with numbers above `number`, in order and without gaps: stops before the first missing fact.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn facts_after(&self, number: u64, limit: usize) -> Result<FactsFrom, HistoryError> {
        let start = number.max(self.0.progress.borrow().forgotten_facts) + 1;
        let backlog = locked(&self.0.backlog).all();
        let mut found = facts::from(&self.0.pool, start, limit).await?;
        for fact in backlog.iter().flat_map(|batch| &batch.facts).filter(|fact| fact.number >= start) {
            found.entry(fact.number).or_insert_with(|| Fact::clone(fact));
        }
        let in_row = (start..).zip(found).take_while(|(wanted, (number, _))| wanted == number);
        Ok(FactsFrom { start, facts: in_row.map(|(_, (_, fact))| fact).take(limit).collect() })
    }

    /// Number of the oldest fact in the history. `None` if there are no facts.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn first_fact(&self) -> Result<Option<u64>, HistoryError> {
        let backlog = locked(&self.0.backlog).all();
        let forgotten = self.0.progress.borrow().forgotten_facts;
        let written = facts::first(&self.0.pool).await?;
        let pending = backlog.iter().flat_map(|batch| &batch.facts).map(|fact| fact.number);
        Ok(written.into_iter().chain(pending).min().map(|first| first.max(forgotten + 1)))
    }

    /// Returns up to `limit` facts about one job from the tables, in order. Facts in the backlog are not included. `job` is the
    /// current or final state of the job, which says where its facts are. Without it the result may be incomplete.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn facts_of(
        &self,
        id: JobId,
        job: Option<&Job>,
        limit: usize,
    ) -> Result<Vec<Fact>, HistoryError> {
        let forgotten = self.0.progress.borrow().forgotten_facts;
        let mut connection = self.0.pool.acquire().await?;
        let found = facts::of_job(&mut connection, id, job, limit).await?;
        Ok(found.into_values().filter(|fact| fact.number > forgotten).collect())
    }

    /// Searches the tables from `query.below` down to `floor` for matching jobs that the ledger no longer holds. May stop early:
    /// the result says how far the search came.
    async fn rows(&self, query: &PageQuery<'_>, floor: u64) -> Result<PartialPage, HistoryError> {
        let began = Instant::now();
        let (oldest, end) = self.orders(query.filter).await?;
        let mut page = PartialPage { jobs: Vec::new(), floor: query.below.min(end.max(floor)) };
        while page.floor > floor {
            if page.floor <= oldest {
                page.floor = floor;
                break;
            }
            let first = floor.max(oldest).max(page.floor.saturating_sub(SCAN_ORDERS));
            let most = if query.filter.reads_results() { SCAN_ROWS } else { query.limit };
            let found = self.window(query.filter, first, page.floor, most).await?;
            let is_exhausted = found.len() < most;
            page.floor = match found.last() {
                Some((last, _)) if !is_exhausted => last.job.order,
                _ => first,
            };
            for (mut listed, is_cut) in found {
                let order = listed.job.order;
                if query.is_history(&listed.job)
                    && query.fits_end(&listed.job)
                    && self.fits(query.filter, &mut listed, is_cut).await?
                {
                    page.jobs.push(listed);
                }
                if query.filter.reads_results()
                    && (page.jobs.len() >= query.limit || began.elapsed() > SCAN_TIME)
                {
                    page.floor = order;
                    break;
                }
            }
            if page.jobs.len() >= query.limit || began.elapsed() > SCAN_TIME {
                break;
            }
        }
        Ok(page)
    }

    /// Checks what the statement could not. Of the long data of jobs, only that of one is in memory at a time.
    pub(super) async fn fits(
        &self,
        filter: &JobFilter,
        listed: &mut ListedJob,
        is_cut: bool,
    ) -> Result<bool, HistoryError> {
        if !filter.fits_time(&listed.job)
            || !filter.fits_reason(&listed.job)
            || !filter.details.fits(&listed.job)
        {
            return Ok(false);
        }
        if is_cut {
            self.restore_cause(listed).await?;
        }
        if !filter.end.fits_cause(listed) {
            return Ok(false);
        }
        let is_searched = listed.job.state == JobState::Failed && !filter.details.search.is_empty();
        if !is_cut || (filter.printed.is_empty() && !is_searched) {
            return Ok(filter.fits_printed(&listed.job));
        }
        Ok(self.job(listed.job.id).await?.is_some_and(|job| filter.fits_printed(&job)))
    }

    /// Returns the acceptance numbers between which the wanted time lies.
    pub(super) async fn orders(&self, filter: &JobFilter) -> Result<(u64, u64), HistoryError> {
        if !filter.numbers.is_empty() {
            return Ok(filter
                .orders
                .first()
                .zip(filter.orders.last())
                .map_or((0, 0), |(first, last)| (*first, last + 1)));
        }
        let first = match filter.from_ms {
            Some(from_ms) => self.first_order(from_ms).await?,
            None => 0,
        };
        let first = match filter.end.from_ms {
            Some(from_ms) => first.max(self.first_order_ended_from(from_ms).await?),
            None => first,
        };
        let end = match filter.to_ms {
            // Later jobs may be earlier than this time if a clock was corrected.
            Some(to_ms) => self.first_order(to_ms).await?.max(self.last_corrected().await? + 1),
            None => u64::MAX,
        };
        Ok((first, end))
    }

    /// The last job in the tables that is earlier than some job before it, or 0 if there is none.
    async fn last_corrected(&self) -> Result<u64, HistoryError> {
        let sql = "SELECT max(ord) FROM labels WHERE name = ? AND value = ?";
        let (name, value) = CORRECTED_LABEL;
        let last: Option<u64> =
            sqlx::query_scalar(sql).bind(name).bind(value).fetch_one(&self.0.pool).await?;
        Ok(last.unwrap_or(0))
    }

    /// Finds the first job in the tables that was accepted at this time or later, by halving: times rise with the numbers.
    async fn first_order(&self, time_ms: u64) -> Result<u64, HistoryError> {
        let (mut low, mut high) = (0, u64::MAX / 2);
        while low < high {
            let middle = low + (high - low) / 2;
            let sql = "SELECT ord, head FROM jobs WHERE ord >= ? ORDER BY ord LIMIT 1";
            let row = sqlx::query_as(sql).bind(signed(middle)).fetch_optional(&self.0.pool).await?;
            match row {
                Some((order, head)) => {
                    let is_earlier = listed_job((order, head))?.job.rising_wall_ms() < time_ms;
                    if is_earlier { low = order + 1 } else { high = middle }
                }
                None => high = middle,
            }
        }
        Ok(low)
    }

    /// Returns the newest matching rows with acceptance numbers from `first` to below `end`, and for each whether its head lacks long data.
    pub(super) async fn window(
        &self,
        filter: &JobFilter,
        first: u64,
        end: u64,
        limit: usize,
    ) -> Result<Vec<(ListedJob, bool)>, HistoryError> {
        let range = (signed(first), signed(end));
        let mut query = QueryBuilder::<Sqlite>::new("SELECT ord, head, ");
        query.push("EXISTS (SELECT 1 FROM bodies WHERE bodies.ord = jobs.ord) FROM jobs WHERE ord >= ");
        query.push_bind(range.0).push(" AND ord < ").push_bind(range.1);
        filter.push(&mut query, range);
        query.push(" ORDER BY ord DESC LIMIT ").push_bind(signed(limit as u64));
        let rows = query.build_query_as().persistent(false).fetch_all(&self.0.pool).await?;
        rows.into_iter().map(|(order, head, is_cut)| Ok((listed_job((order, head))?, is_cut))).collect()
    }
}

/// Decodes the columns `ord`, `head` and `body`.
pub(super) fn whole_job(
    (order, head, body): (u64, Vec<u8>, Option<Vec<u8>>),
) -> Result<Arc<Job>, HistoryError> {
    JobRow::read(&head, body.as_deref()).map(Arc::new).ok_or(HistoryError::Damaged { order })
}

/// Decodes the columns `ord` and `head`.
fn listed_job((order, head): (u64, Vec<u8>)) -> Result<ListedJob, HistoryError> {
    listed(&head).ok_or(HistoryError::Damaged { order })
}

/// The request for one page.
struct PageQuery<'a> {
    ledger: &'a Ledger,
    filter: &'a JobFilter,
    /// Empty unless the filter asks about them.
    retries: &'a Retries,
    below: u64,
    /// One more than the page size, to find out whether there is a next page.
    limit: usize,
}

impl PageQuery<'_> {
    /// Whether the job belongs to the history at the moment of this ledger: the ledger no longer holds it, had accepted it, and
    /// the job is not past its retention.
    fn is_history(&self, job: &Job) -> bool {
        job.order <= self.ledger.last_order()
            && !self.ledger.has_forgotten(job)
            && self.ledger.order_of(job.id).is_none_or(|order| order != job.order)
    }

    fn fits_end(&self, job: &Job) -> bool {
        self.filter.end.fits(job, self.ledger, self.retries)
    }

    /// Searches jobs in memory, which come newest first.
    fn in_memory(&self, jobs: impl Iterator<Item = Arc<Job>>) -> PartialPage {
        let (mut page, mut printed_bytes) = (PartialPage { jobs: Vec::new(), floor: 1 }, 0);
        for (scanned, job) in jobs.enumerate() {
            if page.jobs.len() == self.limit || scanned == SCAN_JOBS || printed_bytes >= SCAN_PRINTED_BYTES {
                page.floor = job.order + 1;
                break;
            }
            if self.filter.is_past(&job) {
                break;
            }
            if self.filter.matches(&job) && !self.ledger.has_forgotten(&job) && self.fits_end(&job) {
                printed_bytes += self.filter.printed_bytes(&job);
                let listed = ListedJob::from(job);
                if self.filter.fits_printed(&listed.job) && self.filter.end.fits_cause(&listed) {
                    page.jobs.push(listed);
                }
            }
        }
        page
    }
}

/// Returns a page of all jobs as of one moment of the ledger: jobs in the ledger, in the backlog and in the tables. No job
/// occurs twice, and none is left out between `below` and `next`.
///
/// # Errors
/// The database cannot be read at the moment.
pub async fn list_jobs(
    ledger: Ledger,
    history: Option<History>,
    filter: JobFilter,
    below: Option<u64>,
    limit: usize,
) -> Result<JobPage, HistoryError> {
    let below = below.unwrap_or(u64::MAX).min(ledger.last_order() + 1);
    let retries = match history.as_ref().filter(|_| filter.end.retried.is_some()) {
        Some(history) => history.retries(&ledger, history.orders(&filter).await?.0).await?,
        None => Arc::default(),
    };
    let scan = move || {
        let query =
            PageQuery { ledger: &ledger, filter: &filter, retries: &retries, below, limit: limit + 1 };
        let page = if filter.numbers.is_empty() {
            query.in_memory(ledger.newest(Some(below)))
        } else {
            query.in_memory(
                filter
                    .orders
                    .range(..below)
                    .rev()
                    .filter_map(|order| ledger.job(ledger.job_by_order(*order)?)),
            )
        };
        (ledger, filter, retries, page)
    };
    // The scan may cover hundreds of thousands of jobs, so it runs on a thread for blocking work.
    let Ok((ledger, filter, retries, in_memory)) = tokio::task::spawn_blocking(scan).await else {
        return Ok(JobPage::default());
    };
    let query = PageQuery { ledger: &ledger, filter: &filter, retries: &retries, below, limit: limit + 1 };
    let mut floor = in_memory.floor;
    let mut found: BTreeMap<u64, ListedJob> = BTreeMap::new();
    let mut put =
        |jobs: Vec<ListedJob>| found.extend(jobs.into_iter().map(|listed| (listed.job.order, listed)));
    if let Some(history) = history {
        let backlog = locked(&history.0.backlog).all();
        let rows = history.rows(&query, floor).await?;
        let mut unwritten = BTreeMap::new();
        // A later batch replaces an earlier one.
        for job in backlog.iter().flat_map(|batch| &batch.jobs) {
            if job.order < below && query.is_history(job) && filter.matches(job) {
                unwritten.insert(job.order, job);
            }
        }
        let unwritten = query.in_memory(unwritten.into_values().rev().cloned());
        floor = floor.max(rows.floor).max(unwritten.floor);
        put(rows.jobs);
        put(unwritten.jobs);
    }
    put(in_memory.jobs);
    let mut jobs: Vec<ListedJob> =
        found.into_values().rev().take_while(|listed| listed.job.order >= floor).collect();
    let next = if jobs.len() > limit {
        jobs.truncate(limit);
        jobs.last().map(|listed| listed.job.order)
    } else {
        (floor > 1).then_some(floor)
    };
    Ok(JobPage { jobs, next })
}
