//! How far a batch is. Its final job counts as one of its jobs, as it does in the list of jobs.

use std::collections::BTreeMap;

use api_types::{Batch, BatchSummary};

use crate::text;

/// States in the order of their counts.
const STATES: [&str; 7] = ["succeeded", "failed", "running", "queued", "scheduled", "blocked", "cancelled"];
/// The states that fill the bar, each with its fill.
const ENDS: [(&str, &str); 3] = [("succeeded", "s-good"), ("failed", "s-bad"), ("cancelled", "s-gone")];
/// Width of the bar, the least of a state in it, and the least that stays empty until all jobs have ended.
const WIDTH: u64 = 1_000;
const LEAST_WIDTH: u64 = 4;
const LEAST_OPEN: u64 = 20;

#[derive(Clone)]
pub(super) struct Progress {
    batch: String,
    counts: BTreeMap<String, u32>,
    pub(super) total: u64,
    pub(super) left: Option<String>,
    /// It counts the items of chunks.
    has_items: bool,
}

/// A part of the bar.
pub(super) struct Segment {
    pub(super) fill: &'static str,
    pub(super) x: u64,
    pub(super) width: u64,
}

impl Progress {
    pub(super) fn of_batch(batch: &Batch) -> Self {
        let total = u64::from(batch.total) + u64::from(batch.final_job.is_some());
        Self {
            batch: batch.id.clone(),
            counts: counts_with_final(batch),
            total,
            left: None,
            has_items: false,
        }
    }

    pub(super) fn of_summary(summary: &BatchSummary) -> Self {
        let left = summary.remaining_ms.map(text::time_left);
        Self { counts: summary.counts.clone(), left, ..Self::of_batch(&summary.batch) }
    }

    pub(super) fn of_items(summary: &BatchSummary, counts: BTreeMap<String, u32>) -> Self {
        let total = counts.values().copied().map(u64::from).sum();
        Self { counts, total, has_items: true, ..Self::of_summary(summary) }
    }

    pub(super) fn unit(&self) -> &'static str {
        if self.has_items { "item" } else { "job" }
    }

    /// The count of a state. Without one: of all.
    pub(super) fn matching(&self, state: &str) -> u64 {
        if state.is_empty() { self.listed() } else { self.count(state) }
    }

    pub(super) fn count(&self, state: &str) -> u64 {
        self.counts.get(state).copied().unwrap_or_default().into()
    }

    /// The jobs of all states together.
    pub(super) fn listed(&self) -> u64 {
        self.counts.values().copied().map(u64::from).sum()
    }

    /// Jobs that have not ended.
    pub(super) fn open(&self) -> u64 {
        ["running", "queued", "scheduled", "blocked"].into_iter().map(|state| self.count(state)).sum()
    }

    /// Jobs that have ended without being cancelled.
    pub(super) fn done(&self) -> u64 {
        self.total.saturating_sub(self.open() + self.count("cancelled"))
    }

    pub(super) fn percent(&self) -> u64 {
        self.done() * 100 / self.total.max(1)
    }

    /// The states that some job has, with their numbers.
    pub(super) fn states(&self) -> Vec<(&'static str, u64)> {
        STATES.into_iter().map(|state| (state, self.count(state))).filter(|(_, jobs)| *jobs > 0).collect()
    }

    /// The list of the jobs in a state. Without one: of all.
    pub(super) fn link(&self, state: &str) -> String {
        if self.has_items {
            return format!("?state={state}#results");
        }
        let state = if state.is_empty() { String::new() } else { format!("&state={state}") };
        format!("/jobs?batch={}&retried=false{state}", self.batch)
    }

    pub(super) fn segments(&self) -> Vec<Segment> {
        let states = ENDS.into_iter().filter(|(state, _)| self.count(state) > 0);
        let open = if self.open() > 0 { LEAST_OPEN } else { 0 };
        let (shared, mut x) = (WIDTH - open - LEAST_WIDTH * states.clone().count() as u64, 0);
        let segment = |(state, fill)| {
            let width = LEAST_WIDTH + self.count(state) * shared / self.listed();
            x += width;
            Segment { fill, x: x - width, width }
        };
        states.map(segment).collect()
    }

    /// The question before the batch is cancelled, and what that does.
    pub(super) fn cancel_question(&self) -> (String, String) {
        let running = self.count("running");
        let text = format!(
            "{} running and {} waiting. Running programs are stopped; jobs that have ended stay as they are.",
            text::count(running),
            text::count(self.open() - running),
        );
        (format!("Cancel {}?", text::counted(self.open(), "job")), text)
    }
}

pub(super) fn counts_with_final(batch: &Batch) -> BTreeMap<String, u32> {
    let mut counts = batch.counts.clone();
    if let Some(last) = &batch.final_job {
        *counts.entry(last.state.clone()).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_is_full_only_when_all_jobs_have_ended() {
        let filled = |counts: &[(&str, u32)]| {
            let counts = counts.iter().map(|(state, jobs)| (state.to_string(), *jobs)).collect();
            let segments = Progress::of_batch(&Batch { counts, ..Batch::default() }).segments();
            segments.last().map_or(0, |last| last.x + last.width)
        };
        assert_eq!(filled(&[("running", 6)]), 0);
        assert_eq!(filled(&[("succeeded", 1), ("queued", 1)]), 492);
        assert!(filled(&[("succeeded", 99_999), ("running", 1)]) <= WIDTH - LEAST_OPEN);
        assert_eq!(filled(&[("succeeded", 1), ("failed", 1)]), WIDTH);
    }
}
