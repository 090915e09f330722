//! The newest job of each item of a batch, in the order of steps and of submission. The record of a batch has only counts, so its jobs are read
//! from ledger and history, and a few numbers of each are kept.

use std::collections::BTreeMap;

use http_service::Problem;
use node::NodeView;
use protocol::chunk_rounds::ItemCounts;
use protocol::{AttemptState, BatchRecord, FailureReason, Job, JobId, JobState, NodeId};
use storage::JobFilter;

use crate::NodeClient;
use crate::limits::SCAN_PAGE_JOBS;
use crate::problem;
use crate::retry::Lineage;

/// What a summary needs of a job.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "most fields are those of a job")]
pub struct Item {
    pub id: JobId,
    /// The oldest known job of the same item.
    pub first: JobId,
    /// The known jobs of the item, oldest first.
    pub runs: Vec<JobId>,
    /// `None` if the job is no chunk.
    pub chunk: Option<ChunkSizes>,
    /// The position of its step in a pipeline.
    pub step: Option<usize>,
    pub state: JobState,
    pub has_not_started: bool,
    pub finished_ms: Option<u64>,
    /// The node of the last attempt, and when that began.
    pub attempt: Option<(NodeId, u64)>,
    /// Its failed attempts.
    pub failures: Vec<Failure>,
    pub memory_peak_bytes: Option<u64>,
    pub suggested_memory_bytes: Option<u64>,
    pub warnings: Vec<api_types::Warning>,
}

/// How many items the oldest known run of a chunk has, and how many the newest.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the type describes them")]
pub struct ChunkSizes {
    pub first: u32,
    pub newest: u32,
}

/// A failed attempt.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// Where it ran.
    pub node: NodeId,
    /// When it ended.
    pub at_ms: u64,
    /// How its items have fared.
    pub counts: ItemCounts,
}

/// The items of a batch with its final job.
#[derive(Debug, Default)]
pub struct Items {
    /// In the order of steps and of submission.
    pub all: Vec<Item>,
    /// Whether a job waits for another one, beside the final job.
    pub has_parents: bool,
    lineage: Lineage,
    /// Places of the newest jobs in `all`.
    positions: BTreeMap<JobId, u32>,
}

impl Items {
    /// Reads all jobs of the batch.
    pub async fn read(client: &NodeClient, view: &NodeView, record: &BatchRecord) -> Result<Self, Problem> {
        let history = client.node.handle.history.now();
        let filter = JobFilter { batch: Some(record.id), ..JobFilter::default() };
        let (mut scan, mut below) = (Scan::default(), None);
        loop {
            let (ledger, filter) = (view.ledger.clone(), filter.clone());
            let page = storage::list_jobs(ledger, history.clone(), filter, below, SCAN_PAGE_JOBS).await;
            let page = page.map_err(|error| problem::history(&error))?;
            page.jobs.iter().for_each(|listed| scan.add(&listed.job, record.id));
            // The id of the first job follows that of the batch.
            let has_first = page.jobs.last().is_some_and(|last| last.job.id.0 == record.id.0.wrapping_add(1));
            below = page.next.filter(|_| !has_first);
            if below.is_none() {
                return Ok(scan.finish());
            }
        }
    }

    /// The place of the item that a job is or was the job of.
    pub fn position(&self, id: JobId) -> Option<u32> {
        self.positions.get(&self.lineage.newest(id)).copied()
    }
}

fn failures(job: &Job) -> Vec<Failure> {
    let failed = job.attempts.iter().filter(|attempt| attempt.state == AttemptState::Failed);
    failed
        .map(|attempt| Failure {
            node: attempt.node,
            at_ms: attempt.finished_wall_ms.unwrap_or(0),
            counts: attempt.details.items.unwrap_or(ItemCounts::ONE_FAILURE),
        })
        .collect()
}

/// Collects the jobs of a batch. A job that was retried twice has only its first retry there.
#[derive(Default)]
struct Scan {
    /// Each job as if it were the only run of its item.
    jobs: BTreeMap<JobId, Item>,
    /// Jobs that were retried, each with its retry.
    retries: Vec<(JobId, JobId)>,
    has_parents: bool,
}

impl Scan {
    fn add(&mut self, job: &Job, batch: JobId) {
        let extensions = &job.spec.extensions;
        let size = api_types::chunk_size(&job.spec.labels, &job.spec.payload);
        let item = Item {
            id: job.id,
            first: job.id,
            runs: Vec::new(),
            chunk: size.map(|size| ChunkSizes { first: size, newest: size }),
            step: extensions.step.as_ref().map(|step| step.position),
            state: job.state,
            has_not_started: job.reason == Some(FailureReason::Dependency),
            finished_ms: job.finished_wall_ms,
            attempt: job.attempts.last().map(|attempt| (attempt.node, attempt.started_wall_ms)),
            failures: failures(job),
            memory_peak_bytes: job.attempts.last().and_then(|attempt| attempt.details.memory_peak_bytes),
            suggested_memory_bytes: node::memory_advice::suggested_bytes(job),
            warnings: node::json::warnings(job),
        };
        self.jobs.insert(job.id, item);
        self.retries.extend(extensions.retry_of.map(|old| (old, job.id)));
        // Jobs of the first round have the ids that follow that of the batch.
        let is_sibling =
            |id: JobId| (1..=protocol::limits::BATCH_JOBS as u128).contains(&id.0.wrapping_sub(batch.0));
        self.has_parents |= extensions.after.iter().any(|parent| is_sibling(parent.job));
    }

    fn finish(self) -> Items {
        let lineage = Lineage::of(self.retries);
        let mut all = Vec::new();
        for job in self.jobs.values().filter(|job| lineage.newest(job.id) == job.id) {
            let mut runs = lineage.runs(job.id);
            runs.retain(|run| self.jobs.contains_key(run));
            let sizes = job.chunk.zip(self.jobs[&runs[0]].chunk);
            let chunk = sizes.map(|(newest, oldest)| ChunkSizes { first: oldest.first, ..newest });
            all.push(Item { first: lineage.first(job.id), runs, chunk, ..job.clone() });
        }
        // Ids of the first round rise in the order of submission.
        all.sort_by_key(|item| (item.step, item.first));
        let positions = all.iter().map(|item| item.id).zip(0..).collect();
        Items { all, has_parents: self.has_parents, lineage, positions }
    }
}
