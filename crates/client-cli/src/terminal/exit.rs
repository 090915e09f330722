//! Exit codes of the program. Scripts rely on them.

use std::process::ExitCode;

/// The exit code of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// 0: success.
    Ok,
    /// 1: an error.
    Error,
    /// 2: invalid arguments (clap uses the same code).
    Usage,
    /// 3: the job failed or was cancelled.
    JobFailed,
    /// 4: the time limit has passed.
    TimeOver,
    /// 5: no quorum: nothing could be decided, or the outcome is unknown.
    NoQuorum,
    /// 130: interrupted.
    Interrupted,
    /// Only for `run`: the job's own exit code.
    Job(u8),
}

impl Exit {
    /// The exit code as a number.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Error => 1,
            Self::Usage => 2,
            Self::JobFailed => 3,
            Self::TimeOver => 4,
            Self::NoQuorum => 5,
            Self::Interrupted => 130,
            Self::Job(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The exit code and the text for standard error. An empty text prints nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
}

impl Failure {
    /// An error while executing the command.
    pub fn error(message: impl Into<String>) -> Self {
        Self { exit: Exit::Error, message: message.into() }
    }

    /// Invalid arguments.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { exit: Exit::Usage, message: message.into() }
    }

    /// The reader of standard output has closed it (`| head`), which is not an error.
    pub(crate) fn unread() -> Self {
        Self { exit: Exit::Ok, message: String::new() }
    }
}

/// The result of a subcommand.
pub type Outcome = Result<Exit, Failure>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_are_those_scripts_rely_on() {
        let all = [
            (Exit::Ok, 0),
            (Exit::Error, 1),
            (Exit::Usage, 2),
            (Exit::JobFailed, 3),
            (Exit::TimeOver, 4),
            (Exit::NoQuorum, 5),
            (Exit::Interrupted, 130),
            (Exit::Job(17), 17),
        ];
        for (exit, code) in all {
            assert_eq!(exit.code(), code, "{exit:?}");
        }
    }
}
