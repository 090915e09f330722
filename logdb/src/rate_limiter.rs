//! Rate limiter: permits accumulate at a constant rate up to a maximum.

use std::time::{Duration, Instant};

/// Permits per second, and the maximum that accumulates while idle.
#[derive(Debug)]
pub struct RateLimiter {
    a_second: u64,
    most: u64,
    left: u64,
    /// Time up to which `left` includes the accumulated permits.
    since: Instant,
}

impl RateLimiter {
    /// Starts with the maximum of permits.
    #[must_use]
    pub fn new(a_second: u64, most: u64) -> Self {
        Self { a_second, most, left: most, since: Instant::now() }
    }

    /// Returns the permits available now.
    pub(crate) fn left(&mut self) -> u64 {
        if self.left < self.most {
            self.refill(Instant::now());
        }
        self.left
    }

    /// Takes one permit. Returns false if none is available.
    pub fn take(&mut self) -> bool {
        let has_one = self.left() > 0;
        if has_one {
            self.try_take(1);
        }
        has_one
    }

    pub(crate) fn try_take(&mut self, count: u64) {
        if self.left >= self.most {
            self.since = Instant::now();
        }
        self.left = self.left.saturating_sub(count);
    }

    fn refill(&mut self, now: Instant) {
        let passed_us =
            u64::try_from(now.saturating_duration_since(self.since).as_micros()).unwrap_or(u64::MAX);
        let accumulated = passed_us.saturating_mul(self.a_second) / 1_000_000;
        self.left = self.left.saturating_add(accumulated).min(self.most);
        // Keeps the fraction of a permit. Otherwise callers that take one at a time would not reach the full rate.
        self.since += Duration::from_micros(accumulated.saturating_mul(1_000_000) / self.a_second.max(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_spent_and_gathers_again_up_to_its_bound() {
        let mut limiter = RateLimiter::new(1_000, 10);
        assert_eq!(limiter.left(), 10);
        limiter.try_take(10);
        let began = limiter.since;
        limiter.refill(began);
        assert_eq!(limiter.left, 0);
        limiter.refill(began + Duration::from_millis(4));
        assert_eq!(limiter.left, 4);
        limiter.refill(began + Duration::from_secs(9));
        assert_eq!(limiter.left, 10);
    }
    #[test]
    fn whoever_takes_one_at_a_time_gets_the_whole_pace() {
        for pause_us in [60, 150, 199, 390] {
            let mut limiter = RateLimiter::new(5_000, 10);
            limiter.try_take(10);
            let (mut now, mut taken) = (limiter.since, 0);
            for _ in 0..1_000_000 / pause_us {
                now += Duration::from_micros(pause_us);
                limiter.refill(now);
                if limiter.left > 0 {
                    limiter.try_take(1);
                    taken += 1;
                }
            }
            let most = 5_000.min(1_000_000 / pause_us);
            assert!((most - 2..=most).contains(&taken), "{taken} of {most} with {pause_us} us between");
        }
    }
}
