//! Follows the time limits of [updated](protocol::update) jobs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use protocol::{AttemptRef, TimeLimit};

use super::{Action, Worker};

/// The leader's last list.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangedLimits {
    /// Its number in this session.
    pub(super) number: u64,
    /// The limits that attempts have got, or that were passed on to the runner.
    taken: BTreeMap<AttemptRef, TimeLimit>,
}

impl Worker {
    pub(super) fn on_time_limits(&mut self, number: u64, limits: Vec<(AttemptRef, TimeLimit)>) {
        if number <= self.limits.number {
            return;
        }
        self.limits.number = number;
        let before = core::mem::take(&mut self.limits.taken);
        for (attempt, limit) in limits {
            if self.held.contains_key(&attempt) {
                if before.get(&attempt) != Some(&limit) {
                    self.outputs.push(Action::TimeLimit(attempt, limit));
                }
            } else if !self.waiting.set_limit(attempt, limit)
                && !self.attached.set_timeout(attempt, limit.timeout_ms)
            {
                continue;
            }
            self.limits.taken.insert(attempt, limit);
        }
    }

    /// Passes a changed limit on to the runner, which has just got the attempt. It confirms only what it is told this way.
    pub(super) fn repeat_time_limit(&mut self, attempt: AttemptRef) {
        if let Some(limit) = self.limits.taken.get(&attempt) {
            self.outputs.push(Action::TimeLimit(attempt, *limit));
        }
    }

    /// The changed limits of the attempts that wait, or that an attached worker has. The runner knows those of the others.
    pub fn time_limits(&self) -> impl Iterator<Item = (AttemptRef, TimeLimit)> + '_ {
        let taken = self.limits.taken.iter().map(|(attempt, limit)| (*attempt, *limit));
        taken.filter(|(attempt, _)| self.waiting.contains(*attempt) || self.attached.holds(*attempt))
    }
}
