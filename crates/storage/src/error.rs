//! Errors of the disk and of the job history. Each names the file it concerns.

use std::io;
use std::path::{Path, PathBuf};

/// The disk could not be read or written, or its content is damaged.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// An operating system call failed.
    #[error("{doing} {}: {source}", .path.display())]
    System {
        /// What was tried.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error("locking the data folder {}: another process uses it", .folder.display())]
    Locked {
        /// The data directory.
        folder: PathBuf,
    },
    /// `understudy recover` was interrupted in this data directory.
    #[error(
        "a recovery of the data folder {folder} was begun and has not ended: `understudy recover --from {folder} --yes` ends it",
        folder = .folder.display()
    )]
    HalfRecovered {
        /// The data directory.
        folder: PathBuf,
    },
    /// Bytes of the log could not be written.
    #[error("writing {} at byte {offset}: {source}", .path.display())]
    Unwritten {
        /// The file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A newer program wrote the file, in a form that this one cannot read.
    #[error("reading {}: {cause}", .path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// The level of the file and that of this program.
        cause: protocol::level::ProgramTooOld,
    },
    /// The content of a file is not what was written.
    #[error("reading {} at byte {offset}: {why}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// What is wrong.
        why: String,
    },
}

impl DiskError {
    /// Whether the error may disappear without an operator. Damage, use by another process and newer data do not.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::System { .. } | Self::Unwritten { .. })
    }

    /// For `map_err`: adds what was tried and the file.
    pub(super) fn system(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
        move |source| DiskError::System { doing, path: path.to_owned(), source }
    }

    /// Adds to a damage report that no other file of this node holds the lost data.
    pub(super) fn advised(self) -> DiskError {
        match self {
            DiskError::Damaged { path, offset, why } => {
                let why = format!("{why}; what it held is in no other file of this node");
                DiskError::Damaged { path, offset, why }
            }
            other => other,
        }
    }

    pub(super) fn damaged(path: &Path, offset: u64, why: impl Into<String>) -> DiskError {
        DiskError::Damaged { path: path.to_owned(), offset, why: why.into() }
    }
}

/// Returns true if the error means that the disk is full, read-only or broken.
#[must_use]
pub fn is_disk_failure(cause: &std::io::Error) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    let broken = cause.raw_os_error() == Some(nix::errno::Errno::EIO as i32);
    broken || matches!(cause.kind(), StorageFull | ReadOnlyFilesystem | QuotaExceeded)
}

/// The job history cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The directory cannot be created or synced.
    #[error("making the folder of the archive {}: {cause}", path.display())]
    Folder {
        /// The directory.
        path: PathBuf,
        /// The cause.
        cause: std::io::Error,
    },
    /// The database cannot be opened.
    #[error(
        "opening the archive {}: {cause}; when its file is damaged, move it away: it is made anew from the log and from peers",
        path.display()
    )]
    Open {
        /// The database file.
        path: PathBuf,
        /// The cause.
        cause: sqlx::Error,
    },
    /// The tables cannot be created, or are of a later version.
    #[error("preparing the tables of the archive {}: {cause}", path.display())]
    Tables {
        /// The database file.
        path: PathBuf,
        /// The cause.
        cause: sqlx::migrate::MigrateError,
    },
    /// The database belongs to another cluster.
    #[error("opening the archive {}: it is of another cluster; move it away", path.display())]
    OtherCluster {
        /// The database file.
        path: PathBuf,
    },
    /// Another program has the database open.
    #[error("making the archive safe: another program reads its file")]
    InUse,
    /// The writer thread cannot be started.
    #[error("starting the archive's thread: {0}")]
    Thread(std::io::Error),
    /// The database cannot be read or written at the moment.
    #[error("using the archive: {0}")]
    Use(#[from] sqlx::Error),
    /// The file is of an earlier version, and there is no room to rewrite it.
    #[error("the archive is of an earlier version and must be rewritten once, for which {} MiB must be free", (needed_bytes >> 20) + 1)]
    NoRoomToShrink {
        /// Twice its content.
        needed_bytes: u64,
    },
    /// A row cannot be decoded.
    #[error("reading the archive: row {order} is damaged")]
    Damaged {
        /// Acceptance number of the job.
        order: u64,
    },
}

/// SQLite's result codes for disk problems: read-only, I/O error, disk full, cannot open. Only the lowest byte counts.
const DISK_CODES: [u32; 4] = [8, 10, 13, 14];

impl HistoryError {
    /// Whether the error was caused by the disk and may disappear without an operator.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Folder { cause, .. } => is_disk_failure(cause),
            Self::Open { cause, .. } | Self::Use(cause) => is_disk_error(cause),
            Self::Tables { cause: sqlx::migrate::MigrateError::Execute(cause), .. } => is_disk_error(cause),
            Self::Tables { .. }
            | Self::OtherCluster { .. }
            | Self::InUse
            | Self::NoRoomToShrink { .. }
            | Self::Thread(_)
            | Self::Damaged { .. } => false,
        }
    }
}

fn is_disk_error(cause: &sqlx::Error) -> bool {
    let code =
        cause.as_database_error().and_then(|error| error.code()).and_then(|code| code.parse::<u32>().ok());
    code.is_some_and(|code| DISK_CODES.contains(&(code & 0xFF)))
}
