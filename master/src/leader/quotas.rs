//! The leader's part of the [limits of submitters](protocol::quota): it writes its own to the log, and enforces `running`. As for a
//! [key](super::key_limiter), that limit holds both for the jobs that run according to the ledger and for the slots in use.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::quota::LEVEL;
use protocol::{ClusterChange, Command, Refusal};

use crate::leader::Master;
use crate::ledger::Ledger;

impl Master {
    /// Called when this node begins to lead and when the level rises, so the limits precede all jobs that it accepts.
    pub(crate) fn propose_quotas(&mut self, ledger: &Ledger) {
        if ledger.level() >= LEVEL && *ledger.quotas() != *self.settings.quotas {
            self.push(Command::Configure(ClusterChange::Quotas(Arc::clone(&self.settings.quotas))));
        }
    }

    /// The answer to new work while there are limits that the ledger cannot enforce.
    pub(crate) fn early_quotas(&self, ledger: &Ledger) -> Option<Refusal> {
        let why = "the leader has the setting limits, which works only after all nodes are updated";
        (ledger.level() < LEVEL && !self.settings.quotas.is_empty()).then(|| Refusal::NotNow(why.to_string()))
    }

    /// Whether a submitter runs as many jobs as it may. The shares must be up to date.
    pub(crate) fn is_at_limit(&self, ledger: &Ledger, submitter: &str) -> bool {
        self.settings.quotas.of(submitter).running.is_some_and(|most| {
            let committed =
                ledger.jobs_of_submitter(submitter).running + self.key_limiter.of_submitter(submitter);
            committed.max(self.queue.slots_of(submitter)) >= most
        })
    }

    /// Includes the submitters in the next scan that are below their limit again.
    pub(crate) fn release_submitters(&mut self, ledger: &Ledger) {
        if self.queue.submitters_to_recheck().next().is_none() {
            return;
        }
        self.update_queue_order();
        let free = self.queue.submitters_to_recheck().filter(|name| !self.is_at_limit(ledger, name));
        for name in free.cloned().collect::<Vec<_>>() {
            self.queue.set_at_limit(&name, false);
        }
    }
}
