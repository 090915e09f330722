//! Counts durations in buckets, for metrics. Any thread can add one without a lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const BOUNDS: usize = 12;
const MS: u64 = 1_000;
const S: u64 = 1_000_000;

/// Durations since the start of the process.
#[derive(Debug)]
pub struct Histogram {
    bounds_us: [u64; BOUNDS],
    /// The last one counts what is above all bounds.
    counts: [AtomicU64; BOUNDS + 1],
    sum_us: AtomicU64,
}

impl Histogram {
    /// For requests and writes: from 0.5 ms to 10 s.
    #[must_use]
    pub const fn short() -> Self {
        Self::new([
            500,
            MS,
            2_500,
            5 * MS,
            10 * MS,
            25 * MS,
            50 * MS,
            100 * MS,
            250 * MS,
            S,
            2_500 * MS,
            10 * S,
        ])
    }

    /// For jobs: from 10 ms to a day.
    #[must_use]
    pub const fn long() -> Self {
        Self::new([
            10 * MS,
            100 * MS,
            500 * MS,
            S,
            5 * S,
            15 * S,
            60 * S,
            300 * S,
            900 * S,
            3_600 * S,
            14_400 * S,
            86_400 * S,
        ])
    }

    const fn new(bounds_us: [u64; BOUNDS]) -> Self {
        Self { bounds_us, counts: [const { AtomicU64::new(0) }; BOUNDS + 1], sum_us: AtomicU64::new(0) }
    }

    /// Counts one duration.
    pub fn observe(&self, duration: Duration) {
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts[self.bounds_us.partition_point(|bound_us| *bound_us < duration_us)]
            .fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(duration_us, Ordering::Relaxed);
    }

    /// Each bound with the number of durations up to it. The last one has no bound.
    #[must_use]
    pub fn buckets(&self) -> Vec<(Option<Duration>, u64)> {
        let bucket = |total: &mut u64, (at, count): (usize, &AtomicU64)| {
            *total += count.load(Ordering::Relaxed);
            Some((self.bounds_us.get(at).copied().map(Duration::from_micros), *total))
        };
        self.counts.iter().enumerate().scan(0, bucket).collect()
    }

    /// The number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// All durations together.
    #[must_use]
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_counts_all_durations_up_to_its_bound() {
        let histogram = Histogram::short();
        [500, 501, 20 * S]
            .into_iter()
            .for_each(|duration_us| histogram.observe(Duration::from_micros(duration_us)));
        let counts: Vec<u64> = histogram.buckets().into_iter().map(|(_, count)| count).collect();
        assert_eq!(counts, [1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 3]);
        assert_eq!((histogram.count(), histogram.sum().as_micros()), (3, 20_001_001));
    }
}
