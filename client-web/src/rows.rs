//! Rows of lists of jobs.

use api_types::{Job, JobSummary, Usage};
use askama::Template;
use axum::extract::{RawQuery, State};
use logdb::record::now_ms;

use crate::api::Api;
use crate::frame::{Shown, rendered};
use crate::limits::{HELD_ROWS, LABEL_CHARS};
use crate::text::{self, When};

/// A job in a list.
pub(crate) struct JobRow {
    pub(crate) id: String,
    number: Option<u64>,
    pub(crate) class: String,
    pub(crate) state: String,
    /// The state for people.
    pub(crate) word: String,
    is_held: bool,
    retried_as: Option<String>,
    pub(crate) name: String,
    /// Why it failed or waits, how far it is, or what it printed.
    pub(crate) said: String,
    /// How it failed, if `said` is a line of its own, or what it uses while it runs.
    pub(crate) detail: String,
    /// From 0 to 100, while it runs.
    pub(crate) percent: Option<u64>,
    pub(crate) node: String,
    pub(crate) took: String,
    /// Its start, while it runs.
    pub(crate) runs_since: Option<String>,
    /// When it ended, started or was accepted.
    pub(crate) changed: Option<When>,
}

#[derive(Template)]
#[template(path = "row.html")]
pub(crate) struct ShownRow<'a> {
    row: &'a JobRow,
    look: &'a str,
}

impl JobRow {
    pub(crate) fn new(job: &Job, now_ms: u64) -> Self {
        let last_start = job.attempts.last().map(|attempt| &attempt.started_at);
        let changed = job.finished_at.as_ref().or(last_start).unwrap_or(&job.submitted_at);
        let (said, detail) = said(job, now_ms);
        let is_held = job.held && !job.has_ended();
        let is_running = job.state == "running";
        let took = text::between(job.started_at.as_deref(), job.finished_at.as_deref(), now_ms);
        Self {
            id: job.id.clone(),
            number: job.number,
            class: text::cut(&job.class, LABEL_CHARS),
            state: job.state.clone(),
            word: match job.reason.as_deref() {
                Some("dependency") => "did not start",
                _ if is_held => "held",
                _ => &job.state,
            }
            .to_string(),
            is_held,
            retried_as: job.retried_as.clone(),
            name: text::name(job),
            said,
            detail: text::cut(&detail, 2 * LABEL_CHARS),
            percent: percent(job),
            node: job.attempts.last().map(|attempt| attempt.node.clone()).unwrap_or_default(),
            took: if is_running || job.has_ended() { took } else { String::new() },
            runs_since: job.started_at.clone().filter(|_| is_running),
            changed: When::new(changed, now_ms),
        }
    }

    /// The row as HTML. `look` is `brief`, `full`, or `pick` for a full one with a tick box.
    pub(crate) fn shown<'a>(&'a self, look: &'a str) -> ShownRow<'a> {
        ShownRow { row: self, look }
    }

    /// The name in so many times [`LABEL_CHARS`].
    fn short_name(&self, lengths: usize) -> String {
        text::cut(&self.name, lengths * LABEL_CHARS)
    }
}

/// What a row says about a job, and how it ended if it failed, or what it uses if it runs.
fn said(job: &Job, now_ms: u64) -> (String, String) {
    match (&job.cause, job.result.as_ref().and_then(|result| result.error.as_deref())) {
        (_, Some(error)) if job.reason.as_deref() == Some("dependency") => {
            (text::excerpt(error), String::new())
        }
        (Some(cause), Some(error)) => {
            let last_line = cause.last_line.as_deref().map(text::excerpt);
            let (cause, error) = (text::excerpt(&cause.text), text::excerpt(error));
            let detail = match job.attempts.len() {
                0 | 1 if error == cause => String::new(),
                0 | 1 => error,
                attempts if error == cause => format!("after {attempts} attempts"),
                attempts => format!("{error} after {attempts} attempts"),
            };
            (last_line.map(|line| format!("{cause}: {line}")).unwrap_or(cause), detail)
        }
        _ if job.state == "cancelled" => (job.text.clone().unwrap_or_default(), String::new()),
        // The node has a column of its own.
        _ if job.state == "running" && job.progress.text.is_none() => {
            let used = |now: &Usage| format!("{:.2} cores, {}", now.cpu, text::bytes(now.memory_bytes));
            let line = job.newest_line.as_deref().filter(|line| text::is_text(line)).map(text::excerpt);
            (line.unwrap_or_default(), job.usage.as_ref().map(used).unwrap_or_default())
        }
        _ => (text::said(job, now_ms), String::new()),
    }
}

pub(crate) fn is_brief(look: &str) -> bool {
    look == "brief"
}

/// How far a running job is.
#[expect(clippy::float_arithmetic, reason = "only shown")]
pub(crate) fn percent(job: &Job) -> Option<u64> {
    job.progress.value.filter(|_| job.state == "running").map(|value| (value * 100.0) as u64)
}

#[derive(Template)]
#[template(
    ext = "html",
    source = "<table>{% for row in rows %}{{ row.shown(look)|safe }}{% endfor %}</table>"
)]
struct HeldRows {
    rows: Vec<JobRow>,
    look: String,
}

/// `GET /jobs/rows?look=&id=&id=`: rows that a page still shows although they have left its list.
pub(crate) async fn held(State(api): State<Api>, RawQuery(query): RawQuery) -> Shown {
    let query = query.unwrap_or_default();
    let values = |wanted: &'static str| {
        form_urlencoded::parse(query.as_bytes()).filter(move |(name, _)| name == wanted).map(|pair| pair.1)
    };
    let ids = values("id").filter_map(|id| id.parse::<protocol::JobId>().ok()).take(HELD_ROWS);
    let ids = ids.map(|id| id.to_string()).collect::<Vec<_>>().join(",");
    let summary: JobSummary = api.get(&format!("/api/v1/jobs/summary?limit={HELD_ROWS}&id={ids}")).await?;
    let groups = summary.groups.iter().filter(|group| group.name != "failed");
    let rows = groups.flat_map(|group| &group.items).map(|job| JobRow::new(job, now_ms())).collect();
    Ok(rendered(&HeldRows { rows, look: values("look").next().unwrap_or_default().into_owned() }))
}
