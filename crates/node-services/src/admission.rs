//! The way of new jobs into the cluster. Handlers read a request and check its form; all that needs the cluster is checked here.

pub(crate) mod cache;
pub mod feasibility;
mod files;
mod keys;
mod level;
pub mod packages;
mod parents;
mod same_output;
pub mod secrets;
pub mod warnings;
pub mod workdir;

use std::sync::Arc;

use http_service::{Problem, ProblemKind};
use node::JobSnapshot;
use protocol::schedule::STARTED_BY_LABEL;
use protocol::{Answer, JobSpec, Refusal, Request};

use self::warnings::RequestWarnings;
use crate::NodeClient;
use crate::limits::PARENT_LOOKS;

/// A request that the leader has answered.
pub struct Admitted {
    /// The leader's answer.
    pub answer: Answer,
    /// The job that was created or found, if it was asked for.
    pub snapshot: Option<JobSnapshot>,
    /// What the user should know.
    pub warnings: RequestWarnings,
}

/// Admits the jobs of a request, and returns the leader's answer. With `with_job`, it also returns the job that was created or found,
/// if this node's ledger holds it.
///
/// Submissions, batches, pipelines, retries and schedules all pass here. The job of a schedule is admitted when it is defined: a request
/// to run it has no job, and the leader makes those that are due.
///
/// The steps are boxed to keep this future small, because thousands of requests may run at once.
pub async fn submit(client: &NodeClient, mut request: Request, with_job: bool) -> Result<Admitted, Problem> {
    packages::check_size(request.jobs())?;
    check_interactive(&request)?;
    client.confine(request.jobs_mut()).await?;
    remove_started_by(request.jobs_mut());
    if workdir::has_ids(&request) {
        Box::pin(workdir::bind(client, &mut request)).await;
    }
    // Today's results and parents say nothing about the jobs that a schedule makes later.
    let starts_now = !matches!(request, Request::Schedule(_));
    if starts_now && cache::is_wanted(request.jobs()) {
        Box::pin(cache::add_answers(client, request.jobs_mut())).await;
    }
    if parents::are_reused(&request) {
        Box::pin(parents::follow_forced(client, &mut request)).await.map_err(Problem::not_accepted)?;
    }
    let mut warnings = RequestWarnings::default();
    if warnings::are_possible(&request) {
        warnings = Box::pin(warnings::collect(client, &mut request)).await;
    }
    let has_parents = starts_now && parents::are_unknown(&request);
    for _ in 0..PARENT_LOOKS {
        if has_parents {
            Box::pin(parents::look_up(client, &mut request)).await.map_err(Problem::not_accepted)?;
        }
        let copy = has_parents.then(|| Box::new(request.clone()));
        client.check_disk()?;
        if request.jobs().iter().any(|job| !job.extensions.secrets.is_empty()) {
            Box::pin(secrets::check(client, request.jobs())).await?;
        }
        if level::has_client_fields(&request) {
            Box::pin(level::fit_client_fields(client, &mut request)).await;
            Box::pin(level::fit_client_shell(client, &mut request)).await?;
        }
        if request.jobs().iter().any(|job| !job.extensions.stored_files.is_empty())
            && let Err(unplaced) = Box::pin(files::place(client, &mut request)).await
        {
            let answer = Box::pin(keys::known_answer(client, &request)).await?.ok_or(unplaced)?;
            return Ok(Admitted { answer, snapshot: None, warnings });
        }
        let newer = level::newer_fields(&request);
        if !newer.is_empty() {
            Box::pin(level::check(client, newer)).await?;
        }
        match (client.send_request(request, with_job).await?, copy) {
            // A parent has ended and left the ledger since this node looked.
            ((Answer::Refused(Refusal::Unsettled { .. }), _), Some(copy)) => request = *copy,
            ((answer, snapshot), _) => return Ok(Admitted { answer, snapshot, warnings }),
        }
    }
    let detail = "the jobs in after ended faster than they could be looked up; repeating is safe";
    Err(Problem::new(ProblemKind::NoQuorum, detail).not_accepted())
}

/// Nobody would be there to connect to such a job.
fn check_interactive(request: &Request) -> Result<(), Problem> {
    let is_interactive = |job: &Arc<JobSpec>| job.extensions.interactive;
    let has_any = request
        .jobs()
        .iter()
        .any(|job| is_interactive(job) || job.extensions.steps.iter().any(is_interactive));
    if has_any && !matches!(request, Request::Submit { .. }) {
        return Err(Problem::invalid("interactive", "cannot be given in a batch, pipeline or schedule")
            .not_accepted());
    }
    Ok(())
}

/// Only the ledger says who has started a schedule. A retry or a copy would inherit the label, and become that person's `latest`.
fn remove_started_by(jobs: &mut [Arc<JobSpec>]) {
    for job in jobs {
        if job.labels.contains_key(STARTED_BY_LABEL) {
            Arc::make_mut(job).labels.remove(STARTED_BY_LABEL);
        }
    }
}
