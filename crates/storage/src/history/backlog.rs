//! The backlog of the job history: batches that were applied but are not written yet. They can be read until they are written.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use master::Ledger;
use protocol::{CacheKey, Fact, Job, JobId};

use super::limits::{
    BACKLOG_BYTES, BACKLOG_RELIEVED_BYTES, BATCH_ITEMS, FACT_BYTES, URGENT_BACKLOG_BYTES, WRITE_BATCHES,
    WRITE_BYTES,
};

/// The results of some log entries, always of complete entries.
#[derive(Clone, Debug, Default)]
pub struct HistoryBatch {
    /// Ended jobs in their state after those entries. A later one replaces an earlier one.
    pub jobs: Vec<Arc<Job>>,
    /// Those of them that can answer later, identical jobs. Of jobs with the same key, the last one.
    pub answers: BTreeMap<CacheKey, Arc<Job>>,
    /// Facts, in order.
    pub facts: Vec<Arc<Fact>>,
    /// Index of the last of those entries.
    pub applied: u64,
    /// Sequence number of the newest job end after that entry.
    pub last_end: u64,
    /// Sequence number of the newest fact after that entry.
    pub last_fact: u64,
    /// Job ends up to this number are past their retention. 0 if not known.
    pub forgotten: u64,
    /// Facts up to this number are past their retention. 0 if not known.
    pub forgotten_facts: u64,
    /// The content comes from a whole ledger or a peer, not from log entries, so it is written whatever its log index is.
    pub is_whole: bool,
    /// Size of jobs and facts.
    pub bytes: u64,
}

impl HistoryBatch {
    /// An empty batch that ends where this ledger stands.
    pub(crate) fn up_to(ledger: &Ledger) -> Self {
        let (applied, last_end, last_fact) = (ledger.applied(), ledger.last_end(), ledger.last_fact());
        Self { applied, last_end, last_fact, ..Self::default() }
    }

    /// All ended jobs and facts that this ledger holds.
    pub(crate) fn of_ledger(ledger: &Ledger) -> Self {
        let forgotten = ledger.retention_floor().upto;
        let mut batch = Self { forgotten, is_whole: true, ..Self::up_to(ledger) };
        ledger.facts_after(0).for_each(|fact| batch.add_fact(fact, None));
        ledger.newest(None).filter(|job| job.state.is_terminal()).for_each(|job| batch.put(job));
        batch
    }

    /// Adds a fact, and its job if the job has ended.
    pub fn add_fact(&mut self, fact: &Arc<Fact>, job: Option<&Arc<Job>>) {
        self.bytes += FACT_BYTES;
        self.facts.push(Arc::clone(fact));
        // If one entry changes a job in several steps, the job is stored once, with the last of them.
        if let Some(job) = job.filter(|job| job.state.is_terminal() && job.rev == fact.rev) {
            self.put(Arc::clone(job));
        }
    }

    pub(crate) fn put(&mut self, job: Arc<Job>) {
        let result = job.result.as_ref().map_or(0, |result| result.output.len() + result.stderr.len());
        self.bytes += job.spec.weight_bytes() + result as u64;
        self.answers.extend(job.replaced_keys().map(|key| (key, Arc::clone(&job))));
        self.jobs.push(job);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.facts.is_empty()
    }

    /// Appends a later batch. Returns it unchanged if this batch is large, or if one of the two is not from log entries.
    fn append(&mut self, later: Self) -> Option<Self> {
        let is_large = self.jobs.len() + self.facts.len() >= BATCH_ITEMS;
        if is_large || self.is_whole || later.is_whole {
            return Some(later);
        }
        self.jobs.extend(later.jobs);
        self.answers.extend(later.answers);
        self.facts.extend(later.facts);
        self.bytes += later.bytes;
        (self.applied, self.last_end, self.last_fact) = (later.applied, later.last_end, later.last_fact);
        None
    }
}

/// Batches that are not written yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct HistoryBacklog {
    batches: VecDeque<Arc<HistoryBatch>>,
    bytes: u64,
    /// Set when the size exceeds [`BACKLOG_BYTES`], cleared when it falls to [`BACKLOG_RELIEVED_BYTES`].
    is_full: bool,
    /// Index of the newest applied log entry.
    applied: u64,
    pub(super) is_closing: bool,
}

