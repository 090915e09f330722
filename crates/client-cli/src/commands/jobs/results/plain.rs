//! `output` without `--csv` and `--files`: prints the output of jobs and items, one after another.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::{Item, ItemOutput, Job, WarningCounts};
use protocol::WarningCode;
use text::counted;

use crate::requests::client::Client;
use crate::results::ends::{self, print_failure};
use crate::results::items::Items;
use crate::results::{follow, no_match};
use crate::selection::lookup::parse_id;
use crate::selection::runs::{Run, all_jobs, merge_retries};
use crate::selection::{SomeJobs, chunks};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// How long the result of a job may take after the end of its output.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// What is printed of each job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams {
    pub(crate) is_stderr: bool,
    pub(crate) follows: bool,
    pub(crate) attempt: Option<u32>,
}

/// Prints the output of the selected jobs. With `follows`, also of those that the run of a pipeline gets meanwhile.
pub(crate) async fn print(client: &Client, selection: &SomeJobs, streams: Streams) -> Outcome {
    for part in selection.parts(client).await? {
        for part in part.split_at_batches(client).await {
            print_part(client, &part, streams).await?;
        }
    }
    Ok(Exit::Ok)
}

async fn print_part(client: &Client, selection: &SomeJobs, streams: Streams) -> Result<(), Failure> {
    let jobs = selection.pinned(client).await?;
    let mut printer = Printer { client, streams, are_named: jobs.are_named(), printed: Printed::default() };
    let mut seen = BTreeSet::new();
    // The output of a job of its own is read from that job, so pages have none until a chunk comes.
    let mut output = if jobs.filters.batch_id().is_some() { ItemOutput::None } else { ItemOutput::Whole };
    'listing: loop {
        let size = if streams.follows { jobs.filters.pipeline_size(client).await? } else { None };
        let mut items = selected(client, &jobs).await?;
        (items.output, items.follow) = (output, streams.follows);
        if items.look_ahead(1).await? == 0 && seen.is_empty() {
            return Err(no_match());
        }
        while let Some(item) = items.next().await? {
            if item.in_chunk && output == ItemOutput::None {
                output = ItemOutput::Whole;
                continue 'listing;
            } else if item.in_chunk {
                printer.item_of_chunk(item)?;
            } else if seen.insert(item.job.id.clone()) || jobs.are_named() {
                printer.job(&item.job).await?;
                if size.is_some() && jobs.filters.pipeline_size(client).await? != size {
                    continue 'listing;
                }
            }
        }
        break;
    }
    for (chunk, items) in &printer.printed.open_chunks {
        let text = format!("no output yet of {} of chunk {chunk}; --follow waits", counted(*items, "item"));
        warnings::warn(WarningCode::ResultMissing, text);
    }
    let looks_at_failures =
        streams.is_stderr || streams.attempt.is_some() || selection.filters.is_by_result();
    if !streams.follows && !looks_at_failures && !selection.are_named() {
        printer.printed.warn_of_gaps();
    }
    warnings::print(&printer.printed.warnings.finish());
    Ok(())
}

/// The items in the given order, or for filters the oldest first. In a batch, a retry takes the place of its first run.
async fn selected<'a>(client: &'a Client, jobs: &SomeJobs) -> Result<Items<'a>, Failure> {
    if let Some(items) = Items::in_batch(client, &jobs.filters).await? {
        return Ok(items);
    }
    let alone = |job: Job| Run { job, earlier: Vec::new() };
    let mut runs = Vec::new();
    if jobs.are_named() {
        for id in jobs.job_ids(client).await? {
            let chunk = chunks::find(client, id).await?;
            runs.push(alone(chunk.unwrap_or_else(|| Job { id: id.to_string(), ..Job::default() })));
        }
    } else {
        let found = all_jobs(client, &jobs.filters).await?;
        if found.iter().any(|job| job.batch.is_some() && job.retry_of.is_some()) {
            runs = merge_retries(client, found).await?;
        } else {
            runs.extend(found.into_iter().rev().map(alone));
        }
        jobs.filters.check_chunks(client, &runs).await?;
    }
    Ok(Items::of_runs(client, runs))
}

/// The warnings of the printed jobs and items, and the counts of those that belong to a batch.
#[derive(Default)]
struct Printed {
    warnings: WarningCounts,
    all: u64,
    open: u64,
    unsuccessful: u64,
    /// The chunks that have not ended, each with the number of its items.
    open_chunks: BTreeMap<String, u64>,
}

impl Printed {
    fn count(&mut self, job: &Job) {
        if job.batch.is_none() {
            return;
        }
        self.all += 1;
        if !job.has_ended() {
            self.open += 1;
        } else if !job.has_succeeded() {
            self.unsuccessful += 1;
        }
    }

    /// Nothing in the joined output shows that a part of it is missing.
    fn warn_of_gaps(&self) {
        if self.all < 2 {
            return;
        }
        if self.open > 0 {
            let text = format!("no result yet of {}; --follow waits", counted(self.open, "job"));
            warnings::warn(WarningCode::ResultMissing, text);
        }
        if self.unsuccessful > 0 {
            let text = format!(
                "{} of {} did not succeed, so the output may be incomplete; --state succeeded leaves them out",
                self.unsuccessful, self.all
            );
            warnings::warn(WarningCode::FailedResults, text);
        }
    }
}

struct Printer<'a> {
    client: &'a Client,
    streams: Streams,
    are_named: bool,
    printed: Printed,
}

impl Printer<'_> {
    async fn job(&mut self, listed: &Job) -> Result<(), Failure> {
        let Streams { is_stderr, follows, attempt } = self.streams;
        let job = parse_id(&listed.id)?;
        if follows && !is_stderr && attempt.is_none() {
            follow::both_streams(self.client, job).await?;
        } else {
            follow::Stream { job, is_stderr, attempt, follows }.print(self.client, output::bytes).await?;
        }
        self.printed.count(listed);
        // The output is printed, so a node that fails now is no error.
        if follows
            && attempt.is_none()
            && let Ok(Some(ended)) = self.client.api.wait_for_end(job, Some(END_TIMEOUT)).await
            && ended.has_ended()
        {
            print_failure(&ended, &format!("job {job}"));
            if self.are_named
                && let Some(advice) = ends::retry_advice(self.client, &ended, "output --follow").await
            {
                output::print_notice(&advice);
            }
            self.printed.warnings.add(ended.warnings.iter().cloned());
        }
        Ok(())
    }

    fn item_of_chunk(&mut self, item: Item) -> Result<(), Failure> {
        let Streams { is_stderr, follows, attempt } = self.streams;
        if attempt.is_some() {
            return Err(Failure::usage("--attempt: a chunk keeps only the last attempt of each item"));
        }
        let Some(result) = &item.job.result else {
            *self.printed.open_chunks.entry(item.job.id).or_default() += 1;
            return Ok(());
        };
        if result.truncated && !is_stderr {
            output::print_notice(&format!(
                "the middle of {} bytes of output is missing",
                result.output_bytes
            ));
        }
        let unreadable = |cause| Failure::error(format!("reading the output: {cause}"));
        let (stdout, stderr) = (result.bytes().map_err(unreadable)?, item.stderr().map_err(unreadable)?);
        output::bytes(if is_stderr { &stderr } else { &stdout })?;
        self.printed.count(&item.job);
        if follows && !is_stderr {
            output::error_bytes(&stderr)?;
        }
        if follows {
            print_failure(&item.job, &format!("job {}", item.name()));
            self.printed.warnings.add(item.job.warnings);
        }
        Ok(())
    }
}
