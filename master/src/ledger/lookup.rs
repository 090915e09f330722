//! Access to single jobs. Most callers need only a part of a job, and a complete waiting job has to be built on each call.
//!
//! Also the counts and sizes, which are maintained with every change, and the restoring of jobs from a snapshot.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use protocol::{Job, JobId, JobSpec, JobState};

use super::{Ledger, bytes_of};
use crate::ledger::stored_job::StoredJob;

impl Ledger {
    /// Returns a job by its id, or `None` if it is not in the ledger. Open jobs always are; of ended ones, the latest.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<Arc<Job>> {
        self.jobs.get(&id).map(|stored| stored.job(id))
    }

    /// Returns true if [`Ledger::job`] would return the job.
    #[must_use]
    pub fn holds(&self, id: JobId) -> bool {
        self.jobs.get(&id).is_some()
    }

    /// Returns the job if it has changed since it was accepted. Every job with an attempt has. Faster than [`Ledger::job`].
    #[must_use]
    pub fn changed_job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.jobs.get(&id)?.changed()
    }

    /// The job of this idempotency key and the fingerprint of the request that created it, while the key is known.
    #[must_use]
    pub fn job_of_key(&self, key: &str) -> Option<(JobId, [u8; 32])> {
        self.keys.get(&Arc::from(key)).map(|record| (record.job, record.fingerprint))
    }

    /// The state of a job.
    #[must_use]
    pub fn state(&self, id: JobId) -> Option<JobState> {
        self.jobs.get(&id).map(StoredJob::state)
    }

    /// Returns true if a user holds the job, so that it gets no attempt.
    #[must_use]
    pub fn is_held(&self, id: JobId) -> bool {
        self.spec(id).is_some_and(|spec| spec.extensions.held)
    }

    /// The specification of a job, for placement. Its payload may be missing.
    #[must_use]
    pub fn spec(&self, id: JobId) -> Option<&Arc<JobSpec>> {
        self.jobs.get(&id).map(StoredJob::spec)
    }

    /// Size of a job's payload, or 0 if the job is not in the ledger.
    #[must_use]
    pub fn payload_bytes(&self, id: JobId) -> usize {
        self.jobs.get(&id).map_or(0, StoredJob::payload_bytes)
    }

    /// Copies a job's payload, so that it no longer keeps a larger buffer alive. The content does not change.
    pub fn detach_payload(&mut self, id: JobId) {
        if let Some(stored) = self.jobs.get_mut(&id) {
            stored.unshare();
        }
    }

    /// The position of a job in the order of acceptance ([`Job::order`]).
    #[must_use]
    pub fn order_of(&self, id: JobId) -> Option<u64> {
        self.jobs.get(&id).map(StoredJob::order)
    }

    /// The job with this order of acceptance, or `None` if it is not in the ledger.
    #[must_use]
    pub fn job_by_order(&self, order: u64) -> Option<JobId> {
        self.order.get(order)
    }

    /// Jobs in the ledger, newest first. With `below_order`, only those with a lower [`Job::order`].
    pub fn newest(&self, below_order: Option<u64>) -> impl Iterator<Item = Arc<Job>> + '_ {
        self.order.newest_below(below_order.unwrap_or(u64::MAX)).filter_map(|id| self.job(id))
    }

    /// Restores a job. Jobs must come in the order of acceptance. Returns false if the job's numbers do not fit, or if
    /// it is already there.
    pub(crate) fn restore_job(&mut self, job: Arc<Job>, key: Option<Arc<str>>, accepted_ms: u64) -> bool {
        let bytes = bytes_of(&job);
        let ending = job.ending.as_ref();
        let fits = self.order.restore(job.order, job.id)
            && ending.is_none_or(|ending| self.ended_jobs.restore(ending.number, job.id, bytes));
        self.totals.bytes += bytes;
        self.index(&job, true);
        if !job.state.is_terminal() {
            self.recodex.add(&job.spec, job.id);
            self.count_reader(&job.spec, true);
            self.count_withdrawn(&job.spec, true);
        }
        match job.state {
            JobState::Blocked => self.await_parents(job.order, &job.spec.extensions.after),
            // A parent may come after its children, if they were submitted together.
            state if state.is_terminal() => self.note_end(job.id, Some(state)),
            _ => {}
        }
        let (id, before) = (job.id, self.jobs.len());
        self.jobs.insert(id, StoredJob::restore(job, &mut self.specs, key, accepted_ms));
        fits && self.jobs.len() > before
    }

    /// Number of jobs in each state, for all states. Ended jobs count forever, even if their history is forgotten.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<JobState, u64> {
        JobState::ALL.iter().zip(self.totals.by_state).map(|(state, count)| (*state, count)).collect()
    }

    /// Bytes of all jobs in the ledger with their results: open jobs and the latest ended ones.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.totals.bytes
    }

    /// Number of jobs that have not ended.
    #[must_use]
    pub fn open_jobs(&self) -> u64 {
        let open = JobState::ALL.iter().zip(self.totals.by_state).filter(|(state, _)| !state.is_terminal());
        open.map(|(_, count)| count).sum()
    }

    /// Bytes of these jobs.
    #[must_use]
    pub fn open_bytes(&self) -> u64 {
        self.totals.bytes - self.ended_jobs.bytes()
    }
}
