//! `POST /jobs/{id}/retry`: submits a failed or cancelled job again, as a new job that names the old one. `/resubmit` does so with
//! changes, and the jobs that failed because of the old one follow.
//!
//! Changes have routes of their own, because nodes of earlier versions ignore the body of `/retry`.

mod forced;
mod stale_dependents;

use std::sync::Arc;

use api_types::Operation;
use axum::body::Body;
use http_service::{Caller, Problem, ProblemKind};
use node_services::problem;
use node_services::retry::wait_for_late_results;
use protocol::submit::{CLIENT_FIELDS, ClientFields, JobChanges, fingerprint};
use protocol::{
    CacheRule, FailureReason, Job, JobExtensions, JobSpec, JobState, Parent, Request, StartTime, Warning,
    WarningCode, failed_nodes, limits,
};
use serde_json::{Map, Value, json};
use system::clock::wall_ms;

use super::bulk::CallMark;
use super::unmet_parents::{self, RetryParents};
use super::{dependents, job};
use crate::context::ApiContext;
use crate::http::body;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::submit::{self, ReplyMode};

/// What becomes of jobs that have failed because of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dependents {
    /// They follow the jobs that run again, whether they are selected or not.
    Follow,
    /// Those that are selected wait for the new runs of their parents.
    Wait,
    /// Those that are selected start at once.
    StartAtOnce,
}

/// How a call runs jobs again.
pub(crate) struct RetryOptions {
    /// Who asks for it, and from which environment.
    client: ClientFields,
    changes: JobChanges,
    /// The changes as text, which tells requests with the same idempotency key apart. Empty without changes.
    pub(crate) text: String,
    pub(crate) dependents: Dependents,
    pub(crate) caller: Caller,
    numbering: node::handle::CurrentNumbering,
    /// The level of the cluster.
    level: u16,
}

pub(crate) async fn one(context: ApiContext, call: Call, body: Body) -> Reply {
    let id = call.id()?;
    let mode = ReplyMode::of(&call)?;
    let key = call.key()?;
    let options = RetryOptions::read(&context, &call, body).await?;
    let mut job = job::ended_as_far_as_known(&context, id).await?;
    if job.state == JobState::Cancelled {
        let view =
            Box::pin(wait_for_late_results(&context, context.view().await?, &[id])).await?.or_refuse()?;
        job = context.job(&view, id).await?.unwrap_or(job);
    }
    let is_forced = call.flag("force")?;
    if is_forced && job.state == JobState::Succeeded {
        return Box::pin(forced::retry(&context, &call, &job, &options, mode)).await;
    }
    let is_retry = JobState::UNSUCCESSFUL.contains(&job.state);
    if !is_retry && !call.flag("copy")? {
        let advice = if job.state == JobState::Succeeded { "; --force runs it again" } else { "" };
        let detail = format!(
            "only a job that failed or was cancelled can be retried; this one is {}{advice}",
            job.state.name()
        );
        return Err(Problem::new(ProblemKind::Ended, detail).about(Some(id)).not_accepted());
    }
    let mut spec = options.changed(&job)?;
    if options.dependents != Dependents::StartAtOnce && job.reason == Some(FailureReason::Dependency) {
        // A parent may have been retried through another node.
        let view = super::bulk::confirmed_view(&context, crate::limits::APPLY_PATIENCE).await?;
        let parents: Vec<_> = unmet_parents::ids(&job.spec).collect();
        let plan = Box::pin(unmet_parents::plan(&context, &view, &parents)).await?;
        Box::pin(RetryParents::of(&context, &view, &plan, &job, |_| false)).await?.add_to(&mut spec);
    }
    if is_forced && is_retry {
        Box::pin(forced::of_unsuccessful(&context, &job, key.as_deref(), &mut spec)).await?;
    }
    if !is_retry {
        // A copy takes the place of no job.
        (spec.extensions.retry_of, spec.extensions.batch) = (None, None);
        spec.extensions.warnings.retain(|warning| warning.code != WarningCode::UnusedParameter.name());
    }
    let (new, spec, text) = (context.generate_id()?, Arc::new(spec), format!("{id}{}", options.text));
    let mark = CallMark::new(&key.clone().unwrap_or_else(|| new.to_string()), &text);
    let fingerprint = if key.is_some() { fingerprint("retry", &json!(text)) } else { [0; 32] };
    let request = Request::Submit { job: new, spec: Arc::clone(&spec), key, fingerprint };
    let mut accepted = submit::accept(&context, request, new, mode).await?;
    if is_retry && options.dependents == Dependents::Follow {
        let followed =
            Box::pin(dependents::follow(&context, &[(id, accepted.id)], (mark, &options), &|_| true)).await;
        let done = format!("job {} is accepted; repeat the call with the same Idempotency-Key", accepted.id);
        accepted.dependents = followed.map_err(|problem| problem.in_part(&done))?;
    }
    submit::reply(&context, accepted, spec, mode).await
}

