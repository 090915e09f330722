//! Reads the items of a batch one after another, for every view of them. One chunk is in memory at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use api_types::{ChunkItems, Item, ItemFilter, ItemOutput, VALUES_FILE_BYTES, ValueSource};
use axum::http::{HeaderMap, HeaderValue};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node::json::{self, JobDetail};
use node_services::batch_items::{self, Items};
use node_services::problem;
use node_services::retry::{LateResults, wait_for_late_results};
use protocol::{BatchRecord, Job, JobId, JobState};
use tokio::time::Instant;

use super::overflow::OverflowReader;
use crate::context::ApiContext;
use crate::files::single::{FileHeads, result_heads};
use crate::limits::LATE_RESULT_TIMEOUT;

/// What is read.
#[derive(Clone, Debug)]
pub(crate) struct ItemQuery {
    pub(crate) filter: ItemFilter,
    pub(crate) output: ItemOutput,
    /// `None` if no values are wanted.
    pub(crate) values: Option<ValueSource>,
    /// A chunk is one item, with the records of all its runs as its output.
    pub(crate) keeps_chunks: bool,
    /// The result of a chunk that was just cancelled is not awaited.
    pub(crate) is_stale: bool,
    /// A download cannot show that such a result is still to come, so it is refused.
    pub(crate) is_download: bool,
}

impl ItemQuery {
    /// All items, for a download.
    pub(crate) fn download(output: ItemOutput) -> Self {
        Self {
            filter: ItemFilter::default(),
            output,
            values: None,
            keeps_chunks: false,
            is_stale: false,
            is_download: true,
        }
    }

    /// All items as they are now, with their values.
    pub(crate) fn table(source: ValueSource) -> Self {
        Self { values: Some(source), is_stale: true, is_download: false, ..Self::download(ItemOutput::Short) }
    }
}

/// The place of the next item. The first run names a job, because retries and new jobs of a pipeline leave that as it is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    first_run: JobId,
    number: u32,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.first_run, self.number)
    }
}

impl FromStr for Cursor {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        let parse = |(job, number): (&str, &str)| {
            Some(Self { first_run: job.parse().ok()?, number: number.parse().ok()? })
        };
        let cursor = text.split_once('.').and_then(parse);
        cursor.ok_or_else(|| Problem::invalid("after", "must be the `next` of an earlier page"))
    }
}

/// What one look has found.
pub(crate) enum Step {
    Item(Box<Item>),
    /// One item or job that does not match.
    Skipped,
    End,
}

pub(crate) struct ItemReader {
    context: ApiContext,
    view: NodeView,
    query: ItemQuery,
    /// The newest run of each job.
    jobs: Vec<batch_items::Item>,
    missing: u32,
    /// The next item is in this job, and has at least this number if that is a chunk.
    position: usize,
    number: u32,
    /// The items of that job, once they are read.
    chunk: Option<ChunkItems>,
    /// The files with their values, once they are read.
    chunk_files: Option<FileHeads>,
    overflow: OverflowReader,
}

impl ItemReader {
    pub(crate) async fn open(
        context: ApiContext,
        view: NodeView,
        record: &BatchRecord,
        query: ItemQuery,
    ) -> Result<Self, Problem> {
        let jobs = Items::read(&context, &view, record).await?.all;
        Self::of_jobs(context, view, record, jobs, query).await
    }

    /// The same for a batch whose jobs are listed already.
    pub(crate) async fn of_jobs(
        context: ApiContext,
        mut view: NodeView,
        record: &BatchRecord,
        jobs: Vec<batch_items::Item>,
        query: ItemQuery,
    ) -> Result<Self, Problem> {
        if !query.is_stale {
            let chunks: Vec<JobId> =
                jobs.iter().filter(|job| job.chunk.is_some()).map(|job| job.id).collect();
            let late = with_late_results(&context, view, &chunks).await?;
            view = if query.is_download { late.or_refuse()? } else { late.view };
        }
        let total = record.counts.items() + u32::from(record.final_job.is_some());
        let partial = jobs.iter().filter(|job| job.chunk.is_some() && !job.runs.contains(&job.first)).count();
        Ok(Self {
            missing: total.saturating_sub(jobs.len() as u32) + partial as u32,
            context,
            view,
            query,
            jobs,
            position: 0,
            number: 0,
            chunk: None,
            chunk_files: None,
            overflow: OverflowReader::default(),
        })
    }

