//! Measures and removes folders of jobs, and protects folders from other users.

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Result};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Instant;

/// Permission bits of all users but the owner.
const OTHERS_MODE: u32 = 0o077;
/// The unit in which the system counts the blocks of a file.
pub const BLOCK_BYTES: u64 = 512;

/// The size of a file or of a folder with its content, and whether there was time for all of it. Follows no links.
#[must_use]
pub fn tree_bytes(top: &Path, deadline: Instant) -> (u64, bool) {
    let mut bytes = fs::symlink_metadata(top).map_or(0, |found| found.blocks() * BLOCK_BYTES);
    // An operator may have linked a part of the data folder to another disk.
    let mut folders = vec![top.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            if Instant::now() >= deadline {
                return (bytes, false);
            }
            let Ok(found) = entry.metadata() else { continue };
            bytes += found.blocks() * BLOCK_BYTES;
            folders.extend(found.is_dir().then(|| entry.path()));
        }
    }
    (bytes, true)
}

/// Removes a folder with its contents, read-only folders included (Go's module cache has them). A missing folder is no error.
pub fn remove(folder: &Path) -> Result<()> {
    let removed = match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            make_writable(folder);
            fs::remove_dir_all(folder)
        }
        removed => removed,
    };
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Makes all folders below `folder` writable, as far as possible. The removal that follows reports what stayed read-only.
fn make_writable(folder: &Path) {
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        let _ = fs::set_permissions(&folder, Permissions::from_mode(0o700));
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        // Links to folders are not followed: their targets do not belong to the job.
        let below = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        folders.extend(below.map(|entry| entry.path()));
    }
}

/// Writes a file that only its owner can read. After a crash it has its old content or the new one.
pub fn write_private(file: &Path, content: &[u8]) -> Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;

    let mut draft = file.as_os_str().to_owned();
    draft.push(format!(".{:016x}", crate::random_u64().map_err(std::io::Error::other)?));
    let mut opened = fs::File::options().write(true).create_new(true).mode(0o600).open(&draft)?;
    let written =
        opened.write_all(content).and_then(|()| opened.sync_all()).and_then(|()| fs::rename(&draft, file));
    // The first error is the one to report.
    written.inspect_err(|_| drop(fs::remove_file(&draft)))
}

/// Gives only the owner access to a folder. It contains payloads, outputs and passwords of jobs.
pub fn keep_private(folder: &Path) -> Result<()> {
    let mode = fs::metadata(folder)?.permissions().mode();
    if mode & OTHERS_MODE == 0 { Ok(()) } else { fs::set_permissions(folder, Permissions::from_mode(0o700)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_folders_go_and_what_links_lead_to_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, other) = (dir.path().join("job"), dir.path().join("other"));
        fs::create_dir_all(folder.join("cache/mod")).unwrap();
        fs::write(folder.join("cache/mod/file"), "x").unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("file"), "x").unwrap();
        std::os::unix::fs::symlink(&other, folder.join("cache/link")).unwrap();
        fs::set_permissions(&other, Permissions::from_mode(0o500)).unwrap();
        for below in ["cache/mod", "cache", ""] {
            fs::set_permissions(folder.join(below), Permissions::from_mode(0o500)).unwrap();
        }
        // Root can remove read-only folders anyway, so `make_writable` is also tested alone.
        make_writable(&folder);
        assert_eq!(fs::metadata(folder.join("cache/mod")).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(fs::metadata(&other).unwrap().permissions().mode() & 0o777, 0o500);
        remove(&folder).unwrap();
        remove(&folder).unwrap();
        assert!(!folder.exists() && other.join("file").exists());
        fs::set_permissions(&other, Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn only_the_owner_gets_into_a_private_folder() {
        let dir = tempfile::tempdir().unwrap();
        for (before, after) in [(0o755, 0o700), (0o770, 0o700), (0o500, 0o500)] {
            fs::set_permissions(dir.path(), Permissions::from_mode(before)).unwrap();
            keep_private(dir.path()).unwrap();
            assert_eq!(fs::metadata(dir.path()).unwrap().permissions().mode() & 0o777, after);
        }
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
    }
}