impl RetryOptions {
    /// Reads the query and the body of a call of `/retry` or `/resubmit`.
    pub(crate) async fn read(context: &ApiContext, call: &Call, body: Body) -> Result<Self, Problem> {
        use Operation::{ResubmitBatch, ResubmitJob, ResubmitJobs};
        let has_changes = matches!(call.operation(), ResubmitJob | ResubmitJobs | ResubmitBatch);
        let dependents = match call.get("dependents") {
            Some(_) if !call.flag("dependents")? => Dependents::StartAtOnce,
            _ if has_changes => Dependents::Follow,
            _ => Dependents::Wait,
        };
        let fields = fields(call, body, has_changes).await.map_err(Problem::not_accepted)?;
        let is_change = |(name, _): &(String, Value)| has_changes && !CLIENT_FIELDS.contains(&name.as_str());
        let (changes, client): (Map<_, _>, Map<_, _>) = fields.into_iter().partition(is_change);
        let mut asked = json!(changes);
        protocol::submit::remove_client_fields(&mut asked);
        let text = if changes.is_empty() { String::new() } else { asked.to_string() };
        let invalid = |errors| problem::submission(errors).not_accepted();
        let client = ClientFields::parse(&client).map_err(invalid)?;
        let changes = JobChanges::parse(changes, wall_ms()).map_err(invalid)?;
        let numbering = context.node.handle.numbering.clone();
        let level = context.view().await.map_or(0, |view| view.ledger.level());
        Ok(Self { client, changes, text, dependents, caller: call.caller().clone(), numbering, level })
    }

    /// The new job for one that the call names.
    pub(crate) fn changed(&self, job: &Job) -> Result<JobSpec, Problem> {
        self.with(&self.changes, job)
    }

    /// The new job for one that only follows others: the changes are not meant for it. But the steps of a pipeline take their inputs
    /// from one folder, so a fixed file is fixed for all.
    pub(crate) fn following(&self, job: &Job) -> Result<JobSpec, Problem> {
        let changes = job.spec.extensions.step.as_ref().map(|_| self.changes.of_inputs(&job.spec));
        self.with(&changes.unwrap_or_default(), job)
    }

    fn with(&self, changes: &JobChanges, job: &Job) -> Result<JobSpec, Problem> {
        if job.spec.extensions.interactive {
            let detail = "an interactive job cannot be retried or copied; start a new shell";
            return Err(Problem::new(ProblemKind::Invalid, detail).about(Some(job.id)).not_accepted());
        }
        let mut spec = self.copy_with(changes, job)?;
        let avoids_nodes = self.level >= failed_nodes::LEVEL && JobState::UNSUCCESSFUL.contains(&job.state);
        spec.extensions.failed_on = if avoids_nodes { job.failed_nodes_for_retry() } else { Vec::new() };
        chunk::keep_unfinished(job, &mut spec).map_err(|error| {
            Problem::invalid(&error.field, &error.detail).about(Some(job.id)).not_accepted()
        })?;
        Ok(spec)
    }

