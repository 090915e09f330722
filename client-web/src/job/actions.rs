//! The buttons on the page of a job.

use api_types::Job;
use axum::extract::{Path, Request, State};
use axum::http::Uri;
use serde_json::json;

use super::path_of;
use crate::api::Api;
use crate::form::{self, Button};
use crate::frame::{self, ConfirmPage, Frame, PageError, Shown, redirect, rendered};
use crate::text;

/// What cancelling a job does.
pub(super) const CANCEL_TEXT: &str = "If it runs, its program is stopped. It can be retried later.";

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

/// `POST /jobs/{id}/cancel`, `/retry`, `/hold`, `/release`, and `/resubmit` for a retry with the jobs after it. Leads to the job in
/// the answer.
pub(crate) async fn act(
    State(api): State<Api>,
    Path((id, action)): Path<(String, String)>,
    request: Request,
) -> Shown {
    if !matches!(action.as_str(), "cancel" | "retry" | "resubmit" | "hold" | "release") {
        let detail = "A job can be cancelled, retried, held and released.";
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
