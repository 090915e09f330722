//! Pages of batches: how far all of it is, what failed, and the buttons that act on all jobs at once.

use api_types::{Batch, Page};
use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::Method;
use logdb::record::now_ms;
use serde::Deserialize;

use crate::address::ListAddress;
use crate::api::Api;
use crate::frame::{Frame, PageError, Shown, redirect, rendered};
use crate::screen;
use crate::text::{self, When};

#[derive(Template)]
#[template(path = "batches.html")]
struct BatchesPage {
    frame: Frame,
    rows: Vec<BatchRow>,
    older: Option<String>,
}

#[derive(Template)]
#[template(path = "batch.html")]
struct BatchPage {
    frame: Frame,
    row: BatchRow,
    counts: Vec<Count>,
    times: Vec<(&'static str, When)>,
}

/// A batch in words.
struct BatchRow {
    batch: Batch,
    name: String,
    percent: u32,
    done: u32,
    took: String,
    began: Option<When>,
}

/// Jobs of a batch in one state, with the address that lists them.
struct Count {
    state: &'static str,
    shape: &'static str,
    count: u32,
    link: String,
}

impl BatchRow {
    fn new(batch: Batch, now_ms: u64) -> Self {
        let open = ["scheduled", "blocked", "queued", "running"];
        let open: u32 = open.iter().map(|state| batch.count(state)).sum();
        let done = batch.total.saturating_sub(open);
        let name = Some(screen::line(&batch.name)).filter(|name| !name.trim().is_empty());
        Self {
            name: name.unwrap_or_else(|| format!("batch …{}", batch.id.get(21..).unwrap_or_default())),
            percent: done * 100 / batch.total.max(1),
            done,
            took: text::duration(batch.elapsed_ms),
            began: When::new(&batch.submitted_at, now_ms),
            batch,
        }
    }

    fn shape(&self) -> &'static str {
        text::shape(&self.batch.state)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Older {
    after: String,
}

pub(crate) async fn list(State(api): State<Api>, Query(older): Query<Older>) -> Shown {
    let is_cursor =
        !older.after.is_empty() && older.after.bytes().all(|letter| letter.is_ascii_alphanumeric());
    let after = if is_cursor { format!("?after={}", older.after) } else { String::new() };
    let batches: Page<Batch> = match api.get(&format!("/api/v1/batches{after}")).await {
        Ok(batches) => batches,
        Err(problem) if problem.0.status == 503 => Page::default(),
        Err(problem) => return Err(problem),
    };
    let now_ms = now_ms();
    let page = BatchesPage {
        frame: Frame::load(&api, "batches").await,
        rows: batches.items.into_iter().map(|batch| BatchRow::new(batch, now_ms)).collect(),
        older: batches.next.map(|next| format!("/batches?after={next}")),
    };
    Ok(rendered(&page))
}

pub(crate) async fn one(State(api): State<Api>, Path(id): Path<String>) -> Shown {
    let batch: Batch = api.get(&path_of(&id)?).await?;
    let now_ms = now_ms();
    let list = ListAddress::default().with("batch", &batch.id);
    let counts = batch.states().map(|(state, count)| Count {
        state,
        shape: text::shape(state),
        count,
        link: list.with("state", state).at("/jobs"),
    });
    let times = [
        ("Submitted", Some(&batch.submitted_at)),
        ("Began", Some(&batch.started_at)),
        ("Ended", batch.finished_at.as_ref()),
    ];
    let page = BatchPage {
        frame: Frame::load(&api, "batches").await,
        counts: counts.collect(),
        times: times.into_iter().filter_map(|(word, time)| Some((word, When::new(time?, now_ms)?))).collect(),
        row: BatchRow::new(batch, now_ms),
    };
    Ok(rendered(&page))
}

/// `POST /batches/{id}/cancel` and `/retry`.
pub(crate) async fn act(State(api): State<Api>, Path((id, action)): Path<(String, String)>) -> Shown {
    if !matches!(action.as_str(), "cancel" | "retry") {
        return Err(unknown());
    }
    api.change(Method::POST, &format!("{}/{action}", path_of(&id)?)).await?;
    redirect(&format!("/batches/{id}"))
}

/// Returns the API path of a batch.
fn path_of(id: &str) -> Result<String, PageError> {
    id.parse::<protocol::JobId>().map(|id| format!("/api/v1/batches/{id}")).map_err(|_| unknown())
}

fn unknown() -> PageError {
    PageError::new(404, "There is no such batch", "The id of a batch is 26 characters of base 32.")
}
