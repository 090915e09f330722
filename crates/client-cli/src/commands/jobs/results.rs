//! `output`: the results of many jobs together, in the order of their submission.

mod folder;
pub(crate) mod plain;
mod table;
mod values;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use api_types::{ItemOutput, Job, ValueSource};
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::WarningCode;
use protocol::limits::BATCH_JOBS;

use crate::commands::jobs::batch;
use crate::requests::client::Client;
use crate::results::items::Items;
use crate::results::target::{ResultFiles, Target};
use crate::selection::lookup::parse_id;
use crate::selection::{Filters, SomeJobs};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output::safe;
use crate::terminal::warnings;

/// Most jobs that one filter or batch may give: a full batch, with room for its retries.
const MAX_JOBS: usize = 5 * BATCH_JOBS;
/// Jobs whose results are read at the same time.
const CONCURRENCY: usize = 16;
/// How long the files of a cancelled job are awaited, and the pause between questions.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
const STOP_POLL: Duration = Duration::from_millis(100);

/// In which form results are wanted.
#[derive(Debug, Args)]
pub(crate) struct ResultFlags {
    /// Print a table: for each job its parameters, output and state
    #[arg(long, conflicts_with_all = ["stderr", "attempt", "files"])]
    csv: bool,
    /// With --csv: character between cells, such as ';', or tab [default: ,]
    #[arg(long, value_name = "CHAR", requires = "csv", value_parser = separator)]
    separator: Option<char>,
    /// With --csv: add a column for each value of the JSON object in a job's last line; --values=FILE reads a result file
    #[arg(long, value_name = "FILE", requires = "csv", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    values: Option<String>,
    /// Write the files of --output to this folder; of a job without files, its output
    #[arg(long, value_name = "DIR", conflicts_with_all = ["stderr", "attempt"])]
    files: Option<PathBuf>,
    /// With --files: a folder for each job, named by its place in the batch
    #[arg(long, requires = "files")]
    by_job: bool,
    /// With --files: replace different files that the folder had before
    #[arg(long, requires = "files")]
    overwrite: bool,
}

fn separator(text: &str) -> Result<char, String> {
    match text {
        "tab" | "\\t" | "\t" => Ok('\t'),
        _ => text.parse().ok().filter(|c| ",;|".contains(*c)).ok_or("must be , or ; or | or tab".to_string()),
    }
}

impl ResultFlags {
    /// Returns true if another form than the plain output is wanted.
    pub(crate) fn are_given(&self) -> bool {
        self.csv || self.files.is_some()
    }
}

/// The newest run of a job.
#[derive(Clone)]
pub(crate) struct Run {
    /// Has `first_run` if it is a retry.
    pub(crate) job: Job,
    /// The selected runs before it, newest first. Those of a chunk have the items that it does not repeat.
    pub(crate) earlier: Vec<String>,
}

impl Run {
    /// A job without its other runs.
    pub(crate) async fn alone(client: &Client, mut job: Job) -> Result<Self, Failure> {
        add_first_run(client, &mut job, &BTreeMap::new()).await?;
        Ok(Self { job, earlier: Vec::new() })
    }
}

/// Prints or writes the results. With `follow`, waits for jobs that have not ended.
pub(crate) async fn run(client: &Client, flags: &ResultFlags, jobs: &SomeJobs, follow: bool) -> Outcome {
    if flags.csv && client.json {
        return Err(Failure::usage("--csv and --json are two forms of the output: choose one"));
    }
    let mut items = selected(client, &jobs.without_names(client).await?, follow).await?;
    (items.output, items.follow) = (ItemOutput::Whole, follow);
    items.values = flags.values.as_deref().map(ValueSource::named);
    match &flags.files {
        Some(folder) => folder::write(client, items, folder, flags).await,
        None => table::print(client, items, flags.separator.unwrap_or(',')).await,
    }
}

/// The selected items. A batch stands for all its items.
async fn selected<'a>(client: &'a Client, jobs: &SomeJobs, follow: bool) -> Result<Items<'a>, Failure> {
    if jobs.are_named() {
        return Items::named(client, jobs, follow).await;
    }
    let filters = jobs.filters.with_batch_id(client).await?;
    if follow {
        filters.wait_for_items(client).await?;
    }
    if let Some(items) = Items::in_batch(client, &filters).await? {
        return Ok(items);
    }
    let runs = newest_runs(client, &filters).await?;
    filters.check_chunks(client, &runs).await?;
    Ok(Items::of_runs(client, runs))
}

pub(crate) fn no_match() -> Failure {
    Failure::error("no job matches")
}

/// The jobs that match, without those that were retried.
pub(crate) async fn newest_jobs(client: &Client, filters: &Filters) -> Result<Vec<Job>, Failure> {
    Ok(newest_runs(client, filters).await?.into_iter().map(|run| run.job).collect())
}

