//! `batch`: jobs that were submitted together, shown, retried and cancelled as one. Other commands that take the id of a job accept
//! that of a batch too.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use api_types::{AcceptedBatch, Answer, Batch, BatchSummary, Job, PipelineStep, ProblemKind};
use clap::{Args, Subcommand};
use http_service::{ApiError, ApiRequest};
use protocol::{JobId, JobState, WarningCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use text::text_of_bytes;

use crate::commands::jobs::job::memory_flag;
use crate::commands::jobs::retry::{self, JobChangeFlags};
use crate::commands::list::{self, PageFlags};
use crate::requests::client::{self, Client};
use crate::results::chunks;
use crate::results::items::{Counts, Items, text_of_counts};
use crate::selection::lookup::batch::{BATCHES, resolve};
use crate::selection::lookup::short_id;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, cell, local_time, row, safe};
use crate::terminal::{meter, notes, warnings};

/// Longest wait in one request. On a terminal it is shorter, so that the counts there are up to date.
pub(crate) const SLICE: Duration = Duration::from_secs(20);
pub(crate) const SHOWN_SLICE: Duration = Duration::from_secs(1);
/// Most batches of some jobs that are asked for failing nodes, the newest first.
const CHECKED_BATCHES: usize = 5;

/// Subcommands of `batch`.
#[derive(Debug, Subcommand)]
pub enum BatchCommand {
    /// List batches with their counts, newest first
    List(PageFlags),
    /// Show a batch with its counts and times
    Show(BatchName),
    /// Run the failed and cancelled jobs of a batch again, also with changes
    Retry {
        #[command(flatten)]
        batch: BatchName,
        #[command(flatten)]
        changes: Box<JobChangeFlags>,
        /// Also run the final job again if it has succeeded
        #[arg(long = "final", help_heading = None::<&str>)]
        repeats_final: bool,
    },
    /// Cancel all jobs of a batch that have not ended
    Cancel {
        #[command(flatten)]
        batch: BatchName,
        /// Do not ask before cancelling jobs of other users
        #[arg(short, long)]
        yes: bool,
    },
}

/// Names a batch.
#[derive(Debug, Args)]
pub struct BatchName {
    /// Name of the batch (the newest of that name), its id, the beginning or end of that, or `latest`
    #[arg(value_name = "BATCH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
}

/// Runs a subcommand of `batch`.
pub(crate) async fn run(client: &Client, command: BatchCommand) -> Outcome {
    let path = async |batch: BatchName, verb: &str| {
        resolve(client, &batch.id).await.map(|id| format!("{BATCHES}/{id}{verb}"))
    };
    match command {
        BatchCommand::List(page) => {
            let table = |batches: &[Batch], _| rows(batches, std::io::stdout().is_terminal());
            list::print(client, BATCHES, &page, 2, table).await
        }
        BatchCommand::Show(batch) => {
            let batch: Answer<Batch> = client.get(&path(batch, "").await?).await?;
            if client.json {
                output::json(&batch)?
            } else {
                show(client, &batch).await?
            }
            Ok(Exit::Ok)
        }
        BatchCommand::Retry { batch, changes, repeats_final } => {
            retry::of_batch(client, &path(batch, "").await?, *changes, repeats_final).await
        }
        BatchCommand::Cancel { batch, yes } => {
            let id = resolve(client, &batch.id).await?;
            if !yes && !super::may_cancel(client, &crate::selection::SomeJobs::of_id(id)).await? {
                return Err(Failure::error("nothing was cancelled"));
            }
            client.print(&client.post(&format!("{BATCHES}/{id}/cancel")).await?, |batch| {
                output::line(&summary(batch))
            })
        }
    }
}

/// The answer about an id: a job, or what is answered of a batch.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged, bound = "")]
pub(crate) enum JobOrBatch<B = Batch> {
    Job(Box<Answer<Job>>),
    Batch(Box<Answer<B>>),
}

impl<B> JobOrBatch<B> {
    /// Prints the warnings in the answer to a request that has made jobs.
    pub(crate) fn print_warnings(&self) {
        match self {
            Self::Job(job) => warnings::print_with_older(&job.warnings, job.warning.as_ref()),
            Self::Batch(batch) => {
                let all: Vec<api_types::Warning> =
                    serde_json::from_value(batch.json["warnings"].clone()).unwrap_or_default();
                warnings::print(&all);
            }
        }
    }
}

