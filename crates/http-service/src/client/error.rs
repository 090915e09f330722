//! Why a request of the client has failed, and the text for users.

use std::net::IpAddr;

use api_types::{Problem, ProblemKind};
use reqwest::Url;
use text::safe;

/// Beginning of the system's error for a port at which nothing listens.
const REFUSED: &str = "Connection refused";

/// A request failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// No server answered.
    #[error("no node answered{}", tried.iter().map(|(at, why)| format!("\n  {at}: {why}")).collect::<String>())]
    NoAnswer {
        /// Each server and its error.
        tried: Vec<(Url, String)>,
    },
    /// A node refused the request.
    #[error("{}", text(.0))]
    Refused(Box<Problem>),
    /// The answer cannot be read.
    #[error("reading the answer of {server}: {detail}")]
    BadAnswer {
        /// The server that answered.
        server: String,
        /// The cause.
        detail: String,
    },
    /// The request was not sent, because it has no idempotency key.
    #[error(transparent)]
    NoKey(#[from] super::RandomKeyError),
}

/// Begins the reason of a server that is stopped.
pub(super) const STOPPED: &str = "it is stopped: ";

impl ApiError {
    /// Returns true if the client knows only one server, and that is stopped.
    #[must_use]
    pub fn is_only_server_stopped(&self) -> bool {
        let Self::NoAnswer { tried, .. } = self else { return false };
        matches!(&tried[..], [(_, why)] if why.starts_with(STOPPED))
    }

    /// The kind of the problem, if a node has refused the request.
    #[must_use]
    pub fn kind(&self) -> Option<ProblemKind> {
        if let Self::Refused(problem) = self { problem.kind() } else { None }
    }

    /// Returns true if all servers are on this machine, and nothing listens at any of them.
    #[must_use]
    pub fn is_absent_here(&self) -> bool {
        let is_local = |host: &str| {
            let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
            host == "localhost" || address.is_ok_and(|address| address.is_loopback())
        };
        let is_absent =
            |(url, why): &(Url, String)| url.host_str().is_some_and(is_local) && why.starts_with(REFUSED);
        matches!(self, Self::NoAnswer { tried } if tried.iter().all(is_absent))
    }

    /// Returns true if repeating the request with the same key may succeed.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::NoAnswer { .. } | Self::BadAnswer { .. } | Self::NoKey(_) => true,
            // 429: the queue is full. 5xx: no leader can decide, or the outcome is unknown.
            Self::Refused(problem) => problem.status >= 500 || problem.status == 429,
        }
    }
}

/// The detail with status and type.
pub(super) fn sentence(problem: &Problem) -> String {
    let name = if problem.word().is_empty() { problem.title.as_str() } else { problem.word() };
    format!("{} ({} {})", safe(&problem.detail), problem.status, safe(name))
}

/// The text for users. If single fields are invalid, their messages replace the general one.
fn text(problem: &Problem) -> String {
    let faults = problem.errors.iter().map(|fault| safe(&format!("{} {}", fault.field, fault.detail)));
    let text = match (problem.errors.is_empty(), problem.detail.is_empty()) {
        (true, true) => format!("{} {}", problem.status, safe(&problem.title)),
        (true, false) => sentence(problem),
        (false, _) => faults.collect::<Vec<_>>().join("\n"),
    };
    text + &problem.id.as_ref().map(|id| format!("\n  job {}", safe(id))).unwrap_or_default()
}
