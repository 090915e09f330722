//! How many jobs are submitted and end in a second, from the counts of the status.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use api_types::Status;

use super::source::count;

/// The time over which the rates are averaged. With the shortest interval it bounds the number of samples.
const WINDOW: Duration = Duration::from_secs(10);

/// The counts at one moment. Those of ended jobs only grow.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    submitted: u64,
    succeeded: u64,
    failed: u64,
}

/// The samples of the last [`WINDOW`] and the one before, oldest first.
#[derive(Debug, Default)]
pub(super) struct Rate(VecDeque<Sample>);

impl Rate {
    pub(super) fn add(&mut self, at: Instant, status: &Status) {
        let (succeeded, failed) = (count(status, &["succeeded"]), count(status, &["failed"]));
        self.0.push_back(Sample { at, submitted: status.jobs.values().sum(), succeeded, failed });
        while self.0.get(1).is_some_and(|second| at.duration_since(second.at) >= WINDOW) {
            self.0.pop_front();
        }
    }

    /// Returns `None` until there are two samples.
    pub(super) fn text(&self) -> Option<String> {
        let (first, last) = (self.0.front()?, self.0.back()?);
        let elapsed_ms = last.at.duration_since(first.at).as_millis();
        let rate = |of: fn(&Sample) -> u64| {
            // Another node may be a little behind the one that answered before.
            let hundredths =
                (u128::from(of(last).saturating_sub(of(first))) * 100_000).checked_div(elapsed_ms)?;
            let tenths = (hundredths + 5) / 10;
            Some(format!("{}.{}", tenths / 10, tenths % 10))
        };
        Some(format!(
            "{} submitted, {} succeeded, {} failed",
            rate(|sample| sample.submitted)?,
            rate(|sample| sample.succeeded)?,
            rate(|sample| sample.failed)?
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_that_of_the_last_ten_seconds() {
        let (began, mut rate) = (Instant::now(), Rate::default());
        let mut after = |seconds, queued, succeeded, failed| {
            let jobs = [("queued", queued), ("succeeded", succeeded), ("failed", failed)];
            let status =
                Status { jobs: jobs.map(|(state, jobs)| (state.into(), jobs)).into(), ..Status::default() };
            rate.add(began + Duration::from_secs(seconds), &status);
            rate.text()
        };
        assert_eq!(after(0, 0, 1_000, 7), None);
        assert_eq!(after(2, 10, 1_005, 8).unwrap(), "8.0 submitted, 2.5 succeeded, 0.5 failed");
        assert_eq!(after(12, 0, 1_015, 8).unwrap(), "0.0 submitted, 1.0 succeeded, 0.0 failed");
        assert_eq!(after(22, 0, 1_014, 8).unwrap(), "0.0 submitted, 0.0 succeeded, 0.0 failed");
    }
}
