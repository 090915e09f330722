//! Cancels jobs.

use protocol::{AttemptState, FactKind, JobId, JobState, Mutant};

use super::{EntryApplier, end_job};

impl EntryApplier<'_> {
    pub(super) fn cancel(&mut self, id: JobId) -> Option<()> {
        if self.ledger.breaks(Mutant::CancelsEnded) && self.ledger.state(id)? == JobState::Succeeded {
            self.change(id, FactKind::Cancelled { job: id }, |job| {
                (job.state, job.result) = (JobState::Cancelled, None);
            });
            return Some(());
        }
        self.end_by_cancel(id)?;
        self.add_end_callback(id);
        Some(())
    }

    /// Cancels a job without a word to a front end.
    pub(super) fn end_by_cancel(&mut self, id: JobId) -> Option<()> {
        self.ledger.state(id).filter(|state| !state.is_terminal())?;
        let wall_ms = self.ledger.wall_ms;
        self.change(id, FactKind::Cancelled { job: id }, |job| {
            for attempt in job.attempts.iter_mut().filter(|a| a.state == AttemptState::Running) {
                attempt.state = AttemptState::Cancelled;
            }
            end_job(job, JobState::Cancelled, None, wall_ms);
        });
        Some(())
    }
}
