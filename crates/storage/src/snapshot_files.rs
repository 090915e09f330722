//! Snapshot files. The packages `consensus` and `master` define their content. This module writes each file completely or not
//! at all, and reads the files back.
//!
//! ```text
//!   snap/NUMBER.snap      everything up to log entry NUMBER; the newest two are kept
//!   snap/*.part           being written, or being fetched from another node; ignored by a start
//!   snap/NUMBER.damaged   unreadable, but replaced by an older snapshot and the log
//! ```

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use consensus::{LogOwner, SnapshotDecoder, SnapshotEncoder, SnapshotMeta, SnapshotSection};
use master::{BadSnapshot, Ledger, LedgerBuilder};

use super::error::DiskError;
use crate::data_dir::Identity;
use crate::small_files::sync_folder;

const SUFFIX: &str = ".snap";
const UNFINISHED: &str = ".part";
const FETCHED_PREFIX: &str = "fetched-";
/// Number of fetches begun by this process. Makes the file names unique.
static FETCHES: AtomicU64 = AtomicU64::new(0);
/// Number of snapshots to keep. The second newest is needed if the newest becomes unreadable.
const SNAPSHOTS_KEPT: usize = 2;
/// Bytes read or written at a time.
const STEP_BYTES: usize = 1 << 20;

/// Snapshot directory of one member.
#[derive(Clone, Debug)]
pub struct SnapshotDir {
    folder: PathBuf,
    owner: LogOwner,
}

/// A snapshot that is durable but not yet published: it has no final file name, so a start ignores it.
#[derive(Debug)]
pub struct PendingSnapshot {
    dir: SnapshotDir,
    path: PathBuf,
    /// Metadata: the log position of the snapshot and the membership there.
    pub base: SnapshotMeta,
    /// File size.
    pub bytes: u64,
}

impl SnapshotDir {
    pub(super) fn new(data: &Path, owner: LogOwner) -> Self {
        Self { folder: data.join("snap"), owner }
    }

    /// Snapshot directory inside the data directory `data`.
    #[must_use]
    pub fn of(data: &Path, identity: Identity) -> Self {
        Self::new(data, identity.log_owner())
    }

    /// Path of the snapshot with this index.
    pub(super) fn path(&self, index: u64) -> PathBuf {
        self.folder.join(format!("{index:020}{SUFFIX}"))
    }

