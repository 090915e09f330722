//! `POST /jobs`: this node checks the job, and the leader decides. The answer is sent only after a majority has the job on disk.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use http_service::{Problem, ProblemKind};
use node::json::{self, JobDetail};
use node::{JobSnapshot, NodeView};
use protocol::submit::{self, FieldError};
use protocol::{Answer, Job, JobId, JobSpec, JobState, Refusal, Request, Revision, limits};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use system::clock::wall_ms;

use super::params::{self, QueryParams};
use super::{body, logs, parents, problem, response, webhooks};
use crate::context::{ApiContext, WaitResult};
use crate::feasibility;

/// A submission that was parsed and checked.
struct Submission {
    spec: JobSpec,
    fingerprint: [u8; 32],
}

/// What the answer to a submission contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyMode {
    /// Only that the job is accepted, and its location.
    Location,
    /// The job as it was accepted.
    Job,
    /// The job once it has ended, or its state after this time.
    End(Duration),
}

impl ReplyMode {
    /// Reads the mode from a request. Waiting for the end takes precedence over `Prefer: return=minimal`.
    pub(super) fn of(wait: Option<Duration>, headers: &HeaderMap) -> Self {
        match wait.or_else(|| params::prefer_wait(headers)).filter(|wait| *wait > Duration::ZERO) {
            Some(wait) => Self::End(wait),
            None if params::prefer_minimal(headers) => Self::Location,
            None => Self::Job,
        }
    }
}

pub(super) async fn submit(
    State(context): State<ApiContext>,
    request: HttpRequest,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let query = QueryParams::read(&parts.uri, &["class", "wait"]).map_err(Problem::not_accepted)?;
    let mode = ReplyMode::of(query.wait().map_err(Problem::not_accepted)?, &parts.headers);
    let key = params::idempotency_key(&parts.headers).map_err(Problem::not_accepted)?;
    let read = read(&parts.headers, &parts.uri, query.get("class"), key.is_some(), body).await;
    let Submission { spec, fingerprint } = read.map_err(Problem::not_accepted)?;
    webhooks::check(&context, std::iter::once((String::new(), &*spec.extensions.webhooks)))?;
    drop(query);
    let job = context.generate_id()?;
    logs::note_client(&context, &parts.headers, job);
    drop(parts);
    submit_as(&context, job, Arc::new(spec), key.map(|key| (key, fingerprint)), mode).await
}

/// Submits a job and answers in this `mode`. `key` has the idempotency key and the fingerprint of the request.
pub(super) async fn submit_job(
    context: &ApiContext,
    spec: Arc<JobSpec>,
    key: Option<(String, [u8; 32])>,
    mode: ReplyMode,
) -> Result<Response, Problem> {
    submit_as(context, context.generate_id()?, spec, key, mode).await
}

async fn submit_as(
    context: &ApiContext,
    job: JobId,
    spec: Arc<JobSpec>,
    key: Option<(String, [u8; 32])>,
    mode: ReplyMode,
) -> Result<Response, Problem> {
    let (key, fingerprint) = key.map_or((None, [0; 32]), |(key, fingerprint)| (Some(key), fingerprint));
    let request = Request::Submit { job, spec: Arc::clone(&spec), key, fingerprint };
    request_job(context, request, (job, spec), mode).await
}

/// Sends a request that makes this job, and answers in this `mode`.
pub(super) async fn request_job(
    context: &ApiContext,
    request: Request,
    (job, spec): (JobId, Arc<JobSpec>),
    mode: ReplyMode,
) -> Result<Response, Problem> {
    let (Answer::Accepted { job: id, replayed }, snapshot) =
        parents::submit(context, request, mode != ReplyMode::Location).await?
    else {
        return Err(problem::outcome_unknown(Some(job)));
    };
    let unknown = || problem::outcome_unknown(Some(id));
    if mode == ReplyMode::Location {
        let reply = || with_location(Response::new(Body::empty()), id, replayed);
        return if context.is_stopped() { Err(unknown()) } else { Ok(reply()) };
    }
    let mut snapshot = match snapshot {
        Some(snapshot) => snapshot,
        // Either the request is a repetition and its job is only in history, or this node has not applied the job yet. Boxed to
        // keep the future of a request small, because thousands of requests may run at once.
        None => Box::pin(context.applied_snapshot(id)).await.unwrap_or_else(|| from_submission(id, spec)),
    };
    if let ReplyMode::End(wait) = mode
        && !snapshot.job.state.is_terminal()
    {
        snapshot = Box::pin(ended_or_current(context, id, wait, snapshot)).await.ok_or_else(unknown)?;
    }
    if context.is_stopped() {
        return Err(unknown());
    }
    let warning = match snapshot.job.state {
        JobState::Queued => feasibility::of_one(context, &snapshot.job.spec).await,
        _ => None,
    };
    Ok(with_location(
        response::json(&json::job_snapshot(&snapshot).with_warning(warning)),
        snapshot.job.id,
        replayed,
    ))
}

