//! The page of a job: what became of it and why, its attempts, what it printed, and how to run it again.

mod actions;
mod attempts;
mod command;
mod input;
mod lines;
mod outcome;
mod output;
mod relatives;

use ::text::parse_time;
use api_types::{Dependencies, Failures, Job, LogLine, Logs, Pictures, Retries, Why};
use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::{Method, Uri};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::api::Api;
use crate::curves::{CurveAddress, CurvePanel};
use crate::frame::{Frame, PageError, Shown, rendered};
use crate::limits::{ALIKE_MS, FIND_CHARS, JOB_LIST_ITEMS, LATE_OUTPUT_MS, LOG_LINES};
use crate::pictures::{Gallery, Picture};
use crate::rows::JobRow;
use crate::text::{self, When};
use crate::warnings::Warnings;
use attempts::Timeline;
use input::Input;
use lines::Row;
use outcome::Outcome;
use output::Output;

pub(crate) use actions::{act, confirm};
pub(crate) use relatives::Relative;

/// The query of the page. A value that is no number counts as not given.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    attempt: String,
    /// The text to find in the output, and which of its lines is shown.
    find: String,
    found: String,
    /// The line of the output that is shown.
    line: String,
    /// Not empty: long lists and texts are whole.
    all: String,
    #[serde(flatten)]
    curves: CurveAddress,
}

impl Address {
    fn attempt(&self) -> Option<u32> {
        self.attempt.parse().ok()
    }

    fn find(&self) -> &str {
        self.find.char_indices().nth(FIND_CHARS).map_or(&self.find, |(end, _)| &self.find[..end])
    }

    fn found(&self) -> Option<usize> {
        self.found.parse().ok()
    }

    fn line(&self) -> Option<usize> {
        self.line.parse().ok()
    }

    fn is_whole(&self) -> bool {
        !self.all.is_empty()
    }

    /// The most items of a list.
    fn most(&self) -> usize {
        if self.is_whole() { usize::MAX } else { JOB_LIST_ITEMS }
    }
}

#[derive(Template)]
#[template(path = "job.html")]
struct JobPage {
    frame: Frame,
    address: Address,
    job: Job,
    row: JobRow,
    outcome: Outcome,
    why: Why,
    timeline: Timeline,
    output: Output,
    curves: CurvePanel,
    input: Input,
    gallery: Gallery,
    parents: Vec<Relative>,
    dependents: Vec<Relative>,
    dependencies: Dependencies,
    /// The last log lines, oldest first, and the number of all.
    logs: Vec<LogLine>,
    log_lines: usize,
    /// A command that submits the same job.
    command: String,
    /// Whether the job has the terminal of its client, and so cannot be run again from here.
    is_interactive: bool,
    /// Ids of the jobs that repeat this one, newest first.
    retries: Vec<String>,
    /// The number of recent jobs with the same cause, and their list.
    alike: Option<(u64, String)>,
}

