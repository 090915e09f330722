//! "Repeat for": the form's job once for each item of a list, a table or a grid. The package `each` makes the
//! jobs, as it does for the command line.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_types::{AcceptedBatch, Status, Warning};
use askama::Template;
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use each::{Format, Items, PlaceholderFlags};
use http_service::sentence;
use protocol::sharing::SharedValues;
use protocol::submit::{FieldError, parse_batch, spread_common};
use protocol::{JobId, JobSpec};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::fields::{JobForm, lines};
use crate::api::Api;
use crate::frame::{self, PageError};
use crate::limits::{EXCERPT_CHARS, EXPANSIONS, PREVIEW_JOBS};
use crate::warnings::Warnings;
use crate::{form, text};

/// How the text of the items is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Repeat {
    #[default]
    Once,
    List,
    Table,
    Grid,
}

/// What the form would submit, or why it would be refused.
#[derive(Default, Template)]
#[template(path = "job-preview.html")]
pub(super) struct Preview {
    count: usize,
    /// The names of the columns. That of a list is empty.
    names: Vec<String>,
    rows: Vec<PreviewRow>,
    warnings: Warnings,
    error: Option<String>,
}

struct PreviewRow {
    cells: Vec<String>,
    command: String,
}

/// A batch whose jobs are all valid.
struct Expansion {
    request: Value,
    items: Items,
    first_jobs: Vec<Arc<JobSpec>>,
    warnings: Vec<Warning>,
}

impl Preview {
    pub(super) async fn of(form: &JobForm) -> Self {
        if !form.is_repeated() {
            return Self::default();
        }
        let Expansion { items, first_jobs, warnings, .. } = match expand_on_thread(form, true).await {
            Ok(expansion) => expansion,
            Err(error) => return Self { error: Some(error.0.detail), ..Self::default() },
        };
        let shortened = |texts: &[String]| texts.iter().map(|one| text::cut(one, EXCERPT_CHARS)).collect();
        let mut rows = Vec::new();
        for (index, job) in first_jobs.iter().enumerate() {
            rows.push(PreviewRow {
                cells: shortened(items.cells(index)),
                command: command(job, &form.payload),
            });
        }
        let names = if form.repeat == Repeat::List { vec![String::new()] } else { shortened(items.names()) };
        Self { count: items.count(), names, rows, warnings: Warnings::new(&warnings, None), error: None }
    }

    fn jobs(&self) -> String {
        ::text::counted(self.count as u64, "job")
    }
}

/// What a job runs. Of a longer script, only the lines that differ from the typed ones tell the jobs apart.
fn command(job: &JobSpec, typed: &str) -> String {
    let typed: BTreeSet<&str> = typed.lines().map(str::trim).collect();
    let script = String::from_utf8_lossy(&job.payload);
    let is_filled = |line: &&str| !typed.contains(line) && !line.starts_with('#');
    let filled: Vec<&str> = script.lines().map(str::trim).filter(is_filled).collect();
    let mut shown = job.clone();
    if !filled.is_empty() {
        shown.payload = filled.join(" … ").into();
    }
    api_types::command_of(&shown).unwrap_or_default()
}

/// Submits the batch and leads to its page. Warnings come first, because those of the expansion are not stored.
pub(super) async fn submit(api: &Api, form: &JobForm, wants_json: bool) -> Result<Response, PageError> {
    let status = api.get::<Status>("/api/v1/status").await;
    let is_old = status.is_ok_and(|status| status.level < each::ESCAPES_LEVEL);
    let Expansion { request, mut warnings, .. } = expand_on_thread(form, !is_old).await?;
    let answer = api.post("/api/v1/jobs/batch", form::key(&form.key), &request).await;
    let accepted: AcceptedBatch = answer.map_err(|error| super::explained(error, "batch"))?;
    warnings.extend(accepted.warnings);
    let warnings = Warnings::new(&warnings, accepted.warning.as_deref());
    // A cluster with very old nodes keeps no record of a batch.
    let page = accepted.batch.map_or_else(|| "/jobs".to_string(), |id| format!("/batches/{id}"));
    if wants_json {
        let answer = json!({"page": page, "others": warnings.lines()});
        return Ok((StatusCode::CREATED, Json(answer)).into_response());
    }
    frame::batch_accepted(api, warnings, &page).await
}

/// A full batch takes too long for a thread that serves requests.
async fn expand_on_thread(form: &JobForm, has_escapes: bool) -> Result<Expansion, PageError> {
    static THREADS: Semaphore = Semaphore::const_new(EXPANSIONS);
    let permit = THREADS.acquire().await;
    let form = form.clone();
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        expand(&form, has_escapes)
    });
    let expansion = task.await.map_err(|_| PageError::new(500, "", "The jobs could not be made."))?;
    expansion.map_err(|message| PageError::new(422, "", &sentence(&message)))
}

