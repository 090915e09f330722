//! The leader's part of [updates](protocol::update).
//!
//! The queue finds a job by its fields, and an assignment is applied without a look at them. So a job is out of the queue from the
//! acceptance of its update until that is decided. An assignment that was planned before comes earlier in the log.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{AttemptRef, Boot, JobId, Mutant, NodeId, TimeLimit, ToNode};

use crate::leader::applied::must_be_decided;
use crate::leader::{Master, RequestOrigin};
use crate::ledger::Ledger;

/// The `Update` commands in flight.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingUpdates(BTreeSet<(JobId, RequestOrigin)>);

impl Master {
    /// Whether the job must stay out of the queue.
    pub(crate) fn is_updating(&self, job: JobId) -> bool {
        let first = RequestOrigin { gateway: NodeId(0), boot: Boot(0), number: 0 };
        self.updates.0.range((job, first)..).next().is_some_and(|(other, _)| *other == job)
    }

    /// Takes a job out of the queue, because its update is proposed.
    pub(crate) fn begin_update(&mut self, ledger: &Ledger, job: JobId, requester: RequestOrigin) {
        if self.breaks(Mutant::PlansDuringUpdate) {
            return;
        }
        self.updates.0.insert((job, requester));
        self.queue.remove(ledger, job);
        self.reservations.forget_skipped(job);
        self.end_reservation(job);
    }

    /// Puts the job back if the request that was decided is an update of it.
    pub(crate) fn end_update(&mut self, ledger: &Ledger, job: JobId, requester: RequestOrigin) {
        if !self.updates.0.remove(&(job, requester)) {
            return;
        }
        self.sync_job(ledger, job);
        if ledger.job(job).is_some_and(|job| must_be_decided(&job)) {
            self.undecided.insert(job);
        }
    }

    /// Gives the slot of a running job its new fields, from which backfill takes its end and the limits of keys their counts.
    pub(crate) fn on_updated(&mut self, ledger: &Ledger, id: JobId) {
        let Some(job) = ledger.changed_job(id) else { return };
        let Some(current) = job.current() else { return };
        let attempt = AttemptRef { job: id, attempt: current.number };
        if let Some(peer) = self.peers.get_mut(&current.node)
            && let Some(mut slot) = peer.slots().get(&attempt).cloned()
        {
            slot.spec = Some(Arc::clone(&job.spec));
            peer.occupy(attempt, slot);
        }
        // It may have left a key for which others wait.
        self.queue.release_all();
        self.queue.wake();
    }

    /// Tells a node the time limits of its `expected` attempts whose jobs were updated. The answer with this `number` follows.
    pub(crate) fn send_time_limits(
        &mut self,
        ledger: &Ledger,
        to: NodeId,
        number: u64,
        expected: &[AttemptRef],
    ) {
        let mut limits = Vec::new();
        for attempt in expected {
            if let Some(spec) = ledger.spec(attempt.job).filter(|spec| spec.extensions.updated) {
                limits.push((*attempt, TimeLimit::of(spec)));
            }
        }
        if !limits.is_empty() {
            self.send(to, ToNode::TimeLimits { number, limits });
        }
    }
}
