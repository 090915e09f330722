//! The records of batches in the ledger.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::limits::BATCHES_BYTES;
use protocol::{BatchCounts, BatchRecord, JobId, JobState};

use crate::ledger::Ledger;
use crate::ledger::sharded_map::{AcceptanceOrder, ShardedMap};

/// All open batches, and the latest ended ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batches {
    by_id: ShardedMap<JobId, Arc<BatchRecord>>,
    /// The batches in the order of acceptance.
    order: AcceptanceOrder,
    /// Ended batches by the number of their end.
    ended: ShardedMap<u64, JobId>,
    /// No ended batch has a number below the first one. The second one is that of the newest end.
    ends: (u64, u64),
    /// Approximate size of all records.
    bytes: u64,
}

/// The highest numbers that batches have got: the order of acceptance, and the number of an end.
pub(crate) type LastBatches = (u64, u64);

impl Batches {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a new batch and assigns its order.
    pub(crate) fn add(&mut self, record: BatchRecord) {
        let order = self.order.push(record.id);
        self.bytes += record.weight_bytes();
        self.by_id.insert(record.id, Arc::new(BatchRecord { order, ..record }));
    }

    /// Changes a batch. Returns `None` if it is unknown.
    pub(crate) fn change<R>(&mut self, id: JobId, change: impl FnOnce(&mut BatchRecord) -> R) -> Option<R> {
        let record = Arc::make_mut(self.by_id.get_mut(&id)?);
        let before_bytes = record.weight_bytes();
        let result = change(record);
        self.bytes = self.bytes - before_bytes + record.weight_bytes();
        Some(result)
    }

    /// Removes and returns the batch that ended first, if there are more than `keep` ended ones or the records are too large.
    pub(crate) fn trim(&mut self, keep: usize) -> Option<JobId> {
        if self.ended.len() == 0 || (self.ended.len() <= keep && self.bytes <= BATCHES_BYTES) {
            return None;
        }
        // A batch that was retried has left a gap.
        while self.ended.get(&self.ends.0).is_none() {
            self.ends.0 += 1;
        }
        let id = self.ended.remove(&self.ends.0)?;
        let record = self.by_id.remove(&id)?;
        self.bytes -= record.weight_bytes();
        self.order.remove(record.order);
        Some(id)
    }

    /// A batch that gets a job of somebody else belongs to nobody.
    pub(crate) fn note_submitters(&mut self, id: JobId, jobs: &[Arc<protocol::JobSpec>]) {
        self.change(id, |record| {
            record.submitter.take_if(|name| jobs.iter().any(|job| job.submitter != *name))
        });
    }

    /// The submitters of the batches that have one.
    pub(crate) fn submitters(&self) -> impl Iterator<Item = (JobId, String)> + '_ {
        self.in_order().filter_map(|record| Some((record.id, record.submitter.clone()?)))
    }

    /// Restores them. Returns false if a batch is unknown, or comes twice.
    pub(crate) fn restore_submitters(&mut self, all: Vec<(JobId, String)>) -> bool {
        all.into_iter()
            .all(|(id, name)| self.change(id, |record| record.submitter.replace(name)) == Some(None))
    }

    /// Batches in the order of acceptance.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = &Arc<BatchRecord>> + '_ {
        self.order.jobs().filter_map(|id| self.by_id.get(&id))
    }

    pub(crate) fn last(&self) -> LastBatches {
        (self.order.last(), self.ends.1)
    }

    /// Restores a batch from a snapshot, in the order of acceptance. Returns false if its numbers do not fit.
    pub(crate) fn restore(&mut self, record: Arc<BatchRecord>) -> bool {
        let is_new = record.ending.is_none_or(|number| self.ended.get(&number).is_none());
        if let Some(number) = record.ending {
            self.ended.insert(number, record.id);
        }
        self.bytes += record.weight_bytes();
        let rises = self.order.restore(record.order, record.id);
        self.by_id.insert(record.id, record);
        is_new && rises
    }

    /// Restores the highest numbers, after all batches.
    pub(crate) fn restore_last(&mut self, (order, end): LastBatches) -> bool {
        let numbers = || self.ended.iter().map(|(number, _)| *number);
        let fits = numbers().all(|number| number <= end);
        self.ends = (numbers().min().unwrap_or(end + 1), end);
        fits && self.order.restore_last(order)
    }
}