    /// The jobs of the batch of which this node lacks a run with results.
    pub(crate) fn missing(&self) -> u32 {
        self.missing
    }

    /// Marks a download that lacks such jobs, as lists of jobs are marked.
    pub(crate) fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if self.missing > 0 {
            headers.insert("x-understudy-history", HeaderValue::from_static("incomplete"));
        }
        headers
    }

    /// Begins again, with this much of the output.
    pub(crate) fn rewind(&mut self, output: ItemOutput) {
        self.query.output = output;
        self.go_to(0);
    }

    /// Continues with the job at this place.
    pub(crate) fn go_to(&mut self, position: usize) {
        (self.position, self.number, self.chunk) = (position, 0, None);
        self.chunk_files = None;
    }

    /// `None` at the end.
    pub(crate) fn cursor(&self) -> Option<Cursor> {
        Some(Cursor { first_run: self.jobs.get(self.position)?.first, number: self.number })
    }

    pub(crate) fn seek(&mut self, cursor: Cursor) -> Result<(), Problem> {
        let Some(position) = self.jobs.iter().position(|job| job.first == cursor.first_run) else {
            let detail = "the job at which this page begins is past its retention, or is not of this batch";
            return Err(Problem::new(ProblemKind::Forgotten, detail));
        };
        self.go_to(position);
        self.number = cursor.number;
        Ok(())
    }

    /// Leaves out so many matching items.
    pub(crate) async fn skip(&mut self, mut items: u64) -> Result<(), Problem> {
        let output = std::mem::replace(&mut self.query.output, ItemOutput::None);
        while let Some(job) = self.jobs.get(self.position).filter(|_| items > 0) {
            let size = u64::from(job.chunk.map_or(1, |sizes| sizes.first));
            if self.query.filter.is_empty() && self.number == 0 && size <= items {
                items -= size;
                self.go_to(self.position + 1);
            } else if let Step::Item(_) = self.step().await? {
                items -= 1;
            }
        }
        self.query.output = output;
        Ok(())
    }

    /// All items by state. Only chunks that have failed or were cancelled are read.
    pub(crate) async fn counts(&self) -> Result<BTreeMap<String, u32>, Problem> {
        let mut counts = BTreeMap::from(JobState::ALL.map(|state| (state.name().to_string(), 0)));
        let mut add = |state: &str, items: u32| *counts.entry(state.to_string()).or_default() += items;
        for position in 0..self.jobs.len() {
            let job = &self.jobs[position];
            match (job.chunk, job.state) {
                (None, state) => add(state.name(), 1),
                (Some(_), JobState::Failed | JobState::Cancelled) => {
                    self.read_chunk(position).await?.states(0).for_each(|(_, state)| add(state, 1));
                }
                (Some(sizes), state) => {
                    // A retry leaves out only items that have succeeded.
                    add(JobState::Succeeded.name(), sizes.first.saturating_sub(sizes.newest));
                    add(state.name(), sizes.newest);
                }
            }
        }
        Ok(counts)
    }

    /// Waits if the next item is in a chunk that has not ended. Returns false if the time is over first.
    pub(crate) async fn wait_for_chunk(&mut self, until: Instant) -> Result<bool, Problem> {
        let Some(job) = self.jobs.get(self.position).filter(|job| job.chunk.is_some()) else {
            return Ok(true);
        };
        let is_open = |view: &NodeView| view.ledger.state(job.id).is_some_and(|state| !state.is_terminal());
        if is_open(&self.view) {
            if until > Instant::now() {
                self.context.wait_for_end(job.id, until - Instant::now()).await;
            }
            self.view = self.context.view().await?;
        }
        // It may have been cancelled since the batch was read.
        if !job.state.is_terminal() && self.chunk.is_none() {
            self.view = with_late_results(&self.context, self.view.clone(), &[job.id]).await?.view;
        }
        Ok(!is_open(&self.view))
    }

    /// The next matching item.
    pub(crate) async fn next(&mut self) -> Result<Option<Item>, Problem> {
        loop {
            match self.step().await? {
                Step::Item(item) => return Ok(Some(*item)),
                Step::Skipped => {}
                Step::End => return Ok(None),
            }
        }
    }

    /// The next matching item, if it belongs to the job at this place.
    pub(crate) async fn next_in(&mut self, position: usize) -> Result<Option<Item>, Problem> {
        while self.position == position && position < self.jobs.len() {
            if let Step::Item(item) = self.step().await? {
                return Ok(Some(*item));
            }
        }
        Ok(None)
    }

    /// Looks at the next item.
    pub(crate) async fn step(&mut self) -> Result<Step, Problem> {
        // Jobs of the ledger come without a wait, which would keep other requests from this thread.
        tokio::task::coop::consume_budget().await;
        let Some(job) = self.jobs.get(self.position) else { return Ok(Step::End) };
        let item = if job.chunk.is_some() && !self.query.keeps_chunks {
            self.item_of_chunk().await?
        } else {
            let item = self.item_of_job().await?;
            self.go_to(self.position + 1);
            item
        };
        let item = item.filter(|item| self.query.filter.matches(&item.job));
        Ok(item.map_or(Step::Skipped, |item| Step::Item(Box::new(item))))
    }

    async fn item_of_job(&self) -> Result<Option<Item>, Problem> {
        let (listed, filter) = (&self.jobs[self.position], &self.query.filter);
        let is_fine = listed.state == JobState::Succeeded && listed.warnings.is_empty();
        if !filter.allows_state(listed.state.name()) || (filter.only_problems && is_fine) {
            return Ok(None);
        }
        let job = self.job(listed.id).await?;
        let detail = match self.query.output {
            ItemOutput::None => JobDetail::Event,
            ItemOutput::Short => JobDetail::Listed,
            ItemOutput::Whole => JobDetail::Whole,
        };
        let mut item = Item::of_job(self.shown(&job, listed.first, detail), self.position as u32 + 1);
        let has_earlier_items = listed.chunk.is_some() && listed.runs.len() > 1;
        match (item.job.result.as_mut(), detail) {
            (Some(result), JobDetail::Listed) if result.output.is_none() => {
                item.last_line = job.result.as_ref().map(|result| api_types::last_line(&result.output));
            }
            (Some(result), JobDetail::Whole) if has_earlier_items => {
                let output = self.read_chunk(self.position).await?.joined_output();
                let (text, base64) = api_types::text_or_base64(output);
                (result.output, result.output_base64) = (Some(text), Some(base64));
            }
            _ => {}
        }
        if let Some(source) = self.query.values.as_ref().filter(|_| item.job.has_ended()) {
            let files = self.value_files(&job, source.path_of(&item).into_iter().collect()).await?;
            let printed = job.result.as_ref().map_or(&[][..], |result| &result.output);
            item.values = Some(source.values(&item, printed, files.values().next().map(Vec::as_slice)));
        }
        Ok(Some(item))
    }

    async fn value_files(&self, job: &Job, paths: BTreeSet<String>) -> Result<FileHeads, Problem> {
        result_heads(&self.context, &self.view, job, paths, VALUES_FILE_BYTES + 1).await
    }

    /// The items of a run have their files in one archive, which is read once for all.
    async fn value_files_of_chunk(
        &self,
        chunk: &ChunkItems,
        source: &ValueSource,
    ) -> Result<FileHeads, Problem> {
        let mut paths: BTreeMap<JobId, BTreeSet<String>> = BTreeMap::new();
        for (number, _) in chunk.states(self.number) {
            let Some(item) = chunk.item(number, None, ItemOutput::None) else { continue };
            if let (Ok(run), Some(path)) = (item.job.id.parse(), source.path_of(&item)) {
                paths.entry(run).or_default().insert(path);
            }
        }
        let mut files = FileHeads::new();
        for (run, paths) in paths {
            let job = self.job(run).await?;
            files.extend(self.value_files(&job, paths).await?);
        }
        Ok(files)
    }

    async fn item_of_chunk(&mut self) -> Result<Option<Item>, Problem> {
        let chunk = match self.chunk.take() {
            Some(chunk) => chunk,
            None => self.read_chunk(self.position).await?,
        };
        let ItemQuery { filter, output, values, .. } = &self.query;
        let Some((number, _)) = chunk.states(self.number).find(|(_, state)| filter.allows_state(state))
        else {
            self.go_to(self.position + 1);
            return Ok(None);
        };
        if let (Some(source @ ValueSource::File(_)), None) = (values, &self.chunk_files) {
            self.chunk_files = Some(self.value_files_of_chunk(&chunk, source).await?);
        }
        let needed = if *values == Some(ValueSource::Output) { ItemOutput::Whole } else { *output };
        let mut moved = None;
        if let Some((job, _)) = chunk.overflow_of(number, needed) {
            moved = match self.overflow.record(&self.context, &self.view, job, number).await {
                Err(problem) if problem.kind == ProblemKind::Forgotten && needed != ItemOutput::Whole => None,
                read => Some(read?),
            };
        }
        let printed = moved.as_ref().filter(|_| values.is_some()).map(|record| record.stdout.clone());
        let mut item = chunk.item(number, moved, *output);
        if let (Some(source), Some(item)) = (values, &mut item)
            && item.job.has_ended()
        {
            let file = source.path_of(item).and_then(|path| self.chunk_files.as_mut()?.remove(&path));
            let printed = printed.as_deref().unwrap_or(chunk.printed(number));
            item.values = Some(source.values(item, printed, file.as_deref()));
        }
        let next = chunk.states(number).nth(1).map(|(next, _)| next);
        match next {
            Some(next) => (self.number, self.chunk) = (next, Some(chunk)),
            None => self.go_to(self.position + 1),
        }
        Ok(item)
    }

    async fn read_chunk(&self, position: usize) -> Result<ChunkItems, Problem> {
        let (first, runs) = (self.jobs[position].first, self.jobs[position].runs.clone());
        let mut chunk = ChunkItems::default();
        for id in runs.into_iter().rev() {
            let job = self.job(id).await?;
            let shown = self.shown(&job, first, JobDetail::Whole);
            let add = move || chunk.add_earlier(shown, &job.spec.payload).map(|()| chunk);
            let added = tokio::task::spawn_blocking(add).await.unwrap_or_else(|error| Err(error.to_string()));
            chunk = added.map_err(|cause| {
                Problem::new(ProblemKind::Internal, format!("reading the chunk {id}: {cause}"))
            })?;
        }
        Ok(chunk)
    }

    /// A job of the batch, as the items have it.
    pub(crate) async fn job(&self, id: JobId) -> Result<Arc<Job>, Problem> {
        self.context.job(&self.view, id).await?.ok_or_else(|| problem::unknown_job(&self.view.ledger, id))
    }

    fn shown(&self, job: &Job, first: JobId, detail: JobDetail) -> api_types::Job {
        let first_run = (first != job.id).then(|| first.to_string());
        api_types::Job { first_run, ..json::job(job, &self.view.ledger, detail) }
    }
}

/// Waits for the results of those of the chunks that are cancelled, for about [`LATE_RESULT_TIMEOUT`].
async fn with_late_results(
    context: &ApiContext,
    mut view: NodeView,
    chunks: &[JobId],
) -> Result<LateResults, Problem> {
    let deadline = Instant::now() + LATE_RESULT_TIMEOUT;
    loop {
        let late = wait_for_late_results(context, view, chunks).await?;
        if late.missing.is_none() || Instant::now() >= deadline {
            return Ok(late);
        }
        view = late.view;
    }
}
