//! Turns the runs of a chunk into items. A retry repeats only some items, so each item comes from the newest run that has it.

use std::collections::BTreeMap;
use std::time::Duration;

use chunk::{FIRST_LINE, ItemEnd, JobEnd, LABEL, OVERFLOW, Plan, RESULTS, Record, item_folder};
use jiff::Timestamp;
use protocol::{Cause, FailureReason, JobSpec, WarningCode};

use super::{Item, last_line};
use crate::{Attempt, Job, Outcome, ResultFile, command_of, text_or_base64};

/// Longest output that [`ItemOutput::Short`] includes, as in lists of jobs.
const SHORT_OUTPUT_BYTES: usize = 4 << 10;
/// The beginning of a script, in which its command is looked for. A copy of all of it for each item would be slow.
const SCRIPT_HEAD_BYTES: usize = 4 << 10;

/// How much of what items have printed is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemOutput {
    None,
    Short,
    Whole,
}

impl ItemOutput {
    pub const ALL: [Self; 3] = [Self::None, Self::Short, Self::Whole];

    /// The value of the parameter `output`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Short => "short",
            Self::Whole => "whole",
        }
    }
}

/// The number of items, if a job with these labels and this beginning of its payload is a chunk.
#[must_use]
pub fn chunk_size(labels: &BTreeMap<String, String>, payload: &[u8]) -> Option<u32> {
    labels.get(LABEL).filter(|_| payload.starts_with(FIRST_LINE.as_bytes()))?.parse().ok()
}

impl Job {
    /// The number of items, if the job is a chunk.
    #[must_use]
    pub fn chunk_size(&self) -> Option<u32> {
        chunk_size(&self.labels, self.payload_excerpt.as_ref()?.as_bytes())
    }

    fn result_file(&self, name: &str) -> Option<&ResultFile> {
        self.result.as_ref()?.files.as_ref()?.iter().find(|file| file.name == name)
    }
}

/// The items of one chunk, from all its runs.
#[derive(Debug, Default)]
pub struct ChunkItems {
    /// Newest first.
    runs: Vec<Run>,
    by_number: BTreeMap<u32, Source>,
}

#[derive(Debug)]
struct Run {
    /// Without its output.
    job: Job,
    plan: Plan,
    /// The item that shows the warnings of the job.
    first: u32,
}

/// Where an item comes from.
#[derive(Debug)]
struct Source {
    run: usize,
    /// Its place in the plan of that run.
    index: usize,
    record: Option<Record>,
}

impl ChunkItems {
    /// Adds a run that is older than all that were added. `job` has all of its result, if it has ended.
    ///
    /// # Errors
    /// Says what is wrong with the job's payload or output.
    pub fn add_earlier(&mut self, mut job: Job, payload: &[u8]) -> Result<(), String> {
        let plan = Plan::parse(payload).ok_or("its payload is invalid")?;
        let end = JobEnd {
            has_succeeded: job.has_succeeded(),
            has_overflow: job.result_file(OVERFLOW).is_some(),
            has_results: job.result_file(RESULTS).is_some(),
        };
        let output = job.output().map_err(|cause| cause.to_string())?;
        let mut records = Record::of_job(&plan, &output, end);
        let (run, mut first) = (self.runs.len(), u32::MAX);
        for (index, item) in plan.items.iter().enumerate() {
            let mut record = records.remove(&item.number);
            // As a job, an item that waits for its retry would have been cancelled.
            if let Some(open) = record.as_mut().filter(|record| record.is_open && job.state == "cancelled") {
                open.end = ItemEnd::Stopped;
            }
            if job.has_succeeded() && record.as_ref().is_none_or(|record| record.end != ItemEnd::Succeeded) {
                return Err(format!("its output lacks the result of item {}", item.number));
            }
            self.by_number.entry(item.number).or_insert_with(|| {
                first = first.min(item.number);
                Source { run, index, record }
            });
        }
        if let Some(result) = &mut job.result {
            (result.output, result.output_base64) = (None, None);
        }
        if first != u32::MAX {
            self.runs.push(Run { job, plan, first });
        }
        Ok(())
    }

