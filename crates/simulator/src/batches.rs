//! Simulated clients that submit batches, cancel them and retry what did not succeed, and the invariant `batch_counts`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::{
    Batch, BatchCounts, BatchRecord, BatchRound, FactKind, Job, JobExtensions, JobId, JobSpec, JobState,
    Parent, Request, RoundStart, WantedEnd,
};

use crate::clients::ClientOperation;
use crate::invariants::{CheckResult, ClientRequest, InvariantChecker, must};
use crate::world::World;

/// Clients change one of so many of the newest batches.
const NEWEST: usize = 10;

/// A batch according to the agreed history.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchHistory {
    /// The newest job of each item.
    items: BTreeSet<JobId>,
    /// The newest final job.
    last: Option<JobId>,
    /// The final job that was released last, and how the items had ended then.
    released: Option<(JobId, JobState)>,
    /// The last round that ended.
    round: u32,
}

impl InvariantChecker {
    /// `batch_counts`: a retried job takes the place of one that did not succeed. So the final job succeeds once at most in a round.
    pub(crate) fn accepted_in_batch(&mut self, job: &Job) -> CheckResult {
        let JobExtensions { batch: Some(batch), retry_of, after, .. } = &job.spec.extensions else {
            return Ok(());
        };
        let known = self.batches.entry(*batch).or_default();
        let is_final = after.iter().any(|parent| parent.job == *batch)
            || (retry_of.is_some() && known.last == *retry_of);
        let replaced = if is_final {
            known.last.replace(job.id)
        } else {
            known.items.insert(job.id);
            retry_of.filter(|old| known.items.remove(old))
        };
        let state = replaced.and_then(|old| self.jobs.get(&old)).map(|old| old.state);
        let fits = matches!(state, None | Some(JobState::Failed | JobState::Cancelled));
        must(replaced == *retry_of && fits, "batch_counts", || {
            format!("{} replaces {retry_of:?} in {batch}, which is {state:?}", job.id)
        })
    }

    /// The items of a batch by the state of their newest job.
    fn count_items(&self, batch: &BatchHistory) -> BatchCounts {
        let mut counts = BatchCounts::default();
        for job in batch.items.iter().filter_map(|id| self.jobs.get(id)) {
            *counts.of(job.state) += 1;
        }
        counts
    }

    /// Notes that a job was released, if it is the final one of a batch whose items have ended.
    pub(crate) fn released_in_batch(&mut self, job: JobId) {
        let batch = self.batches.iter().find(|(_, batch)| batch.last == Some(job));
        let ended = batch.and_then(|(id, batch)| Some((*id, self.count_items(batch).end()?)));
        if let Some((id, end)) = ended
            && let Some(batch) = self.batches.get_mut(&id)
        {
            batch.released = Some((job, end));
        }
    }

    /// How the items of a batch ended, for its final job.
    pub(crate) fn batch_end(&self, id: JobId, child: JobId) -> Option<JobState> {
        let batch = self.batches.get(&id)?;
        match batch.released {
            // A job that was retried since does not stop the final one.
            Some((released, end)) if released == child => Some(end),
            _ => self.count_items(batch).end(),
        }
    }

    /// `batch_counts`: a batch ends once in each round, when all its jobs have ended, and its counts are those of the newest jobs.
    pub(crate) fn batch_ended(&mut self, fact: &FactKind) -> CheckResult {
        let FactKind::BatchEnded { batch: id, round, counts, .. } = *fact else { return Ok(()) };
        let known = self.batches.get(&id).cloned().unwrap_or_default();
        let (right, last) = (self.count_items(&known), known.last.and_then(|last| self.jobs.get(&last)));
        let has_ended = right.open == 0 && last.is_none_or(|last| last.state.is_terminal());
        must(has_ended && counts == right && round == known.round + 1, "batch_counts", || {
            format!("round {round} of {id} ends with {counts:?}, right is {right:?} in {known:?}")
        })?;
        if let Some(batch) = self.batches.get_mut(&id) {
            batch.round = round;
        }
        Ok(())
    }
}

