//! `output`: the results of many jobs together, in the order of their submission.

mod folder;
pub(crate) mod items;
pub(crate) mod plain;
mod table;
pub(crate) mod target;

use std::collections::BTreeMap;
use std::path::PathBuf;

use api_types::Job;
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::limits::BATCH_JOBS;

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::jobs::batch;
use crate::jobs::chunks::{self, ItemFilter};
use crate::jobs::selection::{Filters, SomeJobs};
use crate::lookup::parse_id;
use target::{ResultFiles, Target};

/// Most jobs that one filter or batch may give: a full batch, with room for its retries.
const MAX_JOBS: usize = 5 * BATCH_JOBS;
/// Jobs whose results are read at the same time.
const CONCURRENCY: usize = 16;

/// In which form results are wanted.
#[derive(Debug, Args)]
pub(crate) struct ResultFlags {
    /// Print a table: for each job its parameters, output and state
    #[arg(long, conflicts_with_all = ["stderr", "attempt", "files"])]
    csv: bool,
    /// With --csv: character between cells, such as ';', or tab [default: ,]
    #[arg(long, value_name = "CHAR", requires = "csv", value_parser = separator)]
    separator: Option<char>,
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
struct Run {
    job: Job,
    /// The id of its first run, which gives its place among the others.
    first_id: String,
    /// For a chunk: the runs before it, newest first. They have the results of the items that it does not repeat.
    earlier: Vec<Job>,
}

/// Prints or writes the results. With `follow`, waits for jobs that have not ended.
pub(crate) async fn run(
    client: &Client,
    flags: &ResultFlags,
    jobs: &SomeJobs,
    filter: &ItemFilter,
    follow: bool,
) -> Outcome {
    if flags.csv && client.json {
        return Err(Failure::usage("--csv and --json are two forms of the output: choose one"));
    }
    let runs = selected(client, jobs, follow).await?;
    if runs.iter().any(|run| chunks::is_chunk(&run.job)) {
        filter.check_exact()?;
    }
    let exit = match &flags.files {
        Some(folder) => folder::write(client, runs, filter, folder, flags, follow).await?,
        None => table::print(client, runs, filter, flags.separator.unwrap_or(','), follow).await?,
    };
    filter.check_matched().map(|()| exit)
}

/// The jobs that match, without those that were retried.
pub(super) async fn newest_jobs(client: &Client, filters: &Filters) -> Result<Vec<Job>, Failure> {
    Ok(newest_runs(client, filters, false).await?.into_iter().map(|run| run.job).collect())
}

/// Writes the files of the jobs that match.
pub(super) async fn write_to(client: &Client, filters: &Filters, target: &mut Target) -> Result<(), Failure> {
    let read = async |run: Run| {
        let job = whole(client, run.job, true).await?;
        ResultFiles::of(client, &job, "").await.map(|files| (job, files))
    };
    // In groups, so that no request stays open during a long download.
    let mut groups = stream::iter(matching(client, filters, false).await?).chunks(CONCURRENCY);
    while let Some(runs) = groups.next().await {
        for (job, files) in stream::iter(runs).map(read).buffered(CONCURRENCY).try_collect::<Vec<_>>().await?
        {
            target.add(client, &job, files).await?;
        }
    }
    Ok(())
}

/// The selected jobs. A batch stands for all its jobs.
async fn selected(client: &Client, jobs: &SomeJobs, follow: bool) -> Result<Vec<Run>, Failure> {
    if !jobs.are_named() {
        return matching(client, &jobs.filters.with_batch_id(client).await?, follow).await;
    }
    let mut runs = Vec::new();
    for id in jobs.ids(client).await? {
        match client.get::<Job>(&format!("/api/v1/jobs/{id}")).await {
            Ok(job) => runs.push(Run {
                first_id: first_id(client, &job, &BTreeMap::new()).await?,
                job,
                earlier: Vec::new(),
            }),
            Err(error) if batch::is_unknown(&error) => {
                let of_batch = newest_runs(client, &Filters::of_batch(id), follow).await?;
                if of_batch.is_empty() {
                    return Err(error.into());
                }
                runs.extend(of_batch);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(runs)
}

async fn matching(client: &Client, filters: &Filters, follow: bool) -> Result<Vec<Run>, Failure> {
    let runs = newest_runs(client, filters, follow).await?;
    if runs.is_empty() { Err(Failure::error("no job matches")) } else { Ok(runs) }
}

/// The jobs that match, newest first.
pub(super) async fn all_jobs(client: &Client, filters: &Filters) -> Result<Vec<Job>, Failure> {
    let mut jobs = Vec::new();
    let add = |job: Job| {
        jobs.push(job);
        false
    };
    if !client.scan(&filters.path("/api/v1/jobs"), MAX_JOBS, add).await? {
        return Err(Failure::usage(format!("more than {MAX_JOBS} jobs match: add a filter")));
    }
    Ok(jobs)
}

/// The jobs that match. A job that was retried counts as its newest run, which takes the place of the first.
async fn newest_runs(client: &Client, filters: &Filters, follow: bool) -> Result<Vec<Run>, Failure> {
    if follow {
        filters.wait_for_items(client).await?;
    }
    let jobs = all_jobs(client, filters).await?;
    filters.warn_of_batches(&jobs.iter().filter_map(|job| job.batch.clone()).collect());
    let mut runs = merge_retries(client, jobs).await?;
    filters.sort_by_step(client, &mut runs, |run| run.job.labels.get("step")).await?;
    Ok(runs)
}

/// The newest run of each job, in the order of the first runs.
async fn merge_retries(client: &Client, jobs: Vec<Job>) -> Result<Vec<Run>, Failure> {
    let earlier = jobs.iter().map(|job| (job.id.clone(), job.retry_of.clone())).collect();
    let mut runs: BTreeMap<String, Run> = BTreeMap::new();
    // The list begins with the newest job.
    for job in jobs {
        let first_id = first_id(client, &job, &earlier).await?;
        match runs.get_mut(&first_id) {
            Some(run) if chunks::is_chunk(&job) => run.earlier.push(job),
            Some(_) => {}
            None => _ = runs.insert(first_id.clone(), Run { job, first_id, earlier: Vec::new() }),
        }
    }
    // Ids grow with time, and within a batch by one.
    Ok(runs.into_values().collect())
}

/// The id of the first run of a job, or of the oldest one that is still named. `earlier` has `retry_of` of jobs that are known.
async fn first_id(
    client: &Client,
    job: &Job,
    earlier: &BTreeMap<String, Option<String>>,
) -> Result<String, Failure> {
    let (mut id, mut before) = (job.id.clone(), job.retry_of.clone());
    while let Some(older) = before {
        id = older;
        before = match earlier.get(&id) {
            Some(known) => known.clone(),
            None => match client.get::<Job>(&format!("/api/v1/jobs/{id}")).await {
                Err(error) if batch::is_unknown(&error) => None,
                answered => answered?.retry_of,
            },
        };
    }
    Ok(id)
}

/// The job with all of its result, which lists show only in part. With `follow`, after its end.
async fn whole(client: &Client, job: Job, follow: bool) -> Result<Job, Failure> {
    if !job.has_ended() && follow {
        let ended = client.api.wait_for_end(parse_id(&job.id)?, None).await?;
        return Ok(ended.map_or(job, |ended| Job::clone(&ended)));
    }
    match job.result.as_ref().is_some_and(|result| result.files.is_none()) {
        true => Ok(client.get(&format!("/api/v1/jobs/{}", job.id)).await?),
        false => Ok(job),
    }
}
