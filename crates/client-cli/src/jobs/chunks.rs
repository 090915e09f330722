//! Reads the items of a chunk. Each is given the form of the job that it would be without `--chunk`.

mod counts;
mod filter;

use std::collections::BTreeMap;
use std::time::Duration;

use api_types::chunk::{FIRST_LINE, ItemEnd, JobEnd, LABEL, OVERFLOW, Plan, RESULTS, Record};
use api_types::{Attempt, Job, Outcome, ResultFile};
use http_service::{ApiError, ApiRequest};
use jiff::Timestamp;
use protocol::{JobId, JobSpec};

use crate::client::{Client, PATIENCE};
use crate::exit::Failure;
use crate::output::safe;
use crate::submission::files::download::{DownloadError, download, small_file};
pub(crate) use counts::ItemEnds;
pub(crate) use filter::ItemFilter;

/// One item of a chunk.
pub(crate) struct Item {
    /// Its place in the list, from 1.
    pub(crate) number: u32,
    /// Has the id of the chunk, and no output.
    pub(crate) job: Job,
    /// Empty if the item has no result.
    pub(crate) record: Record,
}

/// How much of the items is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Their states, and the errors of those that have failed.
    Ends,
    Output,
}

/// The number of items, if the job is a chunk.
pub(crate) fn item_count(job: &Job) -> Option<usize> {
    let has_plan = job.payload_excerpt.as_ref().is_some_and(|excerpt| excerpt.starts_with(FIRST_LINE));
    job.labels.get(LABEL).filter(|_| has_plan)?.parse().ok()
}

pub(crate) fn is_chunk(job: &Job) -> bool {
    item_count(job).is_some()
}

/// How many items of a chunk that has ended did not succeed, as far as its output tells.
pub(crate) fn unsuccessful_items(job: &Job) -> usize {
    let records = Record::parse_all(&job.output().unwrap_or_default());
    let succeeded = records.values().filter(|record| record.end == ItemEnd::Succeeded).count();
    item_count(job).unwrap_or(0).saturating_sub(succeeded)
}

/// The job as a list shows it, if this is the id of a chunk.
pub(crate) async fn find(client: &Client, id: JobId) -> Result<Option<Job>, Failure> {
    Ok(newest(client, &format!("/api/v1/jobs?id={id}")).await?.filter(is_chunk))
}

/// Whether this is the id of a batch of chunks. The id of its first job follows its own.
pub(crate) async fn is_chunked(client: &Client, batch: JobId) -> Result<bool, Failure> {
    let first = newest(client, &format!("/api/v1/jobs?id={}", JobId(batch.0.wrapping_add(1)))).await?;
    Ok(first.is_some_and(|job| is_chunk(&job) && job.batch == Some(batch.to_string())))
}

/// Whether the first job of a list is a chunk.
pub(crate) async fn newest_is_chunk(client: &Client, path: &str) -> Result<bool, Failure> {
    Ok(newest(client, path).await?.is_some_and(|job| is_chunk(&job)))
}

async fn newest(client: &Client, path: &str) -> Result<Option<Job>, Failure> {
    let mut found = None;
    let take = |job: Job| {
        found = Some(job);
        true
    };
    match client.scan(path, 1, take).await {
        // A node that does not know a filter has no chunks, and the command's own request reports an invalid one.
        Err(ApiError::Refused(problem)) if problem.is_invalid_request() => Ok(None),
        scanned => Ok(scanned.map(|_| found)?),
    }
}

/// The items of a chunk without their results, for their parameters.
pub(crate) async fn planned(client: &Client, job: &Job) -> Result<Vec<Job>, Failure> {
    let (plan, shared) = (plan(client, job).await?, shared_part(job));
    Ok(plan.items.iter().map(|item| planned_job(&shared, &plan, item)).collect())
}

/// The items of a chunk, in the order of the list. `job` must have all of its result, if it has ended.
pub(crate) async fn items(client: &Client, job: &Job, detail: Detail) -> Result<Vec<Item>, Failure> {
    let (plan, shared) = (plan(client, job).await?, shared_part(job));
    let mut records = records(client, job, &plan, detail).await?;
    let mut items = Vec::with_capacity(plan.items.len());
    for planned in &plan.items {
        let mut own = planned_job(&shared, &plan, planned);
        let record = records.remove(&planned.number);
        if job.has_succeeded() && record.as_ref().is_none_or(|record| record.end != ItemEnd::Succeeded) {
            return Err(unreadable(job, &format!("its output lacks the result of item {}", planned.number)));
        }
        if job.has_ended() {
            add_result(&mut own, job, record.as_ref());
        }
        items.push(Item { number: planned.number, job: own, record: record.unwrap_or_default() });
    }
    items.sort_by_key(|item| item.number);
    if let Some(first) = items.first_mut() {
        first.job.warnings.extend(job.warnings.iter().cloned());
    }
    Ok(items)
}

fn unreadable(job: &Job, cause: &str) -> Failure {
    Failure::error(safe(&format!("reading the chunk {}: {cause}", job.id)))
}