fn expand(form: &JobForm, has_escapes: bool) -> Result<Expansion, String> {
    let mut found = Vec::new();
    let items = items(form, &mut found)?;
    let job = form.fields()?.as_object().cloned().unwrap_or_default();
    let request = each::request(job, &items, &PlaceholderFlags::default(), has_escapes, &mut found);
    let request = request.map_err(|error| error.plain)?;
    // A wrong field is wrong in every job, so one error is enough.
    let mut first_jobs =
        checked_jobs(&request).map_err(|errors| errors.first().map(in_job).unwrap_or_default())?;
    first_jobs.truncate(PREVIEW_JOBS);
    found.dedup();
    let warnings =
        found.iter().map(|warning| warning.code.with(warning.message.plain.as_str()).into()).collect();
    Ok(Expansion { request, items, first_jobs, warnings })
}

fn items(form: &JobForm, warnings: &mut Vec<each::Warning>) -> Result<Items, String> {
    let text = lines(&form.items);
    if text.trim().is_empty() {
        return Err("There is nothing to repeat the job for: enter values, or choose No repeat.".to_string());
    }
    match form.repeat {
        Repeat::Grid => {
            let axes: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
            Items::grid(&axes, false, warnings).map_err(|error| format!("Grid: {}", error.plain))
        }
        Repeat::Table => {
            let format = Format { header: true, decimal_point: form.decimal_point, ..Format::default() };
            Items::parse(&text, &format, warnings).map_err(|error| format!("Table: {}", error.plain))
        }
        Repeat::List | Repeat::Once => Items::parse(&text, &Format::default(), warnings)
            .map_err(|error| format!("List: {}", error.plain)),
    }
}

/// Reads the jobs of a request as a node would.
fn checked_jobs(request: &Value) -> Result<Vec<Arc<JobSpec>>, Vec<FieldError>> {
    let mut jobs = request["jobs"].as_array().cloned().unwrap_or_default();
    let shared = match request.get("common") {
        Some(common) => spread_common(common, &mut jobs, request.to_string().len())?,
        None => SharedValues::default(),
    };
    parse_batch(&jobs, &shared, JobId(0), logdb::record::now_ms())
}

/// The API names a field as `[0].timeout`. People count from 1.
fn in_job(error: &FieldError) -> String {
    if let Some((index, field)) = error.field.split_once("].")
        && let Ok(index) = index.trim_start_matches('[').parse::<usize>()
    {
        return format!("Job {}: {field} {}", index + 1, error.detail);
    }
    format!("{} {}", error.field.trim_start_matches("common."), error.detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn preview(repeat: Repeat, items: &str, payload: &str) -> Preview {
        let form = JobForm { class: "sh".into(), payload: payload.into(), ..JobForm::default() };
        Preview::of(&JobForm { repeat, items: items.into(), ..form }).await
    }

    #[tokio::test]
    async fn a_preview_counts_all_jobs_and_shows_the_filled_lines_of_the_first() {
        let shown =
            preview(Repeat::Grid, "lr=0.1,0.01\r\n\r\nseed=1..3\r\n", "set -e\r\nfit {lr} {seed}").await;
        let commands: Vec<&str> = shown.rows.iter().map(|row| row.command.as_str()).collect();
        assert_eq!(commands, ["fit 0.1 1", "fit 0.1 2", "fit 0.1 3", "fit 0.01 1", "fit 0.01 2"]);
        assert_eq!(shown.count, 6);
        assert_eq!(preview(Repeat::List, "make a\r\nmake b", "").await.rows[1].command, "make b");
    }

    #[tokio::test]
    async fn a_preview_checks_the_jobs_that_it_does_not_show() {
        let form = json!({"class": "sh", "payload": "fit {t}", "timeout": "{t}s", "repeat": "grid", "items": "t=1..6,x,y"});
        let error = Preview::of(&serde_json::from_value(form).unwrap()).await.error.unwrap();
        assert!(error.starts_with("Job 7: timeout ") && error.matches("timeout").count() == 1, "{error}");
    }

    #[tokio::test]
    async fn refusals_and_warnings_advise_no_flags() {
        for (repeat, items, payload) in [
            (Repeat::Grid, "a=1..1000\nb=1..1000\nc=1..1000", "fit"),
            (Repeat::Grid, "rate=1,2", "fit {rat}"),
            (Repeat::Grid, "1,2", "fit"),
            (Repeat::Table, "a\tb\n0,5\t1", "fit"),
            (Repeat::Table, "a\nx y", "eval {a}"),
            (Repeat::List, "a,b\n1,2", "fit {a}"),
            (Repeat::List, "a.png", "fit {} {.}"),
            (Repeat::List, &"a\n".repeat(10_001), "fit"),
        ] {
            let shown = preview(repeat, items, payload).await;
            let message = shown.error.unwrap_or(shown.warnings.lines().concat());
            assert!(!message.is_empty() && !message.contains("--"), "{items:.40}: {message}");
        }
    }
}
