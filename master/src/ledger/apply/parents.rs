//! Jobs that start after others: which are accepted, and how a parent's end ends the job.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{EntryApplier, end_job};
use protocol::{Answer, Batch, FactKind, FailureReason, Job, JobId, JobSpec, JobState, Parent, Refusal};

impl EntryApplier<'_> {
    /// Refuses a job if the end of a parent is unknown here: it has left the ledger since the gateway looked.
    pub(super) fn unsettled(&self, spec: &JobSpec) -> Option<Answer> {
        self.unsettled_beside(spec, |_| false)
    }

    /// The same for all jobs of a batch, which may wait for each other.
    pub(super) fn unsettled_batch(&self, batch: &Batch) -> Option<Answer> {
        let jobs = batch.specs.len() as u128;
        let is_in_batch = |id: JobId| id.0.wrapping_sub(batch.first.0) < jobs;
        batch.specs.iter().find_map(|spec| self.unsettled_beside(spec, is_in_batch))
    }

    fn unsettled_beside(&self, spec: &JobSpec, is_submitted: impl Fn(JobId) -> bool) -> Option<Answer> {
        let is_known = |parent: &Parent| {
            parent.ended.is_some()
                || is_submitted(parent.job)
                || self.ledger.holds(parent.job)
                // The final job of a new batch waits for that batch.
                || spec.extensions.batch == Some(parent.job)
                || self.ledger.batch(parent.job).is_some()
        };
        let unknown = spec.extensions.after.iter().find(|parent| !is_known(parent))?;
        Some(Answer::Refused(Refusal::Unsettled { parent: unknown.job }))
    }

    /// Ends a job because one of its parents ended otherwise than wanted.
    pub(super) fn fail_dependent(&mut self, id: JobId, parents: Vec<Parent>) {
        let (reason, wall_ms) = (FailureReason::Dependency, self.ledger.wall_ms);
        self.change(id, FactKind::Expired { job: id, reason }, |job| {
            record_ends(job, parents);
            end_job(job, JobState::Failed, Some(reason), wall_ms);
        });
        self.add_end_callback(id);
    }
}

/// Writes the ends of the parents into the job, because the parents are forgotten sooner.
pub(super) fn record_ends(job: &mut Job, parents: Vec<Parent>) {
    if !parents.is_empty() {
        Arc::make_mut(&mut job.spec).extensions.after = parents;
    }
}
