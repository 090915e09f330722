//! The temporary files of backups. Their process keeps them locked, so an unlocked one was left by an interrupted backup.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use tempfile::NamedTempFile;

const PREFIX: &str = ".understudy-";
const SUFFIX: &str = ".part";
/// Downloads of results have the same prefix and suffix, with more characters between them.
const RANDOM_CHARS: usize = 6;
/// On a file system without locks, a draft counts as abandoned when it has not changed for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// Creates a draft that only its owner may read.
pub(super) fn create(folder: &Path) -> io::Result<NamedTempFile> {
    let locked = || {
        let draft = tempfile::Builder::new()
            .prefix(PREFIX)
            .rand_bytes(RANDOM_CHARS)
            .suffix(SUFFIX)
            .tempfile_in(folder);
        // Without locks, its age protects it.
        draft.inspect(|draft| drop(draft.as_file().lock()))
    };
    // Another backup may have deleted it just before the lock was taken.
    locked().and_then(|draft| if draft.path().exists() { Ok(draft) } else { locked() })
}

/// Deletes the drafts of interrupted backups. Errors are ignored: in a shared folder some belong to other users.
pub(super) fn delete_abandoned(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let random = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX));
        if random.is_some_and(|random| random.len() == RANDOM_CHARS)
            && entry.file_type().is_ok_and(|kind| kind.is_file())
        {
            let _ = delete_if_abandoned(&entry.path());
        }
    }
}

fn delete_if_abandoned(path: &Path) -> io::Result<()> {
    // NFS locks only files that are open for writing.
    let file = File::options().write(true).open(path)?;
    let is_abandoned = match file.try_lock() {
        Ok(()) => true,
        Err(TryLockError::WouldBlock) => false,
        Err(TryLockError::Error(_)) => {
            file.metadata()?.modified()?.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)
        }
    };
    if is_abandoned { fs::remove_file(path) } else { Ok(()) }
}
