//! What admission notices about new jobs. A warning about a job's result is stored with the job; the others are only in the answer.

use std::sync::Arc;

use api_types::WarningCounts;
use file_store::Hasher;
use node::NodeView;
use protocol::{
    BUILT_IN_CLASSES, BatchRecord, FileSum, JobExtensions, JobSpec, JobState, Request, Warning, WarningCode,
};

use super::{feasibility, packages, same_output};
use crate::NodeClient;
use crate::limits::SEARCHED_SIBLINGS;

/// The warnings of one request.
#[derive(Debug, Default)]
pub struct RequestWarnings {
    /// One for each code.
    pub all: Vec<api_types::Warning>,
    /// Of several jobs: why no present node could run some of them. It is also in `all`.
    pub unsatisfiable: Option<String>,
}

/// Whether [`collect`] could find anything. For most single jobs it cannot.
pub(super) fn are_possible(request: &Request) -> bool {
    let may_have = |job: &Arc<JobSpec>| {
        !job.extensions.warnings.is_empty()
            || job.extensions.retry_of.is_some()
            || !job.extensions.input_from.is_empty()
            || ignores_files(job)
            || packages::are_ignored(job)
    };
    !matches!(request, Request::Submit { .. }) || request.jobs().iter().any(may_have)
}

/// Adds warnings to the jobs, and returns those for the answer. Until all nodes can store them, they are only in the answer.
pub(super) async fn collect(client: &NodeClient, request: &mut Request) -> RequestWarnings {
    for job in request.jobs_mut().iter_mut().filter(|job| ignores_files(job)) {
        let text = format!("the class {} reads no files; leave them out, or use the class sh", job.class);
        Arc::make_mut(job).extensions.warnings.push(WarningCode::FilesIgnored.with(text));
    }
    let mut counts = WarningCounts::default();
    if let Some((view, batch)) = retried_batch(client, request).await {
        check_mixed(client, &view, &batch, request).await;
        counts.add(check_final(&batch, request));
    }
    for job in request.jobs() {
        counts.add(job.extensions.warnings.iter().cloned());
    }
    counts.add(packages::warnings(client, request.jobs(), matches!(request, Request::Schedule(_))).await);
    counts.add(same_output::warning(client, request).await);
    let mut unsatisfiable = None;
    if matches!(request, Request::SubmitAll(_) | Request::SubmitBatch(_)) {
        let warning = feasibility::of_batch(client, request.jobs()).await;
        unsatisfiable = warning.as_ref().map(|warning| warning.text.clone());
        counts.add(warning);
    }
    let has_stored = request.jobs().iter().any(|job| !job.extensions.warnings.is_empty());
    if has_stored && !client.allows(protocol::warning::LEVEL).await {
        for job in request.jobs_mut() {
            Arc::make_mut(job).extensions.warnings.clear();
        }
    }
    RequestWarnings { all: counts.finish(), unsatisfiable }
}

fn ignores_files(job: &JobSpec) -> bool {
    job.extensions.input_names().next().is_some() && BUILT_IN_CLASSES.contains(&job.class.as_str())
}

/// The batch whose jobs the request repeats.
async fn retried_batch(client: &NodeClient, request: &Request) -> Option<(NodeView, Arc<BatchRecord>)> {
    let first = &request.jobs().first()?.extensions;
    let id = first.batch.filter(|_| first.retry_of.is_some())?;
    let view = client.view().await.ok()?;
    let batch = Arc::clone(view.ledger.batch(id)?);
    Some((view, batch))
}

fn is_final(batch: &BatchRecord, retry: &JobSpec) -> bool {
    batch.final_job.is_some_and(|last| Some(last.job) == retry.extensions.retry_of)
}

/// A retry with other code or inputs comes with the warning of mixed results. Drops it unless successful jobs had the old ones.
async fn check_mixed(client: &NodeClient, view: &NodeView, batch: &BatchRecord, request: &mut Request) {
    let is_mixed = |warning: &Warning| warning.code == WarningCode::MixedResults.name();
    let Some(first) = request.jobs().iter().find(|job| job.extensions.warnings.iter().any(is_mixed)) else {
        return;
    };
    let is_shared =
        batch.counts.succeeded > 0 && changes_shared(client, view, batch, first).await.unwrap_or(true);
    for job in request.jobs_mut() {
        if !is_shared || is_final(batch, job) {
            Arc::make_mut(job).extensions.warnings.retain(|warning| !is_mixed(warning));
        }
    }
}

/// Whether a retry changes the code, or an input that a successful job had too. `None` if those jobs are not found.
async fn changes_shared(
    client: &NodeClient,
    view: &NodeView,
    batch: &BatchRecord,
    retry: &JobSpec,
) -> Option<bool> {
    let old = client.job(view, retry.extensions.retry_of?).await.ok()??;
    let (before, now) = (&old.spec.extensions, &retry.extensions);
    if old.spec.payload != retry.payload || before.image != now.image || before.packages != now.packages {
        return Some(true);
    }
    // The ids of the first round follow that of the batch.
    for id in batch.id.following(SEARCHED_SIBLINGS).skip(1) {
        let other = client.job(view, id).await.ok()??;
        if other.state == JobState::Succeeded {
            let new = &retry.extensions;
            let used = &other.spec.extensions;
            let differs = |name| content(new, name).is_some_and(|now| Some(now) != content(used, name));
            return Some(used.input_names().any(differs));
        }
    }
    None
}

fn content(job: &JobExtensions, name: &str) -> Option<FileSum> {
    let stored = job.stored_files.iter().find(|file| file.is_in_folder() && file.name == name);
    stored.map(|file| file.sum).or_else(|| job.files.get(name).map(|bytes| Hasher::digest(bytes)))
}

/// Warns if the final job will not see the results of the retries.
fn check_final(batch: &BatchRecord, request: &Request) -> Option<Warning> {
    let has_succeeded = batch.final_job.is_some_and(|last| last.end == Some(JobState::Succeeded));
    if !has_succeeded || request.jobs().iter().any(|job| is_final(batch, job)) {
        return None;
    }
    Some(stale_final(batch))
}

/// The warning for a batch whose final job has succeeded before some of its other jobs.
pub fn stale_final(batch: &BatchRecord) -> Warning {
    WarningCode::StaleFinal.with(format!(
        "the final job has succeeded without the results of the retried jobs; when the batch has ended, run it again: \
         understudy batch retry {} --final",
        batch.id
    ))
}