/// Sends a request about a job, or if there is none with this id, about the batch. With a verb and a key, it is a change.
pub(crate) async fn of_job_or_batch<B: DeserializeOwned>(
    client: &Client,
    id: JobId,
    change: Option<(&str, &str)>,
) -> Result<JobOrBatch<B>, ApiError> {
    let verb = change.map(|(verb, _)| format!("/{verb}")).unwrap_or_default();
    let (of_job, of_batch) = (format!("/api/v1/jobs/{id}{verb}"), format!("{BATCHES}/{id}{verb}"));
    let request = |path| match change {
        Some((_, key)) => ApiRequest::post(path, key).with_patience(client::PATIENCE),
        None => ApiRequest::get(path),
    };
    match client.api.json(request(&of_job)).await {
        Err(error) if is_unknown(&error) => match client.api.json(request(&of_batch)).await {
            Err(other) if is_unknown(&other) => Err(error),
            answered => answered.map(JobOrBatch::Batch).map_err(|error| without_id(error, id)),
        },
        answered => answered.map(JobOrBatch::Job),
    }
}

/// Takes the id of a batch out of its refusal, where it would be shown as that of a job.
pub(crate) fn without_id(mut error: ApiError, batch: JobId) -> ApiError {
    if let ApiError::Refused(problem) = &mut error {
        problem.id.take_if(|id| *id == batch.to_string());
    }
    error
}

/// Returns true if no node knows the job or batch.
pub(crate) fn is_unknown(error: &ApiError) -> bool {
    matches!(error.kind(), Some(ProblemKind::NotFound | ProblemKind::Forgotten))
}

/// Waits for the end of a batch. Returns `None` if there is none with this id. With `is_shown`, a terminal shows the counts.
pub(crate) async fn wait_for_end(
    client: &Client,
    id: JobId,
    is_shown: bool,
) -> Result<Option<Box<Answer<Batch>>>, Failure> {
    let is_shown = is_shown && !client.json && notes::shows_progress();
    let slice = if is_shown { SHOWN_SLICE } else { SLICE };
    loop {
        let batch = match poll(client, id, slice).await {
            Err(error) if is_unknown(&error) => return Ok(None),
            answered => answered?,
        };
        if is_shown {
            // The wait does not depend on what is shown.
            let items = item_counts(client, id).await.unwrap_or_default();
            meter::redraw(&items.as_ref().map_or_else(|| counts(&batch), text_of_counts));
        }
        if api_types::is_final(&batch.state) {
            if is_shown {
                output::print_notice("");
            }
            return Ok(Some(batch));
        }
    }
}

/// The items by state, if the batch has chunks and the node counts them.
pub(crate) async fn item_counts(client: &Client, batch: JobId) -> Result<Option<Counts>, Failure> {
    if chunks::is_chunked(client, batch).await? { Items::counts_of(client, batch).await } else { Ok(None) }
}

/// The same from any node. At one of an earlier version, this reads every chunk.
async fn all_item_counts(client: &Client, batch: JobId) -> Result<Option<Counts>, Failure> {
    if !chunks::is_chunked(client, batch).await? {
        return Ok(None);
    }
    if let Some(counts) = Items::counts_of(client, batch).await? {
        return Ok(Some(counts));
    }
    let mut items = Items::of_batch(client, batch);
    while items.next().await?.is_some() {}
    Ok(Some(items.counts))
}

/// The batch when it has ended, or after this time.
pub(crate) async fn poll(
    client: &Client,
    id: JobId,
    slice: Duration,
) -> Result<Box<Answer<Batch>>, ApiError> {
    let path = format!("{BATCHES}/{id}?wait={}ms", slice.as_millis());
    client.api.json(ApiRequest::get(&path).with_wait(slice).with_patience(client::PATIENCE)).await
}

