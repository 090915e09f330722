//! Tracks what this node lacks to start programs. An attempt that cannot start reveals the lack, and the node checks until it is
//! gone. The attempt goes to another node and does not count as a failure. Only an attempt that must run at most once stays here:
//! it waits, or fails if its folder is missing or does not answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use protocol::hung_folders::is_within;
use protocol::{FileLack, FileSum};
use system::Backoff;
use tokio::sync::watch;
use worker::MissingResources;

use super::{ExecutorEvent, ExecutorShared};
use crate::os::shortage::has_room;
use crate::runner::run_error::{MeantFolder, NeededFile, NotStarted};

/// Most missing folders that a node remembers, and most hung ones that it reports. If it forgets one, the next attempt that needs the folder reveals it again.
const MAX_FOLDERS: usize = 256;
/// How long it remembers that it has another folder than a job means. Each time that it forgets, a waiting job comes once more.
const OTHER_FOLDER_REMEMBERED: Duration = Duration::from_secs(24 * 3_600);
/// Most stored files that it remembers, and for how long: no job may need it any more.
const MAX_FILES: usize = 256;
const FILE_REMEMBERED: Duration = Duration::from_secs(3_600);
/// The same for secrets. Only the next attempt shows whether one has been set again, or the key has arrived.
const MAX_SECRETS: usize = 256;
const SECRET_REMEMBERED: Duration = Duration::from_secs(30);

/// What the node lacks now, and the state of the repeated checks.
#[derive(Debug, Default)]
pub(super) struct LackState {
    lacks: MissingResources,
    /// For each of its files, what cannot be fetched, the size of the folder that needs it, and when it was found lacking.
    files: BTreeMap<FileSum, (FileSum, u64, Instant)>,
    /// The folders of which the node has another copy, by their digests, and when each was found.
    other_folders: BTreeMap<String, (MeantFolder, Instant)>,
    /// When each of its secrets was found lacking.
    secrets: BTreeMap<String, Instant>,
    /// The hung folder that the node itself needs to start programs.
    own_hung: Option<String>,
    is_checking: bool,
    backoff: Backoff,
}

impl LackState {
    fn add_folder(&mut self, folder: String) {
        if self.lacks.folders.len() >= MAX_FOLDERS
            && let Some(first) = self.lacks.folders.pop_first()
        {
            self.lacks.closed.remove(&first);
        }
        self.lacks.folders.insert(folder);
    }

    fn add_other_folder(&mut self, meant: MeantFolder) {
        if self.other_folders.len() >= MAX_FOLDERS {
            let oldest = self.other_folders.values().map(|(_, since)| *since).min();
            self.other_folders.retain(|_, (_, since)| Some(*since) != oldest);
        }
        if !self.other_folders.contains_key(&meant.id.digest()) {
            tracing::info!(name: "lacks", "Takes no jobs for {} of the machine {}: this is another folder", meant.path, meant.id.host);
        }
        self.other_folders.insert(meant.id.digest(), (meant, Instant::now()));
        self.lacks.other_folders = self.other_folders.keys().cloned().collect();
    }

    fn set_hung(&mut self, hung: &BTreeSet<String>) {
        self.lacks.hung = hung.iter().take(MAX_FOLDERS).cloned().collect();
        self.lacks.hung_workdirs.retain(|path| hung.iter().any(|folder| is_within(path, folder)));
        self.lacks.hung_programs.take_if(|folder| !hung.contains(folder));
        self.own_hung.take_if(|folder| !hung.contains(folder));
    }
}

/// What a node lacks that needs this hung folder.
fn answer_from(folder: &str) -> String {
    format!("an answer from {folder}")
}

impl ExecutorShared {
    /// Records that a program could not be started and reports the lack to the node. Starts
    /// the repeated checks if none are running.
    pub(super) fn report_lack(self: &Arc<Self>, missing: NotStarted) {
        let mut state = self.lacks.lock();
        let before = state.lacks.clone();
        match missing {
            NotStarted::Lacks(what) => state.lacks.for_all = Some(what),
            NotStarted::Protection(_) | NotStarted::BrokenImage(_) | NotStarted::Slow => return,
            NotStarted::Hung { folder, workdir: None } => state.lacks.hung_programs = Some(folder),
            NotStarted::Hung { workdir: Some(workdir), .. } => {
                if state.lacks.hung_workdirs.len() >= MAX_FOLDERS {
                    state.lacks.hung_workdirs.pop_first();
                }
                state.lacks.hung_workdirs.insert(workdir);
            }
            // The leader cannot tell which jobs need it.
            NotStarted::OwnHung(folder) => {
                state.lacks.for_all = Some(answer_from(&folder));
                state.own_hung = Some(folder);
            }
            NotStarted::Folder(folder) => state.add_folder(folder),
            NotStarted::Closed(folder, closed) => {
                state.add_folder(folder.clone());
                state.lacks.closed.insert(folder, *closed);
            }
            NotStarted::OtherFolder(meant) => state.add_other_folder(meant),
            NotStarted::Secret(secret, why) => {
                if state.secrets.len() >= MAX_SECRETS {
                    state.secrets.pop_first();
                }
                if state.secrets.insert(secret.digest(), Instant::now()).is_none() {
                    tracing::warn!(name: "lacks", "Takes no jobs of {:?} that need the secret {}: {why}", secret.owner, secret.name);
                }
                state.lacks.secrets = state.secrets.keys().cloned().collect();
            }
            NotStarted::File(NeededFile { sum, content, name, lack, folder_bytes }) => {
                if state.files.len() >= MAX_FILES
                    && let Some((first, _)) = state.files.pop_first()
                {
                    state.lacks.files.remove(&first);
                }
                state.files.insert(sum, (content, folder_bytes, Instant::now()));
                if state.lacks.files.insert(sum, lack) != Some(lack) {
                    let why = if lack == FileLack::Missing {
                        "no node that answers has it"
                    } else {
                        "there is no room for it here"
                    };
                    tracing::warn!(name: "lacks", "Takes no jobs that need the file {name:?} ({content:?}): {why}");
                }
            }
        }
        state.set_hung(&self.runner.shares.hung().borrow());
        if state.lacks != before {
            (self.on_event)(ExecutorEvent::Lacks(state.lacks.clone()));
        }
        if !std::mem::replace(&mut state.is_checking, true) {
            state.backoff.failed();
            self.handle.spawn(check_repeatedly(Arc::downgrade(self)));
        }
    }

