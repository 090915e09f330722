//! Hands the attempts of this node to its next run, while their programs go on.
//!
//! The next run adopts all attempts that the ledger has on this node. The exchange of complete lists then does the rest: an attempt
//! that the worker does not list has never started, so the leader sends it again.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{AttemptRef, Boot, LossCause, Outcome};
use serde::{Deserialize, Serialize};

use super::{HeldAttempt, ReturnedAttempt, UnsettledResult, Worker};

/// What a worker holds when its node restarts. The default hands over nothing, as after a crash.
///
/// Compatibility: a later version of the program reads this in postcard encoding, so no field may be added, removed or reordered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandedAttempts {
    since: Option<Boot>,
    held: BTreeMap<AttemptRef, HeldAttempt>,
    results: Vec<(AttemptRef, Arc<Outcome>)>,
    returned: Vec<(AttemptRef, LossCause)>,
}

impl HandedAttempts {
    /// The attempts in the runner. It has to report the end of each.
    pub fn running(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        self.held.keys().copied()
    }

    /// The first of the runs that have handed their attempts on, one to the next. `None` if the cluster cannot adopt attempts.
    #[must_use]
    pub fn since(&self) -> Option<Boot> {
        self.since
    }
}

impl Worker {
    /// Prepares a restart: the node starts no further attempts, and reports this at once.
    pub fn prepare_restart(&mut self) {
        self.restarting = true;
        self.update_draining();
    }

    /// Whether the leader has yet to confirm the return of an attempt that never started.
    #[must_use]
    pub fn is_returning_unstarted(&self) -> bool {
        self.returned.values().any(|returned| returned.cause == LossCause::NotStarted)
    }

    /// What the next run takes over. Attached workers lose their connection, so their attempts go back to the leader.
    #[must_use]
    pub fn hand_over(&self, since: Option<Boot>) -> HandedAttempts {
        let mut returned: BTreeMap<AttemptRef, LossCause> =
            self.returned.iter().map(|(attempt, returned)| (*attempt, returned.cause)).collect();
        returned.extend(self.attached.held().map(|attempt| (attempt, LossCause::Restarted)));
        let results = self.unsettled.iter().filter(|(attempt, _)| !self.adopting.contains(attempt));
        HandedAttempts {
            since,
            held: self.held.clone(),
            results: results.map(|(attempt, result)| (*attempt, Arc::clone(&result.outcome))).collect(),
            returned: returned.into_iter().collect(),
        }
    }

    /// Takes over what the run before held. There may be more attempts than slots; no other starts until enough have ended.
    pub fn take_over(&mut self, handed: HandedAttempts) {
        self.held = handed.held;
        let result = |(attempt, outcome)| (attempt, UnsettledResult::new(outcome));
        self.unsettled = handed.results.into_iter().map(result).collect();
        let returned = |(attempt, cause)| (attempt, ReturnedAttempt { cause, report_before: 0 });
        self.returned = handed.returned.into_iter().map(returned).collect();
    }
}
