//! Takes attempts back: because they are lost, or because a user requeues their job.
//!
//! A requeued job keeps running until its attempt has ended or is lost, so that two programs never write the same checkpoint.

use protocol::{
    Adjustment, AttemptRef, AttemptState, FactKind, JobId, JobState, LossCause, NodeId, Outcome, Refusal,
};

use super::retry::counts;
use super::{EntryApplier, copy_outcome, end_job, schedule};

impl EntryApplier<'_> {
    pub(super) fn requeue(&mut self, id: JobId, number: u32, cause: LossCause) -> Option<()> {
        let job = self.changed_job(id)?;
        let attempt = job.current().filter(|a| a.number == number)?;
        if (job.spec.extensions.at_most_once || attempt.details.is_requeued) && cause == LossCause::Late {
            // The late attempt may still deliver its result, and no other node may start the job.
            return None;
        }
        let node = attempt.node;
        if attempt.details.is_requeued {
            self.end_requeued(AttemptRef { job: id, attempt: number }, node, None);
            return Some(());
        }
        let lost = job.lost + u32::from(counts(cause));
        let decision = self.after_loss(job, lost, cause);
        let (clock_ms, wall_ms) = (self.ledger.clock_ms, self.ledger.wall_ms);
        let attempt = AttemptRef { job: id, attempt: number };
        self.change(id, FactKind::Requeued { attempt, node, cause, state: decision.state }, |job| {
            if let Some(attempt) = job.attempts.last_mut() {
                attempt.state = AttemptState::Lost;
                attempt.finished_wall_ms = Some(wall_ms);
            }
            job.lost = lost;
            match decision.state {
                JobState::Failed => end_job(job, JobState::Failed, decision.reason, wall_ms),
                JobState::Scheduled => schedule(job, clock_ms, wall_ms, decision.pause_ms),
                _ => job.state = JobState::Queued,
            }
        });
        if cause == LossCause::NotStarted && decision.state != JobState::Failed {
            self.ledger.uncount_loss(id);
        }
        self.add_end_callback(id);
        Some(())
    }

    /// Marks an attempt of an open job as to be stopped. If it is not the current one, there is nothing to stop.
    pub(super) fn mark_requeued(&mut self, id: JobId, number: u32) -> Result<(), Refusal> {
        let job = self.ledger.job(id).ok_or(Refusal::NotFound)?;
        let refuse = |what| Err(Refusal::Impossible(alloc::format!("{what} cannot be requeued")));
        if job.spec.extensions.at_most_once {
            return refuse("a job with at_most_once");
        } else if job.spec.extensions.recodex.is_some() {
            return refuse("an evaluation of ReCodEx");
        } else if job.attempts.len() >= self.ledger.limits.attempts {
            return refuse("a job with so many attempts");
        }
        if job.current().is_some_and(|current| current.number == number && !current.details.is_requeued) {
            let what = FactKind::Adjusted {
                job: id,
                adjustment: Adjustment::Requeue(number),
                priority_before: job.spec.priority,
            };
            self.change(id, what, |job| job.attempts[number as usize - 1].details.is_requeued = true);
        }
        Ok(())
    }

    /// Queues a job whose marked attempt is gone. Not even a success counts: programs exit with 0 when they have saved their state.
    pub(super) fn end_requeued(&mut self, attempt: AttemptRef, node: NodeId, outcome: Option<&Outcome>) {
        let (state, wall_ms) = (JobState::Queued, self.ledger.wall_ms);
        self.change(
            attempt.job,
            FactKind::Requeued { attempt, node, cause: LossCause::Requested, state },
            |job| {
                let ended = &mut job.attempts[attempt.attempt as usize - 1];
                if let Some(outcome) = outcome {
                    copy_outcome(ended, outcome, None);
                }
                (ended.state, ended.finished_wall_ms) = (AttemptState::Cancelled, Some(wall_ms));
                job.state = state;
            },
        );
    }
}
