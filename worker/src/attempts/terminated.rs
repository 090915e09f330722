//! Programs that get the signal which ends their ephemeral node. Slurm and systemd signal all processes, in no fixed order, so a
//! program may die before its node knows why, and may exit with any code.
//!
//! A failure by exit code or signal is therefore held back for [`RESEND_MS`]. If the shutdown begins in that time, or began less than
//! that before, the attempt goes back to the leader and does not count. Later in the shutdown that holds only for ends by a signal.
//! An exit with 0 arrives here as an end by a signal if the program's supervisor has got the signal too.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::limits::RESEND_MS;
use protocol::{AttemptEnd, AttemptRef, FailureReason, LossCause, Outcome};

use super::{UnsettledResult, Worker};

/// The exit codes of a shell whose command got SIGKILL or SIGTERM.
const SIGNAL_EXIT_CODES: [i32; 2] = [137, 143];

impl Worker {
    /// Sets whether the node is ephemeral.
    #[must_use]
    pub fn with_ephemeral(self, is_ephemeral: bool) -> Self {
        Self { is_ephemeral, ..self }
    }

    /// Whether the signal that ends this node may have caused this outcome.
    pub(super) fn may_be_terminated(&self, outcome: &Outcome) -> bool {
        self.is_ephemeral
            && match (outcome.end, outcome.exit_code) {
                (AttemptEnd::Failure(FailureReason::Signal), _) => true,
                (AttemptEnd::Failure(FailureReason::Exit), Some(code)) => {
                    self.shutdown_ms < RESEND_MS || SIGNAL_EXIT_CODES.contains(&code)
                }
                _ => false,
            }
    }

    /// Handles such an outcome. The attempt no longer occupies a slot.
    pub(super) fn on_terminated(&mut self, attempt: AttemptRef, outcome: Outcome) {
        if self.shutting_down {
            self.give_back(attempt, LossCause::Abandoned);
        } else {
            let result = UnsettledResult { is_held_back: true, ..UnsettledResult::new(Arc::new(outcome)) };
            self.unsettled.insert(attempt, result);
            self.fill_slots();
        }
        // Frees the slot at the leader.
        self.report();
    }

    /// Returns the attempts whose failures are held back.
    pub(super) fn give_back_terminated(&mut self) {
        let held_back = self.unsettled.iter().filter(|(_, result)| result.is_held_back);
        for attempt in held_back.map(|(attempt, _)| *attempt).collect::<Vec<_>>() {
            self.unsettled.remove(&attempt);
            self.give_back(attempt, LossCause::Abandoned);
        }
    }
}
