//! Whether a node hears the leader. One that only sends would keep attempts that it never learns of, so it must count as lost.

use alloc::collections::VecDeque;

use protocol::limits::{LIVENESS_MS, REPORT_MS};

/// What a report proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The node hears the leader now.
    Fresh,
    /// It did when it sent the report, which may be long ago. That keeps a node alive, but does not bring a lost one back.
    Delayed,
    Nothing,
}

/// The answers and echoes of one session.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    began_ms: u64,
    /// Recent answers with their times.
    answers: VecDeque<(u64, u64)>,
    /// When the node was last sent an answer, or a message in place of one.
    answered_ms: u64,
    /// The node has sent [`protocol::ToMaster::Hearing`] since its last report.
    pub(crate) says_hearing: bool,
    last_proof: Proof,
}

impl Contact {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            began_ms: now_ms,
            answers: VecDeque::new(),
            answered_ms: now_ms,
            says_hearing: false,
            last_proof: Proof::Nothing,
        }
    }

    pub(super) fn on_answer(&mut self, number: u64, now_ms: u64) {
        self.answers.push_back((number, now_ms));
        self.answered_ms = now_ms;
    }

    /// Judges a report by the answer that it echoes.
    pub(super) fn on_report(&mut self, echo: u64, now_ms: u64) -> Proof {
        let is_old = |at_ms: u64| now_ms.saturating_sub(at_ms) >= LIVENESS_MS;
        while self.answers.front().is_some_and(|(_, at_ms)| is_old(*at_ms)) {
            self.answers.pop_front();
        }
        let is_too_early_to_echo = echo == 0 && !is_old(self.began_ms);
        self.last_proof = if is_too_early_to_echo || self.answers.iter().any(|(number, _)| *number == echo) {
            Proof::Fresh
        } else if self.says_hearing {
            Proof::Delayed
        } else {
            Proof::Nothing
        };
        self.says_hearing = false;
        self.last_proof
    }

    /// Whether the node heard the leader when it sent its last report.
    pub(crate) fn hears_leader(&self) -> bool {
        self.last_proof != Proof::Nothing
    }

    /// Whether a report is overdue, so that the node needs another message in place of the answer. If so, that counts as sent.
    pub(crate) fn take_overdue_answer(&mut self, now_ms: u64) -> bool {
        let is_overdue = now_ms - self.answered_ms >= 2 * REPORT_MS;
        if is_overdue {
            self.answered_ms = now_ms;
        }
        is_overdue
    }
}
