//! Pages of batches: how far all of it is, what failed, and the buttons that act on all jobs at once.

mod actions;
mod graph;
mod list;
mod progress;

use api_types::{Batch, BatchStep, BatchSummary, Job};
use askama::Template;
use axum::extract::{Path, Query, State};
use serde::Deserialize;

use crate::api::Api;
use crate::causes::Causes;
use crate::frame::{Frame, PageError, Shown, rendered};
use crate::job::Relative;
use crate::limits::{GRAPH_JOBS, LINKED_TILES};
use crate::rows::JobRow;
use crate::screen;
use crate::text::{self, When};
use graph::Graph;
use progress::Progress;

pub(crate) use actions::{act, confirm};
pub(crate) use list::list;

/// Most steps that a row names of those that it waits for.
const NAMED_PARENTS: usize = 4;

#[derive(Template)]
#[template(path = "batch.html")]
struct BatchPage {
    frame: Frame,
    summary: BatchSummary,
    progress: Progress,
    tiles: Vec<Tile>,
    graph: Option<Graph>,
    steps: Vec<StepRow>,
    /// Steps before those of the list.
    skip: u32,
    causes: Causes,
    running: Vec<JobRow>,
    /// One job of the batch, which says who submitted it.
    first: Job,
    last: Option<Relative>,
}

/// Jobs that follow each other.
struct Tile {
    /// Empty while they wait.
    class: &'static str,
    /// A job that fails or runs, and the tile's place among all jobs.
    link: Option<(String, String)>,
}

/// A job in the list of a batch with dependencies.
struct StepRow {
    number: u32,
    job: Relative,
    /// The numbers of the steps that it waits for.
    after: String,
    took: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    /// Steps before those of the list.
    skip: String,
}

pub(crate) async fn one(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(address): Query<Address>,
) -> Shown {
    let skip: u32 = address.skip.parse().unwrap_or(0);
    let summary = summary(&api, &id, &format!("skip={skip}")).await?;
    let frame = Frame::load(&api, "batches").await;
    let batch = &summary.batch;
    let progress = Progress::of_summary(&summary);
    let job = async |id: Option<&String>| api.get::<Job>(&format!("/api/v1/jobs/{}?stale=1", id?)).await.ok();
    let final_id = batch.final_job.as_ref().map(|last| &last.id);
    let is_small = skip == 0 && progress.total <= GRAPH_JOBS && !summary.steps.is_empty();
    let graph = is_small.then(|| Graph::new(&summary.steps, final_id, frame.now_ms));
    let steps = summary.steps.iter().filter(|_| graph.is_none());
    Ok(rendered(&BatchPage {
        tiles: if graph.is_none() { tiles(&summary, progress.total) } else { Vec::new() },
        steps: steps.map(|step| StepRow::new(step, final_id, frame.now_ms)).collect(),
        causes: match progress.count("failed") {
            0 => Causes::default(),
            _ => Causes::read(&api, &[("batch", &batch.id)], &format!("/batches/{}", batch.id)).await,
        },
        running: summary.running.iter().map(|job| JobRow::new(job, frame.now_ms)).collect(),
        first: job(summary.parts.first().map(|part| &part.job)).await.unwrap_or_default(),
        last: job(final_id).await.as_ref().map(Relative::new),
        graph,
        skip,
        progress,
        summary,
        frame,
    }))
}

/// Reads the summary of a batch. A node of an earlier version has only its counts.
async fn summary(api: &Api, id: &str, query: &str) -> Result<BatchSummary, PageError> {
    let path = path_of(id)?;
    match api.get(&format!("{path}/summary?stale=1&{query}")).await {
        Err(error) if error.0.status == 404 => {
            let batch = api.get(&path).await?;
            Ok(BatchSummary { counts: progress::counts_with_final(&batch), batch, ..BatchSummary::default() })
        }
        answer => answer,
    }
}

