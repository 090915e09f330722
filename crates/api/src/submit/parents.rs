//! Submits jobs that start after others (`after`). This node looks up how those ended, because the leader knows only open jobs
//! and the latest ended ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_service::{Problem, ProblemKind};
use node::{JobSnapshot, NodeView};
use protocol::submit::FieldError;
use protocol::{Answer, JobId, JobSpec, JobState, Refusal, Request, limits};

use super::cache;
use crate::context::ApiContext;
use crate::files::inputs;
use crate::http::problem;
use crate::limits::PARENT_LOOKS;

/// Sends a submission to the leader, as [`ApiContext::send_request`] does, with earlier results for jobs that accept one. Fails if a
/// job in `after` is unknown.
pub(crate) async fn submit(
    context: &ApiContext,
    mut request: Request,
    with_job: bool,
) -> Result<(Answer, Option<JobSnapshot>), Problem> {
    context.confine(specs(&mut request));
    if specs(&mut request).iter().any(|spec| spec.extensions.lookup_rule().is_some()) {
        // Boxed to keep the future of other submissions small.
        Box::pin(cache::add_answers(context, specs(&mut request))).await;
    }
    let own = OwnJobs::of(&request);
    if !specs(&mut request).iter().any(|spec| own.has_other_parents(spec)) {
        return inputs::send(context, request, with_job).await;
    }
    // Boxed to keep the future of other submissions small.
    Box::pin(async {
        for _ in 0..PARENT_LOOKS {
            look_up(context, own, &mut request).await.map_err(Problem::not_accepted)?;
            match inputs::send(context, request.clone(), with_job).await? {
                // A parent has ended and left the ledger since this node looked.
                (Answer::Refused(Refusal::Unsettled { .. }), _) => {}
                answered => return Ok(answered),
            }
        }
        let detail = "the jobs in after ended faster than they could be looked up; repeating is safe";
        Err(Problem::new(ProblemKind::NoQuorum, detail).not_accepted())
    })
    .await
}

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

fn specs(request: &mut Request) -> &mut [Arc<JobSpec>] {
    match request {
        Request::Submit { spec, .. } => std::slice::from_mut(spec),
        Request::SubmitAll(batch) => &mut batch.specs,
        Request::SubmitBatch(round) => &mut round.jobs.specs,
        _ => &mut [],
    }
}

/// Writes into each job how the jobs in its `after` ended.
async fn look_up(context: &ApiContext, own: OwnJobs, request: &mut Request) -> Result<(), Problem> {
    // As long as a submission waits for a leader.
    let patience = Duration::from_millis(limits::WRITE_TIMEOUT_MS);
    let detail = "the jobs in after are unknown, because no majority can be reached; repeating is safe";
    let view = context.majority_view(patience, detail).await?;
    let key = match request {
        Request::Submit { key, .. } => key.as_deref(),
        Request::SubmitAll(batch) => batch.key.as_deref(),
        Request::SubmitBatch(round) => round.jobs.key.as_deref(),
        _ => None,
    };
    // The answer to a repeated request does not depend on its parents, which may be forgotten by now.
    if key.is_some_and(|key| view.ledger.job_of_key(key).is_some()) {
        return Ok(());
    }
    let (mut known, mut errors) = (BTreeMap::new(), Vec::new());
    let waiting = specs(request).iter_mut().enumerate().filter(|(_, spec)| own.has_other_parents(spec));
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
                    let state = state(context, &view, parent.job).await?;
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
async fn state(context: &ApiContext, view: &NodeView, id: JobId) -> Result<Option<JobState>, Problem> {
    if let Some(batch) = context.batch(&view.ledger, id) {
        return Ok(Some(batch.end().unwrap_or(JobState::Running)));
    }
    match view.ledger.state(id) {
        Some(state) if !state.is_terminal() && context.sees_id(&view.ledger, id) => Ok(Some(state)),
        _ => Ok(context.job(view, id).await?.map(|job| job.state)),
    }
}
