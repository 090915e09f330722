//! A time of the machine's monotonic clock. Unlike an `Instant`, it can be handed over to the next program in this process.

use std::time::Duration;

use nix::time::ClockId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Time since the machine's boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Moment(Duration);

impl Moment {
    pub(crate) fn now() -> Self {
        Self(ClockId::CLOCK_MONOTONIC.now().map(Duration::from).unwrap_or_default())
    }

    pub(crate) fn elapsed(self) -> Duration {
        Self::now().since(self)
    }

    pub(crate) fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    #[cfg(test)]
    pub(crate) fn at(since_boot: Duration) -> Self {
        Self(since_boot)
    }

    /// Returns the instant that is `duration` later, or now if that has passed.
    pub(crate) fn after(self, duration: Duration) -> Instant {
        let left = duration.saturating_sub(self.elapsed());
        Instant::now() + left
    }
}
