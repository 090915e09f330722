//! Runs jobs again that failed because of others (`dependency`), after the new runs of those.
//! [`retry::plan`] decides which follow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::future::join_all;
use http_service::Problem;
use node::NodeView;
use node_services::batch_items::Items;
use node_services::problem;
use node_services::retry::{self, Lineage, PlanOptions, Selection, is_unmet};
use protocol::limits::PAGE_JOBS;
use protocol::{FailureReason, Job, JobId, JobState, Parent, ParentsVerdict};
use storage::JobFilter;

use super::bulk::{self, CallMark, RetryResult};
use super::retry::{Dependents, RetryOptions};
use crate::context::ApiContext;
use crate::limits::{APPLY_PATIENCE, BATCH_READS, CONFIRM_PATIENCE, CONFIRM_PAUSE, SCANNED_JOBS};

/// Runs the dependents of retried jobs again, and theirs. Both lists have the id of the old job and that of the new one. Only
/// those follow that are `wanted`.
pub(crate) async fn follow(
    context: &ApiContext,
    retried: &[(JobId, JobId)],
    (call, options): (CallMark, &RetryOptions),
    wanted: &(dyn Fn(&Job) -> bool + Sync),
) -> Result<Vec<(JobId, JobId)>, Problem> {
    if retried.is_empty() {
        return Ok(Vec::new());
    }
    let view = settled_view(context).await?;
    // A repeated call has made some jobs before. It decides as it did then, and gets the same jobs. Jobs of others do not follow.
    let made: BTreeSet<JobId> = retried.iter().map(|(_, new)| *new).collect();
    let counts = |job: &Job| {
        !made.contains(&job.id)
            && !call.is_of(&view.ledger, job)
            && options.caller.may_change(&job.spec.submitter)
    };
    let mut ids: Vec<JobId> = retried.iter().map(|(old, _)| *old).collect();
    let mut lineage = Lineage::read_where(context, &view, &ids, &counts).await?;
    let from_ms = lineage.oldest_wall_ms().unwrap_or(u64::MAX);
    let dependents = failed_dependents(context, &view, from_ms, &|job| counts(job) && wanted(job)).await?;
    if !dependents.is_empty() {
        ids.extend(dependents.keys());
        ids.extend(dependents.values().flatten().map(|parent| parent.job));
        lineage = Lineage::read_where(context, &view, &ids, &counts).await?;
    }
    let selection = Selection { retried: retried.to_vec(), dependents };
    let mut plan = retry::plan(&selection, lineage, PlanOptions::default());
    let mut followed = Vec::new();
    if options.dependents == Dependents::Follow {
        followed = follow_steps(context, &view, retried, (call, options)).await?;
    }
    for group in std::mem::take(&mut plan.followers) {
        for chunk in group.chunks(BATCH_READS) {
            let spec = |old: &Job| {
                let mut spec = options.following(old)?;
                spec.extensions.after =
                    old.spec.extensions.after.iter().map(|parent| plan.parent(parent)).collect();
                Ok(spec)
            };
            let made =
                join_all(chunk.iter().map(|old| bulk::retry_once(context, &view, *old, call, spec))).await;
            for (old, made) in chunk.iter().zip(made) {
                if let Some(RetryResult { id: new, .. }) = made? {
                    plan.add_new(*old, new);
                    followed.push((*old, new));
                }
            }
        }
    }
    Ok(followed)
}

/// In the pipelines of retried jobs, runs the steps again that did not start, and that wait for no failed job any more.
async fn follow_steps(
    context: &ApiContext,
    view: &NodeView,
    retried: &[(JobId, JobId)],
    (call, options): (CallMark, &RetryOptions),
) -> Result<Vec<(JobId, JobId)>, Problem> {
    let runs: BTreeSet<JobId> =
        retried.iter().filter_map(|(_, new)| view.ledger.spec(*new)?.extensions.batch).collect();
    let mut followed = Vec::new();
    for run in runs.into_iter().filter_map(|run| view.ledger.batch(run)).filter(|run| !run.steps.is_empty()) {
        let items =
            Items::read(context, view, run).await?.all.into_iter().filter(|item| item.has_not_started);
        let mut waiting: Vec<(usize, JobId)> = items.filter_map(|item| Some((item.step?, item.id))).collect();
        let mut has_failed: Vec<bool> =
            run.steps.iter().map(|step| step.counts.failed + step.counts.cancelled > 0).collect();
        while let Some(index) = waiting
            .iter()
            .position(|(step, _)| run.steps[*step].parents.iter().all(|parent| !has_failed[*parent]))
        {
            let (step, old) = waiting.remove(index);
            let made = bulk::retry_once(context, view, old, call, |old| options.following(old)).await?;
            followed.extend(made.map(|new| (old, new.id)));
            has_failed[step] = false;
        }
    }
    Ok(followed)
}

/// A confirmed state in which no job is about to fail because of a parent, or the one after [`APPLY_PATIENCE`]. Dependents fail a moment
/// after their parents, and a script may be quicker than that.
pub(crate) async fn settled_view(context: &ApiContext) -> Result<NodeView, Problem> {
    let deadline = Instant::now() + APPLY_PATIENCE;
    loop {
        let view = bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
        let ledger = view.ledger.clone();
        let scan = move || {
            let mut blocked = ledger.blocked().take(SCANNED_JOBS).filter_map(|id| ledger.spec(id));
            blocked.any(|spec| ledger.parents_verdict(spec) == ParentsVerdict::Broken)
        };
        if Instant::now() >= deadline || !tokio::task::spawn_blocking(scan).await.unwrap_or_default() {
            return Ok(view);
        }
        tokio::time::sleep(CONFIRM_PAUSE).await;
    }
}

/// The jobs since `from_ms` that have failed because of their parents, with those. Looks through at most [`SCANNED_JOBS`] failed ones.
pub(crate) async fn failed_dependents(
    context: &ApiContext,
    view: &NodeView,
    from_ms: u64,
    wanted: &(dyn Fn(&Job) -> bool + Sync),
) -> Result<BTreeMap<JobId, Vec<Parent>>, Problem> {
    let filter = JobFilter { states: vec![JobState::Failed], from_ms: Some(from_ms), ..JobFilter::default() };
    let history = context.node.handle.history.now();
    if history.as_ref().is_some_and(|history| !history.is_complete()) {
        return Err(problem::incomplete());
    }
    let (mut dependents, mut below) = (BTreeMap::new(), None);
    for _ in 0..SCANNED_JOBS.div_ceil(PAGE_JOBS) {
        let page = storage::list_jobs(view.ledger.clone(), history.clone(), filter.clone(), below, PAGE_JOBS);
        let page = page.await.map_err(|error| problem::history(&error))?;
        for job in page.jobs.iter().map(|listed| &listed.job) {
            if job.reason == Some(FailureReason::Dependency) && wanted(job) {
                dependents
                    .insert(job.id, job.spec.extensions.after.iter().copied().filter(is_unmet).collect());
            }
        }
        below = page.next;
        if below.is_none() {
            break;
        }
    }
    Ok(dependents)
}
