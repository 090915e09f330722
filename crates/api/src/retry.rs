//! `POST /jobs/{id}/retry`: submits a failed or cancelled job again, as a new job that names the old one.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderMap;
use http_service::{Problem, ProblemKind};
use protocol::submit::{ClientFields, fingerprint};
use protocol::{CacheRule, Job, JobExtensions, JobSpec, JobState, StartTime, limits};
use serde_json::{Value, json};

use super::submit::{self, ReplyMode};
use super::{body, job, problem};
use crate::call::Call;
use crate::context::ApiContext;
use crate::response::Reply;

/// States of jobs that can be retried: all that ended without success.
pub(super) const STATES: [JobState; 2] = [JobState::Failed, JobState::Cancelled];

pub(super) async fn one(context: ApiContext, call: Call, body: Body) -> Reply {
    let id = call.id()?;
    let mode = ReplyMode::of(&call)?;
    let key = call.key()?;
    let fields = client_fields(call.headers(), body).await?;
    let job = job::ended_as_far_as_known(&context, id).await?;
    if !STATES.contains(&job.state) {
        let detail = format!(
            "only a job that failed or was cancelled can be retried; this one is {}",
            job.state.name()
        );
        return Err(Problem::new(ProblemKind::Ended, detail).about(Some(id)).not_accepted());
    }
    let hash = fingerprint("retry", &json!(id.to_string()));
    let spec = Arc::new(retry_spec(&job, &fields));
    submit::submit_job(&context, context.generate_id()?, spec, key.map(|key| (key, hash)), mode).await
}

/// Reads what a retry changes: who asks for it, and from which environment. Bodies of other types than JSON are ignored, because
/// clients may send one although none is needed.
pub(super) async fn client_fields(headers: &HeaderMap, body: Body) -> Result<ClientFields, Problem> {
    if body::media_type(headers) != "application/json" {
        return Ok(ClientFields::default());
    }
    let bytes = body::read(headers, body, "body", limits::JSON_BODY_BYTES).await?;
    if bytes.is_empty() {
        return Ok(ClientFields::default());
    }
    match body::json(&bytes)? {
        Value::Null => Ok(ClientFields::default()),
        Value::Object(fields) => ClientFields::parse(&fields).map_err(problem::submission),
        _ => Err(Problem::invalid("body", "must be a JSON object")),
    }
}

/// Copies a job's specification for its retry, with a reference to the old job. The retry starts at once and waits for no other
/// job: the user has seen how those ended. It expires after the
/// same duration, but not at a time that may have passed.
pub(super) fn retry_spec(job: &Job, fields: &ClientFields) -> JobSpec {
    let spec = &*job.spec;
    let expires = spec.extensions.expires.filter(|expires| matches!(expires, StartTime::After(_)));
    // Whoever retries a job wants it to run. Its result can answer later ones.
    let cache = spec.extensions.cache.as_ref();
    let cache = cache.map(|rule| Box::new(CacheRule { key: rule.key, max_age_ms: 0, answer: None }));
    let mut extensions = JobExtensions {
        retry_of: Some(job.id),
        start: None,
        expires,
        after: Vec::new(),
        cache,
        ..spec.extensions.clone()
    };
    fields.replace_in(&mut extensions);
    JobSpec { extensions, ..spec.clone() }
}
