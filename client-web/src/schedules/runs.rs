//! A schedule and its last runs, in words and as bars.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ::text::parse_time;
use api_types::{Job, RecentSlot, Schedule};

use crate::text::{self, When};

const DAY_MS: u64 = 24 * 3_600_000;
/// A run that starts so long after its time is called late.
const LATE_MS: u64 = 60_000;

/// A schedule in words.
pub(super) struct ScheduleRow {
    pub(super) schedule: Schedule,
    /// The address of its page.
    pub(super) link: String,
    /// The next time, and the same on the clocks of the schedule's zone.
    pub(super) next: Option<(When, String)>,
    /// When its last job ended.
    pub(super) last: Option<When>,
    pub(super) paused_until: Option<When>,
    /// A dot for each time of the next 24 hours, in a field that is 240 wide.
    pub(super) lane: String,
    now_ms: u64,
}

/// The last runs as bars, the oldest at the left.
pub(super) struct RunBars {
    /// Paths by their class.
    pub(super) paths: BTreeMap<&'static str, String>,
    pub(super) words: String,
    /// How long the highest bar took.
    pub(super) longest: String,
}

/// One past time of a schedule.
pub(super) struct RunRow {
    pub(super) slot: RecentSlot,
    pub(super) state: String,
    pub(super) time: String,
    pub(super) said: String,
    pub(super) note: String,
    /// The job that repeats this one, and its state.
    pub(super) retry: Option<(String, String)>,
    pub(super) took: String,
}

impl ScheduleRow {
    pub(super) fn new(schedule: Schedule, next_day: &[String], now_ms: u64) -> Self {
        let next = schedule.next.first().and_then(|next| {
            let is_soon = parse_time(&next.time)? < now_ms + DAY_MS;
            let local = without_offset(&next.local);
            let local = if is_soon { local.rsplit(' ').next()? } else { local };
            Some((When::new(&next.time, now_ms)?, local.to_string()))
        });
        let when = |time: Option<&String>| When::new(time?, now_ms);
        let mut lane = String::new();
        for at_ms in next_day.iter().filter_map(|time| parse_time(time)) {
            let _ = write!(lane, "M{} 12h0", at_ms.saturating_sub(now_ms) * 240 / DAY_MS);
        }
        Self {
            link: super::page_of(&schedule.name),
            last: when(schedule.last_job.as_ref().and_then(|job| job.finished_at.as_ref())),
            paused_until: when(schedule.paused_until.as_ref()),
            next,
            lane,
            now_ms,
            schedule,
        }
    }

    /// The state of the last job. `None` if there is none, or if it is not known any more.
    pub(super) fn state(&self) -> Option<&str> {
        self.schedule.last_job.as_ref()?.state.as_deref()
    }

    /// The same for a heading: `failed 3 times in a row`.
    pub(super) fn verdict(&self) -> String {
        let states = self.schedule.recent.iter().flatten().filter_map(|slot| slot.state.as_deref());
        match (self.state().unwrap_or_default(), states.take_while(|state| *state == "failed").count()) {
            ("failed", count @ 2..) => format!("failed {count} times in a row"),
            (state, _) if api_types::is_final(state) => format!("last run {state}"),
            (state, _) => state.to_string(),
        }
    }

    /// Draws the runs in a field of this height, `step` apart.
    pub(super) fn bars(&self, step: u64, height: u64) -> RunBars {
        let slots = self.schedule.recent.as_deref().unwrap_or_default();
        let longest_ms = slots.iter().filter_map(|slot| took_ms(slot, self.now_ms)).max();
        // The room above the highest bar is for its cross.
        let (width, cross) = (step * 7 / 10, height / 16 + 4);
        let mut paths: BTreeMap<&str, String> = BTreeMap::new();
        for (x, slot) in (0..).map(|at| at * step).zip(slots.iter().rev()) {
            let high = 3 + took_ms(slot, self.now_ms).unwrap_or(0) * (height - cross - 6)
                / longest_ms.unwrap_or(0).max(1);
            let (class, high) = match state_of(slot) {
                "succeeded" => ("s-good", high),
                "failed" => ("s-bad", high),
                "running" => ("s-busy", high),
                "skipped" => ("s-hole", 4),
                _ => ("s-wait", high),
            };
            let _ = write!(paths.entry(class).or_default(), "M{x} {height}h{width}v-{high}H{x}z");
            if class == "s-bad" {
                let (left, top) = (x + width.saturating_sub(cross) / 2, height - high - cross - 2);
                let _ = write!(
                    paths.entry("x").or_default(),
                    "M{left} {top}l{cross} {cross}m0-{cross}l-{cross} {cross}"
                );
            }
        }
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        slots.iter().for_each(|slot| *counts.entry(state_of(slot)).or_default() += 1);
        let words: Vec<String> =
            counts.iter().rev().map(|(state, count)| format!("{count} {state}")).collect();
        RunBars {
            paths,
            words: words.join(", "),
            longest: longest_ms.map(text::duration).unwrap_or_default(),
        }
    }
}