impl Ledger {
    /// A batch by its id. All open batches are known, and of the ended ones the latest.
    #[must_use]
    pub fn batch(&self, id: JobId) -> Option<&Arc<BatchRecord>> {
        self.batches.by_id.get(&id)
    }

    /// The known batches, newest first. With `below_order`, only those with a lower [`BatchRecord::order`].
    pub fn newest_batches(&self, below_order: Option<u64>) -> impl Iterator<Item = &Arc<BatchRecord>> + '_ {
        self.batches.order.newest_below(below_order.unwrap_or(u64::MAX)).filter_map(|id| self.batch(id))
    }

    /// Ends the current round of a batch, whose jobs have all ended. Returns the round, how it ended, and the counts.
    pub(crate) fn end_batch(&mut self, id: JobId) -> Option<(u32, JobState, BatchCounts)> {
        let record = self.batch(id).filter(|record| record.finished_wall_ms.is_none())?;
        let (round, end, counts) = (record.round, record.end()?, record.counts);
        self.batches.ends.1 += 1;
        let (number, wall_ms) = (self.batches.ends.1, self.wall_ms);
        self.batches
            .change(id, |record| (record.finished_wall_ms, record.ending) = (Some(wall_ms), Some(number)));
        self.batches.ended.insert(number, id);
        self.note_end(id, Some(end));
        Some((round, end, counts))
    }

    /// Begins the next round of an ended batch. Jobs that still wait for the batch wait for this round too.
    pub(crate) fn reopen_batch(&mut self, id: JobId) {
        let ending = self.batches.change(id, |record| {
            record.round += 1;
            record.started_wall_ms = self.wall_ms;
            record.finished_wall_ms = None;
            record.ending.take()
        });
        if let Some(number) = ending.flatten() {
            self.batches.ended.remove(&number);
        }
        self.note_end(id, None);
    }

    /// Asserts that each batch counts its jobs, and that sizes and numbers are right.
    pub(crate) fn check_batches(&self) {
        let mut open: BTreeMap<JobId, u32> = BTreeMap::new();
        for (_, stored) in self.jobs.iter().filter(|(_, stored)| !stored.state().is_terminal()) {
            if let Some(batch) = stored.spec().extensions.batch {
                *open.entry(batch).or_default() += 1;
            }
        }
        let (mut bytes, mut ended) = (0, 0);
        for record in self.batches.in_order() {
            let (id, counts) = (record.id, record.counts);
            let has_open_final = record.final_job.is_some_and(|last| last.end.is_none());
            let jobs = open.remove(&id).unwrap_or_default();
            assert!(
                jobs == counts.open + u32::from(has_open_final),
                "batch_counts: {jobs} open jobs, {record:?}"
            );
            let unsuccessful = (counts.failed + counts.cancelled) as usize;
            assert!(
                record.unsuccessful.len() == unsuccessful || self.is_mutant(),
                "batch_counts: {record:?}"
            );
            let end = record.end();
            let is_right = end.is_some() == record.finished_wall_ms.is_some()
                && record.ending.is_some() == end.is_some()
                && record.ending.is_none_or(|number| self.batches.ended.get(&number) == Some(&id));
            assert!(is_right, "batch_counts: a batch ends with its jobs, {record:?}");
            bytes += record.weight_bytes();
            ended += usize::from(end.is_some());
        }
        assert!(open.is_empty(), "batch_counts: open jobs of unknown batches, {open:?}");
        assert!((bytes, ended) == (self.batches.bytes, self.batches.ended.len()), "sizes match the batches");
        assert!(self.batches.order.len() as usize == self.batches.by_id.len(), "each batch has its place");
    }
}