fn tiles(summary: &BatchSummary, total: u64) -> Vec<Tile> {
    let (each, mut links) = (u64::from(summary.jobs_per_part), 0);
    let tile = |(part, at): (&api_types::BatchPart, u64)| {
        let class = match part.state.as_str() {
            "succeeded" => "g",
            "failed" => "f",
            "running" => "r",
            "cancelled" => "c",
            _ => "",
        };
        let is_linked = matches!(class, "f" | "r") && links < LINKED_TILES;
        links += usize::from(is_linked);
        let place = || match each {
            1 => format!("job {}", at + 1),
            _ => format!("jobs {} to {}", at * each + 1, ((at + 1) * each).min(total)),
        };
        Tile { class, link: is_linked.then(|| (part.job.clone(), place())) }
    };
    summary.parts.iter().zip(0..).map(tile).collect()
}

impl StepRow {
    fn new(step: &BatchStep, final_id: Option<&String>, now_ms: u64) -> Self {
        let named: Vec<String> =
            step.after.iter().take(NAMED_PARENTS).map(|at| (at + 1).to_string()).collect();
        let after = match step.after.len().saturating_sub(NAMED_PARENTS) {
            _ if Some(&step.job.id) == final_id => "all others".into(),
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        };
        Self {
            number: step.position + 1,
            job: Relative::new(&step.job),
            after,
            took: took(&step.job, now_ms),
        }
    }
}

impl BatchPage {
    /// Whether the first job has files in its result, as the others of its batch probably have.
    fn has_result_files(&self) -> bool {
        self.succeeded() > 0
            && self.first.result.iter().flat_map(|result| &result.files).any(|files| !files.is_empty())
    }

    fn is_running(&self) -> bool {
        self.summary.batch.state == "running"
    }

    fn when(&self, time: &str) -> When {
        When::new(time, self.frame.now_ms).unwrap_or_default()
    }

    /// When the time left is over.
    fn until(&self) -> Option<When> {
        Some(self.when(&::text::text_of_time(self.frame.now_ms + self.summary.remaining_ms?)))
    }

    /// The words of the main button. While the batch runs, cancelled jobs stay cancelled.
    fn retry_words(&self) -> Option<String> {
        let (failed, not_started) = (self.progress.count("failed"), u64::from(self.summary.not_started));
        let cancelled = if self.is_running() { 0 } else { self.progress.count("cancelled") };
        let what = match (failed.saturating_sub(not_started), not_started, cancelled) {
            (0, 0, 0) => return None,
            (0, _, 0) if self.is_running() => return None,
            (failed, 0, 0) => format!("{} failed", text::count(failed)),
            (0, 0, cancelled) => format!("{} cancelled", text::count(cancelled)),
            (own @ 1.., _, 0) => format!("{} failed and dependents", text::count(own)),
            _ => format!("{} failed and cancelled", text::count(failed + cancelled)),
        };
        Some(format!("Retry {what}"))
    }

    /// The jobs that have succeeded, also those past their retention.
    fn succeeded(&self) -> u64 {
        Progress::of_batch(&self.summary.batch).count("succeeded")
    }

    /// Jobs that the batch counts and lists no longer have.
    fn forgotten(&self) -> u64 {
        self.progress.total.saturating_sub(self.progress.listed())
    }
}

/// What people call a batch.
pub(crate) fn name(batch: &Batch) -> String {
    let name = Some(screen::line(&batch.name)).filter(|name| !name.trim().is_empty());
    name.unwrap_or_else(|| format!("batch …{}", batch.id.get(21..).unwrap_or_default()))
}

/// How long a job took, or has run.
fn took(job: &Job, now_ms: u64) -> String {
    let has_time = job.state == "running" || job.has_ended();
    text::between(job.started_at.as_deref().filter(|_| has_time), job.finished_at.as_deref(), now_ms)
}

/// Returns the API path of a batch.
fn path_of(id: &str) -> Result<String, PageError> {
    let unknown =
        |_| PageError::new(404, "There is no such batch", "The id of a batch is 26 characters of base 32.");
    id.parse::<protocol::JobId>().map(|id| format!("/api/v1/batches/{id}")).map_err(unknown)
}
