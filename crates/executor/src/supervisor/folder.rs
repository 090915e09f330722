//! Folder of a supervisor. It is used for one attempt after another, as long as each program leaves it as it was.

use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Result, Write as _};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::plan::Variables;
use crate::plan::control::WORK;

/// Inode, mode and time of the last change. A changed mode, owner, access list or content changes the time.
type FolderState = (u64, u32, i64, i64);

/// Folder of a supervisor, with the program's folder [`WORK`] and the script of the attempt.
pub(super) struct AttemptFolder {
    path: PathBuf,
    work: PathBuf,
    before: Option<FolderState>,
}

impl AttemptFolder {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { work: path.join(WORK), path, before: None }
    }

    /// The program's folder.
    pub(super) fn work(&self) -> &Path {
        &self.work
    }

    /// The supervisor's folder.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Path of the attempt's script.
    pub(super) fn script(&self) -> PathBuf {
        self.path.join("script")
    }

    /// The variables that name folders in here, for a process outside a sandbox that has those in `env`. If it needs a folder for
    /// temporary files, this creates one, which is removed after the attempt.
    pub(super) fn variables(&self, env: &Variables) -> Result<Vec<(&'static str, PathBuf)>> {
        let mut own = vec![("UNDERSTUDY_DIR", self.work.clone())];
        if !env.contains_key("HOME") {
            own.push(("HOME", self.work.clone()));
        }
        if !env.contains_key("TMPDIR") {
            let path = self.path.join("tmp");
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            own.push(("TMPDIR", path));
        }
        Ok(own)
    }

    /// Creates the program's folder if it is missing, and remembers its state.
    pub(super) fn prepare(&mut self) -> Result<()> {
        self.before = None;
        let state = match state(&self.work) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                DirBuilder::new().recursive(true).mode(0o700).create(&self.work)?;
                state(&self.work)
            }
            found => found,
        };
        self.before = Some(state?);
        Ok(())
    }

    /// Removes the script. Returns true if nothing else has changed, so that the next attempt can use the folder.
    pub(super) fn is_reusable(&self) -> bool {
        let _ = fs::remove_file(self.script());
        let names = |folder: &Path| {
            fs::read_dir(folder).map(|entries| entries.flatten().map(|entry| entry.file_name()))
        };
        // Kernels count the time of changes in steps of some milliseconds, so the content is checked too.
        state(&self.work).ok() == self.before
            && names(&self.work).is_ok_and(|mut names| names.next().is_none())
            && names(&self.path).is_ok_and(|mut names| names.all(|name| name == WORK))
    }
}

/// Leaves a note in the program's folder. The job may have put anything at this path, so no existing file is opened.
pub(super) fn replace_file(path: &Path, text: &str) {
    let draft = path.with_extension("new");
    let written = File::create_new(&draft).and_then(|mut file| file.write_all(text.as_bytes()));
    let _ = written.and_then(|()| fs::rename(&draft, path));
}

fn state(folder: &Path) -> Result<FolderState> {
    let found = fs::symlink_metadata(folder)?;
    Ok((found.ino(), found.mode(), found.ctime(), found.ctime_nsec()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_an_unchanged_folder_is_used_again() {
        let changes: [fn(&Path); 6] = [
            |work| fs::write(work.join("file"), "").unwrap(),
            |work| fs::create_dir(work.join(".hidden")).unwrap(),
            |work| fs::set_permissions(work, fs::Permissions::from_mode(0o755)).unwrap(),
            |work| fs::write(work.join("../beside"), "").unwrap(),
            |work| fs::remove_dir(work).unwrap(),
            |work| {
                fs::remove_dir(work).unwrap();
                symlink("/", work).unwrap();
            },
        ];
        let parent = tempfile::TempDir::new().unwrap();
        for (number, change) in changes.into_iter().enumerate() {
            let mut folder = AttemptFolder::new(parent.path().join(number.to_string()));
            for _ in 0..2 {
                folder.prepare().unwrap();
                fs::write(folder.script(), "true").unwrap();
                assert!(folder.is_reusable(), "{number}");
            }
            folder.prepare().unwrap();
            change(folder.work());
            assert!(!folder.is_reusable(), "{number}");
        }
    }
}
