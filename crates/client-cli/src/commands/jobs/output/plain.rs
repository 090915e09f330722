//! `output` without `--csv` and `--files`: prints the output of jobs and items, one after another.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::{Item, ItemOutput, Job, WarningCounts};
use protocol::{JobId, WarningCode};
use text::counted;

use crate::requests::client::Client;
use crate::results::ends::{self, print_failure};
use crate::results::items::{Items, Retries};
use crate::results::{follow, no_match};
use crate::selection::filter::Filter;
use crate::selection::lookup::parse_id;
use crate::selection::runs::Run;
use crate::selection::{Part, Selection, chunks};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// How long the result of a job may take after the end of its output.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// What is printed of each job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Streams {
    pub(super) is_stderr: bool,
    pub(super) follows: bool,
    pub(super) attempt: Option<u32>,
    pub(super) tail: Option<usize>,
}

/// Prints the output of the selected jobs. With `follows`, also of those that the run of a pipeline gets meanwhile.
pub(super) async fn print(client: &Client, selection: &Selection, streams: Streams) -> Outcome {
    let mut printer = Printer { client, streams, are_named: true, printed: Printed::default() };
    for part in &selection.parts {
        let filter = match part {
            Part::Filter(filter) => Filter::clone(filter),
            Part::Id(id) => match chunks::listed(client, *id).await? {
                None if is_batch(client, *id).await => Filter::of_batch(*id),
                listed => {
                    printer
                        .named(listed.unwrap_or_else(|| Job { id: id.to_string(), ..Job::default() }))
                        .await?;
                    continue;
                }
            },
        };
        printer.printed.finish(false);
        print_matching(client, &filter, streams).await?;
    }
    printer.printed.finish(false);
    Ok(Exit::Ok)
}

/// Jobs outlast the record of their batch. The request for the output reports unknown ids and failures.
async fn is_batch(client: &Client, id: JobId) -> bool {
    client.batch(id).await.is_ok() || Filter::of_batch(id).has_job(client).await.unwrap_or(false)
}

async fn print_matching(client: &Client, filter: &Filter, streams: Streams) -> Result<(), Failure> {
    let mut printer = Printer { client, streams, are_named: false, printed: Printed::default() };
    let mut seen = BTreeSet::new();
    // The output of a job of its own is read from that job, so pages have none until a chunk comes.
    let mut output = if filter.batch_id().is_some() { ItemOutput::None } else { ItemOutput::Whole };
    'listing: loop {
        let size = if streams.follows { filter.pipeline_size(client).await? } else { None };
        let mut items = Items::matching(client, filter, Retries::MergedInBatches).await?;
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
            } else if seen.insert(item.job.id.clone()) {
                printer.job(&item.job).await?;
                if size.is_some() && filter.pipeline_size(client).await? != size {
                    continue 'listing;
                }
            }
        }
        break;
    }
    let looks_at_failures = streams.is_stderr || streams.attempt.is_some() || filter.is_by_result();
    printer.printed.finish(!streams.follows && !looks_at_failures);
    Ok(())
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

    /// Prints the warnings, and begins anew.
    fn finish(&mut self, warns_of_gaps: bool) {
        let printed = std::mem::take(self);
        for (chunk, items) in &printed.open_chunks {
            let text =
                format!("no output yet of {} of chunk {chunk}; --follow waits", counted(*items, "item"));
            warnings::warn(WarningCode::ResultMissing, text);
        }
        if warns_of_gaps {
            printed.warn_of_gaps();
        }
        warnings::print(&printed.warnings.finish());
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
    async fn named(&mut self, job: Job) -> Result<(), Failure> {
        if job.chunk_size().is_none() {
            return self.job(&job).await;
        }
        let mut items = Items::of_runs(self.client, vec![Run { job, earlier: Vec::new() }]);
        (items.output, items.follow) = (ItemOutput::Whole, self.streams.follows);
        while let Some(item) = items.next().await? {
            self.item_of_chunk(item)?;
        }
        Ok(())
    }

    async fn job(&mut self, listed: &Job) -> Result<(), Failure> {
        let Streams { is_stderr, follows, attempt, tail } = self.streams;
        let job = parse_id(&listed.id)?;
        if follows && !is_stderr && attempt.is_none() {
            follow::both_streams(self.client, job, tail).await?;
        } else {
            follow::Stream { job, is_stderr, attempt, follows, tail }
                .print(self.client, output::bytes)
                .await?;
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
        let Streams { is_stderr, follows, attempt, tail } = self.streams;
        if attempt.is_some() {
            return Err(Failure::usage("--attempt: a chunk keeps only the last attempt of each item"));
        }
        let Some(result) = &item.job.result else {
            *self.printed.open_chunks.entry(item.job.id).or_default() += 1;
            return Ok(());
        };
        if result.truncated && !is_stderr && tail.is_none() {
            output::print_notice(&format!(
                "the middle of {} bytes of output is missing",
                result.output_bytes
            ));
        }
        let unreadable = |cause| Failure::error(format!("reading the output: {cause}"));
        let (stdout, stderr) = (result.bytes().map_err(unreadable)?, item.stderr().map_err(unreadable)?);
        let [stdout, stderr] =
            [&stdout, &stderr].map(|all| tail.map_or(&all[..], |lines| follow::last_lines(all, lines)));
        output::bytes(if is_stderr { stderr } else { stdout })?;
        self.printed.count(&item.job);
        if follows && !is_stderr {
            output::error_bytes(stderr)?;
        }
        if follows {
            print_failure(&item.job, &format!("job {}", item.name()));
            self.printed.warnings.add(item.job.warnings);
        }
        Ok(())
    }
}
