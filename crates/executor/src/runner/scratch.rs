//! The executor's folders, and what an earlier run of the node has left in them.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use system::folders;

use crate::os::attempt_cgroup;
use crate::os::orphans;
use crate::supervisor::docker::leftovers::{self, RECORDS_FOLDER};

/// How long a node that starts tries to kill processes left by an earlier run.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Most scratch folders that can be set aside because they cannot be removed. With more, the node refuses to start.
const MAX_SET_ASIDE: u32 = 1_000;

/// Name of the folder in which the runner of `sbatch` keeps links to the node's program from one job to the next.
pub(crate) const LINKS_FOLDER: &str = "commands";

/// Folders of the executor.
#[derive(Debug)]
pub(crate) struct ScratchFolders {
    /// Contains one folder for each supervisor.
    pub(crate) attempts: PathBuf,
    /// Contains one record for each supervisor.
    pub(crate) records: PathBuf,
    /// Parent of the attempts' cgroups. `None` if the node cannot create cgroups.
    pub(crate) cgroups: Option<PathBuf>,
}

impl ScratchFolders {
    pub(crate) fn open(scratch: &Path) -> io::Result<Self> {
        fs::create_dir_all(scratch)?;
        let scratch = scratch.canonicalize()?;
        let (attempts, records) = (scratch.join("attempts"), scratch.join("groups"));
        fs::create_dir_all(&records)?;
        Ok(Self { attempts, records, cgroups: None })
    }

    /// Kills processes and containers left by an earlier run and empties the folders.
    pub(crate) fn clear(mut self) -> io::Result<Self> {
        let sessions = orphans::read_records(&self.records)?;
        let left = orphans::kill_all(&sessions, &self.attempts, LEFTOVER_TIMEOUT).len();
        if left > 0 {
            tracing::warn!(left, "processes of an earlier start could not be killed");
        }
        leftovers::end_of_earlier_run(&self.records.with_file_name(RECORDS_FOLDER));
        for folder in [&self.attempts, &self.records] {
            recreate_folder(folder)?;
        }
        // The runner corrects links that remain.
        let _ = folders::remove(&self.attempts.with_file_name(LINKS_FOLDER));
        self.cgroups = attempt_cgroup::prepare(Path::new("/"));
        self.cgroups.iter().for_each(|jobs| attempt_cgroup::remove_all(jobs));
        Ok(self)
    }

    /// Removes the folders of attempts except those `in_use`. All processes go on.
    pub(crate) fn keep(mut self, in_use: &[&Path]) -> Self {
        let found = fs::read_dir(&self.attempts).into_iter().flatten().flatten().map(|entry| entry.path());
        for unused in found.filter(|folder| !in_use.contains(&folder.as_path())) {
            // What cannot be removed is left for the next run of the node.
            let _ = folders::remove(&unused);
        }
        self.cgroups = attempt_cgroup::prepare(Path::new("/"));
        self
    }
}

/// Replaces a folder by an empty one. A folder that cannot be removed is renamed, so that leftovers of
/// jobs do not keep the node from starting.
fn recreate_folder(folder: &Path) -> io::Result<()> {
    if let Err(error) = folders::remove(folder) {
        let aside =
            (1..=MAX_SET_ASIDE).map(|n| folder.with_extension(n.to_string())).find(|path| !path.exists());
        let aside = aside.ok_or(error)?;
        fs::rename(folder, &aside)?;
        tracing::warn!(folder = %aside.display(), "what earlier jobs left cannot be removed; remove it by hand");
    }
    fs::create_dir(folder)
}
