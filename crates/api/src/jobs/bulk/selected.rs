//! The jobs that a retry by filter means, and those among them that had failed because of others. Without changes, one whose parent
//! is selected too follows the new run of that parent, in whichever call of a series that is made. The others are retried here.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use http_service::Problem;
use master::Ledger;
use node::NodeView;
use node_services::problem;
use node_services::retry::Plan;
use protocol::{Job, JobId, Warning, WarningCode};
use storage::{JobFilter, ListedJob, Retries, retry_key};

use super::{CallMark, JobSelection, RetryResult, confirmed_view, retry_once};
use crate::context::ApiContext;
use crate::jobs::complete_filter;
use crate::jobs::retry::RetryOptions;
use crate::jobs::unmet_parents::{self, RetryParents};
use crate::limits::{BATCH_READS, CONFIRM_PATIENCE};

/// The jobs that a series of calls selects.
pub(super) struct Selected {
    of_this_call: BTreeSet<JobId>,
    filter: JobFilter,
    has_other_calls: bool,
    ledger: Ledger,
    /// Empty if the selection includes retried jobs.
    retries: Arc<Retries>,
}

impl Selected {
    pub(super) async fn read(
        context: &ApiContext,
        selection: &JobSelection,
        view: &NodeView,
        jobs: &[ListedJob],
        has_next: bool,
    ) -> Result<Self, Problem> {
        let mut filter = selection.filter.clone();
        complete_filter(&mut filter, selection.node.as_deref(), &view.ledger)?;
        filter.end.own_retries = None;
        let of_this_call = jobs.iter().map(|listed| listed.job.id).collect();
        let mut retries = Arc::default();
        if !selection.includes_retried
            && let Some(history) = context.node.handle.history.now()
            && let Some(oldest) = jobs.last()
        {
            // The parents of these jobs may be among those of later calls.
            let lowest = if has_next { 0 } else { oldest.job.order };
            retries =
                history.retries(&view.ledger, lowest).await.map_err(|error| problem::history(&error))?;
        }
        let has_other_calls = has_next || selection.below.is_some();
        Ok(Self { of_this_call, filter, has_other_calls, ledger: view.ledger.clone(), retries })
    }

    pub(super) fn contains(&self, job: &Job) -> bool {
        // A job with a key stays, so that a repeated call gets the retry that it has made.
        if self.retries.of(job.id).is_some() && !self.has_retry_key(job.id) {
            return false;
        }
        self.of_this_call.contains(&job.id) || (self.has_other_calls && self.filter.surely_matches(job))
    }

    fn has_retry_key(&self, id: JobId) -> bool {
        self.ledger.job_of_key(&retry_key(id)).is_some()
    }

    /// Warns of selected `dependents` that have no retry. `retried` has the old and the new id of each job that the call has made.
    pub(super) fn skipped_warning(
        &self,
        dependents: &[ListedJob],
        retried: &[(JobId, JobId)],
    ) -> Option<Warning> {
        let mut skipped: BTreeSet<JobId> = dependents.iter().map(|listed| listed.job.id).collect();
        for (old, _) in retried {
            skipped.remove(old);
        }
        skipped.retain(|id| !self.has_retry_key(*id));
        let first = skipped.first()?;
        let jobs = text::counted(skipped.len() as u64, "job");
        Some(WarningCode::RetrySkipped.with(format!(
            "skipped {jobs} that had failed as dependency, such as {first}; retry the job that failed first with --dependents, \
             or retry such a job by its id to change it"
        )))
    }

    /// Retries those of the jobs that follow no selected parent.
    pub(super) async fn retry_dependents(
        &self,
        context: &ApiContext,
        jobs: &[ListedJob],
        call: CallMark,
        options: &RetryOptions,
    ) -> Result<Vec<RetryResult>, Problem> {
        let view = confirmed_view(context, CONFIRM_PATIENCE).await?;
        let parents: Vec<JobId> =
            jobs.iter().flat_map(|listed| unmet_parents::ids(&listed.job.spec)).collect();
        let plan = unmet_parents::plan(context, &view, &parents).await?;
        // `--state failed` does not ask for a job to go without its cancelled parent.
        let in_any_state = JobFilter { states: Vec::new(), ..self.filter.clone() };
        let one = async |job: &Job| {
            if self.has_retried_parent(context, &view, &plan, job, call).await? {
                return Ok(None);
            }
            let still_blocks = |parent: &Job| in_any_state.surely_matches(parent);
            let parents = RetryParents::of(context, &view, &plan, job, still_blocks).await?;
            let spec = |old: &Job| {
                let mut spec = options.changed(old)?;
                parents.add_to(&mut spec);
                Ok(spec)
            };
            retry_once(context, &view, job.id, call, spec).await
        };
        let mut done = Vec::new();
        for chunk in jobs.chunks(BATCH_READS) {
            let mut retries = Vec::new();
            for listed in chunk {
                retries.push(one(&listed.job));
            }
            for retried in join_all(retries).await {
                done.extend(retried?);
            }
        }
        Ok(done)
    }

    /// Whether this series of calls retries a parent that had not ended as the job wanted, or the newest run of one.
    async fn has_retried_parent(
        &self,
        context: &ApiContext,
        view: &NodeView,
        plan: &Plan,
        job: &Job,
        call: CallMark,
    ) -> Result<bool, Problem> {
        for parent in &job.spec.extensions.after {
            if parent.ended.is_none_or(|end| parent.on.accepts(end)) {
                continue;
            }
            for run in BTreeSet::from([parent.job, plan.parent(parent).job]) {
                let retried_before = view.ledger.job_of_key(&retry_key(run));
                if retried_before.is_none_or(|(_, mark)| call.has_key_of(mark))
                    && context.job(view, run).await?.is_some_and(|run| self.contains(&run))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
