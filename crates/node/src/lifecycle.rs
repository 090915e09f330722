//! Lifecycle of the node process. The event loop passes events to the node core and executes its outputs; nothing in between
//! blocks. `/stop` ends the run. A resume is a start from disk, with the same code, and so is the recovery from a disk error.
//!
//! ```text
//!   Lifecycle (a process) ──▶ EventLoop (a run: folder, sockets, child processes, node core) ──▶ iterations
//!        ▲                        │
//!        ├── stopped: folder ─────┤
//!        └── disk failed: folder ─┘  probe the disk, read it again, start
//! ```

pub mod restart;

use std::sync::Arc;

use consensus::Recovered;
use protocol::{Answer, Member};
use storage::{ClosingWal, DataDir, DiskError, History, Identity, LoadedState};
use system::Backoff;
use tokio::runtime::Handle;
use worker::RequestOutcome;

use crate::error::NodeError;
use crate::event_loop::{EventLoop, StopReason};
use crate::handle::NodeContext;
use crate::membership;
use crate::requests::{NodeRequest, RequestReply};
use crate::routing::Route;
use crate::settings::Settings;
use crate::signals::NodeSignals;

/// How long a process that exits waits for its last write.
const LAST_WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// State that outlives a `/stop`.
pub(crate) struct Lifecycle {
    pub(crate) context: NodeContext,
    pub(crate) signals: NodeSignals,
    /// The next run follows a `/stop`.
    was_stopped: bool,
    /// Pauses between probes of a failed disk.
    pub(crate) disk_backoff: Backoff,
}

/// State of the data folder before a run.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "one value a start")]
pub(crate) enum StartState {
    /// The folder was read.
    Loaded(LoadedState),
    /// The folder cannot be used yet, because the disk failed.
    DiskFailed {
        /// The locked folder.
        folder: DataDir,
        /// The node that the folder belongs to. `None` if this is not known yet.
        identity: Option<Identity>,
        /// The error.
        why: String,
    },
}

impl StartState {
    /// The route until the run begins. A request that read the ledger of a worker would make it a replica.
    pub(crate) fn first_route(&self) -> Route {
        let forwards = matches!(self, Self::Loaded(LoadedState::Member(.., log)) if log.hard.is_some() && log.entries.is_empty());
        Route { forwards, ..Route::default() }
    }

    /// Reads the folder. A full or broken disk is no error: the node waits for it. A damaged folder is one.
    pub(crate) fn read(mut folder: DataDir, identity: Option<Identity>) -> Result<Self, DiskError> {
        match folder.read() {
            Ok(None) => Ok(Self::Loaded(LoadedState::Empty(folder))),
            Ok(Some((identity, boot, recovered))) => {
                Ok(Self::Loaded(LoadedState::Member(folder, identity, boot, recovered)))
            }
            Err(error) if error.is_temporary() => {
                Ok(Self::DiskFailed { folder, identity, why: error.to_string() })
            }
            Err(error) => Err(error),
        }
    }
}

/// How a run ended.
enum RunResult {
    /// The run started, and ended for this reason.
    Ended(ClosingWal, Identity, StopReason),
    /// The run could not start, because the disk failed.
    Failed(DataDir, Identity, String),
    /// The node was stopped or told to exit while it looked for its cluster.
    NoCluster(DataDir),
}

impl Lifecycle {
    pub(crate) fn new(context: NodeContext, signals: NodeSignals) -> Self {
        Self { context, signals, was_stopped: false, disk_backoff: Backoff::default() }
    }

