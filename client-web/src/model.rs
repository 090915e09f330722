//! The parts of the API's responses that the pages use.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

/// Response to `GET /status`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) node: String,
    pub(crate) leader: Option<String>,
    pub(crate) term: u64,
    pub(crate) applied_index: u64,
    pub(crate) quorum: bool,
    pub(crate) open: bool,
    /// Why new jobs are refused although there is a leader.
    pub(crate) refuses_jobs: Option<String>,
    pub(crate) voters: usize,
    pub(crate) intended_voters: usize,
    pub(crate) expected_voters: Option<usize>,
    pub(crate) losses_survived: usize,
    pub(crate) rev: String,
    pub(crate) nodes: Vec<Node>,
    /// Number of jobs by state.
    pub(crate) jobs: BTreeMap<String, u64>,
}

/// A node in [`Status`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// Its number in log lines. Nodes before 0.3.0 do not send it.
    pub(crate) number: Option<u32>,
    pub(crate) url: String,
    pub(crate) role: String,
    pub(crate) voter: bool,
    pub(crate) alive: bool,
    pub(crate) silent_since: Option<String>,
    pub(crate) disk_nearly_full: bool,
    pub(crate) disk_error: Option<String>,
    pub(crate) stopped: bool,
    pub(crate) draining: bool,
    /// What the node lacks for running programs.
    pub(crate) lacks: Option<String>,
    /// Whether the node can be stopped and resumed.
    pub(crate) chaos: bool,
    pub(crate) cpu_percent: u64,
    pub(crate) memory_used_bytes: u64,
    pub(crate) memory_total_bytes: u64,
    pub(crate) slots: u64,
    pub(crate) running: u64,
    pub(crate) classes: Vec<String>,
    /// Processor load in the last minutes, one value for ten seconds. Only in `GET /nodes`.
    pub(crate) recent_cpu_percent: Vec<u64>,
}

/// Response to `GET /nodes`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Nodes {
    pub(crate) items: Vec<Node>,
    /// Who led, newest first.
    pub(crate) leaders: Vec<Leader>,
}

/// A leader, when it began, and how long there was none before.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Leader {
    pub(crate) name: String,
    pub(crate) term: u64,
    pub(crate) since: String,
    pub(crate) silent_ms: Option<u64>,
}

/// Response to `GET /jobs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Jobs {
    pub(crate) items: Vec<Job>,
    /// Where the next page begins.
    pub(crate) next: Option<String>,
    pub(crate) rev: String,
}

/// Response to a call that retries or cancels jobs by a filter.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Bulk {
    pub(crate) ids: Vec<String>,
    pub(crate) next: Option<String>,
}

/// A job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    pub(crate) id: String,
    pub(crate) class: String,
    pub(crate) state: String,
    pub(crate) reason: Option<String>,
    pub(crate) text: Option<String>,
    pub(crate) submitter: String,
    pub(crate) workdir: Option<String>,
    pub(crate) not_before: Option<String>,
    pub(crate) expires: Option<String>,
    pub(crate) after: Vec<Parent>,
    pub(crate) priority: u64,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) requires: BTreeMap<String, String>,
    pub(crate) batch: Option<String>,
    pub(crate) command: Option<String>,
    pub(crate) payload_bytes: u64,
    pub(crate) payload_excerpt: String,
    pub(crate) submitted_at: String,
    pub(crate) started_at: Option<String>,
    pub(crate) finished_at: Option<String>,
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) result: Option<Outcome>,
    pub(crate) retry_of: Option<String>,
    pub(crate) progress: Progress,
    pub(crate) rev: String,
}

/// A job that must end before another one starts.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Parent {
    pub(crate) job: String,
    pub(crate) on: String,
    pub(crate) ended: Option<String>,
}

/// Progress that the job's program has last reported.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// From 0 to 1.
    pub(crate) value: Option<f64>,
    pub(crate) text: Option<String>,
}

/// Response to `GET /jobs/{id}/why`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Why {
    pub(crate) text: String,
    pub(crate) nodes: Vec<Verdict>,
}

/// Whether a node can run the job, and why not.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Verdict {
    pub(crate) name: String,
    pub(crate) fits: bool,
    pub(crate) reasons: Vec<ReasonLine>,
}

/// A reason in [`Verdict`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReasonLine {
    pub(crate) text: String,
}

/// An attempt of a job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Attempt {
    pub(crate) number: u64,
    pub(crate) node: String,
    pub(crate) term: u64,
    pub(crate) state: String,
    pub(crate) reason: Option<String>,
    pub(crate) exit_code: Option<i64>,
    pub(crate) signal: Option<i64>,
    pub(crate) started_at: String,
    pub(crate) finished_at: Option<String>,
    pub(crate) cpu_ms: Option<u64>,
    pub(crate) memory_peak_bytes: Option<u64>,
    /// Why it was placed on this node.
    pub(crate) why: Option<ReasonLine>,
    /// Why its result was refused.
    pub(crate) refused: Option<ReasonLine>,
}

