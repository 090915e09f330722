//! Jobs that are answered with the result of an earlier one.

use alloc::sync::Arc;

use super::{EntryApplier, end_job};
use protocol::{EarlierResult, FactKind, JobId, JobSpec, JobState, Outcome};

/// The earlier job and its result.
pub(super) type JobAnswer = (JobId, Arc<Outcome>);

impl EntryApplier<'_> {
    /// Separates the earlier result that came with a new job from the specification that is kept. A result that has become too old is
    /// dropped, and the job runs.
    pub(super) fn take_answer(&self, spec: &Arc<JobSpec>) -> (Arc<JobSpec>, Option<JobAnswer>) {
        let mut spec = Arc::clone(spec);
        if spec.extensions.cache.as_ref().is_none_or(|rule| rule.answer.is_none()) {
            return (spec, None);
        }
        let mut taken = None;
        if let Some(rule) = &mut Arc::make_mut(&mut spec).extensions.cache {
            let answer = rule.answer_at(self.wall_ms).cloned();
            taken = answer.as_ref().and_then(|answer| Some((answer.job, answer.outcome.clone()?)));
            rule.answer =
                answer.filter(|_| taken.is_some()).map(|kept| EarlierResult { outcome: None, ..kept });
        }
        (spec, taken)
    }

    /// Ends a job that was accepted just now with an earlier result.
    pub(super) fn end_with(&mut self, id: JobId, (by, outcome): JobAnswer) {
        let wall_ms = self.ledger.wall_ms;
        self.change(id, FactKind::Answered { job: id, by }, |job| {
            job.result = Some(outcome);
            end_job(job, JobState::Succeeded, None, wall_ms);
        });
        self.add_end_callback(id);
    }
}
