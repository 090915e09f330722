//! Keeps a network share that hangs away from the jobs that do not use it.
//!
//! ```text
//! attempt ──watch(paths)──▶ Shares ──each second──▶ `probe` ──a step takes too long──▶ hung, until it returns or is unmounted
//!    └──look(work)──▶ a thread of its own (`threads`); the attempt leaves it behind when one of its paths hangs
//! ```
//! A call on such a share cannot be interrupted. So whatever touches a path that a job names runs on one of these threads, or in the
//! job's own processes. No further thread is sent to a folder that is known to hang.

mod probe;
pub(crate) mod threads;
mod touch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::hung_folders::is_within;
use tokio::sync::watch;
use tokio::time::sleep;

/// Pause between two probes of the watched paths.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// Longest wait for work whose paths all answer to probes. It may hang on a single file.
const LOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// Folders without which nothing runs on a machine.
const SYSTEM_PROGRAMS: [&str; 2] = ["/bin", "/usr/bin"];

/// The paths that attempts use now, and the folders that do not answer.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    state: Mutex<SharesState>,
    /// Each has a thread that waits for it, so [`threads::MAX_THREADS`] bounds them.
    hung: watch::Sender<BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct SharesState {
    watched: BTreeMap<u64, Arc<[String]>>,
    next_id: u64,
    is_probing: bool,
}

/// Paths that are probed as long as this value lives.
#[derive(Debug)]
pub(crate) struct WatchedPaths {
    shares: Arc<Shares>,
    id: u64,
    paths: Arc<[String]>,
}

/// Why [`WatchedPaths::look`] has no result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// This folder does not answer.
    Hung(String),
    /// The work has taken [`LOOK_TIMEOUT`].
    Slow,
    /// No thread is free, or the system can create none.
    NoThread,
}

impl Shares {
    /// Starts to watch absolute paths. Must be called within the runtime.
    pub(crate) fn watch(self: &Arc<Self>, paths: Vec<String>) -> WatchedPaths {
        let paths: Arc<[String]> = paths.into();
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        if !paths.is_empty() {
            state.watched.insert(id, Arc::clone(&paths));
            if !std::mem::replace(&mut state.is_probing, true) {
                tokio::spawn(Arc::clone(self).probe_repeatedly());
            }
        }
        WatchedPaths { shares: Arc::clone(self), id, paths }
    }

    /// The folders that do not answer, now and later.
    pub(crate) fn hung(&self) -> watch::Receiver<BTreeSet<String>> {
        self.hung.subscribe()
    }

    /// Probes until no path is watched. A short job has ended before the first probe.
    async fn probe_repeatedly(self: Arc<Self>) {
        loop {
            sleep(PROBE_PAUSE).await;
            let Some(mut paths) = self.paths_to_probe() else { return };
            paths.retain(|path| !self.hung.borrow().iter().any(|folder| is_within(path, folder)));
            let Some(stuck) = probe::find_stuck(Vec::from_iter(paths)).await else { continue };
            let folder = stuck.folder.clone();
            if !self.hung.send_if_modified(|hung| hung.insert(folder.clone())) {
                continue;
            }
            tracing::warn!(name: "lacks", "The folder {folder} does not answer. Takes no jobs that need it");
            let shares = Arc::clone(&self);
            tokio::spawn(async move {
                stuck.wait_for_end().await;
                tracing::info!(name: "lacks", "The folder {folder} answers again");
                shares.hung.send_if_modified(|hung| hung.remove(&folder));
            });
        }
    }

    /// Returns `None`, and ends the probes, if no path is watched.
    fn paths_to_probe(&self) -> Option<BTreeSet<String>> {
        let mut state = self.state.lock();
        if state.watched.is_empty() {
            state.is_probing = false;
            return None;
        }
        Some(state.watched.values().flat_map(|paths| paths.iter().cloned()).collect())
    }
}

impl WatchedPaths {
    fn find_in(&self, hung: &BTreeSet<String>) -> Option<String> {
        hung.iter().find(|folder| self.paths.iter().any(|path| is_within(path, folder))).cloned()
    }

    /// Whether there are paths, and all lie in [`SYSTEM_PROGRAMS`].
    pub(crate) fn are_system_programs(&self) -> bool {
        let is_of_system = |path: &String| SYSTEM_PROGRAMS.iter().any(|folder| is_within(path, folder));
        !self.paths.is_empty() && self.paths.iter().all(is_of_system)
    }

    /// The folder that does not answer, if one of the paths lies in such a folder.
    pub(crate) fn hung_now(&self) -> Option<String> {
        self.find_in(&self.shares.hung.borrow())
    }

    /// Waits until there is such a folder.
    pub(crate) async fn hung(&self) -> String {
        let mut changes = self.shares.hung();
        loop {
            if let Some(folder) = self.find_in(&changes.borrow_and_update()) {
                return folder;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Runs `work` on a thread of its own, after the file systems of all paths have answered. May be cancelled.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        if let Some(folder) = self.hung_now() {
            return Err(Unanswered::Hung(folder));
        }
        let paths = Arc::clone(&self.paths);
        let call = threads::try_start(move || {
            touch::touch(&paths);
            work()
        });
        let call = call.map_err(|_| Unanswered::NoThread)?;
        tokio::select! {
            biased;
            done = call => Ok(done),
            folder = self.hung() => Err(Unanswered::Hung(folder)),
            () = sleep(LOOK_TIMEOUT) => Err(Unanswered::Slow),
        }
    }
}

impl Drop for WatchedPaths {
    fn drop(&mut self) {
        self.shares.state.lock().watched.remove(&self.id);
    }
}
