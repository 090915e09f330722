//! Names the jobs outside a retried batch that have failed because of it. The next round does not repeat them.

use std::collections::{BTreeMap, BTreeSet};

use http_service::{Caller, Problem};
use node::NodeView;
use node_services::retry::{self, Lineage, PlanOptions, Selection};
use protocol::{BatchRecord, Job, JobId, JobState, Warning, WarningCode};

use crate::context::ApiContext;
use crate::jobs::dependents::{failed_dependents, settled_view};
use crate::limits::{DEPENDENTS_TIMEOUT, NAMED_DEPENDENTS};

/// `retried` has each old job of the batch with its new one. The retry is accepted already, so an error only loses the warning.
pub(super) async fn warning(
    context: &ApiContext,
    batch: &BatchRecord,
    retried: Vec<(JobId, JobId)>,
    caller: &Caller,
) -> Option<Warning> {
    let search = async {
        let view = settled_view(context).await.ok()?;
        let jobs = find(context, &view, batch, retried, caller).await.ok()?;
        if jobs.is_empty() {
            return None;
        }
        Some(WarningCode::FailedDependents.with(text(&view, &jobs)))
    };
    Box::pin(tokio::time::timeout(DEPENDENTS_TIMEOUT, search)).await.ok()?
}

/// Those that were not retried since, each after its parents.
async fn find(
    context: &ApiContext,
    view: &NodeView,
    batch: &BatchRecord,
    mut retried: Vec<(JobId, JobId)>,
    caller: &Caller,
) -> Result<Vec<JobId>, Problem> {
    let is_outside =
        |job: &Job| job.spec.extensions.batch != Some(batch.id) && caller.may_change(&job.spec.submitter);
    let dependents = failed_dependents(context, view, batch.submitted_wall_ms, &is_outside).await?;
    let mut ids: Vec<JobId> = dependents.keys().copied().collect();
    ids.extend(dependents.values().flatten().map(|parent| parent.job));
    let lineage = Lineage::read(context, view, &ids).await?;
    // As a parent, the batch is its own next run.
    if batch.end() != Some(JobState::Succeeded) {
        retried.push((batch.id, batch.id));
    }
    Ok(retry::plan(&Selection { retried, dependents }, lineage, PlanOptions::default()).followers.concat())
}

fn text(view: &NodeView, jobs: &[JobId]) -> String {
    let ids = with_whole_batches(view, jobs);
    let named: Vec<String> = ids.iter().take(NAMED_DEPENDENTS).map(JobId::to_string).collect();
    let count = jobs.len();
    let advice = if count == 1 {
        "1 job outside the batch has failed because of it, and stays failed; to run it".to_string()
    } else if named.len() == ids.len() {
        format!("{count} jobs outside the batch have failed because of it, and stay failed; to run them")
    } else {
        format!(
            "{count} jobs outside the batch have failed because of it, and stay failed; `jobs --reason dependency` lists \
             such jobs; to run the first {NAMED_DEPENDENTS}"
        )
    };
    format!("{advice} after this round: understudy retry {}", named.join(" "))
}

/// Names a batch in place of its jobs, if its retry repeats no others.
fn with_whole_batches(view: &NodeView, jobs: &[JobId]) -> Vec<JobId> {
    let all: BTreeSet<&JobId> = jobs.iter().collect();
    let mut batch_of = BTreeMap::new();
    for batch in view.ledger.newest_batches(None) {
        if batch.end().is_some() && batch.unsuccessful.keys().all(|job| all.contains(job)) {
            batch_of.extend(batch.unsuccessful.keys().map(|job| (*job, batch.id)));
        }
    }
    let mut seen = BTreeSet::new();
    jobs.iter().map(|job| *batch_of.get(job).unwrap_or(job)).filter(|id| seen.insert(*id)).collect()
}
