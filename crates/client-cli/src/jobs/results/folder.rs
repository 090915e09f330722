//! `output --files`: writes the result files of jobs to a folder. No file replaces a different one of another job.

use std::path::Path;
use std::time::{Duration, Instant};

use api_types::{Job, Outcome as JobOutcome};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::JobId;
use protocol::WarningCode;
use protocol::limits::BATCH_JOBS;
use text::counted;
use tokio::sync::{Mutex, watch};

use super::items::{self, ChunkRun};
use super::target::{ResultFiles, Target};
use super::{CONCURRENCY, ResultFlags, Run, whole};
use crate::client::Client;
use crate::exit::{Exit, Failure, Outcome};
use crate::jobs::chunks::{self, ItemFilter};
use crate::output::{self, safe};
use crate::warnings;

/// How long the files of a cancelled job are awaited, and the pause between questions.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
const STOP_POLL: Duration = Duration::from_millis(100);

/// Writes the files of all jobs that have succeeded. Fails afterwards if others are among them.
pub(super) async fn write(
    client: &Client,
    runs: Vec<Run>,
    filter: &ItemFilter,
    path: &Path,
    flags: &ResultFlags,
    follow: bool,
) -> Outcome {
    let follow = follow && runs.iter().any(|run| !run.job.has_ended());
    // What a failed job has left is not mixed with the results of others.
    let is_single = |run: &Run| chunks::item_count(run.earlier.last().unwrap_or(&run.job)).unwrap_or(1) == 1;
    let takes_failed = flags.by_job || matches!(&runs[..], [run] if is_single(run));
    let names = names(&runs);
    let (target, turn) = (Mutex::new(Target::collection(path, flags.overwrite)), watch::Sender::new(0));
    let write = async |(index, (run, name)): (usize, (Run, String))| {
        // In the order of submission, or while some are awaited in that of their ends. The sender lives as long as this.
        let wait_for_turn = async || _ = turn.subscribe().wait_for(|turn| follow || *turn == index).await;
        let mut job = whole(client, run.job, follow).await?;
        if chunks::is_chunk(&job) {
            wait_for_turn().await;
            // One chunk at a time, because the output of its items may be large.
            let mut target = target.lock().await;
            let prefix = if name == job.id { format!("{name}-") } else { String::new() };
            let runs = items::read(client, Run { job, ..run }, filter, follow).await?;
            let layout = Layout { prefix, by_job: flags.by_job, takes_failed };
            let items = write_items(client, &mut target, runs, &layout).await?;
            turn.send_modify(|turn| *turn += 1);
            return Ok((index, items));
        }
        if takes_failed {
            job = stopped(client, job).await?;
        }
        let is_wanted = job.has_succeeded() || (takes_failed && job.has_ended());
        let files = if is_wanted {
            files_of(client, &job, &name, flags.by_job).await?
        } else {
            ResultFiles::default()
        };
        wait_for_turn().await;
        target.lock().await.add(client, &job, files).await?;
        turn.send_modify(|turn| *turn += 1);
        job.result.iter_mut().for_each(|result| (result.output, result.output_base64) = (None, None));
        Ok::<_, Failure>((index, vec![job]))
    };
    let writes = stream::iter(runs.into_iter().zip(names).enumerate()).map(write);
    let mut jobs: Vec<(usize, Vec<Job>)> = writes.buffer_unordered(CONCURRENCY).try_collect().await?;
    jobs.sort_by_key(|(index, _)| *index);
    target.into_inner().print_summary(client.json)?;
    report(&jobs.into_iter().flat_map(|(_, jobs)| jobs).collect::<Vec<_>>(), takes_failed)
}

/// Says which files are missing.
fn report(jobs: &[Job], takes_failed: bool) -> Outcome {
    let jobs = || jobs.iter();
    if let Some(name) = jobs().find_map(|job| job.result.as_ref()?.left_behind.first()).map(|name| safe(name))
    {
        warnings::warn(
            WarningCode::FilesDiscarded,
            format!("{name} was not kept: submit the job with --output {}", output::quoted(&name)),
        );
    }
    let (open, failed) =
        (jobs().filter(|job| !job.has_ended()).count(), jobs().filter(|job| !job.has_succeeded()));
    let has_files =
        |job: &&Job| job.result.iter().flat_map(|result| &result.files).any(|files| !files.is_empty());
    match failed.clone().next() {
        _ if open > 0 => {
            Err(Failure::error(format!("no files yet of {}; --follow waits", counted(open as u64, "job"))))
        }
        Some(first) => {
            let (jobs, first) = (counted(failed.clone().count() as u64, "job"), safe(&first.id));
            let message = match failed.clone().any(|job| has_files(&job)) {
                true if takes_failed => {
                    format!("{jobs} did not succeed, so files may be incomplete; see understudy job {first}")
                }
                true => format!(
                    "no files of {jobs} that did not succeed; see understudy job {first}. --by-job writes what is left of them"
                ),
                false => format!("no files of {jobs} that did not succeed; see understudy job {first}"),
            };
            Err(Failure { exit: Exit::JobFailed, message })
        }
        None => Ok(Exit::Ok),
    }
}

