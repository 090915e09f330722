//! Keeps results until the leader confirms them, and sends them as the window allows.
//!
//! A result that waits for the window keeps its slot. So a node whose link is slower than its jobs starts no further ones.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::flow::SendWindow;
use protocol::{AttemptRef, Mutant, Outcome, ToMaster};

use super::{Action, Worker};
use crate::resend::{Resend, is_cheap};

/// A result that the leader has not confirmed yet.
#[derive(Clone, Debug)]
pub(super) struct UnsettledResult {
    pub(super) outcome: Arc<Outcome>,
    pub(super) resend: Resend,
    /// The result was never sent, and is not before its timer has run out ([`super::terminated`]).
    pub(super) is_held_back: bool,
}

impl UnsettledResult {
    pub(super) fn new(outcome: Arc<Outcome>) -> Self {
        Self { outcome, resend: Resend::SENT, is_held_back: false }
    }
}

/// Where the attempt of an unsent result has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeptSlot {
    Own,
    Attached,
}

impl Worker {
    /// Size of the results that the leader has not confirmed.
    #[must_use]
    pub fn unsettled_bytes(&self) -> usize {
        self.unsettled.values().map(|result| result.outcome.weight_bytes()).sum()
    }

    pub(super) fn keep_result(&mut self, attempt: AttemptRef, outcome: Outcome, slot: KeptSlot) {
        self.unsettled.insert(attempt, UnsettledResult::new(Arc::new(outcome)));
        self.send_result(attempt);
        if self.window.is_waiting(attempt) && !Mutant::FreesSlotBeforeSend.is(self.mutant) {
            self.kept_slots.insert(attempt, slot);
        }
    }

    pub(super) fn send_result(&mut self, attempt: AttemptRef) {
        let Some(result) = self.unsettled.get_mut(&attempt).filter(|result| !result.is_held_back) else {
            return;
        };
        result.resend = Resend::Unsent;
        if self.adopting.contains(&attempt) {
            return;
        }
        let bytes = result.outcome.weight_bytes();
        if !Mutant::NoResultWindow.is(self.mutant) && !self.window.admit(attempt, bytes) {
            return;
        }
        self.kept_slots.remove(&attempt);
        if self.has_leader {
            result.resend = Resend::SENT;
            let outcome = Arc::clone(&result.outcome);
            self.outputs.push(Action::Send(ToMaster::Result { attempt, outcome }));
        }
    }

    /// Begins anew with all results, because the session has changed.
    pub(super) fn resend_results(&mut self) {
        self.window = SendWindow::default();
        self.send_results(self.unsettled.keys().copied().collect());
    }

    /// Repeats the results that the leader did not have when it answered this report.
    pub(super) fn resend_lost_results(&mut self, report: u64) {
        self.window.open();
        let lost = self.unsettled.iter().filter(|(_, result)| result.resend.is_lost(report));
        self.send_results(lost.map(|(attempt, _)| *attempt).collect());
    }

    pub(super) fn on_pending(&mut self, attempts: &[AttemptRef]) {
        for attempt in attempts {
            if let Some(result) = self.unsettled.get_mut(attempt) {
                result.resend = Resend::SENT;
                self.window.mark_sent(*attempt);
            }
        }
    }

    pub(super) fn on_settled(&mut self, attempt: AttemptRef) {
        self.unsettled.remove(&attempt);
        self.window.remove(attempt);
        if self.kept_slots.remove(&attempt).is_some() {
            self.fill_slots();
        }
        self.send_results(Vec::new());
    }

    pub(super) fn tick_results(&mut self, elapsed_ms: u64) {
        let mut due = Vec::new();
        for (position, (attempt, result)) in self.unsettled.iter_mut().enumerate() {
            let by_time =
                result.is_held_back || is_cheap(position, result.outcome.weight_bytes(), self.mutant);
            if result.resend.tick(elapsed_ms, by_time, self.last_report) {
                result.is_held_back = false;
                due.push(*attempt);
            }
        }
        self.send_results(due);
    }

    /// Sends these results, then those for which there is room now, and uses the slots that they have kept.
    fn send_results(&mut self, attempts: Vec<AttemptRef>) {
        let kept_before = self.kept_slots.len();
        for attempt in attempts {
            self.send_result(attempt);
        }
        while let Some(attempt) = self.window.next_admitted() {
            self.send_result(attempt);
        }
        if self.kept_slots.len() < kept_before {
            self.fill_slots();
        }
    }
}
