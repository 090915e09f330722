//! `wait`: waits until jobs or batches have ended. For a batch or several jobs, a terminal shows the progress.

mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::{Answer, Batch, ItemFilter, Job, WAITED_JOBS};
use clap::Args;
use futures_util::{StreamExt as _, stream};
use http_service::{ApiError, ApiRequest};
use protocol::JobId;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::Instant;

use self::tally::{Problems, Tally};
use crate::commands::jobs::batch;
use crate::requests::client::{self, Client};
use crate::requests::routes::{self, JobOrBatch};
use crate::results;
use crate::results::ends;
use crate::results::items::Items;
use crate::selection::filter::{Filter, SelectedJob};
use crate::selection::lookup::{parse_id, warn_of_arrays};
use crate::selection::runs::{self, Run};
use crate::selection::{Purpose, SelectionFlags, chunks};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, safe};
use crate::terminal::{interrupt, meter, notes};

/// Most jobs that one command waits for.
const MAX_WAITED_JOBS: usize = 1_000_000;
/// Longest wait of one request for many jobs.
const WAIT_SLICE: Duration = Duration::from_secs(20);
/// Shortest time between two such requests, so that each brings many ends.
const WAIT_PAUSE: Duration = Duration::from_millis(50);
/// Most jobs that are waited for at the same time, with a request for each.
const CONCURRENCY: usize = 64;
/// Chunks that are read at the same time.
const READ_CHUNKS: usize = 8;
/// Most failed jobs whose retries are looked up.
const NAMED_RETRIES: usize = 5;
/// Width of the progress bar in characters.
const BAR_WIDTH: usize = 30;

/// Which jobs, and for how long.
#[derive(Debug, Args)]
pub struct WaitFlags {
    /// Longest wait, such as 30s; exit code 4 when it is over [default: none]
    #[arg(long, value_name = "DURATION", value_parser = crate::terminal::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    jobs: SelectionFlags,
}

/// Waits for all selected jobs.
pub(crate) async fn run(client: &Client, flags: WaitFlags) -> Outcome {
    let mut ends = Ends::new(client);
    match flags.timeout {
        None => ends.wait(flags.jobs).await?,
        Some(timeout) => match tokio::time::timeout(timeout, ends.wait(flags.jobs)).await {
            Ok(ended) => ended?,
            Err(_) => return Err(Failure { exit: Exit::TimeOver, message: ends.not_ended }),
        },
    }
    ends.read_items().await?;
    let exit = if ends.has_failure || ends.tally.unsuccessful() > 0 { Exit::JobFailed } else { Exit::Ok };
    let kept: Vec<JobOrBatch> = ends.kept.into_values().collect();
    if client.json {
        output::json_of(&kept, ends.is_one)?;
    } else {
        ends.tally.print()?;
        ends.tally.causes.print();
    }
    let is_single = ends.tally.total() == 1;
    ends.tally.print_warnings(client).await;
    if let [JobOrBatch::Job(job)] = &kept[..]
        && is_single
        && job.files_kept_until.is_some()
    {
        let until = output::local_time(job.files_kept_until.as_ref());
        let id = safe(&job.id);
        notes::print(&format!("its files are kept until {until}: understudy output {id} --files DIR"));
    }
    if ends.are_named {
        name_retries(client, &kept).await;
    }
    Ok(exit)
}

/// Says which of the first failed jobs have been retried, because their ids keep the old result.
async fn name_retries(client: &Client, ended: &[JobOrBatch]) {
    let jobs = ended.iter().filter_map(|one| if let JobOrBatch::Job(job) = one { Some(job) } else { None });
    for job in jobs.filter(|job| !job.has_succeeded()).take(NAMED_RETRIES) {
        if let Some(advice) = ends::retry_advice(client, job, "wait").await {
            notes::print(&advice);
        }
    }
}

