//! The writer thread of the job history. Neither the event loop nor HTTP handlers ever wait for SQLite writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use system::threads::{self, ThreadEnd};

use super::limits::{CHECKPOINT_BYTES, CHECKPOINT_EVERY, PAUSE_FACTOR, PAUSE_MAX, PAUSE_MIN, WRITE_RETRY};
use super::{HistoryProgress, HistoryState, locked};
use crate::error::HistoryError;
use crate::history::tables::{HistoryTables, TableState};

/// Writes the backlog until it is told to end.
pub(super) struct HistoryWriter {
    tables: HistoryTables,
    state: Arc<HistoryState>,
    /// Time of the first write that is not durable yet, and the approximate number of such bytes.
    unsynced_since: Option<Instant>,
    unsynced_bytes: u64,
    /// A reader prevented the last checkpoint. The next one waits for its regular time, however much is written.
    is_blocked: bool,
}

impl HistoryWriter {
    /// Starts the thread.
    pub(super) fn start(tables: HistoryTables, state: Arc<HistoryState>) -> Result<(), HistoryError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(HistoryError::Thread)?;
        let writer = Self { tables, state, unsynced_since: None, unsynced_bytes: 0, is_blocked: false };
        let serve = move || {
            runtime.block_on(writer.serve());
            ThreadEnd::Closed
        };
        threads::spawn("history", serve).map(drop).map_err(HistoryError::Thread)
    }

    async fn serve(mut self) {
        loop {
            let (batches, applied, is_closing) = {
                let backlog = locked(&self.state.backlog);
                (backlog.next(), backlog.applied(), backlog.is_closing)
            };
            if is_closing {
                break;
            }
            let shrink_request = locked(&self.state.shrink_request).take();
            if let Some(reply) = shrink_request {
                // An error means that nobody waits any more.
                let _ = reply.send(self.shrink(batches.is_empty().then_some(applied)).await);
            }
            if batches.is_empty() {
                self.idle(applied).await;
                continue;
            }
            let began = Instant::now();
            let upto = batches.iter().map(|batch| batch.applied).max().unwrap_or(0);
            match self.tables.write(&batches, upto).await {
                Ok(()) => {
                    let mut backlog = locked(&self.state.backlog);
                    let before = backlog.bytes();
                    backlog.written(batches.len());
                    self.unsynced_bytes += before - backlog.bytes();
                }
                Err(error) => {
                    self.set_error(Some(&error));
                    tokio::time::sleep(WRITE_RETRY).await;
                    continue;
                }
            }
            self.unsynced_since.get_or_insert_with(Instant::now);
            self.set_error(None);
            if let Some(damage) = self.tables.damage() {
                tracing::warn!(name: "archive", "history is kept longer than it should be: {damage}");
            }
            self.publish_progress(None);
            if self.is_checkpoint_due() {
                self.checkpoint().await;
            }
            self.pause(began.elapsed()).await;
        }
        self.tables.close().await;
        self.state.closed.send_replace(true);
    }

    /// Called when the backlog is empty. Waits for new data. When it is time, writes the progress and makes everything durable.
    async fn idle(&mut self, applied: u64) {
        let table_state = self.tables.state();
        if self.unsynced_since.is_none() && applied == table_state.applied {
            self.state.wake.notified().await;
            return;
        }
        let since = *self.unsynced_since.get_or_insert_with(Instant::now);
        let left = CHECKPOINT_EVERY.saturating_sub(since.elapsed());
        if !left.is_zero() && tokio::time::timeout(left, self.state.wake.notified()).await.is_ok() {
            return;
        }
        let written =
            if applied > table_state.applied { self.tables.write(&[], applied).await } else { Ok(()) };
        match written {
            Ok(()) => self.checkpoint().await,
            Err(error) => {
                self.set_error(Some(&error));
                tokio::time::sleep(WRITE_RETRY).await;
            }
        }
    }

    /// Does a step of shrinking and a checkpoint. `applied`: how far the log is applied, if the backlog is empty.
    async fn shrink(&mut self, applied: Option<u64>) -> Result<bool, HistoryError> {
        if let Some(applied) = applied.filter(|applied| *applied > self.tables.state().applied) {
            self.tables.write(&[], applied).await?;
        }
        let has_more = self.tables.shrink().await;
        self.checkpoint().await;
        has_more
    }

    /// Pauses before the next transaction, so that more data is collected. Readers also see the backlog.
    async fn pause(&self, took: Duration) {
        if !locked(&self.state.backlog).is_urgent() {
            let pause = (took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            // The pause ends after its time, or early if the backlog becomes large.
            let _ = tokio::time::timeout(pause, self.state.urgent.notified()).await;
        }
    }

    fn is_checkpoint_due(&self) -> bool {
        (self.unsynced_bytes >= CHECKPOINT_BYTES && !self.is_blocked)
            || self.unsynced_since.is_some_and(|since| since.elapsed() >= CHECKPOINT_EVERY)
    }

    async fn checkpoint(&mut self) {
        match self.tables.checkpoint().await {
            Ok(true) => {
                (self.unsynced_since, self.unsynced_bytes, self.is_blocked) = (None, 0, false);
                self.set_error(None);
                self.publish_progress(Some(self.tables.state().applied));
            }
            // A reader prevented the checkpoint. The next regular one is soon enough.
            Ok(false) => (self.unsynced_since, self.is_blocked) = (Some(Instant::now()), true),
            Err(error) => {
                self.set_error(Some(&error));
                tokio::time::sleep(WRITE_RETRY).await;
            }
        }
    }

    fn publish_progress(&self, durable: Option<u64>) {
        let table_state = self.tables.state();
        let missing = self.tables.missing().to_vec();
        self.state.progress.send_modify(|progress| {
            let durable = durable.unwrap_or(progress.durable);
            let TableState { applied, last_end, last_fact, forgotten_facts, .. } = table_state;
            *progress = HistoryProgress { applied, durable, last_end, last_fact, forgotten_facts, missing };
        });
    }

    /// Records the state for readers. Logs when writing begins to fail and when it works again.
    fn set_error(&self, error: Option<&sqlx::Error>) {
        let mut last_error = locked(&self.state.last_error);
        match (error, last_error.is_some()) {
            (Some(error), false) => {
                tracing::error!(name: "archive", "the archive cannot be written, its backlog grows: {error}");
            }
            (None, true) => {
                tracing::info!(name: "archive", "the archive is written again");
            }
            _ => {}
        }
        *last_error = error.map(ToString::to_string);
    }
}
