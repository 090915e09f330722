//! Events of attached workers.
//!
//! A ReCodEx worker may connect while it is running an attempt. The ledger may have that at another node, at an earlier run
//! of this node, or as lost. It must record the reassignment to this node before the leader hears of the attempt: otherwise
//! the leader would discard the result.

use std::collections::BTreeMap;

use master::is_recorded;
use protocol::recodex::{Headers, RecodexCommand};
use protocol::{Answer, Attempt, AttemptRef, AttemptState, Outcome, Refusal, Request};
use worker::{AttachedAction, ClaimedJob, RequestOutcome, WorkerId};

use crate::Output;
use crate::core::NodeCore;

/// Request ids of reassignments count down from here; those of users count up from 1.
const LAST_REQUEST_ID: u64 = u64::MAX;

/// An event of an attached worker.
#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "most events are results, and a box would cost each an allocation"
)]
pub enum AttachedEvent {
    /// A lab worker registered for this class, or reported again that it is connected and free.
    Free(String),
    /// A ReCodEx worker registered. The headers of a known worker are added to its earlier ones.
    Registered {
        /// Its capabilities.
        headers: Headers,
        /// The front end's id of the job that the worker is running.
        current_job: Option<String>,
    },
    /// It sent a message.
    Seen,
    /// Its connection closed.
    Disconnected,
    /// It returned a result and is free. A lab worker names the class that it serves from now on.
    Done(Outcome, Option<String>),
}

/// Reassignments that were requested and not yet decided.
#[derive(Debug, Default)]
pub(crate) struct PendingReassignments {
    pending: BTreeMap<u64, AttemptRef>,
    /// Workers whose current job this node's ledger does not know, with the front end's id of the job.
    unknown: BTreeMap<WorkerId, String>,
    count: u64,
}

impl NodeCore {
    pub(crate) fn on_attached(&mut self, worker: WorkerId, event: AttachedEvent) {
        match event {
            AttachedEvent::Free(class) => {
                if !self.worker.attach_lab_worker(worker, &class) {
                    self.outputs.push(Output::Attached(worker, AttachedAction::Refused));
                }
            }
            AttachedEvent::Registered { headers, current_job } => {
                self.register_recodex_worker(worker, &headers, current_job)
            }
            AttachedEvent::Seen => self.worker.on_worker_seen(worker),
            AttachedEvent::Disconnected => self.worker.on_worker_left(worker),
            AttachedEvent::Done(outcome, Some(class)) => self.worker.on_lab_result(worker, &class, outcome),
            AttachedEvent::Done(outcome, None) => self.recodex_worker_done(worker, outcome),
        }
    }

    /// Passes an action of the worker to the driver.
    pub(crate) fn output_attached(&mut self, worker: WorkerId, action: AttachedAction) {
        if matches!(action, AttachedAction::Lost(_)) {
            self.reassignments.unknown.remove(&worker);
        }
        self.outputs.push(Output::Attached(worker, action));
    }

    fn register_recodex_worker(&mut self, worker: WorkerId, headers: &Headers, current_job: Option<String>) {
        let attempt = current_job.as_deref().and_then(|id| self.find_attempt(id));
        let claimed = match (attempt, &current_job) {
            (Some(attempt), _) => ClaimedJob::Attempt(attempt),
            (None, Some(_)) => ClaimedJob::Unknown,
            (None, None) => ClaimedJob::Nothing,
        };
        let reassigned = attempt.filter(|attempt| self.is_elsewhere(*attempt));
        self.reassignments.unknown.remove(&worker);
        if !self.worker.attach_recodex_worker(worker, headers, claimed, reassigned.is_some()) {
            self.outputs.push(Output::Attached(worker, AttachedAction::Refused));
        } else if let Some(attempt) = reassigned {
            self.request_reassignment(attempt);
        } else if let (ClaimedJob::Unknown, Some(id)) = (claimed, current_job) {
            self.reassignments.unknown.insert(worker, id);
        }
    }

    /// Checks again for workers with an unknown job whether the ledger knows the job by now.
    pub(crate) fn match_unknown_jobs(&mut self) {
        for (worker, id) in self.reassignments.unknown.clone() {
            if self.find_attempt(&id).is_some() {
                self.register_recodex_worker(worker, &Headers::new(), Some(id));
            }
        }
    }

    /// A worker returned a result. If its job was unknown when it registered, the ledger may know it by now.
    fn recodex_worker_done(&mut self, worker: WorkerId, outcome: Outcome) {
        let unknown = self.reassignments.unknown.remove(&worker);
        if let Some(attempt) = unknown.and_then(|id| self.find_attempt(&id)) {
            let reassigns = self.is_elsewhere(attempt);
            self.worker.on_late_result(attempt, outcome.clone(), reassigns);
            if reassigns {
                self.request_reassignment(attempt);
            }
        }
        self.worker.on_recodex_result(worker, outcome);
    }

    /// Finds the attempt of a worker that names only its job. With several attempts this is a guess: one whose worker
    /// disconnected from here, else the newest lost one, else the current one. A wrong guess does no harm: the first
    /// success ends the job.
    fn find_attempt(&self, id: &str) -> Option<AttemptRef> {
        let job = self.ledger.evaluation(id)?;
        let lost_or_current = || {
            let job = self.ledger.changed_job(job).filter(|job| !job.state.is_terminal())?;
            let lost = |attempt: &&Attempt| attempt.state == AttemptState::Lost && !is_recorded(attempt);
            let lost = job.attempts.iter().rev().find(lost);
            let known = lost.or_else(|| job.current())?;
            Some(AttemptRef { job: job.id, attempt: known.number })
        };
        self.worker
            .disconnected_holder(job)
            .or_else(lost_or_current)
            .or_else(|| self.worker.connected_holder(job))
    }

    /// Whether the ledger does not assign an attempt to the current run of this node.
    fn is_elsewhere(&self, attempt: AttemptRef) -> bool {
        let member = &self.settings.member;
        let job = self.ledger.changed_job(attempt.job);
        let known = job.and_then(|job| job.attempts.get((attempt.attempt as usize).checked_sub(1)?));
        known.is_none_or(|known| {
            (known.node, known.boot) != (member.id, member.boot) || known.state == AttemptState::Lost
        })
    }

    fn request_reassignment(&mut self, attempt: AttemptRef) {
        let request_id = LAST_REQUEST_ID - self.reassignments.count;
        self.reassignments.count += 1;
        let (node, boot) = (self.settings.member.id, self.settings.member.boot);
        let request = Request::Recodex(RecodexCommand::Adopt { attempt, node, boot });
        match self.gateway.forward(request_id, request) {
            Ok(()) => drop(self.reassignments.pending.insert(request_id, attempt)),
            // The worker's result may be dropped then, and the job runs again.
            Err(_) => self.worker.on_adopted(attempt),
        }
    }

    /// Whether a request id belongs to a reassignment. If so, handles its answer.
    pub(crate) fn is_reassignment(&mut self, request_id: u64, outcome: &RequestOutcome) -> bool {
        let Some(attempt) = self.reassignments.pending.remove(&request_id) else { return false };
        match outcome {
            // The ledger may not have recorded the current run of this node yet.
            RequestOutcome::NoQuorum { .. }
            | RequestOutcome::Answer(Answer::Refused(Refusal::Stale | Refusal::Starting))
                if self.worker.holds(attempt) =>
            {
                self.request_reassignment(attempt);
            }
            _ => self.worker.on_adopted(attempt),
        }
        true
    }
}