/// What is awaited, and what has ended so far.
struct Ends<'a> {
    client: &'a Client,
    are_named: bool,
    /// A single job or batch is named.
    is_one: bool,
    /// What to say if the time is over.
    not_ended: String,
    /// The jobs whose ends count, with their places in the selection. A job that was retried is not among them.
    places: BTreeSet<(JobId, usize)>,
    /// The earlier runs of retried jobs, newest first.
    earlier: BTreeMap<JobId, Vec<String>>,
    /// The number of jobs or items for the progress bar. 0 without one.
    all: u32,
    tally: Tally,
    /// Ends whose items are read when all have ended, because that takes time which is no wait.
    unread: Vec<(usize, Unread)>,
    /// The items of the chunks among them.
    unread_items: u32,
    has_failure: bool,
    /// What is printed or looked at afterwards, by its place.
    kept: BTreeMap<usize, JobOrBatch>,
}

enum Unread {
    Chunk(Box<Run>),
    /// It stands for those of its items that match.
    SelectedBatch(JobId, ItemFilter),
    NamedBatch(Box<Batch>),
}

impl<'a> Ends<'a> {
    fn new(client: &'a Client) -> Self {
        Self {
            client,
            are_named: false,
            is_one: false,
            not_ended: "the jobs have not all ended yet".to_string(),
            places: BTreeSet::new(),
            earlier: BTreeMap::new(),
            all: 0,
            tally: Tally::default(),
            unread: Vec::new(),
            unread_items: 0,
            has_failure: false,
            kept: BTreeMap::new(),
        }
    }

    async fn wait(&mut self, jobs: SelectionFlags) -> Result<(), Failure> {
        let (client, references) = (self.client, jobs.references());
        let jobs = jobs.resolve(client, Purpose::Read).await?;
        self.are_named = jobs.filter().is_none();
        self.is_one = jobs.is_one();
        let selected = if let Some(filter) = jobs.filter() {
            interrupt::waits_for_matching();
            if !client.json && self.wait_for_items(filter).await? {
                return Ok(());
            }
            filter.wait_for_items(client).await?;
            filter.matching(client, MAX_WAITED_JOBS).await?
        } else {
            let ids = jobs.ids(client).await?;
            warn_of_arrays(client, &references).await;
            interrupt::waits_for(&ids);
            ids.into_iter().map(|id| SelectedJob { id, first: id, items: None }).collect()
        };
        self.not_ended = match &selected[..] {
            [job] => format!("{} has not ended yet", job.id),
            _ => format!("the {} jobs have not all ended yet", selected.len()),
        };
        self.select(&selected);
        self.wait_for_all(selected.iter().map(|job| job.id).collect()).await
    }

    /// Waits for a whole batch if that is selected, or items of its chunks by their labels. Returns false for other selections.
    async fn wait_for_items(&mut self, filters: &Filter) -> Result<bool, Failure> {
        let Some(id) = filters.batch_id().filter(|_| !filters.is_by_result()) else { return Ok(false) };
        let (of_jobs, filter) = filters.split()?;
        if !of_jobs.is_only_batch() || !(filter.is_empty() || chunks::is_chunked(self.client, id).await?) {
            return Ok(false);
        }
        let Some(has_succeeded) = self.wait_for_batch(id).await? else { return Ok(false) };
        self.has_failure = filter.is_empty() && !has_succeeded;
        self.tally.with_failures.insert(id.to_string());
        self.unread.push((0, Unread::SelectedBatch(id, filter)));
        Ok(true)
    }

    /// Returns whether the batch has succeeded, or `None` if there is no record of it.
    async fn wait_for_batch(&mut self, id: JobId) -> Result<Option<bool>, Failure> {
        let (client, is_shown) = (self.client, notes::shows_progress());
        let mut slice = Duration::ZERO;
        loop {
            let batch = match routes::poll(client, id, slice).await {
                Err(error) if routes::is_unknown(&error) || client::lacks_route(&error) => return Ok(None),
                answered => answered?,
            };
            slice = if is_shown { routes::SHOWN_SLICE } else { routes::SLICE };
            self.not_ended = match batch.total + u32::from(batch.final_job.is_some()) {
                1 => format!("{id} has not ended yet"),
                jobs => format!("the {jobs} jobs have not all ended yet"),
            };
            if !api_types::is_final(&batch.state) {
                // A node without a majority would show the batch as running for ever. It refuses this, and the next one is asked.
                ended_jobs(client, &BTreeSet::new()).await?;
                if is_shown {
                    let items = batch::item_counts(client, id).await.unwrap_or_default();
                    let counts = items.as_ref().unwrap_or(&batch.counts);
                    let count = |state| counts.get(state).copied().unwrap_or(0);
                    let failed = count("failed") + count("cancelled");
                    self.all = counts.values().sum();
                    meter::redraw(&bar(count("succeeded") + failed, failed, self.all));
                }
                continue;
            }
            return Ok(Some(batch.state == "succeeded"));
        }
    }

