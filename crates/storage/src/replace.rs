//! Replaces the state in a data directory for `understudy recover`. After a crash at any moment, the directory holds the old
//! state or the new one, or a node refuses to start with it until the command has been run again.
//!
//! ```text
//!   recovering.part/new/{log,snap,boot,identity}   being written; a start ignores it and uses the old state
//!          │ when complete, synced and read back: renamed
//!          ▼
//!   recovering/new/…                               from here on a node refuses to start
//!          │ for each of the four: move the old one to recovering/ and the new one into its place, identity last
//!          ▼
//!   set-aside-N/{log,snap,boot,identity}           the old state, for the operator to keep or delete
//! ```
//!
//! `understudy repair` sets the persistent state of a node aside, so that the node starts as a new one. Nothing is deleted.

use std::fs;
use std::path::{Path, PathBuf};

use consensus::limits::SEGMENT_BYTES;
use consensus::{HardState, LogEncoder, LogWrite, SnapshotMeta};
use master::Ledger;
use protocol::{Boot, codec};

use super::error::DiskError;
use crate::data_dir::{BootRecord, DataDir, Identity, identity_file, write_boot_record};
use crate::small_files::sync_folder;
use crate::snapshot_files::SnapshotDir;
use crate::wal::segments::{self, SegmentFiles};

/// Directory of a recovery that must be completed.
const BEGUN: &str = "recovering";
/// Directory of a recovery that is being prepared.
const DRAFT: &str = "recovering.part";
/// Subdirectory for the new state in both.
const NEW: &str = "new";
/// The parts of the state, in the order in which they are replaced.
const STATE_NAMES: [&str; 4] = ["log", "snap", "boot", "identity"];

/// New state for a node: a snapshot of everything up to `base`, followed by an empty log.
#[derive(Debug)]
pub(crate) struct ReplacementState<'a> {
    pub(crate) identity: Identity,
    /// The boot number to store. The next start uses the one after it.
    pub(crate) boot: Boot,
    pub(crate) base: &'a SnapshotMeta,
    pub(crate) ledger: &'a Ledger,
}

/// Whether a recovery was begun here and must be completed.
pub(crate) fn is_begun(data: &Path) -> bool {
    data.join(BEGUN).exists()
}

/// Whether the old state is still complete and in its place.
pub(crate) fn is_untouched(data: &Path) -> bool {
    !STATE_NAMES.iter().any(|name| data.join(BEGUN).join(name).exists())
}

/// Writes the new state beside the old one. When this returns, a node refuses to start here until [`exchange`] has completed.
pub(crate) fn begin(data: &Path, state: &ReplacementState<'_>) -> Result<(), DiskError> {
    let (draft, begun) = (data.join(DRAFT), data.join(BEGUN));
    if draft.exists() {
        fs::remove_dir_all(&draft).map_err(DiskError::system("removing", &draft))?;
    }
    let new = draft.join(NEW);
    write(&new, state)?;
    let (identity, base, _) = read(&new)?;
    if (identity, &base) != (state.identity, state.base) {
        return Err(DiskError::damaged(&new, 0, "the new memory is not what was written"));
    }
    sync_folder(&draft)?;
    fs::rename(&draft, &begun).map_err(DiskError::system("naming", &begun))?;
    sync_folder(data)
}

/// Writes a state into an empty folder. Durable on return.
pub(crate) fn write(new: &Path, state: &ReplacementState<'_>) -> Result<(), DiskError> {
    let ReplacementState { identity, boot, base, ledger } = state;
    let log = segments::folder(new);
    fs::create_dir_all(&log).map_err(DiskError::system("creating the folder", &log))?;
    let snapshots = SnapshotDir::of(new, *identity);
    snapshots.open()?;
    if let Some(draft) = snapshots.write_pending(base, ledger.pieces(), || false)? {
        draft.publish()?;
    }
    let boot_record = BootRecord { boot: *boot, ..BootRecord::default() };
    write_boot_record(new, boot_record)?;
    let mut encoder = LogEncoder::new(identity.log_owner(), SEGMENT_BYTES);
    let hard = HardState { term: base.term, vote: None, commit: base.index };
    let first = LogWrite { number: 1, hard: Some(hard), entries: Vec::new(), base: Some((*base).clone()) };
    SegmentFiles::new(new, boot_record).write(&encoder.batch(&[first]))?;
    identity_file(new).replace(&codec::encode(identity))?;
    sync_folder(new)
}

