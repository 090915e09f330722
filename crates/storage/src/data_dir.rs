//! The data directory: locked by one process. Two small files hold its identity and its boot record.
//!
//! ```text
//!   lock   identity   boot   log/0000000001.seg  log/0000000002.seg …  log/spare   snap/NUMBER.snap
//! ```

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use consensus::{
    LogDamage, LogOwner, LogPosition, PeerId, Recovered, SnapshotMeta, recover_after, recover_until,
};
use master::Ledger;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use protocol::{Boot, ClusterId, NodeId, codec};
use serde::{Deserialize, Serialize};
use system::folders;

use super::error::DiskError;
use crate::replace;
use crate::small_files::{SmallFile, sync_folder};
use crate::snapshot_files::SnapshotDir;
use crate::wal::segments;

/// The owner of a data directory. Never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The node that founded the cluster.
    pub founder: NodeId,
}

/// Content of a data directory.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "one value a start")]
pub enum LoadedState {
    /// No state yet: [`DataDir::initialise`] initialises the directory for a member.
    Empty(DataDir),
    /// The state of a member. Its boot number has been raised by one.
    Member(DataDir, Identity, Boot, Recovered),
}

/// The data directory. Locked as long as this value exists.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    boot_record: BootRecord,
    /// Content of the newest snapshot, until [`DataDir::take_snapshot`] takes it.
    snapshot: Option<Box<(SnapshotMeta, Ledger)>>,
    /// A write or sync failed behind this position: the files must be ignored from there on.
    invalid_after: Option<LogPosition>,
    lock: Flock<File>,
}

/// Whether loading may remove unfinished files and set aside damaged snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cleanup {
    Yes,
    No,
}

/// Boot number and expected segments. The values only rise, so that missing log files are noticed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BootRecord {
    /// Number of the newest boot.
    pub(super) boot: Boot,
    /// The newest log segment that must exist. 0: none.
    pub(super) segment: u64,
    /// Segments below this number are covered by a snapshot and may be missing. 0: none.
    pub(super) first: u64,
}

/// The first format of [`BootRecord`], without `first`.
#[derive(Deserialize)]
struct BootRecord1 {
    boot: Boot,
    segment: u64,
}

impl DataDir {
    /// Creates the directory if it does not exist, locks it and reads it. Raises a member's boot number durably.
    ///
    /// # Errors
    /// [`DiskError`] if another process uses the directory, or if it is unreadable or damaged (names file and offset).
    pub fn open(path: &Path) -> Result<LoadedState, DiskError> {
        DataDir::lock(path)?.reopen()
    }

