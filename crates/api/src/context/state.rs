//! What single routes keep between requests. Their modules have the functions that use it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use api_types::{Cell, Failures, Usage, ValueSource};
use protocol::secret::SecretName;
use protocol::{FileSum, JobId, JobState, NodeId, RecentSlot, Revision};
use storage::JobFilter;
use tokio::sync::OnceCell;

use crate::series::minutes::Minutes;

/// What a member's HTTP interface said about the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Alive,
    Stopped,
    /// It cannot write to its disk, for this reason.
    DiskError(String),
    Silent,
}

/// What this node has noticed of one member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    pub(crate) reply: Option<(Instant, Reply)>,
    /// When a request last asked the member, whatever came of it.
    pub(crate) asked_at: Option<Instant>,
    /// Wall time at which the member was last known to be alive.
    pub(crate) alive_ms: Option<u64>,
}

/// The loads of the last minutes.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    pub(crate) looks: u64,
    /// Percents of processor and memory by the node's id, oldest first.
    pub(crate) loads: BTreeMap<NodeId, VecDeque<(u32, u32)>>,
}

/// Whether this node is giving room back.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShrinkState {
    pub(crate) is_running: bool,
    /// It was asked again meanwhile, perhaps after further jobs were deleted.
    pub(crate) is_wanted: bool,
    pub(crate) error: Option<String>,
}

/// The last answers, newest first, so that an open page does not have the same jobs read again and again.
pub(crate) type FailureAnswers = VecDeque<(Question, Arc<Failures>)>;

/// All that an answer depends on.
#[derive(PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) filter: JobFilter,
    pub(crate) limit: usize,
    pub(crate) hour: u64,
    pub(crate) failed: Option<u64>,
    pub(crate) retries: Option<u64>,
    pub(crate) forgotten: u64,
}

/// How much a node tells of the output of its attempts. Values can be many times as large as the rest of its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OutputDetail {
    Lines,
    Values,
}

/// What a node knows of a running attempt. Nodes before 0.8.0 send and read only the usage.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct LiveAttempt {
    #[serde(flatten)]
    pub(crate) usage: Usage,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) line: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) values: Vec<Cell>,
}

/// The running attempts of a node, by `JOB.ATTEMPT`.
pub(crate) type NodeUsage = BTreeMap<String, LiveAttempt>;

/// Is filled by the first request that needs it.
pub(crate) type SharedAnswer = Arc<OnceCell<Arc<NodeUsage>>>;

/// The answers of other nodes, each with the time of its question. Requests at the same time share one question.
#[derive(Debug, Default)]
pub(crate) struct UsageAnswers(pub(crate) BTreeMap<(NodeId, OutputDetail), (Instant, SharedAnswer)>);

/// Where the record of each item lies in a file with the output of a chunk.
pub(crate) type RecordRanges = BTreeMap<u32, Range<u64>>;

/// Those of the last files that were read, newest first, so that the next page does not read its file whole again.
pub(crate) type OverflowIndexes = VecDeque<(FileSum, Arc<RecordRanges>)>;

/// The last tables of batches, newest first.
pub(crate) type TableScans = VecDeque<Arc<Scan>>;

pub(crate) struct Scan {
    pub(crate) key: ScanKey,
    /// By the id of the newest run.
    pub(crate) jobs: BTreeMap<JobId, Arc<ScannedJob>>,
    pub(crate) bytes: usize,
}

#[derive(PartialEq, Eq)]
pub(crate) struct ScanKey {
    pub(crate) batch: JobId,
    pub(crate) step: Option<String>,
    pub(crate) source: ValueSource,
}

/// The rows of a job, which hold while it has this state and this position in its batch.
pub(crate) struct ScannedJob {
    /// `None` if the result of a cancelled job is still to come.
    pub(crate) state: Option<JobState>,
    pub(crate) position: u32,
    pub(crate) rows: Vec<ScannedRow>,
    pub(crate) bytes: usize,
}

pub(crate) struct ScannedRow {
    pub(crate) cells: Box<[Cell]>,
    /// The `BatchStep` of an item in a chunk. Without it, each row of a sorted page could need another chunk.
    pub(crate) step_json: Option<Box<str>>,
}

/// What has been counted so far.
#[derive(Default)]
pub(crate) struct SeriesSums {
    /// The jobs with end numbers from `low` to below `high`.
    pub(crate) ended: Minutes,
    pub(crate) low: u64,
    pub(crate) high: u64,
    /// When the job with the end number `low` ended. `None` if no job is counted.
    pub(crate) oldest_ms: Option<u64>,
    /// The jobs that had not ended at the revision `rev`.
    pub(crate) open: Minutes,
    pub(crate) rev: Option<Revision>,
    /// Until then changes are ignored, because counting took long.
    pub(crate) reused_until: Option<Instant>,
}

/// The secrets that this node could not decrypt when it last tried.
#[derive(Clone, Default)]
pub(crate) struct UnusableSecrets {
    /// A hash of the key and the secrets of that time.
    pub(crate) checked: Option<u64>,
    pub(crate) names: Vec<SecretName>,
    pub(crate) why: String,
}

/// How the last runs of a schedule have ended.
#[derive(Clone, Default)]
pub(crate) struct ScheduleOutcome {
    /// The outcome is read again when this changes.
    pub(crate) key: OutcomeKey,
    /// The newest success, or the newest failure in words. `None` if no such run is known.
    pub(crate) result: Option<Result<(), String>>,
    /// Whether the newest run that has ended was cancelled.
    pub(crate) was_cancelled: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct OutcomeKey {
    pub(crate) change: u64,
    pub(crate) last_slot: Option<RecentSlot>,
    pub(crate) last_job: Option<JobId>,
    pub(crate) is_open: bool,
    /// Runs by hand may be open beside the last job.
    pub(crate) open_by_hand: usize,
    /// The round of the last run of a pipeline.
    pub(crate) round: Option<u32>,
}
