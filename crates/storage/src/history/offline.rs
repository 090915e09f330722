//! Changes the job history in `understudy recover`: adds what only the log holds, and assigns it to the new cluster. `understudy restore`
//! makes a new one.

use std::path::Path;
use std::sync::Arc;

use protocol::ClusterId;
use sqlx::sqlite::SqlitePool;

use super::DATABASE_FILE;
use super::backlog::HistoryBacklog;
use super::limits::CHECKPOINT_BYTES;
use crate::error::HistoryError;
use crate::history::backlog::HistoryBatch;
use crate::history::tables::{self, HistoryTables};

/// The job history of a node that is not running.
pub(crate) struct OfflineHistory {
    tables: HistoryTables,
    pool: SqlitePool,
    /// Bytes written since the last checkpoint.
    unsynced_bytes: u64,
}

impl OfflineHistory {
    /// Opens the job history in a data directory. Returns `None` if there is none. It must belong to one of these clusters.
    ///
    /// # Errors
    /// [`HistoryError`], naming the file.
    pub(crate) async fn open(data: &Path, clusters: &[ClusterId]) -> Result<Option<Self>, HistoryError> {
        let path = data.join(DATABASE_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let mut other_cluster = HistoryError::OtherCluster { path: path.clone() };
        for cluster in clusters {
            match tables::open(&path, *cluster).await {
                Ok((tables, pool)) => return Ok(Some(Self { tables, pool, unsynced_bytes: 0 })),
                Err(error @ HistoryError::OtherCluster { .. }) => other_cluster = error,
                Err(error) => return Err(error),
            }
        }
        Err(other_cluster)
    }

    /// Creates an empty job history in a data directory.
    pub(crate) async fn create(data: &Path, cluster: ClusterId) -> Result<Self, HistoryError> {
        let (tables, pool) = tables::open(&data.join(DATABASE_FILE), cluster).await?;
        Ok(Self { tables, pool, unsynced_bytes: 0 })
    }

    /// Writes a batch that does not come from log entries.
    pub(crate) async fn add(&mut self, batch: HistoryBatch) -> Result<(), HistoryError> {
        self.unsynced_bytes += batch.bytes;
        self.tables.write(&[Arc::new(batch)], 0).await?;
        if self.unsynced_bytes >= CHECKPOINT_BYTES {
            self.tables.checkpoint().await?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    /// Writes what the history lacks of these batches, and assigns it to a cluster. Durable on return.
    ///
    /// # Errors
    /// The database cannot be written, or another program is reading it.
    pub(crate) async fn complete(
        mut self,
        batches: Vec<HistoryBatch>,
        cluster: ClusterId,
    ) -> Result<(), HistoryError> {
        let mut backlog = HistoryBacklog::default();
        batches.into_iter().for_each(|batch| backlog.push(batch));
        loop {
            let next: Vec<Arc<HistoryBatch>> = backlog.next();
            let Some(applied) = next.iter().map(|batch| batch.applied).max() else { break };
            self.tables.write(&next, applied).await?;
            backlog.written(next.len());
        }
        self.tables.assign_to(cluster).await?;
        self.pool.close().await;
        let is_durable = self.tables.checkpoint().await?;
        self.tables.close().await;
        if is_durable { Ok(()) } else { Err(HistoryError::InUse) }
    }

    /// Closes the history without changing it.
    pub(crate) async fn close(self) {
        self.pool.close().await;
        self.tables.close().await;
    }
}
