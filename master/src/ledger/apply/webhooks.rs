//! Records which calls are owed to webhooks, and which are settled.

use alloc::string::ToString;
use alloc::sync::Arc;

use protocol::{BatchEnd, CallLoss, CallSubject, FactKind, JobId, JobState, Webhook};

use super::EntryApplier;

impl EntryApplier<'_> {
    /// Adds the calls for a job that has just ended.
    pub(super) fn owe_calls_of_job(&mut self, id: JobId) {
        let Some(job) = self.changed_job(id).filter(|job| !job.spec.extensions.webhooks.is_empty()) else {
            return;
        };
        let (state, webhooks) = (job.state, job.spec.extensions.webhooks.clone());
        self.owe_calls(&CallSubject::Job(id), state, &webhooks);
    }

    /// Adds the calls for a batch that has just ended.
    pub(super) fn owe_calls_of_batch(&mut self, id: JobId, end: JobState) {
        let Some(record) = self.ledger.batch(id).filter(|record| !record.webhooks.is_empty()) else { return };
        let ended = BatchEnd {
            id,
            name: record.name.clone(),
            round: record.round,
            state: end,
            counts: record.counts,
            started_wall_ms: record.started_wall_ms,
            finished_wall_ms: self.ledger.wall_ms,
        };
        let webhooks = record.webhooks.clone();
        self.owe_calls(&CallSubject::Batch(Arc::new(ended)), end, &webhooks);
    }

    /// Adds a call for each webhook that wants such an end. If too many are owed then, the oldest are given up.
    pub(super) fn owe_calls(&mut self, about: &CallSubject, end: JobState, webhooks: &[Arc<Webhook>]) {
        let now = (self.ledger.epoch(), self.ledger.clock_ms);
        for (position, webhook) in (1..).zip(webhooks).filter(|(_, webhook)| webhook.wants(end)) {
            self.ledger.owed_calls.add(about.clone(), (position, webhook), now);
            while let Some(oldest) = self.ledger.owed_calls.surplus() {
                self.lose_call(oldest, CallLoss::TooMany);
            }
        }
    }

    /// Settles calls. Those that are not owed are ignored.
    pub(super) fn settle_calls(&mut self, delivered: &[u64], lost: &[(u64, CallLoss)]) -> Option<()> {
        let mut settled = 0;
        for number in delivered {
            settled += usize::from(self.ledger.owed_calls.remove(*number).is_some());
        }
        for (number, cause) in lost {
            settled += usize::from(self.lose_call(*number, *cause).is_some());
        }
        (settled > 0).then_some(())
    }

    fn lose_call(&mut self, number: u64, cause: CallLoss) -> Option<()> {
        let call = self.ledger.owed_calls.remove(number)?;
        let host = call.webhook.host().to_string();
        self.add_fact(FactKind::CallLost { call: number, about: call.about.clone(), host, cause });
        Some(())
    }
}
