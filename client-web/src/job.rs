//! The page of a job: what became of it and why, its attempts, what it printed, and how to run it again.

mod command;
mod tries;

use api_types::{Job, LogLine, Logs, Nodes, Retries, Why};
use askama::Template;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method, header};
use logdb::record::now_ms;
use serde_json::{Map, Value, json};

use crate::api::Api;
use crate::frame::{Frame, PageError, Shown, redirect, rendered};
use crate::limits::{LOG_LINES, SHOWN_CHARS};
use crate::rows::JobRow;
use crate::text::{self, When};
use tries::Try;

#[derive(Template)]
#[template(path = "job.html")]
struct JobPage {
    frame: Frame,
    row: JobRow,
    /// Why it failed, and the end of what the program said about it.
    failure: Option<Failure>,
    /// Why it waits, or where it runs.
    waits: Option<String>,
    why: Why,
    times: Vec<(&'static str, When)>,
    tries: Vec<Try>,
    output: Printed,
    errors: Printed,
    payload: Printed,
    /// Files of the result: name and size.
    files: Vec<(String, String)>,
    /// Other fields of the submission.
    fields: Vec<(String, String)>,
    logs: Vec<LogLine>,
    /// A command that submits the same job.
    command: String,
    is_open: bool,
    may_retry: bool,
    /// Ids of the jobs that repeat this one.
    retries: Vec<String>,
    job: Job,
}

struct Failure {
    error: String,
    /// HTML.
    tail: String,
}

impl Failure {
    /// Whether all of standard error stands beside the error already.
    fn tells(&self, errors: &Printed) -> bool {
        errors.html.as_ref().is_some_and(|html| html.trim_end() == self.tail.trim_end())
    }
}

/// A text that may be long.
#[derive(Default)]
struct Printed {
    /// HTML. `None` if it is not text.
    html: Option<String>,
    size: String,
    /// Its middle was not kept.
    is_cut: bool,
}

impl Printed {
    fn new(bytes: &[u8]) -> Self {
        let html = text::text_of(bytes).map(|text| text::long(&text));
        Self { html, size: text::bytes(bytes.len() as u64), is_cut: false }
    }
}

pub(crate) async fn page(State(api): State<Api>, Path(id): Path<String>, headers: HeaderMap) -> Shown {
    let path = path_of(&id)?;
    // A node that knows the job answers at once, also without a majority. The page follows what changes.
    let job: Job = api.get(&format!("{path}?stale=1")).await?;
    let is_open = !job.has_ended();
    let frame = Frame::load(&api, "jobs").await;
    let why = if is_open { api.get_or_default(&format!("{path}/why?stale=1")).await } else { Why::default() };
    let fields: Map<String, Value> = api.get_or_default(&format!("{path}/fields?stale=1")).await;
    let payload = api.send(Method::GET, &format!("{path}/payload?stale=1")).await;
    let (output, mut errors) = printed(&api, &path, &job).await;
    let failure = failure(&job);
    if failure.as_ref().is_some_and(|failure| failure.tells(&errors)) {
        errors = Printed::default();
    }
    let logs: Logs = api.get_or_default(&format!("{path}/logs?limit={LOG_LINES}")).await;
    let nodes: Nodes = api.get_or_default("/api/v1/nodes").await;
    let may_retry = matches!(job.state.as_str(), "failed" | "cancelled");
    let retries: Retries = match may_retry {
        true => api.get_or_default(&format!("{path}/retries?stale=1")).await,
        false => Retries::default(),
    };
    let now_ms = now_ms();
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost:3001");
    let result = job.result.clone().unwrap_or_default();
    let page = JobPage {
        row: JobRow::new(&job, now_ms),
        failure,
        waits: is_open.then(|| {
            if why.text.is_empty() { job.text.clone().unwrap_or_default() } else { why.text.clone() }
        }),
        times: times(&job, now_ms),
        tries: tries::all(&job, &nodes.leaders, now_ms),
        output,
        errors,
        payload: Printed::new(payload.bytes()),
        files: result
            .files
            .iter()
            .flatten()
            .map(|file| (file.name.clone(), text::bytes(file.bytes)))
            .collect(),
        fields: fields.iter().filter(|(name, _)| !SHOWN.contains(&name.as_str())).map(field).collect(),
        logs: logs.items.into_iter().rev().map(text::log_line).collect(),
        command: command::curl(&format!("http://{host}"), &job.id, &fields),
        is_open,
        may_retry,
        retries: retries.ids,
        why,
        job,
        frame,
    };
    Ok(rendered(&page))
}

impl JobPage {
    /// Whether the job waits, so that it can be held.
    fn is_waiting(&self) -> bool {
        self.is_open && self.job.state != "running"
    }

