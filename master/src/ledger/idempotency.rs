//! Idempotency keys: each key belongs to one job (`key_is_one_job`). The keys of all open jobs are kept, and those of
//! the latest ended jobs until the job is forgotten, even if it has already left the ledger.

use alloc::sync::Arc;

use crate::ledger::sharded_map::ShardedMap;
use protocol::JobId;
use serde::{Deserialize, Serialize};

/// The job of a key, and the fingerprint of the request that created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRecord {
    pub(crate) job: JobId,
    pub(crate) fingerprint: [u8; 32],
}

/// The key of an ended job, as stored in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EndedKey {
    position: u64,
    pub(crate) key: Arc<str>,
    /// Number of the job's end.
    number: u64,
}

/// All known keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdempotencyKeys {
    records: ShardedMap<Arc<str>, KeyRecord>,
    /// Keys of ended jobs, each with the number of the job's end, in the order of these ends.
    ended: ShardedMap<u64, (Arc<str>, u64)>,
    /// The oldest and the next position in `ended`.
    first: u64,
    next: u64,
}

impl IdempotencyKeys {
    pub(crate) fn get(&self, key: &Arc<str>) -> Option<&KeyRecord> {
        self.records.get(key)
    }

    pub(crate) fn insert(&mut self, key: Arc<str>, record: KeyRecord) {
        self.records.insert(key, record);
    }

    /// Moves a key to the ended jobs. `number` is the number of the job's end. At most `keep` such keys remain.
    pub(crate) fn move_to_ended(&mut self, key: Arc<str>, number: u64, keep: usize) {
        self.ended.insert(self.next, (key, number));
        self.next += 1;
        while self.ended.len() > keep {
            self.drop_oldest();
        }
    }

    /// All keys, in no particular order.
    pub(crate) fn records(&self) -> impl Iterator<Item = (Arc<str>, KeyRecord)> + '_ {
        self.records.iter().map(|(key, record)| (Arc::clone(key), record.clone()))
    }

    /// Keys of ended jobs with their positions, oldest end first.
    pub(crate) fn ended_records(&self) -> impl Iterator<Item = EndedKey> + '_ {
        (self.first..self.next).filter_map(|position| {
            let (key, number) = self.ended.get(&position)?;
            Some(EndedKey { position, key: Arc::clone(key), number: *number })
        })
    }

    /// The oldest and the next position of these keys.
    pub(crate) fn ended_range(&self) -> (u64, u64) {
        (self.first, self.next)
    }

    pub(crate) fn restore_range(&mut self, (first, next): (u64, u64)) {
        (self.first, self.next) = (first, next);
    }

    pub(crate) fn restore_ended(&mut self, EndedKey { position, key, number }: EndedKey) {
        self.ended.insert(position, (key, number));
    }

    /// Removes the keys of jobs whose end has at most this number.
    pub(crate) fn forget(&mut self, upto: u64) {
        while self.ended.get(&self.first).is_some_and(|(_, number)| *number <= upto) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some((oldest, _)) = self.ended.remove(&self.first) {
            self.records.remove(&oldest);
        }
        self.first += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn ended_len(&self) -> usize {
        self.ended.len()
    }
}
