//! Formats values for people.

use api_types::{Job, LogLine, Outcome};
pub(crate) use text::{count, counted, exact_size, text_of_bytes as bytes};
use text::{parse_time, plain_text};

use crate::limits::{EXCERPT_CHARS, LABEL_CHARS};
use crate::screen;

/// Output counts as text if at most one in this many characters is invalid.
const WRONG_LETTERS: usize = 10;

/// A time, for `<time>`: the script of the pages adds the local one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct When {
    /// RFC 3339 in UTC.
    pub(crate) exact: String,
    /// `6 min ago`, or `in 6 min`.
    pub(crate) relative: String,
    /// The same for a narrow column.
    pub(crate) short: String,
}

impl When {
    /// Returns `None` if the text is no time.
    pub(crate) fn new(exact: &str, now_ms: u64) -> Option<Self> {
        let at_ms = parse_time(exact)?;
        let relative = match (now_ms.saturating_sub(at_ms), at_ms.saturating_sub(now_ms)) {
            (0..5_000, 0..1_000) => "now".to_string(),
            (past_ms, 0) => format!("{} ago", distance(past_ms)),
            (_, future_ms) => format!("in {}", distance(future_ms)),
        };
        let short = relative.trim_end_matches(" ago").to_string();
        Some(Self { exact: exact.to_string(), relative, short })
    }

    /// Hour and minute.
    pub(crate) fn clock(&self) -> String {
        format!("{} UTC", self.exact.get(11..16).unwrap_or_default())
    }
}

