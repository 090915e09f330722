//! Applies the commands of ReCodEx and records the pending callbacks to its front end.

use super::{EntryApplier, attempt_ref};
use crate::ledger::gateway_sessions::RequestStatus;
use crate::ledger::is_recorded;
use crate::ledger::recodex::callback_for;
use protocol::recodex::{CallContent, RecodexCommand, truncate};
use protocol::{
    Answer, AttemptRef, AttemptState, Boot, FactKind, ForwardId, JobId, JobSpec, JobState, NodeId, Refusal,
};

impl EntryApplier<'_> {
    /// Executes a ReCodEx command. Like a submission, a repeated request gets the recorded answer.
    pub(super) fn apply_recodex(&mut self, command: &RecodexCommand, origin: &ForwardId) {
        // The request does not create any job.
        self.decide_once(origin, (JobId(0), 0), |this| this.execute_recodex(command, origin));
    }

    fn execute_recodex(&mut self, command: &RecodexCommand, origin: &ForwardId) -> Answer {
        match command {
            RecodexCommand::Freeze { frozen } => {
                if core::mem::replace(&mut self.ledger.recodex.record.frozen, *frozen) != *frozen {
                    self.add_fact(FactKind::Frozen { frozen: *frozen });
                }
                Answer::Done
            }
            RecodexCommand::Adopt { attempt, node, boot } => match self.adopt(*attempt, *node, *boot) {
                Ok(()) => Answer::Done,
                Err(refusal) => Answer::Refused(refusal),
            },
            RecodexCommand::Withdraw { number, job } => {
                self.withdraw(*number, *job, origin);
                Answer::Done
            }
            RecodexCommand::Notify { text } => {
                self.add_callback(CallContent::Error { message: truncate(text) });
                Answer::Done
            }
            RecodexCommand::Delivered { number } => {
                match self.ledger.recodex.record.callback_delivered(*number) {
                    true => Answer::Done,
                    false => Answer::Refused(Refusal::NotFound),
                }
            }
        }
    }

    /// Moves an attempt to the node and run that its ReCodEx worker is connected to now. The result will arrive there.
    /// If the attempt was lost and no other one followed, it is running again.
    fn adopt(&mut self, attempt: AttemptRef, node: NodeId, boot: Boot) -> Result<(), Refusal> {
        if self.ledger.member(node).is_none_or(|member| member.boot != boot) {
            return Err(Refusal::Stale);
        }
        let AttemptRef { job: id, attempt: number } = attempt;
        let job = self
            .changed_job(id)
            .filter(|job| job.spec.extensions.recodex.is_some())
            .ok_or(Refusal::NotFound)?;
        let index = (number as usize).checked_sub(1).ok_or(Refusal::NotFound)?;
        let known = job.attempts.get(index).ok_or(Refusal::NotFound)?;
        if job.state.is_terminal() || is_recorded(known) {
            return Err(Refusal::Ended { job: id });
        }
        let is_given_up = known.state == AttemptState::Lost && index + 1 == job.attempts.len();
        let counts_again = is_given_up && matches!(job.state, JobState::Queued | JobState::Scheduled);
        let state = if counts_again { JobState::Running } else { job.state };
        self.change(id, FactKind::Adopted { attempt: attempt_ref(id, index), node, state }, |job| {
            let attempt = &mut job.attempts[index];
            (attempt.node, attempt.boot) = (node, boot);
            if counts_again {
                (attempt.state, attempt.finished_wall_ms) = (AttemptState::Running, None);
                (job.not_before_ms, job.not_before_wall_ms) = (None, None);
                job.state = JobState::Running;
            }
        });
        Ok(())
    }

    /// Undoes a submission that the front end was told is rejected. An undecided one is refused in advance; a job is
    /// cancelled without a callback.
    fn withdraw(&mut self, number: u64, job: JobId, origin: &ForwardId) {
        let submission = ForwardId { number, ..*origin };
        let is_undecided =
            number > 0 && matches!(self.ledger.gateways.status(&submission), RequestStatus::Unanswered);
        if is_undecided {
            let keep = self.ledger.limits.answers;
            self.ledger.gateways.record(&submission, Answer::Refused(Refusal::Withdrawn), keep);
            return;
        }
        // The front end already knows of the rejection, so this cancel adds no callback. If the evaluation's id was
        // already open, this job does not exist. If the job has already ended, its callback is removed unless it was delivered.
        if self.end_by_cancel(job).is_none()
            && let Some(evaluation) = self.ledger.spec(job).and_then(|spec| spec.extensions.recodex.clone())
        {
            self.ledger.recodex.record.drop_callback(&evaluation.id);
        }
    }

    /// The answer for an evaluation whose id is already open, or that is refused because evaluations are frozen.
    /// Otherwise `None`.
    pub(super) fn evaluation_answer(&self, spec: &JobSpec) -> Option<Answer> {
        let evaluation = spec.extensions.recodex.as_ref()?;
        match self.ledger.evaluation(&evaluation.id) {
            Some(job) => Some(Answer::Accepted { job, replayed: true }),
            None => self.ledger.is_frozen().then_some(Answer::Refused(Refusal::Frozen)),
        }
    }

    /// Counts the end of an evaluation's attempt, and adds a callback if the job has ended too.
    pub(super) fn attempt_ended(&mut self, id: JobId, succeeded: bool) {
        if self.changed_job(id).is_some_and(|job| job.spec.extensions.recodex.is_some()) {
            let record = &mut self.ledger.recodex.record;
            let count = if succeeded { &mut record.evaluated } else { &mut record.failed };
            *count += 1;
            self.add_end_callback(id);
        }
    }

    /// Adds a callback to the front end if the job is an evaluation that has ended.
    pub(super) fn add_end_callback(&mut self, id: JobId) {
        if let Some(content) = self.ledger.changed_job(id).and_then(|job| callback_for(job)) {
            self.add_callback(content);
        }
    }

    fn add_callback(&mut self, content: CallContent) {
        if let Some(call) = self.ledger.recodex.record.add_callback(content) {
            self.add_fact(FactKind::CallDropped { call });
        }
    }
}
