//! Connects the event loop to the job history: collects the results of one iteration and queues them at its end.

use std::sync::Arc;

use master::Ledger;
use protocol::{Fact, Job, NodeId};
use storage::{CurrentHistory, History, HistoryBatch, HistorySync, SyncPeer};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use transport::BulkClient;

use crate::bulk::BulkRequest;

/// The results of the current iteration, and the history that takes them.
pub(crate) struct HistoryFeed {
    history: History,
    current_history: CurrentHistory,
    batch: HistoryBatch,
    /// Index of the last log entry whose results were queued, and number of the last fact.
    queued_index: u64,
    last_fact: u64,
    is_full: bool,
    /// Index of the last ledger that was ahead of the history. Its gaps are known once it is written.
    restored_index: u64,
    peers: watch::Sender<Vec<NodeId>>,
    sync_task: JoinHandle<()>,
}

impl HistoryFeed {
    /// Makes the history available to HTTP handlers and starts to fetch missing ranges from peers over `bulk`.
    pub(crate) fn new(
        history: History,
        current_history: CurrentHistory,
        handle: &Handle,
        bulk: BulkClient,
    ) -> Self {
        current_history.set(Some(history.clone()));
        let peers = watch::Sender::new(Vec::new());
        let send_request: SyncPeer = Arc::new(move |peer, sync_request| {
            let bulk = bulk.clone();
            Box::pin(
                async move { bulk.request(peer, BulkRequest::History(sync_request).encode()).await.ok() },
            )
        });
        let sync = HistorySync { history: history.clone(), send_request, peers: peers.subscribe() };
        let sync_task = handle.spawn(sync.serve());
        Self {
            history,
            current_history,
            batch: HistoryBatch::default(),
            queued_index: 0,
            last_fact: 0,
            is_full: false,
            restored_index: 0,
            peers,
            sync_task,
        }
    }

    /// Sets the peers that can be asked for missing ranges.
    pub(crate) fn set_peers(&self, peers: Vec<NodeId>) {
        self.peers.send_if_modified(|known| {
            let changed = *known != peers;
            *known = peers;
            changed
        });
    }

    /// Called with the ledger at the beginning of a run. If the ledger is ahead of the history, the difference becomes a
    /// missing range, apart from what the ledger still holds.
    pub(crate) fn begin(&mut self, ledger: &Ledger) {
        (self.queued_index, self.last_fact) = (ledger.applied(), ledger.last_fact());
        if ledger.applied() > self.history.progress().borrow().applied {
            self.history.restored(ledger);
            self.restored_index = ledger.applied();
        }
    }

    /// Adds a fact that the ledger recorded. `job` is the job's state after the whole log entry.
    pub(crate) fn add_fact(&mut self, fact: &Arc<Fact>, job: Option<&Arc<Job>>) {
        self.batch.add_fact(fact, job);
    }

    /// Queues the results at the end of an iteration. Returns `Some(true)` when the backlog becomes full, `Some(false)` when it
    /// is no longer full, and `None` without a change.
    pub(crate) fn queue_results(&mut self, ledger: &Ledger) -> Option<bool> {
        let before = self.is_full;
        if ledger.applied() != self.queued_index {
            self.queued_index = ledger.applied();
            let mut batch = std::mem::take(&mut self.batch);
            if self.last_fact + batch.facts.len() as u64 != ledger.last_fact() {
                // The ledger was replaced by a later one. Its content is stored. What it no longer holds is missing.
                self.history.restored(ledger);
                self.restored_index = ledger.applied();
            }
            self.last_fact = ledger.last_fact();
            (batch.applied, batch.last_end, batch.last_fact) =
                (ledger.applied(), ledger.last_end(), ledger.last_fact());
            self.is_full = self.history.push(batch);
        } else if self.is_full {
            self.is_full = self.history.is_full();
        }
        (self.is_full != before).then_some(self.is_full)
    }

    /// Whether the history lacks no job and no fact that has left the ledger.
    pub(crate) fn is_complete(&self) -> bool {
        let progress = self.history.progress();
        let progress = progress.borrow();
        progress.applied >= self.restored_index && progress.missing.is_empty()
    }

    /// Everything up to this log entry is durable in the history.
    pub(crate) fn durable_upto(&self) -> u64 {
        self.history.progress().borrow().durable
    }

    /// Has [`Self::durable_upto`] reach the last queued entry, also if that had no results.
    pub(crate) fn request_checkpoint(&self) {
        self.history.request_checkpoint();
    }

    /// Ends the run. Drops the backlog, which the log can restore.
    pub(crate) async fn close(&self) {
        self.sync_task.abort();
        self.current_history.set(None);
        self.history.close().await;
    }
}
