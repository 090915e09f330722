//! Looks up how the jobs in `after` ended, because the leader knows only open jobs and the latest ended ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_service::{Problem, ProblemKind};
use node::NodeView;
use protocol::submit::FieldError;
use protocol::{JobId, JobSpec, JobState, Parent, Request, limits};

use crate::NodeClient;
use crate::problem;
use crate::retry::{Lineage, is_unmet, was_forced};

/// The jobs of a request, which may wait for each other, and their batch, which the final one waits for.
#[derive(Clone, Copy)]
struct OwnJobs {
    first: JobId,
    jobs: u128,
    batch: Option<JobId>,
}

impl OwnJobs {
    fn of(request: &Request) -> Self {
        let (jobs, batch) = match request {
            Request::SubmitAll(jobs) => (jobs, None),
            Request::SubmitBatch(round) => (&round.jobs, Some(round.batch)),
            _ => return Self { first: JobId(0), jobs: 0, batch: None },
        };
        Self { first: jobs.first, jobs: jobs.specs.len() as u128, batch }
    }

    fn contain(self, id: JobId) -> bool {
        id.0.wrapping_sub(self.first.0) < self.jobs || self.batch == Some(id)
    }

    /// Whether a job waits for others than these, whose ends are not known yet.
    fn has_other_parents(self, spec: &JobSpec) -> bool {
        spec.extensions.after.iter().any(|parent| parent.ended.is_none() && !self.contain(parent.job))
    }
}

/// Whether a job waits for one outside its request, whose end is not known yet.
pub(super) fn are_unknown(request: &Request) -> bool {
    let own = OwnJobs::of(request);
    request.jobs().iter().any(|spec| own.has_other_parents(spec))
}

/// Whether a retry relies on the success of this parent, whose result a forced retry may have replaced since.
fn is_reused(job: &JobSpec, parent: &Parent) -> bool {
    let is_own_batch = job.extensions.batch == Some(parent.job);
    job.extensions.retry_of.is_some()
        && parent.ended == Some(JobState::Succeeded)
        && !is_unmet(parent)
        && !is_own_batch
}

pub(super) fn are_reused(request: &Request) -> bool {
    request.jobs().iter().any(|job| job.extensions.after.iter().any(|parent| is_reused(job, parent)))
}

/// Lets retries wait for the new runs of such parents.
pub(super) async fn follow_forced(client: &NodeClient, request: &mut Request) -> Result<(), Problem> {
    let view = majority_view(client).await?;
    for job in request.jobs_mut() {
        for index in 0..job.extensions.after.len() {
            let parent = job.extensions.after[index];
            if !is_reused(job, &parent) {
                continue;
            }
            let newest = match view.ledger.batch(parent.job) {
                Some(batch) if batch.end() != parent.ended => parent.job,
                None if was_forced(&view, parent.job) => {
                    Lineage::read(client, &view, &[parent.job]).await?.newest_from(parent.job)
                }
                _ => continue,
            };
            Arc::make_mut(job).extensions.after[index] = Parent { job: newest, ended: None, ..parent };
        }
    }
    Ok(())
}

async fn majority_view(client: &NodeClient) -> Result<NodeView, Problem> {
    // As long as a submission waits for a leader.
    let timeout = Duration::from_millis(limits::WRITE_TIMEOUT_MS);
    let detail = "the jobs in after are unknown, because no majority can be reached; repeating is safe";
    client.majority_view(timeout, detail).await
}

/// Writes into each job how the jobs in its `after` ended. Fails if one of those is unknown.
pub(super) async fn look_up(client: &NodeClient, request: &mut Request) -> Result<(), Problem> {
    let own = OwnJobs::of(request);
    let view = majority_view(client).await?;
    // The answer to a repeated request does not depend on its parents, which may be forgotten by now.
    if super::keys::of(request).is_some_and(|(key, _)| view.ledger.job_of_key(key).is_some()) {
        return Ok(());
    }
    let (mut known, mut errors) = (BTreeMap::new(), Vec::new());
    let waiting = request.jobs_mut().iter_mut().enumerate().filter(|(_, spec)| own.has_other_parents(spec));
    for (position, spec) in waiting {
        let (sources, source_parents) =
            (spec.extensions.input_from.clone(), spec.extensions.source_parents().len());
        for (index, parent) in Arc::make_mut(spec).extensions.after.iter_mut().enumerate() {
            if parent.ended.is_some() || own.contain(parent.job) {
                continue;
            }
            let state = match known.get(&parent.job) {
                Some(state) => *state,
                None => {
                    let state = state(client, &view, parent.job).await?;
                    known.insert(parent.job, state);
                    state
                }
            };
            match state {
                Some(state) => parent.ended = Some(state).filter(|state| state.is_terminal()),
                None if errors.len() < limits::BATCH_ERRORS => {
                    let place = if own.jobs > 0 { format!("[{position}].") } else { String::new() };
                    let detail = match problem::may_be_forgotten(&view.ledger, parent.job) {
                        true => "names a job that was deleted after its retention time",
                        false => "names no known job",
                    };
                    let field = match sources.iter().position(|source| source.position == index) {
                        Some(source) => format!("{place}input_from[{source}]"),
                        None => format!("{place}after[{}]", index - source_parents),
                    };
                    errors.push(FieldError::new(field, detail));
                }
                None => {}
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Problem::fields(ProblemKind::Invalid, errors)) }
}

/// The state of a job in the ledger or in history, or that of a batch. `None`: it is unknown or forgotten.
async fn state(client: &NodeClient, view: &NodeView, id: JobId) -> Result<Option<JobState>, Problem> {
    if let Some(batch) = client.batch(&view.ledger, id) {
        return Ok(Some(batch.end().unwrap_or(JobState::Running)));
    }
    match view.ledger.state(id) {
        Some(state) if !state.is_terminal() && client.sees_id(&view.ledger, id) => Ok(Some(state)),
        _ => Ok(client.job(view, id).await?.map(|job| job.state)),
    }
}
