//! Growing pauses between retries.

use std::time::{Duration, Instant};

/// The pause before the first check. Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// After this long without a failure, the next failure begins with the first pause again.
const RESET_AFTER: Duration = Duration::from_secs(60);

/// Pauses between retries: each is twice as long as the one before, up to a limit.
#[derive(Clone, Debug, Default)]
pub struct Backoff {
    last_pause: Duration,
    recovered_at: Option<Instant>,
}

impl Backoff {
    /// Notes that the retries have succeeded.
    pub fn recovered(&mut self) {
        self.recovered_at = Some(Instant::now());
    }

    /// Notes a new failure. The pauses begin anew, unless it closely follows a recovery.
    pub fn failed(&mut self) {
        if self.recovered_at.take().is_none_or(|since| since.elapsed() > RESET_AFTER) {
            self.last_pause = Duration::ZERO;
        }
    }

    /// Returns the next pause.
    pub fn next_pause(&mut self) -> Duration {
        self.last_pause = (self.last_pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        self.last_pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_bound() {
        let mut backoff = Backoff::default();
        let all: Vec<u128> = (0..7).map(|_| backoff.next_pause().as_millis()).collect();
        assert_eq!(all, [250, 500, 1_000, 2_000, 4_000, 5_000, 5_000]);
    }
}
