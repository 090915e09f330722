//! Sums of what jobs did, by minute.
//!
//! Of a time of waiting or running only the beginning and the end are noted, so a job costs the same however long it took. The number
//! of jobs between them follows by going back from now.

use std::collections::BTreeMap;

use api_types::SeriesStep;
use protocol::{AttemptState, Job, JobState};
use text::text_of_time;

pub(super) const MINUTE_MS: u64 = 60_000;
/// Waiting times are counted together if so many of their first bits are equal.
const WAIT_BITS: u32 = 4;

/// Index of the jobs that wait, and of the attempts that run.
const WAITING: usize = 0;
const RUNNING: usize = 1;

#[derive(Debug, Default)]
pub(crate) struct Minutes {
    /// By minutes since 1970.
    minutes: BTreeMap<u64, Sums>,
    /// How many wait and run without an end.
    unended: [i64; 2],
}

/// What happened in a minute or a step.
#[derive(Clone, Debug, Default)]
struct Sums {
    succeeded: u64,
    failed: u64,
    cancelled: u64,
    waits: Waits,
    /// How many more wait and run at the end than at the beginning.
    rise: [i64; 2],
    /// The sum of the times at which one began, less those at which one ended, in milliseconds since 1970.
    moments_ms: [i128; 2],
}

/// Numbers of jobs by their rounded waiting time, sorted. At most eight entries for each doubling of the time.
#[derive(Clone, Debug, Default)]
struct Waits(Vec<(u64, u64)>);

impl Waits {
    fn add(&mut self, rounded_ms: u64, jobs: u64) {
        match self.0.binary_search_by_key(&rounded_ms, |(ms, _)| *ms) {
            Ok(at) => self.0[at].1 += jobs,
            Err(at) => self.0.insert(at, (rounded_ms, jobs)),
        }
    }

    fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(ms, jobs)| self.add(*ms, *jobs));
    }

    fn jobs(&self) -> u64 {
        self.0.iter().map(|(_, jobs)| jobs).sum()
    }

    fn median_ms(&self) -> Option<u64> {
        let (half, mut seen) = (self.jobs().div_ceil(2), 0);
        self.0.iter().find_map(|(ms, jobs)| {
            seen += jobs;
            (seen >= half).then_some(*ms)
        })
    }
}

/// The middle of the times that have the same first [`WAIT_BITS`].
fn rounded(ms: u64) -> u64 {
    let dropped = (u64::BITS - ms.leading_zeros()).saturating_sub(WAIT_BITS);
    (ms >> dropped << dropped) + (1 << dropped) / 2
}

/// From when a job waits: its submission, or its start time if that is later.
pub(super) fn due_ms(job: &Job) -> u64 {
    let start_ms = job.spec.extensions.start.map(|start| start.wall_ms(job.submitted_wall_ms));
    job.submitted_wall_ms.max(start_ms.unwrap_or(0))
}

impl Minutes {
    pub(super) fn add(&mut self, job: &Job) {
        let mut waits_from = Some(due_ms(job));
        if let Some(first) = job.attempts.first() {
            let wait_ms = first.started_wall_ms.saturating_sub(due_ms(job));
            self.at(first.started_wall_ms).waits.add(rounded(wait_ms), 1);
        }
        for attempt in &job.attempts {
            if let Some(from_ms) = waits_from {
                self.add_time(WAITING, from_ms, Some(attempt.started_wall_ms));
            }
            // An attempt may report its end after the job's, and whether it has must not change the sums.
            let end_ms = attempt.finished_wall_ms.into_iter().chain(job.finished_wall_ms).min();
            self.add_time(RUNNING, attempt.started_wall_ms, end_ms);
            // After a failure the job pauses, for a time that is not recorded.
            waits_from = end_ms.filter(|_| attempt.state == AttemptState::Lost);
        }
        if let Some(from_ms) = waits_from {
            self.add_time(WAITING, from_ms, job.finished_wall_ms);
        }
        if let Some(ended_ms) = job.finished_wall_ms {
            let minute = self.at(ended_ms);
            match job.state {
                JobState::Succeeded => minute.succeeded += 1,
                JobState::Failed => minute.failed += 1,
                _ => minute.cancelled += 1,
            }
        }
    }

    pub(super) fn forget_before(&mut self, time_ms: u64) {
        self.minutes = self.minutes.split_off(&(time_ms / MINUTE_MS));
    }

