//! The cause of a failure: the line that says why a job failed, and a key that is equal for lines that differ only in numbers, ids,
//! paths and other values.

mod pattern;

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use sha2::{Digest as _, Sha256};
use text::plain_text;

use crate::{FailureReason, Job, JobState, Outcome};
use pattern::pattern;

/// Bytes at the end of standard error in which the cause of a failure is looked for.
const CAUSE_TAIL_BYTES: usize = 16 << 10;
/// Most characters of the text of a cause.
const CAUSE_CHARS: usize = 300;
/// Lines that programs print after their error, by how they begin.
const TRAILERS: [&str; 17] = [
    "Node.js v",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
    "stack backtrace:",
    "Stack trace:",
    "exit status ",
    "Execution halted",
    "Calls: ",
    "Conversion failed!",
    "make: ***",
    "make[",
    "goroutine ",
    "Aborted",
    "Try '",
    "tar: Error is not recoverable",
    "tar: Exiting with failure",
    "Set the environment variable HYDRA_FULL_ERROR",
];
/// Standard output is mostly about progress. Its last line counts only with one of these texts.
const ERROR_WORDS: [&str; 12] = [
    "error",
    "fail",
    "fatal",
    "exception",
    "cannot",
    "could not",
    "unable",
    "not found",
    "no such",
    "refused",
    "denied",
    "invalid",
];
/// The signal with which a program ends itself, after it has said why.
const SIGABRT: i32 = 6;

/// Identifies a cause. Equal on all nodes of one version. Written as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CauseKey(u64);

impl fmt::Display for CauseKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for CauseKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_key = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|_| is_key).map(Self).ok_or(())
    }
}

/// Why a job failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// Equal for jobs that failed in the same way.
    pub key: CauseKey,
    /// One line, with the values of this job.
    pub text: String,
    /// How far a program had come that was stopped from outside. No part of the key.
    pub last_line: Option<String>,
}

impl Cause {
    /// The cause of a job that has failed. The job must be complete, not cut for a list.
    #[must_use]
    pub fn of(job: &Job) -> Option<Self> {
        if job.state != JobState::Failed {
            return None;
        }
        let reason = job.reason.unwrap_or(FailureReason::Exit);
        let result = job.result.as_deref().filter(|_| reason != FailureReason::Lost);
        let error = result.and_then(|result| result.error.as_deref());
        let error = error.and_then(|error| error_line(error.as_bytes())).or_else(|| job.command_error());
        let error = error.or_else(|| job.dependency_error().filter(|_| reason == FailureReason::Input));
        Some(Self::new(reason, result, error, &job.spec.args))
    }

    /// The cause of an item of a chunk that has failed with this result and these arguments.
    #[must_use]
    pub fn of_item(reason: FailureReason, result: &Outcome, args: &[String]) -> Self {
        let error = result.error.as_ref().and_then(|error| error_line(error.as_bytes()));
        Self::new(reason, Some(result), error, args)
    }

    fn new(reason: FailureReason, result: Option<&Outcome>, error: Option<String>, args: &[String]) -> Self {
        let text = result.and_then(|result| printed_error(reason, result)).or(error);
        let text = text.unwrap_or_else(|| reason_text(reason).to_string());
        let digest = Sha256::digest(format!("{}\n{}", reason.name(), pattern(&text, args)));
        let key = digest.iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte));
        let is_stopped = |result: &&Outcome| reason != FailureReason::Exit && result.signal != Some(SIGABRT);
        Self { key: CauseKey(key), text, last_line: result.filter(is_stopped).and_then(last_line) }
    }
}

/// The last line of the stream that was written last. If the order is unknown, standard error counts as that.
fn last_line(result: &Outcome) -> Option<String> {
    let before_stderr: u64 = result.stderr_runs.iter().map(|run| run.after_output_bytes).sum();
    let is_output_last = !result.stderr_runs.is_empty() && before_stderr < result.output_bytes;
    let streams =
        if is_output_last { [&result.output, &result.stderr] } else { [&result.stderr, &result.output] };
    streams.into_iter().find_map(|printed| {
        let tail = &printed[printed.len().saturating_sub(CAUSE_TAIL_BYTES)..];
        let text = plain_text(&String::from_utf8_lossy(tail));
        // A shell reports the signal that has stopped its child.
        let line =
            text.lines().map(str::trim).rfind(|line| !matches!(*line, "" | "Terminated" | "Killed"))?;
        Some(line.chars().take(CAUSE_CHARS).collect())
    })
}

/// What a program said before it gave up. One that was stopped from outside was in the middle of something else.
fn printed_error(reason: FailureReason, result: &Outcome) -> Option<String> {
    let gave_up = match reason {
        FailureReason::Exit => result.exit_code.is_some_and(|code| code != 0),
        FailureReason::Signal => result.signal == Some(SIGABRT),
        _ => false,
    };
    let is_error = |line: &String| {
        let line = line.to_lowercase();
        ERROR_WORDS.iter().any(|word| line.contains(word))
    };
    gave_up.then(|| error_line(&result.stderr).or_else(|| error_line(&result.output).filter(is_error)))?
}

/// The last line that is neither a part of a stack trace nor one of the [`TRAILERS`]. If all are, the last one.
fn error_line(printed: &[u8]) -> Option<String> {
    let tail = &printed[printed.len().saturating_sub(CAUSE_TAIL_BYTES)..];
    let text = plain_text(&String::from_utf8_lossy(tail));
    let lines: Vec<&str> = text.lines().filter(|line| line.contains(char::is_alphanumeric)).collect();
    let is_telling = |at: &usize| {
        let line = lines[*at];
        // Go writes the function of a frame without indentation, and its file below it.
        let is_go_frame =
            lines.get(at + 1).is_some_and(|next| next.starts_with('\t') && next.contains(".go:"));
        !line.starts_with([' ', '\t']) && !is_go_frame && !TRAILERS.iter().any(|text| line.starts_with(text))
    };
    // The first line of a part may lack its beginning.
    let first = usize::from(tail.len() < printed.len());
    let line = (first..lines.len()).rev().find(is_telling).map(|at| lines[at]).or(lines.last().copied())?;
    Some(without_attempt_folder(line.trim()).chars().take(CAUSE_CHARS).collect())
}

/// A shell begins its errors with the path of the script, which is long and says nothing.
fn without_attempt_folder(line: &str) -> &str {
    let parts = line
        .split_once("/scratch/attempts/")
        .filter(|(data, _)| data.starts_with('/') && !data.contains(": "));
    parts.and_then(|(_, rest)| rest.split_once('/')).map_or(line, |(_, rest)| rest)
}

/// For jobs without an error of their own.
fn reason_text(reason: FailureReason) -> &'static str {
    match reason {
        FailureReason::Exit | FailureReason::Signal => "ended without a message",
        FailureReason::Timeout => "ran longer than its time limit",
        FailureReason::Quiet => "printed nothing for too long",
        FailureReason::Memory => "used too much memory",
        FailureReason::Lost => "too many nodes were lost while they ran it",
        FailureReason::Expired => "did not start before it expired",
        FailureReason::Dependency => "did not start: a job that it waited for did not end as required",
        FailureReason::Input => "did not start: its inputs from other jobs cannot be used",
        FailureReason::Unsatisfiable => "did not start: no node can run it",
    }
}

#[cfg(test)]
mod tests;
