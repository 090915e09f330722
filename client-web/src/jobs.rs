//! The list of jobs.

use api_types::{Job, Page};
use askama::Template;
use axum::extract::{Query, State};

use crate::address::ListAddress;
use crate::api::Api;
use crate::frame::{Frame, Shown, rendered};
use crate::rows::JobRow;

#[derive(Template)]
#[template(path = "jobs.html")]
struct JobsPage {
    frame: Frame,
    jobs: Page<Job>,
    rows: Vec<JobRow>,
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<ListAddress>) -> Shown {
    let frame = Frame::load(&api, "jobs").await;
    let jobs: Page<Job> = api.get(&address.list()).await?;
    let rows = jobs.items.iter().map(|job| JobRow::new(job, frame.now_ms)).collect();
    Ok(rendered(&JobsPage { frame, jobs, rows }))
}
