//! Failures that last: another attempt would fail in the same way, on the same node or on any.

use alloc::format;
use alloc::string::String;

use crate::job::outcome::Outcome;
use crate::job::states::{AttemptEnd, AttemptState, FailureReason};
use crate::job::{Attempt, Job};
use crate::limits::RESULT_FILES_BYTES;

/// The level of the cluster from which on such failures are not tried again ([`crate::level`]).
pub const LEVEL: u16 = 2;

/// Exit codes by which a shell says that it could not run a command: it is not executable, or was not found.
const NO_COMMAND: [i32; 2] = [126, 127];

fn is_no_command(reason: FailureReason, exit_code: Option<i32>) -> bool {
    reason == FailureReason::Exit && exit_code.is_some_and(|code| NO_COMMAND.contains(&code))
}

impl Attempt {
    /// Whether the attempt failed because its node could not run the command.
    #[must_use]
    pub fn lacked_command(&self) -> bool {
        // A late result of a lost attempt does not count. It may come while the job is queued.
        self.state == AttemptState::Failed
            && self.reason.is_some_and(|reason| is_no_command(reason, self.exit_code))
    }
}

impl Outcome {
    /// Whether the attempt failed because its node could not run the command.
    #[must_use]
    pub fn lacks_command(&self) -> bool {
        matches!(self.end, AttemptEnd::Failure(reason) if is_no_command(reason, self.exit_code))
    }

    /// Whether a program that ended well failed because its output files are too large ([`over_limit`]).
    #[must_use]
    pub fn is_over_limit(&self) -> bool {
        self.end == AttemptEnd::Failure(FailureReason::Exit)
            && self.exit_code == Some(0)
            && self.error.as_ref().is_some_and(|error| error.ends_with(&limit_text()))
    }
}

impl Job {
    /// Says why the job failed without a result: a node could not run its command, and later there was no other one to try.
    #[must_use]
    pub fn command_error(&self) -> Option<String> {
        let is_given_up = self.reason == Some(FailureReason::Exit) && self.result.is_none();
        let last = self.attempts.iter().rev().find(|attempt| is_given_up && attempt.lacked_command())?;
        let code = last.exit_code.unwrap_or_default();
        Some(format!("exit code {code}: its command could not be run, and no other node was left to try it"))
    }
}

/// The error of an attempt whose output files are too large together. `name` is the first one without room.
#[must_use]
pub fn over_limit(name: &str) -> String {
    format!("with {name:?} {}", limit_text())
}

fn limit_text() -> String {
    format!("its output files are over the limit of {RESULT_FILES_BYTES} bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn exit(exit_code: i32, error: &str) -> Outcome {
        Outcome { exit_code: Some(exit_code), ..Outcome::failure(FailureReason::Exit, error.to_string()) }
    }

    #[test]
    fn a_command_that_cannot_be_run_is_known_by_its_exit_code() {
        let found = [1, 125, 126, 127, 128].map(|code| exit(code, "x").lacks_command());
        assert_eq!(found, [false, false, true, true, false]);
        let stopped =
            Outcome { exit_code: Some(127), ..Outcome::failure(FailureReason::Timeout, "x".to_string()) };
        assert!(!stopped.lacks_command(), "it was stopped, and only then ended so");
    }

    #[test]
    fn too_large_output_files_are_known_by_their_error() {
        assert_eq!(over_limit("a b"), "with \"a b\" its output files are over the limit of 1048576 bytes");
        assert!(exit(0, &over_limit("a")).is_over_limit());
        assert!(!exit(1, &over_limit("a")).is_over_limit(), "the program itself failed");
        assert!(!exit(0, "its output file \"a\" is not there").is_over_limit());
    }
}