    /// The numbers of the items from this one on, each with its state.
    pub fn states(&self, from: u32) -> impl Iterator<Item = (u32, &str)> {
        self.by_number.range(from..).map(|(number, source)| (*number, self.state(source)))
    }

    fn state(&self, source: &Source) -> &str {
        match source.record.as_ref().map(|record| record.end) {
            Some(ItemEnd::Succeeded) => "succeeded",
            Some(ItemEnd::Failed) => "failed",
            Some(ItemEnd::Stopped) | None => &self.runs[source.run].job.state,
        }
    }

    /// The job and the file with the record of an item, if the job's output had no room for it and it is needed.
    #[must_use]
    pub fn overflow_of(&self, number: u32, output: ItemOutput) -> Option<(&Job, &ResultFile)> {
        let source = self.by_number.get(&number)?;
        let record = source.record.as_ref().filter(|record| record.is_moved)?;
        let job = &self.runs[source.run].job;
        let is_needed = output != ItemOutput::None || record.end != ItemEnd::Succeeded;
        Some((job, job.result_file(OVERFLOW).filter(|_| is_needed)?))
    }

    /// What an item has printed, unless its record is in the file that [`Self::overflow_of`] names.
    #[must_use]
    pub fn printed(&self, number: u32) -> &[u8] {
        let record = self.by_number.get(&number).and_then(|source| source.record.as_ref());
        record.map_or(&[], |record| &record.stdout)
    }

    /// The output that one job with all these items would have.
    #[must_use]
    pub fn joined_output(&self) -> Vec<u8> {
        let records = self.by_number.values().filter_map(|source| source.record.as_ref());
        records.flat_map(Record::to_bytes).collect()
    }

    /// The item with this number. `moved` is its record from the file that [`Self::overflow_of`] names.
    #[must_use]
    pub fn item(&self, number: u32, moved: Option<Record>, output: ItemOutput) -> Option<Item> {
        let source = self.by_number.get(&number)?;
        let run = &self.runs[source.run];
        let job = Job { state: self.state(source).to_string(), ..planned_job(run, source.index) };
        let mut item = Item { number, in_chunk: true, job, ..Item::default() };
        if let Some(record) = moved.as_ref().or(source.record.as_ref()) {
            add_record(&mut item, &run.job, record);
            if !record.is_moved {
                add_output(&mut item, record, output);
                if record.end == ItemEnd::Failed && output != ItemOutput::None {
                    item.job.cause = Some(cause(record, &run.plan.items[source.index].args));
                }
            } else if self.overflow_of(number, output).is_some() {
                let text = "the output of this item is no longer kept";
                item.job.warnings.push(WarningCode::ResultMissing.with(text).into());
            }
        } else {
            item.job
                .attempts
                .extend(run.job.attempts.last().filter(|last| last.finished_at.is_none()).cloned());
        }
        if source.record.as_ref().is_none_or(|record| record.end == ItemEnd::Stopped) {
            add_end_of_chunk(&mut item.job, &run.job);
        }
        if number == run.first {
            item.job.warnings.extend(run.job.warnings.iter().cloned());
        }
        Some(item)
    }
}

fn planned_job(run: &Run, index: usize) -> Job {
    let (chunk, item) = (&run.job, &run.plan.items[index]);
    let script = run.plan.script_of(item);
    let spec = JobSpec {
        payload: script.as_bytes()[..script.len().min(SCRIPT_HEAD_BYTES)].to_vec().into(),
        args: item.args.clone(),
        ..protocol::submit::defaults("sh")
    };
    let mut labels = chunk.labels.clone();
    labels.remove(LABEL);
    labels.extend(item.labels.clone());
    Job {
        id: chunk.id.clone(),
        class: chunk.class.clone(),
        priority: chunk.priority,
        labels,
        submitter: chunk.submitter.clone(),
        batch: chunk.batch.clone(),
        retry_of: chunk.retry_of.clone(),
        first_run: chunk.first_run.clone(),
        command: command_of(&spec),
        workdir: chunk.workdir.clone(),
        submitted_at: chunk.submitted_at.clone(),
        ..Job::default()
    }
}