    /// The labels without the name, which is the title.
    fn labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.job.labels.iter().filter(|(name, _)| *name != "name")
    }
}

/// Lines of the output that tell why a job failed which wrote nothing to standard error.
const TOLD_LINES: usize = 5;

/// Fields of a submission that the page shows in another place.
const SHOWN: [&str; 6] = ["class", "payload", "payload_base64", "labels", "submitter", "priority"];

/// A field of the submission in words. Files are shown by their names.
fn field((name, value): (&String, &Value)) -> (String, String) {
    let text = match value {
        Value::String(text) => text::excerpt(text),
        Value::Object(map) if name == "files" => map.keys().cloned().collect::<Vec<_>>().join(", "),
        Value::Object(map) => {
            let pair = |(key, value): (&String, &Value)| match value.as_str() {
                Some(value) => format!("{key}={value}"),
                None => format!("{key}={value}"),
            };
            map.iter().map(pair).collect::<Vec<_>>().join(", ")
        }
        value => value.to_string(),
    };
    (name.replace('_', " "), text::excerpt(&text))
}

fn failure(job: &Job) -> Option<Failure> {
    let result = job.result.as_ref().filter(|_| !job.has_succeeded())?;
    let error = protocol::plain_text(result.error.as_deref().or(job.text.as_deref()).unwrap_or_default());
    let tail = match &result.stderr_tail {
        Some(tail) => tail.clone(),
        None => text::last_lines(&text::output(result).unwrap_or_default(), TOLD_LINES),
    };
    Some(Failure { error, tail: text::long(&tail) })
}

fn times(job: &Job, now_ms: u64) -> Vec<(&'static str, When)> {
    let all = [
        ("Submitted", Some(&job.submitted_at)),
        ("Starts at", job.not_before.as_ref().filter(|_| job.state == "scheduled")),
        ("Must start by", job.expires.as_ref()),
        ("Began", job.started_at.as_ref()),
        ("Ended", job.finished_at.as_ref()),
    ];
    let when = |(word, time): (_, Option<&String>)| Some((word, When::new(time?, now_ms)?));
    all.into_iter().filter_map(when).collect()
}

/// Returns both outputs: of a job that has ended what was recorded, else what came so far.
async fn printed(api: &Api, path: &str, job: &Job) -> (Printed, Printed) {
    let read = async |stream: &str| {
        // Four bytes are enough for each character that is shown.
        let most = 4 * SHOWN_CHARS;
        api.send(Method::GET, &format!("{path}/output?stale=1&stream={stream}&tail={most}")).await
    };
    let errors = read("stderr").await;
    let errors = Printed::new(errors.bytes());
    let Some(result) = &job.result else {
        return (Printed::new(read("stdout").await.bytes()), errors);
    };
    let html = text::output(result).map(|text| text::long(&text));
    (Printed { html, size: text::bytes(result.output_bytes), is_cut: result.truncated }, errors)
}

/// `POST /jobs/{id}/cancel`, `/retry`, `/hold` and `/release`: leads to the job in the answer.
pub(crate) async fn act(State(api): State<Api>, Path((id, action)): Path<(String, String)>) -> Shown {
    if !matches!(action.as_str(), "cancel" | "retry" | "hold" | "release") {
        return Err(PageError::new(
            404,
            "There is no such page",
            "A job can be cancelled, retried, held and released.",
        ));
    }
    let job: Job = api.post(&format!("{}/{action}", path_of(&id)?), None, &json!({})).await?;
    redirect(&format!("/jobs/{}", job.id))
}

/// Returns the API path of a job.
fn path_of(id: &str) -> Result<String, PageError> {
    let unknown = |_| PageError::new(404, "There is no such job", "A job id is 26 characters of base 32.");
    id.parse::<protocol::JobId>().map(|id| format!("/api/v1/jobs/{id}")).map_err(unknown)
}
