//! The timeline of a job: one bar for each attempt, all on one scale from its submission to its end.

use api_types::{Attempt, Job, Leader};
use protocol::parse_time;

use crate::text;

/// Width of the scale.
const WIDTH: u64 = 1_000;

/// An attempt on the timeline.
pub(super) struct Try {
    pub(super) number: u32,
    pub(super) node: String,
    pub(super) state: String,
    /// Beginning and width of its bar.
    pub(super) bar: (u64, u64),
    pub(super) took: String,
    /// How it ended, or what it used.
    pub(super) end: String,
    /// Why it ran there, and who sent it.
    pub(super) note: String,
}

impl Try {
    pub(super) fn shape(&self) -> &'static str {
        text::shape(&self.state)
    }
}

pub(super) fn all(job: &Job, leaders: &[Leader], now_ms: u64) -> Vec<Try> {
    let begin_ms = parse_time(&job.submitted_at).unwrap_or(now_ms);
    let end_ms = job.finished_at.as_deref().and_then(parse_time).unwrap_or(now_ms).max(begin_ms + 1);
    let place = |ms: u64| (ms.clamp(begin_ms, end_ms) - begin_ms) * WIDTH / (end_ms - begin_ms);
    let one = |attempt: &Attempt| {
        let started_ms = parse_time(&attempt.started_at).unwrap_or(begin_ms);
        let finished_ms = attempt.finished_at.as_deref().and_then(parse_time).unwrap_or(end_ms);
        let x = place(started_ms).min(WIDTH - 4);
        Try {
            number: attempt.number,
            node: attempt.node.clone(),
            state: attempt.state.clone(),
            bar: (x, (place(finished_ms).saturating_sub(x)).max(4)),
            took: text::duration(finished_ms.saturating_sub(started_ms)),
            end: end(attempt),
            note: note(attempt, leaders),
        }
    };
    job.attempts.iter().map(one).collect()
}

fn end(attempt: &Attempt) -> String {
    let mut parts = Vec::new();
    if let Some(refused) = &attempt.refused {
        parts.push(refused.text.clone());
    }
    match (attempt.exit_code, attempt.signal) {
        (_, Some(signal)) => parts.push(format!("signal {signal}")),
        (Some(code), None) if code != 0 => parts.push(format!("exit code {code}")),
        _ => parts.extend(attempt.reason.clone()),
    }
    parts.join(", ")
}

fn note(attempt: &Attempt, leaders: &[Leader]) -> String {
    let leader = leaders.iter().find(|leader| leader.term == attempt.term);
    let mut parts = vec![match leader {
        Some(leader) => format!("sent by {}, term {}", leader.name, attempt.term),
        None => format!("term {}", attempt.term),
    }];
    parts.extend(attempt.why.as_ref().map(|why| why.text.clone()));
    if let Some(cpu_ms) = attempt.cpu_ms {
        parts.push(format!("{} of processor time", text::duration(cpu_ms)));
    }
    parts.extend(attempt.memory_peak_bytes.map(|bytes| format!("{} of memory", text::bytes(bytes))));
    parts.join(" · ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_stand_on_one_scale_and_are_never_invisible() {
        let time = |second: u64| format!("2026-12-22T12:00:{second:02}Z");
        let attempt = |number, from, to| Attempt {
            number,
            started_at: time(from),
            finished_at: Some(time(to)),
            ..Attempt::default()
        };
        let job = Job {
            submitted_at: time(0),
            finished_at: Some(time(10)),
            attempts: vec![attempt(1, 2, 6), attempt(2, 10, 10)],
            ..Job::default()
        };
        let bars: Vec<_> = all(&job, &[], 0).into_iter().map(|shown| shown.bar).collect();
        assert_eq!(bars, [(200, 400), (996, 4)]);
    }
}