/// Formats a distance in its largest unit.
fn distance(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3_600 => format!("{} min", seconds / 60),
        seconds @ 3_600..86_400 => format!("{} h", seconds / 3_600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// Formats how long something took. The script of the pages counts on in the same way.
pub(crate) fn duration(ms: u64) -> String {
    let two = |large: u64, unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {small_unit}"),
    };
    match ms / 1_000 {
        0 => format!("{ms} ms"),
        seconds @ 1..10 => format!("{seconds}.{} s", ms % 1_000 / 100),
        seconds @ 10..60 => format!("{seconds} s"),
        seconds @ 60..300 => two(seconds / 60, "min", seconds % 60, "s"),
        seconds @ 300..3_600 => format!("{} min", seconds / 60),
        seconds @ 3_600..86_400 => two(seconds / 3_600, "h", seconds / 60 % 60, "min"),
        seconds => two(seconds / 86_400, "d", seconds / 3_600 % 24, "h"),
    }
}

/// Formats an estimate of the time left, no more exactly than it is known.
pub(crate) fn time_left(ms: u64) -> String {
    let step_ms = if ms < 60_000 { 10_000 } else { 60_000 };
    duration(ms.div_ceil(step_ms).max(1) * step_ms)
}

/// The name of the icon of a state.
pub(crate) fn icon(state: &str) -> &str {
    match state {
        "scheduled" | "blocked" | "queued" | "running" | "succeeded" | "failed" | "cancelled" | "lost" => {
            state
        }
        "held" | "paused" => "pause",
        _ => "skipped",
    }
}

/// Formats the time between two moments. Without an `end` it is still running.
pub(crate) fn between(begin: Option<&str>, end: Option<&str>, now_ms: u64) -> String {
    let Some(begin_ms) = begin.and_then(parse_time) else { return String::new() };
    let end_ms = end.and_then(parse_time).unwrap_or(now_ms);
    duration(end_ms.saturating_sub(begin_ms))
}

/// Truncates a text.
pub(crate) fn cut(text: &str, most_chars: usize) -> String {
    match text.char_indices().nth(most_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_string(),
    }
}

/// A text on one line that is not too long for a table.
pub(crate) fn excerpt(text: &str) -> String {
    cut(&screen::line(&cut(text.trim(), 2 * EXCERPT_CHARS)), EXCERPT_CHARS)
}

/// What people call a job: its name and item, else its schedule, else what it runs, else its class.
pub(crate) fn name(job: &Job) -> String {
    if let Some(call) = &job.call {
        // The client names a job after its function, unless the user gives a name.
        return match job.title() {
            Some(title) if !call.starts_with(&format!("{title}(")) => excerpt(&format!("{title}: {call}")),
            _ => excerpt(call),
        };
    }
    let first_line = || job.payload_excerpt.as_deref()?.lines().map(str::trim).find(|line| !line.is_empty());
    let title = job.title().map(|title| match &job.command {
        // An item alone does not say what is done with it, and a long command may be cut before the item.
        Some(command) if !job.labels.contains_key("name") => match cut(command, LABEL_CHARS).contains(&title)
        {
            true => command.clone(),
            false => format!("{title}: {command}"),
        },
        _ => title,
    });
    let label = title.as_ref().or_else(|| job.labels.get("schedule"));
    let name = label.map(String::as_str).or(job.shown_command()).or_else(first_line);
    Some(excerpt(name.unwrap_or_default()))
        .filter(|name| !name.trim().is_empty())
        .unwrap_or_else(|| job.class.clone())
}

/// What a table says about a job: why it failed or waits, how far it is, or what it printed.
pub(crate) fn said(job: &Job, now_ms: u64) -> String {
    let Some(outcome) = &job.result else {
        if let Some(start) =
            job.not_before.as_deref().filter(|_| !job.held).and_then(|start| When::new(start, now_ms))
        {
            return format!("starts {}", start.relative);
        }
        return excerpt(job.progress.text.as_deref().or(job.text.as_deref()).unwrap_or_default());
    };
    if let Some((error, last_line)) = failure(job) {
        return last_line.map(|last| excerpt(&format!("{error}: {last}"))).unwrap_or(error);
    }
    if let Some(value) = &job.returned {
        return excerpt(value);
    }
    // Lists leave out long outputs.
    let is_listed = outcome.text().is_some() || outcome.output_base64.as_ref().is_some_and(Option::is_some);
    match output(outcome).filter(|_| is_listed) {
        Some(output) => excerpt(&last_lines(&plain_text(&job.printed(&output)), 1)),
        None => format!("({})", bytes(outcome.output_bytes)),
    }
}

/// The error of a job that has one, and the last line that it printed.
pub(crate) fn failure(job: &Job) -> Option<(String, Option<String>)> {
    let outcome = job.result.as_ref()?;
    let error = excerpt(&plain_text(outcome.error.as_deref()?));
    let last_line = |printed: Option<&str>| {
        plain_text(printed?).lines().rev().find(|line| !line.trim().is_empty()).map(excerpt)
    };
    let of_cause = job.cause.as_ref().and_then(|cause| cause.last_line.as_deref());
    let printed = outcome.text().map(|output| job.printed(output));
    let texts = [of_cause, outcome.stderr_tail.as_deref(), printed.as_deref()];
    Some((error, texts.into_iter().find_map(last_line)))
}

/// Returns what a job printed. A few bytes may be no UTF-8, such as file names in an old encoding. `None` if it is not text.
pub(crate) fn output(outcome: &Outcome) -> Option<String> {
    outcome.text().map(String::from).or_else(|| text_of(&outcome.bytes().ok()?))
}

/// A log line as a page shows it.
pub(crate) fn log_line(line: LogLine) -> LogLine {
    LogLine { message: screen::line(&line.message), ..line }
}

/// Returns the last lines of a text.
pub(crate) fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.trim_end().lines().rev().take(count).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

/// Returns bytes as text. `None` if they are something else.
pub(crate) fn text_of(bytes: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(bytes).into_owned();
    is_text(&text).then_some(text)
}

/// Whether bytes that were read as UTF-8 were text.
pub(crate) fn is_text(text: &str) -> bool {
    let wrong = text.matches('\u{fffd}').count() + text.matches('\0').count();
    wrong * WRONG_LETTERS <= text.chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_with_a_wrong_byte_is_text_and_a_picture_is_none() {
        let shown = |bytes: &[u8]| {
            let (_, encoded) = api_types::text_or_base64(bytes.to_vec());
            output(&Outcome { output_base64: Some(encoded), output_bytes: 9, ..Outcome::default() })
        };
        assert_eq!(
            shown(b"a file called caf\xe9 is missing").as_deref(),
            Some("a file called caf\u{fffd} is missing")
        );
        assert_eq!(shown(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0\xff\xfe"), None);
    }

    #[test]
    fn times_and_excerpts_read_well() {
        assert_eq!((cut("äöü", 2), cut("äöü", 3)), ("äö…".into(), "äöü".into()));
        for (ms, text) in [(27, "27 ms"), (1_450, "1.4 s"), (84_000, "1 min 24 s"), (7_384_000, "2 h 3 min")]
        {
            assert_eq!(duration(ms), text);
        }
        let now_ms = parse_time("2026-12-22T12:00:00Z").unwrap();
        for (time, relative) in [
            ("2026-12-22T11:59:57Z", "now"),
            ("2026-12-22T11:59:20Z", "40 s ago"),
            ("2026-12-22T09:00:00Z", "3 h ago"),
            ("2026-12-24T13:00:00Z", "in 2 d"),
        ] {
            assert_eq!(When::new(time, now_ms).unwrap().relative, relative);
        }
        assert_eq!(When::new("soon", now_ms), None);
    }

    #[test]
    fn a_row_says_why_a_job_failed_or_what_it_printed() {
        let row = |output: Option<&str>, error: Option<&str>, stderr: Option<&str>| {
            let own = |text: Option<&str>| text.map(str::to_string);
            let (output, error, stderr_tail) = (own(output), own(error), own(stderr));
            let outcome = Outcome {
                output: output.map(Some),
                error,
                stderr_tail,
                output_bytes: 7,
                ..Outcome::default()
            };
            said(&Job { result: Some(outcome), ..Job::default() }, 0)
        };
        assert_eq!(row(Some("42\n"), None, None), "42");
        assert_eq!(row(Some(""), Some("exit code 1"), None), "exit code 1");
        assert_eq!(
            row(Some("reading"), Some("exit code 1"), Some("a\nValueError: b\n\n")),
            "exit code 1: ValueError: b"
        );
        assert_eq!(row(Some("no such table\n"), Some("exit code 1"), None), "exit code 1: no such table");
        assert_eq!(row(None, None, None), "(7 B)");
        let bar: String = (0..=100).map(|percent| format!("\r\u{1b}[32m{percent:3}%\u{1b}[0m")).collect();
        assert_eq!(row(Some(&bar), None, None), "100%");
        let stderr = format!("{bar}\r\u{1b}[K\u{1b}[1;31mdisk full\n\u{1b}[0m");
        assert_eq!(row(Some(""), Some("exit code 1"), Some(&stderr)), "exit code 1: disk full");
        assert_eq!(
            said(&Job { text: Some("waits for a worker".into()), ..Job::default() }, 0),
            "waits for a worker"
        );
    }

    #[test]
    fn a_job_is_called_by_its_name_its_command_or_its_class() {
        let labels = [("name".to_string(), "nightly\u{202e}".to_string())].into();
        let job = Job { labels, command: Some("./load".into()), class: "sh".into(), ..Job::default() };
        assert_eq!(name(&job), "nightly⟨U+202E⟩");
        let job = Job { labels: Default::default(), ..job };
        assert_eq!(name(&job), "./load");
        assert_eq!(name(&Job { command: None, ..job }), "sh");
    }
}
