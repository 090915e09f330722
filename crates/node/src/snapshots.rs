//! Snapshots of one run: when one is made, how one is fetched from a peer, and which part of the log can then be removed.
//!
//! ```text
//!   due ─────────▶ thread: pieces of a cloned ledger ─▶ draft ──durable_upto──▶ publish ─▶ SnapshotSafe, the log shrinks
//!   fetch ───────▶ task: parts from a peer ─▶ check, publish ─▶ SnapshotFetched(ledger)
//!   a peer asks ─▶ part of a file
//! ```
//!
//! The event loop only clones pointers and hands files to threads. Everything else runs on other threads and tasks.
//!
//! A snapshot is published by giving its file a number. After a crash there is one of these: a file without a number, which the
//! next start removes; a snapshot and a log that still contains all of it; or a snapshot that is ahead of the log, which replaces
//! the log at the next start. So a snapshot gets its number before the log shrinks, and before consensus learns of a fetched one.

mod fetch;
pub(crate) mod limits;
mod pace;
mod serve;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use consensus::SnapshotMeta;
use master::Ledger;
use node_core::{Input, NodeCore};
use protocol::NodeId;
use storage::{DiskError, PendingSnapshot, SnapshotDir, WalWriter};
use system::clock::thread_cpu_time;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use transport::BulkClient;

use pace::SnapshotPace;
pub(crate) use serve::{RecentReads, read_part};

/// Reports of the snapshot threads and tasks.
#[derive(Debug)]
pub(crate) enum SnapshotEvent {
    /// A snapshot is on disk, but not published yet. `None` means that the run is over.
    Drafted(Result<Option<PendingSnapshot>, DiskError>),
    /// A snapshot was published.
    Published(Result<SnapshotMeta, DiskError>),
    /// The work on a snapshot ended by a panic.
    Panicked,
    /// A peer's snapshot was fetched and published.
    Fetched {
        /// Applied index of the snapshot.
        index: u64,
        /// Contents of the snapshot.
        ledger: Box<Ledger>,
    },
    /// A peer's snapshot could not be fetched.
    Lost {
        /// Applied index of the snapshot.
        index: u64,
        /// The error.
        text: String,
    },
}

/// Makes, publishes and fetches the snapshots of a node.
pub(crate) struct SnapshotManager {
    handle: Handle,
    files: SnapshotDir,
    events: mpsc::Sender<SnapshotEvent>,
    due_bytes: u64,
    /// Size of the newest snapshot made by this run. A large ledger is not written again after a few log entries.
    last_bytes: u64,
    /// Tells the threads that the run is over.
    over: Arc<AtomicBool>,
    recent_reads: Arc<RecentReads>,
    /// A snapshot is being made or published.
    busy: bool,
    /// How fast the current snapshot is made.
    pace: SnapshotPace,
    /// Log size at which the current snapshot was due.
    due_at_bytes: u64,
    /// A member waits for the current snapshot or for the next one.
    urgent: bool,
    /// A member waits for a newer snapshot than the current one.
    wanted: bool,
    /// After a failure, no snapshot is made before this time.
    not_before: Option<Instant>,
    /// A snapshot on disk that waits until the job history has everything up to it.
    draft: Option<PendingSnapshot>,
    /// Last command in the current snapshot. Later entries only change voters, which the job history does not record.
    last_command: u64,
    began: Instant,
    /// Index of the newest snapshot. The log is kept from the snapshot before it on.
    newest: u64,
    fetching: Option<AbortHandle>,
    /// Who waits for the log to shrink: after the next snapshot, and after the current one.
    shrink_next: Option<oneshot::Sender<()>>,
    shrink_current: Option<oneshot::Sender<()>>,
}

impl SnapshotManager {
    pub(crate) fn new(
        handle: &Handle,
        files: SnapshotDir,
        events: mpsc::Sender<SnapshotEvent>,
        due_bytes: u64,
        recent_reads: Arc<RecentReads>,
    ) -> Self {
        Self {
            handle: handle.clone(),
            files,
            events,
            due_bytes,
            last_bytes: 0,
            over: Arc::default(),
            recent_reads,
            busy: false,
            pace: SnapshotPace::default(),
            due_at_bytes: 0,
            urgent: false,
            wanted: false,
            not_before: None,
            draft: None,
            last_command: 0,
            began: Instant::now(),
            newest: 0,
            fetching: None,
            shrink_next: None,
            shrink_current: None,
        }
    }

