//! Holds and releases waiting jobs, and changes their priority.

use alloc::string::ToString;
use alloc::sync::Arc;

use super::EntryApplier;
use crate::ledger::Effect;
use protocol::{
    Adjustment, Answer, AttemptRef, FactKind, ForwardId, JobId, JobState, Mutant, NodeId, Refusal,
};

impl EntryApplier<'_> {
    pub(super) fn adjust(&mut self, id: JobId, adjustment: Adjustment, origin: &ForwardId) {
        // The request does not create any job.
        self.decide_once(origin, (id, 0), |this| {
            this.decide_adjustment(id, adjustment).map_or_else(Answer::Refused, |()| Answer::Done)
        });
    }

    fn decide_adjustment(&mut self, id: JobId, adjustment: Adjustment) -> Result<(), Refusal> {
        let stored = self.ledger.jobs.get(&id).ok_or(Refusal::NotFound)?;
        let (state, spec) = (stored.state(), stored.spec());
        if state.is_terminal() {
            return Err(Refusal::Ended { job: id });
        }
        if let Adjustment::Requeue(attempt) = adjustment {
            return self.mark_requeued(id, attempt);
        }
        if adjustment.is_met_by(spec) {
            return Ok(());
        }
        if state == JobState::Running {
            return Err(Refusal::Running { job: id });
        }
        if !adjustment.suits(spec) {
            return Err(Refusal::Impossible("an evaluation of ReCodEx cannot be held".to_string()));
        }
        if let Adjustment::Priority(priority) = adjustment
            && let Some(why) = self.ledger.quotas.priority_excess(spec.turn(), priority)
        {
            return Err(Refusal::Impossible(why));
        }
        let what = FactKind::Adjusted { job: id, adjustment, priority_before: spec.priority };
        self.change(id, what, |job| adjustment.apply_to(Arc::make_mut(&mut job.spec)));
        Ok(())
    }

    /// Refuses an assignment that a hold has overtaken, and tells the leader that it is settled.
    pub(super) fn refuse_held(&mut self, attempt: AttemptRef, node: NodeId) -> Option<()> {
        if self.ledger.breaks(Mutant::AssignsHeld) {
            return Some(());
        }
        if !self.ledger.is_held(attempt.job) {
            return Some(());
        }
        self.effects.push(Effect::NotAssigned { attempt, node });
        None
    }
}
