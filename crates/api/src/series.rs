//! `GET /series`: what the cluster did over time, counted from the records of jobs.
//!
//! An ended job never changes, so it is read once and added to sums by minute, which stay in memory. They cover the ends from the
//! newest back to the earliest time that was asked for. Jobs that have not ended are counted apart, again after each change.

pub(crate) mod minutes;

use std::sync::Arc;
use std::time::Instant;

use api_types::Series;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node_services::problem;
use protocol::Job;
use storage::{History, HistoryError};
use system::clock::wall_ms;
use text::{parse_time, text_of_time};

use crate::cluster::nodes;
use crate::context::ApiContext;
use crate::context::state::SeriesSums;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::{Reply, with_age};
use crate::limits::{
    SERIES_CATCH_UP_JOBS, SERIES_QUICK, SERIES_RANGE_MS, SERIES_READ_JOBS, SERIES_READ_TIME,
    SERIES_REUSE_FACTOR, SERIES_STEPS,
};
use minutes::{MINUTE_MS, Minutes};

/// Lengths of a step in minutes. A series has the shortest with which it has at most [`SERIES_STEPS`].
const STEP_MINUTES: [u64; 8] = [1, 2, 5, 10, 20, 30, 60, 120];
const DEFAULT_RANGE_MS: u64 = 60 * MINUTE_MS;

