//! What the retry of a job waits for that had failed because of its parents. Without them, it would do what it was not to do.

use http_service::Problem;
use node::NodeView;
use node_services::retry::{self, Lineage, Plan, PlanOptions, Selection, is_unmet};
use protocol::{Job, JobId, JobSpec, Parent, WantedEnd, Warning, WarningCode};

use crate::context::ApiContext;

/// The parents of a retry, and the warning if it goes without one.
#[derive(Default)]
pub(super) struct RetryParents {
    after: Vec<Parent>,
    warning: Option<Warning>,
}

/// The ids of the parents that had not ended as this job wanted.
pub(crate) fn ids(job: &JobSpec) -> impl Iterator<Item = JobId> + '_ {
    job.extensions.after.iter().filter(|parent| is_unmet(parent)).map(|parent| parent.job)
}

/// A plan for jobs whose parents the call does not run again.
pub(crate) async fn plan(context: &ApiContext, view: &NodeView, parents: &[JobId]) -> Result<Plan, Problem> {
    let lineage = Lineage::read(context, view, parents).await?;
    Ok(retry::plan(&Selection::default(), lineage, PlanOptions::default()))
}

impl RetryParents {
    /// The newest runs of the parents that had not ended as `old` wanted. One that has again not ended so is left out with a
    /// warning, because the user asks for this job, unless it `still_blocks`.
    pub(super) async fn of(
        context: &ApiContext,
        view: &NodeView,
        plan: &Plan,
        old: &Job,
        still_blocks: impl Fn(&Job) -> bool,
    ) -> Result<Self, Problem> {
        let fields = &old.spec.extensions;
        let mut parents = Self::default();
        for (position, parent) in fields.after.iter().enumerate() {
            // Every retry keeps the parents whose files it gets.
            let is_source = position < fields.source_parents().len();
            if !is_unmet(parent) {
                parents.after.extend(is_source.then_some(*parent));
                continue;
            }
            let newest = plan.parent(parent).job;
            let is_kept = match context.batch(&view.ledger, newest) {
                _ if is_source => true,
                Some(batch) => batch.end().is_none_or(|end| parent.on.accepts(end)),
                None => context.job(view, newest).await?.is_some_and(|run| {
                    !run.state.is_terminal() || parent.on.accepts(run.state) || still_blocks(&run)
                }),
            };
            if is_kept {
                parents.after.push(Parent { job: newest, ended: None, ..*parent });
            } else if parents.warning.is_none() {
                let wanted = if parent.on == WantedEnd::Succeeded { "succeeded" } else { "ended as wanted" };
                parents.warning = Some(WarningCode::RetryWithoutParent.with(format!(
                    "the job starts without waiting for its parent {newest}, which has not {wanted}; to run both in order, cancel \
                     it and type: understudy retry {newest} {}",
                    old.id
                )));
            }
        }
        Ok(parents)
    }

    pub(super) fn add_to(&self, retry: &mut JobSpec) {
        retry.extensions.after.clone_from(&self.after);
        retry.extensions.warnings.extend(self.warning.clone());
    }
}