/// Waits until a batch, or one step of it, has all its jobs. A step with `each` has a single one until its items are known.
pub(crate) async fn wait_for_items(client: &Client, id: JobId, only: Option<&str>) -> Result<(), Failure> {
    let may_grow = |step: &PipelineStep| {
        let has_started = step.counts.get("running").is_some_and(|jobs| *jobs > 0);
        only.is_none_or(|name| name == step.name)
            && step.each
            && step.total == 1
            && !has_started
            && !api_types::is_final(&step.state)
    };
    let mut run = pipeline_run(client, id).await?;
    while run.is_some_and(|run| run.steps.iter().any(may_grow)) {
        run = Some(poll(client, id, SHOWN_SLICE).await?);
    }
    Ok(())
}

/// The batch, if it is known and is the run of a pipeline.
pub(crate) async fn pipeline_run(client: &Client, id: JobId) -> Result<Option<Box<Answer<Batch>>>, Failure> {
    match client.get::<Box<Answer<Batch>>>(&format!("{BATCHES}/{id}")).await {
        Err(error) if is_unknown(&error) => Ok(None),
        answer => Ok(Some(answer?).filter(|batch| !batch.steps.is_empty())),
    }
}

/// The counts of a step by state: `1 running, 19 succeeded (18 cached)`.
pub(crate) fn step_counts(run: &Batch, step: &PipelineStep) -> String {
    let stops_it = |other: &PipelineStep| step.after.contains(&other.name) && other.state != "succeeded";
    if step.state == "failed" && run.steps.iter().any(stops_it) {
        return "not started".to_string();
    }
    let count = |state: JobState| {
        let jobs = step.counts.get(state.name()).filter(|jobs| **jobs > 0)?;
        let cached =
            (state == JobState::Succeeded && step.cached > 0).then(|| format!(" ({} cached)", step.cached));
        Some(format!("{jobs} {}{}", state.name(), cached.unwrap_or_default()))
    };
    JobState::ALL.into_iter().filter_map(count).collect::<Vec<_>>().join(", ")
}

/// The state of a batch and its counts.
pub(crate) fn summary(batch: &Batch) -> String {
    format!("{}: {}", safe(&batch.state), counts(batch))
}

/// The counts of a batch by state, without zeros: `3 running, 397 succeeded`.
fn counts(batch: &Batch) -> String {
    let last = batch.final_job.iter().map(|last| format!("final job {}", safe(&last.state)));
    batch.states().map(|(state, jobs)| format!("{jobs} {state}")).chain(last).collect::<Vec<_>>().join(", ")
}

/// What a retry of a batch did.
pub(crate) fn retried(answer: &AcceptedBatch) -> String {
    let last = if answer.final_job.is_some() { " and the final job" } else { "" };
    format!("retried {}{last}, round {}", answer.ids.len(), cell(answer.round))
}

/// Older nodes have no summary, and commands can do without it.
pub(crate) async fn read_summary(client: &Client, id: &str) -> BatchSummary {
    let path = format!("{BATCHES}/{id}/summary?parts=1&stale=1");
    client.api.json(ApiRequest::get(&path)).await.unwrap_or_default()
}

/// Prints the warnings of a batch's jobs, one for each code.
pub(crate) async fn print_warnings(client: &Client, batch: &Batch) {
    warnings::print(&read_summary(client, &batch.id).await.warnings);
}

/// The batches of those jobs that have a failed attempt.
pub(crate) fn batches_with_failures<'a>(jobs: impl Iterator<Item = &'a Job>) -> BTreeSet<String> {
    let failed = jobs.filter(|job| job.attempts.iter().any(|attempt| attempt.state == "failed"));
    failed.filter_map(|job| job.batch.clone()).collect()
}

/// Prints which nodes keep failing the jobs of these batches.
pub(crate) async fn print_failing_nodes(client: &Client, batches: &BTreeSet<String>) {
    for id in batches.iter().rev().take(CHECKED_BATCHES) {
        let mut all = read_summary(client, id).await.warnings;
        all.retain(|warning| warning.code == WarningCode::FailingNode.name());
        warnings::print(&all);
    }
}

