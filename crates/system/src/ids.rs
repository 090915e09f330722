//! Generates ids that sort by time, for new jobs.

use std::time::Instant;

/// Random bytes of one id.
const RANDOM_BYTES: usize = 16;

/// The system provides no random bytes.
#[derive(Debug, thiserror::Error)]
#[error("making a job id: {0}")]
pub struct IdError(getrandom::Error);

/// Generates ULIDs that always increase, even if the clock goes back. Until the clock has caught up, the time in the ids
/// continues from the latest one. Ids that differ only in their last digits would all be stored in one place.
#[derive(Debug, Default)]
pub struct IdGenerator {
    last: u128,
    latest: Option<(Instant, u64)>,
}

impl IdGenerator {
    /// Returns the first of `jobs` consecutive new ids.
    pub fn jobs(&mut self, jobs: usize) -> Result<u128, IdError> {
        let mut random = [0; RANDOM_BYTES];
        getrandom::fill(&mut random).map_err(IdError)?;
        let now_ms = self.monotonic_ms(Instant::now(), crate::clock::wall_ms());
        let fresh = ulid::Ulid::from_parts(now_ms, u128::from_be_bytes(random)).0;
        let first = if fresh > self.last { fresh } else { self.last.wrapping_add(1) };
        self.last = first.wrapping_add(jobs.saturating_sub(1) as u128);
        Ok(first)
    }

    /// Returns the clock's time. If the clock went back, returns the latest time plus the time passed since.
    fn monotonic_ms(&mut self, now: Instant, wall_ms: u64) -> u64 {
        let passed_ms = |at| now.saturating_duration_since(at).as_millis() as u64;
        let latest_ms = self.latest.map_or(0, |(at, ms)| ms.saturating_add(passed_ms(at)));
        if wall_ms >= latest_ms {
            self.latest = Some((now, wall_ms));
        }
        wall_ms.max(latest_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn while_the_clock_is_behind_it_goes_on_from_the_latest_time() {
        let (mut generator, began) = (IdGenerator::default(), Instant::now());
        let after = |ms| began + std::time::Duration::from_millis(ms);
        assert_eq!(generator.monotonic_ms(began, 10_000), 10_000);
        assert_eq!(
            (generator.monotonic_ms(began, 5), generator.monotonic_ms(after(7), 12)),
            (10_000, 10_007)
        );
        assert_eq!(
            (generator.monotonic_ms(after(8), 50_000), generator.monotonic_ms(after(9), 50_001)),
            (50_000, 50_001)
        );
    }

    #[test]
    fn ids_always_rise() {
        let mut generator = IdGenerator::default();
        let mut last = 0;
        for _ in 0..200 {
            let first = generator.jobs(5).unwrap();
            assert!(first > last);
            last = first + 4;
        }
        assert!(generator.jobs(1).unwrap() > last);
    }
}
