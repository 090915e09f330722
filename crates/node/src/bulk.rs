//! Requests for bulk data between nodes, and the sources that answer them.
//!
//! The consensus link carries the requests. Each source defines the format of its answers.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{NodeId, codec};
use serde::{Deserialize, Serialize};
use storage::{History, SnapshotDir, SyncRequest};
use transport::{BulkHandler, BulkResponse};

use crate::snapshots::{self, RecentReads};

/// A request for bulk data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkRequest {
    /// A part of a snapshot.
    Snapshot {
        /// Applied index of the snapshot.
        index: u64,
        /// Bytes of the snapshot that the requesting node already has.
        offset: u64,
    },
    /// A page of the job history.
    History(SyncRequest),
}

impl BulkRequest {
    /// Encodes the request for the link.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        Bytes::from(codec::encode(self))
    }
}

/// Answers the requests of peers.
pub(crate) struct BulkSources {
    pub(crate) snapshots: SnapshotDir,
    pub(crate) recent_reads: Arc<RecentReads>,
    pub(crate) history: History,
    pub(crate) files: Option<file_store::FileStore>,
}

impl BulkHandler for BulkSources {
    fn respond_about_files(&self, bytes: Bytes) -> BulkResponse {
        let store = self.files.clone();
        Box::pin(async move {
            let question = codec::decode(&bytes).map_err(|error| error.to_string())?;
            let reply = store
                .ok_or("no files are kept here")?
                .answer(question)
                .await
                .ok_or("it cannot be answered now")?;
            Ok(codec::encode(&reply).into())
        })
    }

    fn respond(&self, _: NodeId, bytes: Bytes) -> BulkResponse {
        match codec::decode(&bytes) {
            Ok(BulkRequest::Snapshot { index, offset }) => {
                self.recent_reads.record();
                Box::pin(snapshots::read_part(self.snapshots.clone(), index, offset))
            }
            Ok(BulkRequest::History(request)) => {
                let history = self.history.clone();
                Box::pin(async move { history.answer(request).await.map_err(|error| error.to_string()) })
            }
            Err(_) => Box::pin(async { Err("the question is none that is known here".to_owned()) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ClusterId;

    use super::*;

    #[tokio::test]
    async fn a_question_goes_to_its_source_and_an_unknown_one_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let identity = storage::Identity { cluster: ClusterId(1), node: NodeId(1), founder: NodeId(1) };
        let history = History::open(folder.path(), identity.cluster).await.unwrap();
        let snapshots = SnapshotDir::of(folder.path(), identity);
        let sources =
            BulkSources { snapshots, recent_reads: Arc::default(), history: history.clone(), files: None };
        let ends = SyncRequest::Ends { after: 7, upto: 100 };
        let answer = sources.respond(NodeId(3), BulkRequest::History(ends).encode()).await;
        assert_eq!(answer, history.answer(ends).await.map_err(|error| error.to_string()));
        let answer = sources.respond(NodeId(3), BulkRequest::Snapshot { index: 1, offset: 0 }.encode()).await;
        assert_eq!(answer, Err("there is no snapshot at index 1 any more".to_owned()));
        assert!(sources.recent_reads.is_recent());
        let answer = sources.respond(NodeId(3), Bytes::from_static(&[0xff; 9])).await;
        assert!(answer.unwrap_err().contains("none that is known"));
        history.close().await;
    }
}