impl World<'_> {
    /// Makes a batch of these jobs, whose ids begin with `first`. Sometimes it gets a final job.
    pub(crate) fn new_batch(&mut self, first: JobId, mut specs: Vec<Arc<JobSpec>>) -> BatchRound {
        let batch = JobId(first.0.wrapping_sub(1));
        let has_final = specs.len() > 1 && self.rng.percent(60);
        if let Some(last) = specs.last_mut().filter(|_| has_final) {
            let on = if self.rng.percent(50) { WantedEnd::Ended } else { WantedEnd::Succeeded };
            let extensions = &mut Arc::make_mut(last).extensions;
            extensions.after = vec![Parent { job: batch, on, ended: None }];
            extensions.start = None;
        }
        for spec in &mut specs {
            Arc::make_mut(spec).extensions.batch = Some(batch);
        }
        let jobs = Batch { first, specs, key: None, fingerprint: [0; 32] };
        BatchRound {
            batch,
            start: RoundStart::First { name: "batch".to_string(), webhooks: Vec::new() },
            has_final,
            jobs,
        }
    }

    /// Cancels an open batch, or retries an ended one or one of its jobs, through a running node. Nobody repeats the request.
    pub(crate) fn change_batch(&mut self) {
        let Some(host) = self.pick_serving() else { return };
        let Some(ledger) = self.nodes[host].running.as_ref().map(|running| running.core.ledger()) else {
            return;
        };
        let newest: Vec<Arc<BatchRecord>> = ledger.newest_batches(None).take(NEWEST).cloned().collect();
        if newest.is_empty() {
            return;
        }
        let record = Arc::clone(&newest[self.rng.index(newest.len())]);
        if record.end().is_none() && self.rng.percent(50) {
            self.ask(host, ClientOperation::Unchecked, Request::CancelBatch { batch: record.id });
        } else if record.end().is_none() || self.rng.percent(30) {
            self.retry_one(host, &record);
        } else {
            self.retry_batch(host, &record);
        }
    }

    /// A job as this node knows it, for its retry.
    fn old_job(&self, host: usize, id: JobId) -> Option<Arc<Job>> {
        let node = &self.nodes[host];
        node.running.as_ref()?.core.ledger().job(id).or_else(|| node.history.get(id).cloned())
    }

    fn retry_one(&mut self, host: usize, record: &BatchRecord) {
        let last = record.final_job.map(|last| last.job);
        let jobs: Vec<JobId> = record.unsuccessful.keys().copied().chain(last).collect();
        let Some(old) = self.rng.pick(&jobs).and_then(|id| self.old_job(host, id)) else { return };
        if !matches!(old.state, JobState::Failed | JobState::Cancelled) {
            return;
        }
        let job = self.new_job_id();
        let spec = Arc::new(retried(&old, Vec::new()));
        self.expect(job, &spec);
        let request = Request::Submit { job, spec, key: None, fingerprint: [0; 32] };
        self.ask(host, ClientOperation::Graph(job, 1), request);
    }

    fn retry_batch(&mut self, host: usize, record: &BatchRecord) {
        let last = record.final_job.filter(|last| last.end != Some(JobState::Succeeded));
        let old = record.unsuccessful.keys().copied().chain(last.map(|last| last.job));
        let Some(old) = old.map(|id| self.old_job(host, id)).collect::<Option<Vec<_>>>() else { return };
        if old.is_empty() {
            return;
        }
        let first = self.new_job_id();
        let new: BTreeMap<JobId, JobId> =
            old.iter().map(|job| job.id).zip(first.following(old.len())).collect();
        let mut specs = Vec::new();
        for (job, old) in first.following(old.len()).zip(&old) {
            let after = match last.filter(|last| last.job == old.id) {
                Some(last) => vec![Parent { job: record.id, on: last.on, ended: None }],
                None => {
                    let parents = old.spec.extensions.after.iter();
                    let again = |parent: &Parent| {
                        Some(Parent { job: *new.get(&parent.job)?, ended: None, ..*parent })
                    };
                    parents.filter_map(again).collect()
                }
            };
            let spec = Arc::new(retried(old, after));
            self.expect(job, &spec);
            specs.push(spec);
        }
        let jobs = Batch { first, specs, key: None, fingerprint: [0; 32] };
        let start = RoundStart::Retry { ended: record.round };
        let round = BatchRound { batch: record.id, start, has_final: last.is_some(), jobs };
        self.ask(host, ClientOperation::Graph(first, old.len()), Request::SubmitBatch(round));
    }

    pub(crate) fn new_job_id(&mut self) -> JobId {
        JobId(u128::from(self.now_us) << 80 | u128::from(self.rng.next()))
    }

    /// Notes that a client requests a job.
    pub(crate) fn expect(&mut self, job: JobId, spec: &JobSpec) {
        let payload = spec.payload.clone();
        self.checker.requests.insert(job, ClientRequest { payload, ..ClientRequest::default() });
    }
}

/// Copies a job for its retry, as a gateway does.
fn retried(old: &Job, after: Vec<Parent>) -> JobSpec {
    let extensions = JobExtensions {
        retry_of: Some(old.id),
        start: None,
        expires: None,
        start_error: None,
        after,
        ..old.spec.extensions.clone()
    };
    JobSpec { extensions, ..JobSpec::clone(&old.spec) }
}
