//! `GET /jobs/{id}/dependencies`: the parents of a job, and the jobs that name it as theirs. The ledger knows which jobs are blocked
//! by it; others are searched among the jobs that were accepted after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::Dependencies;
use http_service::Problem;
use node::{NodeView, json};
use node_services::problem;
use protocol::limits::BATCH_JOBS;
use protocol::{Job, JobId};
use storage::{History, JobFilter, ListedJob};

use super::{FoundJob, named};
use crate::batches::batch_json;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;
use crate::limits::{DEPENDENCIES_LISTED, DEPENDENTS_SCANNED, SCAN_PAGE_JOBS};

/// The jobs that wait for one, by their order of acceptance.
#[derive(Default)]
pub(crate) struct Dependents {
    pub(crate) first: BTreeMap<u64, ListedJob>,
    pub(crate) all: BTreeSet<u64>,
}

impl Dependents {
    /// The jobs for which `waits` holds, in the batch of this job or soon after it.
    pub(crate) async fn after_batch(
        context: &ApiContext,
        view: &NodeView,
        job: &Job,
        waits: &(dyn Fn(&Job) -> bool + Sync),
    ) -> Result<Self, Problem> {
        let batch = job.spec.extensions.batch.and_then(|id| view.ledger.batch(id));
        let scanned = DEPENDENTS_SCANNED + batch.map_or(0, |batch| u64::from(batch.counts.items()));
        let mut dependents = Self::default();
        search(context, view, job, scanned, waits, &mut dependents).await?;
        Ok(dependents)
    }

    fn add(&mut self, listed: ListedJob) {
        self.all.insert(listed.job.order);
        self.first.insert(listed.job.order, listed);
        if self.first.len() > DEPENDENCIES_LISTED {
            self.first.pop_last();
        }
    }
}

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    let found = named(&context, &call).await?;
    let view = &found.view;
    let (mut parents, mut batches) = (Vec::new(), Vec::new());
    for parent in found.job.spec.extensions.after.iter().take(DEPENDENCIES_LISTED) {
        if let Some(record) = context.batch(&view.ledger, parent.job) {
            batches.push(Arc::clone(record));
        } else if let Ok(Some(job)) = context.job(view, parent.job).await {
            parents.push(json::listed_job(&job.into(), view));
        }
    }
    let mut dependents = blocked(context.clone(), &found).await;
    let waits = |job: &Job| job.spec.extensions.after.iter().any(|parent| parent.job == found.job.id);
    let complete = !found.job.state.is_terminal()
        || search(&context, view, &found.job, DEPENDENTS_SCANNED, &waits, &mut dependents).await?;
    let body = Dependencies {
        parents,
        parent_batches: batch_json::of_all(view.clone(), batches).await,
        dependents: dependents.first.values().map(|listed| json::listed_job(listed, view)).collect(),
        dependents_found: dependents.all.len() as u64,
        complete,
    };
    Ok(found.answer(response::json(&body)))
}

/// The blocked jobs that wait for this one. They may be all open jobs, so this runs on a thread for blocking work.
async fn blocked(context: ApiContext, found: &FoundJob) -> Dependents {
    let (ledger, id) = (found.view.ledger.clone(), found.job.id);
    let collect = move || {
        let children = || ledger.children(id, 0).filter(|(_, child)| context.sees_id(&ledger, *child));
        let first = children().take(DEPENDENCIES_LISTED);
        Dependents {
            first: first.filter_map(|(order, child)| Some((order, ledger.job(child)?.into()))).collect(),
            all: children().map(|(order, _)| order).collect(),
        }
    };
    tokio::task::spawn_blocking(collect).await.unwrap_or_default()
}

/// Adds the dependents among the jobs that were submitted with this one, or up to `scanned` jobs later. Returns true if there are no
/// later jobs.
async fn search(
    context: &ApiContext,
    view: &NodeView,
    job: &Job,
    scanned: u64,
    waits: &(dyn Fn(&Job) -> bool + Sync),
    dependents: &mut Dependents,
) -> Result<bool, Problem> {
    let ledger = &view.ledger;
    let history = context.node.handle.history.now();
    let end = job.order + scanned + 1;
    let first = job.order.saturating_sub(earlier_in_batch(view, job));
    let mut below = Some(end.min(ledger.last_order() + 1));
    while let Some(from) = below.filter(|below| *below > first) {
        let limit = SCAN_PAGE_JOBS.min((from - first) as usize);
        let page = storage::list_jobs(ledger.clone(), history.clone(), JobFilter::default(), below, limit);
        let page = page.await.map_err(|error| problem::history(&error))?;
        let seen = page.jobs.into_iter().filter(|listed| context.sees(&listed.job.spec));
        seen.filter(|listed| waits(&listed.job)).for_each(|listed| dependents.add(listed));
        below = page.next;
    }
    Ok(end > ledger.last_order() && history.as_ref().is_none_or(History::is_complete))
}

/// How many jobs came before this one in the same request, at most. They may wait for it too, and their ids are consecutive.
fn earlier_in_batch(view: &NodeView, job: &Job) -> u64 {
    let Some(batch) = job.spec.extensions.batch else { return 0 };
    let distance = |first: JobId| u64::try_from(job.id.0.wrapping_sub(first.0)).ok();
    let last_round = view.ledger.batch(batch).map(|record| record.jobs.0);
    let most = BATCH_JOBS as u64 + 1;
    let known = [Some(batch), last_round].into_iter().flatten().filter_map(distance);
    known.filter(|distance| *distance <= most).min().unwrap_or(most)
}
