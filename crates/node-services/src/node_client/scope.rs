//! What the role `own` sees. Its requests get a client that finds only its own jobs, batches and schedules, so handlers answer for
//! those of others as if they did not exist.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http_service::Caller;
use master::Ledger;
use protocol::{BatchRecord, JobId, JobSpec, Schedule};

use crate::NodeClient;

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
    /// workers, and an older leader gives programs to any node.
    fn runs_under_account(&self, job: &JobSpec) -> bool {
        let settings = &self.node.settings;
        let is_program =
            matches!(job.class.as_str(), "sh" | "python") || settings.classes.contains_key(&job.class);
        self.node.handle.has_accounts.load(Ordering::Relaxed) && is_program && job.account() == job.submitter
    }

    /// Gives new jobs what their submitter cannot choose. The programs of the role `own` are isolated, whoever submits them, and so
    /// are those that get the secrets of a name, unless they run under their submitter's account. What that role submits itself has its own limit keys.
    pub fn confine(&self, jobs: &mut [Arc<JobSpec>]) {
        let security = &self.node.settings.security;
        if security.tokens.is_none() {
            return;
        }
        for job in jobs.iter_mut().filter(|job| !job.submitter.is_empty()) {
            let is_own = self.scope.is_some() || security.has_role_own(&job.submitter);
            if !is_own && job.extensions.secrets.is_empty() {
                continue;
            }
            let job = Arc::make_mut(job);
            if let Some(limits) = &mut job.extensions.limits {
                limits.key = self.prefixed(&limits.key);
            }
            if !self.runs_under_account(job) {
                job.isolate();
            }
        }
    }
}
