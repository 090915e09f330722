//! What the retry of a job waits for that had failed because of its parents. Without them, it would do what it was not to do.

use std::collections::BTreeMap;

use http_service::Problem;
use node::NodeView;
use protocol::{Job, JobId, JobSpec, Parent, Warning, WarningCode};

use super::dependents::is_unmet;
use crate::context::ApiContext;
use crate::limits::SCANNED_JOBS;

/// The retries among the newest jobs.
pub(super) struct NewestRuns {
    view: NodeView,
    /// The newest retry of each job.
    retries: BTreeMap<JobId, JobId>,
}

/// The parents of a retry, and the warning if it goes without one.
#[derive(Default)]
pub(super) struct RetryParents {
    after: Vec<Parent>,
    warning: Option<Warning>,
}

impl RetryParents {
    pub(super) fn add_to(&self, retry: &mut JobSpec) {
        retry.extensions.after.extend(&self.after);
        retry.extensions.warnings.extend(self.warning.clone());
    }
}

impl NewestRuns {
    pub(super) async fn read(view: NodeView) -> Self {
        let ledger = view.ledger.clone();
        let scan = move || {
            let mut retries = BTreeMap::new();
            for job in ledger.newest(None).take(SCANNED_JOBS) {
                if let Some(old) = job.spec.extensions.retry_of {
                    retries.entry(old).or_insert(job.id);
                }
            }
            retries
        };
        Self { view, retries: tokio::task::spawn_blocking(scan).await.unwrap_or_default() }
    }

    /// The newest runs of the parents that had not ended as `old` wanted. One that has again not ended so is left out with a
    /// warning, because the user asks for this job, unless it `still_blocks`.
    pub(super) async fn parents_of(
        &self,
        context: &ApiContext,
        old: &Job,
        still_blocks: impl Fn(&Job) -> bool,
    ) -> Result<RetryParents, Problem> {
        let fields = &old.spec.extensions;
        let mut parents = RetryParents::default();
        // Every retry keeps the parents whose files it gets.
        for parent in
            fields.after.iter().skip(fields.source_parents().len()).filter(|parent| is_unmet(parent))
        {
            let mut newest = parent.job;
            while let Some(retry) = self.retries.get(&newest) {
                newest = *retry;
            }
            let is_kept = match context.batch(&self.view.ledger, newest) {
                Some(batch) => batch.end().is_none_or(|end| parent.on.accepts(end)),
                None => context.job(&self.view, newest).await?.is_some_and(|run| {
                    !run.state.is_terminal() || parent.on.accepts(run.state) || still_blocks(&run)
                }),
            };
            if is_kept {
                parents.after.push(Parent { job: newest, ended: None, ..*parent });
            } else if parents.warning.is_none() {
                parents.warning = Some(WarningCode::RetryWithoutParent.with(format!(
                    "the job starts without waiting for its parent {newest}, which has not {}; to run both in order, cancel \
                     it and type: understudy retry {newest} {}",
                    if parent.on == protocol::WantedEnd::Succeeded { "succeeded" } else { "ended as wanted" },
 old.id
                )));
            }
        }
        Ok(parents)
    }
}
