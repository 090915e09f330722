//! The four figures of the start page, with their charts.

use ::text::parse_time;
use api_types::{Series, SeriesStep, Status};

use super::now::JobsNow;
use crate::chart::{Chart, TimeAxis, highest, round_top};
use crate::text::{self, When};

/// The time left is estimated from the jobs that ended in about this time, if they are so many.
const RECENT_MS: u64 = 15 * 60_000;
const RECENT_JOBS: u64 = 10;

pub(super) struct Stats {
    /// Jobs that succeeded or failed in the known steps.
    pub(super) finished: u64,
    pub(super) failed: u64,
    /// The part of a query that selects the ends in those steps.
    pub(super) ends: String,
    /// When the known steps begin and why, if there are others.
    pub(super) known: Option<(Option<When>, &'static str)>,
    /// Whether the next answer will know more steps.
    pub(super) is_reading: bool,
    pub(super) waiting: u64,
    pub(super) time_left: Option<String>,
    pub(super) wait_median: Option<String>,
    pub(super) running: u64,
    pub(super) slots: u64,
    pub(super) nodes: u64,
    pub(super) charts: [Chart; 4],
    pub(super) steps: Vec<StepRow>,
}

/// A step with its means in thousandths.
pub(super) struct StepRow {
    pub(super) at: Option<When>,
    pub(super) step: SeriesStep,
    waiting_milli: u64,
    running_milli: u64,
    /// The node that became leader in it.
    pub(super) leader: String,
}

impl StepRow {
    pub(super) fn waiting(&self) -> String {
        mean(self.waiting_milli)
    }

    pub(super) fn running(&self) -> String {
        mean(self.running_milli)
    }

    pub(super) fn wait(&self) -> String {
        self.step.wait_median_ms.map(text::duration).unwrap_or_default()
    }
}

impl Stats {
    /// `words` name the range.
    pub(super) fn new(series: Series, status: &Status, words: &str, jobs: &JobsNow) -> Self {
        let ms = |time: &str| parse_time(time).unwrap_or_default();
        let (from_ms, now_ms, step_ms) = (ms(&series.from), ms(&series.to), series.step_ms.max(1));
        let all_steps = now_ms.saturating_sub(from_ms) / step_ms + 1;
        let events = series.leaders.iter().map(|one| (ms(&one.since), format!("{} became leader", one.name)));
        let unknown = all_steps.saturating_sub(series.items.len() as u64);
        let axis = TimeAxis { from_ms, step_ms, steps: all_steps, unknown, events: events.collect() };
        let row = |step: &SeriesStep| {
            let (begin_ms, end_ms) = (ms(&step.at), ms(&step.at) + step_ms);
            let length_ms = end_ms.min(now_ms).saturating_sub(begin_ms).max(1);
            // Rounded up, so that any work is more than none.
            let milli = |sum_ms: u64| sum_ms.saturating_mul(1_000).div_ceil(length_ms);
            let leader = series.leaders.iter().rfind(|one| (begin_ms..end_ms).contains(&ms(&one.since)));
            StepRow {
                at: When::new(&step.at, now_ms),
                waiting_milli: milli(step.waiting_ms),
                running_milli: milli(step.running_ms),
                leader: leader.map(|one| one.name.clone()).unwrap_or_default(),
                step: step.clone(),
            }
        };
        let steps: Vec<StepRow> = series.items.iter().map(row).collect();
        let sum = |count: fn(&SeriesStep) -> u64| series.items.iter().map(count).sum::<u64>();
        // The same nodes as in "If it fails now" on the page of the cluster.
        let working = status
            .nodes
            .iter()
            .filter(|node| node.alive && !node.unconfirmed && !node.draining && node.slots > 0);
        let slots = working.clone().map(|node| u64::from(node.slots)).sum();
        let count = |states| jobs.count(states).unwrap_or_default();
        let first = series.items.first().map(|step| step.at.as_str());
        Self {
            finished: sum(|step| step.succeeded + step.failed),
            failed: sum(|step| step.failed),
            ends: format!("ended_from={}&as_of={}", first.unwrap_or(&series.to), series.as_of),
            known: series
                .incomplete
                .as_deref()
                .map(|why| (first.and_then(|at| When::new(at, now_ms)), gap_text(why))),
            is_reading: series.incomplete.as_deref() == Some("reading"),
            waiting: count("queued,blocked"),
            time_left: time_left_ms(
                &series,
                count("queued,blocked"),
                (count("running"), jobs.running_median_ms),
            )
            .map(text::duration),
            wait_median: series.wait_median_ms.map(text::duration),
            running: count("running"),
            slots,
            nodes: working.count() as u64,
            charts: [
                finished_chart(&axis, &steps, words),
                waiting_chart(&axis, &steps, words),
                wait_chart(&axis, &steps, words),
                slots_chart(&axis, &steps, words, slots),
            ],
            steps,
        }
    }
}

fn gap_text(why: &str) -> &'static str {
    match why {
        "retention" => "Earlier jobs have been deleted.",
        "reading" => "Earlier jobs are still being read.",
        _ => "This node lacks earlier jobs.",
    }
}

