//! Batches: jobs that were submitted together.

use std::collections::BTreeMap;

use crate::{Job, is_default};

objects! {
    /// Jobs that were submitted together.
    pub struct Batch {
        pub id: String,
        pub name: String,
        /// `running` until all jobs have ended.
        pub state: String,
        /// 1, and one more for each retry.
        pub round: u32,
        /// How many of its jobs were retried one by one since it was submitted or retried as a whole.
        #[serde(skip_serializing_if = "is_default")]
        pub single_retries: Option<u32>,
        /// Number of jobs without the final one.
        pub total: u32,
        /// The share of them that has ended, from 0 to 1.
        pub progress: f64,
        /// The same jobs by state. A retried job counts as its newest run.
        pub counts: BTreeMap<String, u32>,
        #[serde(rename = "final")]
        pub final_job: Option<FinalJob>,
        pub submitted_at: String,
        /// When the current round began.
        pub started_at: String,
        pub finished_at: Option<String>,
        /// Duration of the current round so far.
        pub elapsed_ms: u64,
        /// If the batch is a run of a pipeline: its steps, in the order of the definition.
        #[serde(skip_serializing_if = "is_default")]
        pub steps: Vec<PipelineStep>,
    }

    /// A step in a run of a pipeline.
    pub struct PipelineStep {
        pub name: String,
        /// The steps that it waits for.
        pub after: Vec<String>,
        /// Whether it has a job for each item. Until the items are known, it has one.
        pub each: bool,
        /// Like that of a batch, but `blocked` while all its jobs are.
        pub state: String,
        /// Number of its jobs.
        pub total: u32,
        /// The same jobs by state.
        pub counts: BTreeMap<String, u32>,
        /// Those that were answered from the cache.
        pub cached: u32,
    }

    /// A part of the list of batches.
    pub struct BatchPage {
        pub items: Vec<Batch>,
        /// The parameter `after` of the next page. Null on the last one.
        pub next: Option<String>,
        /// The revision of the cluster that the list shows.
        pub rev: String,
        /// All batches by state, whatever the parameters.
        #[serde(skip_serializing_if = "is_default")]
        pub counts: BTreeMap<String, u64>,
    }

    /// All jobs of a batch at one moment, with the final one. Of a job that was retried, only the newest retry counts.
    pub struct BatchSummary {
        pub batch: Batch,
        /// The revision of the cluster at that moment.
        pub rev: String,
        /// The parameter `as_of` of lists and bulk calls that selects the jobs that had ended then.
        pub as_of: String,
        /// The jobs by state. Those past their retention are missing.
        pub counts: BTreeMap<String, u32>,
        /// Failed jobs that did not start, because a job before them did not end as wanted.
        pub not_started: u32,
        /// Open jobs over the rate of the last 15 minutes. Null unless 10 have ended in that time, and some run or are queued.
        pub remaining_ms: Option<u64>,
        /// Number of jobs that a part stands for. The last part may have fewer.
        pub jobs_per_part: u32,
        /// In the order of submission.
        pub parts: Vec<BatchPart>,
        /// The nodes on which jobs have ended, by name.
        pub nodes: Vec<BatchNode>,
        /// The 5 jobs that have run longest and still run.
        pub running: Vec<Job>,
        /// With `results`, or if jobs wait for others of the batch: 50 jobs in the order of submission.
        pub steps: Vec<BatchStep>,
        /// The parameter `skip` of the next steps. Null if there are none.
        pub next_steps: Option<u32>,
        /// The largest of the jobs that have ended.
        #[serde(skip_serializing_if = "is_default")]
        pub memory_peak_bytes: Option<u64>,
        /// A value for `memory` of such jobs.
        #[serde(skip_serializing_if = "is_default")]
        pub suggested_memory_bytes: Option<u64>,
        /// Those of its jobs: one for each code, with their number in the text.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
        /// Files that were deleted with the folders of the first 20 succeeded items, if those have no result files.
        #[serde(skip_serializing_if = "is_default")]
        pub left_behind: Vec<String>,
    }

    /// Jobs of a batch that follow each other.
    pub struct BatchPart {
        /// The first of these that a job has: `failed`, `running`, `queued`, `scheduled`, `blocked`, `cancelled`, `succeeded`.
        pub state: String,
        /// The first job in that state.
        pub job: String,
    }

    /// The jobs of a batch whose last attempt ran on one node.
    pub struct BatchNode {
        pub name: String,
        pub succeeded: u32,
        pub failed: u32,
        /// Half of the successful attempts took at most so long.
        pub median_ms: Option<u64>,
    }

    /// A job in the summary of a batch.
    pub struct BatchStep {
        /// Its place in the order of submission, from 0.
        pub position: u32,
        /// As in lists.
        pub job: Job,
        /// The places of the jobs of the batch that it waits for. Empty for the final job.
        pub after: Vec<u32>,
        /// With `results`: the beginning of the last line of an output that is too long for lists.
        #[serde(skip_serializing_if = "is_default")]
        pub last_line: Option<String>,
        /// With `results`: the names of the first 6 pictures of its result.
        #[serde(skip_serializing_if = "is_default")]
        pub pictures: Vec<String>,
        /// With `results` and in a table, while the job runs: the first members of the newest JSON object in its output.
        #[serde(skip_serializing_if = "is_default")]
        pub newest_values: Vec<crate::Cell>,
    }

    /// The job that starts when all others of its batch have ended.
    pub struct FinalJob {
        pub id: String,
        /// `ended` or `succeeded`.
        pub on: String,
        pub state: String,
    }

    /// The jobs that a submission or retry of a batch has made.
    pub struct AcceptedBatch {
        /// Null if the cluster keeps no record of batches yet.
        pub batch: Option<String>,
        /// In the order of the request.
        pub ids: Vec<String>,
        /// The number of the first job. The others follow it.
        #[serde(skip_serializing_if = "is_default")]
        pub first_number: Option<u64>,
        #[serde(rename = "final", skip_serializing_if = "is_default")]
        pub final_job: Option<String>,
        /// The round that a retry began.
        #[serde(skip_serializing_if = "is_default")]
        pub round: Option<u32>,
        /// Why no connected node could ever run one of the jobs.
        #[serde(skip_serializing_if = "is_default")]
        pub warning: Option<String>,
        /// One for each code, with the number of its jobs in the text.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
    }
}

impl Batch {
    /// Number of jobs in this state.
    #[must_use]
    pub fn count(&self, state: &str) -> u32 {
        self.counts.get(state).copied().unwrap_or_default()
    }

    /// The states that some job has, with their number of jobs, in the order of a job's life.
    pub fn states(&self) -> impl Iterator<Item = (&'static str, u32)> {
        let states = protocol::JobState::ALL.into_iter().map(protocol::JobState::name);
        states.map(|state| (state, self.count(state))).filter(|(_, jobs)| *jobs > 0)
    }
}