/// Reads the new state as a start would.
fn read(new: &Path) -> Result<(Identity, SnapshotMeta, Ledger), DiskError> {
    let mut data_dir = DataDir::lock(new)?;
    let inspected = data_dir.inspect()?;
    let lock = new.join("lock");
    fs::remove_file(&lock).map_err(DiskError::system("removing", &lock))?;
    match (inspected, data_dir.take_snapshot()) {
        (Some((identity, _, recovered)), Some((base, ledger))) if recovered.entries.is_empty() => {
            Ok((identity, base, ledger))
        }
        _ => Err(DiskError::damaged(new, 0, "the new memory has no snapshot, or more than that")),
    }
}

/// Reads the new state of a recovery that was begun but has not moved anything yet.
pub(crate) fn begun(data: &Path) -> Result<(Identity, SnapshotMeta, Ledger), DiskError> {
    read(&data.join(BEGUN).join(NEW))
}

/// Replaces the old state by the new one, or completes an interrupted replacement. Returns where the old state is now.
pub(crate) fn exchange(data: &Path) -> Result<PathBuf, DiskError> {
    let work = data.join(BEGUN);
    let new = work.join(NEW);
    for name in STATE_NAMES {
        exchange_part(data, &work, &new, name)?;
    }
    if new.exists() {
        fs::remove_dir(&new).map_err(DiskError::system("removing", &new))?;
    }
    let aside = next_aside(data);
    fs::rename(&work, &aside).map_err(DiskError::system("setting aside", &work))?;
    sync_folder(data)?;
    Ok(aside)
}

/// Replaces one part of the state, unless that was done already.
fn exchange_part(data: &Path, work: &Path, new: &Path, name: &str) -> Result<(), DiskError> {
    let (current, old, fresh) = (data.join(name), work.join(name), new.join(name));
    if !fresh.exists() {
        return Ok(());
    }
    if current.exists() && !old.exists() {
        fs::rename(&current, &old).map_err(DiskError::system("setting aside", &current))?;
        sync_folder(work)?;
        sync_folder(data)?;
    }
    // Locking the directory may have created an empty `log` meanwhile. The rename replaces it.
    fs::rename(&fresh, &current).map_err(DiskError::system("putting into place", &current))?;
    sync_folder(data)?;
    sync_folder(new)
}

/// The file that says that the node's address was guessed. It is about the machine, so it stays when the state goes.
pub const ADDRESS_FILE: &str = "address.json";
/// Entries that are not part of the state: lock, log lines, scratch files, environments of jobs, sockets, the file system's own directory.
const NOT_STATE: [&str; 8] =
    ["lock", "logging", file_store::FOLDER, "scratch", "environments", "gate", "lost+found", ADDRESS_FILE];
/// Prefix of the directories for state that was set aside.
const ASIDE_PREFIX: &str = "set-aside-";
/// Moved last, in this order. After a crash half-way, a start still finds them and refuses the incomplete state.
const MOVED_LAST: [&str; 2] = ["boot", "identity"];

/// Whether an entry of a data directory may be part of a node's current state.
pub(crate) fn is_state(name: &str) -> bool {
    !NOT_STATE.contains(&name) && !name.starts_with(ASIDE_PREFIX)
}

/// The result of [`set_aside`], or its plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    /// The directory that takes the state.
    pub to: PathBuf,
    /// Names of the moved files and directories, in the order of moving.
    pub names: Vec<String>,
}

/// Returns what [`set_aside`] would do, without changing anything.
///
/// # Errors
/// [`DiskError`] if the directory holds no state, or cannot be listed.
pub fn would_set_aside(data: &Path) -> Result<SetAside, DiskError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(data).map_err(DiskError::system("listing the folder", data))? {
        let name = entry.map_err(DiskError::system("listing the folder", data))?.file_name();
        let name = name.to_string_lossy().into_owned();
        if is_state(&name) {
            names.push(name);
        }
    }
    let rank =
        |name: &String| MOVED_LAST.iter().position(|last| last == name).map_or(0, |position| position + 1);
    names.sort_by(|a, b| (rank(a), a).cmp(&(rank(b), b)));
    let has_log = fs::read_dir(data.join("log")).is_ok_and(|mut files| files.next().is_some());
    if !has_log && !MOVED_LAST.iter().any(|last| names.iter().any(|name| name == last)) {
        let error = std::io::Error::new(std::io::ErrorKind::NotFound, "it is nobody's");
        return Err(DiskError::system("looking for the data of a node in", data)(error));
    }
    Ok(SetAside { to: next_aside(data), names })
}

