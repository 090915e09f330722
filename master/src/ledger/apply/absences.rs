//! Records that a member restarts or is silent, and moves its attempts to the run that has taken them over.

use alloc::vec::Vec;

use protocol::{Answer, AttemptRef, Boot, FactKind, ForwardId, JobId, NodeId, Refusal, Silence};

use super::EntryApplier;

impl EntryApplier<'_> {
    pub(super) fn announce_restart(&mut self, origin: &ForwardId) {
        self.decide_for_run(origin, |this| {
            this.ledger.absences.restarts.insert(origin.gateway, (origin.boot, this.ledger.clock_ms));
        });
    }

    /// Evaluations stay with their run: their workers name them when they connect again.
    pub(super) fn adopt_attempts(&mut self, since: Boot, origin: &ForwardId) {
        let (node, boot) = (origin.gateway, origin.boot);
        self.decide_for_run(origin, |this| {
            let ledger = &*this.ledger;
            let is_handed = |(attempt, of): &(AttemptRef, Boot)| {
                (since..boot).contains(of)
                    && ledger.spec(attempt.job).is_some_and(|spec| spec.extensions.recodex.is_none())
            };
            let handed: Vec<(AttemptRef, Boot)> = ledger.attempts_on(node).filter(is_handed).collect();
            for (attempt, _) in handed {
                this.change(attempt.job, FactKind::Continued { attempt, node }, |job| {
                    job.attempts.last_mut().into_iter().for_each(|current| current.boot = boot);
                });
            }
        });
    }

    /// Carries out a request that a node makes about itself, if its run is the member's.
    fn decide_for_run(&mut self, origin: &ForwardId, change: impl FnOnce(&mut Self)) {
        self.decide_once(origin, (JobId(0), 0), |this| {
            if this.ledger.member(origin.gateway).is_none_or(|member| member.boot != origin.boot) {
                return Answer::Refused(Refusal::NotFound);
            }
            change(this);
            Answer::Done
        });
    }

    pub(super) fn set_silence(&mut self, node: NodeId, silence: Option<Silence>) -> Option<()> {
        self.ledger.member(node)?;
        match silence {
            Some(silence) => self.ledger.absences.silences.insert(node, silence),
            None => self.ledger.absences.silences.remove(&node),
        };
        Some(())
    }
}
