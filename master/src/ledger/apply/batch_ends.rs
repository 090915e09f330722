//! What the end of a job means for its batch: the counts change, the final job starts, or the batch ends.

use alloc::vec;

use super::EntryApplier;
use protocol::{FactKind, FinalJob, JobId, JobState, Parent};

impl EntryApplier<'_> {
    /// Counts the end of a job for its batch.
    pub(super) fn count_end(&mut self, batch: JobId, job: JobId, state: JobState) {
        let ended = self.changed_job(job);
        let step = ended.and_then(|job| job.spec.extensions.step.as_ref()).map(|step| step.position);
        let cached_step = step.filter(|_| ended.is_some_and(|job| job.answered_by().is_some()));
        self.ledger.batches.change(batch, |record| match &mut record.final_job {
            Some(last) if last.job == job => last.end = Some(state),
            _ => {
                record.change_counts(step, |counts| {
                    counts.open -= 1;
                    *counts.of(state) += 1;
                });
                if let Some(step) = cached_step.and_then(|position| record.steps.get_mut(position)) {
                    step.cached += 1;
                }
                if state != JobState::Succeeded {
                    alloc::sync::Arc::make_mut(&mut record.unsuccessful).insert(job, state);
                }
            }
        });
        self.check_items(batch);
    }

    /// Starts the final job of a batch if all items have ended, or ends the batch if that one has ended too.
    pub(super) fn check_items(&mut self, batch: JobId) {
        let Some(record) = self.ledger.batch(batch) else { return };
        match (record.counts.end(), record.final_job) {
            (None, _) => {}
            (Some(items), Some(last)) if last.end.is_none() => self.start_final(batch, last, items),
            _ => self.end_batch(batch),
        }
    }

    /// Queues the final job if the items ended as it wants, or else ends it.
    fn start_final(&mut self, batch: JobId, last: FinalJob, items: JobState) {
        if self.ledger.state(last.job) != Some(JobState::Blocked) {
            return;
        }
        let parents = vec![Parent { job: batch, on: last.on, ended: Some(items) }];
        if last.on.accepts(items) {
            self.queue(last.job, parents);
            self.ledger.restart_queue_time(last.job);
        } else {
            self.fail_dependent(last.job, parents);
        }
    }

    /// Ends the current round of a batch. This is the only place where that happens, and it happens once in each round. So the calls
    /// that are owed for the end of a batch are recorded here.
    fn end_batch(&mut self, batch: JobId) {
        let Some((round, state, counts)) = self.ledger.end_batch(batch) else { return };
        self.add_fact(FactKind::BatchEnded { batch, round, state, counts });
        self.owe_calls_of_batch(batch, state);
    }
}
