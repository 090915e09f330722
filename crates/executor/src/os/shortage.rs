//! What a machine can run out of.

use std::io::Error;
use std::path::Path;

use nix::libc;
use protocol::limits::DISK_LOW_BYTES;
use system::free_space;

/// What a node with a full disk lacks.
pub const DISK_SPACE: &str = "room on its disk";

/// Whether so many bytes can be written below `folder` without making its disk count as nearly full.
pub(crate) fn has_room(folder: &Path, bytes: u64) -> bool {
    free_space(folder).is_none_or(|space| {
        space.free_bytes >= bytes.saturating_add(DISK_LOW_BYTES.min(space.total_bytes / 10))
    })
}

/// Returns what the node lacks when a system call fails with this error. Returns `None` if the error has another cause.
pub(crate) fn lacking(error: &Error) -> Option<&'static str> {
    match error.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => Some("file handles"),
        Some(libc::EAGAIN) => Some("room for another process"),
        Some(libc::ENOMEM) => Some("memory"),
        Some(libc::ENOSPC | libc::EDQUOT) => Some(DISK_SPACE),
        Some(libc::EIO | libc::EROFS) => Some("a disk that can be written"),
        _ => None,
    }
}