    /// Serves until the process must exit. Sockets and child processes use the runtime of `handle`.
    pub(crate) async fn serve(mut self, handle: Handle, mut start: StartState) -> Result<(), NodeError> {
        if let StartState::DiskFailed { why, .. } = &start {
            self.disk_failed(why);
        }
        loop {
            let found = match start {
                StartState::Loaded(found) => found,
                StartState::DiskFailed { folder, identity, why } => {
                    let recovered = self.wait_for_disk(&handle, folder, identity, why).await?;
                    let Some(found) = recovered else { return Ok(()) };
                    found
                }
            };
            start = match self.run(&handle, found).await? {
                RunResult::Ended(closing, _, StopReason::Exit) => {
                    self.refuse_waiting().await;
                    // A hanging disk must not keep the process from exiting.
                    let _ = tokio::time::timeout(LAST_WRITE_TIMEOUT, closing.data_dir()).await;
                    return Ok(());
                }
                RunResult::Ended(closing, identity, StopReason::DiskFailed(why)) => {
                    self.disk_failed(&why);
                    let Some(folder) = self.run_while_offline(closing.data_dir()).await else {
                        return Ok(());
                    };
                    StartState::DiskFailed { folder, identity: Some(identity), why }
                }
                RunResult::Ended(closing, identity, StopReason::Stopped) => {
                    self.context.handle.restarts.abandon();
                    if !self.wait_until_resumed().await {
                        return Ok(());
                    }
                    let Some(folder) = self.run_while_offline(closing.data_dir()).await else {
                        return Ok(());
                    };
                    let Some(start) = self.reopen(&handle, folder, Some(identity)).await? else {
                        return Ok(());
                    };
                    start
                }
                RunResult::Failed(folder, identity, why) => {
                    self.disk_failed(&why);
                    StartState::DiskFailed { folder, identity: Some(identity), why }
                }
                RunResult::NoCluster(folder) => {
                    if self.signals.is_exiting() || !self.wait_until_resumed().await {
                        return Ok(());
                    }
                    let Some(start) = self.reopen(&handle, folder, None).await? else { return Ok(()) };
                    start
                }
            };
        }
    }

    /// Executes one run, from the start from disk to its end.
    async fn run(&mut self, handle: &Handle, found: LoadedState) -> Result<RunResult, NodeError> {
        let (folder, identity, boot, state, members) = match found {
            LoadedState::Empty(folder) => {
                self.context.handle.restarts.abandon();
                let Some((identity, members)) = self.find_cluster().await? else {
                    return Ok(RunResult::NoCluster(folder));
                };
                let settings = &self.context.settings;
                let forwards = settings.ephemeral || members.len() >= settings.replicas;
                self.context.handle.routing.set(Route { forwards, ..Route::default() });
                let (folder, boot, recovered) = folder.initialise(identity)?;
                (folder, identity, boot, (None, recovered), members)
            }
            LoadedState::Member(mut folder, identity, boot, recovered) => {
                crate::home::check_repaired(&self.context.settings, identity)?;
                crate::home::check(&self.context.settings, identity)?;
                let state = (folder.take_snapshot(), recovered);
                if self.context.settings.ephemeral && (state.0.is_some() || !state.1.entries.is_empty()) {
                    return Err(NodeError::EphemeralReplica(self.context.settings.data.clone()));
                }
                (folder, identity, boot, state, Vec::new())
            }
        };
        let forwards = begins_as_worker(&self.context.settings, &state, &members);
        self.context.handle.routing.set(Route { forwards, ..Route::default() });
        let opened = match History::open(&self.context.settings.data, identity.cluster).await {
            Err(error) => Err(error.into()),
            Ok(history) => {
                let closing = history.clone();
                let opened = EventLoop::open(&self.context, handle, identity, boot, state, members, history);
                if opened.is_err() {
                    closing.close().await;
                }
                opened
            }
        };
        match opened {
            Ok(event_loop) => {
                let (closing, ended) = event_loop.serve(&mut self.signals, folder, self.was_stopped).await?;
                Ok(RunResult::Ended(closing, identity, ended))
            }
            Err(error) => match error.disk_failure() {
                Some(why) => {
                    self.context.handle.routing.set(Route::default());
                    Ok(RunResult::Failed(folder, identity, why))
                }
                None => Err(error),
            },
        }
    }

