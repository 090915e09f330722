//! Generates load in a closed loop: each slot sends its next request when the previous one is complete.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::{Result, StepError};

/// A source of load with at most one open request.
pub(crate) trait LoadSlot: Send + 'static {
    /// Sends one request and waits until the system confirms it.
    fn once(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Number of jobs in a request.
    fn jobs(&self) -> u64 {
        1
    }
}

/// Ends a run by time or number of jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopRule {
    /// No request starts after this time.
    pub(crate) time: Duration,
    /// No request starts once this many jobs were started.
    pub(crate) jobs: u64,
}

impl StopRule {
    /// Ends a run after this time.
    pub(crate) fn after(time: Duration) -> Self {
        Self { time, jobs: u64::MAX }
    }
}

/// Result of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunResult {
    /// Number of completed jobs.
    pub(crate) jobs: u64,
    /// Time from the start of the first request to the end of the last.
    pub(crate) elapsed: Duration,
    /// Median duration of a request in microseconds.
    pub(crate) p50_us: u64,
    /// 99th percentile of the duration in microseconds.
    pub(crate) p99_us: u64,
    /// Maximum duration in microseconds.
    pub(crate) longest_us: u64,
}

impl RunResult {
    /// Summarises a run from the duration of each of its requests.
    pub(crate) fn new(elapsed: Duration, mut latencies_us: Vec<u64>, jobs_per_request: u64) -> Self {
        latencies_us.sort_unstable();
        let longest_us = latencies_us.last().copied().unwrap_or(0);
        let percentile = |percent| latencies_us.get(latencies_us.len() * percent / 100).copied().unwrap_or(0);
        let jobs = latencies_us.len() as u64 * jobs_per_request;
        Self { jobs, elapsed, p50_us: percentile(50), p99_us: percentile(99), longest_us }
    }

    /// Completed jobs per second.
    pub(crate) fn per_second(&self) -> u64 {
        per_second(self.jobs, self.elapsed)
    }
}

pub(crate) fn per_second(count: u64, elapsed: Duration) -> u64 {
    (u128::from(count) * 1_000_000 / elapsed.as_micros().max(1)) as u64
}

/// Runs all slots and returns them together with the result. Fails with the first error of any slot, because a measurement with
/// failed requests is not valid.
pub(crate) async fn run<S: LoadSlot>(slots: Vec<S>, stop_rule: StopRule) -> Result<(RunResult, Vec<S>)> {
    let (started_jobs, jobs_per_request) = (Arc::new(AtomicU64::new(0)), slots.first().map_or(0, S::jobs));
    let began = Instant::now();
    let spawn = |mut slot: S| {
        let started_jobs = Arc::clone(&started_jobs);
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while began.elapsed() < stop_rule.time
                && started_jobs.fetch_add(jobs_per_request, Ordering::Relaxed) < stop_rule.jobs
            {
                let sent_at = Instant::now();
                slot.once().await?;
                latencies.push(sent_at.elapsed().as_micros() as u64);
            }
            Ok::<_, StepError>((latencies, slot))
        })
    };
    let tasks: Vec<_> = slots.into_iter().map(spawn).collect();
    let (mut latencies, mut slots) = (Vec::new(), Vec::new());
    for task in tasks {
        let (times, slot) = task.await.map_err(|error| StepError::new("running a slot", error))??;
        latencies.extend(times);
        slots.push(slot);
    }
    Ok((RunResult::new(began.elapsed(), latencies, jobs_per_request), slots))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Counts(u64);

    impl LoadSlot for Counts {
        async fn once(&mut self) -> Result<()> {
            self.0 += 1;
            tokio::task::yield_now().await;
            Ok(())
        }
    }

    #[tokio::test]
    async fn it_ends_after_so_many_jobs_and_counts_each_once() {
        let stop_rule = StopRule { time: Duration::from_secs(60), jobs: 1_000 };
        let (run, slots) = run((0..7).map(|_| Counts(0)).collect(), stop_rule).await.unwrap();
        assert_eq!((run.jobs, slots.iter().map(|slot| slot.0).sum::<u64>()), (1_000, 1_000));
        assert!(run.p50_us <= run.p99_us && run.p99_us <= run.longest_us);
    }

    struct Fails;

    impl LoadSlot for Fails {
        async fn once(&mut self) -> Result<()> {
            Err(StepError::new("asking", "no"))
        }
    }

    #[tokio::test]
    async fn a_run_with_a_failure_is_no_measurement() {
        assert!(run(vec![Fails], StopRule::after(Duration::from_secs(1))).await.is_err());
    }
}