    /// Decides whose ends count: the newest run of each job, in the place of the first. `selected` begins with the oldest.
    fn select(&mut self, selected: &[SelectedJob]) {
        let mut all = 0;
        for places in runs::group(0..selected.len(), |place| [selected[*place].id, selected[*place].first]) {
            let mut ids = places.iter().rev().map(|place| selected[*place].id);
            let Some(newest) = ids.next() else { continue };
            self.places.insert((newest, places[0]));
            if places.len() > 1 {
                self.earlier.insert(newest, ids.map(|id| id.to_string()).collect());
            }
            all += selected[places[0]].items.unwrap_or(1);
        }
        if selected.len() > 1 && !self.client.json && notes::shows_progress() {
            self.all = all;
        }
    }

    async fn wait_for_all(&mut self, mut open: BTreeSet<JobId>) -> Result<(), Failure> {
        let (client, is_single) = (self.client, open.len() == 1);
        // Ids are left when one is unknown, which may be that of a batch, or when the node is too old for this request.
        while !is_single && !open.is_empty() {
            let sent_at = Instant::now();
            let Some(ended) = ended_jobs(client, &open).await? else { break };
            for text in ended.items {
                let job: Answer<Job> = serde_json::from_str(text.get())
                    .map_err(|cause| Failure::error(format!("reading the answer: {cause}")))?;
                let id = parse_id(&job.id)?;
                open.remove(&id);
                self.add(id, JobOrBatch::Job(Box::new(job)));
            }
            self.show();
            if !ended.unknown.is_empty() {
                break;
            }
            tokio::time::sleep_until(sent_at + if open.is_empty() { Duration::ZERO } else { WAIT_PAUSE })
                .await;
        }
        let wait = |id: JobId| async move {
            match client.api.wait_for_end(id, None).await {
                Ok(job) => Ok::<_, Failure>((id, JobOrBatch::Job(Box::new(job.unwrap_or_default())))),
                Err(error) if routes::is_unknown(&error) => {
                    let ended = batch::wait_for_end(client, id, is_single).await?;
                    ended.map(|batch| (id, JobOrBatch::Batch(batch))).ok_or_else(|| error.into())
                }
                Err(error) => Err(error.into()),
            }
        };
        let mut results = stream::iter(open).map(wait).buffer_unordered(CONCURRENCY);
        while let Some((id, ended)) = results.next().await.transpose()? {
            self.add(id, ended);
            self.show();
        }
        Ok(())
    }

    fn add(&mut self, id: JobId, mut ended: JobOrBatch) {
        let places = self.places.range((id, 0)..=(id, usize::MAX));
        let places: Vec<usize> = places.map(|(_, place)| *place).collect();
        if let JobOrBatch::Job(job) = &mut ended
            && !self.client.json
        {
            job.json = serde_json::Value::Null;
            if let Some(result) = &mut job.value.result {
                // Whoever has named the results of a job does not miss its other files.
                if result.files.as_ref().is_some_and(|files| !files.is_empty()) {
                    result.left_behind.clear();
                }
                (result.output, result.output_base64, result.files) = (None, None, None);
            }
        }
        for place in places {
            match &ended {
                JobOrBatch::Batch(batch) => {
                    self.unread.push((place, Unread::NamedBatch(Box::new(batch.value.clone()))))
                }
                JobOrBatch::Job(job) => self.add_job(place, id, job),
            }
            if self.client.json || self.are_named || self.places.len() == 1 {
                self.kept.insert(place, ended.clone());
            }
        }
    }

