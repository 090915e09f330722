//! `wait`: waits until jobs or batches have ended. For a batch or several jobs, a terminal shows the progress.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::time::Duration;

use api_types::{Answer, Batch, Job, WAITED_JOBS, WarningCounts};
use clap::Args;
use futures_util::{StreamExt as _, stream};
use http_service::{ApiError, ApiRequest};
use protocol::JobId;
use serde_json::json;
use tokio::time::Instant;

use crate::client::{self, Client};
use crate::exit::{Exit, Failure, Outcome};
use crate::jobs::batch::{self, JobOrBatch};
use crate::jobs::chunks::{self, ItemEnds};
use crate::jobs::job;
use crate::jobs::selection::SomeJobs;
use crate::lookup::parse_id;
use crate::output::{self, cell, safe};
use crate::terminal::meter;
use crate::warnings;
use crate::{interrupt, notes};

/// Longest wait of one request for many jobs.
const WAIT_SLICE: Duration = Duration::from_secs(20);
/// Shortest time between two such requests, so that each brings many ends.
const WAIT_PAUSE: Duration = Duration::from_millis(50);
/// Most jobs that are waited for at the same time, with a request for each.
const CONCURRENCY: usize = 64;
/// Most failed jobs whose retries are looked up.
const NAMED_RETRIES: usize = 5;
/// Width of the progress bar in characters.
const BAR_WIDTH: usize = 30;

/// Which jobs, and for how long.
#[derive(Debug, Args)]
pub struct WaitFlags {
    /// Longest wait, such as 30s; exit code 4 when it is over [default: none]
    #[arg(long, value_name = "DURATION", value_parser = job::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    jobs: SomeJobs,
}

/// Waits for all selected jobs.
pub(crate) async fn run(client: &Client, flags: &WaitFlags) -> Outcome {
    let mut ids = Vec::new();
    let waiting = async {
        if flags.jobs.are_named() {
            ids = flags.jobs.ids(client).await?;
        }
        flags.jobs.warn_of_arrays(client).await;
        match flags.jobs.are_named() {
            true => interrupt::waits_for(&ids),
            false => interrupt::waits_for_matching(),
        }
        let mut sizes = BTreeMap::new();
        if !flags.jobs.are_named() {
            let jobs = flags.jobs.awaited(client).await?;
            ids = jobs.iter().map(|job| job.id).collect();
            sizes.extend(jobs.iter().filter_map(|job| Some((job.id, job.items?))));
        }
        wait_for_all(client, &ids, sizes).await
    };
    let ended = match flags.timeout {
        None => waiting.await?,
        Some(timeout) => match tokio::time::timeout(timeout, waiting).await {
            Ok(ended) => ended?,
            Err(_) => return Err(Failure { exit: Exit::TimeOver, message: not_ended(&ids) }),
        },
    };
    // A chunk that was retried still has the results of the items that its retry does not repeat.
    let chunks: Vec<Job> = ended.iter().filter_map(as_chunk).filter(|_| !client.json).cloned().collect();
    let items = ItemEnds::of_jobs(client, chunks).await?;
    let mut ended = if flags.jobs.are_named() { ended } else { without_repeated(ended) };
    let exit = if ended.iter().all(has_succeeded) { Exit::Ok } else { Exit::JobFailed };
    let mut counts = WarningCounts::default();
    let with_failures = batch::batches_with_failures(ended.iter().filter_map(as_job));
    if client.json {
        output::json_of(&ended, flags.jobs.is_one())?;
    } else {
        ended.retain(|one| as_chunk(one).is_none());
        print(client, &ended, &items, &mut counts).await?;
    }
    print_warnings(client, &ended, counts).await;
    batch::print_failing_nodes(client, &with_failures).await;
    if flags.jobs.are_named() {
        name_retries(client, &ended).await;
    }
    Ok(exit)
}

/// Says which of the first failed jobs have been retried, because their ids keep the old result.
async fn name_retries(client: &Client, ended: &[JobOrBatch]) {
    for one in ended.iter().filter(|one| !has_succeeded(one)).take(NAMED_RETRIES) {
        let JobOrBatch::Job(job) = one else { continue };
        if let Some(advice) = super::retry::advice(client, job, "wait").await {
            notes::print(&advice);
        }
    }
}

fn as_job(ended: &JobOrBatch) -> Option<&Job> {
    match ended {
        JobOrBatch::Job(job) => Some(job),
        JobOrBatch::Batch(_) => None,
    }
}

