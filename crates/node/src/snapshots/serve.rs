//! Answers requests of peers for parts of a snapshot.
//!
//! ```text
//!   request: BulkRequest::Snapshot { index, offset }      answer: 8 bytes: size of the whole file │ bytes from the offset on
//! ```

use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::limits::BULK_REPLY_BYTES;
use storage::SnapshotDir;

use super::limits::SERVING_TIMEOUT;

/// Length of the size field before each part.
pub(super) const LENGTH_BYTES: usize = 8;

/// Time of the last request for a part.
#[derive(Debug, Default)]
pub(crate) struct RecentReads(Mutex<Option<Instant>>);

impl RecentReads {
    pub(crate) fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Returns true if a peer is probably still fetching.
    pub(crate) fn is_recent(&self) -> bool {
        let last = *self.0.lock();
        last.is_some_and(|last| last.elapsed() < SERVING_TIMEOUT)
    }
}

/// Answers with a part of one of this node's snapshots.
pub(crate) async fn read_part(files: SnapshotDir, index: u64, offset: u64) -> Result<Bytes, String> {
    let part = move || files.part(index, offset, BULK_REPLY_BYTES - LENGTH_BYTES);
    match tokio::task::spawn_blocking(part).await {
        Ok(Ok(Some((whole, part)))) => Ok([&whole.to_le_bytes()[..], &part].concat().into()),
        Ok(Ok(None)) => Err(format!("there is no snapshot at index {index} any more")),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("reading it was given up".to_string()),
    }
}
