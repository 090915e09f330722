//! The state of a file at one moment, by which `run` tells who has changed it: the job, its user, or both.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use file_store::Hasher;
use file_store::archive::{Entry, EntryKind};
use protocol::{FileMetadata, FileSum};

use super::sums;

/// A file up to this size is read in less time than it takes to hand it to another thread and back.
const SMALL_BYTES: u64 = 64 << 10;

/// The inputs that a result can replace, as they were sent, by their paths below the current folder.
pub(crate) type SentFiles = HashMap<PathBuf, Version>;

/// One state of a file, folder or link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Version {
    pub(crate) kind: EntryKind,
    /// Of the content, or of a link's target.
    pub(crate) sum: FileSum,
    pub(crate) bytes: u64,
    /// `None` in results from before 0.4.0.
    pub(crate) metadata: Option<FileMetadata>,
}

impl Version {
    /// Stands for a file or folder that `--exclude` has kept back from a folder that returns as a result.
    pub(crate) const EXCLUDED: Self =
        Self { kind: EntryKind::Special, sum: FileSum([0; 32]), bytes: 0, metadata: None };

    pub(crate) fn is_excluded(&self) -> bool {
        self.kind == EntryKind::Special
    }

    pub(crate) fn of_entry(entry: &Entry, sum: FileSum) -> Self {
        Self { kind: entry.kind, sum, bytes: entry.bytes, metadata: Some(entry.metadata) }
    }

    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        std::mem::discriminant(&self.kind) == std::mem::discriminant(&other.kind) && self.sum == other.sum
    }

    /// Whether this content is at `path`. `None` if nothing is there.
    pub(crate) async fn is_at(&self, path: &Path) -> io::Result<Option<bool>> {
        let found = match fs::symlink_metadata(path) {
            Err(cause) if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            found => found?,
        };
        Ok(Some(match self.kind {
            EntryKind::Folder => found.is_dir(),
            EntryKind::Link => {
                found.is_symlink()
                    && Hasher::digest(path.read_link()?.as_os_str().as_encoded_bytes()) == self.sum
            }
            _ if !found.is_file() || found.len() != self.bytes => false,
            _ if self.bytes <= SMALL_BYTES => {
                let mut hasher = Hasher::default();
                hasher.read(&File::open(path)?, self.bytes + 1, |_| Ok(()))?;
                hasher.sum() == self.sum
            }
            _ => sums::of(&File::open(path)?, &path.to_string_lossy()).await?.0 == self.sum,
        }))
    }
}