    fn copy_with(&self, changes: &JobChanges, job: &Job) -> Result<JobSpec, Problem> {
        let mut spec = retry_spec(job, &self.client);
        spec.extensions.original_number = spec.extensions.original_number.or(self.numbering.of(job));
        if changes.is_empty() {
            return Ok(spec);
        }
        let mut filled = each::FilledChanges::of(changes.fields(), &job.spec);
        let changed = if filled.fields.is_empty() {
            changes.apply(&spec, wall_ms())
        } else {
            changes.with_fields(std::mem::take(&mut filled.fields)).apply(&spec, wall_ms())
        };
        let mut changed =
            changed.map_err(|errors| problem::submission(errors).about(Some(job.id)).not_accepted())?;
        changed.extensions.warnings.extend(mixed_results(&spec, &changed));
        changed.extensions.warnings.extend(filled.warning(&spec, &changed));
        self.caller.check_owner("the new job would belong to", &changed.submitter).map(|()| changed)
    }
}

/// Warns if a job of a batch gets other code or inputs than the others had. For a pipeline, the command line names the steps.
fn mixed_results(old: &JobSpec, new: &JobSpec) -> Option<Warning> {
    let (before, now) = (&old.extensions, &new.extensions);
    let has_same_programs = before.image == now.image && before.packages == now.packages;
    let is_same = old.payload == new.payload && before.files == now.files && has_same_programs;
    let sums = |job: &JobExtensions| {
        job.stored_files.iter().filter(|file| file.is_in_folder()).map(|file| file.sum).collect::<Vec<_>>()
    };
    if before.batch.is_none() || before.step.is_some() || (is_same && sums(before) == sums(now)) {
        return None;
    }
    let text = "the jobs of the batch that have succeeded keep their results from before this change; submitting the batch again makes all anew";
    Some(WarningCode::MixedResults.with(text))
}

/// Reads the body. Without `has_changes`, other types than JSON are ignored, because clients may send a body although none is needed.
async fn fields(call: &Call, body: Body, has_changes: bool) -> Result<Map<String, Value>, Problem> {
    if !has_changes && body::media_type(call.headers()) != "application/json" {
        return Ok(Map::new());
    }
    let bytes = body::read(call.headers(), body, "body", limits::JSON_BODY_BYTES).await?;
    if bytes.is_empty() {
        return Ok(Map::new());
    }
    match body::json(&bytes)? {
        Value::Null => Ok(Map::new()),
        Value::Object(fields) => Ok(fields),
        _ => Err(Problem::invalid("body", "must be a JSON object")),
    }
}

/// Copies a job's specification for its retry, with a reference to the old job. The retry waits only for the jobs whose files it gets,
/// and for a time of day that is still to come. It expires after the same duration, but not at a time that may have passed.
fn retry_spec(job: &Job, fields: &ClientFields) -> JobSpec {
    let spec = &*job.spec;
    let expires = spec.extensions.expires.filter(|expires| matches!(expires, StartTime::After(_)));
    // Whoever retries a job wants it to run. Its result can answer later ones.
    // One that has not got its inputs has not been compared with earlier ones yet.
    let is_unresolved = spec.extensions.needs_resolution()
        && spec.extensions.answer_rule().is_some()
        && job.attempts.is_empty()
        && job.result.is_none();
    let cache = spec.extensions.cache.as_ref().map(|rule| {
        Box::new(CacheRule {
            key: rule.key,
            max_age_ms: if is_unresolved { rule.max_age_ms } else { 0 },
            answer: None,
        })
    });
    // A batch may have been retried since.
    let source =
        |parent: &Parent| Parent { ended: parent.ended.filter(|end| parent.on.accepts(*end)), ..*parent };
    let mut extensions = JobExtensions {
        retry_of: Some(job.id),
        start: spec
            .extensions
            .start
            .filter(|start| matches!(start, StartTime::At(at_ms) if *at_ms > wall_ms())),
        warnings: Vec::new(),
        expires,
        after: spec.extensions.source_parents().iter().map(source).collect(),
        cache,
        held: false,
        updated: false,
        forced: None,
        ..spec.extensions.clone()
    };
    extensions.clear_resolution();
    node_services::retry::forget_packages(&mut extensions);
    fields.replace_in(&mut extensions);
    JobSpec { extensions, ..spec.clone() }
}
