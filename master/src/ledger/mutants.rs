//! Rules of applying commands that are broken on purpose. The simulator proves that it finds each fault.

use alloc::sync::Arc;

use crate::ledger::apply::EntryApplier;
use protocol::{AttemptRef, AttemptState, FactKind, Job, JobId, JobState, Mutant, NodeId, Outcome};

impl crate::ledger::Ledger {
    /// Returns true if the job waits for its own time to start.
    pub(crate) fn waits_for_start(&self, id: JobId) -> bool {
        self.jobs.get(&id).is_some_and(|stored| stored.times().start_wall_ms.is_some())
    }
}

impl EntryApplier<'_> {
    /// Removes a lost attempt, so that the next one reuses its number.
    pub(crate) fn reuse_number(&mut self, id: JobId, number: u32) -> u32 {
        let queued = |job: &&Arc<Job>| job.state == JobState::Queued && !job.attempts.is_empty();
        if !self.ledger.breaks(Mutant::SameAttemptNumber) || self.changed_job(id).filter(queued).is_none() {
            return number;
        }
        let rev = self.rev();
        self.ledger.change(id, rev, |job| job.attempts.truncate(job.attempts.len() - 1));
        number - 1
    }

    pub(crate) fn overwrite(&mut self, id: JobId, number: u32, node: NodeId, outcome: &Arc<Outcome>) {
        let attempt = AttemptRef { job: id, attempt: number };
        let state = JobState::Succeeded;
        self.change(id, FactKind::Finished { attempt, node, state, reason: None }, |job| {
            job.state = state;
            job.reason = None;
            job.result = Some(Arc::clone(outcome));
            if let Some(attempt) = job.attempts.get_mut(number as usize - 1) {
                attempt.state = AttemptState::Succeeded;
            }
        });
    }
}