fn as_chunk(ended: &JobOrBatch) -> Option<&Job> {
    as_job(ended).filter(|job| chunks::is_chunk(job))
}

/// Prints what did not succeed, and the counts. `counts` gets the warnings of items.
async fn print(
    client: &Client,
    ended: &[JobOrBatch],
    items: &ItemEnds,
    counts: &mut WarningCounts,
) -> Result<(), Failure> {
    items.add_warnings(counts);
    let total = ended.len() + items.len();
    match ended {
        [JobOrBatch::Job(job)] if total == 1 => return output::line(&safe(&job.state)),
        [JobOrBatch::Batch(batch)] if total == 1 => {
            return output::line(&summary(client, batch, counts).await?);
        }
        _ => {}
    }
    if let Some(state) = items.only_state().filter(|_| total == 1) {
        return output::line(&safe(state));
    }
    let mut failed = 0;
    for one in ended.iter().filter(|one| !has_succeeded(one)) {
        let line = match one {
            JobOrBatch::Job(job) => failure(&job.id, job),
            JobOrBatch::Batch(batch) => format!("{} {}", batch.id, summary(client, batch, counts).await?),
        };
        output::line(&safe(&line))?;
        failed += 1;
    }
    for item in items.unsuccessful() {
        output::line(&safe(&failure(&item.name(), &item.job)))?;
        failed += 1;
    }
    output::line(&format!("{} succeeded, {failed} did not", total - failed))
}

/// The state of a batch, and the counts of its jobs, or of its items if it has chunks.
async fn summary(client: &Client, batch: &Batch, counts: &mut WarningCounts) -> Result<String, Failure> {
    let Some(items) = ItemEnds::of_batch(client, &batch.id).await? else { return Ok(batch::summary(batch)) };
    items.add_warnings(counts);
    Ok(format!("{}: {}", safe(&batch.state), items.counts()))
}

/// Prints the warnings of all results, and when stored files are deleted.
async fn print_warnings(client: &Client, ended: &[JobOrBatch], mut counts: WarningCounts) {
    for one in ended {
        match one {
            JobOrBatch::Job(job) => counts.add(job.warnings.iter().cloned()),
            JobOrBatch::Batch(batch) => batch::print_warnings(client, batch).await,
        }
    }
    warnings::print(&counts.finish());
    if let [JobOrBatch::Job(job)] = ended
        && job.files_kept_until.is_some()
    {
        let until = output::local_time(job.files_kept_until.as_ref());
        notes::print(&format!(
            "its files are kept until {until}: understudy output {} --files DIR",
            safe(&job.id)
        ));
    }
}

fn has_succeeded(ended: &JobOrBatch) -> bool {
    match ended {
        JobOrBatch::Job(job) => job.has_succeeded(),
        JobOrBatch::Batch(batch) => batch.state == "succeeded",
    }
}

/// The name, state and error of a job or an item that did not succeed. A terminal gets the title too.
fn failure(name: &str, job: &Job) -> String {
    let title = job.title().filter(|_| std::io::stdout().is_terminal());
    format!(
        "{name}{} {}: {}",
        title.map(|title| format!(" ({title})")).unwrap_or_default(),
        job.state,
        cell(job.result.as_ref().and_then(|result| result.error.as_ref()))
    )
}

/// Removes jobs that were retried, because only the later job counts.
fn without_repeated(mut all: Vec<JobOrBatch>) -> Vec<JobOrBatch> {
    let retry_of =
        |one: &JobOrBatch| if let JobOrBatch::Job(job) = one { job.retry_of.clone() } else { None };
    let retried: BTreeSet<String> = all.iter().filter_map(retry_of).collect();
    all.retain(|one| !matches!(one, JobOrBatch::Job(job) if retried.contains(&job.id)));
    all
}

fn not_ended(ids: &[JobId]) -> String {
    match ids {
        [] => "the jobs have not all ended yet".to_string(),
        [id] => format!("{id} has not ended yet"),
        _ => format!("the {} jobs have not all ended yet", ids.len()),
    }
}

/// What has ended so far, of how many.
struct Ends {
    ended: BTreeMap<JobId, JobOrBatch>,
    /// The number of items of each chunk. It counts as so many jobs.
    sizes: BTreeMap<JobId, usize>,
    all: usize,
    done: usize,
    failed: usize,
    is_shown: bool,
}

impl Ends {
    fn add(&mut self, id: JobId, ended: JobOrBatch) {
        self.done += self.sizes.get(&id).unwrap_or(&1);
        if !has_succeeded(&ended) {
            self.failed += as_chunk(&ended)
                .filter(|_| self.sizes.contains_key(&id))
                .map_or(1, chunks::unsuccessful_items);
        }
        self.ended.insert(id, ended);
    }

