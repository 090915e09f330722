//! Submits several jobs with one command, and retries and cancels the jobs of a batch.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::EntryApplier;
use protocol::{
    Answer, Batch, BatchCounts, BatchRecord, BatchRound, FinalJob, ForwardId, JobExtensions, JobId, JobSpec,
    JobState, Mutant, Refusal, RoundStart, WantedEnd,
};

impl EntryApplier<'_> {
    /// Accepts all jobs of the batch or none. If the whole batch would exceed a limit, the whole batch is refused. With `round`,
    /// the jobs begin that round of a batch with a record.
    pub(super) fn submit_all(&mut self, batch: &Batch, round: Option<&BatchRound>, origin: &ForwardId) {
        self.decide_once(origin, (batch.first, batch.specs.len()), |this| {
            this.decide_all(batch, round, origin)
        });
    }

    fn decide_all(&mut self, batch: &Batch, round: Option<&BatchRound>, origin: &ForwardId) -> Answer {
        let mut key: Option<Arc<str>> = batch.key.as_deref().map(Arc::from);
        let jobs = batch.specs.len() as u32;
        let repeated = self.repeated_answer(batch.first, key.as_ref(), &batch.fingerprint, origin.gateway);
        match repeated {
            Some(Answer::Accepted { job: first, replayed }) => {
                return Answer::AllAccepted { first, jobs, replayed };
            }
            Some(answer) => return answer,
            None => {}
        }
        if let Some(answer) = self.refusal(u64::from(jobs)).or_else(|| self.unsettled_batch(batch)) {
            return answer;
        }
        let limited = self.ledger.quota_refusal(&batch.specs);
        if let Some(refusal) = limited.or_else(|| self.begin_round(round?).err()) {
            return Answer::Refused(refusal);
        }
        for (job, spec) in batch.jobs() {
            self.accept(job, spec, key.take(), &batch.fingerprint, origin.gateway);
        }
        if let Some(round) = round {
            // Nothing is left to wait for if only the final job is retried.
            self.check_items(round.batch);
        }
        Answer::AllAccepted { first: batch.first, jobs, replayed: false }
    }

    /// Makes the record of a new batch, or opens that of a retried one. The jobs are accepted next.
    pub(super) fn begin_round(&mut self, round: &BatchRound) -> Result<(), Refusal> {
        let (id, jobs) = (round.batch, &round.jobs);
        let last = jobs.jobs().last().filter(|_| round.has_final).map(|(job, spec)| {
            let wanted = spec.extensions.after.iter().find(|parent| parent.job == id);
            FinalJob { job, on: wanted.map_or(WantedEnd::Ended, |parent| parent.on), end: None }
        });
        let items = (jobs.specs.len() - usize::from(last.is_some())) as u32;
        let is_known = self.ledger.batch(id).is_some();
        match &round.start {
            RoundStart::First { name, webhooks } if !is_known => {
                let wall_ms = self.ledger.wall_ms;
                let first =
                    jobs.specs.first().filter(|_| self.ledger.level() >= protocol::level::OWNERS_LEVEL);
                self.ledger.batches.add(BatchRecord {
                    id,
                    name: name.clone(),
                    submitter: first.map(|spec| spec.submitter.clone()).filter(|name| !name.is_empty()),
                    order: 0,
                    round: 1,
                    counts: BatchCounts { open: items, ..BatchCounts::default() },
                    final_job: last,
                    jobs: (jobs.first, jobs.specs.len() as u32),
                    retried: Arc::default(),
                    unsuccessful: Arc::default(),
                    webhooks: webhooks.clone(),
                    submitted_wall_ms: wall_ms,
                    started_wall_ms: wall_ms,
                    finished_wall_ms: None,
                    ending: None,
                    steps: jobs
                        .specs
                        .iter()
                        .filter_map(|spec| spec.extensions.step.as_deref())
                        .map(Into::into)
                        .collect(),
                });
            }
            RoundStart::Retry { ended } if is_known => {
                self.check_retry(round, *ended)?;
                self.ledger.reopen_batch(id);
                self.replace_items(id, &jobs.specs[..items as usize]);
                self.ledger.batches.change(id, |record| {
                    record.final_job = last.or(record.final_job);
                    record.jobs = (jobs.first, jobs.specs.len() as u32);
                    record.retried = Arc::default();
                });
            }
            _ => return Err(if is_known { Refusal::BatchOpen { batch: id } } else { Refusal::NotFound }),
        }
        self.ledger.batches.note_submitters(id, &jobs.specs);
        Ok(())
    }

    /// Checks that the last round of a batch has ended, and that each job replaces another one that did not succeed.
    fn check_retry(&self, round: &BatchRound, ended: u32) -> Result<(), Refusal> {
        let record = self.ledger.batch(round.batch).ok_or(Refusal::NotFound)?;
        let mut replaced: Vec<Option<JobId>> =
            round.jobs.specs.iter().map(|spec| spec.extensions.retry_of).collect();
        let last = if round.has_final { replaced.pop() } else { None };
        let may_repeat = self.ledger.level() >= protocol::level::FINAL_AGAIN_LEVEL;
        let is_last = |old: Option<JobId>| {
            record.final_job.is_some_and(|last| {
                Some(last.job) == old && (may_repeat || last.end != Some(JobState::Succeeded))
            })
        };
        let items: BTreeSet<JobId> = replaced.iter().flatten().copied().collect();
        let fits = record.round == ended
            && record.finished_wall_ms.is_some()
            && last.is_none_or(is_last)
            && items.len() == replaced.len()
            && items.iter().all(|old| record.unsuccessful.contains_key(old));
        if fits { Ok(()) } else { Err(Refusal::BatchOpen { batch: round.batch }) }
    }

    /// Counts items as open whose jobs are replaced by these.
    fn replace_items(&mut self, batch: JobId, retries: &[Arc<JobSpec>]) {
        if self.ledger.breaks(Mutant::CountsRetries) {
            self.ledger.batches.change(batch, |record| record.counts.open += retries.len() as u32);
            return;
        }
        self.ledger.batches.change(batch, |record| {
            for retry in retries.iter().map(|spec| &spec.extensions) {
                let failure =
                    retry.retry_of.and_then(|old| Arc::make_mut(&mut record.unsuccessful).remove(&old));
                let Some(state) = failure.or(retry.forced.as_ref().map(|_| JobState::Succeeded)) else {
                    continue;
                };
                let position = retry.step.as_ref().map(|step| step.position);
                record.change_counts(position, |counts| {
                    *counts.of(state) -= 1;
                    counts.open += 1;
                });
                if retry.forced.as_ref().is_some_and(|forced| forced.was_cached)
                    && let Some(step) = position.and_then(|position| record.steps.get_mut(position))
                {
                    step.cached = step.cached.saturating_sub(1);
                }
            }
        });
    }

    /// Lets a job that is retried by itself count for the batch of the earlier one, and returns its specification. If that one does
    /// not count any more, because it was retried before or its batch is forgotten, the new job belongs to no batch.
    pub(super) fn in_batch(&mut self, job: JobId, spec: &Arc<JobSpec>) -> Arc<JobSpec> {
        let Some(batch) = spec.extensions.batch else { return Arc::clone(spec) };
        if spec.extensions.retry_of.is_some_and(|old| self.retry_in_batch(batch, old, job, spec)) {
            return Arc::clone(spec);
        }
        let extensions = JobExtensions { batch: None, ..spec.extensions.clone() };
        Arc::new(JobSpec { extensions, ..JobSpec::clone(spec) })
    }

    fn retry_in_batch(&mut self, batch: JobId, old: JobId, new: JobId, spec: &Arc<JobSpec>) -> bool {
        let Some(record) = self.ledger.batch(batch) else { return false };
        let has_ended = record.finished_wall_ms.is_some();
        let is_final = record.final_job.is_some_and(|last| last.job == old);
        let counts = match &record.final_job {
            // While items are open, the final job must not start.
            Some(last) if is_final => has_ended && last.end != Some(JobState::Succeeded),
            _ if self.is_forced(record, old, spec) => true,
            _ => record.unsuccessful.contains_key(&old),
        };
        if !counts {
            return false;
        }
        if has_ended {
            self.ledger.reopen_batch(batch);
        }
        if !is_final {
            self.replace_items(batch, core::slice::from_ref(spec));
        }
        self.ledger.batches.change(batch, |record| {
            if let Some(last) = record.final_job.as_mut().filter(|_| is_final) {
                (last.job, last.end) = (new, None);
            }
            Arc::make_mut(&mut record.retried).insert(old, new);
        });
        self.ledger.batches.note_submitters(batch, core::slice::from_ref(spec));
        true
    }

    /// Whether a retry replaces a job that has succeeded. The record does not name those, so this relies on the gateway, and on the
    /// idempotency key that all forced retries of one job have.
    fn is_forced(&self, record: &BatchRecord, old: JobId, retry: &JobSpec) -> bool {
        let step = retry.extensions.step.as_ref().and_then(|step| record.steps.get(step.position));
        let counts = step.map_or(record.counts, |step| step.counts);
        retry.extensions.forced.is_some()
            && self.ledger.level() >= protocol::forced::LEVEL
            && counts.succeeded > 0
            && !record.retried.contains_key(&old)
    }

    /// Cancels all open jobs of a batch at once, so that none starts because another one was cancelled.
    pub(super) fn cancel_batch(&mut self, batch: JobId, origin: &ForwardId) {
        self.decide_once(origin, (batch, 0), |this| {
            let Some(record) = this.ledger.batch(batch) else { return Answer::Refused(Refusal::NotFound) };
            match record.end() {
                Some(JobState::Cancelled) => return Answer::Done,
                Some(_) => return Answer::Refused(Refusal::Ended { job: batch }),
                None => {}
            }
            // The final job comes first: it must not start when the others have ended.
            let jobs: Vec<JobId> = record.newest_jobs().collect();
            for job in jobs {
                this.cancel(job);
            }
            Answer::Done
        });
    }
}
