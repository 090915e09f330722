//! Values of a job in a template.

use protocol::webhook::template;
use protocol::{FailureReason, Job, JobSpec, JobState, schedule};
use text::{plain_text, text_of_time};

use super::duration;
use crate::json;
use crate::requests::JobSnapshot;

/// Most characters of a program's output in one value, so that messages fit into a chat.
const OUTPUT_CHARS: usize = 1_000;

/// The value of a name ([`template::JOB_NAMES`]). Empty if the job has none.
pub(super) fn value(snapshot: &JobSnapshot, name: &str) -> String {
    let job = &*snapshot.job;
    let outcome = job.result.as_deref();
    let time = |ms: Option<u64>| ms.map(text_of_time).unwrap_or_default();
    match name {
        "text" => text(snapshot),
        "log" => log(job),
        "job.id" => job.id.to_string(),
        "job.name" => name_of(&job.spec).to_string(),
        "job.class" => job.spec.class.clone(),
        "job.state" => job.state.name().to_string(),
        "job.reason" => job.reason.map(FailureReason::name).unwrap_or_default().to_string(),
        "job.error" => error(snapshot).unwrap_or_default(),
        "job.exit_code" => {
            outcome.and_then(|outcome| outcome.exit_code).map_or_else(String::new, |code| code.to_string())
        }
        "job.output" => outcome.map_or_else(String::new, |outcome| tail(&outcome.output)),
        "job.stderr" => outcome.map_or_else(String::new, |outcome| tail(&outcome.stderr)),
        "job.node" => job.attempts.last().map(|last| snapshot.node_name(last.node)).unwrap_or_default(),
        "job.attempts" => job.attempts.len().to_string(),
        "job.submitter" => job.spec.submitter.clone(),
        "job.submitted_at" => text_of_time(job.submitted_wall_ms),
        "job.started_at" => time(job.started_wall_ms),
        "job.finished_at" => time(job.finished_wall_ms),
        "job.duration" => {
            let times = job.started_wall_ms.zip(job.finished_wall_ms);
            times.map(|(started_ms, finished_ms)| duration(started_ms, finished_ms)).unwrap_or_default()
        }
        _ => {
            let label = name.strip_prefix(template::LABELS).and_then(|label| job.spec.labels.get(label));
            label.cloned().unwrap_or_default()
        }
    }
}

/// What happened, in a sentence.
fn text(snapshot: &JobSnapshot) -> String {
    let name = name_of(&snapshot.job.spec);
    match snapshot.job.state {
        JobState::Failed => format!("{name} failed: {}", error(snapshot).unwrap_or_default()),
        JobState::Cancelled => format!("{name} was cancelled"),
        state => format!("{name} {}", state.name()),
    }
}

/// Why the job failed.
fn error(snapshot: &JobSnapshot) -> Option<String> {
    let is_failed = snapshot.job.state == JobState::Failed;
    let text = json::text(&snapshot.job, &|id| snapshot.node_name(id)).filter(|_| is_failed)?;
    Some(plain_text(text.trim_start_matches("failed: ")))
}

/// The name that people know the job by.
fn name_of(spec: &JobSpec) -> &str {
    spec.labels.get("name").or_else(|| spec.labels.get(schedule::LABEL)).unwrap_or(&spec.class)
}

/// What the program wrote last: to standard error, or else to standard output.
fn log(job: &Job) -> String {
    let outcome = job.result.as_deref();
    let is_failed = job.state == JobState::Failed;
    let stderr = outcome.map(|outcome| tail(&outcome.stderr)).filter(|text| is_failed && !text.is_empty());
    let text = stderr.or_else(|| outcome.map(|outcome| tail(&outcome.output)));
    // Some chats refuse an empty text.
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "(no output)".to_string())
}

/// The end of an output, as plain text. A cut one begins with a whole line if it has several.
fn tail(output: &[u8]) -> String {
    let end = plain_text(&String::from_utf8_lossy(output));
    let end = end.trim_end();
    let mut last = end.char_indices().rev().skip(OUTPUT_CHARS - 1);
    match (last.next(), last.next()) {
        (Some((at, _)), Some(_)) => {
            let cut = &end[at..];
            cut.split_once('\n').map_or(cut, |(_, whole)| whole).to_string()
        }
        _ => end.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_output_keeps_its_last_whole_lines() {
        let lines: String = (0..1_000).map(|n| format!("line {n}\n")).collect();
        let end = tail(lines.as_bytes());
        assert!(end.len() <= OUTPUT_CHARS && end.starts_with("line ") && end.ends_with("line 999"));
        assert_eq!(tail("ä".repeat(3 * OUTPUT_CHARS).as_bytes()), "ä".repeat(OUTPUT_CHARS));
        assert_eq!(tail("ä".repeat(OUTPUT_CHARS).as_bytes()), "ä".repeat(OUTPUT_CHARS));
        assert_eq!(tail(b" a\xff \n\n"), " a\u{fffd}");
    }
}