    fn add_job(&mut self, place: usize, id: JobId, job: &Job) {
        self.tally.with_failures.extend(batch::batches_with_failures([job].into_iter()));
        let Some(size) = job.chunk_size().filter(|_| !self.client.json) else {
            return self.tally.add_job(place, job.clone());
        };
        self.unread_items += size;
        // The size of a named chunk is known only now.
        if self.are_named && self.all > 0 {
            self.all += size.saturating_sub(1);
        }
        let run = Run { job: job.clone(), earlier: self.earlier.remove(&id).unwrap_or_default() };
        self.unread.push((place, Unread::Chunk(Box::new(run))));
    }

    async fn read_items(&mut self) -> Result<(), Failure> {
        let (client, mut chunks) = (self.client, Vec::new());
        for (place, unread) in std::mem::take(&mut self.unread) {
            match unread {
                Unread::Chunk(run) => chunks.push((place, *run)),
                Unread::SelectedBatch(id, filter) => self.tally.add_items(client, place, id, filter).await?,
                Unread::NamedBatch(batch) => self.tally.add_batch(client, place, *batch).await?,
            }
        }
        let read = async |(place, run)| {
            Problems::read(Items::of_runs(client, vec![run])).await.map(|problems| (place, problems))
        };
        let mut chunks = stream::iter(chunks).map(read).buffered(READ_CHUNKS);
        while let Some((place, problems)) = chunks.next().await.transpose()? {
            self.tally.add_problems(place, problems);
        }
        if self.all > 0 {
            (self.all, self.unread_items) = (self.tally.total(), 0);
            self.show();
            output::print_notice("");
        }
        if self.tally.total() == 0 { Err(results::no_match()) } else { Ok(()) }
    }

    fn show(&self) {
        if self.all > 0 {
            let ended = self.all.min(self.tally.total() + self.unread_items);
            meter::redraw(&bar(ended, self.tally.unsuccessful(), self.all));
        }
    }
}

/// The answer about many jobs. Each is parsed by itself, because thousands of them would take much memory.
#[derive(serde::Deserialize)]
struct EndedJobs {
    items: Vec<Box<RawValue>>,
    unknown: Vec<String>,
}

/// Waits until some of the jobs have ended. `None` if the node is too old for this request.
async fn ended_jobs(client: &Client, open: &BTreeSet<JobId>) -> Result<Option<EndedJobs>, Failure> {
    let (path, key) = (format!("/api/v1/jobs/wait?wait={}s", WAIT_SLICE.as_secs()), client::new_key()?);
    let body = json!({"ids": open.iter().take(WAITED_JOBS).map(JobId::to_string).collect::<Vec<_>>()});
    match client.send(ApiRequest::post(&path, &key).with_wait(WAIT_SLICE), Some(&body)).await {
        Err(error) if client::lacks_route(&error) || matches!(error, ApiError::BadAnswer { .. }) => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

fn bar(ended: u32, failed: u32, all: u32) -> String {
    let full = ended as usize * BAR_WIDTH / all.max(1) as usize;
    let failed = if failed > 0 { format!(", {failed} of them did not succeed") } else { String::new() };
    format!("[{}{}] {ended} of {all} have ended{failed}", "#".repeat(full), ".".repeat(BAR_WIDTH - full))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_job_that_was_run_again_counts_as_its_later_run() {
        let client = Client::new(vec!["http://127.0.0.1:1".into()], None, false).unwrap();
        // A node of 0.6.0 names the first run, and an older one the run before.
        for first_of_third in [1, 3] {
            let jobs = [(1, 1), (2, 2), (3, 1), (4, first_of_third)];
            let mut ends = Ends::new(&client);
            ends.select(&jobs.map(|(id, first)| SelectedJob {
                id: JobId(id),
                first: JobId(first),
                items: None,
            }));
            assert_eq!(ends.places, [(JobId(2), 1), (JobId(4), 0)].into());
            assert_eq!(ends.earlier[&JobId(4)], [JobId(3).to_string(), JobId(1).to_string()]);
        }
    }

    #[test]
    fn a_bar_grows_with_what_has_ended() {
        assert_eq!(bar(1, 0, 2), "[###############...............] 1 of 2 have ended");
        assert!(bar(7, 2, 7).ends_with("7 of 7 have ended, 2 of them did not succeed"));
    }
}