/// Returns true if a node would begin as a new one in this folder, which need not exist. That does not hold for
/// a folder that is unreadable, damaged or half recovered.
#[must_use]
pub fn has_no_node(data: &Path) -> bool {
    let lacks_identity = matches!(data.join("identity").try_exists(), Ok(false));
    lacks_identity && !is_begun(data) && !has_segments(data)
}

fn has_segments(data: &Path) -> bool {
    let mut files = fs::read_dir(segments::folder(data)).into_iter().flatten().flatten();
    files.any(|file| file.file_name().to_string_lossy().ends_with(".seg"))
}

/// Returns true if [`set_aside`] has left this folder without a node, and none has begun in it since.
#[must_use]
pub fn is_set_aside(data: &Path) -> bool {
    if !has_no_node(data) {
        return false;
    }
    let mut entries = fs::read_dir(data).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(ASIDE_PREFIX))
}

/// The first unused directory name for state to set aside.
pub(super) fn next_aside(data: &Path) -> PathBuf {
    match (1..).map(|number| data.join(format!("{ASIDE_PREFIX}{number}"))).find(|path| !path.exists()) {
        Some(to) => to,
        None => unreachable!("a folder has fewer entries than there are numbers"),
    }
}

/// Moves the state of a stopped node into a new subdirectory. After a crash, a second call moves the rest into another one.
///
/// # Errors
/// [`DiskError`] if the node is running, the directory holds no state, or something cannot be moved.
pub fn set_aside(data: &Path) -> Result<SetAside, DiskError> {
    // Checked before locking, because locking creates a missing directory.
    would_set_aside(data)?;
    let _locked = DataDir::lock(data)?;
    let aside = would_set_aside(data)?;
    fs::create_dir(&aside.to).map_err(DiskError::system("creating", &aside.to))?;
    for name in &aside.names {
        let from = data.join(name);
        fs::rename(&from, aside.to.join(name)).map_err(DiskError::system("setting aside", &from))?;
    }
    sync_folder(&aside.to)?;
    sync_folder(data)?;
    Ok(aside)
}

#[cfg(test)]
mod repair_tests {
    use protocol::{ClusterId, NodeId};

    use super::*;
    use crate::data_dir::{Identity, LoadedState};

    #[test]
    fn a_memory_is_set_aside_whole_and_the_folder_is_nobodys_again() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: ClusterId(1), node: NodeId(2), founder: NodeId(2) };
        let LoadedState::Empty(data_dir) = DataDir::open(dir.path()).unwrap() else { panic!("it is new") };
        let (data_dir, ..) = data_dir.initialise(identity).unwrap();
        fs::create_dir(dir.path().join("logging")).unwrap();
        fs::create_dir(dir.path().join("archive")).unwrap();
        fs::write(dir.path().join("archive/history.sqlite"), "history").unwrap();
        let error = set_aside(dir.path()).unwrap_err();
        assert!(matches!(error, DiskError::Locked { .. }), "its node runs: {error}");
        drop(data_dir);

        let plan = would_set_aside(dir.path()).unwrap();
        assert!(!plan.to.exists(), "asking moves nothing");
        assert!(!is_set_aside(dir.path()));
        let aside = set_aside(dir.path()).unwrap();
        assert_eq!(aside, plan);
        assert!(is_set_aside(dir.path()));
        assert_eq!(aside.names, ["archive", "log", "snap", "boot", "identity"]);
        assert_eq!(fs::read(aside.to.join("archive/history.sqlite")).unwrap(), b"history");
        assert!(dir.path().join("logging").is_dir());
        assert!(matches!(DataDir::open(dir.path()).unwrap(), LoadedState::Empty(_)));

        let again = set_aside(dir.path()).unwrap_err().to_string();
        assert!(again.contains("nobody's"), "{again}");
    }

    #[test]
    fn a_damaged_or_half_recovered_folder_still_has_a_node() {
        for name in ["identity", BEGUN, "log/0000000001.seg"] {
            let dir = tempfile::tempdir().unwrap();
            assert!(has_no_node(&dir.path().join("missing")));
            drop(DataDir::lock(dir.path()).unwrap());
            assert!(has_no_node(dir.path()));
            fs::write(dir.path().join(name), "").unwrap();
            assert!(!has_no_node(dir.path()), "{name}");
        }
    }

    #[test]
    fn a_folder_that_is_not_there_is_not_made() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("typo");
        assert!(set_aside(&data).is_err());
        assert!(!data.exists());
    }
}