    /// Ends an iteration: starts a snapshot if one is due. Up to `durable_upto`, everything that left the ledger is also durable
    /// outside the log. No snapshot beyond that index is published, because the log before a published snapshot may be removed.
    pub(crate) fn on_iteration_end(&mut self, core: &mut NodeCore, durable_upto: u64) {
        // Requests during a snapshot are not remembered: a member that needs a newer one asks again.
        let is_requested = core.newer_snapshot_wanted();
        self.wanted |= is_requested && !self.busy;
        self.wanted |= self.shrink_next.is_some() && !self.busy;
        self.urgent = is_requested || self.wanted || (self.busy && self.urgent);
        if let Some(draft) = self.draft.take_if(|_| self.last_command <= durable_upto) {
            self.publish(draft);
        }
        let bytes = core.bytes_after_snapshot();
        let open = (core.ledger().open_jobs(), core.ledger().open_bytes());
        let log_bytes =
            limits::log_bytes(self.due_bytes, self.last_bytes, open, self.recent_reads.is_recent());
        if !self.busy {
            self.due_at_bytes = log_bytes;
        }
        self.pace.update(bytes, self.due_at_bytes, self.urgent);
        let due = self.wanted || bytes > log_bytes;
        if self.busy || !due || self.not_before.is_some_and(|moment| Instant::now() < moment) {
            return;
        }
        self.wanted = false;
        self.newest = self.newest.max(core.snapshot().index);
        let (base, ledger) = core.begin_snapshot();
        if base.index > self.newest {
            self.shrink_current = self.shrink_next.take();
            self.make(base, ledger);
        } else if let Some(reply) = self.shrink_next.take() {
            // The newest snapshot holds everything. An error means that nobody waits any more.
            let _ = reply.send(());
        }
    }

    /// Makes the next snapshot due, and has the spare files of the log deleted after it. Those that exist go at once, because the
    /// snapshot needs room.
    pub(crate) fn shrink(&mut self, reply: oneshot::Sender<()>, disk: Option<&WalWriter>) {
        self.shrink_next = Some(reply);
        disk.inspect(|disk| disk.delete_spares(None));
    }

    /// Writes the snapshot on its own thread. The cloned ledger shares its memory with the current one.
    fn make(&mut self, base: SnapshotMeta, ledger: Ledger) {
        (self.busy, self.began, self.last_command) = (true, Instant::now(), ledger.applied());
        let (files, over, pace) = (self.files.clone(), Arc::clone(&self.over), self.pace.clone());
        let work = self.reported(move || {
            let mut before = thread_cpu_time();
            let is_over = || {
                pace.step(&mut before);
                over.load(Ordering::Relaxed)
            };
            let drafted = files.write_pending(&base, ledger.pieces(), is_over);
            drop(ledger);
            SnapshotEvent::Drafted(drafted)
        });
        if let Err(error) = std::thread::Builder::new().name("snapshot".to_string()).spawn(work) {
            self.failed(&format!("no thread for it: {error}"));
        }
    }

    fn publish(&self, draft: PendingSnapshot) {
        self.handle.spawn_blocking(self.reported(move || {
            let base = draft.base.clone();
            SnapshotEvent::Published(draft.publish().map(|()| base))
        }));
    }

    /// Makes work for another thread report its end, also after a panic: no further snapshot begins before that.
    fn reported<W: FnOnce() -> SnapshotEvent>(&self, work: W) -> impl FnOnce() + use<W> {
        let events = self.events.clone();
        move || {
            let event = catch_unwind(AssertUnwindSafe(work)).unwrap_or(SnapshotEvent::Panicked);
            // An error means that the run is over.
            let _ = events.blocking_send(event);
        }
    }

