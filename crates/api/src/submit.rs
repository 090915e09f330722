//! `POST /jobs`: this node checks the job, and the leader decides. The answer is sent only after a majority has the job on disk.

pub(crate) mod batch;
pub(crate) mod pipeline;
pub(crate) mod run;
pub(crate) mod webhooks;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http_service::{Problem, ProblemKind};
use node::json::{self, JobDetail};
use node::{JobSnapshot, NodeView};
use node_services::admission::{self, Admitted, feasibility};
use node_services::problem;
use protocol::submit::{self};
use protocol::{Answer, FailureReason, Job, JobId, JobSpec, JobState, Refusal, Request, Revision, limits};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use system::clock::wall_ms;

use super::logs;
use crate::context::ApiContext;
use crate::http::call::{Call, prefer_minimal};
use crate::http::response::Reply;
use crate::http::{body, owners, response};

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
    pub(super) fn of(call: &Call) -> Result<Self, Problem> {
        Ok(match call.wait()?.filter(|wait| *wait > Duration::ZERO) {
            Some(wait) => Self::End(wait),
            None if prefer_minimal(call.headers()) => Self::Location,
            None => Self::Job,
        })
    }
}

pub(super) async fn submit(context: ApiContext, call: Call, body: Body) -> Reply {
    let mode = ReplyMode::of(&call).map_err(Problem::not_accepted)?;
    let key = call.key().map_err(Problem::not_accepted)?;
    let read = read(&call, key.is_some(), body).await;
    let Submission { spec, fingerprint } = read.map_err(Problem::not_accepted)?;
    webhooks::check(&context, std::iter::once((String::new(), &*spec.extensions.webhooks)))?;
    let job = context.generate_id()?;
    logs::note_client(&context, call.headers(), job);
    drop(call);
    submit_job(&context, job, Arc::new(spec), key.map(|key| (key, fingerprint)), mode).await
}

/// Submits a job and answers in this `mode`. `key` has the idempotency key and the fingerprint of the request.
async fn submit_job(
    context: &ApiContext,
    job: JobId,
    spec: Arc<JobSpec>,
    key: Option<(String, [u8; 32])>,
    mode: ReplyMode,
) -> Reply {
    let (key, fingerprint) = key.map_or((None, [0; 32]), |(key, fingerprint)| (Some(key), fingerprint));
    let request = Request::Submit { job, spec: Arc::clone(&spec), key, fingerprint };
    reply(context, accept(context, request, job, mode).await?, spec, mode).await
}

/// A job that the leader has accepted.
pub(super) struct AcceptedJob {
    pub(super) id: JobId,
    replayed: bool,
    snapshot: Option<JobSnapshot>,
    /// Jobs that run again after this one: the old id and the new one.
    pub(super) dependents: Vec<(JobId, JobId)>,
    /// Those of the request, which need not be stored with the job.
    pub(super) warnings: Vec<api_types::Warning>,
}

/// Sends a request that makes this job.
pub(super) async fn accept(
    context: &ApiContext,
    request: Request,
    job: JobId,
    mode: ReplyMode,
) -> Result<AcceptedJob, Problem> {
    let Admitted { answer, snapshot, warnings } =
        admission::submit(context, request, mode != ReplyMode::Location).await?;
    let Answer::Accepted { job: id, replayed } = answer else {
        return Err(problem::outcome_unknown(Some(job)));
    };
    Ok(AcceptedJob {
        id,
        replayed,
        snapshot,
        dependents: Vec::new(),
        warnings: if replayed { Vec::new() } else { warnings.all },
    })
}

/// Answers with an accepted job in this `mode`.
pub(super) async fn reply(
    context: &ApiContext,
    accepted: AcceptedJob,
    spec: Arc<JobSpec>,
    mode: ReplyMode,
) -> Reply {
    let AcceptedJob { id, replayed, snapshot, dependents, warnings } = accepted;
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
        let newest = async {
            match context.wait_for_end(id, wait).await {
                None if !context.is_stopped() => context.snapshot(id).await,
                ended => ended,
            }
        };
        snapshot = Box::pin(newest).await.unwrap_or(snapshot);
    }
    if context.is_stopped() {
        return Err(unknown());
    }
    // With `if_unsatisfiable`, the job may have failed already, and its failure does not say what the nodes lack.
    let has_no_node =
        snapshot.job.state == JobState::Queued || snapshot.job.reason == Some(FailureReason::Unsatisfiable);
    let warning = if has_no_node { feasibility::of_one(context, &snapshot.job.spec).await } else { None };
    let number = context.node.handle.numbering.of(&snapshot.job);
    let dependents = dependents.iter().map(|(old, new)| (old.to_string(), new.to_string())).collect();
    let mut shown = api_types::Job { dependents, ..json::job_snapshot(&snapshot, number) };
    for of_request in warnings {
        if shown.warnings.iter().all(|stored| stored.code != of_request.code) {
            shown.warnings.push(of_request);
        }
    }
    shown.warning = warning.as_ref().map(|warning| warning.text.clone());
    shown.warnings.extend(warning);
    Ok(with_location(response::json(&shown), snapshot.job.id, replayed))
}

/// Sets the status 201, or 200 for a repeated request, and the job's location.
fn with_location(response: Response, job: JobId, replayed: bool) -> Response {
    response::created(response::located(response, format!("/api/v1/jobs/{job}")), replayed)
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
    call: &Call,
    // Without a key the fingerprint is not needed.
    has_key: bool,
    body: Body,
) -> Result<Submission, Problem> {
    let (headers, class, query) = (call.headers(), call.get("class"), call.head.uri.query().unwrap_or(""));
    match &*body::media_type(headers) {
        "application/json" => {
            let bytes = body::read(headers, body, "body", limits::JSON_BODY_BYTES).await?;
            if class.is_some() {
                let detail = "is only for a body that is the payload itself, not for application/json";
                return Err(Problem::invalid("class", detail));
            }
            let mut value = body::json(&bytes)?;
            owners::sign(call.caller(), &mut value)?;
            let Value::Object(fields) = &value else {
                return Err(Problem::invalid("body", "must be a JSON object"));
            };
            let spec = submit::parse(fields, wall_ms()).map_err(problem::submission)?;
            submit::remove_client_fields(&mut value);
            let fingerprint = if has_key { submit::fingerprint(query, &value) } else { [0; 32] };
            Ok(Submission { spec, fingerprint })
        }
        "application/x-ndjson" => {
            let detail = "application/x-ndjson is for batches; one job is application/json";
            Err(Problem::invalid("Content-Type", detail))
        }
        _ => {
            let missing = "is required in the query (?class=echo) unless the body is application/json";
            let class = class.ok_or_else(|| Problem::invalid("class", missing))?;
            let payload = body::read(headers, body, "payload", limits::PAYLOAD_BYTES).await?;
            let hash = |payload: &[u8]| json!(<[u8; 32]>::from(Sha256::digest(payload)));
            let fingerprint = if has_key { submit::fingerprint(query, &hash(&payload)) } else { [0; 32] };
            let mut spec = submit::raw(class, body::compact(payload)).map_err(problem::submission)?;
            spec.submitter.push_str(call.caller().name().unwrap_or_default());
            Ok(Submission { spec, fingerprint })
        }
    }
}

/// `POST /jobs/{id}/cancel`. Succeeds also if the job was cancelled before.
pub(super) async fn cancel(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    call.key()?;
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
