//! Finds out whether the runner still lacks what has kept a program from starting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::closed_folders::ClosedFolder;
use serde::{Deserialize, Serialize};
use system::free_space;

use super::Runner;
use super::run_error::{FREE_THREAD, MeantFolder, NotStarted, STUCK_ROOM, without_supervisor};
use super::shares::threads::{self, on_own_thread};
use super::shares::very_folder::FolderMatch;
use crate::os::search::is_folder;
use crate::os::shortage::DISK_SPACE;

/// Free disk space below which a node starts no programs. It starts programs again when twice as much is free.
pub const MIN_FREE_BYTES: u64 = 4 << 20;

/// What was lacking.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    /// Something that every program needs.
    pub(crate) for_all: bool,
    pub(crate) folders: BTreeSet<String>,
    /// The folders of which the node had another copy, by their digests.
    pub(crate) other_folders: BTreeMap<String, MeantFolder>,
}

/// What still is.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct CheckAnswer {
    pub(crate) for_all: Option<String>,
    pub(crate) folders: Vec<String>,
    /// Those of them that the account may not enter.
    pub(crate) closed: BTreeMap<String, ClosedFolder>,
    pub(crate) other_folders: BTreeSet<String>,
}

impl Runner {
    pub(crate) async fn check_again(self: &Arc<Self>, check: Check) -> CheckAnswer {
        let mut answer = CheckAnswer::default();
        if check.for_all {
            answer.for_all = self.try_to_start().await.err();
        }
        for folder in check.folders {
            if !self.has_folder(folder.clone()).await {
                answer.folders.push(folder);
            }
        }
        answer.closed = self.closed_among(&answer.folders).await;
        for (digest, meant) in check.other_folders {
            if !self.has_very_folder(meant).await {
                answer.other_folders.insert(digest);
            }
        }
        answer
    }

    async fn has_folder(&self, path: String) -> bool {
        self.shares.watch(vec![path.clone()]).look(move || is_folder(&path)).await == Ok(true)
    }

    async fn has_very_folder(&self, MeantFolder { path, id }: MeantFolder) -> bool {
        let watched = self.shares.watch(vec![path.clone()]);
        let node = self.settings.node_name.clone();
        let found = watched.look(move || FolderMatch::of(&path, &id, &node)).await;
        matches!(found, Ok(FolderMatch::Local | FolderMatch::Shared))
    }

    /// Checks the free disk space and the isolation, and starts a further supervisor. The error is what the node lacks.
    async fn try_to_start(self: &Arc<Self>) -> Result<(), String> {
        if free_space(&self.scratch.attempts).is_some_and(|space| space.free_bytes < 2 * MIN_FREE_BYTES) {
            return Err(DISK_SPACE.to_owned());
        }
        if !threads::has_free() {
            return Err(FREE_THREAD.to_owned());
        }
        if self.supervisors.stuck.is_full() {
            return Err(STUCK_ROOM.to_owned());
        }
        if let Some(NotStarted::Lacks(what)) = self.launcher_lack(None).await {
            return Err(what);
        }
        let supervisor = self.supervisors.start_supervisor().await;
        self.supervisors.give_back(supervisor.map_err(|error| without_supervisor(&error))?).await;
        Ok(())
    }

    /// Tries the launcher for programs with this image, or without one. A job can make its own launch fail, so only this tells
    /// whether the node lacks something.
    pub(super) async fn launcher_lack(self: &Arc<Self>, image: Option<String>) -> Option<NotStarted> {
        let runner = Arc::clone(self);
        let probe = move || {
            let why = runner.launchers.probe(image.as_deref(), &runner.scratch.attempts).err()?;
            let Some(name) = image else {
                return Some(NotStarted::Lacks(format!("a working bubblewrap ({why})")));
            };
            tracing::warn!(name: "lacks", "Takes no jobs that need the image {name}: {why}");
            Some(NotStarted::BrokenImage(name))
        };
        on_own_thread(probe).await.ok().flatten()
    }
}
