//! Decisions of the leader that are broken on purpose. The simulator proves that it finds each fault.

use alloc::vec::Vec;

use protocol::{Command, LossCause, Mutant, NodeId};

use crate::leader::Master;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;

impl Master {
    /// Returns true if this rule is broken on purpose.
    pub(crate) fn breaks(&self, rule: Mutant) -> bool {
        rule.is(self.settings.mutant)
    }

    pub(super) fn requeue_too_early(&mut self, ledger: &Ledger) {
        if !self.breaks(Mutant::RedispatchWhileHeld) {
            return;
        }
        let now_ms = self.now_ms;
        let late = |peer: &&RosterNode| peer.silence_ms(now_ms) > 2 * protocol::limits::REPORT_MS;
        let nodes: Vec<NodeId> = self.peers.values().filter(late).map(|peer| peer.status.id).collect();
        for node in nodes {
            for (attempt, _) in ledger.attempts_on(node) {
                if self.requeueing.insert(attempt) {
                    let cause = LossCause::Silent;
                    self.push(Command::Requeue { job: attempt.job, attempt: attempt.attempt, cause });
                }
            }
        }
    }
}