pub(crate) async fn page(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(address): Query<Address>,
    uri: Uri,
) -> Shown {
    // A node that knows the job answers at once, also without a majority. The page follows what changes.
    let job: Job = api.get(&format!("{}?stale=1", path_of(&id, &uri)?)).await?;
    let path = format!("/api/v1/jobs/{}", job.id);
    let frame = Frame::load(&api, "jobs").await;
    let part = |name: &str| format!("{path}/{name}?stale=1");
    let why: Why = api.get_or_default(&part("why")).await;
    let outcome = Outcome::new(&job, &why, frame.now_ms);
    let cause = if job.state == "failed" && outcome.is_printed { outcome.said.as_str() } else { "" };
    let (logs, dependencies) = (format!("{path}/logs?limit={LOG_LINES}"), part("dependencies"));
    let (output, logs, dependencies) = tokio::join!(
        Output::read(&api, &job, &address, cause),
        api.get_or_default::<Logs>(&logs),
        api.get_or_default::<Dependencies>(&dependencies),
    );
    let curves = if output.has_objects && job.chunk_size().is_none() {
        CurvePanel::of_job(&api, &job.id, address.attempt(), &address.curves).await
    } else {
        CurvePanel::default()
    };
    let fields: Map<String, Value> = api.get_or_default(&part("fields")).await;
    let payload = api.send(Method::GET, &part("payload")).await;
    let retries: Retries =
        if may_retry(&job) { api.get_or_default(&part("retries")).await } else { Retries::default() };
    let origin = crate::visit::Visit::current().origin;
    let most = address.most();
    let line = |line: &LogLine| match address.is_whole() {
        true => text::log_line(line.clone()),
        false => LogLine { message: text::excerpt(&line.message), ..line.clone() },
    };
    Ok(rendered(&JobPage {
        row: JobRow::new(&job, frame.now_ms),
        timeline: Timeline::new(&job, (&why.losses, &frame.status.leaders), most, frame.now_ms),
        input: Input::new(payload.bytes(), &fields, address.is_whole()),
        parents: relatives::parents(&job, &dependencies, most),
        dependents: dependencies.dependents.iter().take(most).map(Relative::new).collect(),
        logs: logs.items.iter().take(most).rev().map(line).collect(),
        log_lines: logs.items.len(),
        command: command::curl(&origin, &job.id, &fields),
        is_interactive: fields.get("interactive") == Some(&Value::Bool(true)),
        gallery: gallery(&api, &job, &part("pictures")).await,
        retries: retries.ids,
        alike: alike(&api, &job, frame.now_ms).await,
        dependencies,
        outcome,
        output,
        curves,
        why,
        job,
        address,
        frame,
    }))
}

impl JobPage {
    fn is_open(&self) -> bool {
        !self.job.has_ended()
    }

    /// Whether the job waits, so that it can be held.
    fn is_waiting(&self) -> bool {
        self.is_open() && self.job.state != "running"
    }

    /// Whether the output stands before the panel of the outcome, which then has nothing more urgent to say.
    fn leads_with_output(&self) -> bool {
        self.job.state == "running" && !self.outcome.is_urgent
    }

    /// The command, unless it is the title.
    fn command_line(&self) -> Option<String> {
        let is_title = self.row.name == text::excerpt(self.job.shown_command()?);
        if is_title { None } else { self.input.line.clone() }
    }

    fn may_retry(&self) -> bool {
        may_retry(&self.job) && !self.is_interactive
    }

    /// The command that enters the job, if the visitor may use it.
    fn enter_command(&self) -> Option<String> {
        let job = &self.job;
        let is_script = matches!(job.class.as_str(), "sh" | "python");
        if job.state != "running" || !is_script || !crate::visit::may_change(&job.submitter) {
            return None;
        }
        let name = job.number.map_or_else(|| job.id.clone(), |number| format!("%{number}"));
        Some(format!("understudy enter {name}"))
    }

    /// Whether the job's record is final. The output of a cancelled job comes when its program has ended.
    fn is_final(&self) -> bool {
        let finished_ms = self.job.finished_at.as_deref().and_then(parse_time).unwrap_or_default();
        let is_ending = self.job.attempts.last().is_some_and(|last| last.finished_at.is_none());
        self.job.has_ended() && !(is_ending && self.frame.now_ms < finished_ms + LATE_OUTPUT_MS)
    }

    fn warnings(&self) -> Warnings {
        Warnings::new(&self.job.warnings, self.job.warning.as_deref())
    }

    fn state_word(&self) -> String {
        format!("{}{}", self.job.state, if self.job.held { " (held)" } else { "" })
    }

    fn has_skipped_dependents(&self) -> bool {
        self.may_retry() && self.retries.is_empty() && self.dependents.iter().any(|job| job.has_not_started)
    }

    /// The labels that have no place of their own.
    fn labels(&self) -> Vec<(&String, &String)> {
        self.job
            .labels
            .iter()
            .filter(|(name, _)| !matches!(name.as_str(), "name" | "schedule" | api_types::COLUMNS_LABEL))
            .collect()
    }

