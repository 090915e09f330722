//! The runs of retried jobs.

use std::collections::BTreeMap;

use api_types::Job;
use protocol::limits::BATCH_JOBS;

use crate::requests::client::Client;
use crate::requests::routes;
use crate::selection::Filters;
use crate::terminal::exit::Failure;

/// Most jobs that one filter or batch may give: a full batch, with room for its retries.
const MAX_JOBS: usize = 5 * BATCH_JOBS;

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

/// The jobs that match, without those that were retried.
pub(crate) async fn newest_jobs(client: &Client, filters: &Filters) -> Result<Vec<Job>, Failure> {
    Ok(newest_runs(client, filters).await?.into_iter().map(|run| run.job).collect())
}

/// The jobs that match, newest first.
pub(crate) async fn all_jobs(client: &Client, filters: &Filters) -> Result<Vec<Job>, Failure> {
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
pub(crate) async fn merge_retries(client: &Client, jobs: Vec<Job>) -> Result<Vec<Run>, Failure> {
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
            None => match client.job(&id).await {
                Err(error) if routes::is_unknown(&error) => None,
                answered => answered?.retry_of,
            },
        };
        job.first_run = Some(id);
    }
    Ok(())
}
