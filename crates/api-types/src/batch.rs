//! Batches: jobs that were submitted together.

use std::collections::BTreeMap;

use crate::is_default;

objects! {
    /// Jobs that were submitted together.
    pub struct Batch {
        pub id: String,
        pub name: String,
        /// `running` until all jobs have ended.
        pub state: String,
        /// 1, and one more for each retry.
        pub round: u32,
        /// Number of jobs without the final one.
        pub total: u32,
        /// The share of them that has ended, from 0 to 1.
        pub progress: f64,
        /// The same jobs by state.
        pub counts: BTreeMap<String, u32>,
        #[serde(rename = "final")]
        pub final_job: Option<FinalJob>,
        pub submitted_at: String,
        /// When the current round began.
        pub started_at: String,
        pub finished_at: Option<String>,
        /// Duration of the current round so far.
        pub elapsed_ms: u64,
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
        #[serde(rename = "final", skip_serializing_if = "is_default")]
        pub final_job: Option<String>,
        /// The round that a retry began.
        #[serde(skip_serializing_if = "is_default")]
        pub round: Option<u32>,
        /// Why no present node could ever run one of the jobs.
        #[serde(skip_serializing_if = "is_default")]
        pub warning: Option<String>,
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
