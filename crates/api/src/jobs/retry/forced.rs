//! `?force=1`: runs a job again that has succeeded. The jobs that depended on it do not follow.

use std::sync::Arc;

use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::retry::{Lineage, is_unmet};
use protocol::forced::Forced;
use protocol::{Job, JobSpec, JobState, Request};
use storage::retry_key;

use super::{RetryOptions, stale_dependents};
use crate::context::ApiContext;
use crate::http::call::{self, Call};
use crate::http::response::Reply;
use crate::jobs::bulk::{self, CallMark};
use crate::limits::{CONFIRM_PATIENCE, DEPENDENTS_TIMEOUT};
use crate::submit::{self, ReplyMode};

/// All forced retries of a job have one idempotency key, so that only one takes its place. The caller's `key` tells a repeated call.
pub(super) async fn retry(
    context: &ApiContext,
    call: &Call,
    old: &Job,
    options: &RetryOptions,
    mode: ReplyMode,
) -> Reply {
    let key = call.key()?;
    let mut following = Vec::new();
    for id in call.get("following").into_iter().flat_map(|ids| ids.split(',')) {
        following.push(call::job_id(id)?);
    }
    let view = bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
    let new = context.generate_id()?;
    let mark = CallMark::new(&key.unwrap_or_else(|| new.to_string()), &format!("{}{}", old.id, options.text));
    let key = retry_key(old.id);
    let lineage = Lineage::read(context, &view, &[old.id]).await?;
    let is_repeated = view.ledger.job_of_key(&key).is_some_and(|(_, known)| known == mark.0);
    if !is_repeated {
        check(&view, old, &lineage)?;
    }
    let mut spec = options.changed(old)?;
    let cache_key = old.spec.extensions.cache.as_ref().map(|rule| rule.key);
    spec.extensions.forced = Some(Box::new(Forced { cache_key, was_cached: old.answered_by().is_some() }));
    restore(context, &view, old, &lineage, &mut spec).await?;
    let spec = Arc::new(spec);
    let request = Request::Submit { job: new, spec: Arc::clone(&spec), key: Some(key), fingerprint: mark.0 };
    let mut accepted = match submit::accept(context, request, new, mode).await {
        Err(problem) if problem.kind == ProblemKind::KeyReused => {
            return Err(refusal(old, "another request has just run this job again"));
        }
        accepted => accepted?,
    };
    // The retry is accepted already, so a slow search only loses the warning.
    let search = stale_dependents::warning(context, &view, old, &lineage, &following);
    let search = tokio::time::timeout(DEPENDENTS_TIMEOUT, search);
    accepted.warnings.extend(search.await.ok().flatten().map(Into::into));
    drop(view);
    submit::reply(context, accepted, spec, mode).await
}

/// Completes the retry of a job that has failed or was cancelled, and that needs no force otherwise.
pub(super) async fn of_unsuccessful(
    context: &ApiContext,
    old: &Job,
    key: Option<&str>,
    spec: &mut JobSpec,
) -> Result<(), Problem> {
    let view = bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
    let lineage = Lineage::read(context, &view, &[old.id]).await?;
    if key.is_none_or(|key| view.ledger.job_of_key(key).is_none()) {
        check_newest(old, &lineage)?;
    }
    restore(context, &view, old, &lineage, spec).await
}

/// Adds what other retries leave out: the items of a chunk and the parents that have succeeded.
async fn restore(
    context: &ApiContext,
    view: &NodeView,
    old: &Job,
    lineage: &Lineage,
    spec: &mut JobSpec,
) -> Result<(), Problem> {
    if api_types::chunk_size(&old.spec.labels, &old.spec.payload).is_some() {
        let first = context.job(view, lineage.first(old.id)).await?;
        chunk::restore_items(&first.as_deref().unwrap_or(old).spec, spec);
    }
    // Admission lets it wait for those of these parents that run again too.
    let before = &old.spec.extensions;
    for parent in &before.after[before.source_parents().len()..] {
        let is_own_batch = before.batch == Some(parent.job);
        if parent.ended == Some(JobState::Succeeded) && !is_unmet(parent) && !is_own_batch {
            spec.extensions.after.push(*parent);
        }
    }
    Ok(())
}

fn check_newest(old: &Job, lineage: &Lineage) -> Result<(), Problem> {
    let newest = lineage.newest_from(old.id);
    if newest == old.id {
        return Ok(());
    }
    Err(refusal(old, &format!("this job has been run again already; its newest run is {newest}")))
}

fn check(view: &NodeView, old: &Job, lineage: &Lineage) -> Result<(), Problem> {
    check_newest(old, lineage)?;
    // The final job is the only one that waits for its own batch.
    if let Some(batch) = old.spec.extensions.batch.and_then(|id| view.ledger.batch(id))
        && batch.final_job.is_some_and(|last| lineage.runs(old.id).contains(&last.job))
    {
        let detail =
            format!("this is the final job of its batch; use understudy batch retry {} --final", batch.id);
        return Err(refusal(old, &detail));
    }
    Ok(())
}

fn refusal(old: &Job, detail: &str) -> Problem {
    Problem::new(ProblemKind::Ended, detail).about(Some(old.id)).not_accepted()
}
