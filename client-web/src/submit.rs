//! The form for new jobs. With a script the page sends it as a browser would, but asks for JSON and stays where it is.

mod fields;
mod repeat;

use std::collections::BTreeSet;

use api_types::{Job, JobFields, ProblemKind};
use askama::Template;
use axum::Json;
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_service::sentence;
use serde::Deserialize;
use serde_json::json;

use crate::api::Api;
use crate::frame::{self, Frame, PageError, Shown, rendered};
use crate::warnings::Warnings;
use crate::{example_payload, form, text};
use fields::JobForm;
use repeat::{Preview, Repeat};

/// The form as a part of a page.
#[derive(Template)]
#[template(path = "job-form.html")]
pub(crate) struct FormPart {
    form: JobForm,
    classes: BTreeSet<String>,
    /// Fields of the edited job that the form does not show.
    kept: Vec<String>,
    /// The line or the parameters that the edited job was made of.
    item: Option<String>,
    preview: Preview,
    error: Option<String>,
    /// Whether only class and payload are shown.
    is_short: bool,
    /// Whether it has a page of its own.
    is_page: bool,
    /// Whether its values matter more than what was typed in this tab before.
    is_given: bool,
}

impl FormPart {
    /// A form of class and payload.
    pub(crate) fn short(frame: &Frame, class: &str, payload: &str) -> Self {
        let form = JobForm { class: class.to_string(), payload: payload.to_string(), ..JobForm::default() };
        Self { is_short: true, ..Self::of(frame, form) }
    }

    /// An empty form with all fields.
    pub(crate) fn sheet(frame: &Frame) -> Self {
        Self::of(frame, JobForm::default())
    }

    fn of(frame: &Frame, form: JobForm) -> Self {
        let key = form::key(&form.key).map_or_else(form::new_key, String::from);
        let class = if form.class.is_empty() { "sh".to_string() } else { form.class };
        Self {
            form: JobForm { key, class, ..form },
            classes: frame.status.nodes.iter().flat_map(|node| node.classes.iter().cloned()).collect(),
            kept: Vec::new(),
            item: None,
            preview: Preview::default(),
            error: None,
            is_short: false,
            is_page: false,
            is_given: false,
        }
    }
}

#[derive(Template)]
#[template(path = "job-new.html")]
struct FormPage {
    frame: Frame,
    form: FormPart,
    /// Id and name of the job that is edited.
    edited: Option<(String, String)>,
}

