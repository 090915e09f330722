//! The buttons on the page of a batch.

use api_types::{AcceptedBatch, Batch, ChangedJobs};
use axum::extract::{Path, Request, State};
use serde::Deserialize;
use serde_json::json;

use super::path_of;
use super::progress::Progress;
use crate::api::Api;
use crate::frame::{self, ConfirmPage, Frame, PageError, Shown, redirect, rendered};
use crate::warnings::Warnings;
use crate::{form, text};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Button {
    key: String,
    /// Of a batch that was running: which jobs had ended when the page was made.
    as_of: Option<u64>,
}

/// `GET /batches/{id}/cancel`: asks first.
pub(crate) async fn confirm(State(api): State<Api>, Path((id, action)): Path<(String, String)>) -> Shown {
    let batch: Batch = api.get(&path_of(&id)?).await?;
    let back = format!("/batches/{id}");
    if action != "cancel" || batch.state != "running" {
        return redirect(&back);
    }
    let (title, text) = Progress::of_batch(&batch).cancel_question();
    Ok(rendered(&ConfirmPage { frame: Frame::load(&api, "batches").await, title, text, back }))
}

/// `POST /batches/{id}/cancel` and `/retry`.
pub(crate) async fn act(
    State(api): State<Api>,
    Path((id, action)): Path<(String, String)>,
    request: Request,
) -> Shown {
    let path = path_of(&id)?;
    let button: Button = form::read(request).await.unwrap_or_default();
    let key = form::key(&button.key);
    let mut warnings = Warnings::default();
    let (jobs, what) = match (action.as_str(), button.as_of) {
        ("cancel", _) => {
            let cancelled = |batch: Batch| Progress::of_batch(&batch).count("cancelled");
            let before = cancelled(api.get(&path).await?);
            let after = cancelled(api.post(&format!("{path}/cancel"), None, &json!({})).await?);
            (after.saturating_sub(before), "cancelled")
        }
        ("retry", Some(as_of)) => (retry_failed(&api, &id, as_of, key, &mut warnings).await?, "retried"),
        ("retry", None) => {
            let round: AcceptedBatch = api.post(&format!("{path}/retry"), key, &json!({})).await?;
            warnings.add(round.warnings);
            (round.ids.len() as u64 + u64::from(round.final_job.is_some()), "retried")
        }
        _ => {
            return Err(PageError::new(
                404,
                "There is no such page",
                "A batch can be cancelled and retried.",
            ));
        }
    };
    let said = format!("{} {what}", text::counted(jobs, "job"));
    frame::done(&api, "batches", &said, warnings, &format!("/batches/{id}")).await
}

/// Retries the failed jobs of a batch that still runs, with the jobs after them. Returns the number of new jobs.
async fn retry_failed(
    api: &Api,
    batch: &str,
    as_of: u64,
    key: Option<&str>,
    warnings: &mut Warnings,
) -> Result<u64, PageError> {
    let path = format!("/api/v1/jobs/resubmit?batch={batch}&state=failed&retried=false&as_of={as_of}");
    let (mut jobs, mut after) = (0, String::new());
    loop {
        let changed: ChangedJobs = api.post(&format!("{path}{after}"), key, &json!({})).await?;
        jobs += changed.ids.len() as u64;
        warnings.add(changed.warnings);
        let Some(next) = changed.next else { return Ok(jobs) };
        after = format!("&after={next}");
    }
}
