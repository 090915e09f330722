//! Reads and sets modes and modification times ([`protocol::file_metadata`]). Those of the entries of a folder are listed as by
//! `find DIR -printf '%m %T@ %P\0'`.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead as _, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use protocol::FileMetadata;
use protocol::file_metadata::{MODE_BITS, SECOND_NS};
use rustix::fs::{AtFlags, CWD, Mode, Timespec, Timestamps, UTIME_OMIT, chmodat, utimensat};

use crate::archive::{self, Entry, EntryKind};
use crate::content::CancelFlag;
use crate::limits::{FOLDER_ENTRIES, METADATA_BYTES};
use crate::tree::{Cursor, Tree};

/// The metadata of a folder's entries, by their paths below it.
pub type EntryMetadata = HashMap<PathBuf, FileMetadata>;

/// The part of a file's metadata that travels.
#[must_use]
pub fn of(found: &fs::Metadata) -> FileMetadata {
    of_fields(found.mode(), found.mtime(), found.mtime_nsec())
}

pub(crate) fn of_fields(mode: u32, seconds: i64, nanoseconds: i64) -> FileMetadata {
    let mtime_ns = seconds.saturating_mul(SECOND_NS).saturating_add(nanoseconds);
    FileMetadata { mode: mode & MODE_BITS, mtime_ns }
}

/// Sets a modification time: of a link, not of its target.
///
/// # Errors
/// Those of the file system.
pub fn set_mtime(path: &Path, mtime_ns: i64) -> io::Result<()> {
    Ok(utimensat(CWD, path, &timestamps(mtime_ns), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// A modification time alone.
pub(crate) fn timestamps(mtime_ns: i64) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec {
            tv_sec: mtime_ns.div_euclid(SECOND_NS),
            tv_nsec: mtime_ns.rem_euclid(SECOND_NS),
        },
    }
}

/// Writes the list for these entries.
///
/// # Errors
/// `out` cannot be written.
pub fn write_list(entries: &[Entry], out: impl Write) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    for entry in entries {
        let (mode, mtime) = entry.metadata.texts();
        write!(out, "{mode} {mtime} ")?;
        out.write_all(entry.path.as_os_str().as_bytes())?;
        out.write_all(b"\0")?;
    }
    out.flush()
}

/// Reads a list.
///
/// # Errors
/// It cannot be read, has another format, or is too long.
pub fn read_list(list: impl Read) -> io::Result<EntryMetadata> {
    let invalid =
        |why: &str| io::Error::new(ErrorKind::InvalidData, format!("the list of modes and times {why}"));
    let parse = |record: &[u8]| {
        let mut words = record.splitn(3, |byte| *byte == b' ');
        let metadata =
            FileMetadata::parse(str::from_utf8(words.next()?).ok()?, str::from_utf8(words.next()?).ok()?)?;
        Some((PathBuf::from(OsStr::from_bytes(words.next()?)), metadata))
    };
    let (mut list, mut entries) = (BufReader::new(list).take(METADATA_BYTES), HashMap::new());
    // `find` also lists the folder itself.
    for record in (&mut list).split(0).take(FOLDER_ENTRIES + 1) {
        let (path, metadata) = parse(&record?).ok_or_else(|| invalid("has an invalid entry"))?;
        entries.insert(path, metadata);
    }
    if list.limit() == 0 || !list.fill_buf()?.is_empty() {
        return Err(invalid("is too long"));
    }
    Ok(entries)
}

/// Gives an input below `folder` its metadata. The job can always read it, and whether it can run it belongs to the content.
///
/// # Errors
/// Those of the file system.
pub fn apply(folder: &Path, entry: &Entry, metadata: FileMetadata) -> io::Result<()> {
    apply_in(CWD, &folder.join(&entry.path), entry, metadata)
}

fn apply_in(folder: BorrowedFd<'_>, name: &Path, entry: &Entry, metadata: FileMetadata) -> io::Result<()> {
    let mode = metadata.mode & !0o100 | entry.metadata.mode & 0o100 | 0o400;
    if entry.kind != EntryKind::Link && mode != entry.metadata.mode {
        chmodat(folder, name, Mode::from_raw_mode(mode), AtFlags::empty())?;
    }
    Ok(utimensat(folder, name, &timestamps(metadata.mtime_ns), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Applies a list to the entries of an input folder. It walks the folder, so no path in the list can lead out of it.
///
/// # Errors
/// Those of [`read_list`] and of the file system.
pub fn apply_list(folder: &Path, list: impl Read, cancel: &CancelFlag) -> io::Result<()> {
    let listed = read_list(list)?;
    let tree = Tree::from(folder);
    let mut cursor = Cursor::new(&tree);
    for entry in archive::list(folder, |path, _| !listed.contains_key(path))? {
        cancel.check()?;
        let (parent, name) = cursor.locate(&entry.path)?;
        apply_in(parent.as_fd(), name, &entry, listed[&entry.path])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_changes_nothing_outside_its_folder() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        fs::create_dir(at("job")).unwrap();
        fs::write(at("other"), "").unwrap();
        fs::write(at("job/a b"), "").unwrap();
        std::os::unix::fs::symlink("..", at("job/up")).unwrap();
        std::os::unix::fs::symlink("../other", at("job/link")).unwrap();
        let found = |name: &str| of(&at(name).metadata().unwrap());
        let before = (found("other"), found(""));
        let names = ["a b", "link", "up", "up/other", "../other", at("other").to_str().unwrap()]
            .map(|name| format!("606 5 {name}\0"));
        apply_list(&at("job"), names.concat().as_bytes(), &CancelFlag::default()).unwrap();
        assert_eq!((found("other"), found("")), before);
        assert_eq!(found("job/a b"), FileMetadata { mode: 0o606, mtime_ns: 5 * SECOND_NS });
        assert!(read_list(&b"rw 5 a\0"[..]).is_err());
    }
}
