//! A retry of a cancelled chunk waits until the chunk has stopped. The node holds the request for a few seconds, and then refuses it.

use std::time::{Duration, Instant};

use api_types::ProblemKind;
use protocol::limits::KILL_GRACE_MS;

use super::{ApiError, ApiRequest, NOTICE_AFTER};

/// Longer than a node holds a retry.
const RETRY_NOTICE_AFTER: Duration = Duration::from_secs(4);
/// Longer than a node waits for the confirmation of a changed time limit.
const UPDATE_NOTICE_AFTER: Duration = Duration::from_secs(6);
/// Longer than a node expects the result of one chunk.
const STOPPING_TIMEOUT: Duration = Duration::from_millis(KILL_GRACE_MS + 60_000);

/// After what time without an answer the user is told.
pub(super) fn notice_after(request: &ApiRequest<'_>) -> Duration {
    let path = request.path.split('?').next().unwrap_or_default();
    match path.rsplit('/').next() {
        Some("retry" | "resubmit") => RETRY_NOTICE_AFTER,
        Some("update") => UPDATE_NOTICE_AFTER,
        _ => NOTICE_AFTER,
    }
}

/// Whether the request is sent again. One that is repeated at all is repeated for as long as a `kill_grace` can take.
pub(super) fn goes_on(request: &ApiRequest<'_>, failure: &ApiError, began: Instant) -> bool {
    failure.kind() == Some(ProblemKind::Stopping)
        && !request.patience.is_zero()
        && began.elapsed() < STOPPING_TIMEOUT
}
