//! The buttons on the page of a job.

use ::text::{exact_duration, parse_ms};
use api_types::Job;
use axum::extract::{Path, Request, State};
use axum::http::Uri;
use protocol::WarningCode;
use serde::Deserialize;
use serde_json::json;

use super::path_of;
use crate::api::Api;
use crate::form::{self, Button};
use crate::frame::{self, ConfirmPage, Frame, PageError, Shown, redirect, rendered};
use crate::text;

/// What cancelling a job does.
pub(super) const CANCEL_TEXT: &str = "If it runs, its program is stopped. It can be retried later.";
/// The times that the page offers to add to a limit, with their milliseconds.
const EXTENSIONS: [(&str, u64); 3] = [("10 min", 600_000), ("1 h", 3_600_000), ("8 h", 28_800_000)];

/// A button that extends the time limit.
pub(super) struct Extension {
    pub(super) word: &'static str,
    /// The whole new limit, so that a form that is sent twice adds nothing.
    pub(super) timeout: String,
}

/// The form of such a button.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NewLimit {
    timeout: String,
}

pub(super) fn extensions(job: &Job) -> Vec<Extension> {
    let Some(timeout_ms) = job.timeout_ms() else { return Vec::new() };
    let longer = |(word, more_ms)| Extension { word, timeout: exact_duration(timeout_ms + more_ms) };
    EXTENSIONS.map(longer).into()
}

/// `GET /jobs/{id}/cancel`: asks first.
pub(crate) async fn confirm(
    State(api): State<Api>,
    Path((id, action)): Path<(String, String)>,
    uri: Uri,
) -> Shown {
    let job: Job = api.get(&format!("{}?stale=1", path_of(&id, &uri)?)).await?;
    let back = format!("/jobs/{}", job.id);
    if action != "cancel" || job.has_ended() {
        return redirect(&back);
    }
    let (frame, title) = (Frame::load(&api, "jobs").await, format!("Cancel {}?", text::name(&job)));
    Ok(rendered(&ConfirmPage { frame, title, text: CANCEL_TEXT.into(), back }))
}

/// `POST /jobs/{id}/cancel`, `/retry`, `/hold`, `/release`, `/update`, and `/resubmit` for a retry with the jobs after it. Leads to
/// the job in the answer.
pub(crate) async fn act(
    State(api): State<Api>,
    Path((id, action)): Path<(String, String)>,
    request: Request,
) -> Shown {
    if action == "update" {
        return extend(&api, &id, request).await;
    }
    if !matches!(action.as_str(), "cancel" | "retry" | "resubmit" | "hold" | "release") {
        let detail = "A job can be cancelled, retried, held, released and updated.";
        return Err(PageError::new(404, "There is no such page", detail));
    }
    let path = path_of(&id, request.uri())?;
    let button: Button = form::read(request).await.unwrap_or_default();
    let job: Job = api.post(&format!("{path}/{action}"), form::key(&button.key), &json!({})).await?;
    let page = format!("/jobs/{}", job.id);
    if matches!(action.as_str(), "retry" | "resubmit") {
        return frame::accepted(&api, &job, &page).await;
    }
    redirect(&page)
}

async fn extend(api: &Api, id: &str, request: Request) -> Shown {
    let path = path_of(id, request.uri())?;
    let NewLimit { timeout } = form::read(request).await.unwrap_or_default();
    let before: Job = api.get(&path).await?;
    if parse_ms(&timeout).is_ok_and(|new_ms| before.timeout_ms().is_none_or(|old_ms| new_ms < old_ms)) {
        let detail =
            "It was extended after the page was loaded, so nothing was changed. Reload the job's page.";
        return Err(PageError::new(409, "The time limit has changed", detail));
    }
    let job: Job = api.post(&format!("{path}/update"), None, &json!({"timeout": timeout})).await?;
    match job.warnings.iter().find(|warning| warning.code == WarningCode::LimitNotConfirmed.name()) {
        Some(warning) => Err(PageError::new(409, "The new limit is not confirmed", &warning.text)),
        None => redirect(&format!("/jobs/{}", job.id)),
    }
}