    fn show(&self) {
        if self.is_shown {
            meter::redraw(&bar(self.done, self.failed, self.all));
        }
    }
}

/// Waits for all jobs and returns them in the given order.
async fn wait_for_all(
    client: &Client,
    ids: &[JobId],
    sizes: BTreeMap<JobId, usize>,
) -> Result<Vec<JobOrBatch>, Failure> {
    let open: BTreeSet<JobId> = ids.iter().copied().collect();
    let is_shown = open.len() > 1 && !client.json && notes::shows_progress();
    let all = open.iter().map(|id| sizes.get(id).unwrap_or(&1)).sum();
    let mut ends = Ends { ended: BTreeMap::new(), sizes, all, done: 0, failed: 0, is_shown };
    let others = if open.len() > 1 { wait_together(client, open, &mut ends).await? } else { open };
    let wait = |id: JobId| async move {
        match client.api.wait_for_end(id, None).await {
            Ok(job) => Ok::<_, Failure>((id, JobOrBatch::Job(Box::new(job.unwrap_or_default())))),
            Err(error) if batch::is_unknown(&error) => {
                let ended = batch::wait_for_end(client, id, ids.len() == 1).await?;
                ended.map(|batch| (id, JobOrBatch::Batch(batch))).ok_or_else(|| error.into())
            }
            Err(error) => Err(error.into()),
        }
    };
    let mut results = stream::iter(others).map(wait).buffer_unordered(CONCURRENCY);
    while let Some((id, ended)) = results.next().await.transpose()? {
        ends.add(id, ended);
        ends.show();
    }
    if is_shown {
        output::print_notice("");
    }
    Ok(ids.iter().filter_map(|id| ends.ended.get(id).cloned()).collect())
}

/// Waits for many jobs with one request at a time. Returns the ids that are left when one is unknown, which may be that of a batch, or
/// when the node is too old for this request.
async fn wait_together(
    client: &Client,
    mut open: BTreeSet<JobId>,
    ends: &mut Ends,
) -> Result<BTreeSet<JobId>, Failure> {
    #[derive(serde::Deserialize)]
    struct Ended {
        items: Vec<Answer<Job>>,
        unknown: Vec<String>,
    }
    let (path, key) = (format!("/api/v1/jobs/wait?wait={}s", WAIT_SLICE.as_secs()), client::new_key()?);
    while !open.is_empty() {
        let (sent_at, body) = (
            Instant::now(),
            json!({"ids": open.iter().take(WAITED_JOBS).map(JobId::to_string).collect::<Vec<_>>()}),
        );
        let request =
            ApiRequest::post(&path, &key).body(&body).with_wait(WAIT_SLICE).with_patience(client::PATIENCE);
        let ended: Ended = match client.api.json(request).await {
            Err(error) if client::lacks_route(&error) || matches!(error, ApiError::BadAnswer { .. }) => break,
            answer => answer?,
        };
        for job in ended.items {
            let id = parse_id(&job.id)?;
            open.remove(&id);
            ends.add(id, JobOrBatch::Job(Box::new(job)));
        }
        ends.show();
        if !ended.unknown.is_empty() {
            break;
        }
        tokio::time::sleep_until(sent_at + if open.is_empty() { Duration::ZERO } else { WAIT_PAUSE }).await;
    }
    Ok(open)
}

fn bar(ended: usize, failed: usize, all: usize) -> String {
    let full = ended * BAR_WIDTH / all.max(1);
    let failed = if failed > 0 { format!(", {failed} of them did not succeed") } else { String::new() };
    format!("[{}{}] {ended} of {all} have ended{failed}", "#".repeat(full), ".".repeat(BAR_WIDTH - full))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_job_that_was_run_again_counts_as_its_later_run() {
        let jobs = [json!({"id": "A"}), json!({"id": "B"}), json!({"id": "C", "retry_of": "A"})];
        let left =
            without_repeated(jobs.map(|job| JobOrBatch::Job(serde_json::from_value(job).unwrap())).into());
        assert_eq!(json!(left), json!([{"id": "B"}, {"id": "C", "retry_of": "A"}]));
    }

    #[test]
    fn a_bar_grows_with_what_has_ended() {
        assert_eq!(bar(1, 0, 2), "[###############...............] 1 of 2 have ended");
        assert!(bar(7, 2, 7).ends_with("7 of 7 have ended, 2 of them did not succeed"));
    }
}
