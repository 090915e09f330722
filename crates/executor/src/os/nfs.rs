//! Lets a job see what another machine has just done to its folder.

use std::path::Path;

use nix::sys::statfs::{NFS_SUPER_MAGIC, statfs};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

/// Asks an NFS server whether this folder or one above it has changed. The kernel otherwise trusts its cache for up
/// to a minute: a new file stays missing, and a name leads to the folder that has been moved away from it.
/// Blocks while the server does not answer.
pub(crate) fn refresh(folder: &str) {
    let folders: Vec<&Path> = Path::new(folder).ancestors().collect();
    let nearest = folders.iter().find_map(|folder| statfs(*folder).ok());
    if nearest.is_none_or(|found| found.filesystem_type() != NFS_SUPER_MAGIC) {
        return;
    }
    for folder in folders.into_iter().rev() {
        let _ = statx(CWD, folder, AtFlags::STATX_FORCE_SYNC, StatxFlags::MTIME);
    }
}
