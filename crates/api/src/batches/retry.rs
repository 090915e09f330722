//! `POST /batches/{id}/retry`: submits again what did not succeed, as the next round of the batch. This node reads the old jobs,
//! also from history, and the leader decides. `/resubmit` does the same with changes.

mod failed_dependents;

use std::sync::Arc;

use api_types::AcceptedBatch;
use axum::body::Body;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::retry::{self, Lineage, PlanOptions, Selection, is_unmet};
use node_services::{admission, problem};
use protocol::level::FINAL_AGAIN_LEVEL;
use protocol::pipeline::RUN_IDS;
use protocol::submit::fingerprint;
use protocol::{
    Answer, Batch, BatchRecord, BatchRound, FailureReason, JobId, JobSpec, JobState, Parent, Refusal,
    Request, RoundStart,
};
use serde_json::json;

use super::{check_level, known};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;
use crate::jobs::retry::RetryOptions;
use crate::jobs::unmet_parents;
use crate::limits::{BATCH_READS, CONFIRM_PATIENCE};
use crate::submit::batch::reply;

pub(crate) async fn retry(context: ApiContext, call: Call, body: Body) -> Reply {
    let id = call.id()?;
    let key = call.key()?;
    let options = RetryOptions::read(&context, &call, body).await?;
    check_level(&context).await?;
    let repeats_final = call.flag("final")?;
    if repeats_final && !context.allows(FINAL_AGAIN_LEVEL).await {
        return Err(Problem::invalid("final", "works only after all nodes are updated").not_accepted());
    }
    let Some(view) = context.confirmed_view(CONFIRM_PATIENCE).await else {
        let detail =
            "the state of the batch is unknown, because no majority can be reached; repeating is safe";
        return Err(Problem::new(ProblemKind::NoQuorum, detail).not_accepted());
    };
    let (view, record) = known(&context, view, id).await?;
    let hash = fingerprint(
        "retry batch",
        &json!(format!("{id}{}{}", options.text, if repeats_final { " final" } else { "" })),
    );
    if let Some((first, known_hash)) = key.as_ref().and_then(|key| view.ledger.job_of_key(key)) {
        return repeated(&context, &record, first, known_hash == hash).await;
    }
    if record.end().is_none() {
        return Err(problem::refused(Refusal::BatchOpen { batch: id }, Some(id)));
    }
    let last = record.final_job.filter(|last| repeats_final || last.end != Some(JobState::Succeeded));
    if repeats_final && last.is_none() {
        return Err(Problem::invalid("final", "is given, but the batch has no final job").not_accepted());
    }
    let old: Vec<JobId> = record.unsuccessful.keys().copied().chain(last.map(|last| last.job)).collect();
    if old.is_empty() {
        let detail = "every job of the batch has succeeded, so there is none to retry";
        return Err(Problem::new(ProblemKind::Ended, detail).about(Some(id)).not_accepted());
    }
    let view = retry::wait_for_late_results(&context, view, &old).await?.or_refuse()?;
    let first = context.generate_ids(if record.steps.is_empty() { old.len() } else { RUN_IDS })?;
    let specs = specs(&context, &view, &record, (&old, first), &options).await?;
    drop(view);
    let jobs = Batch { first, specs, key, fingerprint: hash };
    let start = RoundStart::Retry { ended: record.round };
    let has_final = last.is_some();
    let request = Request::SubmitBatch(BatchRound { batch: id, start, has_final, jobs });
    let admitted = admission::submit(&context, request, false).await?;
    let Answer::AllAccepted { first, jobs, replayed } = admitted.answer else {
        return Err(problem::outcome_unknown(Some(id)));
    };
    if context.is_stopped() {
        return Err(problem::outcome_unknown(Some(id)));
    }
    let reply = reply(&context, Some(id), (first, jobs as usize), has_final).await;
    let mut warnings = admitted.warnings.all;
    let retried = old.iter().copied().zip(first.following(old.len())).collect();
    if let Some(warning) = failed_dependents::warning(&context, &record, retried, &options.caller).await {
        warnings.push(warning.into());
    }
    let reply = AcceptedBatch { round: Some(record.round + 1), warnings, ..reply };
    Ok(response::created(response::json(&reply), replayed))
}

