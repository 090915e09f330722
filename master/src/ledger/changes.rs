//! All changes of jobs. They maintain every index and total of the ledger.

use alloc::sync::Arc;

use protocol::{EndRecord, Job, JobId, JobSpec, JobState, Revision};

use super::{Ledger, bytes_of, is_partial, level_of, result_bytes, state_index};
use crate::ledger::ended_jobs::EndMark;
use crate::ledger::sharded_map::JobBitmap;
use crate::ledger::stored_job::StoredJob;
use crate::ledger::usage::OpenRecords;
use crate::limits::LedgerLimits;

impl Ledger {
    /// Adds a new job and assigns its order. It is queued, or scheduled or blocked if it may not start yet.
    pub(crate) fn add(
        &mut self,
        id: JobId,
        spec: &JobSpec,
        (rev, submitted_wall_ms): (Revision, u64),
        key: Option<Arc<str>>,
    ) {
        let order = self.order.push(id);
        self.totals.bytes += spec.weight_bytes();
        self.recodex.add(spec, id);
        self.count_reader(spec, true);
        self.count_withdrawn(spec, true);
        let accepted = (key, self.clock_ms);
        let stored = StoredJob::new((spec, &mut self.specs), order, submitted_wall_ms, rev, accepted);
        self.totals.by_state[state_index(stored.state())] += 1;
        self.count_for_submitter(spec, stored.state(), true);
        match stored.state() {
            JobState::Scheduled => self.scheduled.insert(order),
            JobState::Blocked => {
                self.blocked.insert(order);
                self.await_parents(order, &spec.extensions.after);
            }
            _ => self.queued[level_of(spec)].insert(order),
        }
        self.jobs.insert(id, stored);
    }

    /// Counts a job's time in the queue from now on: waiting for anything else earns it no priority.
    pub(crate) fn restart_queue_time(&mut self, id: JobId) {
        if let Some(stored) = self.jobs.get_mut(&id) {
            stored.accepted_ms = self.clock_ms;
        }
    }

    /// Replaces the specification of a blocked job by one with the same parents and priority.
    pub(crate) fn replace_spec(&mut self, id: JobId, spec: Arc<JobSpec>) {
        if let Some(stored) = self.jobs.get_mut(&id) {
            self.totals.bytes = self.totals.bytes - stored.bytes() + spec.weight_bytes();
            Arc::make_mut(stored.job_mut(id)).spec = spec;
        }
    }

    /// Changes a job. All other changes go through this function: it maintains every index and total, and asserts the
    /// invariants of ended jobs. Returns the job's batch and its state if the change has ended the job.
    pub(crate) fn change(
        &mut self,
        id: JobId,
        rev: Revision,
        change: impl FnOnce(&mut Job),
    ) -> Option<(JobId, JobState)> {
        let current = |this: &mut Self| match this.jobs.get_mut(&id) {
            Some(stored) => Arc::clone(stored.job_mut(id)),
            None => unreachable!("only known jobs are changed"),
        };
        let before = current(self);
        self.index(&before, false);
        let open_records = OpenRecords::of(&before);
        // Drops this reference first: `make_mut` copies a job that is shared.
        let (state, result) = (before.state, before.result.clone());
        let carried_bytes = before.spec.extensions.carried_bytes() as u64;
        drop(before);
        let ending = EndRecord { number: self.ended_jobs.last() + 1, rev, clock_ms: self.clock_ms };
        let Some(stored) = self.jobs.get_mut(&id) else { unreachable!("only known jobs are changed") };
        let shared = stored.job_mut(id);
        let job = Arc::make_mut(shared);
        change(job);
        job.rev = rev;
        if job.state.is_terminal() && !state.is_terminal() {
            job.ending = Some(ending);
        }
        let (after, key) = (Arc::clone(shared), stored.key.clone());
        if state.is_terminal() && !self.is_mutant() {
            assert!(after.state == state, "terminal_is_final: {id} was {} already", state.name());
            let is_first = state == JobState::Cancelled && result.as_deref().is_none_or(is_partial);
            assert!(after.result == result || is_first, "one_result: {id} has its result already");
        }
        let before_bytes = result.map_or(0, |outcome| result_bytes(&outcome));
        let after_bytes = after.result.as_ref().map_or(0, |outcome| result_bytes(outcome));
        self.totals.bytes = self.totals.bytes - before_bytes + after_bytes;
        self.totals.bytes = self.totals.bytes - carried_bytes + after.spec.extensions.carried_bytes() as u64;
        self.index(&after, true);
        self.count_usage(open_records, &after);
        if state == JobState::Blocked && after.state != state {
            self.stop_awaiting(after.order, &after.spec.extensions.after);
        }
        if state.is_terminal() {
            self.ended_jobs.update_bytes(before_bytes, after_bytes);
        } else if after.state.is_terminal() {
            self.recodex.remove(&after);
            self.count_reader(&after.spec, false);
            self.count_withdrawn(&after.spec, false);
            self.on_end(&after, key);
            return after.spec.extensions.batch.map(|batch| (batch, after.state));
        }
        None
    }

