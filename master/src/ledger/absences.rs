//! Members that restart or are silent, and until when their attempts are waited for.

use alloc::collections::BTreeMap;

use protocol::absence::{INTERACTIVE_WAIT_MS, RESTART_WAIT_MS};
use protocol::{Boot, Job, LostAfter, NodeId, Silence};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;

/// At most one record of each kind for each member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absences {
    /// The last run that announced a restart, with the cluster time. It stays, because it does not concern attempts of later runs.
    pub(super) restarts: BTreeMap<NodeId, (Boot, u64)>,
    pub(super) silences: BTreeMap<NodeId, Silence>,
}

impl Absences {
    pub(super) fn remove(&mut self, node: NodeId) {
        self.restarts.remove(&node);
        self.silences.remove(&node);
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.restarts.keys().chain(self.silences.keys()).copied()
    }
}

/// The wait for an attempt whose node is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptWait {
    /// Cluster time at which the attempt counts as lost.
    pub until_ms: u64,
    /// Whether this time comes from a restart that the node announced, and not from `lost_after`.
    pub is_restart: bool,
}

impl Ledger {
    /// The recorded silence of a member. There is one only if attempts were waited for.
    #[must_use]
    pub fn silence_of(&self, node: NodeId) -> Option<Silence> {
        self.absences.silences.get(&node).copied()
    }

    /// The wait for the running attempt of a job during this silence of its node. `None` if there is no reason to wait.
    #[must_use]
    pub fn wait_for(&self, job: &Job, silence: Silence) -> Option<AttemptWait> {
        let attempt = job.current().filter(|attempt| self.member(attempt.node).is_some())?;
        let age_ms =
            attempt.details.started_clock_ms.map_or(0, |at_ms| silence.since_ms.saturating_sub(at_ms));
        let own = job.spec.extensions.lost_after;
        let mut wait_ms = own.or(silence.lost_after).map(|lost_after| lost_after.wait_ms(age_ms));
        // A shell cannot start again elsewhere, so giving it up early would gain nothing.
        if job.spec.extensions.interactive && !matches!(own, Some(LostAfter::Fixed(_))) {
            wait_ms = wait_ms.max(Some(INTERACTIVE_WAIT_MS));
        }
        let by_rule = wait_ms.map(|wait_ms| AttemptWait {
            until_ms: silence.since_ms.saturating_add(wait_ms),
            is_restart: false,
        });
        let restart = self.absences.restarts.get(&attempt.node).filter(|(boot, _)| attempt.boot <= *boot);
        let by_restart = restart.map(|(_, at_ms)| AttemptWait {
            until_ms: at_ms.saturating_add(RESTART_WAIT_MS),
            is_restart: true,
        });
        by_rule.into_iter().chain(by_restart).max_by_key(|wait| wait.until_ms)
    }
}