    /// Creates the directory and removes unfinished files.
    pub(super) fn open(&self) -> Result<(), DiskError> {
        if !self.folder.is_dir() {
            fs::create_dir_all(&self.folder)
                .map_err(DiskError::system("creating the folder", &self.folder))?;
            if let Some(data) = self.folder.parent() {
                sync_folder(data)?;
            }
        }
        for name in self.names()? {
            if name.ends_with(UNFINISHED) {
                let path = self.folder.join(name);
                fs::remove_file(&path).map_err(DiskError::system("removing", &path))?;
            }
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>, DiskError> {
        if !self.folder.is_dir() {
            return Ok(Vec::new());
        }
        let failed = || DiskError::system("listing the folder", &self.folder);
        let entries = fs::read_dir(&self.folder).map_err(failed())?;
        let mut names = Vec::new();
        for entry in entries {
            names.extend(entry.map_err(failed())?.file_name().into_string().ok());
        }
        Ok(names)
    }

    /// Indexes of all snapshots, newest first.
    pub(super) fn numbers(&self) -> Result<Vec<u64>, DiskError> {
        let names = self.names()?;
        let numbers = names.iter().filter_map(|name| name.strip_suffix(SUFFIX)?.parse::<u64>().ok());
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        Ok(numbers)
    }

    /// Writes a snapshot without publishing it. Durable on return. Calls `is_cancelled` before each piece, which may block to
    /// slow the writing down. If `is_cancelled` returns true, the draft is removed and the result is `None`.
    ///
    /// # Errors
    /// [`DiskError`], naming the file. The file is removed.
    pub fn write_pending(
        &self,
        base: &SnapshotMeta,
        pieces: impl Iterator<Item = Vec<u8>>,
        mut is_cancelled: impl FnMut() -> bool,
    ) -> Result<Option<PendingSnapshot>, DiskError> {
        let path = self.folder.join(format!("own-{}{UNFINISHED}", base.index));
        let mut file = File::create(&path).map_err(DiskError::system("creating", &path))?;
        let (mut encoder, mut buffer) = SnapshotEncoder::new(self.owner, base);
        let failed = |error| {
            remove(&path);
            DiskError::system("writing", &path)(error)
        };
        for piece in pieces {
            if is_cancelled() {
                remove(&path);
                return Ok(None);
            }
            buffer.extend(encoder.piece(&piece));
            if buffer.len() >= STEP_BYTES {
                // One large sync at the end would delay the syncs of the log.
                file.write_all(&buffer).and_then(|()| file.sync_data()).map_err(failed)?;
                buffer.clear();
            }
        }
        buffer.extend(encoder.end());
        file.write_all(&buffer).and_then(|()| file.sync_all()).map_err(failed)?;
        let bytes = file.metadata().map_err(failed)?.len();
        Ok(Some(PendingSnapshot { dir: self.clone(), path, base: base.clone(), bytes }))
    }

    /// Creates an empty file for a snapshot from another node. Removes earlier ones that were not published.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn begin_fetch(&self, index: u64) -> Result<(PathBuf, File), DiskError> {
        for name in self.names()? {
            if name.starts_with(FETCHED_PREFIX) && name.ends_with(UNFINISHED) {
                remove(&self.folder.join(name));
            }
        }
        // An earlier run of this node may still read the file that it fetched, so each fetch gets its own name.
        let number = FETCHES.fetch_add(1, Ordering::Relaxed);
        let path = self.folder.join(format!("{FETCHED_PREFIX}{index}-{number}{UNFINISHED}"));
        let file = File::create(&path).map_err(DiskError::system("creating", &path))?;
        Ok((path, file))
    }

    /// Syncs and checks a completely fetched snapshot, and reads its ledger. Its metadata must equal `base`.
    ///
    /// # Errors
    /// [`DiskError`], naming file and offset. The file is removed.
    pub fn finish_fetch(
        &self,
        path: PathBuf,
        file: &File,
        base: &SnapshotMeta,
    ) -> Result<(PendingSnapshot, Ledger), DiskError> {
        let read = || {
            file.sync_all().map_err(DiskError::system("syncing", &path))?;
            let (found, ledger) = self.read_file(&path)?;
            if found != *base {
                return Err(DiskError::damaged(&path, 0, "it is not the snapshot that was asked for"));
            }
            let bytes = file.metadata().map_err(DiskError::system("measuring", &path))?.len();
            Ok((bytes, ledger))
        };
        let (bytes, ledger) = read().inspect_err(|_| remove(&path))?;
        Ok((PendingSnapshot { dir: self.clone(), path, base: base.clone(), bytes }, ledger))
    }

    /// Reads and checks the snapshot with this index.
    ///
    /// # Errors
    /// [`DiskError`], naming file and offset.
    pub(super) fn read(&self, index: u64) -> Result<(SnapshotMeta, Ledger), DiskError> {
        let path = self.path(index);
        let (base, ledger) = self.read_file(&path)?;
        if base.index != index {
            return Err(DiskError::damaged(&path, 0, "its header names another number"));
        }
        Ok((base, ledger))
    }

    fn read_file(&self, path: &Path) -> Result<(SnapshotMeta, Ledger), DiskError> {
        let mut file = File::open(path).map_err(DiskError::system("opening", path))?;
        let (mut decoder, mut buffer) = (SnapshotDecoder::new(), vec![0; STEP_BYTES]);
        let mut builder = LedgerBuilder::new(Ledger::new());
        let (mut found, mut ended) = (None, false);
        loop {
            let count = file.read(&mut buffer).map_err(DiskError::system("reading", path))?;
            if count == 0 {
                break;
            }
            decoder.feed(&buffer[..count]);
            while let Some(section) =
                decoder.take().map_err(|error| DiskError::damaged(path, error.offset, error.why))?
            {
                match section {
                    SnapshotSection::Header { owner, base } if owner.cluster == self.owner.cluster => {
                        found = Some(base)
                    }
                    SnapshotSection::Header { .. } => {
                        return Err(DiskError::damaged(path, 0, "it belongs to another cluster"));
                    }
                    SnapshotSection::Piece(piece) => {
                        builder.add_piece(&piece).map_err(|error| match error {
                            BadSnapshot::Newer(cause) => DiskError::Newer { path: path.to_owned(), cause },
                            error => DiskError::damaged(path, decoder.offset(), error.to_string()),
                        })?;
                    }
                    SnapshotSection::End => ended = true,
                }
            }
        }
        let (Some(base), true) = (found, ended) else {
            let error = decoder.truncated();
            return Err(DiskError::damaged(path, error.offset, error.why));
        };
        let ledger = builder.finish().map_err(|error| DiskError::damaged(path, 0, error.to_string()))?;
        if ledger.applied() > base.index {
            return Err(DiskError::damaged(path, 0, "its ledger is further than its header says"));
        }
        Ok((base, ledger))
    }

    /// Renames an unreadable snapshot to `*.damaged`, so that it is ignored but can be examined.
    pub(super) fn set_aside(&self, index: u64) -> Result<(), DiskError> {
        let path = self.path(index);
        let aside = path.with_extension("damaged");
        fs::rename(&path, &aside).map_err(DiskError::system("setting aside", &path))?;
        sync_folder(&self.folder)
    }

    /// Reads a part of a snapshot file. Returns the size of the file and the bytes, or `None` if the snapshot does not exist.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn part(&self, index: u64, offset: u64, bytes: usize) -> Result<Option<(u64, Vec<u8>)>, DiskError> {
        let path = self.path(index);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(DiskError::system("opening", &path)(error)),
        };
        let whole = file.metadata().map_err(DiskError::system("measuring", &path))?.len();
        // Fits: `bytes` is the upper limit.
        let length = whole.saturating_sub(offset).min(bytes as u64) as usize;
        let mut part = vec![0; length];
        file.read_exact_at(&mut part, offset).map_err(DiskError::system("reading", &path))?;
        Ok(Some((whole, part)))
    }
}

impl PendingSnapshot {
    /// Publishes the snapshot under its final name, so that a start finds it. Durable on return. Keeps only the newest two.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn publish(self) -> Result<(), DiskError> {
        let path = self.dir.path(self.base.index);
        fs::rename(&self.path, &path).map_err(DiskError::system("naming", &path))?;
        sync_folder(&self.dir.folder)?;
        for old in self.dir.numbers()?.into_iter().skip(SNAPSHOTS_KEPT) {
            remove(&self.dir.path(old));
        }
        Ok(())
    }
}

/// Removes a file that is not needed any more. On an error, the next snapshot or start tries again.
fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(file = %path.display(), %error, "an old snapshot could not be removed");
    }
}
