//! The list of the start page: the jobs that run, the newest that wait, and the last that ended.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ::text::parse_time;
use api_types::{Batch, Job, JobSummary, Page, Status, UP_PAYLOAD, Why};
use futures_util::future::join_all;

use crate::api::Api;
use crate::limits::{BATCH_ROW_JOBS, NOW_BATCHES, NOW_ROWS, NOW_RUNNING_JOBS, NOW_WAITING_ROWS};
use crate::rows::JobRow;
use crate::text;

#[derive(Default)]
pub(super) struct JobsNow {
    pub(super) rev: String,
    /// All jobs by state, at the moment of the rows.
    counts: BTreeMap<String, u64>,
    /// Whether there are none but that of `understudy up`.
    pub(super) are_of_nobody: bool,
    /// For how long half of the running jobs have run.
    pub(super) running_median_ms: u64,
    pub(super) batches: Vec<BatchRow>,
    pub(super) running: Vec<JobRow>,
    pub(super) waiting: Vec<JobRow>,
    pub(super) ended: Vec<JobRow>,
}

/// A batch of which many jobs run.
pub(super) struct BatchRow {
    pub(super) batch: Batch,
    pub(super) name: String,
    pub(super) running: u64,
    pub(super) nodes: u64,
    pub(super) ended: u64,
    pub(super) total: u64,
    pub(super) took: String,
}

impl JobsNow {
    pub(super) async fn read(api: &Api, status: &Status, now_ms: u64) -> Self {
        let (jobs, rev, counts) = newest(api, status).await;
        let is_of_up = |job: &Job| job.class == "echo" && job.payload_excerpt.as_deref() == Some(UP_PAYLOAD);
        let are_of_nobody = jobs.len() <= 1
            && jobs.iter().all(is_of_up)
            && status.jobs.values().sum::<u64>() <= jobs.len() as u64;
        let (mut ended, open): (Vec<Job>, Vec<Job>) = jobs.into_iter().partition(Job::has_ended);
        let (mut running, mut waiting): (Vec<Job>, Vec<Job>) =
            open.into_iter().partition(|job| job.state == "running");
        ended.sort_by_key(|job| Reverse(job.finished_at.as_deref().and_then(parse_time)));
        running.sort_by_cached_key(|job| (job.started_at.as_deref().and_then(parse_time), job.id.clone()));
        let middle_ms = running.get(running.len() / 2).and_then(|job| parse_time(job.started_at.as_ref()?));
        let batches = batch_rows(api, &running).await;
        running.retain(|job| batches.iter().all(|row| job.batch.as_ref() != Some(&row.batch.id)));
        join_all(waiting.iter_mut().take(NOW_WAITING_ROWS).map(|job| explain(api, job))).await;
        let rows = |jobs: &[Job], most| jobs.iter().take(most).map(|job| JobRow::new(job, now_ms)).collect();
        Self {
            rev,
            counts,
            are_of_nobody,
            running_median_ms: now_ms.saturating_sub(middle_ms.unwrap_or(now_ms)),
            batches,
            running: rows(&running, NOW_ROWS),
            waiting: rows(&waiting, NOW_WAITING_ROWS),
            ended: rows(&ended, NOW_ROWS),
        }
    }

    /// Number of jobs in these states, which are separated by commas. `None` if the node does not tell.
    pub(super) fn count(&self, states: &str) -> Option<u64> {
        let counts = states.split(',').filter_map(|state| self.counts.get(state));
        (!self.counts.is_empty()).then(|| counts.sum())
    }
}

/// A list says of every queued job that it waits for a worker. That text stays if no better one comes.
async fn explain(api: &Api, job: &mut Job) {
    if job.state != "queued" || job.held {
        return;
    }
    let why: Why = api.get_or_default(&format!("/api/v1/jobs/{}/why?stale=1", job.id)).await;
    if why.state == job.state {
        job.text = Some(why.text);
    }
}

/// The jobs that changed last, the revision, and the number of all jobs by state.
async fn newest(api: &Api, status: &Status) -> (Vec<Job>, String, BTreeMap<String, u64>) {
    let Ok(summary) = api.get::<JobSummary>(&format!("/api/v1/jobs/summary?limit={NOW_ROWS}")).await else {
        // Nodes before 0.3.0 have only the list.
        let page: Page<Job> = api.get_or_default("/api/v1/jobs").await;
        return (page.items, page.rev, status.jobs.clone());
    };
    // Failed jobs are among the ended ones too.
    let groups = summary.groups.into_iter().filter(|group| group.name != "failed");
    let mut jobs: Vec<Job> = groups.flat_map(|group| group.items).collect();
    if summary.counts.get("running").is_some_and(|running| *running > NOW_ROWS as u64) {
        let path = format!("/api/v1/jobs?state=running&limit={NOW_RUNNING_JOBS}");
        let more: Page<Job> = api.get_or_default(&path).await;
        jobs.retain(|job| more.items.iter().all(|newer| newer.id != job.id));
        jobs.extend(more.items);
    }
    (jobs, summary.rev, summary.counts)
}

/// One row for each of the first batches of which more than [`BATCH_ROW_JOBS`] run.
async fn batch_rows(api: &Api, running: &[Job]) -> Vec<BatchRow> {
    let mut by_batch: BTreeMap<&str, Vec<&Job>> = BTreeMap::new();
    for job in running {
        job.batch.iter().for_each(|id| by_batch.entry(id).or_default().push(job));
    }
    let mut rows = Vec::new();
    for (id, jobs) in by_batch.into_iter().filter(|(_, jobs)| jobs.len() > BATCH_ROW_JOBS).take(NOW_BATCHES) {
        let Ok(batch) = api.get::<Batch>(&format!("/api/v1/batches/{id}")).await else { continue };
        let nodes: BTreeSet<&str> =
            jobs.iter().filter_map(|job| Some(job.attempts.last()?.node.as_str())).collect();
        rows.push(BatchRow {
            name: text::excerpt(if batch.name.is_empty() { id } else { &batch.name }),
            running: batch.count("running").into(),
            nodes: nodes.len() as u64,
            ended: ["succeeded", "failed", "cancelled"]
                .map(|state| u64::from(batch.count(state)))
                .iter()
                .sum(),
            total: batch.total.into(),
            took: text::duration(batch.elapsed_ms),
            batch,
        });
    }
    rows
}
