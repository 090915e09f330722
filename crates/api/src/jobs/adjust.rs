//! `POST /jobs/{id}/hold`, `/release` and `/priority`, and the same for all waiting jobs that match a filter; `/requeue`.

use std::time::Instant;

use api_types::Operation;
use axum::body::Body;
use futures_util::future::join_all;
use http_service::{Problem, ProblemKind};
use node::json::{self, JobDetail};
use node_services::problem;
use protocol::{Adjustment, JobId, JobState, Refusal, Request, adjustment, limits};
use storage::ListedJob;

use super::bulk::{self, JobSelection};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{body, response};
use crate::limits::{APPLY_PATIENCE, BULK_AT_ONCE, BULK_TIME, CONFIRM_PATIENCE};

/// The highest priority.
const FIRST_PRIORITY: u8 = 9;

/// Changes one job. Succeeds also if the job was so before.
pub(crate) async fn one(context: ApiContext, call: Call, body: Body) -> Reply {
    let id = call.id()?;
    let adjustment = read(&context, &call, body).await?;
    let refusal = match context.request(Request::Adjust { job: id, adjustment }).await {
        Ok(_) => None,
        Err(problem) if problem.kind == ProblemKind::NotFound => Some(problem),
        Err(problem) => return Err(problem),
    };
    // A confirmed state is at least as new as the leader's answer.
    let view = context.confirmed_view(APPLY_PATIENCE).await;
    let view = view.ok_or_else(|| problem::outcome_unknown(Some(id)))?;
    match (context.job(&view, id).await?, refusal) {
        (None, _) => Err(problem::unknown_job(&view.ledger, id)),
        (Some(job), None) => {
            let mut shown = json::job(&job, &view.ledger, JobDetail::Whole);
            if call.operation() == api_types::Operation::RequeueJob {
                shown.warnings.extend(lost_checkpoint(&job).map(Into::into));
            }
            Ok(response::json(&shown))
        }
        // The leader does not know jobs that are only in history.
        (Some(job), Some(_)) if job.state.is_terminal() => {
            Err(problem::refused(Refusal::Ended { job: id }, None))
        }
        (Some(_), Some(problem)) => Err(problem),
    }
}

/// Warns if a requeued job seems to write a checkpoint, into a folder that is deleted.
fn lost_checkpoint(job: &protocol::Job) -> Option<protocol::Warning> {
    let fields = &job.spec.extensions;
    let has_outputs = fields.outputs.iter().any(|name| name != file_store::listing::PYTHON_RESULT);
    let may_save = fields.kill_grace_ms.is_some() || fields.credential || has_outputs;
    if fields.workdir.is_some() || !may_save || job.attempts.is_empty() {
        return None;
    }
    let text = "the job begins again in a new folder, without the files that it has written; a checkpoint stays only with --workdir or --here";
    Some(protocol::WarningCode::RequeueLosesFiles.with(text))
}

/// Changes the jobs that match a filter, and answers with those that were not so before.
pub(crate) async fn all(context: ApiContext, call: Call, body: Body) -> Reply {
    let deadline = Instant::now() + BULK_TIME;
    let selection = JobSelection::read(&call, &JobState::WAITING)?;
    let adjustment = read(&context, &call, body).await?;
    let view = bulk::confirmed_view(&context, CONFIRM_PATIENCE).await?;
    // The ledger holds all jobs that have not ended, so history is not needed.
    let (jobs, mut next) = selection.jobs(&view, None, deadline).await?;
    drop(view);
    let begin = jobs.first().map(|newest| newest.job.order + 1);
    let differs =
        |ListedJob { job, .. }: &ListedJob| adjustment.suits(&job.spec) && !adjustment.is_met_by(&job.spec);
    // The oldest go first: they are the next to start, and released jobs start in their order.
    let ids: Vec<JobId> = jobs.into_iter().rev().filter(differs).map(|listed| listed.job.id).collect();
    let mut done = Vec::new();
    for (number, chunk) in ids.chunks(BULK_AT_ONCE).enumerate() {
        if number > 0 && Instant::now() >= deadline {
            // The next call selects the same jobs, and leaves out those that are done.
            next = begin;
            break;
        }
        for changed in join_all(chunk.iter().map(|id| if_it_waits(&context, *id, adjustment))).await {
            done.extend(changed.map_err(|problem| bulk::in_part(problem, done.len()))?);
        }
    }
    bulk::answer(&context, done.into_iter(), next).await
}

/// Changes one job. Returns `None` if it has started or ended since it was selected.
async fn if_it_waits(
    context: &ApiContext,
    id: JobId,
    adjustment: Adjustment,
) -> Result<Option<JobId>, Problem> {
    use ProblemKind::{Ended, NotFound, Running};
    match context.request(Request::Adjust { job: id, adjustment }).await {
        Ok(_) => Ok(Some(id)),
        Err(problem) if matches!(problem.kind, Running | Ended | NotFound) => Ok(None),
        Err(problem) => Err(problem),
    }
}

/// Reads the change that a call asks for. Refuses it while some node may run a program that does not know it.
async fn read(context: &ApiContext, call: &Call, body: Body) -> Result<Adjustment, Problem> {
    call.key()?;
    let adjustment = match call.operation() {
        Operation::HoldJob | Operation::HoldJobs => Adjustment::Hold,
        Operation::ReleaseJob | Operation::ReleaseJobs => Adjustment::Release,
        Operation::RequeueJob => return requeue(context, call).await.map_err(Problem::not_accepted),
        _ => Adjustment::Priority(priority(call, body).await?),
    };
    if context.allows(adjustment::LEVEL).await {
        return Ok(adjustment);
    }
    // Without a majority this node may not have heard of the level.
    bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
    let detail = "jobs can be held, released or given another priority only after all nodes are updated";
    Err(Problem::new(ProblemKind::Invalid, detail).not_accepted())
}

/// Names the attempt, so that a request that is delayed does not stop a later one.
async fn requeue(context: &ApiContext, call: &Call) -> Result<Adjustment, Problem> {
    let job = super::job::ended_as_far_as_known(context, call.id()?).await?;
    crate::http::owners::check_attempt(call, &job)?;
    if !context.allows(adjustment::REQUEUE_LEVEL).await {
        return Err(Problem::new(
            ProblemKind::Invalid,
            "jobs can be requeued only after all nodes are updated",
        ));
    }
    Ok(Adjustment::Requeue(job.attempts.len() as u32))
}

async fn priority(call: &Call, body: Body) -> Result<u8, Problem> {
    let bytes = body::read(call.headers(), body, "body", limits::JSON_BODY_BYTES).await?;
    let fields = if bytes.is_empty() { None } else { Some(body::json(&bytes)?) };
    let fields = fields.as_ref().and_then(|fields| fields.as_object()).filter(|fields| fields.len() == 1);
    let Some(priority) = fields.and_then(|fields| fields.get("priority")) else {
        return Err(Problem::invalid("body", "must have the priority alone, such as {\"priority\": 9}"));
    };
    let number = priority.as_u64().and_then(|number| u8::try_from(number).ok());
    number.filter(|number| *number <= FIRST_PRIORITY).ok_or_else(|| {
        let detail = format!("must be a whole number from 0 to {FIRST_PRIORITY}");
        Problem::field(ProblemKind::Invalid, "priority", detail, Some(FIRST_PRIORITY.into()))
    })
}
