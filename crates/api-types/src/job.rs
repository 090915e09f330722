//! Jobs. Times are RFC 3339 in UTC, and nodes are named.

mod curves;
mod placement;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Number, Value};

pub use self::curves::*;
pub use self::placement::{NodeLoad, Placement};
use crate::is_default;

/// The header with the length of a stream that a running attempt has printed so far.
pub const PRINTED_BYTES_HEADER: &str = "x-understudy-printed-bytes";

objects! {
    /// A job, and what has become of it.
    pub struct Job {
        pub id: String,
        /// A short name that rises with each job. Jobs from before version 0.4 have none.
        #[serde(skip_serializing_if = "is_default")]
        pub number: Option<u64>,
        pub class: String,
        /// `scheduled`, `blocked`, `queued`, `running`, `succeeded`, `failed` or `cancelled`.
        pub state: String,
        /// Why it failed, in a word.
        pub reason: Option<String>,
        /// An unfinished or failed job in a sentence.
        pub text: Option<String>,
        /// The time until which a scheduled job waits.
        pub not_before: Option<String>,
        /// The latest time to start the first attempt.
        #[serde(skip_serializing_if = "is_default")]
        pub expires: Option<String>,
        /// The jobs that must end before this one starts. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub after: Vec<Parent>,
        /// The jobs, batches or steps whose results it gets, each with `:` and the pattern or item if it has one. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub files_from: Vec<String>,
        pub priority: u8,
        pub labels: BTreeMap<String, String>,
        pub requires: BTreeMap<String, String>,
        /// The time limit of an attempt, such as `2h`.
        #[serde(skip_serializing_if = "is_default")]
        pub timeout: Option<String>,
        /// Reserved cores. Nodes before 0.8.0 send neither this nor `timeout`, `memory` and `limits`.
        #[serde(skip_serializing_if = "is_default")]
        pub cpu: Option<Number>,
        /// Reserved bytes.
        #[serde(skip_serializing_if = "is_default")]
        pub memory: Option<u64>,
        #[serde(skip_serializing_if = "is_default")]
        pub limits: Option<crate::SharedLimits>,
        #[serde(skip_serializing_if = "is_default")]
        pub resources: BTreeMap<String, Number>,
        /// On its node; while it waits, the most on any node. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub resources_free: BTreeMap<String, Number>,
        pub submitter: String,
        /// Who submitted the job.
        #[serde(skip_serializing_if = "is_default")]
        pub user: String,
        /// Who is told how the job ended. Addresses lack their path, which may contain a secret. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub webhook: Option<Value>,
        /// The folder of the node in which the job runs.
        #[serde(skip_serializing_if = "is_default")]
        pub workdir: Option<String>,
        /// The patterns by which files were left out of its input folders.
        #[serde(skip_serializing_if = "is_default")]
        pub exclude: Vec<String>,
        /// The first of its packages, in one line. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub packages: Option<String>,
        pub batch: Option<String>,
        /// The job that this one repeats.
        pub retry_of: Option<String>,
        /// The earlier job whose result this one has.
        #[serde(skip_serializing_if = "is_default")]
        pub answered_by: Option<String>,
        /// The script or command in one line.
        #[serde(skip_serializing_if = "is_default")]
        pub command: Option<String>,
        pub payload_bytes: u64,
        /// The first characters of the payload. Not in events.
        #[serde(skip_serializing_if = "is_default")]
        pub payload_excerpt: Option<String>,
        pub submitted_at: String,
        pub started_at: Option<String>,
        pub finished_at: Option<String>,
        pub progress: Progress,
        pub attempts: Vec<Attempt>,
        /// Null until the job has ended.
        pub result: Option<Outcome>,
        /// The revision of its last change.
        pub rev: String,
        /// In the answer to a submission: why no connected node could ever run the job.
        #[serde(skip_serializing_if = "is_default")]
        pub warning: Option<String>,
        /// What is probably not as the user meant it, of the request or of the job and its result.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
        /// Whether the job is held: whatever its state, it does not start until it is released.
        #[serde(skip_serializing_if = "is_default")]
        pub held: bool,
        /// In the answer to a resubmission: the jobs that had failed because of the old one, each with its new job.
        #[serde(skip_serializing_if = "is_default")]
        pub dependents: BTreeMap<String, String>,
        /// Why it failed, in one line. Not in events.
        #[serde(skip_serializing_if = "is_default")]
        pub cause: Option<crate::Cause>,
        /// The newest job that repeats this one. In the answer about one job, in lists, summaries and waits.
        #[serde(skip_serializing_if = "is_default")]
        pub retried_as: Option<String>,
        /// What its running program uses, if its node has told.
        #[serde(skip_serializing_if = "is_default")]
        pub usage: Option<Usage>,
        /// After a kill for memory: a value for `memory` to try.
        #[serde(skip_serializing_if = "is_default")]
        pub suggested_memory_bytes: Option<u64>,
        /// When the stored files of its result are deleted, if it has any that go before the job. Only in the answer about one job.
        #[serde(skip_serializing_if = "is_default")]
        pub files_kept_until: Option<String>,
        /// In a retry: the oldest known job that it goes back to. In the same answers as `retried_as`.
        #[serde(skip_serializing_if = "is_default")]
        pub first_run: Option<String>,
        /// Of a Python function that has ended: a short form of the call, such as `train(3)`. Not in events,
        /// and a list may lack it if the output is long.
        #[serde(skip_serializing_if = "is_default")]
        pub call: Option<String>,
        /// With `call`, unless that has raised: a short form of its value, for people.
        #[serde(skip_serializing_if = "is_default")]
        pub returned: Option<String>,
        /// The beginning of the line that its running program has printed last, to either stream, if its node has told.
        #[serde(skip_serializing_if = "is_default")]
        pub newest_line: Option<String>,
    }

    /// Something was done that is probably not what the user meant.
    pub struct Warning {
        /// Stays the same in later versions, such as `cache-workdir`.
        pub code: String,
        /// Names the thing and the remedy.
        pub text: String,
        /// How many jobs it stands for, if more than one. Nodes before 0.6.0 have that only in the text.
        #[serde(skip_serializing_if = "is_default")]
        pub jobs: Option<u64>,
        /// For `unsatisfiable`: what the nodes lack, as in the `code` of a `Why`.
        #[serde(skip_serializing_if = "is_default")]
        pub cause: Option<String>,
        /// The name of the schedule, in a warning about its runs.
        #[serde(skip_serializing_if = "is_default")]
        pub schedule: Option<String>,
        /// For `schedule-waits`: the nodes that are down, if no other one can start the run.
        #[serde(skip_serializing_if = "is_default")]
        pub awaited_nodes: Vec<String>,
    }

    /// What all processes of a running job use together.
    pub struct Usage {
        /// Cores in use.
        pub cpu: f64,
        pub cpu_peak: f64,
        pub cpu_ms: u64,
        pub memory_bytes: u64,
        pub memory_peak_bytes: u64,
    }

    /// Those of the awaited jobs that have ended. Both lists are empty if the time is over first.
    pub struct EndedJobs {
        /// As many as fit into about 8 MiB.
        pub items: Vec<Job>,
        /// Ids that no job has, or has no more.
        pub unknown: Vec<String>,
    }

    /// A job or batch that must end before another job starts.
    pub struct Parent {
        pub job: String,
        /// How it must end: `succeeded`, `failed`, `unsuccessful` or `ended`.
        pub on: String,
        /// How it ended, if it has.
        pub ended: Option<String>,
    }

    /// What the program of a running job has last reported.
    pub struct Progress {
        /// From 0 to 1.
        pub value: Option<f64>,
        pub text: Option<String>,
        /// If the text is the node's, and says what the job waits for: the `code` of a `Why`.
        #[serde(skip_serializing_if = "is_default")]
        pub code: Option<String>,
    }

    /// One run of a job on a node.
    pub struct Attempt {
        pub number: u32,
        pub node: String,
        /// The term of the leader that sent it. With `number`, its fencing token.
        pub term: u64,
        /// `running`, `succeeded`, `failed`, `lost`, `cancelled`, or `superseded` if another attempt ended
        /// the job first.
        pub state: String,
        pub reason: Option<String>,
        pub exit_code: Option<i32>,
        pub signal: Option<i32>,
        pub started_at: String,
        pub finished_at: Option<String>,
        pub cpu_ms: Option<u64>,
        pub memory_peak_bytes: Option<u64>,
        /// Why it was placed on this node. The codes: `only` (no other could take it then), `least-loaded`,
        /// `fullest` (large jobs were waiting, and it had the fewest free cores), `has-inputs` (it had the
        /// large input files), `most-time` (it had the most time left), `ahead` (a slot would be free there
        /// soonest), `turn` (the policy `multi`).
        pub why: Option<Reason>,
        /// Why its result was not used. The codes: `late-failure` (it failed after it had been given up),
        /// `job-ended`, `job-cancelled`.
        pub refused: Option<Reason>,
        /// The loads behind `why`. Not in lists and events, for `ahead` and `turn`, and until all nodes run 0.6.0.
        #[serde(skip_serializing_if = "is_default")]
        pub placement: Option<crate::Placement>,
    }

    /// A reason: `code` for programs, `text` for people.
    pub struct Reason {
        pub code: String,
        pub text: String,
    }

    /// The result of a job.
    pub struct Outcome {
        /// Null if the output is not UTF-8. Not in events, and in lists only up to 4 KiB.
        #[serde(skip_serializing_if = "is_default")]
        pub output: Option<Option<String>>,
        /// Output that is not UTF-8.
        #[serde(skip_serializing_if = "is_default")]
        pub output_base64: Option<Option<String>>,
        /// All that the program printed, even if less was recorded.
        pub output_bytes: u64,
        /// Whether the middle of the output is missing.
        pub truncated: bool,
        pub exit_code: Option<i32>,
        pub error: Option<String>,
        /// The last 4 KiB that a failed program wrote to standard error; in lists 512 bytes.
        #[serde(skip_serializing_if = "is_default")]
        pub stderr_tail: Option<String>,
        /// All standard error, if it has less than 16 KiB. Only from `/jobs/wait`, and for the class `python`.
        #[serde(skip_serializing_if = "is_default")]
        pub stderr: Option<String>,
        /// Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub files: Option<Vec<ResultFile>>,
        /// Files that the program left in its folder, and that were deleted with it.
        #[serde(skip_serializing_if = "is_default")]
        pub left_behind: Vec<String>,
        /// Whether the result has anything from standard error. Not in lists, and not for a job that ended without a result.
        #[serde(skip_serializing_if = "is_default")]
        pub has_stderr: Option<bool>,
        /// If the node's account lacked the rights for the job's folder: which, and how to give them.
        #[serde(skip_serializing_if = "is_default")]
        pub folder_advice: Option<String>,
    }

    /// A file of a result. Its content is at `/api/v1/jobs/{id}/files/{name}`.
    pub struct ResultFile {
        pub name: String,
        pub bytes: u64,
        /// The checksum of a stored file, which is also at `/api/v1/files/{sum}`.
        #[serde(skip_serializing_if = "is_default")]
        pub file: Option<String>,
        /// It is a tar archive with the content of the folder `name`.
        #[serde(skip_serializing_if = "is_default")]
        pub archive: bool,
        #[serde(skip_serializing_if = "is_default")]
        pub executable: bool,
        /// Missing in results from before 0.4.0.
        #[serde(skip_serializing_if = "is_default")]
        pub metadata: Option<crate::FileMetadata>,
    }

    /// Files of a result that are PNG, JPEG or WebP of at most 8 MiB.
    pub struct Pictures {
        /// The first 24, also inside folders.
        pub names: Vec<String>,
    }

    /// Why a job does not run yet, or why it runs on its node.
    pub struct Why {
        pub state: String,
        pub text: String,
        pub chosen: Option<String>,
        pub nodes: Vec<Candidate>,
        /// Why attempts were lost.
        #[serde(skip_serializing_if = "is_default")]
        pub losses: Vec<AttemptLoss>,
        #[serde(skip_serializing_if = "is_default")]
        pub suggested_memory_bytes: Option<u64>,
        /// The text in a word. Nodes before 0.6.0 do not send it.
        ///
        /// Before the start: `held`, `scheduled`, `retry-pause`, `blocked`, `limit`, `no-leader`, `turn` (other jobs go first), `busy`
        /// (no node has room now), `unreported` (not all nodes have said what they offer).
        /// If no connected node could run it: `no-folder`, `other-folder`, `folder-closed`, `folder-hangs`, `file-missing`,
        /// `file-no-room`, or else `unsatisfiable`.
        /// On a node: `running`, `silent`, `installing` (its packages), `result-no-room`, `result-copying`, `result-not-copied`.
        /// After that: `ended`, `cached`.
        #[serde(skip_serializing_if = "is_default")]
        pub code: Option<String>,
        /// The loads when the node of the last attempt was chosen.
        #[serde(skip_serializing_if = "is_default")]
        pub placement: Option<crate::Placement>,
        /// If the node's account lacks the rights for the job's folder: which, and how to give them.
        #[serde(skip_serializing_if = "is_default")]
        pub folder_advice: Option<String>,
    }

    /// Why an attempt was lost.
    pub struct AttemptLoss {
        pub attempt: u32,
        /// `silent`, `restarted`, `late`, `worker-gone`, `not-started`, `abandoned`, `out-of-memory` or `unsupervised`.
        pub code: String,
        pub text: String,
    }

    /// Standard output and standard error of one attempt, as far as they are kept.
    pub struct Streams {
        /// Null if the job has no attempt.
        pub attempt: Option<u32>,
        /// False if the order of the two streams was not recorded. Then standard output comes first.
        pub ordered: bool,
        /// All bytes of standard output, even if fewer are kept.
        pub output_bytes: u64,
        /// Whether the middle of standard output is missing.
        pub truncated: bool,
        /// Whether the beginning of standard error may be missing.
        pub stderr_truncated: bool,
        pub parts: Vec<StreamPart>,
    }

    /// Lines of one stream that follow each other.
    pub struct StreamPart {
        /// `stdout` or `stderr`.
        pub stream: String,
        /// Bytes that are not UTF-8 are replaced by U+FFFD.
        pub text: String,
    }

    /// What a job waits for, and what waits for it. Jobs are as in lists.
    pub struct Dependencies {
        /// The first 50 of `after` that are jobs, unless they are past their retention.
        pub parents: Vec<Job>,
        /// Those of them that are batches.
        pub parent_batches: Vec<crate::Batch>,
        /// The first 50 jobs that name this one in `after`. While it has not ended: those that are blocked.
        pub dependents: Vec<Job>,
        /// How many were found.
        pub dependents_found: u64,
        /// False if there may be further dependents that are not blocked: those are searched among the next 10,000 jobs.
        pub complete: bool,
    }

    /// Whether a node can run a job, and why not.
    pub struct Candidate {
        pub name: String,
        pub fits: bool,
        pub reasons: Vec<Reason>,
        /// All kinds of its load in one number. The lowest is chosen.
        pub score: u64,
        /// Its load now. Absent for a node that is silent or has not reported.
        #[serde(skip_serializing_if = "is_default")]
        pub load: Option<crate::NodeLoad>,
    }

    /// The jobs that a call has changed, or made as retries.
    pub struct ChangedJobs {
        pub ids: Vec<String>,
        /// The parameter `after` of the next call, if jobs are left.
        pub next: Option<String>,
        /// How many of the last `ids` run again only because they had failed with one of the others.
        #[serde(skip_serializing_if = "is_default")]
        pub dependents: usize,
        /// How many jobs of an update had the new values already.
        #[serde(skip_serializing_if = "is_default")]
        pub unchanged: usize,
        /// One for each code.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
    }

    /// The jobs that repeat one, newest first.
    pub struct Retries {
        pub ids: Vec<String>,
    }

    /// What a webhook has answered.
    pub struct WebhookTest {
        pub delivered: bool,
        pub elapsed_ms: u64,
        pub error: Option<String>,
        pub host: String,
        pub status: Option<u16>,
    }
}

