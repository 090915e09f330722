//! Errors of the proxy itself. All other errors are responses of nodes, forwarded unchanged.

use crate::{Problem, ProblemKind};

/// No node has accepted the request.
pub(super) fn no_node() -> Problem {
    Problem::new(ProblemKind::NoQuorum, "no node answers; repeating is safe")
}

/// A node received the request, but its outcome is unknown. `key` makes it safe to repeat. `cause` is what the node has said.
pub(super) fn outcome_unknown(id: Option<String>, key: Option<&str>, cause: Option<String>) -> Problem {
    let detail = match (cause, key) {
        (Some(cause), Some(key)) => format!("{cause} (Idempotency-Key: {key})"),
        (Some(cause), None) => cause,
        (None, Some(key)) => format!(
            "the request may have been carried out: repeat it with the Idempotency-Key {key}, or ask for the id if there is one"
        ),
        (None, None) => "the request may have been carried out: look before repeating it".to_string(),
    };
    Problem::new(ProblemKind::OutcomeUnknown, detail).about(id)
}
