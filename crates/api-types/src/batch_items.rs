//! The items of a batch. An item is a job, or one line of a chunk in the form of the job that it would be without `--chunk`.

mod chunk_items;
mod gaps;
mod order;
mod table;
mod values;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::JobId;
use protocol::limits::BATCH_JOBS;

use crate::{Job, is_default};
pub use chunk_items::{ChunkItems, ItemOutput, chunk_size};
pub use gaps::{DiscardedFiles, MissingValues, ValuesOfRow};
pub use order::CellOrder;
pub use table::*;
pub use values::*;

objects! {
    /// A job of a batch, or one line of a chunk, as of its newest run.
    pub struct Item {
        /// Its place in the list, from 1.
        pub number: u32,
        /// Whether it shares its job with others.
        pub in_chunk: bool,
        /// In a chunk: the item's own labels, command, state, result and duration, with the id of the job in which it last ran.
        pub job: Job,
        /// In a chunk, with `output=whole`: its standard error.
        #[serde(skip_serializing_if = "is_default")]
        pub stderr: Option<String>,
        #[serde(skip_serializing_if = "is_default")]
        pub stderr_base64: Option<String>,
        /// The beginning of the last line of an output that is too long for `output=short`.
        #[serde(skip_serializing_if = "is_default")]
        pub last_line: Option<String>,
        /// In a chunk: the folder among the job's result files that has the item's, if it has any.
        #[serde(skip_serializing_if = "is_default")]
        pub files_in: Option<String>,
        /// The folders below that one which are results. The others only lead to results.
        #[serde(skip_serializing_if = "is_default")]
        pub folders: Vec<String>,
        /// With `values`, once it has ended.
        #[serde(skip_serializing_if = "is_default")]
        pub values: Option<Values>,
    }

    /// A part of the items of a batch, in the order of the list.
    pub struct ItemPage {
        pub items: Vec<Item>,
        /// The parameter `after` of the next page. Null on the last one.
        pub next: Option<String>,
        /// On the first page: all items by state, whatever the filters.
        #[serde(skip_serializing_if = "is_default")]
        pub counts: BTreeMap<String, u32>,
        /// Jobs of the batch whose items are missing, because this node's history does not have them.
        pub missing: u32,
    }
}

/// The end of an output in which its last line is searched, and the most characters of that line.
const TAIL_BYTES: usize = 4 << 10;
const LINE_CHARS: usize = 200;

impl Item {
    /// The item that is a job of its own.
    #[must_use]
    pub fn of_job(job: Job, number: u32) -> Self {
        Self { number, job, ..Self::default() }
    }

    /// Names the item in a message.
    #[must_use]
    pub fn name(&self) -> String {
        if self.in_chunk { format!("{} item {}", self.job.id, self.number) } else { self.job.id.clone() }
    }

    /// Names the item in a folder: by its place if all items there are of this `batch`, otherwise with its id. The place is the same
    /// whichever items are selected.
    #[must_use]
    pub fn file_name(&self, batch: Option<JobId>) -> String {
        let place = batch.and_then(|batch| self.job.place_in(batch));
        match place {
            Some(_) if self.in_chunk => format!("{:04}", self.number),
            Some(place) => format!("{place:04}"),
            None if self.in_chunk => format!("{}-{:04}", self.job.id, self.number),
            None => self.job.id.clone(),
        }
    }

    /// The output for a table. One that has the value of a Python call does without its encoded form.
    ///
    /// # Errors
    /// The answer has invalid base64.
    pub fn table_output(&self) -> Result<Vec<u8>, base64::DecodeError> {
        let output = self.job.output()?;
        if self.values.as_ref().is_some_and(|values| values.call.is_some()) {
            return Ok(self.job.printed(&String::from_utf8_lossy(&output)).into());
        }
        Ok(output)
    }

    /// The standard error of an item in a chunk.
    ///
    /// # Errors
    /// The answer has invalid base64.
    pub fn stderr(&self) -> Result<Vec<u8>, base64::DecodeError> {
        match &self.stderr_base64 {
            Some(encoded) => STANDARD.decode(encoded),
            None => Ok(self.stderr.clone().unwrap_or_default().into()),
        }
    }
}

impl Job {
    /// The id of the oldest known run of this job.
    #[must_use]
    pub fn first_id(&self) -> &str {
        self.first_run.as_ref().or(self.retry_of.as_ref()).unwrap_or(&self.id)
    }

    /// The place of its first run in a batch, from 1. The ids of the jobs follow that of their batch, the final job's last.
    #[must_use]
    pub fn place_in(&self, batch: JobId) -> Option<u128> {
        let first: JobId = self.first_id().parse().ok()?;
        Some(first.0.wrapping_sub(batch.0)).filter(|place| *place <= BATCH_JOBS as u128 + 1)
    }

    /// Whether the job is cancelled, and what its program has done is still to come.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.attempts.last().is_some_and(|last| last.state == "cancelled" && last.finished_at.is_none())
    }
}

/// Which items are wanted. An item must match all fields.
#[derive(Clone, Debug, Default)]
pub struct ItemFilter {
    /// Empty for all.
    pub states: Vec<String>,
    pub reasons: Vec<String>,
    pub labels: Vec<(String, String)>,
    /// Only those that have not succeeded, or that have a warning.
    pub only_problems: bool,
}

impl ItemFilter {
    /// Whether an item in this state can match.
    #[must_use]
    pub fn allows_state(&self, state: &str) -> bool {
        self.states.is_empty() || self.states.iter().any(|wanted| wanted == state)
    }

    #[must_use]
    pub fn matches(&self, item: &Job) -> bool {
        let has_reason = item.reason.as_ref().is_some_and(|reason| self.reasons.contains(reason));
        let is_problem = !item.has_succeeded() || !item.warnings.is_empty();
        self.allows_state(&item.state)
            && (self.reasons.is_empty() || has_reason)
            && self.labels.iter().all(|(name, value)| item.labels.get(name) == Some(value))
            && (!self.only_problems || is_problem)
    }

    /// Whether it leaves no item out.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.states.is_empty() && self.reasons.is_empty() && self.labels.is_empty() && !self.only_problems
    }
}

/// The beginning of the last line of an output.
#[must_use]
pub fn last_line(output: &[u8]) -> String {
    let tail = text::plain_text(&String::from_utf8_lossy(&output[output.len().saturating_sub(TAIL_BYTES)..]));
    tail.trim_end().lines().next_back().unwrap_or_default().chars().take(LINE_CHARS).collect()
}
