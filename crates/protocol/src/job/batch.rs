//! Batches: jobs that were submitted together. They have a common name, counts and end, and can be cancelled and retried as one.
//!
//! A batch consists of *items*, one for each submitted job. A job that is retried is replaced by a newer one, and only the newest
//! job of an item counts. The *final* job starts when all items have ended. A *round* begins with the first submission and with
//! each retry after the end, and ends when all jobs of the batch have ended.
//!
//! These types are stored in the log and in snapshots, so they must not change, and new variants are added at the end.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::job::JobSpec;
use crate::job::states::{BatchCounts, JobState};
use crate::parents::WantedEnd;
use crate::step::StepRecord;
use crate::webhook::Webhook;

/// The fixed part of the size of a record. Sizes decide which batches are kept, so all versions must agree on it.
const RECORD_BYTES: usize = 272;

/// Jobs that are accepted together. Their ids are consecutive, so the first one identifies them all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The id of the first job.
    pub first: JobId,
    /// The checked specifications, with defaults; at least one.
    #[serde(with = "crate::sharing")]
    pub specs: Vec<Arc<JobSpec>>,
    /// The user's idempotency key for all jobs.
    pub key: Option<String>,
    /// SHA-256 of the parsed request, before defaults.
    pub fingerprint: [u8; 32],
}

impl Batch {
    /// Approximate size of the jobs in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> u64 {
        let key = self.key.as_ref().map_or(0, String::len) as u64;
        let mut shared = crate::sharing::SharedValues::default();
        key + self.specs.iter().map(|spec| spec.weight_bytes() - shared.repeated_bytes(spec)).sum::<u64>()
    }

    /// All jobs with their ids, in order.
    pub fn jobs(&self) -> impl Iterator<Item = (JobId, &Arc<JobSpec>)> {
        self.first.following(self.specs.len()).zip(&self.specs)
    }
}

/// The jobs that begin a round of a batch. Each has the batch's id in [`crate::JobExtensions::batch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchRound {
    /// The id of the batch. It comes just before that of its first job, so that no job has it.
    pub batch: JobId,
    /// Which round this is.
    pub start: RoundStart,
    /// Whether the last of the jobs is the final one. It names the batch in `after`.
    pub has_final: bool,
    /// The jobs.
    pub jobs: Batch,
}

/// Which round of a batch begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundStart {
    /// The first one: the batch is new.
    First {
        /// The name of the batch. May be empty.
        name: String,
        /// Who is told how each round ended.
        webhooks: Vec<Arc<Webhook>>,
    },
    /// A retry. Each job names in `retry_of` the one that it replaces.
    Retry {
        /// The round before, which must have ended.
        ended: u32,
    },
}

impl BatchRound {
    /// Approximate size in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> u64 {
        let name = match &self.start {
            RoundStart::First { name, webhooks } => name.len() as u64 + weight_of(webhooks),
            RoundStart::Retry { .. } => 0,
        };
        64 + name + self.jobs.weight_bytes()
    }
}

/// The job of a batch that starts when all items have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalJob {
    /// The newest job.
    pub job: JobId,
    /// How the items must end so that it starts.
    pub on: WantedEnd,
    /// How it ended. `None`: it is open.
    pub end: Option<JobState>,
}

/// A batch in the ledger. Wall times are milliseconds since 1970, for display only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchRecord {
    /// The id.
    pub id: JobId,
    /// The name. May be empty.
    pub name: String,
    /// Position in the order of acceptance of batches, from 1.
    pub order: u64,
    /// Number of the current round, from 1.
    pub round: u32,
    /// The items.
    pub counts: BatchCounts,
    /// The final job, if there is one.
    pub final_job: Option<FinalJob>,
    /// The jobs of the last submission or retry of the whole batch: the first one, and their number. Their ids are consecutive.
    pub jobs: (JobId, u32),
    /// Jobs that were retried by themselves since, each with the job that replaced it.
    pub retried: Arc<BTreeMap<JobId, JobId>>,
    /// The newest jobs of the items that failed or were cancelled.
    pub unsuccessful: Arc<BTreeMap<JobId, JobState>>,
    /// Who is told how each round ended.
    pub webhooks: Vec<Arc<Webhook>>,
    /// When the batch was accepted.
    pub submitted_wall_ms: u64,
    /// When the current round began.
    pub started_wall_ms: u64,
    /// When the current round ended.
    pub finished_wall_ms: Option<u64>,
    /// Position of its end among those of all batches, once the current round has ended.
    pub ending: Option<u64>,
    /// The steps, if the batch is a run of a pipeline. Snapshots have them in a piece of their own, so that a record keeps the bytes
    /// of level 1.
    #[serde(skip)]
    pub steps: Vec<StepRecord>,
    /// The submitter of all its jobs. `None` if they have several or none, or if the batch is older than [`crate::level::OWNERS_LEVEL`].
    /// Stored like the steps.
    #[serde(skip)]
    pub submitter: Option<String>,
}