    fn when(&self, time: &str) -> When {
        When::new(time, self.frame.now_ms).unwrap_or_default()
    }

    fn times(&self) -> Vec<(&'static str, When)> {
        let job = &self.job;
        let all = [
            ("Submitted", Some(&job.submitted_at)),
            ("Starts at", job.not_before.as_ref().filter(|_| job.state == "scheduled")),
            ("Must start by", job.expires.as_ref()),
            ("Started", job.started_at.as_ref()),
            ("Ended", job.finished_at.as_ref()),
        ];
        all.into_iter().filter_map(|(word, time)| Some((word, self.when(time?)))).collect()
    }

    /// Name and size of the files of the result.
    fn result_files(&self) -> Vec<(String, String)> {
        let files = self.job.result.iter().flat_map(|result| result.files.iter().flatten());
        files
            .map(|file| {
                (
                    file.name.clone(),
                    format!(
                        "{}{}",
                        text::bytes(file.bytes),
                        if file.archive { ", a folder as tar" } else { "" }
                    ),
                )
            })
            .collect()
    }

    fn left_behind(&self) -> String {
        text::excerpt(
            &self.job.result.as_ref().map(|result| result.left_behind.join(", ")).unwrap_or_default(),
        )
    }

    /// The address of a line of the output. It is asked for unless every load of the page has it.
    fn line_link(&self, number: &usize) -> String {
        if self.job.has_ended() && !self.output.is_partial() && self.address.line().is_none() {
            return format!("#L{number}");
        }
        self.line_page(number)
    }

    fn line_page(&self, number: &usize) -> String {
        format!("?{}line={number}#L{number}", self.attempt_query())
    }

    /// The chosen attempt as the beginning of a query.
    fn attempt_query(&self) -> String {
        self.address.attempt().map(|number| format!("attempt={number}&")).unwrap_or_default()
    }

    fn is_current(&self, number: &usize) -> bool {
        self.output.current == Some(*number)
    }

    fn download(&self, stream: &str) -> String {
        format!("/api/v1/jobs/{}/output?{}stream={stream}", self.job.id, self.attempt_query())
    }
}

async fn gallery(api: &Api, job: &Job, path: &str) -> Gallery {
    let has_files = job.result.iter().flat_map(|result| &result.files).any(|files| !files.is_empty());
    let found: Pictures = if has_files { api.get_or_default(path).await } else { Pictures::default() };
    Gallery { pictures: found.names.iter().map(|name| Picture::new(&job.id, name, name)).collect() }
}

/// The jobs that have failed with the same cause lately and were not retried, if there are several.
async fn alike(api: &Api, job: &Job, now_ms: u64) -> Option<(u64, String)> {
    let cause = job.cause.as_ref().filter(|_| job.reason.as_deref() != Some("dependency"))?;
    // Whole minutes make the same question again, whose answer the node has kept.
    let from = ::text::text_of_time((now_ms - ALIKE_MS) / 60_000 * 60_000);
    let query = format!("retried=false&cause={}&ended_from={from}", cause.key);
    let failures: Failures = api.get(&format!("/api/v1/failures?{query}")).await.ok()?;
    (failures.jobs > 1)
        .then(|| (failures.jobs, format!("/jobs?state=failed&{query}&as_of={}", failures.as_of)))
}

fn may_retry(job: &Job) -> bool {
    matches!(job.state.as_str(), "failed" | "cancelled")
}

/// Returns the API path of the job that an address names by its id or number.
fn path_of(id: &str, address: &Uri) -> Result<String, PageError> {
    if let Some(number) = protocol::numbering::in_path(address.path()) {
        return Ok(format!("/api/v1/jobs/{number}"));
    }
    let detail = "The address needs the job's number without the % sign, or its id of 26 characters.";
    let unknown = |_| PageError::new(404, "There is no such job", detail);
    id.parse::<protocol::JobId>().map(|id| format!("/api/v1/jobs/{id}")).map_err(unknown)
}