/// How long the waiting jobs take, if they run as long as the last ones and as many at a time as now. `None` if the running ones, by
/// their number and median age, show that they are of another kind.
fn time_left_ms(series: &Series, waiting: u64, (running, age_ms): (u64, u64)) -> Option<u64> {
    let recent = series.items.iter().rev().take((RECENT_MS / series.step_ms.max(1) + 2) as usize);
    let (jobs, ran_ms) =
        recent.fold((0, 0), |(jobs, ms), step| (jobs + step.succeeded + step.failed, ms + step.running_ms));
    let mean_ms =
        (jobs >= RECENT_JOBS).then(|| ran_ms / jobs).filter(|mean_ms| age_ms <= 2 * mean_ms + 1_000)?;
    waiting.saturating_mul(mean_ms).checked_div(running).filter(|left_ms| *left_ms >= 10_000)
}

/// A mean in thousandths, with a decimal if it is small.
fn mean(milli: u64) -> String {
    match (milli + 50) / 100 {
        0 if milli > 0 => "under 0.1".to_string(),
        tenths @ 0..100 if tenths % 10 != 0 => format!("{}.{}", tenths / 10, tenths % 10),
        _ => text::count((milli + 500) / 1_000),
    }
}

fn finished_chart(axis: &TimeAxis, steps: &[StepRow], words: &str) -> Chart {
    let (good, bad): (Vec<u64>, Vec<u64>) =
        steps.iter().map(|row| (row.step.succeeded, row.step.failed)).unzip();
    let label = format!(
        "Jobs that finished in each {} of the last {words}: at most {} succeeded and {} failed",
        text::duration(axis.step_ms),
        text::count(highest(&good)),
        text::count(highest(&bad))
    );
    let told =
        |(good, bad): (&u64, &u64)| format!("{} succeeded, {} failed", text::count(good), text::count(bad));
    Chart::bars(axis, &good, &bad).told(
        label,
        text::count(highest(&good).max(1)),
        good.iter().zip(&bad).map(told),
    )
}

fn waiting_chart(axis: &TimeAxis, steps: &[StepRow], words: &str) -> Chart {
    let values: Vec<Option<u64>> = steps.iter().map(|row| Some(row.waiting_milli)).collect();
    let most = highest(values.iter().flatten());
    let top = round_top(most.div_ceil(1_000));
    let label = format!("Mean number of waiting jobs in the last {words}: at most {}", mean(most));
    let texts = steps.iter().map(|row| format!("{} waited", row.waiting()));
    Chart::line(axis, &values, top.saturating_mul(1_000)).told(label, text::count(top), texts)
}

fn wait_chart(axis: &TimeAxis, steps: &[StepRow], words: &str) -> Chart {
    let values: Vec<Option<u64>> = steps.iter().map(|row| row.step.wait_median_ms).collect();
    let most_ms = highest(values.iter().flatten());
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let (unit_ms, unit) = units.into_iter().find(|(unit_ms, _)| most_ms * 2 > *unit_ms).unwrap_or((1, "ms"));
    let top = round_top(most_ms.div_ceil(unit_ms));
    let label = format!("Median time until start in the last {words}: at most {}", text::duration(most_ms));
    let texts = steps.iter().map(|row| match row.step.started {
        0 => "none started".to_string(),
        started => format!("{} of {}", row.wait(), text::counted(started, "job")),
    });
    Chart::line(axis, &values, top * unit_ms).told(label, format!("{top} {unit}"), texts)
}

fn slots_chart(axis: &TimeAxis, steps: &[StepRow], words: &str, slots: u64) -> Chart {
    let values: Vec<Option<u64>> = steps.iter().map(|row| Some(row.running_milli)).collect();
    let most = highest(values.iter().flatten());
    let top = most.div_ceil(1_000).max(slots).max(1);
    let label = format!("Mean number of slots in use in the last {words}: at most {}", mean(most));
    let texts = steps.iter().map(|row| format!("{} in use", row.running()));
    Chart::line(axis, &values, top * 1_000).told(label, text::count(top), texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mean_has_a_decimal_while_it_is_small() {
        let means = [0, 3, 50, 2_449, 3_000, 9_960, 1_234_567].map(mean);
        assert_eq!(means, ["0", "under 0.1", "0.1", "2.4", "3", "10", "1,235"]);
    }

    #[test]
    fn the_time_left_needs_ten_ended_jobs_and_a_running_one() {
        let series = |succeeded| {
            let step = SeriesStep { succeeded, running_ms: succeeded * 30_000, ..SeriesStep::default() };
            Series { step_ms: 60_000, items: vec![step], ..Series::default() }
        };
        assert_eq!(time_left_ms(&series(10), 100, (5, 20_000)), Some(600_000));
        assert_eq!(
            (time_left_ms(&series(9), 100, (5, 20_000)), time_left_ms(&series(10), 100, (0, 0))),
            (None, None)
        );
        assert_eq!(time_left_ms(&series(10), 100, (5, 90_000)), None);
    }
}