    /// Creates the directory if it does not exist, and locks it. Reads no state.
    ///
    /// # Errors
    /// [`DiskError`] if another process uses the directory, or if it cannot be created.
    pub fn lock(path: &Path) -> Result<DataDir, DiskError> {
        let log = segments::folder(path);
        if !log.is_dir() {
            fs::create_dir_all(&log).map_err(DiskError::system("creating the data folder", &log))?;
            sync_folder(path)?;
            if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                sync_folder(parent)?;
            }
        }
        let lock = lock(path)?;
        if let Err(error) = folders::keep_private(path) {
            tracing::warn!(folder = %path.display(), %error, "other users may read this data folder");
        }
        Ok(DataDir {
            path: path.to_owned(),
            boot_record: BootRecord::default(),
            snapshot: None,
            invalid_after: None,
            lock,
        })
    }

    /// Reads a directory that is locked already, such as one from [`crate::wal::WalWriter::close`]. Raises a member's boot
    /// number.
    ///
    /// # Errors
    /// [`DiskError`], naming file and offset.
    pub fn reopen(mut self) -> Result<LoadedState, DiskError> {
        Ok(match self.read()? {
            Some((identity, boot, recovered)) => LoadedState::Member(self, identity, boot, recovered),
            None => LoadedState::Empty(self),
        })
    }

    /// Like [`DataDir::reopen`], but the directory stays locked after an error. `None` if it has no owner yet.
    ///
    /// # Errors
    /// [`DiskError`], naming file and offset.
    pub fn read(&mut self) -> Result<Option<(Identity, Boot, Recovered)>, DiskError> {
        if replace::is_begun(&self.path) {
            return Err(DiskError::HalfRecovered { folder: self.path.clone() });
        }
        segments::tidy(&self.path)?;
        let Some((identity, recovered)) = self.load(Cleanup::Yes)? else { return Ok(None) };
        if let Some(cut) = &recovered.torn_tail {
            let path = segments::path(&self.path, cut.segment);
            tracing::warn!(file = %path.display(), offset = cut.offset, "the last write was torn by a crash; it is left out");
        }
        self.advance(self.boot_record.segment)?;
        Ok(Some((identity, self.boot_record.boot, recovered)))
    }

    /// Like [`DataDir::read`], but changes nothing in the directory. The boot number is that of the last start.
    ///
    /// # Errors
    /// [`DiskError`], naming file and offset.
    pub fn inspect(&mut self) -> Result<Option<(Identity, Boot, Recovered)>, DiskError> {
        let Some((identity, recovered)) = self.load(Cleanup::No)? else { return Ok(None) };
        Ok(Some((identity, self.boot_record.boot, recovered)))
    }

    /// Reads the identity, the boot record and the log. Returns `None` if the directory has no owner yet.
    fn load(&mut self, cleanup: Cleanup) -> Result<Option<(Identity, Recovered)>, DiskError> {
        let identity = identity_file(&self.path);
        let segments = segments::read(&self.path)?;
        let Some(bytes) = identity.read()? else {
            if let Some((number, _)) = segments.first() {
                let path = segments::path(&self.path, *number);
                return Err(DiskError::damaged(
                    &path,
                    0,
                    "a log without the file `identity` beside its folder",
                ));
            }
            return Ok(None);
        };
        let identity: Identity = codec::decode(&bytes)
            .map_err(|error| DiskError::damaged(&identity.path(), 0, error.to_string()))?;
        self.boot_record = read_boot_record(&self.path)?;
        let newest = segments.last().map_or(0, |(number, _)| *number);
        if newest < self.boot_record.segment {
            let path = segments::path(&self.path, self.boot_record.segment);
            return Err(DiskError::damaged(&path, 0, "this part of the log was written and is gone"));
        }
        let oldest = segments.first().map_or(0, |(number, _)| *number);
        if oldest > self.boot_record.first.max(1) {
            let path = segments::path(&self.path, self.boot_record.first.max(1));
            return Err(DiskError::damaged(&path, 0, "this part of the log was written and is gone"));
        }
        let recovered = self.recover(identity, &segments, cleanup)?;
        self.boot_record.segment = newest;
        Ok(Some((identity, recovered)))
    }

    /// Reads the newest readable snapshot and the log behind it. An unreadable snapshot is skipped if an older one and the log
    /// hold everything that it held.
    fn recover(
        &mut self,
        identity: Identity,
        segments: &[(u64, Vec<u8>)],
        cleanup: Cleanup,
    ) -> Result<Recovered, DiskError> {
        let owner = Some(identity.log_owner());
        let snapshots = SnapshotDir::new(&self.path, identity.log_owner());
        if cleanup == Cleanup::Yes {
            snapshots.open()?;
        }
        let mut unreadable: Option<(u64, DiskError)> = None;
        self.snapshot = None;
        let mut base = SnapshotMeta::initial(PeerId(identity.founder.0));
        for number in snapshots.numbers()? {
            match snapshots.read(number) {
                Ok(snapshot) => {
                    base = snapshot.0.clone();
                    self.snapshot = Some(Box::new(snapshot));
                    break;
                }
                // The log behind it needs a newer program too.
                Err(error @ DiskError::Newer { .. }) => return Err(error),
                Err(error) => _ = unreadable.get_or_insert((number, error)),
            }
        }
        let recovered = match self.invalid_after {
            None => recover_after(owner, &base, segments),
            Some(durable) => recover_until(owner, &base, segments, durable),
        };
        match (recovered, unreadable) {
            (Ok(recovered), None) => Ok(recovered),
            (Ok(recovered), Some((damaged, error))) => {
                tracing::warn!(%error, "the newest snapshot is left out: what was before it and the log hold everything");
                if cleanup == Cleanup::Yes {
                    snapshots.set_aside(damaged)?;
                }
                Ok(recovered)
            }
            (Err(damage), None) => Err(explain(&self.path, &damage)),
            (Err(_), Some((_, error))) => Err(error.advised()),
        }
    }

    /// Takes the content of the newest snapshot: its metadata and its ledger. `None` if there is none or it was taken already.
    pub fn take_snapshot(&mut self) -> Option<(SnapshotMeta, Ledger)> {
        self.snapshot.take().map(|snapshot| *snapshot)
    }

    /// Initialises an empty directory for a member. The file `identity` is durable on return and never changes.
    ///
    /// # Errors
    /// [`DiskError`], naming the file. Also if the directory belongs to a member already.
    pub fn initialise(mut self, identity: Identity) -> Result<(DataDir, Boot, Recovered), DiskError> {
        let file = identity_file(&self.path);
        if file.read()?.is_some() {
            return Err(DiskError::damaged(&file.path(), 0, "the folder belongs to a member already"));
        }
        let recovered = consensus::recover(Some(identity.log_owner()), &[])
            .map_err(|damage| explain(&self.path, &damage))?;
        SnapshotDir::new(&self.path, identity.log_owner()).open()?;
        // The identity is written last: without this file, the directory still counts as empty after a crash.
        self.boot_record = BootRecord::default();
        self.advance(0)?;
        file.replace(&codec::encode(&identity))?;
        let boot = self.boot_record.boot;
        Ok((self, boot, recovered))
    }

    /// Initialises an empty directory for a member that starts later. That start counts as its first.
    ///
    /// # Errors
    /// As [`DataDir::initialise`].
    pub fn prepare(self, identity: Identity) -> Result<(), DiskError> {
        let (folder, ..) = self.initialise(identity)?;
        write_boot_record(&folder.path, BootRecord::default())
    }

    /// Path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn boot_record(&self) -> BootRecord {
        self.boot_record
    }

    /// Sets the position behind which the files must be ignored when they are read again.
    pub(super) fn invalidate_after(&mut self, invalid_after: Option<LogPosition>) {
        self.invalid_after = invalid_after;
    }

    pub(super) fn take_invalid_after(&mut self) -> Option<LogPosition> {
        self.invalid_after.take()
    }

    /// Takes a new lock if the lock file is not the one that was locked, because another disk is mounted here now.
    pub(super) fn relock(&mut self) -> Result<(), DiskError> {
        let path = lock_path(&self.path);
        let same = match (fs::metadata(&path), self.lock.metadata()) {
            (Ok(there), Ok(ours)) => (there.dev(), there.ino()) == (ours.dev(), ours.ino()),
            _ => false,
        };
        if !same {
            self.lock = lock(&self.path)?;
        }
        Ok(())
    }

    /// Whether the file `identity` exists. Missing when the disk is not mounted.
    pub(super) fn has_identity(&self) -> bool {
        identity_file(&self.path).path().exists()
    }

    fn advance(&mut self, newest_segment: u64) -> Result<(), DiskError> {
        let boot = Boot(self.boot_record.boot.0 + 1);
        let next = BootRecord { boot, segment: newest_segment, first: self.boot_record.first };
        write_boot_record(&self.path, next)?;
        self.boot_record = next;
        Ok(())
    }
}

