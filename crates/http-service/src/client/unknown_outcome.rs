//! A write that a node may have received can still take effect, whatever its later tries are told. Its error must say so.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use api_types::{Problem, ProblemKind};

use super::ApiError;
use super::refusal::is_gateway_error;

/// What speaks against "nothing has happened", over all tries of one request.
#[derive(Default)]
pub(super) struct UnknownOutcome {
    /// The first answer that said so, which has the id of the job.
    told: OnceLock<Problem>,
    /// The request was sent, and no node's answer came back.
    is_unanswered: AtomicBool,
}

impl UnknownOutcome {
    pub(super) fn add_answer(&self, problem: &Problem) {
        if problem.kind() == Some(ProblemKind::OutcomeUnknown) {
            self.told.get_or_init(|| problem.clone());
        } else if is_gateway_error(problem) {
            self.add_unanswered();
        }
    }

    pub(super) fn add_unanswered(&self) {
        self.is_unanswered.store(true, Ordering::Relaxed);
    }

    /// The error of the whole request, given that of its last try.
    pub(super) fn correct(&self, last: ApiError) -> ApiError {
        let is_undecided = matches!(last.kind(), Some(ProblemKind::NoQuorum | ProblemKind::Starting));
        if !is_undecided && !matches!(last, ApiError::NoAnswer { .. }) {
            return last;
        }
        if let Some(problem) = self.told.get() {
            return ApiError::Refused(Box::new(problem.clone()));
        }
        if !self.is_unanswered.load(Ordering::Relaxed) {
            return last;
        }
        let cause = match last {
            ApiError::NoAnswer { tried } => {
                let reasons: Vec<String> = tried.iter().map(|(at, why)| format!("{at}: {why}")).collect();
                format!("no node answered ({})", reasons.join("; "))
            }
            _ => "no leader with a majority has answered".to_string(),
        };
        let (word, status, title) = ProblemKind::OutcomeUnknown.parts();
        ApiError::Refused(Box::new(Problem {
            r#type: format!("/problems/{word}"),
            title: title.to_string(),
            status,
            detail: format!(
                "{cause}, but the request was sent and may still take effect: check that before you repeat it"
            ),
            ..Problem::default()
        }))
    }
}
