//! `?force=1`: runs a job again that has succeeded. The jobs that depended on it do not follow.

use std::sync::Arc;

use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::retry::Lineage;
use protocol::forced::Forced;
use protocol::{Job, JobId, JobSpec, JobState, Request, Warning, WarningCode};
use storage::retry_key;

use super::RetryOptions;
use crate::context::ApiContext;
use crate::http::response::Reply;
use crate::jobs::bulk::{self, CallMark};
use crate::jobs::job::dependencies::Dependents;
use crate::limits::{CONFIRM_PATIENCE, DEPENDENTS_TIMEOUT};
use crate::submit::{self, ReplyMode};

/// All forced retries of a job have one idempotency key, so that only one takes its place. The caller's `key` tells a repeated call.
pub(super) async fn retry(
    context: &ApiContext,
    old: &Job,
    options: &RetryOptions,
    key: Option<String>,
    mode: ReplyMode,
) -> Reply {
    let view = bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
    let new = context.generate_id()?;
    let mark = CallMark::new(&key.unwrap_or_else(|| new.to_string()), &format!("{}{}", old.id, options.text));
    let key = retry_key(old.id);
    let lineage = Lineage::read(context, &view, &[old.id]).await?;
    let is_repeated = view.ledger.job_of_key(&key).is_some_and(|(_, known)| known == mark.0);
    if !is_repeated {
        check(&view, old, &lineage)?;
    }
    let spec = Arc::new(forced_spec(old, options)?);
    let request = Request::Submit { job: new, spec: Arc::clone(&spec), key: Some(key), fingerprint: mark.0 };
    let mut accepted = match submit::accept(context, request, new, mode).await {
        Err(problem) if problem.kind == ProblemKind::KeyReused => {
            return Err(refusal(old, "another request has just run this job again"));
        }
        accepted => accepted?,
    };
    // The retry is accepted already, so a slow search only loses the warning.
    let search = tokio::time::timeout(DEPENDENTS_TIMEOUT, stale_dependents(context, &view, old, &lineage));
    accepted.warnings.extend(search.await.ok().flatten().map(Into::into));
    drop(view);
    submit::reply(context, accepted, spec, mode).await
}

fn check(view: &NodeView, old: &Job, lineage: &Lineage) -> Result<(), Problem> {
    let newest = lineage.newest_from(old.id);
    if newest != old.id {
        return Err(refusal(
            old,
            &format!("this job has been run again already; its newest run is {newest}"),
        ));
    }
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

fn forced_spec(old: &Job, options: &RetryOptions) -> Result<JobSpec, Problem> {
    let mut spec = options.changed(old)?;
    let before = &old.spec.extensions;
    let cache_key = before.cache.as_ref().map(|rule| rule.key);
    spec.extensions.forced = Some(Box::new(Forced { cache_key, was_cached: old.answered_by().is_some() }));
    // Admission lets it wait for those of these parents that run again too.
    let others = before.after.iter().skip(spec.extensions.after.len());
    let succeeded: Vec<_> =
        others.filter(|parent| parent.ended == Some(JobState::Succeeded)).copied().collect();
    spec.extensions.after.extend(succeeded);
    Ok(spec)
}

/// The warning about the jobs that have or will have a result that rests on an earlier run of this job.
async fn stale_dependents(
    context: &ApiContext,
    view: &NodeView,
    old: &Job,
    lineage: &Lineage,
) -> Option<Warning> {
    let runs = lineage.runs(old.id);
    let is_stale = |job: &Job| {
        let names_run = job.spec.extensions.after.iter().any(|parent| runs.contains(&parent.job));
        // A job that still waits for a whole batch or step waits for the new run too.
        let has_started = job.state != JobState::Blocked;
        !JobState::UNSUCCESSFUL.contains(&job.state)
            && (names_run || (has_started && follows_group(view, job, old)))
    };
    let first = context.job(view, runs[0]).await.ok()?;
    let found =
        Dependents::after_batch(context, view, first.as_deref().unwrap_or(old), &is_stale).await.ok()?;
    let listed: Vec<&Job> = found.first.values().map(|listed| &*listed.job).collect();
    let ids: Vec<JobId> = listed.iter().map(|job| job.id).collect();
    let later = Lineage::read(context, view, &ids).await.ok()?;
    let mut names = Vec::new();
    for job in listed.into_iter().filter(|job| later.retries(job.id).is_empty()) {
        let number = context.node.handle.numbering.of(job);
        names.push(number.map_or_else(|| job.id.to_string(), |number| format!("%{number}")));
    }
    let advice = match names.len() {
        0 => return None,
        _ if found.all.len() > ids.len() => format!(
            "many jobs depend on the old result, and do not run again; to run the first {}",
            names.len()
        ),
        1 => "1 job depends on the old result, and does not run again; to run it".to_string(),
        count => format!("{count} jobs depend on the old result, and do not run again; to run them"),
    };
    Some(
        WarningCode::StaleDependents
            .with(format!("{advice} after this job: understudy retry --force {}", names.join(" "))),
    )
}

/// Whether a job comes after the batch or the step of `old`. The final job has a warning of its own.
fn follows_group(view: &NodeView, job: &Job, old: &Job) -> bool {
    let (own, other) = (&job.spec.extensions, &old.spec.extensions);
    let Some(batch) = other.batch else { return false };
    if own.batch != Some(batch) {
        return own.after.iter().any(|parent| parent.job == batch);
    }
    let (Some(own), Some(other), Some(run)) = (&own.step, &other.step, view.ledger.batch(batch)) else {
        return false;
    };
    run.steps.get(own.position).is_some_and(|step| step.parents.contains(&other.position))
}