    fn at(&mut self, time_ms: u64) -> &mut Sums {
        self.minutes.entry(time_ms / MINUTE_MS).or_default()
    }

    fn add_time(&mut self, kind: usize, from_ms: u64, to_ms: Option<u64>) {
        match to_ms {
            Some(to_ms) if to_ms <= from_ms => return,
            Some(to_ms) => self.at(to_ms).change(kind, to_ms, -1),
            None => self.unended[kind] += 1,
        }
        self.at(from_ms).change(kind, from_ms, 1);
    }
}

impl Sums {
    fn change(&mut self, kind: usize, time_ms: u64, by: i64) {
        self.rise[kind] += by;
        self.moments_ms[kind] += i128::from(by) * i128::from(time_ms);
    }

    fn merge(&mut self, other: &Self) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.cancelled += other.cancelled;
        self.waits.merge(&other.waits);
        for kind in [WAITING, RUNNING] {
            self.rise[kind] += other.rise[kind];
            self.moments_ms[kind] += other.moments_ms[kind];
        }
    }
}

/// The steps from `first_ms`, a multiple of `step_ms`, until now, and the median of all their waiting times.
pub(super) fn steps(
    parts: [&Minutes; 2],
    first_ms: u64,
    now_ms: u64,
    step_ms: u64,
) -> (Vec<SeriesStep>, Option<u64>) {
    let sums = |from_ms: u64, to_ms: u64| {
        let mut sums = Sums::default();
        let minutes =
            parts.iter().flat_map(|part| part.minutes.range(from_ms / MINUTE_MS..to_ms / MINUTE_MS));
        minutes.for_each(|(_, minute)| sums.merge(minute));
        sums
    };
    // A clock that was ahead has left times in the future.
    let future = sums((now_ms / step_ms + 1) * step_ms, u64::MAX);
    let mut levels =
        [WAITING, RUNNING].map(|kind| parts[0].unended[kind] + parts[1].unended[kind] - future.rise[kind]);
    let (mut steps, mut waits) = (Vec::new(), Waits::default());
    for from_ms in (first_ms / step_ms..=now_ms / step_ms).rev().map(|step| step * step_ms) {
        let step = sums(from_ms, from_ms + step_ms);
        let [waiting_ms, running_ms] = [WAITING, RUNNING].map(|kind| {
            let at_end = i128::from(levels[kind]) * i128::from(now_ms.min(from_ms + step_ms));
            levels[kind] -= step.rise[kind];
            let at_beginning = i128::from(levels[kind]) * i128::from(from_ms);
            u64::try_from(at_end - at_beginning - step.moments_ms[kind]).unwrap_or(0)
        });
        waits.merge(&step.waits);
        steps.push(SeriesStep {
            at: text_of_time(from_ms),
            succeeded: step.succeeded,
            failed: step.failed,
            cancelled: step.cancelled,
            started: step.waits.jobs(),
            wait_median_ms: step.waits.median_ms(),
            waiting_ms,
            running_ms,
        });
    }
    steps.reverse();
    (steps, waits.median_ms())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_counts_in_each_step_that_it_touches() {
        let (mut ended, mut open) = (Minutes::default(), Minutes::default());
        let at = |seconds: u64| 1_800_000_000_000 + seconds * 1_000;
        ended.add_time(WAITING, at(0) - 3_600_000, Some(at(30)));
        ended.add_time(WAITING, at(100), Some(at(250)));
        ended.add_time(WAITING, at(90), Some(at(80)));
        ended.add_time(WAITING, at(9_000), Some(at(9_500)));
        open.add_time(RUNNING, at(119), None);
        ended.forget_before(at(0));
        let (steps, _) = steps([&ended, &open], at(0), at(260), 2 * MINUTE_MS);
        let seconds: Vec<_> =
            steps.iter().map(|step| (step.waiting_ms / 1_000, step.running_ms / 1_000)).collect();
        assert_eq!(seconds, [(50, 1), (120, 120), (10, 20)]);
    }

    #[test]
    fn the_median_is_within_7_percent() {
        for ms in (0..2_000).chain([86_400_000, 1 << 40]) {
            assert!(rounded(ms).abs_diff(ms) * 100 <= ms * 7, "{ms}");
        }
        let mut waits = Waits::default();
        assert_eq!(waits.median_ms(), None);
        [9, 1, 1, 5_000, 3].into_iter().for_each(|ms| waits.add(rounded(ms), 1));
        assert_eq!(waits.median_ms(), Some(3));
    }
}
