//! Answers requests of peers for parts of a snapshot.
//!
//! ```text
//!   request: BulkRequest::Snapshot { index, offset }      answer: 8 bytes: size of the whole file │ bytes from the offset on
//! ```

use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use protocol::limits::BULK_REPLY_BYTES;
use storage::SnapshotDir;

use super::limits::SERVING_TIMEOUT;
use crate::bulk::{BulkRequest, BulkSource};

/// Length of the size field before each part.
pub(super) const LENGTH_BYTES: usize = 8;

/// Time of the last request for a part.
#[derive(Debug, Default)]
pub(crate) struct RecentReads(Mutex<Option<Instant>>);

impl RecentReads {
    fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Returns true if a peer is probably still fetching.
    pub(crate) fn is_recent(&self) -> bool {
        let last = *self.0.lock();
        last.is_some_and(|last| last.elapsed() < SERVING_TIMEOUT)
    }
}

/// Creates the source that answers with parts of this node's snapshots.
pub(crate) fn snapshot_source(files: SnapshotDir, recent_reads: Arc<RecentReads>) -> BulkSource {
    Arc::new(move |_, request| {
        let (files, recent_reads) = (files.clone(), Arc::clone(&recent_reads));
        Box::pin(async move {
            let BulkRequest::Snapshot { index, offset } = request else {
                return Err("this is the shelf of snapshots".to_string());
            };
            recent_reads.record();
            let part = move || files.part(index, offset, BULK_REPLY_BYTES - LENGTH_BYTES);
            match tokio::task::spawn_blocking(part).await {
                Ok(Ok(Some((whole, part)))) => {
                    let mut answer = BytesMut::with_capacity(LENGTH_BYTES + part.len());
                    answer.put_u64_le(whole);
                    answer.extend_from_slice(&part);
                    Ok(Bytes::from(answer))
                }
                Ok(Ok(None)) => Err(format!("there is no snapshot at index {index} any more")),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("reading it was given up".to_string()),
            }
        })
    })
}