impl RunRow {
    /// `jobs` are the newest of the schedule.
    pub(super) fn new(slot: &RecentSlot, jobs: &[Job], now_ms: u64) -> Self {
        // The first job of a pipeline says nothing about its run.
        let jobs = if slot.batch.is_some() { &[] } else { jobs };
        let job = jobs.iter().find(|job| Some(&job.id) == slot.job.as_ref());
        // The list is the newer of the two answers, and nodes before 0.3.0 tell the state only there.
        let slot = job.map_or_else(
            || slot.clone(),
            |job| RecentSlot {
                state: Some(job.state.clone()),
                started_at: job.started_at.clone(),
                finished_at: job.finished_at.clone(),
                ..slot.clone()
            },
        );
        let late_ms = slot.started_at.as_deref().and_then(parse_time).zip(parse_time(&slot.time));
        let late_ms = late_ms
            .map(|(start_ms, due_ms)| start_ms.saturating_sub(due_ms))
            .filter(|late_ms| *late_ms >= LATE_MS);
        let late = late_ms.map(|late_ms| format!("started {} late", text::duration(late_ms)));
        let retry = jobs.iter().find(|job| job.retry_of.is_some() && job.retry_of == slot.job);
        Self {
            state: state_of(&slot).to_string(),
            time: without_offset(&slot.local).to_string(),
            said: job.map(|job| text::said(job, now_ms)).unwrap_or_default(),
            note: match slot.reason.as_deref() {
                Some("overlap") => "the run before had not ended".to_string(),
                Some("waits") => "waits for the end of the run before".to_string(),
                _ => slot.text.iter().cloned().chain(late).collect::<Vec<_>>().join("; "),
            },
            retry: retry.map(|job| (job.id.clone(), job.state.clone())),
            took: took_ms(&slot, now_ms).map(text::duration).unwrap_or_default(),
            slot,
        }
    }
}

fn state_of(slot: &RecentSlot) -> &str {
    match (&slot.state, &slot.job) {
        (Some(state), _) => state,
        (None, Some(_)) => "unknown",
        (None, None) if slot.reason.as_deref() == Some("waits") => "blocked",
        (None, None) => "skipped",
    }
}

fn took_ms(slot: &RecentSlot, now_ms: u64) -> Option<u64> {
    let end_ms = slot.finished_at.as_deref().and_then(parse_time).unwrap_or(now_ms);
    Some(end_ms.saturating_sub(parse_time(slot.started_at.as_deref()?)?))
}

/// `Wed 2027-03-03 02:30` of `Wed 2027-03-03 02:30 +01:00`: the page names the zone once.
fn without_offset(local: &str) -> &str {
    local.rsplit_once(' ').map_or(local, |(time, _)| time)
}

#[cfg(test)]
mod tests {
    use ::text::text_of_time;

    use super::*;

    #[test]
    fn bars_are_as_high_as_runs_took_with_a_cross_for_failed_and_a_hollow_foot_for_skipped() {
        let run = |state: &str, took_ms| RecentSlot {
            state: Some(state.into()),
            started_at: Some(text_of_time(0)),
            finished_at: Some(text_of_time(took_ms)),
            ..RecentSlot::default()
        };
        let recent = Some(vec![run("failed", 0), RecentSlot::default(), run("succeeded", 9_000)]);
        let bars = ScheduleRow::new(Schedule { recent, ..Schedule::default() }, &[], 0).bars(10, 28);
        let paths: Vec<(&str, &str)> =
            bars.paths.iter().map(|(class, path)| (*class, path.as_str())).collect();
        let expected = [
            ("s-bad", "M20 28h7v-3H20z"),
            ("s-good", "M0 28h7v-20H0z"),
            ("s-hole", "M10 28h7v-4H10z"),
            ("x", "M21 18l5 5m0-5l-5 5"),
        ];
        assert_eq!(paths, expected);
        assert_eq!(bars.words, "1 succeeded, 1 skipped, 1 failed");
    }
}