impl HistoryBacklog {
    pub(super) fn push(&mut self, batch: HistoryBatch) {
        self.applied = self.applied.max(batch.applied);
        if batch.is_empty() && !batch.is_whole {
            return;
        }
        self.bytes += batch.bytes;
        self.is_full |= self.bytes > BACKLOG_BYTES;
        // The last batch can only grow while no reader or writer holds it.
        let left = match self.batches.back_mut().and_then(Arc::get_mut) {
            Some(last) => last.append(batch),
            None => Some(batch),
        };
        self.batches.extend(left.map(Arc::new));
    }

    /// Whether the backlog is so large that the writer must not pause.
    pub(super) fn is_urgent(&self) -> bool {
        self.bytes >= URGENT_BACKLOG_BYTES
    }

    /// The oldest batches, for one transaction. They stay in the backlog until [`HistoryBacklog::written`].
    pub(super) fn next(&self) -> Vec<Arc<HistoryBatch>> {
        let mut bytes = 0;
        let fits = |batch: &&Arc<HistoryBatch>| {
            let first = bytes == 0;
            bytes += batch.bytes.max(1);
            first || bytes <= WRITE_BYTES
        };
        self.batches.iter().take(WRITE_BATCHES).take_while(fits).cloned().collect()
    }

    pub(super) fn written(&mut self, batches: usize) {
        for batch in self.batches.drain(..batches.min(self.batches.len())) {
            self.bytes -= batch.bytes;
        }
        self.is_full &= self.bytes > BACKLOG_RELIEVED_BYTES;
    }

    /// All batches at this moment.
    pub(super) fn all(&self) -> Vec<Arc<HistoryBatch>> {
        self.batches.iter().cloned().collect()
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }
}

/// The newest state of a job in these batches.
pub(super) fn find(batches: &[Arc<HistoryBatch>], id: JobId) -> Option<Arc<Job>> {
    batches.iter().rev().flat_map(|batch| batch.jobs.iter().rev()).find(|job| job.id == id).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::rows::tests::ended;

    fn batch(order: u64, payload: usize) -> HistoryBatch {
        let mut job = ended(order, order);
        Arc::make_mut(&mut job.spec).payload = vec![0; payload].into();
        let mut batch = HistoryBatch { applied: order, last_end: order, ..HistoryBatch::default() };
        batch.put(Arc::new(job));
        batch
    }

    #[test]
    fn it_is_full_over_its_bytes_until_it_is_relieved() {
        let mut backlog = HistoryBacklog::default();
        let large = 1 << 20;
        for order in 1..=257 {
            assert_eq!(backlog.is_full(), order > 256, "before {order}");
            // A reader holds each batch, so that none of them is merged with the next.
            backlog.push(batch(order, large));
            std::mem::forget(backlog.all());
        }
        assert!(backlog.is_full() && backlog.bytes() > BACKLOG_BYTES);
        backlog.written(10);
        assert!(backlog.is_full(), "a little room is not enough");
        backlog.written(60);
        assert!(!backlog.is_full());
        backlog.written(1_000);
        assert_eq!((backlog.bytes(), backlog.all().len(), backlog.applied()), (0, 0, 257));
    }

    #[test]
    fn small_batches_become_one_and_what_is_being_read_stays_as_it_is() {
        let mut backlog = HistoryBacklog::default();
        backlog.push(batch(1, 1));
        backlog.push(batch(2, 1));
        let read = backlog.next();
        assert_eq!((read.len(), read[0].jobs.len(), read[0].applied), (1, 2, 2));
        backlog.push(batch(3, 1));
        assert_eq!((read[0].jobs.len(), backlog.all().len()), (2, 2));
        assert_eq!(find(&backlog.all(), ended(3, 3).id).map(|job| job.order), Some(3));
        backlog.written(1);
        assert_eq!(find(&backlog.all(), ended(1, 1).id), None);
    }

    #[test]
    fn one_transaction_is_bounded_in_bytes_but_takes_one_batch_at_least() {
        let mut backlog = HistoryBacklog::default();
        for order in 1..=3 {
            backlog.push(batch(order, 10 << 20));
            std::mem::forget(backlog.all());
        }
        assert_eq!(backlog.next().len(), 1);
    }
}