    fn on_end(&mut self, job: &Job, key: Option<Arc<str>>) {
        self.note_end(job.id, Some(job.state));
        let bytes = bytes_of(job);
        self.ended_jobs.push(job.id, bytes);
        self.totals.ended_bytes += bytes;
        let number = self.ended_jobs.last();
        let (clock_ms, wall_ms, bytes) = (self.clock_ms, self.wall_ms, self.totals.ended_bytes);
        self.end_times.record(EndMark { number, clock_ms, wall_ms, bytes });
        if let Some(key) = key {
            self.keys.move_to_ended(key, number, self.limits.ended_keys);
        }
    }

    /// Removes the jobs that ended first until the limits hold. Called at the start of an entry, so that all jobs an
    /// entry has changed can still be read after it.
    pub(crate) fn trim_ended(&mut self) {
        let LedgerLimits { ended_jobs, ended_bytes, .. } = self.limits;
        while self.ended_jobs.is_over(ended_jobs, ended_bytes, self.retention_floor.upto) {
            let oldest = self.ended_jobs.oldest();
            let Some((id, stored)) = oldest.and_then(|id| Some((id, self.jobs.remove(&id)?))) else {
                unreachable!("acked_survives: a job leaves the ledger once")
            };
            self.forget_awaited(id);
            let bytes = stored.bytes();
            self.ended_jobs.pop(bytes);
            self.order.remove(stored.order());
            self.totals.bytes -= bytes;
            self.digest.add(&id);
        }
    }

    /// Removes the records of the batches that ended first until the limits hold.
    pub(crate) fn trim_batches(&mut self) {
        while let Some(id) = self.batches.trim(self.limits.ended_batches) {
            self.digest.add(&id);
        }
    }

    /// Adds a job to the indexes of its state, or removes it from them.
    pub(super) fn index(&mut self, job: &Job, added: bool) {
        self.count_for_submitter(&job.spec, job.state, added);
        let count = &mut self.totals.by_state[state_index(job.state)];
        *count = if added { *count + 1 } else { *count - 1 };
        let update =
            |orders: &mut JobBitmap| if added { orders.insert(job.order) } else { orders.remove(job.order) };
        match (job.state, job.current()) {
            (JobState::Queued, _) => update(&mut self.queued[level_of(&job.spec)]),
            (JobState::Scheduled, _) => update(&mut self.scheduled),
            (JobState::Blocked, _) => update(&mut self.blocked),
            (_, Some(attempt)) => {
                let running = Arc::make_mut(&mut self.running);
                let orders = running.entry(attempt.node).or_default();
                update(orders);
                if orders.len() == 0 {
                    running.remove(&attempt.node);
                }
                if let Some(limits) = &job.spec.extensions.limits {
                    self.key_usage.count_running(&limits.key, added);
                }
                self.recodex.count_running(&job.spec, added);
            }
            _ => {}
        }
    }
}
