//! The ledger's state for ReCodEx: the open job of each evaluation id, whether evaluations are accepted, counters, and
//! the pending callbacks to the front end.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;

use crate::ledger::Ledger;
use crate::ledger::sharded_map::ShardedMap;
use protocol::limits::RECODEX_CALLS;
use protocol::recodex::{CallContent, FrontEndCall, is_bad_job};
use protocol::{FailureReason, Job, JobId, JobSpec, JobState};
use serde::{Deserialize, Serialize};

/// The complete state.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecodexState {
    /// Open evaluations by the front end's id.
    open: ShardedMap<Arc<str>, JobId>,
    /// Number of running evaluations.
    running: u64,
    pub(crate) record: RecodexRecord,
}

/// The part that cannot be derived from jobs. Snapshots store it in a piece of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecodexRecord {
    pub(crate) frozen: bool,
    /// Successful evaluations.
    pub(crate) evaluated: u64,
    /// Failed attempts of evaluations.
    pub(crate) failed: u64,
    /// Number of the newest callback.
    last_call: u64,
    calls: Arc<BTreeMap<u64, Arc<FrontEndCall>>>,
}

/// Numbers of evaluations, as returned by [`Ledger::recodex`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecodexCounts {
    /// Successful evaluations.
    pub evaluated: u64,
    /// Failed attempts.
    pub failed: u64,
    /// Evaluations that a worker has.
    pub running: u64,
    /// Evaluations that wait for a worker.
    pub queued: u64,
}

impl RecodexState {
    /// Adds an open evaluation, new or from a snapshot.
    pub(crate) fn add(&mut self, spec: &JobSpec, job: JobId) {
        if let Some(evaluation) = &spec.extensions.recodex {
            self.open.insert(Arc::from(evaluation.id.as_str()), job);
        }
    }

    /// Removes an ended evaluation. Its id can be used for a new job from now on.
    pub(crate) fn remove(&mut self, job: &Job) {
        let Some(evaluation) = &job.spec.extensions.recodex else { return };
        let id: Arc<str> = Arc::from(evaluation.id.as_str());
        if self.open.get(&id) == Some(&job.id) {
            self.open.remove(&id);
        }
    }

    /// Counts an evaluation that starts (true) or stops running (false).
    pub(crate) fn count_running(&mut self, spec: &JobSpec, starts: bool) {
        if spec.extensions.recodex.is_some() {
            self.running = if starts { self.running + 1 } else { self.running - 1 };
        }
    }

    pub(crate) fn job_of(&self, id: &str) -> Option<JobId> {
        self.open.get(&Arc::from(id)).copied()
    }

    /// Asserts that the index contains exactly the open evaluations.
    pub(crate) fn check<'a>(&self, open: impl Iterator<Item = (JobId, &'a JobSpec, JobState)>) {
        let (mut found, mut running) = (0, 0);
        for (job, spec, state) in open {
            let Some(evaluation) = &spec.extensions.recodex else { continue };
            assert!(self.job_of(&evaluation.id) == Some(job), "an open evaluation is found by its id");
            found += 1;
            running += u64::from(state == JobState::Running);
        }
        assert!((found, running) == (self.open.len(), self.running), "open evaluations are counted right");
    }
}

impl RecodexRecord {
    /// Adds a pending callback. If there are too many, drops the oldest one and returns its number.
    pub(crate) fn add_callback(&mut self, content: CallContent) -> Option<u64> {
        self.last_call += 1;
        let calls = Arc::make_mut(&mut self.calls);
        calls.insert(self.last_call, Arc::new(FrontEndCall { number: self.last_call, content }));
        if calls.len() > RECODEX_CALLS { calls.pop_first().map(|(number, _)| number) } else { None }
    }

    /// Removes the newest pending callback about this evaluation id.
    pub(crate) fn drop_callback(&mut self, id: &str) {
        let is_about = |call: &Arc<FrontEndCall>| matches!(&call.content, CallContent::Status { id: other, .. } if other == id);
        let newest = self.calls.iter().rev().find(|(_, call)| is_about(call)).map(|(number, _)| *number);
        newest.map(|number| self.callback_delivered(number));
    }

    /// Removes a callback. Returns false if it was not pending.
    pub(crate) fn callback_delivered(&mut self, number: u64) -> bool {
        self.calls.contains_key(&number) && Arc::make_mut(&mut self.calls).remove(&number).is_some()
    }
}

impl Ledger {
    /// The open evaluation with this id of the front end, or `None`.
    #[must_use]
    pub fn evaluation(&self, id: &str) -> Option<JobId> {
        self.recodex.job_of(id)
    }

    /// Returns true if this job is an evaluation.
    #[must_use]
    pub fn is_evaluation(&self, job: JobId) -> bool {
        self.spec(job).is_some_and(|spec| spec.extensions.recodex.is_some())
    }

    /// Returns true while no evaluations are accepted.
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.recodex.record.frozen
    }

    /// Numbers of evaluations by state.
    #[must_use]
    pub fn recodex(&self) -> RecodexCounts {
        let RecodexState { open, running, record } = &self.recodex;
        let queued = (open.len() as u64).saturating_sub(*running);
        RecodexCounts { evaluated: record.evaluated, failed: record.failed, running: *running, queued }
    }

    /// The pending callbacks to the front end, oldest first.
    pub fn pending_calls(&self) -> impl ExactSizeIterator<Item = &Arc<FrontEndCall>> {
        self.recodex.record.calls.values()
    }

    /// Number of the newest callback, delivered or not, or 0 if there is none.
    #[must_use]
    pub fn last_call(&self) -> u64 {
        self.recodex.record.last_call
    }
}

/// The callback for an ended evaluation. Returns `None` if the front end expects none.
pub(crate) fn callback_for(job: &Job) -> Option<CallContent> {
    let evaluation = job.spec.extensions.recodex.as_ref().filter(|evaluation| evaluation.notify)?;
    let failed = match job.state {
        JobState::Succeeded => None,
        JobState::Failed => Some(why_failed(job)),
        JobState::Cancelled => Some(String::from("Job was cancelled.")),
        _ => return None,
    };
    let failed = failed.map(|text| protocol::recodex::truncate(&text));
    Some(CallContent::Status { id: evaluation.id.clone(), failed })
}

fn why_failed(job: &Job) -> String {
    let error = job.result.as_ref().and_then(|outcome| outcome.error.clone()).unwrap_or_default();
    if job.result.as_ref().is_some_and(|outcome| is_bad_job(outcome)) {
        return error;
    }
    let again = (job.failures + job.lost).saturating_sub(1);
    let last = match job.reason {
        Some(FailureReason::Lost) => "The worker that had it is gone.",
        Some(FailureReason::Expired | FailureReason::Unsatisfiable) => {
            return String::from("No worker available for its headers.");
        }
        _ => &error,
    };
    alloc::format!("Job was reassigned too many ({again}) times. Last failure message was: {last}")
}
