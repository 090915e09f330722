//! The list of batches.

use api_types::{Batch, BatchPage};
use askama::Template;
use axum::extract::{Query, State};
use serde::Deserialize;

use super::progress::Progress;
use crate::api::Api;
use crate::frame::{Frame, Shown, rendered};
use crate::limits::{BATCH_ROWS, ESTIMATED_BATCHES, ESTIMATED_JOBS, NAME_BYTES};
use crate::text::{self, When};

const STATES: [&str; 4] = ["running", "failed", "cancelled", "succeeded"];

#[derive(Template)]
#[template(path = "batches.html")]
struct ListPage {
    frame: Frame,
    rev: String,
    /// The state that is listed. Empty for all.
    state: &'static str,
    /// The states that have batches, with their numbers.
    tabs: Vec<(&'static str, u64)>,
    all: u64,
    rows: Vec<BatchRow>,
    older: Option<String>,
}

struct BatchRow {
    batch: Batch,
    name: String,
    progress: Progress,
    took: String,
    began: When,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    state: String,
    after: String,
}

pub(crate) async fn list(State(api): State<Api>, Query(address): Query<Address>) -> Shown {
    let state = STATES.into_iter().find(|state| *state == address.state).unwrap_or_default();
    let filter = if state.is_empty() { String::new() } else { format!("state={state}&") };
    let is_cursor =
        !address.after.is_empty() && address.after.bytes().all(|letter| letter.is_ascii_alphanumeric());
    let after = if is_cursor { format!("&after={}", address.after) } else { String::new() };
    let page: BatchPage = match api.get(&format!("/api/v1/batches?{filter}limit={BATCH_ROWS}{after}")).await {
        Err(problem) if problem.0.status == 503 => BatchPage::default(),
        answer => answer?,
    };
    let frame = Frame::load(&api, "batches").await;
    let row = |batch: Batch| BatchRow {
        name: text::cut(&super::name(&batch), NAME_BYTES),
        progress: Progress::of_batch(&batch),
        took: text::duration(batch.elapsed_ms),
        began: When::new(&batch.submitted_at, frame.now_ms).unwrap_or_default(),
        batch,
    };
    let mut rows: Vec<BatchRow> = page.items.into_iter().map(row).collect();
    add_times_left(&api, &mut rows).await;
    let tabs = STATES.map(|tab| (tab, page.counts.get(tab).copied().unwrap_or_default()));
    Ok(rendered(&ListPage {
        tabs: tabs.into_iter().filter(|(tab, batches)| *batches > 0 || *tab == state).collect(),
        all: page.counts.values().sum(),
        older: page.next.map(|next| format!("/batches?{filter}after={next}")),
        rev: page.rev,
        state,
        rows,
        frame,
    }))
}

/// The time left needs all jobs of a batch to be read, so only the newest running ones get it.
async fn add_times_left(api: &Api, rows: &mut [BatchRow]) {
    let mut jobs = 0;
    for row in rows.iter_mut().filter(|row| row.batch.state == "running").take(ESTIMATED_BATCHES) {
        jobs += u64::from(row.batch.total);
        if jobs > ESTIMATED_JOBS {
            return;
        }
        let summary = super::summary(api, &row.batch.id, &format!("parts=1&skip={}", u32::MAX)).await;
        row.progress.left = summary.ok().and_then(|summary| summary.remaining_ms).map(text::time_left);
    }
}
