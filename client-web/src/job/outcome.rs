//! The panel of a job's page that says why it failed, why it waits, or how far it is.

use ::text::{parse_time, plain_text};
use api_types::{Job, Why};
use protocol::why::WhyCode;

use crate::rows::percent;
use crate::text;

/// With less progress, the time left is too uncertain.
const ESTIMATED_FROM_PERCENT: u64 = 5;

/// What has become of a job, in words.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) title: String,
    /// The line that says most.
    pub(super) said: String,
    /// Whether the program has printed that line.
    pub(super) is_printed: bool,
    /// Whether a running job has progress to show, or waits for something.
    pub(super) is_urgent: bool,
    pub(super) percent: Option<u64>,
    pub(super) left: Option<String>,
}

impl Outcome {
    pub(super) fn new(job: &Job, why: &Why, now_ms: u64) -> Self {
        let explained = if why.text.is_empty() { job.text.as_deref().unwrap_or_default() } else { &why.text };
        let plain =
            |title: &str, said: &str| Self { title: title.into(), said: said.into(), ..Self::default() };
        match job.state.as_str() {
            "failed" => failed(job),
            "running" => running(job, why, explained, now_ms),
            "cancelled" => plain(
                "Cancelled",
                if job.attempts.is_empty() { "It had not started." } else { "It had started." },
            ),
            "succeeded" if let Some(value) = &job.returned => {
                Self { is_printed: true, ..plain("Returned", &crate::screen::line(value)) }
            }
            "succeeded" => Self { is_printed: true, ..plain("Succeeded", &last_line(job)) },
            _ if job.held => plain("Held", explained),
            "scheduled" if !job.attempts.is_empty() => {
                plain(&format!("Waits for attempt {}", job.attempts.len() + 1), explained)
            }
            state => plain(&capital(state), explained),
        }
    }
}

fn failed(job: &Job) -> Outcome {
    if job.reason.as_deref() == Some("dependency") {
        let said = "A dependency did not reach the required state.".into();
        return Outcome { title: "Did not start".into(), said, ..Outcome::default() };
    }
    if job.reason.as_deref() == Some("input") {
        let said = crate::screen::line(&text::cut(
            job.text.as_deref().unwrap_or_default(),
            crate::limits::LINE_CHARS,
        ));
        return Outcome { title: "Did not get its input".into(), said, ..Outcome::default() };
    }
    let (error, last_line) = text::failure(job).unwrap_or_default();
    // Without a line of the program, the cause repeats the error.
    let cause = job.cause.as_ref().map(|cause| text::excerpt(&cause.text));
    let last_line = last_line.map(|last_line| cause.filter(|cause| *cause != error).unwrap_or(last_line));
    let error = match job.reason.as_deref() {
        Some("lost") => "its last attempt was lost".into(),
        _ if error.is_empty() => "failed".into(),
        _ => error,
    };
    let end = |attempt: &api_types::Attempt| (attempt.reason.clone(), attempt.exit_code, attempt.signal);
    let last = job.attempts.last().filter(|last| last.state == "failed").map(end);
    let times = match job.attempts.iter().filter(|attempt| Some(end(attempt)) == last).count() {
        0 | 1 => String::new(),
        2 => ", twice".into(),
        times => format!(", {times} times"),
    };
    let whole =
        job.result.as_ref().and_then(|result| result.error.as_deref()).filter(|_| error.ends_with('…'));
    let is_printed = last_line.is_some();
    let said =
        last_line.or_else(|| whole.map(|whole| text::cut(&plain_text(whole), crate::limits::LINE_CHARS)));
    Outcome {
        title: capital(&format!("{error}{times}")),
        said: said.unwrap_or_default(),
        is_printed,
        ..Outcome::default()
    }
}

fn running(job: &Job, why: &Why, explained: &str, now_ms: u64) -> Outcome {
    let Some(percent) = percent(job) else {
        let plain = Outcome { title: "Running".into(), ..Outcome::default() };
        if why.kind().is_some_and(|code| code != WhyCode::Running) {
            return Outcome { said: explained.into(), is_urgent: true, ..plain };
        }
        // The attempts tell why it runs on its node.
        let line = job.progress.text.as_ref().or(job.newest_line.as_ref());
        let said = line.map(|line| text::excerpt(line)).unwrap_or_default();
        return Outcome { said, is_printed: true, is_urgent: job.progress.text.is_some(), ..plain };
    };
    let began_ms = job.attempts.last().and_then(|attempt| parse_time(&attempt.started_at));
    let left_ms = began_ms
        .filter(|_| (ESTIMATED_FROM_PERCENT..100).contains(&percent))
        .map(|began_ms| now_ms.saturating_sub(began_ms) * (100 - percent) / percent);
    Outcome {
        title: format!("{percent} %"),
        said: text::excerpt(job.progress.text.as_deref().unwrap_or_default()),
        is_urgent: true,
        percent: Some(percent),
        left: left_ms.map(text::time_left),
        ..Outcome::default()
    }
}

fn last_line(job: &Job) -> String {
    let output = job.result.as_ref().and_then(|result| result.text()).unwrap_or_default();
    let output = job.printed(output);
    text::excerpt(&plain_text(output.trim_end().rsplit('\n').next().unwrap_or_default()))
}

pub(super) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}
