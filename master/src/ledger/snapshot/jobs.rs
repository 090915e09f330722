//! Serializes jobs for a snapshot. There can be a million jobs, and the cluster keeps working meanwhile. So a complete
//! [`Job`] exists only while it is written.

use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::RefCell;

use protocol::sharing::SharedValues;
use protocol::{Job, JobId};
use serde::ser::SerializeSeq;
use serde::{Serialize, Serializer};

use crate::ledger::stored_job::{SpecCache, StoredJob};
use crate::limits::PIECE_BYTES;

/// Index of [`super::SnapshotPart::Jobs`] among the variants.
const JOBS: u32 = 4;

/// The encoded piece [`super::SnapshotPart::Jobs`] with these jobs. `shared` goes from piece to piece.
pub(super) fn encode(jobs: Vec<(JobId, &StoredJob)>, shared: &RefCell<SharedValues>) -> Vec<u8> {
    // The limit of a piece applies to the size in memory. Short jobs need less than half of that when encoded.
    protocol::codec::append(&Jobs(jobs, shared), Vec::with_capacity(PIECE_BYTES / 2))
}

struct Jobs<'a>(Vec<(JobId, &'a StoredJob)>, &'a RefCell<SharedValues>);

/// Serializes like [`super::SnapshotJob`], but borrows the job.
#[derive(Serialize)]
struct BorrowedJob<'a> {
    job: Cow<'a, Job>,
    key: &'a Option<Arc<str>>,
    accepted_ms: u64,
}

impl Serialize for Jobs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_variant("Part", JOBS, "Jobs", &JobList(&self.0, self.1))
    }
}

struct JobList<'a>(&'a [(JobId, &'a StoredJob)], &'a RefCell<SharedValues>);

impl Serialize for JobList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (mut sequence, mut cache) = (serializer.serialize_seq(Some(self.0.len()))?, SpecCache::default());
        for (id, stored) in self.0 {
            let (mut job, key, accepted_ms) = (stored.read(*id, &mut cache), &stored.key, stored.accepted_ms);
            if let Some(short) = self.1.borrow_mut().shorten(&job.spec) {
                job.to_mut().spec = Arc::new(short);
            }
            sequence.serialize_element(&BorrowedJob { job, key, accepted_ms })?;
        }
        sequence.end()
    }
}
