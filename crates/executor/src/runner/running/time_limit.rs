//! The time limit of a running attempt, which an [update](protocol::update) can change until it has struck.

use std::time::Duration;

use protocol::TimeLimit;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep_until;

use crate::os::moment::Moment;

/// A new limit. It is part of the messages of a runner, so its fields stay as they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewLimit {
    pub(crate) of_job: TimeLimit,
    /// That of the job, or else of its class.
    pub(crate) timeout_ms: Option<u64>,
}

/// The changes of one attempt's limit. Without any, its readers use the limit with which it began.
#[derive(Debug, Default)]
pub(crate) struct LimitChanges(watch::Sender<State>);

#[derive(Clone, Copy, Debug, Default)]
struct State {
    latest: Option<NewLimit>,
    has_struck: bool,
    /// Set if the runner of an account keeps the limit.
    remote: Option<Remote>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Remote {
    confirmed: Option<NewLimit>,
}

impl State {
    fn timeout_ms(&self, first_ms: Option<u64>) -> Option<u64> {
        self.latest.map_or(first_ms, |limit| limit.timeout_ms)
    }
}

impl LimitChanges {
    /// Returns false if it is too late.
    pub(crate) fn set(&self, limit: NewLimit) -> bool {
        self.0.send_if_modified(|state| {
            if !state.has_struck {
                state.latest = Some(limit);
            }
            !state.has_struck
        })
    }

    pub(crate) fn latest(&self) -> Option<NewLimit> {
        self.0.borrow().latest
    }

    /// The timeout now, if the attempt began with `first_ms`.
    pub(crate) fn timeout_ms(&self, first_ms: Option<u64>) -> Option<u64> {
        self.0.borrow().timeout_ms(first_ms)
    }

    /// The changed limit that is certain to hold.
    pub(crate) fn in_force(&self) -> Option<TimeLimit> {
        let state = self.0.borrow();
        state.remote.map_or(state.latest, |remote| remote.confirmed).map(|limit| limit.of_job)
    }

    /// Notes what the runner of an account has confirmed. From then on nothing else counts as in force.
    pub(crate) fn set_remote(&self, confirmed: Option<NewLimit>) {
        self.0.send_modify(|state| state.remote = Some(Remote { confirmed }));
    }

    /// Refuses further changes.
    pub(crate) fn strike(&self) {
        self.0.send_modify(|state| state.has_struck = true);
    }

    /// Waits for a limit other than `known`.
    pub(crate) async fn next(&self, known: Option<NewLimit>) -> NewLimit {
        let mut changes = self.0.subscribe();
        loop {
            let latest = changes.borrow_and_update().latest;
            if let Some(limit) = latest.filter(|_| latest != known) {
                return limit;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Waits until the timeout has passed since `began`, and returns it.
    pub(crate) async fn passed(&self, began: Moment, first_ms: Option<u64>) -> u64 {
        loop {
            let state = *self.0.borrow();
            let Some(timeout_ms) = state.timeout_ms(first_ms) else {
                self.next(state.latest).await;
                continue;
            };
            tokio::select! {
                biased;
                _ = self.next(state.latest) => {}
                () = sleep_until(began.after(Duration::from_millis(timeout_ms))) => return timeout_ms,
            }
        }
    }

    /// Like [`Self::passed`], and refuses further changes. So a change either counts or is refused, however late it comes.
    pub(crate) async fn struck(&self, began: Moment, first_ms: Option<u64>) -> u64 {
        loop {
            let timeout_ms = self.passed(began, first_ms).await;
            let has_struck = self.0.send_if_modified(|state| {
                state.has_struck |= state.timeout_ms(first_ms) == Some(timeout_ms);
                state.has_struck
            });
            if has_struck {
                return timeout_ms;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn limit(timeout_ms: Option<u64>) -> NewLimit {
        NewLimit { of_job: TimeLimit { timeout_ms, kill_after_ms: None }, timeout_ms }
    }

    #[tokio::test]
    async fn a_change_counts_until_the_limit_has_struck() {
        let changes = LimitChanges::default();
        let mut struck = std::pin::pin!(changes.struck(Moment::now(), Some(HOUR_MS)));
        for timeout_ms in [None, Some(2 * HOUR_MS), Some(1)] {
            assert_eq!(struck.as_mut().now_or_never(), None);
            assert!(changes.set(limit(timeout_ms)));
        }
        assert_eq!(struck.await, 1);
        assert!(!changes.set(limit(Some(HOUR_MS))));
        assert_eq!(changes.in_force(), Some(limit(Some(1)).of_job));
    }

    #[test]
    fn the_limit_of_a_runner_is_in_force_when_that_confirms_it() {
        let changes = LimitChanges::default();
        changes.set_remote(None);
        changes.set(limit(None));
        assert_eq!(changes.in_force(), None);
        changes.set_remote(Some(limit(None)));
        assert_eq!(changes.in_force(), Some(limit(None).of_job));
    }
}
