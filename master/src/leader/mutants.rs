//! Decisions of the leader that are broken on purpose. The simulator proves that it finds each fault.

use alloc::vec::Vec;

use protocol::{Command, LossCause, NodeId};

use crate::leader::Master;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;

/// A rule that is broken on purpose, to show that the invariant checks find the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Reassigns a worker's running attempts after one missed report.
    RedispatchWhileHeld,
    /// Frees a slot as soon as its job has ended.
    SlotFreedByJobsEnd,
    /// Does not count attempts that were sent since the worker's last report.
    OverCapacity,
    /// Does not notice a worker's restart, so its attempts stay assigned to it.
    ForgetsRestarts,
    /// Starts jobs regardless of the limits of their key.
    IgnoresShares,
    /// Follows its own clock instead of the median of the voters' clocks.
    OwnClock,
    /// As a new leader, does not look for jobs that wait for their time to start.
    ForgetsDelayed,
    /// Raises the level of the cluster as soon as the leader's own program knows a higher one.
    LevelTooEarly,
    /// Records a call to a webhook as delivered before it is made.
    DeliveredUnsent,
}

impl Master {
    /// Returns true if this rule is broken on purpose.
    pub(crate) fn breaks(&self, rule: Mutant) -> bool {
        self.settings.mutant == Some(rule)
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
