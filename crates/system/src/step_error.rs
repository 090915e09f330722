//! The error of steps whose failure is only shown to people.

/// What could not be done, and why. A failure that callers must tell from others has a type of its own instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StepError(String);

impl StepError {
    /// Reads as `what: why`. `what` names the step, setting, address or file.
    pub fn new(what: impl std::fmt::Display, why: impl std::fmt::Display) -> Self {
        Self(format!("{what}: {why}"))
    }

    /// Takes the text of an error that names its step already.
    pub fn of(error: impl std::error::Error) -> Self {
        Self(error.to_string())
    }
}