/// Waits until the job has ended. After `wait`, returns its current state. Returns `None` if the node was stopped.
async fn ended_or_current(
    context: &ApiContext,
    id: JobId,
    wait: Duration,
    snapshot: JobSnapshot,
) -> Option<JobSnapshot> {
    match context.wait_for_end(id, wait).await {
        WaitResult::Ended(ended) => Some(ended),
        WaitResult::TimeOver => Some(context.snapshot(id).await.unwrap_or(snapshot)),
        WaitResult::Stopped => None,
    }
}

/// Sets the status 201, or 200 for a repeated request, and the job's location.
fn with_location(mut response: Response, job: JobId, replayed: bool) -> Response {
    *response.status_mut() = if replayed { StatusCode::OK } else { StatusCode::CREATED };
    let headers = response.headers_mut();
    if let Ok(location) = HeaderValue::try_from(format!("/api/v1/jobs/{job}")) {
        headers.insert(header::LOCATION, location);
    }
    if replayed {
        headers.insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    response
}

/// Builds the job from its submission, for a node that has not applied it in time.
fn from_submission(id: JobId, spec: Arc<JobSpec>) -> JobSnapshot {
    let now_ms = wall_ms();
    let (state, start_ms) = (spec.extensions.first_state(now_ms), spec.extensions.start_wall_ms(now_ms));
    let job = Job {
        id,
        spec,
        order: 0,
        state,
        reason: None,
        not_before_ms: None,
        not_before_wall_ms: start_ms,
        submitted_wall_ms: now_ms,
        started_wall_ms: None,
        finished_wall_ms: None,
        attempts: Vec::new(),
        failures: 0,
        lost: 0,
        result: None,
        ending: None,
        rev: Revision::default(),
    };
    JobSnapshot { job: Arc::new(job), members: Arc::default() }
}

async fn read(
    headers: &HeaderMap,
    uri: &Uri,
    class: Option<&str>,
    // Without a key the fingerprint is not needed.
    has_key: bool,
    body: Body,
) -> Result<Submission, Problem> {
    let query = uri.query().unwrap_or("");

    match &*body::media_type(headers) {
        "application/json" => {
            let bytes = body::read(headers, body, "body", limits::JSON_BODY_BYTES).await?;
            if class.is_some() {
                let detail = "is only for a body that is the payload itself, not for application/json";
                return Err(Problem::field(ProblemKind::Invalid, "class", detail, None));
            }
            let mut value = body::json(&bytes)?;
            let Value::Object(fields) = &value else {
                return Err(Problem::field(ProblemKind::Invalid, "body", "must be a JSON object", None));
            };
            let spec = submit::parse(fields, wall_ms()).map_err(problem::submission)?;
            submit::remove_client_fields(&mut value);
            let fingerprint = if has_key { submit::fingerprint(query, &value) } else { [0; 32] };
            Ok(Submission { spec, fingerprint })
        }
        "application/x-ndjson" => {
            let detail = "application/x-ndjson is for batches; one job is application/json";
            Err(Problem::field(ProblemKind::Invalid, "Content-Type", detail, None))
        }
        _ => {
            let Some(class) = class else { return Err(missing_class()) };
            let payload = body::read(headers, body, "payload", limits::PAYLOAD_BYTES).await?;
            let hash = |payload: &[u8]| json!(<[u8; 32]>::from(Sha256::digest(payload)));
            let fingerprint = if has_key { submit::fingerprint(query, &hash(&payload)) } else { [0; 32] };
            let spec = submit::raw(class, body::compact(payload)).map_err(problem::submission)?;
            Ok(Submission { spec, fingerprint })
        }
    }
}

fn missing_class() -> Problem {
    let detail = "is required in the query (?class=echo) unless the body is application/json";
    Problem::fields(
        ProblemKind::Invalid,
        vec![FieldError { field: "class".to_string(), detail: detail.to_string(), limit: None }],
    )
}

/// `POST /jobs/{id}/cancel`. Succeeds also if the job was cancelled before.
pub(super) async fn cancel(
    State(context): State<ApiContext>,
    axum::extract::Path(id): axum::extract::Path<String>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let id = params::job_id(&id)?;
    params::idempotency_key(&headers)?;
    let reply =
        |(view, job): (NodeView, Arc<Job>)| response::json(&json::job(&job, &view.ledger, JobDetail::Whole));
    match context.request(Request::Cancel { job: id }).await {
        Ok(_) => {
            let found = context.applied(id, |job| job.state.is_terminal()).await;
            found.map(reply).ok_or_else(|| problem::outcome_unknown(Some(id)))
        }
        // A job that was cancelled before counts as success. The leader does not know jobs that are only in history.
        Err(problem) if matches!(problem.kind, ProblemKind::Ended | ProblemKind::NotFound) => {
            match context.applied(id, |job| job.state.is_terminal()).await {
                Some(found) if found.1.state == JobState::Cancelled => Ok(reply(found)),
                Some(_) => Err(problem::refused(Refusal::Ended { job: id }, Some(id))),
                None if problem.kind == ProblemKind::NotFound => {
                    Err(problem::unknown_job(&context.view().await?.ledger, id))
                }
                None => Err(problem),
            }
        }
        Err(problem) => Err(problem),
    }
}