/// Answers a request whose idempotency key is known: `first` is the first job that it made.
async fn repeated(context: &ApiContext, record: &BatchRecord, first: JobId, is_same: bool) -> Reply {
    if !is_same {
        return Err(problem::refused(Refusal::KeyReused { job: first }, None));
    }
    let (of_round, jobs) = record.jobs;
    if of_round != first {
        let detail = "another request has retried the batch since then";
        return Err(Problem::new(ProblemKind::Ended, detail).about(Some(record.id)));
    }
    let is_final = |job: JobId| record.final_job.is_some_and(|last| last.job == job);
    let has_final = first.following(jobs as usize).any(is_final);
    let reply = reply(context, Some(record.id), (first, jobs as usize), has_final).await;
    Ok(response::created(response::json(&AcceptedBatch { round: Some(record.round), ..reply }), true))
}

/// Copies the old jobs for the next round. `first` is the id of the first new one.
async fn specs(
    context: &ApiContext,
    view: &NodeView,
    record: &BatchRecord,
    (old, first): (&[JobId], JobId),
    options: &RetryOptions,
) -> Result<Vec<Arc<JobSpec>>, Problem> {
    // Only the retries that count for the batch: a second retry of the same job belongs to none.
    let in_batch = &Lineage::of(record.retried.iter().map(|(old, new)| (*old, *new)));
    let retried = old.iter().copied().zip(first.following(old.len())).collect();
    let selection = Selection { retried, ..Selection::default() };
    let plan = &retry::plan(&selection, in_batch.clone(), PlanOptions { repeats_order: true });
    let read = |id: JobId| async move {
        let job = context.job(view, id).await?.ok_or_else(|| {
            let detail = format!("job {id} of the batch is past its retention, so it cannot be retried");
            Problem::new(ProblemKind::Forgotten, detail).not_accepted()
        })?;
        options.caller.check_owner("the batch has a job of", &job.spec.submitter)?;
        // A job that was retried by itself waited for no other one.
        let original = match in_batch.first(id) {
            same if same == id => None,
            original => context.job(view, original).await?,
        };
        let after = &original.as_ref().unwrap_or(&job).spec.extensions.after;
        let mut after: Vec<Parent> = after.iter().map(|parent| plan.parent(parent)).collect();
        // A batch may have been retried since.
        for parent in after.iter_mut().filter(|parent| view.ledger.batch(parent.job).is_some()) {
            parent.ended = None;
        }
        // Changes are meant for the jobs that went wrong, not for those that only follow them.
        let is_final = record.final_job.is_some_and(|last| last.job == id) && old.len() > 1;
        let is_new = |parent: &Parent| parent.job.0.wrapping_sub(first.0) < old.len() as u128;
        let follows = job.reason == Some(FailureReason::Dependency)
            && (after.iter().any(is_new) || job.spec.extensions.step.is_some());
        let mut spec = if is_final || follows { options.following(&job)? } else { options.changed(&job)? };
        spec.extensions.after = after;
        Ok::<_, Problem>(spec)
    };
    let mut specs: Vec<JobSpec> =
        stream::iter(old.iter().copied().map(read)).buffered(BATCH_READS).try_collect().await?;
    move_to_newest_parents(context, view, &mut specs).await?;
    Ok(specs.into_iter().map(Arc::new).collect())
}

/// Lets jobs wait for the newest run of a parent outside the batch. The old run would make them fail again.
async fn move_to_newest_parents(
    context: &ApiContext,
    view: &NodeView,
    specs: &mut [JobSpec],
) -> Result<(), Problem> {
    // A parent that runs again with the batch has no end any more.
    let blocks = |parent: &Parent| parent.ended.is_some() && is_unmet(parent);
    let mut blocking: Vec<&mut Parent> = Vec::new();
    for spec in specs {
        blocking.extend(spec.extensions.after.iter_mut().filter(|parent| blocks(parent)));
    }
    let ids: Vec<JobId> = blocking.iter().map(|parent| parent.job).collect();
    let plan = unmet_parents::plan(context, view, &ids).await?;
    for parent in blocking {
        *parent = plan.parent(parent);
    }
    Ok(())
}
