//! What the role `own` sees. Its requests get a client that finds only its own jobs, batches and schedules, so handlers answer for
//! those of others as if they did not exist.

use std::sync::Arc;

use http_service::{Caller, Problem, ProblemKind};
use master::{AccountRecord, Ledger};
use protocol::{BatchRecord, JobId, JobSpec, Schedule};

use crate::NodeClient;
use crate::limits::APPLY_PATIENCE;

/// Stands between the owner and the name of a schedule or a limit key. No name of a token has it.
const SEPARATOR: char = ':';

impl NodeClient {
    /// The client for a request of this caller.
    pub fn for_caller(self, caller: &Caller) -> Self {
        Self { scope: caller.scope().map(Arc::from), ..self }
    }

    /// Whether the caller may know of this job.
    pub fn sees(&self, job: &JobSpec) -> bool {
        self.scope.as_deref().is_none_or(|name| name == job.submitter)
    }

    /// The same for an open job.
    pub fn sees_id(&self, ledger: &Ledger, id: JobId) -> bool {
        self.scope.is_none() || ledger.spec(id).is_some_and(|job| self.sees(job))
    }

    /// The same for a batch.
    pub fn sees_batch(&self, batch: &BatchRecord) -> bool {
        self.scope.is_none() || self.scope.as_deref() == batch.submitter.as_deref()
    }

    /// The batch, if the caller may know of it.
    pub fn batch<'a>(&self, ledger: &'a Ledger, id: JobId) -> Option<&'a Arc<BatchRecord>> {
        ledger.batch(id).filter(|batch| self.sees_batch(batch))
    }

    /// Whether the caller may know of this schedule.
    pub fn sees_schedule(&self, schedule: &Schedule) -> bool {
        schedule.spec.jobs().iter().all(|job| self.sees(job))
    }

    /// Puts the owner before a name that all submitters would share otherwise, unless it stands there already.
    pub fn prefixed(&self, name: &str) -> String {
        match self.scope.as_deref() {
            Some(owner)
                if !name.is_empty() && name.split_once(SEPARATOR).is_none_or(|(first, _)| first != owner) =>
            {
                format!("{owner}{SEPARATOR}{name}")
            }
            _ => name.to_string(),
        }
    }

    /// Whether only nodes with accounts will run this job, and under one that its submitter has alone. Other classes may go to attached
    /// workers. The record has no classes until all nodes are updated.
    fn runs_under_account(&self, job: &JobSpec, record: &AccountRecord) -> bool {
        let is_program = matches!(job.class.as_str(), "sh" | "python")
            || record.rules.classes.contains(&job.class)
            || self.node.settings.classes.contains_key(&job.class);
        record.is_on && is_program && job.account() == job.submitter
    }

    /// What the cluster has recorded of accounts. This node may be behind, as after its start. So a majority is asked unless `is_used`
    /// says of its record what the node's own setting suggests.
    pub(crate) async fn account_record(
        &self,
        is_used: impl Fn(&AccountRecord) -> bool,
    ) -> Result<AccountRecord, Problem> {
        let has_setting = self.node.settings.accounts_group.is_some();
        let known = self.recent_view().await.map(|view| view.accounts.clone()).unwrap_or_default();
        if is_used(&known) == has_setting {
            return Ok(known);
        }
        let view = self.majority_view(APPLY_PATIENCE, "no majority can be reached; repeating is safe").await;
        let ledger = view.map_err(Problem::not_accepted)?.ledger;
        if has_setting && !ledger.accounts().is_on && ledger.level() >= protocol::accounts::LEVEL {
            let detail = "the leader has not heard yet that this node has accounts; repeating is safe";
            return Err(Problem::new(ProblemKind::Starting, detail).not_accepted());
        }
        Ok(ledger.accounts().clone())
    }

    fn is_confined(&self, job: &JobSpec) -> bool {
        let security = &self.node.settings.security;
        if security.tokens.is_none() || job.submitter.is_empty() {
            return false;
        }
        self.scope.is_some() || security.has_role_own(&job.submitter) || !job.extensions.secrets.is_empty()
    }

    /// Gives new jobs what their submitter cannot choose. The programs of the role `own` are isolated, whoever submits them, and so
    /// are those that get the secrets of a name, unless they run under their submitter's account. What that role submits itself has its own limit keys.
    pub async fn confine(&self, jobs: &mut [Arc<JobSpec>]) -> Result<(), Problem> {
        let mut confined: Vec<&mut JobSpec> =
            jobs.iter_mut().filter(|job| self.is_confined(job)).map(Arc::make_mut).collect();
        for job in &mut confined {
            if let Some(limits) = &mut job.extensions.limits {
                limits.key = self.prefixed(&limits.key);
            }
        }
        confined.retain(|job| job.lacks_isolation());
        if confined.is_empty() {
            return Ok(());
        }
        let is_used = |record: &_| confined.iter().all(|job| self.runs_under_account(job, record));
        let record = Box::pin(self.account_record(is_used)).await?;
        for job in confined {
            if !self.runs_under_account(job, &record) {
                job.isolate();
            }
        }
        Ok(())
    }
}