async fn plan(client: &Client, job: &Job) -> Result<Plan, Failure> {
    let path = format!("/api/v1/jobs/{}/payload", job.id);
    let payload = client.api.send(ApiRequest::get(&path).with_patience(PATIENCE)).await?.bytes().await;
    let payload = payload.map_err(|cause| unreadable(job, &cause.to_string()))?;
    Plan::parse(&payload).ok_or_else(|| unreadable(job, "its payload is invalid"))
}

fn result_file<'a>(job: &'a Job, name: &str) -> Option<&'a ResultFile> {
    job.result.as_ref()?.files.as_ref()?.iter().find(|file| file.name == name)
}

async fn records(
    client: &Client,
    job: &Job,
    plan: &Plan,
    detail: Detail,
) -> Result<BTreeMap<u32, Record>, Failure> {
    let output = job.output().map_err(|cause| unreadable(job, &cause.to_string()))?;
    let overflow = result_file(job, OVERFLOW);
    let end = JobEnd {
        has_succeeded: job.has_succeeded(),
        has_overflow: overflow.is_some(),
        has_results: result_file(job, RESULTS).is_some(),
    };
    let mut records = Record::of_job(plan, &output, end);
    let is_wanted =
        |record: &Record| record.is_moved && (detail == Detail::Output || record.end != ItemEnd::Succeeded);
    if let Some(file) = overflow.filter(|_| records.values().any(is_wanted)) {
        let mut moved = Record::parse_all(&content(client, job, file).await?);
        for record in records.values_mut().filter(|record| record.is_moved) {
            let lacks = || unreadable(job, &format!("{OVERFLOW} lacks the result of item {}", record.number));
            *record = Record { end: record.end, ..moved.remove(&record.number).ok_or_else(lacks)? };
        }
    }
    Ok(records)
}

/// Reads the overflow file. It has at most the output of a job for each item.
async fn content(client: &Client, job: &Job, file: &ResultFile) -> Result<Vec<u8>, Failure> {
    let Some(sum) = &file.file else { return small_file(client, &job.id, &file.name).await };
    let sum = sum.parse().map_err(|_| unreadable(job, "a checksum is invalid"))?;
    let failed = |cause: std::io::Error| unreadable(job, &cause.to_string());
    let folder = tempfile::tempdir().map_err(failed)?;
    let name = format!("the output of chunk {}", job.id);
    let draft = folder.path().join("output");
    match download(client, (sum, file.bytes), Some(&job.id), &draft, &name).await {
        Ok(_) => std::fs::read(&draft).map_err(failed),
        Err(DownloadError::Missing(failure) | DownloadError::Other(failure)) => Err(failure),
    }
}

/// What the items have from their job.
fn shared_part(job: &Job) -> Job {
    let mut labels = job.labels.clone();
    labels.remove(LABEL);
    Job { id: job.id.clone(), state: job.state.clone(), batch: job.batch.clone(), labels, ..Job::default() }
}

fn planned_job(shared: &Job, plan: &Plan, item: &api_types::chunk::Item) -> Job {
    let spec = JobSpec {
        payload: plan.script_of(item).to_string().into(),
        args: item.args.clone(),
        ..protocol::submit::defaults("sh")
    };
    let mut job = Job { command: api_types::command_of(&spec), ..shared.clone() };
    job.labels.extend(item.labels.clone());
    job
}

/// Gives an item of a chunk that has ended its state and its result. Without an end of its own, it has that of the chunk.
fn add_result(item: &mut Job, chunk: &Job, record: Option<&Record>) {
    let mut result = Outcome::default();
    if let Some(record) = record {
        result.truncated = record.truncated_from.is_some();
        result.output_bytes = record.truncated_from.unwrap_or(record.stdout.len() as u64);
        result.left_behind.clone_from(&record.left_behind);
        result.files =
            result_file(chunk, RESULTS).filter(|_| record.has_files).map(|file| vec![file.clone()]);
        item.warnings = record.warnings.iter().cloned().map(Into::into).collect();
        item.attempts.extend(chunk.attempts.last().map(|attempt| lasting(attempt, record.ms)));
    }
    if let Some(record) = record.filter(|record| record.end != ItemEnd::Stopped) {
        item.state = if record.end == ItemEnd::Succeeded { "succeeded" } else { "failed" }.to_string();
        item.reason = record.reason.map(|reason| reason.name().to_string());
        result.exit_code = record.exit_code;
        result.error.clone_from(&record.error);
    } else {
        item.reason.clone_from(&chunk.reason);
        let error = chunk.result.as_ref().and_then(|result| result.error.clone());
        result.error = match error {
            Some(error) if !chunk.attempts.is_empty() => Some(format!("its chunk ended first: {error}")),
            error => error,
        };
    }
    item.result = Some(result);
}

/// The attempt of a chunk with the duration of one item. A record does not say when the item began.
fn lasting(attempt: &Attempt, ms: u64) -> Attempt {
    let began = attempt.started_at.parse::<Timestamp>();
    let finished_at = began.and_then(|began| began.checked_add(Duration::from_millis(ms)));
    Attempt { finished_at: finished_at.ok().map(|time| time.to_string()), ..attempt.clone() }
}

impl Item {
    /// Names the item in a message.
    pub(crate) fn name(&self) -> String {
        format!("{} item {}", self.job.id, self.number)
    }
}
