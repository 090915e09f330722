//! The timeline of a job: one bar for each attempt, all on one scale.

use ::text::parse_time;
use api_types::{Attempt, AttemptLoss, Job, Leader, Usage};
use logdb::record::time_text;

use crate::text::{self, When};

/// Width of the scale, and the least of a bar.
const WIDTH: u64 = 1_000;
const LEAST_WIDTH: u64 = 4;
/// On a shorter scale, times have seconds.
const EXACT_MS: u64 = 10 * 60 * 1_000;

/// The last attempts of a job.
#[derive(Default)]
pub(super) struct Timeline {
    pub(super) bars: Vec<Bar>,
    /// Attempts before those of the bars.
    pub(super) earlier: usize,
    pub(super) about: String,
    pub(super) begin: When,
    /// `None`: now.
    pub(super) end: Option<When>,
    pub(super) is_short: bool,
}

/// An attempt on the timeline.
pub(super) struct Bar {
    pub(super) number: u32,
    pub(super) node: String,
    pub(super) state: String,
    /// How it ended.
    pub(super) word: String,
    pub(super) x: u64,
    pub(super) width: u64,
    pub(super) took: String,
    /// Why it was lost, or why its result was refused.
    pub(super) trouble: String,
    /// What it used, and who sent it.
    pub(super) note: String,
    /// Why it ran there.
    pub(super) choice: String,
    /// The loads of its node and of the runner-up when it was given out.
    pub(super) loads: Vec<String>,
}

impl Bar {
    pub(super) fn fill(&self) -> &'static str {
        match self.state.as_str() {
            "succeeded" => "s-good",
            "failed" => "s-bad",
            "running" => "s-busy",
            _ => "s-wait",
        }
    }
}

impl Timeline {
    /// Shows at most `most` attempts.
    pub(super) fn new(
        job: &Job,
        (losses, leaders): (&[AttemptLoss], &[Leader]),
        most: usize,
        now_ms: u64,
    ) -> Self {
        let earlier = job.attempts.len().saturating_sub(most);
        let Some(first) = job.attempts.get(earlier) else { return Self::default() };
        let time = |text: Option<&String>| text.and_then(|text| parse_time(text));
        let submitted_ms = parse_time(&job.submitted_at).unwrap_or(now_ms);
        let first_ms = parse_time(&first.started_at).unwrap_or(submitted_ms);
        let end_ms = time(job.finished_at.as_ref()).unwrap_or(now_ms).max(first_ms + 1);
        // A long wait takes at most half of the scale.
        let begin_ms = submitted_ms.max(first_ms.saturating_sub(end_ms - first_ms)).min(first_ms);
        let place = |ms: u64| (ms.clamp(begin_ms, end_ms) - begin_ms) * WIDTH / (end_ms - begin_ms);
        let bar = |attempt: &Attempt| {
            let started_ms = parse_time(&attempt.started_at).unwrap_or(begin_ms);
            let finished_ms = time(attempt.finished_at.as_ref()).unwrap_or(end_ms);
            let x = place(started_ms).min(WIDTH - LEAST_WIDTH);
            let loss = losses.iter().find(|loss| loss.attempt == attempt.number);
            let has_started = loss.is_none_or(|loss| loss.code != "not-started");
            let mut trouble = Vec::from_iter(loss.map(|loss| &*loss.text));
            trouble.extend(attempt.refused.as_ref().map(|why| &*why.text));
            Bar {
                number: attempt.number,
                node: attempt.node.clone(),
                state: if has_started { attempt.state.clone() } else { "not-started".into() },
                word: if has_started { word(attempt) } else { "not started".into() },
                x,
                width: place(finished_ms).saturating_sub(x).max(LEAST_WIDTH),
                took: text::duration(finished_ms.saturating_sub(started_ms)),
                trouble: trouble.join("; "),
                note: note(attempt, job.usage.as_ref().filter(|_| attempt.state == "running"), leaders),
                choice: attempt.why.as_ref().map(|why| why.text.clone()).unwrap_or_default(),
                loads: loads(attempt),
            }
        };
        let started_ms = time(job.started_at.as_ref()).unwrap_or(first_ms);
        let when = |ms| When::new(&time_text(ms), now_ms).unwrap_or_default();
        Self {
            bars: job.attempts[earlier..].iter().map(bar).collect(),
            earlier,
            about: match started_ms.saturating_sub(submitted_ms) {
                0 => "started at once".into(),
                waited_ms => format!("waited {}", text::duration(waited_ms)),
            },
            begin: when(begin_ms),
            end: job.finished_at.as_ref().map(|_| when(end_ms)),
            is_short: end_ms - begin_ms < EXACT_MS,
        }
    }
}