/// The result of a job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    pub(crate) output: Option<String>,
    pub(crate) output_base64: Option<String>,
    pub(crate) output_bytes: u64,
    pub(crate) truncated: bool,
    pub(crate) exit_code: Option<i64>,
    pub(crate) error: Option<String>,
    pub(crate) stderr_tail: Option<String>,
    pub(crate) files: Vec<File>,
    pub(crate) left_behind: Vec<String>,
}

/// A file of a result.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

/// Log lines.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Logs {
    pub(crate) items: Vec<LogLine>,
    /// Number of the line before which the next older page begins.
    pub(crate) next: Option<u64>,
    /// Lines that can still come, by process.
    pub(crate) behind: Vec<LogGap>,
    /// Lines that cannot.
    pub(crate) lost: Vec<LogGap>,
    pub(crate) bars: Vec<LogBar>,
}

/// Missing log lines.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LogGap {
    pub(crate) source: String,
    pub(crate) missing: u64,
    /// Time of the line after them.
    pub(crate) time: String,
}

/// The number of lines in a part of the time.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LogBar {
    pub(crate) time: String,
    pub(crate) lines: u64,
}

/// A log line.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LogLine {
    /// Number of the line in the log store.
    pub(crate) n: Option<u64>,
    /// `cluster` for facts of the ledger.
    pub(crate) source: String,
    /// Number of the line at its source.
    pub(crate) seq: u64,
    pub(crate) event: String,
    pub(crate) job: Option<String>,
    pub(crate) time: String,
    pub(crate) level: String,
    pub(crate) node: String,
    pub(crate) message: String,
}

impl LogLine {
    /// The line as a page shows it.
    pub(crate) fn shown(self) -> Self {
        Self { message: crate::screen::line(&self.message), ..self }
    }
}

/// The fields with which a job was submitted.
pub(crate) type Fields = Map<String, Value>;

/// An error response of the API.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: u16,
    pub(crate) title: String,
    pub(crate) detail: String,
    pub(crate) id: Option<String>,
}

impl Problem {
    /// An error of the pages themselves.
    pub(crate) fn new(status: u16, title: &str, detail: &str) -> Self {
        Self { status, title: title.to_string(), detail: detail.to_string(), ..Self::default() }
    }
}

/// Response to `GET /schedules`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Schedules {
    pub(crate) items: Vec<Schedule>,
    pub(crate) next: Option<String>,
}

/// A schedule.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Schedule {
    pub(crate) name: String,
    pub(crate) cron: String,
    pub(crate) timezone: String,
    pub(crate) overlap: String,
    pub(crate) catch_up: String,
    pub(crate) paused: bool,
    pub(crate) next: Vec<Slot>,
    pub(crate) last_job: Option<LastJob>,
    pub(crate) missed: u64,
    /// Newest first. Absent in lists, like `job`.
    pub(crate) recent: Vec<Slot>,
    pub(crate) job: Fields,
}

/// A time of a schedule, and what became of it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Slot {
    pub(crate) time: String,
    /// In the zone of the schedule.
    pub(crate) local: String,
    pub(crate) note: Option<String>,
    pub(crate) job: Option<String>,
    pub(crate) text: Option<String>,
}

/// The newest job of a schedule.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LastJob {
    pub(crate) id: String,
    pub(crate) state: Option<String>,
    pub(crate) finished_at: Option<String>,
}

impl LastJob {
    pub(crate) fn state(&self) -> &str {
        self.state.as_deref().unwrap_or("forgotten")
    }

    pub(crate) fn shape(&self) -> &'static str {
        crate::text::shape(self.state())
    }
}

/// Response to `GET /batches`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Batches {
    pub(crate) items: Vec<Batch>,
    pub(crate) next: Option<String>,
}

/// Jobs that were submitted together.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Batch {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) round: u64,
    /// Number of jobs without the final one.
    pub(crate) total: u64,
    pub(crate) counts: BTreeMap<String, u64>,
    #[serde(rename = "final")]
    pub(crate) last: Option<FinalJob>,
    pub(crate) submitted_at: String,
    pub(crate) started_at: Option<String>,
    pub(crate) finished_at: Option<String>,
    pub(crate) elapsed_ms: Option<u64>,
}

/// The job that starts when all others of its batch have ended.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FinalJob {
    pub(crate) id: String,
    /// `ended` or `succeeded`.
    pub(crate) on: String,
    pub(crate) state: String,
}

impl FinalJob {
    pub(crate) fn shape(&self) -> &'static str {
        crate::text::shape(&self.state)
    }
}