    /// Checks once what is still missing. Returns true if something is.
    async fn check_lacks(self: &Arc<Self>) -> bool {
        let known = self.lacks.lock().lacks.clone();
        let mut for_all = self.lacks.lock().own_hung.as_deref().map(answer_from);
        if known.for_all.is_some() && for_all.is_none() {
            for_all = self.runner.try_to_start().await.err();
        }
        let mut folders = Vec::new();
        for folder in &known.folders {
            if !self.runner.has_folder(folder.clone()).await {
                folders.push(folder.clone());
            }
        }
        let mut closed = self.runner.closed_among(&folders).await;
        self.check_files().await;
        self.check_other_folders().await;
        let mut state = self.lacks.lock();
        // Anything reported during this check stays until the next one.
        let folders = state.lacks.folders.difference(&known.folders).cloned().chain(folders).collect();
        for (folder, why) in &state.lacks.closed {
            if !known.folders.contains(folder) {
                closed.insert(folder.clone(), why.clone());
            }
        }
        let for_all =
            if state.lacks.for_all == known.for_all { for_all } else { state.lacks.for_all.clone() };
        state.secrets.retain(|_, since| since.elapsed() < SECRET_REMEMBERED);
        let secrets = state.secrets.keys().cloned().collect();
        let files = state.lacks.files.iter().filter(|(sum, _)| state.files.contains_key(sum));
        let mut now = MissingResources {
            for_all,
            folders,
            closed,
            other_folders: state.other_folders.keys().cloned().collect(),
            secrets,
            files: files.map(|(sum, lack)| (*sum, *lack)).collect(),
            ..MissingResources::default()
        };
        let is_complete = now == MissingResources::default();
        // Hung folders need no checks: a thread waits for each.
        now.hung.clone_from(&state.lacks.hung);
        now.hung_workdirs.clone_from(&state.lacks.hung_workdirs);
        now.hung_programs.clone_from(&state.lacks.hung_programs);
        if state.lacks != now {
            state.lacks = now.clone();
            (self.on_event)(ExecutorEvent::Lacks(now));
        }
        if is_complete {
            state.is_checking = false;
            state.backoff.recovered();
        }
        !is_complete
    }

    /// Forgets the folders that this node has now, because a share was mounted, and the old ones.
    async fn check_other_folders(&self) {
        let others = self.lacks.lock().other_folders.clone();
        for (digest, (meant, since)) in others {
            if since.elapsed() >= OTHER_FOLDER_REMEMBERED || self.runner.has_very_folder(meant).await {
                self.lacks.lock().other_folders.remove(&digest);
            }
        }
    }

    /// Forgets the stored files that this node could get now.
    async fn check_files(&self) {
        let (Some(store), files) = (&self.settings.files, self.lacks.lock().files.clone()) else { return };
        for (sum, (content, folder_bytes, since)) in files {
            let has_room = has_room(&self.settings.scratch, folder_bytes);
            if since.elapsed() >= FILE_REMEMBERED || (has_room && store.lack(content).await.is_none()) {
                self.lacks.lock().files.remove(&sum);
            }
        }
    }
}

/// Tells the node of each change of the hung folders, until it has stopped.
pub(super) async fn report_hung_folders(
    shared: Weak<ExecutorShared>,
    mut hung: watch::Receiver<BTreeSet<String>>,
) {
    while hung.changed().await.is_ok() {
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_stopped()) else { return };
        let mut state = shared.lacks.lock();
        let before = state.lacks.clone();
        state.set_hung(&hung.borrow_and_update());
        if state.lacks != before {
            (shared.on_event)(ExecutorEvent::Lacks(state.lacks.clone()));
        }
    }
}

/// Repeats the check with growing pauses, until nothing is missing or the node has stopped.
async fn check_repeatedly(shared: Weak<ExecutorShared>) {
    loop {
        let Some(pause) = shared.upgrade().map(|shared| shared.lacks.lock().backoff.next_pause()) else {
            return;
        };
        tokio::time::sleep(pause.max(Duration::from_secs(1))).await;
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_stopped()) else { return };
        // A separate task, because the runtime panics if the system cannot create a thread.
        let check = tokio::spawn(async move { shared.check_lacks().await });
        if matches!(check.await, Ok(false)) {
            return;
        }
    }
}