/// Says that no node can run a job, for browsers without a script.
#[derive(Template)]
#[template(path = "job-waits.html")]
struct WarningPage {
    frame: Frame,
    id: String,
    warning: String,
    others: Warnings,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct FormAddress {
    /// Id of a job to edit.
    from: String,
}

/// `GET /jobs/new`
pub(crate) async fn page(State(api): State<Api>, Query(address): Query<FormAddress>) -> Shown {
    if address.from.is_empty() {
        return Ok(show(&api, JobForm::default(), None, None).await);
    }
    let old = fields_of(&api, &address.from).await?;
    let form = JobForm { copy: address.from, ..JobForm::of(old.clone()) };
    Ok(show(&api, form, Some(old), None).await)
}

async fn fields_of(api: &Api, id: &str) -> Result<JobFields, PageError> {
    let unknown = |_| PageError::new(404, "There is no such job", "The id of a job has 26 characters.");
    let id: protocol::JobId = id.parse().map_err(unknown)?;
    api.get(&format!("/api/v1/jobs/{id}/fields?stale=1")).await
}

async fn show(api: &Api, form: JobForm, old: Option<JobFields>, error: Option<String>) -> Response {
    let frame = Frame::load(api, "jobs").await;
    let name = |old: &JobFields| {
        let title = Job { labels: old.labels.clone(), ..Job::default() }.title();
        text::excerpt(title.as_ref().unwrap_or(&form.copy))
    };
    let edited = old.as_ref().map(|old| (form.copy.clone(), name(old)));
    let is_given = !form.class.is_empty() || error.is_some();
    let kept = old.as_ref().map(fields::kept).unwrap_or_default();
    let item = old.and_then(|old| Job { labels: old.labels, ..Job::default() }.item());
    let preview = if form.act == "preview" { Preview::of(&form).await } else { Preview::default() };
    let form = FormPart { kept, item, preview, error, is_page: true, is_given, ..FormPart::of(&frame, form) };
    rendered(&FormPage { frame, form, edited })
}

/// `POST /submit`: redirects to the new job or batch, or shows the form again with the error and the entered values.
pub(crate) async fn submit(State(api): State<Api>, request: Request) -> Response {
    let wants_json = request.headers().get(header::ACCEPT).is_some_and(|accept| accept == "application/json");
    let (mut form, error) = match form::read::<JobForm>(request).await {
        Err(error) => (JobForm::default(), error),
        Ok(form) if form.act == "generate" => {
            let example = Some(example_payload::payload());
            return show(&api, JobForm { example, key: String::new(), ..form }, None, None).await;
        }
        Ok(form) if form.act == "preview-part" => return rendered(&Preview::of(&form).await),
        Ok(form) if form.act == "preview" => return show(&api, form, None, None).await,
        Ok(form) if form.is_repeated() => match repeat::submit(&api, &form, wants_json).await {
            Ok(response) => return response,
            Err(error) => (form, error),
        },
        Ok(form) => match send(&api, &form).await {
            Ok(job) => return accepted(&api, job, wants_json).await,
            Err(error) => (form, error),
        },
    };
    let is_key_used = error.0.kind() == Some(ProblemKind::KeyReused);
    if wants_json {
        return (error.status(), Json(json!({"detail": error.0.detail, "is_key_used": is_key_used})))
            .into_response();
    }
    if is_key_used {
        form.key = String::new();
    }
    let old = fields_of(&api, &form.copy).await.ok();
    (error.status(), show(&api, form, old, Some(error.0.detail)).await).into_response()
}

async fn accepted(api: &Api, job: Job, wants_json: bool) -> Response {
    let warning = job.warning.as_deref().map(sentence);
    let others = Warnings::beside_placement(&job.warnings);
    if wants_json {
        let answer = json!({"id": job.id, "rev": job.rev, "warning": warning, "others": others.lines()});
        return (StatusCode::CREATED, Json(answer)).into_response();
    }
    match warning {
        Some(warning) => {
            rendered(&WarningPage { frame: Frame::load(api, "jobs").await, id: job.id, warning, others })
        }
        None => frame::accepted(api, &job, &format!("/jobs/{}", job.id)).await.into_response(),
    }
}

/// The part of the form that the pressed button stands for.
fn new_job(form: &JobForm) -> Result<JobForm, String> {
    let Some(example) = form.example.as_ref().filter(|_| form.act == "send") else { return Ok(form.clone()) };
    if example.trim().is_empty() {
        return Err("There is no payload to send: generate one first.".to_string());
    }
    Ok(JobForm { class: "python".to_string(), payload: example.clone(), ..JobForm::default() })
}

/// Submits the job. An error says what the user can do.
async fn send(api: &Api, form: &JobForm) -> Result<Job, PageError> {
    let (path, fields) = match form.copy.parse::<protocol::JobId>() {
        Ok(id) => {
            let old = fields_of(api, &form.copy).await?;
            (format!("/api/v1/jobs/{id}/resubmit?copy=1"), form.changes(&old))
        }
        Err(_) => ("/api/v1/jobs".to_string(), new_job(form).and_then(|form| form.fields())),
    };
    let fields = fields.map_err(|message| PageError::new(422, "", &message))?;
    api.post(&path, form::key(&form.key), &fields).await.map_err(|error| explained(error, "job"))
}

/// Words a refusal of the API for the form. `subject` is "job" or "batch".
fn explained(PageError(mut problem): PageError, subject: &str) -> PageError {
    problem.detail = match problem.kind() {
        Some(ProblemKind::KeyReused) => {
            let id = problem.id.as_deref().unwrap_or("another one");
            format!("This form was submitted before, as job {id}. Submit it again to create a new {subject}.")
        }
        Some(ProblemKind::OutcomeUnknown) => format!(
            "No answer came in time. The {subject} may have been accepted; submitting this form again will not create a duplicate."
        ),
        _ if problem.is_unknown_route() => {
            "The job was not accepted: the node runs an earlier version, which cannot edit jobs.".to_string()
        }
        _ if problem.detail.is_empty() => format!("The {subject} was not accepted ({}).", problem.status),
        _ => format!("The {subject} was not accepted: {}.", problem.detail),
    };
    PageError(problem)
}