impl BatchRecord {
    /// How the batch ended: like its items, or worse if the final job did. `None`: some jobs are open.
    #[must_use]
    pub fn end(&self) -> Option<JobState> {
        let items = self.counts.end()?;
        let last = match &self.final_job {
            Some(last) => last.end?,
            None => JobState::Succeeded,
        };
        let ends = [items, last];
        let worst = [JobState::Failed, JobState::Cancelled].into_iter().find(|end| ends.contains(end));
        Some(worst.unwrap_or(JobState::Succeeded))
    }

    /// Changes the counts of the batch, and those of the step at this position.
    pub fn change_counts(&mut self, step: Option<usize>, change: impl Fn(&mut BatchCounts)) {
        change(&mut self.counts);
        if let Some(step) = step.and_then(|position| self.steps.get_mut(position)) {
            change(&mut step.counts);
        }
    }

    /// All jobs of the batch that may be open, the final one first.
    pub fn newest_jobs(&self) -> impl Iterator<Item = JobId> + '_ {
        let (first, jobs) = self.jobs;
        let last = self.final_job.map(|last| last.job);
        let others = first.following(jobs as usize).chain(self.retried.values().copied());
        last.into_iter().chain(others.filter(move |job| Some(*job) != last))
    }

    /// Approximate size in memory.
    #[must_use]
    pub fn weight_bytes(&self) -> u64 {
        let maps = self.unsuccessful.len() * 32 + self.retried.len() * 48;
        let steps: usize = self.steps.iter().map(|step| 72 + step.name.len() + 8 * step.parents.len()).sum();
        (RECORD_BYTES + self.name.len() + maps + steps) as u64 + weight_of(&self.webhooks)
    }
}

fn weight_of(webhooks: &[Arc<Webhook>]) -> u64 {
    webhooks.iter().map(|webhook| webhook.weight_bytes() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(counts: BatchCounts, last: Option<Option<JobState>>) -> BatchRecord {
        BatchRecord {
            steps: Vec::new(),
            submitter: None,
            id: JobId(99),
            name: String::new(),
            order: 1,
            round: 1,
            counts,
            final_job: last.map(|end| FinalJob { job: JobId(102), on: WantedEnd::Ended, end }),
            jobs: (JobId(100), 3),
            retried: Arc::new([(JobId(100), JobId(200))].into()),
            unsuccessful: Arc::default(),
            webhooks: Vec::new(),
            submitted_wall_ms: 5,
            started_wall_ms: 5,
            finished_wall_ms: None,
            ending: None,
        }
    }

    #[test]
    fn a_batch_ends_like_the_worst_of_its_jobs() {
        let counts = BatchCounts { succeeded: 5, ..BatchCounts::default() };
        let (failed, cancelled) =
            (BatchCounts { failed: 1, ..counts }, BatchCounts { cancelled: 1, ..counts });
        let [good, bad, gone] = [JobState::Succeeded, JobState::Failed, JobState::Cancelled];
        for (counts, last, end) in [
            (counts, None, Some(good)),
            (counts, Some(Some(good)), Some(good)),
            (counts, Some(None), None),
            (counts, Some(Some(bad)), Some(bad)),
            (cancelled, None, Some(gone)),
            (cancelled, Some(Some(bad)), Some(bad)),
            (failed, Some(Some(gone)), Some(bad)),
            (BatchCounts { open: 1, ..failed }, None, None),
        ] {
            assert_eq!(record(counts, last).end(), end, "{counts:?} {last:?}");
        }
    }

    #[test]
    fn the_newest_jobs_are_named_once_and_the_final_one_first() {
        let jobs: Vec<u128> =
            record(BatchCounts::default(), Some(None)).newest_jobs().map(|job| job.0).collect();
        assert_eq!(jobs, [102, 100, 101, 200]);
    }
}
