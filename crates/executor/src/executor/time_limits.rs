//! Gives running attempts the time limits of their [updated](protocol::update) jobs.

use std::time::Duration;

use protocol::{AttemptRef, TimeLimit};

use super::Executor;
use crate::runner::running::NewLimit;

impl Executor {
    /// Changes the limit of an attempt, unless the old one has struck or its processes are of an earlier release.
    /// [`Self::time_limits`] shows whether it holds.
    pub fn set_time_limit(&self, attempt: AttemptRef, of_job: TimeLimit) {
        // A worker may get this before it hears the level.
        self.set_level(protocol::update::LEVEL);
        // A handover begins behind this lock too, so it has every limit that was confirmed.
        let state = self.shared.state.lock();
        if let Some(running) = state.running.get(&attempt)
            && running.closed_because.is_none()
            && !running.is_handed_over()
            && let Some(spec) = running.spec.get()
        {
            let of_class = self.shared.settings.class(&spec.class).timeout_ms;
            // The ledger refuses a limit that has passed, but does not know those of classes.
            let has_passed = of_class.is_some_and(|ms| running.began.elapsed() >= Duration::from_millis(ms));
            if of_job.timeout_ms.is_none() && has_passed {
                return;
            }
            running.limit.set(NewLimit { of_job, timeout_ms: of_job.timeout_ms.or(of_class) });
        }
    }

    /// The attempts whose limit has changed, each with the one that holds.
    #[must_use]
    pub fn time_limits(&self) -> Vec<(AttemptRef, TimeLimit)> {
        let state = self.shared.state.lock();
        state
            .running
            .iter()
            .filter_map(|(attempt, running)| Some((*attempt, running.limit.in_force()?)))
            .collect()
    }
}