impl Job {
    #[must_use]
    pub fn has_ended(&self) -> bool {
        crate::is_final(&self.state)
    }

    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.state == "succeeded"
    }

    /// The time limit in milliseconds.
    #[must_use]
    pub fn timeout_ms(&self) -> Option<u64> {
        text::parse_ms(self.timeout.as_ref()?).ok()
    }

    /// What a running job has left of its time limit at this time. It has more if its inputs took long to arrive.
    #[must_use]
    pub fn time_left_ms(&self, now_ms: u64) -> Option<u64> {
        let attempt = self.attempts.last().filter(|_| self.state == "running")?;
        let ran_ms = now_ms.saturating_sub(text::parse_time(&attempt.started_at)?);
        Some(self.timeout_ms()?.saturating_sub(ran_ms))
    }

    /// The recorded output. Empty if there is none.
    ///
    /// # Errors
    /// The answer has invalid base64.
    pub fn output(&self) -> Result<Vec<u8>, base64::DecodeError> {
        self.result.as_ref().map_or(Ok(Vec::new()), Outcome::bytes)
    }
}

impl Outcome {
    /// The output, if it is UTF-8 and part of the answer.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        self.output.as_ref()?.as_deref()
    }

    /// The output. Empty if it is not part of the answer.
    ///
    /// # Errors
    /// The answer has invalid base64.
    pub fn bytes(&self) -> Result<Vec<u8>, base64::DecodeError> {
        match (self.text(), &self.output_base64) {
            (None, Some(Some(encoded))) => STANDARD.decode(encoded),
            (text, _) => Ok(text.unwrap_or_default().into()),
        }
    }
}