/// Writes the files of the jobs that match.
pub(crate) async fn write_to(client: &Client, filters: &Filters, target: &mut Target) -> Result<(), Failure> {
    let read = async |job: Job| {
        let job = whole(client, job, true).await?;
        ResultFiles::of(client, &job, "").await.map(|files| (job, files))
    };
    let jobs = newest_jobs(client, filters).await?;
    if jobs.is_empty() {
        return Err(no_match());
    }
    // In groups, so that no request stays open during a long download.
    let mut groups = stream::iter(jobs).chunks(CONCURRENCY);
    while let Some(jobs) = groups.next().await {
        for (job, files) in stream::iter(jobs).map(read).buffered(CONCURRENCY).try_collect::<Vec<_>>().await?
        {
            target.add(client, &job, files).await?;
        }
    }
    Ok(())
}

/// The jobs that match, newest first.
async fn all_jobs(client: &Client, filters: &Filters) -> Result<Vec<Job>, Failure> {
    let mut jobs = Vec::new();
    let add = |job: Job| {
        jobs.push(job);
        false
    };
    if !client.scan(&filters.path("/api/v1/jobs"), MAX_JOBS, add).await? {
        return Err(Failure::usage(format!("more than {MAX_JOBS} jobs match: add a filter")));
    }
    filters.warn_of_schedule(client).await;
    filters.warn_of_batches(&jobs.iter().filter_map(|job| job.batch.clone()).collect());
    Ok(jobs)
}

/// The jobs that match. A job that was retried counts as its newest run, which takes the place of the first.
pub(crate) async fn newest_runs(client: &Client, filters: &Filters) -> Result<Vec<Run>, Failure> {
    let mut runs = merge_retries(client, all_jobs(client, filters).await?).await?;
    filters.sort_by_step(client, &mut runs, |run| run.job.labels.get("step")).await?;
    Ok(runs)
}

/// The newest run of each job, in the order of the first runs. `jobs` begins with the newest.
async fn merge_retries(client: &Client, jobs: Vec<Job>) -> Result<Vec<Run>, Failure> {
    let earlier = jobs.iter().map(|job| (job.id.clone(), job.retry_of.clone())).collect();
    let mut runs: BTreeMap<String, Run> = BTreeMap::new();
    for mut job in jobs {
        add_first_run(client, &mut job, &earlier).await?;
        match runs.get_mut(job.first_id()) {
            Some(run) => run.earlier.push(job.id),
            None => _ = runs.insert(job.first_id().to_string(), Run { job, earlier: Vec::new() }),
        }
    }
    // Ids grow with time, and within a batch by one.
    Ok(runs.into_values().collect())
}

/// Finds the first run of a retry, which nodes before 0.6.0 do not name. `earlier` has `retry_of` of jobs that are known.
async fn add_first_run(
    client: &Client,
    job: &mut Job,
    earlier: &BTreeMap<String, Option<String>>,
) -> Result<(), Failure> {
    let mut before = job.retry_of.clone().filter(|_| job.first_run.is_none());
    while let Some(id) = before {
        before = match earlier.get(&id) {
            Some(known) => known.clone(),
            None => match client.get::<Job>(&format!("/api/v1/jobs/{id}")).await {
                Err(error) if batch::is_unknown(&error) => None,
                answered => answered?.retry_of,
            },
        };
        job.first_run = Some(id);
    }
    Ok(())
}

/// The job with all of its result, which lists show only in part. With `follow`, after its end.
pub(crate) async fn whole(client: &Client, job: Job, follow: bool) -> Result<Job, Failure> {
    let first_run = job.first_run.clone();
    let job = if !job.has_ended() && follow {
        let ended = client.api.wait_for_end(parse_id(&job.id)?, None).await?;
        ended.map_or(job, |ended| Job::clone(&ended))
    } else if job.result.as_ref().is_some_and(|result| result.files.is_none()) {
        client.get(&format!("/api/v1/jobs/{}", job.id)).await?
    } else {
        job
    };
    Ok(Job { first_run, ..job })
}

/// A job is cancelled at once, and what its program has saved follows. Waits for that, unless it is long overdue.
pub(crate) async fn stopped(client: &Client, mut job: Job) -> Result<Job, Failure> {
    let began = Instant::now();
    while job.is_stopping() {
        if began.elapsed() > STOP_PATIENCE {
            warn_of_late_result(&job.id);
            break;
        }
        tokio::time::sleep(STOP_POLL).await;
        job = client.get(&format!("/api/v1/jobs/{}", job.id)).await?;
    }
    Ok(job)
}

pub(crate) fn warn_of_late_result(job: &str) {
    let text = format!("the node of job {} has not reported its end; files may follow", safe(job));
    warnings::warn(WarningCode::ResultMissing, text);
}
