//! What admission notices about new jobs. A warning about a job's result is stored with the job; the others are only in the answer.

use std::sync::Arc;

use api_types::WarningCounts;
use protocol::{BUILT_IN_CLASSES, BatchRecord, JobSpec, JobState, Request, Warning, WarningCode};

use super::feasibility;
use crate::NodeClient;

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
        !job.extensions.warnings.is_empty() || job.extensions.retry_of.is_some() || ignores_files(job)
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
    if let Some(batch) = retried_batch(client, request).await {
        counts.add(check_retry(&batch, request));
    }
    for job in request.jobs() {
        counts.add(job.extensions.warnings.iter().cloned());
    }
    let mut unsatisfiable = None;
    if matches!(request, Request::SubmitAll(_) | Request::SubmitBatch(_)) {
        unsatisfiable = feasibility::of_batch(client, request.jobs()).await;
        counts.add(unsatisfiable.iter().map(|text| WarningCode::Unsatisfiable.with(text)));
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
async fn retried_batch(client: &NodeClient, request: &Request) -> Option<Arc<BatchRecord>> {
    let first = &request.jobs().first()?.extensions;
    let id = first.batch.filter(|_| first.retry_of.is_some())?;
    client.view().await.ok()?.ledger.batch(id).cloned()
}

/// Drops the warning of mixed results where there are no earlier ones, and warns if the final job will not see the new ones.
fn check_retry(batch: &BatchRecord, request: &mut Request) -> Option<Warning> {
    let is_final =
        |job: &JobSpec| batch.final_job.is_some_and(|last| Some(last.job) == job.extensions.retry_of);
    let is_mixed = |warning: &Warning| warning.code == WarningCode::MixedResults.name();
    for job in request.jobs_mut() {
        if (batch.counts.succeeded == 0 || is_final(job)) && job.extensions.warnings.iter().any(is_mixed) {
            Arc::make_mut(job).extensions.warnings.retain(|warning| !is_mixed(warning));
        }
    }
    let has_succeeded = batch.final_job.is_some_and(|last| last.end == Some(JobState::Succeeded));
    if !has_succeeded || request.jobs().iter().any(|job| is_final(job)) {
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
