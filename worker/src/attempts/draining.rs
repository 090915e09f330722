//! Stops the intake of work: because the node shuts down, a user drains it, or it cannot start programs for now.
//! Running attempts continue, waiting ones go back to the leader.

use alloc::vec::Vec;

use protocol::{AttemptRef, LossCause};

use super::{Action, HeldAttempt, Worker};

impl Worker {
    /// Starts the shutdown: the node accepts no further attempts and reports this at once.
    pub fn shut_down(&mut self) {
        self.shutting_down = true;
        self.give_back_terminated();
        self.update_draining();
    }

    /// Starts or ends a drain on a user's request. Running attempts continue.
    pub fn set_draining(&mut self, drained: bool) {
        if self.drained != drained {
            self.drained = drained;
            self.update_draining();
        }
    }

    pub(super) fn update_draining(&mut self) {
        self.offer.draining = self.shutting_down || self.restarting || self.drained;
        self.give_back_waiting();
        self.report();
    }

    /// Stops the running attempts because the time for the shutdown is over. Attempts without a success by then go back
    /// to the leader, which assigns their jobs again. So do the attempts of attached workers.
    pub fn stop_attempts(&mut self) {
        for (attempt, held) in &mut self.held {
            if *held == HeldAttempt::Running {
                self.outputs.push(Action::Kill(*attempt));
            }
            *held = HeldAttempt::GivenUp;
        }
        let attempts: Vec<AttemptRef> = self.attached.held().collect();
        attempts.into_iter().for_each(|attempt| self.give_back(attempt, LossCause::Abandoned));
        self.report();
    }

    /// Returns true while the leader has not confirmed all returned attempts.
    #[must_use]
    pub fn has_returned_attempts(&self) -> bool {
        !self.returned.is_empty()
    }

    /// Pauses (true) or resumes (false) the intake of work because the node cannot start anything for now. Running
    /// attempts continue, waiting ones go back.
    pub fn pause(&mut self, paused: bool) {
        self.paused = paused;
        self.give_back_waiting();
    }

    /// Returns true if no new attempt may start on this node.
    pub(super) fn accepts_none(&self) -> bool {
        self.offer.draining || self.paused || self.lacks.for_all.is_some()
    }

    /// Returns the waiting attempts if the node accepts no work.
    pub(super) fn give_back_waiting(&mut self) {
        if self.restarting && !self.shutting_down {
            // A returned attempt would be the last one of such a job. The leader sends it again to the next run.
            for class in self.waiting.classes() {
                self.waiting.remove_of(&class, |dispatch| dispatch.spec.extensions.at_most_once);
            }
        }
        if self.accepts_none() {
            let waiting: Vec<AttemptRef> = self.waiting.attempts().collect();
            self.on_recall(&waiting);
        }
    }
}