    /// Reads the data folder again after a `/stop`: the disk may have failed. Returns `None` if the process must exit.
    async fn reopen(
        &mut self,
        handle: &Handle,
        folder: DataDir,
        identity: Option<Identity>,
    ) -> Result<Option<StartState>, NodeError> {
        self.was_stopped = true;
        let reading = handle.spawn_blocking(move || StartState::read(folder, identity));
        let Some(read) = self.run_while_offline(reading).await else { return Ok(None) };
        let start = read.map_err(|_| NodeError::Thread)??;
        self.context.handle.routing.set(start.first_route());
        if let StartState::DiskFailed { why, .. } = &start {
            self.disk_failed(why);
        }
        Ok(Some(start))
    }

    async fn find_cluster(
        &mut self,
    ) -> Result<Option<(storage::Identity, Vec<protocol::Member>)>, NodeError> {
        let settings = Arc::clone(&self.context.settings);
        let search = self.context.handle.search.clone();
        self.context.handle.stop_switch.confirm(false);
        tokio::select! {
            found = membership::find(&settings, &search) => Ok(Some(found?)),
            () = self.refuse_all() => Ok(None),
        }
    }

    /// Waits while the node is stopped and drops all requests. Returns true on resume, false if the process must exit.
    pub(crate) async fn wait_until_resumed(&mut self) -> bool {
        self.context.handle.stop_switch.confirm(true);
        loop {
            if self.signals.is_exiting() {
                return false;
            }
            if !*self.signals.stopping.borrow_and_update() {
                return true;
            }
            tokio::select! {
                biased;
                ended = self.signals.shutdown.changed() => if ended.is_err() { return false },
                changed = self.signals.stopping.changed() => if changed.is_err() { return false },
                // The request is dropped without an answer, so HTTP answers `stopped`.
                Some(_) = self.signals.requests.recv() => {}
            }
        }
    }

    /// Waits for `work` while no run is active. Requests are dropped and `/stop` is confirmed, as nothing is open. Returns `None`
    /// if the process must exit first.
    pub(crate) async fn run_while_offline<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            if self.signals.is_exiting() {
                return None;
            }
            if *self.signals.stopping.borrow_and_update() {
                self.context.handle.stop_switch.confirm(true);
            } else if self.context.handle.disk.failure().is_some() {
                // All that can be open without a working disk is open.
                self.context.handle.stop_switch.confirm(false);
            }
            tokio::select! {
                biased;
                ended = self.signals.shutdown.changed() => if ended.is_err() { return None },
                changed = self.signals.stopping.changed() => if changed.is_err() { return None },
                done = &mut work => return Some(done),
                Some(_) = self.signals.requests.recv() => {}
            }
        }
    }

    /// Refuses the requests that the event loop has not taken. Without an answer, their clients could not know that nothing was done.
    async fn refuse_waiting(&mut self) {
        self.signals.requests.close();
        while let Some(request) = self.signals.requests.recv().await {
            request.refuse_write();
        }
    }

    /// Refuses all requests with `Starting`, until the node is stopped or told to exit.
    async fn refuse_all(&mut self) {
        loop {
            if self.signals.is_exiting() || self.signals.is_stopping() {
                return;
            }
            tokio::select! {
                biased;
                ended = self.signals.shutdown.changed() => if ended.is_err() { return },
                changed = self.signals.stopping.changed() => if changed.is_err() { return },
                Some(request) = self.signals.requests.recv() => {
                    if let NodeRequest::Request { reply, .. } = request {
                        // An error means that the client is gone. Nothing was done for the request.
                        let outcome = RequestOutcome::Answer(Answer::Refused(protocol::Refusal::Starting));
                        let _ = reply.send(RequestReply { outcome, snapshot: None });
                    }
                }
            }
        }
    }
}

/// Whether a run begins without a log that it will probably not get: the node is ephemeral, has followed a leader without receiving
/// an entry, or joins a cluster of these `members` that has enough replicas.
pub(crate) fn begins_as_worker<Snapshot>(
    settings: &Settings,
    (snapshot, log): &(Option<Snapshot>, Recovered),
    members: &[Member],
) -> bool {
    let has_log = snapshot.is_some() || !log.entries.is_empty();
    !has_log && (settings.ephemeral || log.hard.is_some() || members.len() >= settings.replicas)
}