    /// Handles a report of a thread or task.
    pub(crate) fn on_event(
        &mut self,
        event: SnapshotEvent,
        disk: Option<&WalWriter>,
        inputs: &mut Vec<Input>,
    ) {
        match event {
            SnapshotEvent::Drafted(Ok(Some(draft))) => {
                self.last_bytes = draft.bytes;
                self.draft = Some(draft);
            }
            SnapshotEvent::Drafted(Ok(None)) => self.busy = false,
            SnapshotEvent::Drafted(Err(error)) | SnapshotEvent::Published(Err(error)) => {
                self.failed(&error.to_string());
            }
            SnapshotEvent::Panicked => {
                self.failed("an internal error; the console of this process says more")
            }
            SnapshotEvent::Published(Ok(base)) => {
                self.busy = false;
                let took_ms = self.began.elapsed().as_millis();
                tracing::info!(
                    name: "snapshot",
                    "made a snapshot of everything up to index {} in {took_ms} ms",
                    base.index
                );
                if base.index > self.newest {
                    // The log is kept from the previous snapshot on, in case the newest one becomes unreadable.
                    disk.inspect(|disk| disk.forget(self.newest));
                    self.newest = base.index;
                }
                if let (Some(reply), Some(disk)) = (self.shrink_current.take(), disk) {
                    disk.delete_spares(Some(reply));
                }
                inputs.push(Input::SnapshotSafe { base, margin_bytes: limits::margin_bytes(self.due_bytes) });
            }
            SnapshotEvent::Fetched { index, ledger } => {
                self.fetching = None;
                tracing::info!(name: "snapshot", "fetched a snapshot of everything up to index {index}");
                inputs.push(Input::SnapshotFetched { index, ledger });
            }
            SnapshotEvent::Lost { index, text } => {
                self.fetching = None;
                tracing::warn!(
                    name: "snapshot",
                    "the snapshot at index {index} could not be fetched: {text}"
                );
                inputs.push(Input::SnapshotLost { index });
            }
        }
    }

    fn failed(&mut self, why: &str) {
        (self.busy, self.shrink_current) = (false, None);
        self.not_before = Some(Instant::now() + limits::FAILED_PAUSE);
        tracing::warn!(name: "snapshot", "no snapshot could be made: {why}");
    }

    /// Fetches a snapshot that consensus needs from a peer.
    pub(crate) fn fetch(&mut self, bulk: BulkClient, from: NodeId, base: SnapshotMeta) {
        tracing::info!(
            name: "snapshot",
            "this node is far behind: it fetches the snapshot at index {} from node {from}",
            base.index
        );
        let (files, events, over) = (self.files.clone(), self.events.clone(), Arc::clone(&self.over));
        let task = self.handle.spawn(async move {
            let index = base.index;
            let event = match fetch::fetch(&bulk, from, base, (files, over)).await {
                Ok(ledger) => SnapshotEvent::Fetched { index, ledger: Box::new(ledger) },
                Err(error) => SnapshotEvent::Lost { index, text: error.to_string() },
            };
            let _ = events.send(event).await;
        });
        if let Some(before) = self.fetching.replace(task.abort_handle()) {
            before.abort();
        }
    }

    /// Records that a fetched snapshot has replaced the log.
    pub(crate) fn restored(&mut self, index: u64) {
        self.newest = self.newest.max(index);
        tracing::info!(name: "snapshot", "went on to index {index} by a snapshot");
    }
}

impl Drop for SnapshotManager {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(task) = self.fetching.take() {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ClusterId;
    use storage::Identity;

    use super::*;

    #[tokio::test]
    async fn a_panic_while_a_snapshot_is_written_is_logged_and_another_one_can_begin() {
        let (folder, log) = (tempfile::tempdir().unwrap(), logdb::diagnostics::shared_log());
        let files = SnapshotDir::of(
            folder.path(),
            Identity { cluster: ClusterId(1), node: NodeId(1), founder: NodeId(1) },
        );
        let (events, mut reports) = mpsc::channel(1);
        let mut manager = SnapshotManager::new(&Handle::current(), files, events, 1, Arc::default());
        manager.busy = true;
        std::thread::spawn(manager.reported(|| panic!("on purpose"))).join().unwrap();
        manager.on_event(reports.try_recv().unwrap(), None, &mut Vec::new());
        assert!(!manager.busy);
        assert!(
            log.after(0, usize::MAX).iter().any(|line| line.message.starts_with("no snapshot could be made"))
        );
    }
}
