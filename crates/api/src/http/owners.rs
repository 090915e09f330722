//! Whose job is whose. A job belongs to its `submitter`, and a batch or schedule to that of its jobs. A token with a name gives that
//! name to what it submits, and only the role `admin` acts for others.

use api_types::{Identity, Operation};
use axum::extract::Request;
use axum::http::Method;
use http_service::{Caller, Problem, ProblemKind, Role};
use node_services::problem;
use protocol::JobId;
use protocol::level::CLIENT_FIELDS_LEVEL;
use serde_json::{Map, Value};

use crate::batches;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::forwarding::Need;
use crate::http::response::{self, Reply};
use crate::jobs::job;
use crate::limits::APPLY_PATIENCE;

/// `GET /self`.
pub(crate) async fn identity(call: Call) -> Reply {
    let caller = call.caller();
    Ok(response::json(&Identity { name: caller.name().map(String::from), role: caller.role().word().into() }))
}

/// Whether the caller may see the values of variables and the Python modules in the jobs of this owner.
pub(crate) fn sees_private(caller: &Caller, owner: &str) -> bool {
    caller.only_submitter().is_none_or(|name| name == owner)
}

/// Hides what the caller may not see in the fields of a job.
pub(crate) fn hide_from(caller: &Caller, job: &mut Map<String, Value>) {
    let owner = job.get("submitter").and_then(Value::as_str).unwrap_or_default();
    if !sees_private(caller, owner) {
        protocol::submit::modules::hide(job);
        protocol::submit::hide_variables(job);
    }
}

/// Gives a submitted job the caller's name, unless it names a submitter that the caller may act for. This happens before the job is
/// parsed, because the key of its cached result depends on the submitter.
pub(crate) fn sign(caller: &Caller, job: &mut Value) -> Result<(), Problem> {
    if let Some(Value::String(given)) = job.get_mut("submitter") {
        caller.normalize_submitter(given);
    }
    let (Some(name), Value::Object(fields)) = (caller.name(), job) else { return Ok(()) };
    match fields.entry("submitter").or_insert(Value::Null) {
        Value::String(given) if !given.is_empty() => return caller.check_owner("the submitter is", given),
        empty @ (Value::Null | Value::String(_)) => *empty = name.into(),
        // The parser refuses it.
        _ => {}
    }
    Ok(())
}

/// What a request of the role `own` needs that others get answered without a ledger, and so without a look at the owner.
pub(crate) fn need_of_own(operation: Operation, request: &Request) -> Result<Need, Problem> {
    match operation {
        Operation::GetOutput | Operation::GetStreams | Operation::GetCurves => {
            Err(Caller::of(request.extensions()).refusal("a request between nodes", Role::Read))
        }
        // An upload asks with HEAD how much has arrived.
        Operation::GetStoredFile if request.method() != Method::HEAD => Ok(Need::Ledger),
        _ => Ok(Need::Nothing),
    }
}

/// For the role `own`: refuses stored files and schedules of others, and completes the name of a schedule.
pub(crate) async fn check_scope(context: &ApiContext, call: &mut Call) -> Result<(), Problem> {
    use Operation::*;
    match call.operation() {
        GetStoredFile => {
            let refusal = || {
                call.caller().refusal("reading a file that is not a result of the job in ?job=", Role::Read)
            };
            let id = crate::http::call::job_id(call.get("job").ok_or_else(refusal)?)?;
            let job = job::find(context, id, false).await?.job;
            let mut files = job.result.iter().flat_map(|result| &result.stored_files);
            files.any(|file| call.name().parse().ok() == Some(file.sum)).then_some(()).ok_or_else(refusal)
        }
        GetSchedule | RemoveSchedule | RunSchedule | PauseSchedule | ResumeSchedule | PutSchedule => {
            let ledger = context.newest_view(APPLY_PATIENCE).await?.ledger;
            let is_seen = |name: &str| ledger.schedule(name).map(|schedule| context.sees_schedule(schedule));
            // A schedule lacks the prefix if it was made with another role.
            if is_seen(call.name()) != Some(true) {
                call.set_name(context.prefixed(call.name()));
            }
            match is_seen(call.name()) {
                Some(true) => Ok(()),
                None if call.operation() == PutSchedule => Ok(()),
                _ => Err(crate::schedules::unknown(context, &ledger, call.name())),
            }
        }
        _ => Ok(()),
    }
}

/// Refuses a change of a job, batch or schedule of somebody else. For callers that may change only their own.
pub(crate) async fn check(context: &ApiContext, call: &Call) -> Result<(), Problem> {
    use Operation::*;
    let caller = call.caller();
    if call.head.method.is_safe() || call.operation() == WaitForJobs {
        return Ok(());
    }
    // A node of 0.2.0 knows neither owners nor these tokens.
    if !context.allows(CLIENT_FIELDS_LEVEL).await {
        context
            .majority_view(APPLY_PATIENCE, "no majority can be reached; repeating is safe")
            .await
            .map_err(Problem::not_accepted)?;
        let detail = "the role submit works only after all nodes are updated";
        return Err(Problem::new(ProblemKind::Starting, detail).not_accepted());
    }
    match call.operation() {
        CancelJob | RetryJob | ResubmitJob | HoldJob | ReleaseJob | SetPriority | RequeueJob | UpdateJob => {
            let found = job::named(context, call).await.map_err(Problem::not_accepted)?;
            caller.check_owner("the job belongs to", &found.job.spec.submitter)
        }
        CancelBatch | RetryBatch | ResubmitBatch => {
            check_batch(context, caller, call.id()?).await.map_err(Problem::not_accepted)
        }
        RemoveSchedule | RunSchedule | PauseSchedule | ResumeSchedule | PutSchedule => {
            let view = context
                .majority_view(APPLY_PATIENCE, "no majority confirms whose schedule it is; repeating is safe")
                .await;
            let owner = view
                .map_err(Problem::not_accepted)?
                .ledger
                .schedule(call.name())
                .map(|schedule| schedule.spec.job.submitter.clone());
            owner.map_or(Ok(()), |owner| caller.check_owner("the schedule belongs to", &owner))
        }
        _ => Ok(()),
    }
}

/// Refuses the token of an attempt that is not the current one of its job.
pub(crate) fn check_attempt(call: &Call, job: &protocol::Job) -> Result<(), Problem> {
    match call.head.extensions.get::<protocol::AttemptRef>() {
        Some(own) if job.current().is_none_or(|current| current.number != own.attempt) => {
            Err(Problem::new(ProblemKind::Unauthorized, "the attempt that this token belongs to has ended")
                .not_accepted())
        }
        _ => Ok(()),
    }
}

/// An admin can submit a batch whose jobs have different submitters, so all are checked that may be open.
async fn check_batch(context: &ApiContext, caller: &Caller, id: JobId) -> Result<(), Problem> {
    let (view, record) = batches::find(context, id).await?;
    let (first, jobs) = record.jobs;
    let oldest = context.job(&view, first).await?.ok_or_else(|| problem::unknown_job(&view.ledger, first));
    let mut specs = first
        .following(jobs as usize)
        .chain(record.retried.values().copied())
        .filter_map(|id| view.ledger.spec(id))
        .peekable();
    if specs.peek().is_none() {
        return caller.check_owner("the batch belongs to", &oldest?.spec.submitter);
    }
    specs.try_for_each(|spec| caller.check_owner("the batch has a job of", &spec.submitter))
}