/// A job is cancelled at once, and what its program has saved follows. Waits for that, unless it is long overdue.
pub(super) async fn stopped(client: &Client, mut job: Job) -> Result<Job, Failure> {
    let is_stopping = |job: &Job| {
        let is_open =
            |attempt: &api_types::Attempt| attempt.state == "cancelled" && attempt.finished_at.is_none();
        job.attempts.last().is_some_and(is_open)
    };
    let began = Instant::now();
    while is_stopping(&job) {
        if began.elapsed() > STOP_PATIENCE {
            warnings::warn(
                WarningCode::ResultMissing,
                format!("the node of job {} has not reported its end; files may follow", safe(&job.id)),
            );
            break;
        }
        tokio::time::sleep(STOP_POLL).await;
        job = client.get(&format!("/api/v1/jobs/{}", job.id)).await?;
    }
    Ok(job)
}

/// A name for each job: its place if all are of one batch, otherwise its id. The place is the same whichever jobs are selected.
fn names(runs: &[Run]) -> Vec<String> {
    let batch = runs.first().and_then(|run| run.job.batch.as_ref());
    let batch = batch.filter(|batch| runs.iter().all(|run| run.job.batch.as_ref() == Some(batch)));
    let batch = batch.and_then(|batch| batch.parse::<JobId>().ok());
    let name = |run: &Run| {
        // The ids of the jobs follow that of their batch, the final job's last.
        let place =
            batch.zip(run.first_id.parse::<JobId>().ok()).map(|(batch, id)| id.0.wrapping_sub(batch.0));
        let place = place.filter(|place| *place <= BATCH_JOBS as u128 + 1);
        place.map_or_else(|| run.job.id.clone(), |place| format!("{place:04}"))
    };
    runs.iter().map(name).collect()
}

/// The files of a job that has ended. One that has succeeded without files gives its output.
async fn files_of(client: &Client, job: &Job, job_name: &str, by_job: bool) -> Result<ResultFiles, Failure> {
    let mut files = ResultFiles::of(client, job, if by_job { job_name } else { "" }).await?;
    if let Some(result) = job.result.as_ref().filter(|_| files.is_empty() && job.has_succeeded()) {
        let bytes = result.bytes().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
        add_output(&mut files, result, bytes, job_name, by_job);
    }
    Ok(files)
}

fn add_output(files: &mut ResultFiles, result: &JobOutcome, bytes: Vec<u8>, job_name: &str, by_job: bool) {
    let name = if by_job { format!("{job_name}/stdout") } else { format!("{job_name}.out") };
    if result.truncated {
        let bytes = result.output_bytes;
        warnings::warn(
            WarningCode::ResultMissing,
            format!("{}: the middle of {bytes} bytes of output is missing", safe(&name)),
        );
    }
    files.add_small(name.into(), bytes, None);
}

/// Where the files of a chunk's items go.
struct Layout {
    /// Stands before the number of an item.
    prefix: String,
    by_job: bool,
    takes_failed: bool,
}

/// Writes the files of the items of a chunk as those of jobs. Returns the items.
async fn write_items(
    client: &Client,
    target: &mut Target,
    runs: Vec<ChunkRun>,
    layout: &Layout,
) -> Result<Vec<Job>, Failure> {
    let mut written = Vec::new();
    for run in runs {
        let mut fetched = None;
        for item in run.items {
            let name = format!("{}{:04}", layout.prefix, item.number);
            if item.record.has_files && (item.job.has_succeeded() || layout.takes_failed) {
                let files = match &mut fetched {
                    Some(files) => files,
                    none => none.insert(target.fetch_chunk(client, &run.job).await?),
                };
                target.add_item(client, files, &item, if layout.by_job { &name } else { "" }).await?;
            } else if let Some(result) = item.job.result.as_ref().filter(|_| item.job.has_succeeded()) {
                let mut files = ResultFiles::default();
                add_output(&mut files, result, item.record.stdout, &name, layout.by_job);
                target.add(client, &item.job, files).await?;
            }
            written.push(item.job);
        }
    }
    Ok(written)
}