/// Prints everything about a batch.
pub(crate) async fn show(client: &Client, batch: &Batch) -> Result<(), Failure> {
    let summary = read_summary(client, &batch.id).await;
    let items = all_item_counts(client, crate::selection::lookup::parse_id(&batch.id)?).await?;
    let peak = |bytes| format!("peak {} in the largest job", text_of_bytes(bytes));
    output::details([
        ("batch", batch.id.clone()),
        ("name", batch.name.clone()),
        ("state", batch.state.clone()),
        ("jobs", format!("{}: {}", batch.total, counts(batch))),
        (
            "items",
            cell(
                items
                    .as_ref()
                    .map(|items| format!("{}: {}", items.values().sum::<u32>(), text_of_counts(items))),
            ),
        ),
        ("round", batch.round.to_string()),
        ("final job", cell(batch.final_job.as_ref().map(|last| &last.id))),
        ("submitted", local_time(Some(&batch.submitted_at))),
        ("finished", local_time(batch.finished_at.as_ref())),
        ("duration", elapsed(batch)),
        ("memory", cell(summary.memory_peak_bytes.map(peak))),
        ("suggested", cell(summary.suggested_memory_bytes.map(memory_flag))),
    ])?;
    if !batch.steps.is_empty() {
        let mut rows = vec![row!["STEP", "STATE", "JOBS", "AFTER"]];
        rows.extend(
            batch
                .steps
                .iter()
                .map(|step| row![step.name, step.state, step_counts(batch, step), step.after.join(", ")]),
        );
        output::table_with_states(&rows, 1)?;
    }
    warnings::print(&summary.warnings);
    if batch.count("failed") > 0 && items.is_some() {
        notes::print(&format!(
            "failed items: understudy output --batch {} --state failed --csv",
            safe(&batch.id)
        ));
    } else if batch.count("failed") > 0 {
        notes::print(&format!("failed jobs: understudy jobs --batch {} --state failed", safe(&batch.id)));
    }
    Ok(())
}

fn elapsed(batch: &Batch) -> String {
    output::duration(Duration::from_millis(batch.elapsed_ms))
}

/// The rows of the table. Ids are shortened only for a terminal, so that programs get whole ones.
fn rows(batches: &[Batch], is_terminal: bool) -> Vec<Vec<String>> {
    let header = row!["ID", "NAME", "STATE", "JOBS", "SUCCEEDED", "FAILED", "CANCELLED", "ROUND", "DURATION"];
    let rows = batches.iter().map(|batch| {
        let id = if is_terminal { short_id(&batch.id) } else { &batch.id };
        let [succeeded, failed, cancelled] =
            ["succeeded", "failed", "cancelled"].map(|state| batch.count(state));
        row![
            id,
            batch.name,
            batch.state,
            batch.total,
            succeeded,
            failed,
            cancelled,
            batch.round,
            elapsed(batch)
        ]
    });
    [header].into_iter().chain(rows).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read<T: serde::de::DeserializeOwned>(json: serde_json::Value) -> T {
        serde_json::from_value(json).unwrap()
    }

    fn batch() -> Batch {
        read(
            json!({"id": "01MAF0VFY5VSTZSYG6Q3GE9ZV5", "name": "import", "state": "running", "round": 2, "total": 400,
            "counts": {"queued": 0, "running": 3, "succeeded": 396, "failed": 1, "cancelled": 0},
            "final": {"id": "01MAF0VFY5VSTZSYG6Q3GE9ZV9", "state": "blocked"}, "elapsed_ms": 65_000}),
        )
    }

    #[test]
    fn counts_leave_out_what_is_none() {
        assert_eq!(summary(&batch()), "running: 3 running, 396 succeeded, 1 failed, final job blocked");
        let answer = json!({"batch": "x", "ids": ["a", "b"], "final": "c", "round": 3});
        assert_eq!(retried(&read(answer)), "retried 2 and the final job, round 3");
        assert_eq!(retried(&read(json!({"ids": ["a"], "round": 2}))), "retried 1, round 2");
    }

    #[test]
    fn the_list_has_the_counts_of_each_batch() {
        insta::assert_snapshot!(crate::terminal::table::aligned(&rows(&[batch()], true)), @r"
        ID        NAME    STATE    JOBS  SUCCEEDED  FAILED  CANCELLED  ROUND  DURATION
        Q3GE9ZV5  import  running  400   396        1       0          2      1m 5s
        ");
    }
}
