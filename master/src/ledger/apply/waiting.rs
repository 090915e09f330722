//! The ends of a job's waiting: its time has come, its parents have ended, its pause is over, or it is too late to start.

use alloc::vec::Vec;

use super::parents::record_ends;
use super::{EntryApplier, end_job};
use protocol::{FactKind, FailureReason, JobId, JobState, Parent, ParentsVerdict};

impl EntryApplier<'_> {
    /// Queues a job that could not start when it was accepted, or ends it if a parent ended otherwise than wanted.
    pub(super) fn ready(&mut self, id: JobId) -> Option<()> {
        let stored = self.ledger.jobs.get(&id)?;
        let waits = matches!(stored.state(), JobState::Scheduled | JobState::Blocked);
        let is_first = stored.changed().is_none_or(|job| job.attempts.is_empty());
        (waits && is_first).then_some(())?;
        let has_time = stored.times().start_wall_ms.is_none_or(|start_ms| start_ms <= self.wall_ms);
        let mut parents = Vec::new();
        if stored.state() == JobState::Blocked {
            let after = &stored.spec().extensions.after;
            parents.extend(self.ledger.parents(after));
            match self.ledger.parents_verdict(stored.spec()) {
                ParentsVerdict::Open => return None,
                ParentsVerdict::Fulfilled if stored.spec().extensions.needs_resolution() => return None,
                ParentsVerdict::Fulfilled => {}
                ParentsVerdict::Broken => {
                    let failed = self.ledger.awaited_steps(stored.spec()).find(|step| step.counts.open == 0);
                    if let Some(step) = failed {
                        let error =
                            alloc::format!("did not start, because the step {} did not succeed", step.name);
                        return self.fail_blocked(id, FailureReason::Dependency, error);
                    }
                    self.fail_dependent(id, parents);
                    return Some(());
                }
            }
        }
        has_time.then_some(())?;
        self.queue(id, parents);
        self.ledger.restart_queue_time(id);
        Some(())
    }

    /// Queues a job again after the pause that followed a failure.
    pub(super) fn release(&mut self, id: JobId) -> Option<()> {
        let job = self.changed_job(id).filter(|job| job.state == JobState::Scheduled)?;
        // A job without such a pause waits for its time to start.
        job.not_before_ms.filter(|pause_end_ms| *pause_end_ms <= self.ledger.clock_ms)?;
        self.queue(id, Vec::new());
        Some(())
    }

    pub(super) fn queue(&mut self, id: JobId, parents: Vec<Parent>) {
        self.change(id, FactKind::Released { job: id }, |job| {
            record_ends(job, parents);
            job.state = JobState::Queued;
            job.not_before_ms = None;
            job.not_before_wall_ms = None;
        });
    }

    pub(super) fn expire(&mut self, id: JobId, reason: FailureReason) -> Option<()> {
        let stored = self.ledger.jobs.get(&id)?;
        (!stored.state().is_terminal() && stored.state() != JobState::Running).then_some(())?;
        if reason == FailureReason::Expired {
            stored.times().expires_wall_ms.filter(|expires_ms| *expires_ms <= self.wall_ms)?;
        }
        let wall_ms = self.ledger.wall_ms;
        self.change(id, FactKind::Expired { job: id, reason }, |job| {
            end_job(job, JobState::Failed, Some(reason), wall_ms);
        });
        self.add_end_callback(id);
        Some(())
    }
}