fn add_record(item: &mut Item, chunk: &Job, record: &Record) {
    let job = &mut item.job;
    job.reason = record.reason.map(|reason| reason.name().to_string());
    job.text.clone_from(&record.error);
    job.warnings = record.warnings.iter().cloned().map(Into::into).collect();
    job.result = Some(Outcome {
        truncated: record.truncated_from.is_some(),
        output_bytes: record.truncated_from.unwrap_or(record.stdout.len() as u64),
        exit_code: match record.end {
            ItemEnd::Succeeded => Some(0),
            ItemEnd::Failed => record.exit_code,
            ItemEnd::Stopped => None,
        },
        error: record.error.clone(),
        left_behind: record.left_behind.clone(),
        ..Outcome::default()
    });
    // Without a number, it is the first attempt, or the last one in a cluster whose items cannot move.
    let has_moved = chunk.attempts.iter().rev().skip(1).any(|attempt| attempt.state == "failed");
    let number = record.attempt.or(has_moved.then_some(1));
    let attempt =
        chunk.attempts.iter().rev().find(|attempt| number.is_none_or(|number| number == attempt.number));
    if let Some(attempt) = attempt.filter(|_| !record.is_moved) {
        let attempt = own_attempt(attempt, job, record.ms);
        job.started_at = Some(attempt.started_at.clone());
        job.finished_at.clone_from(&attempt.finished_at);
        job.attempts.push(attempt);
    }
    item.files_in = record.has_files.then(|| format!("{RESULTS}/{}", item_folder(record.number)));
    item.folders.clone_from(&record.folders);
}

/// The attempt of a chunk with the end and the duration of one item. A record does not say when the item began.
fn own_attempt(of_chunk: &Attempt, item: &Job, ms: u64) -> Attempt {
    let began = of_chunk.started_at.parse::<Timestamp>();
    let ended = began.and_then(|began| began.checked_add(Duration::from_millis(ms)));
    Attempt {
        number: of_chunk.number,
        node: of_chunk.node.clone(),
        term: of_chunk.term,
        state: item.state.clone(),
        reason: item.reason.clone(),
        exit_code: item.result.as_ref().and_then(|result| result.exit_code),
        started_at: of_chunk.started_at.clone(),
        finished_at: ended.ok().map(|time| format!("{time:.3}")),
        ..Attempt::default()
    }
}

fn add_output(item: &mut Item, record: &Record, output: ItemOutput) {
    let Some(result) = item.job.result.as_mut().filter(|_| output != ItemOutput::None) else { return };
    if record.end == ItemEnd::Failed && !record.stderr.is_empty() {
        result.stderr_tail = Some(last_line(&record.stderr));
    }
    if output == ItemOutput::Short && record.stdout.len() > SHORT_OUTPUT_BYTES {
        item.last_line = Some(last_line(&record.stdout));
        return;
    }
    let (text, base64) = text_or_base64(record.stdout.clone());
    (result.output, result.output_base64) = (Some(text), Some(base64));
    if output == ItemOutput::Whole && !record.stderr.is_empty() {
        (item.stderr, item.stderr_base64) = text_or_base64(record.stderr.clone());
    }
}

fn cause(record: &Record, args: &[String]) -> crate::Cause {
    let reason = record.reason.unwrap_or(FailureReason::Exit);
    let result = protocol::Outcome {
        output: record.stdout.clone().into(),
        stderr: record.stderr.clone().into(),
        exit_code: record.exit_code,
        ..protocol::Outcome::failure(reason, record.error.clone().unwrap_or_default())
    };
    (&Cause::of_item(reason, &result, args)).into()
}

/// An item without an end of its own waits, runs or has ended with its chunk.
fn add_end_of_chunk(item: &mut Job, chunk: &Job) {
    item.reason.clone_from(&chunk.reason);
    item.text.clone_from(&chunk.text);
    item.not_before.clone_from(&chunk.not_before);
    item.held = chunk.held;
    let Some(of_chunk) = &chunk.result else { return };
    item.result.get_or_insert_default().error = match of_chunk.error.clone() {
        Some(error) if !chunk.attempts.is_empty() => Some(format!("its chunk ended first: {error}")),
        Some(error) => Some(error),
        None => Some(format!("its chunk was {} just as it ended", chunk.state)),
    };
}
