//! Retries or cancels all jobs that fit a filter, after a page that says how many they are.

use std::time::Instant;

use api_types::{ChangedJobs, Job, Page};
use askama::Template;
use axum::extract::{Query, Request, State};
use serde_json::json;

use crate::address::ListAddress;
use crate::api::Api;
use crate::form::{self, Button};
use crate::frame::{Frame, PageError, Shown, rendered};
use crate::limits::{BULK_TIME, COUNTED_JOBS};

#[derive(Template)]
#[template(path = "bulk.html")]
struct BulkPage {
    frame: Frame,
    is_retry: bool,
    /// How many jobs fit, or how many were done.
    count: String,
    is_none: bool,
    filters: Vec<String>,
    /// Address of the list with this filter.
    list: String,
    /// Idempotency key, so that a form that is sent twice retries once.
    key: String,
    is_done: bool,
    error: Option<String>,
}

pub(crate) async fn confirm<const IS_RETRY: bool>(
    State(api): State<Api>,
    Query(mut address): Query<ListAddress>,
) -> Shown {
    if address.filters().is_empty() {
        let detail = "Choose at least one filter in the list of jobs first.";
        return Err(PageError::new(422, "Which jobs?", detail));
    }
    let list = address.with("", "");
    if address.state.is_empty() {
        address.state =
            if IS_RETRY { "failed,cancelled" } else { "scheduled,blocked,queued,running" }.to_string();
    }
    address.rows = COUNTED_JOBS.to_string();
    let jobs: Page<Job> = api.get(&address.list()).await?;
    let frame = Frame::load(&api, "jobs").await;
    let count = jobs.items.len();
    let more = if jobs.next.is_some() { " or more" } else { "" };
    let page = BulkPage {
        is_retry: IS_RETRY,
        count: format!("{count}{more}"),
        is_none: count == 0 && jobs.next.is_none(),
        filters: words(&address),
        list,
        key: form::new_key(),
        is_done: false,
        error: None,
        frame,
    };
    Ok(rendered(&page))
}

fn words(address: &ListAddress) -> Vec<String> {
    address
        .filters()
        .into_iter()
        .map(|(_, word, value)| format!("{word} {}", value.replace(',', ", ")))
        .collect()
}

pub(crate) async fn act<const IS_RETRY: bool>(
    State(api): State<Api>,
    Query(address): Query<ListAddress>,
    request: Request,
) -> Shown {
    let Button { key, .. } = form::read(request).await?;
    let began = Instant::now();
    let (mut count, mut error) = (0, None);
    let mut after: Option<String> = None;
    loop {
        let query = address.query(&[("after", after.as_deref().unwrap_or_default())]);
        let path = format!("/api/v1/jobs/{}?{query}", if IS_RETRY { "retry" } else { "cancel" });
        match api.post::<ChangedJobs>(&path, form::key(&key), &json!({})).await {
            Ok(part) => {
                count += part.ids.len();
                after = part.next;
            }
            Err(problem) => {
                error = Some(problem.0.detail);
                break;
            }
        }
        if after.is_none() {
            break;
        }
        if began.elapsed() > BULK_TIME {
            error = Some("this took too long for one go: press the button again for the rest".to_string());
            break;
        }
    }
    let page = BulkPage {
        is_retry: IS_RETRY,
        count: count.to_string(),
        is_none: count == 0,
        filters: words(&address),
        list: address.with("", ""),
        // The rest belongs to the same call.
        key,
        is_done: true,
        error,
        frame: Frame::load(&api, "jobs").await,
    };
    Ok(rendered(&page))
}
