//! Decides whether to forward a node's response or to try the next node.

use std::time::Duration;

use api_types::{Problem, ProblemKind};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::Response;
use futures_util::stream;

use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;

use super::limits::PROBLEM_BYTES;
use crate::proxy::request::ProxiedCall;
use crate::read_body;

/// Result of forwarding a request to one node.
pub enum CallResult {
    /// The node's response, to be forwarded.
    Answered(Response),
    /// The request had no effect at this node.
    Unreachable,
    /// The node cannot answer now, and the request had no effect. Contains the response, unless the node is only stopped.
    Declined(Option<Response>),
    /// The request may have taken effect. Contains the job id from the node's response, if there is one.
    Unknown(Option<String>),
}

/// Headers that apply to one connection only, and the length, which is set again.
const CONNECTION_HEADERS: [HeaderName; 6] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::TRANSFER_ENCODING,
    header::TRAILER,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// Evaluates a response. Only the body of a 503 is read here; all others are streamed to the caller.
pub(super) async fn evaluate(
    answer: reqwest::Response,
    call: &mut ProxiedCall,
    stopped: watch::Receiver<bool>,
) -> CallResult {
    let status = answer.status();
    let mut headers = answer.headers().clone();
    // The length of a file lets clients show progress, and go on after an interruption.
    let is_file = headers.contains_key(header::ACCEPT_RANGES);
    for name in CONNECTION_HEADERS.iter().filter(|name| !is_file || **name != header::CONTENT_LENGTH) {
        headers.remove(name);
    }
    if status != StatusCode::SERVICE_UNAVAILABLE {
        let body = stream_body(answer, call.body_mode(), stopped, call.permit.take());
        return CallResult::Answered(response(status, headers, body));
    }
    let Ok(bytes) = timeout(call.patience(), read_body(answer, PROBLEM_BYTES)).await else {
        return CallResult::Unknown(None);
    };
    let bytes = bytes.ok().flatten().unwrap_or_default();
    let problem: Problem = serde_json::from_slice(&bytes).unwrap_or_default();
    let is_refused = !call.is_write() || problem.accepted == Some(false);
    let is_undecided = matches!(problem.kind(), Some(ProblemKind::NoQuorum | ProblemKind::OutcomeUnknown));
    call.attempts.is_undecided |= call.is_write() && is_undecided;
    if problem.kind() == Some(ProblemKind::OutcomeUnknown) && !problem.detail.is_empty() {
        call.attempts.cause = Some(problem.detail.clone());
    }
    match problem.kind() {
        Some(ProblemKind::Stopped) if is_refused => CallResult::Declined(None),
        Some(ProblemKind::Starting | ProblemKind::NoQuorum) if is_refused => {
            CallResult::Declined(Some(response(status, headers, Body::from(bytes))))
        }
        Some(ProblemKind::LogStoreUnavailable | ProblemKind::Copying) => {
            CallResult::Answered(response(status, headers, Body::from(bytes)))
        }
        // Other errors do not rule out that the request took effect.
        _ if call.is_write() => CallResult::Unknown(problem.id),
        _ => CallResult::Declined(Some(response(status, headers, Body::from(bytes)))),
    }
}

pub(super) fn response(status: StatusCode, headers: HeaderMap, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

/// How to forward a response body.
#[derive(Clone, Copy)]
pub(super) struct BodyMode {
    /// Maximum time without data.
    pub(super) silence: Duration,
    /// Whether the client reconnects after any end, as readers of events do.
    pub(super) is_endless: bool,
}

/// Streams the body until it ends, sends no data for too long, or this container is stopped. Holds the request's permit until
/// then.
fn stream_body(
    answer: reqwest::Response,
    mode: BodyMode,
    stopped: watch::Receiver<bool>,
    permit: Option<OwnedSemaphorePermit>,
) -> Body {
    let parts =
        stream::try_unfold((answer, stopped, permit), move |(mut answer, mut stopped, permit)| async move {
            let part = tokio::select! {
                // An error means that the sender is gone because the process is ending.
                _ = stopped.wait_for(|stopped| *stopped) => Err(std::io::Error::other("stopped")),
                part = timeout(mode.silence, answer.chunk()) => match part {
                    Ok(part) => part.map_err(|error| std::io::Error::other(error.without_url())),
                    Err(_) => Err(std::io::Error::other("the node fell silent")),
                },
            };
            match part {
                Ok(Some(part)) => Ok(Some((part, (answer, stopped, permit)))),
                Ok(None) => Ok(None),
                Err(_) if mode.is_endless => Ok(None),
                // An error closes the connection, so that the client does not take the part for the whole.
                Err(error) => Err(error),
            }
        });
    crate::cut::body(parts)
}
