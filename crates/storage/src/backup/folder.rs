//! The data folder during a restore. The new state is written to `restoring.part` in it, and moved out when it is whole and synced.
//! After an error the folder is as it was. After a crash, the next restore removes what this one has left.

use std::fs;
use std::path::{Path, PathBuf};

use system::folders;

use super::BackupError;
use crate::data_dir::DataDir;
use crate::error::DiskError;
use crate::replace::is_state;
use crate::small_files::sync_folder;

const DRAFT: &str = "restoring.part";
/// The parts of the state, in the order in which they are moved. A node refuses a log without `identity`.
const PARTS: [&str; 5] = ["log", "archive", "snap", "boot", "identity"];

/// A locked folder without the state of a node.
pub(super) struct RestoreFolder {
    data: PathBuf,
    /// What is removed unless the restore succeeds, in this order.
    made: Vec<PathBuf>,
    /// Folders that did not exist, the innermost first. They are removed only if they are empty.
    new_folders: Vec<PathBuf>,
    lock: Option<DataDir>,
}

impl RestoreFolder {
    pub(super) fn prepare(data: &Path) -> Result<Self, BackupError> {
        check_unused(data)?;
        let is_new = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let new_folders = data.ancestors().take_while(is_new).map(Path::to_path_buf).collect();
        let mut folder = Self { data: data.to_path_buf(), made: Vec::new(), new_folders, lock: None };
        let (had_lock, had_log) = (data.join("lock").exists(), data.join("log").exists());
        folder.lock = Some(DataDir::lock(data)?);
        // A node may have begun here before the lock was taken.
        check_unused(data)?;
        let names = [(DRAFT, true), ("log", !had_log), ("lock", !had_lock)];
        folder.made = names.iter().filter(|(_, is_ours)| *is_ours).map(|(name, _)| data.join(name)).collect();
        if folder.draft().exists() {
            for name in PARTS.iter().chain(&[DRAFT]) {
                remove(&data.join(name))?;
            }
        }
        fs::create_dir(folder.draft()).map_err(DiskError::system("creating", &folder.draft()))?;
        Ok(folder)
    }

    /// Where the new state is written.
    pub(super) fn draft(&self) -> PathBuf {
        self.data.join(DRAFT)
    }

    /// Moves the new state into its place. Durable on return.
    pub(super) fn publish(mut self) -> Result<(), DiskError> {
        self.made.splice(..0, PARTS.iter().rev().map(|name| self.data.join(name)));
        for name in PARTS {
            let to = self.data.join(name);
            fs::rename(self.draft().join(name), &to).map_err(DiskError::system("putting into place", &to))?;
            sync_folder(&self.data)?;
        }
        self.made = vec![self.draft()];
        self.new_folders.clear();
        Ok(())
    }
}

impl Drop for RestoreFolder {
    fn drop(&mut self) {
        // The error that ended the restore is the one to report.
        self.made.iter().for_each(|path| drop(remove(path)));
        self.new_folders.iter().for_each(|folder| drop(fs::remove_dir(folder)));
    }
}

/// Refuses a folder that holds more than `understudy repair` leaves, or than an interrupted restore has left.
fn check_unused(data: &Path) -> Result<(), BackupError> {
    if !data.exists() {
        return Ok(());
    }
    if data.join("identity").exists() {
        return Err(BackupError::HoldsNode(data.to_path_buf()));
    }
    let was_interrupted = data.join(DRAFT).exists();
    for entry in fs::read_dir(data).map_err(DiskError::system("listing the folder", data))? {
        let entry = entry.map_err(DiskError::system("listing the folder", data))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_left = was_interrupted && (name == DRAFT || PARTS.contains(&name.as_str()));
        let is_empty_log =
            name == "log" && fs::read_dir(entry.path()).is_ok_and(|mut log| log.next().is_none());
        if is_state(&name) && !is_left && !is_empty_log {
            return Err(BackupError::NotEmpty { folder: data.to_path_buf(), name });
        }
    }
    Ok(())
}

fn remove(path: &Path) -> Result<(), DiskError> {
    let removed = if path.is_file() { fs::remove_file(path) } else { folders::remove(path) };
    removed.map_err(DiskError::system("removing", path))
}