fn loads(attempt: &Attempt) -> Vec<String> {
    let Some(placement) = &attempt.placement else { return Vec::new() };
    let nodes = placement.labelled(&attempt.node);
    nodes.iter().map(|(label, load)| format!("{label}: {}", load.text())).collect()
}

fn word(attempt: &Attempt) -> String {
    match (attempt.state.as_str(), attempt.reason.as_deref(), attempt.exit_code, attempt.signal) {
        ("failed", Some("timeout"), ..) => "time limit".into(),
        ("failed", Some("quiet"), ..) => "no output for too long".into(),
        ("failed", Some("memory"), ..) => "out of memory".into(),
        ("failed", _, _, Some(signal)) => format!("signal {signal}"),
        ("failed", _, Some(code), _) if code != 0 => format!("exit code {code}"),
        (state, ..) => state.into(),
    }
}

fn note(attempt: &Attempt, usage: Option<&Usage>, leaders: &[Leader]) -> String {
    let mut parts =
        Vec::from_iter(usage.map(|now| format!("{:.2} cores, peak {:.2}", now.cpu, now.cpu_peak)));
    let cpu_ms = usage.map(|now| now.cpu_ms).or(attempt.cpu_ms);
    parts.extend(cpu_ms.map(|ms| format!("{} of processor time", text::duration(ms))));
    parts.extend(usage.map(|now| {
        format!("{} of memory, peak {}", text::bytes(now.memory_bytes), text::bytes(now.memory_peak_bytes))
    }));
    parts.extend(attempt.memory_peak_bytes.map(|bytes| format!("{} of memory", text::bytes(bytes))));
    parts.push(match leaders.iter().find(|leader| leader.term == attempt.term) {
        Some(leader) => format!("sent by {}, term {}", leader.name, attempt.term),
        None => format!("term {}", attempt.term),
    });
    parts.join(" · ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bars(attempts: &[(u64, u64)], end: u64) -> Vec<(u64, u64)> {
        let time = |second: u64| time_text(1_800_000_000_000 + 1_000 * second);
        let attempt = |&(from, to)| Attempt {
            started_at: time(from),
            finished_at: Some(time(to)),
            ..Attempt::default()
        };
        let attempts = attempts.iter().map(attempt).collect();
        let job = Job { submitted_at: time(0), finished_at: Some(time(end)), attempts, ..Job::default() };
        Timeline::new(&job, (&[], &[]), 10, 0).bars.iter().map(|bar| (bar.x, bar.width)).collect()
    }

    #[test]
    fn an_attempt_that_was_given_back_is_not_shown_as_lost() {
        let attempts = [1, 2].map(|number| Attempt { number, state: "lost".into(), ..Attempt::default() });
        let job = Job { attempts: attempts.into(), ..Job::default() };
        let losses = [AttemptLoss { attempt: 1, code: "not-started".into(), ..AttemptLoss::default() }];
        let bars = Timeline::new(&job, (&losses, &[]), 10, 0).bars;
        let shown: Vec<_> = bars.iter().map(|bar| [&*bar.state, &*bar.word]).collect();
        assert_eq!(shown, [["not-started", "not started"], ["lost", "lost"]]);
    }

    #[test]
    fn bars_stand_on_one_scale_and_are_never_invisible() {
        assert_eq!(bars(&[(2, 6), (10, 10)], 10), [(200, 400), (996, 4)]);
        assert_eq!(bars(&[(9_000, 9_004)], 9_004), [(500, 500)], "after a long wait");
    }
}