impl Identity {
    pub(super) fn log_owner(&self) -> LogOwner {
        LogOwner { cluster: self.cluster.0, node: self.node.0 }
    }
}

/// Writes the boot record. Durable on return.
pub(super) fn write_boot_record(folder: &Path, boot_record: BootRecord) -> Result<(), DiskError> {
    boot_record_file(folder).replace(&codec::encode(&boot_record))
}

fn read_boot_record(folder: &Path) -> Result<BootRecord, DiskError> {
    let file = boot_record_file(folder);
    let unreadable = |error: codec::DecodeError| DiskError::damaged(&file.path(), 0, error.to_string());
    let bytes = match file.read() {
        Ok(bytes) => bytes,
        Err(error) => {
            let before = SmallFile { kind: b"UNDR-BT1", ..file.clone() };
            let Ok(Some(bytes)) = before.read() else { return Err(error) };
            let BootRecord1 { boot, segment } = codec::decode(&bytes).map_err(unreadable)?;
            return Ok(BootRecord { boot, segment, first: 0 });
        }
    };
    let Some(bytes) = bytes else {
        return Err(DiskError::damaged(&file.path(), 0, "it is missing beside the file `identity`"));
    };
    codec::decode(&bytes).map_err(unreadable)
}

pub(super) fn identity_file(folder: &Path) -> SmallFile {
    SmallFile { folder: folder.to_owned(), name: "identity", kind: b"UNDR-ID1" }
}

fn boot_record_file(folder: &Path) -> SmallFile {
    SmallFile { folder: folder.to_owned(), name: "boot", kind: b"UNDR-BT2" }
}

fn explain(folder: &Path, damage: &LogDamage) -> DiskError {
    DiskError::damaged(&segments::path(folder, damage.segment), damage.offset, damage.why)
}

fn lock_path(folder: &Path) -> PathBuf {
    folder.join("lock")
}

fn lock(folder: &Path) -> Result<Flock<File>, DiskError> {
    let path = lock_path(folder);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(DiskError::system("opening", &path))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
        Errno::EWOULDBLOCK => DiskError::Locked { folder: folder.to_owned() },
        other => DiskError::system("locking", &path)(other.into()),
    })
}
