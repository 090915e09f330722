//! Keeps a network share that hangs away from the jobs that do not use it.
//!
//! ```text
//! attempt ──watch(paths)──▶ Shares ──each second──▶ `probe` ──a step takes too long──▶ hung, until it returns or is unmounted
//!    └──look(work)──▶ a thread of its own (`threads`); the attempt leaves it behind when one of its paths hangs
//! ```
//! A call on such a share cannot be interrupted. So whatever touches a path that a job names, outside `/usr/bin`, runs on one of these threads, or in the
//! job's own processes. No further thread is sent to a folder that is known to hang. A folder that has
//! answered late gets more time from then on, so that a share that is only slow can be used.

mod probe;
pub(crate) mod threads;
mod touch;
pub(crate) mod very_folder;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::hung_folders::is_within;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Pause between two probes of the watched paths.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// Longest wait for work whose paths all answer to probes. It may hang on a single file.
const LOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// Most time that a slow folder gets beyond [`probe::PROBE_TIMEOUT`].
/// A hang is still found within [`LOOK_TIMEOUT`].
const MAX_EXTRA_TIME: Duration = Duration::from_secs(20);
/// Most slow folders that are remembered. One that is forgotten counts as hung once more.
const MAX_SLOW_FOLDERS: usize = 256;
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
    /// Folders for which a probe still waits. They are hung once their extra time is over.
    awaited: BTreeSet<String>,
    /// The extra time of each folder that has answered late.
    slow: BTreeMap<String, Duration>,
}

impl SharesState {
    /// Records that a probe of the folder has ended after this time.
    fn note_answer(&mut self, folder: &str, took: Duration) {
        self.awaited.remove(folder);
        let before = self.slow.remove(folder).unwrap_or_default();
        // Such a long wait was an outage, and says nothing about the next answer.
        if took > MAX_EXTRA_TIME {
            return;
        }
        if self.slow.len() >= MAX_SLOW_FOLDERS {
            self.slow.pop_first();
        }
        let extra_time = (took * 2).clamp(before, MAX_EXTRA_TIME);
        self.slow.insert(folder.to_owned(), extra_time);
    }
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
            let Some(paths) = self.paths_to_probe() else { return };
            let Some(stuck) = probe::find_stuck(Vec::from_iter(paths)).await else { continue };
            let is_new = self.state.lock().awaited.insert(stuck.folder.clone());
            if is_new {
                tokio::spawn(Arc::clone(&self).wait_for_folder(stuck));
            }
        }
    }

    /// Counts a folder as hung from the end of its extra time until it answers.
    async fn wait_for_folder(self: Arc<Self>, stuck: probe::Stuck) {
        let found_at = Instant::now();
        let folder = stuck.folder.clone();
        let extra_time = self.state.lock().slow.get(&folder).copied().unwrap_or_default();
        let mut ended = std::pin::pin!(stuck.wait_for_end());
        if timeout(extra_time, &mut ended).await.is_err() {
            self.hung.send_if_modified(|hung| hung.insert(folder.clone()));
            tracing::warn!(name: "lacks", "The folder {folder} does not answer. Takes no jobs that need it");
            ended.await;
            tracing::info!(name: "lacks", "The folder {folder} answers again");
        }
        self.state.lock().note_answer(&folder, probe::PROBE_TIMEOUT + found_at.elapsed());
        self.hung.send_if_modified(|hung| hung.remove(&folder));
    }

    /// Returns `None`, and ends the probes, if no path is watched.
    fn paths_to_probe(&self) -> Option<BTreeSet<String>> {
        let mut state = self.state.lock();
        if state.watched.is_empty() {
            state.is_probing = false;
            return None;
        }
        let mut paths: BTreeSet<String> =
            state.watched.values().flat_map(|paths| paths.iter().cloned()).collect();
        paths.retain(|path| !state.awaited.iter().any(|folder| is_within(path, folder)));
        Some(paths)
    }
}

impl WatchedPaths {
    fn find_in(&self, hung: &BTreeSet<String>) -> Option<String> {
        hung.iter().find(|folder| self.paths.iter().any(|path| is_within(path, folder))).cloned()
    }

    /// Whether there are paths, and all lie directly in [`SYSTEM_PROGRAMS`].
    pub(crate) fn are_system_programs(&self) -> bool {
        let is_of_system =
            |path: &String| SYSTEM_PROGRAMS.contains(&path.rsplit_once('/').unwrap_or_default().0);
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

    /// Records how long a job has needed to look at the paths.
    /// After a quick answer, their folders get no extra time any more.
    pub(crate) fn note_start(&self, took: Duration) {
        if took < probe::PROBE_TIMEOUT / 2 {
            let mut state = self.shares.state.lock();
            state.slow.retain(|folder, _| !self.paths.iter().any(|path| is_within(path, folder)));
        }
    }

    /// Waits until the file systems of all paths have answered, however long that takes.
    pub(crate) async fn answered(&self) {
        let paths = Arc::clone(&self.paths);
        let first_call = threads::on_own_thread(move || touch::touch(&paths));
        // The first call may never return if the share is mounted anew.
        let later_calls = async {
            sleep(probe::PROBE_TIMEOUT).await;
            while self.look(|| ()).await.is_err() {
                sleep(PROBE_PAUSE).await;
            }
        };
        tokio::select! {
            Ok(()) = first_call => {}
            () = later_calls => {}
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