pub(super) async fn get(context: ApiContext, call: Call) -> Reply {
    let range_ms = read_range(&call)?;
    let minutes = STEP_MINUTES.into_iter().find(|minutes| minutes * MINUTE_MS * SERIES_STEPS >= range_ms);
    let step_ms = minutes.unwrap_or(1) * MINUTE_MS;
    // Locked first, so that no ledger is older than the sums.
    let mut sums = context.state.series.lock().await;
    let view = context.view().await?;
    let history = context.node.handle.history.now().ok_or_else(|| context.no_view())?;
    let now_ms = wall_ms().max(view.ledger.wall_ms());
    let from_ms = (now_ms / step_ms + 1).saturating_sub(range_ms.div_ceil(step_ms)) * step_ms;
    let unknown = sums.update(&view.ledger, &history, (from_ms, now_ms)).await;
    let unknown = unknown.map_err(|error| problem::history(&error))?;
    let first_ms = unknown.map_or(from_ms, |(until_ms, _)| (until_ms / step_ms + 1) * step_ms);
    let (items, wait_median_ms) = minutes::steps([&sums.ended, &sums.open], first_ms, now_ms, step_ms);
    let leaders = nodes::leaders(&view).into_iter().rev();
    let series = Series {
        from: text_of_time(from_ms),
        to: node::json::time(now_ms),
        step_ms,
        items,
        incomplete: unknown.map(|(_, why)| why.to_string()),
        wait_median_ms,
        leaders: leaders.filter(|leader| parse_time(&leader.since) >= Some(from_ms)).collect(),
        as_of: (sums.high - 1).to_string(),
    };
    Ok(with_age(response::json(&series), Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

fn read_range(call: &Call) -> Result<u64, Problem> {
    let Some(text) = call.get("range") else { return Ok(DEFAULT_RANGE_MS) };
    let range_ms = text::parse_ms(text).ok().filter(|ms| (MINUTE_MS..=SERIES_RANGE_MS).contains(ms));
    let detail = "must be a duration from 1m to 7d";
    range_ms.ok_or_else(|| Problem::field(ProblemKind::Invalid, "range", detail, Some(SERIES_RANGE_MS)))
}

impl SeriesSums {
    /// Counts what is new, and older jobs back to `from_ms`. Returns up to which time of the range jobs are unknown, and why.
    async fn update(
        &mut self,
        ledger: &Ledger,
        history: &History,
        (from_ms, now_ms): (u64, u64),
    ) -> Result<Option<(u64, &'static str)>, HistoryError> {
        let began = Instant::now();
        if self.rev != Some(ledger.rev()) && self.reused_until.is_none_or(|until| began >= until) {
            // If this call is dropped halfway, the next one must not take the old open jobs.
            (self.rev, self.reused_until) = (None, None);
            self.add_newer(ledger, history).await?;
            let counting = Instant::now();
            self.open = open_jobs(ledger.clone(), now_ms).await;
            self.rev = Some(ledger.rev());
            let took = counting.elapsed();
            self.reused_until = (took > SERIES_QUICK).then(|| Instant::now() + took * SERIES_REUSE_FACTOR);
        }
        let first_kept = ledger.retention_floor().upto + 1;
        let stopped = self.add_older(history, first_kept, from_ms).await?;
        self.ended.forget_before(now_ms.saturating_sub(SERIES_RANGE_MS));
        let unknown = match stopped {
            Some(why) => Some((self.oldest_ms.unwrap_or(now_ms), why)),
            // Sums of deleted jobs may still be here, but not on a node that was asked later.
            None if first_kept > 1 && self.low <= first_kept => {
                let first = history.ended(first_kept, first_kept + 1).await?;
                Some((first.first().and_then(|job| job.finished_wall_ms).unwrap_or(now_ms), "retention"))
            }
            None => None,
        };
        Ok(unknown.filter(|(until_ms, _)| *until_ms >= from_ms))
    }

    /// Adds the jobs that have ended since the last time. Begins anew if they are too many, or not all there.
    async fn add_newer(&mut self, ledger: &Ledger, history: &History) -> Result<(), HistoryError> {
        let end = ledger.last_end() + 1;
        let mut continues = self.high > 0 && (self.high..=self.high + SERIES_CATCH_UP_JOBS).contains(&end);
        while continues && self.high < end {
            let next = end.min(self.high + SERIES_READ_JOBS);
            let jobs = history.ended(self.high, next).await?;
            continues = jobs.len() as u64 == next - self.high;
            jobs.iter().for_each(|job| self.ended.add(job));
            self.oldest_ms = self.oldest_ms.or(jobs.first().and_then(|job| job.finished_wall_ms));
            self.high = next;
        }
        if !continues {
            *self = Self { low: end, high: end, ..Self::default() };
        }
        Ok(())
    }

    /// Adds older jobs until one has ended before `from_ms`, or none is left. Returns why it stopped before that.
    async fn add_older(
        &mut self,
        history: &History,
        first_kept: u64,
        from_ms: u64,
    ) -> Result<Option<&'static str>, HistoryError> {
        let began = Instant::now();
        while self.low > first_kept && self.oldest_ms.is_none_or(|oldest_ms| oldest_ms >= from_ms) {
            if began.elapsed() > SERIES_READ_TIME {
                return Ok(Some("reading"));
            }
            let first = first_kept.max(self.low.saturating_sub(SERIES_READ_JOBS));
            for job in history.ended(first, self.low).await?.iter().rev() {
                if job.ending.is_none_or(|ending| ending.number + 1 != self.low) {
                    break;
                }
                self.ended.add(job);
                (self.low, self.oldest_ms) = (self.low - 1, job.finished_wall_ms);
            }
            if self.low > first && self.oldest_ms.is_none_or(|oldest_ms| oldest_ms >= from_ms) {
                return Ok(Some("history"));
            }
        }
        Ok(None)
    }
}

/// Counts the jobs that have not ended. They may be a million, so this runs on a thread for blocking work.
async fn open_jobs(ledger: Ledger, now_ms: u64) -> Minutes {
    let count = move || {
        let running = ledger.busy_nodes().flat_map(|node| ledger.attempts_on(node)).map(|(at, _)| at.job);
        let ids = ledger.queued().chain(ledger.blocked()).chain(ledger.scheduled()).chain(running);
        let is_due = |job: &Arc<Job>| minutes::due_ms(job) <= now_ms;
        let mut open = Minutes::default();
        ids.filter_map(|id| ledger.job(id)).filter(is_due).for_each(|job| open.add(&job));
        open
    };
    tokio::task::spawn_blocking(count).await.unwrap_or_default()
}
