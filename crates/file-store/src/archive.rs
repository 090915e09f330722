//! A folder as one file: a tar archive with sorted names, without times and owners, so that the same content has the same sum.
//! Modes and times travel beside it ([`crate::metadata`]).

mod unpack;

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use nix::fcntl::AtFlags;
use nix::libc;
use nix::sys::stat::fstatat;
use protocol::limits::FILE_PIECE_BYTES;
use protocol::{FileMetadata, FileSum};
use rustix::fs::{CWD, Mode, OFlags, openat};
use tar::{EntryType, Header};

use crate::content::{CancelFlag, Hasher};
use crate::limits::{ARCHIVED_BYTES, FOLDER_ENTRIES};
use crate::metadata;
use crate::tree::{Cursor, Tree};
pub use unpack::unpack;

/// What an entry of a folder is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A folder.
    Folder,
    /// A file.
    File {
        /// Whether its owner can run it.
        is_executable: bool,
    },
    /// A symbolic link. It is never followed.
    Link,
    /// A socket, pipe or device. No archive holds it.
    Special,
}

/// An entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The path below the folder.
    pub path: PathBuf,
    /// What it is.
    pub kind: EntryKind,
    /// The size of a file, else 0.
    pub bytes: u64,
    /// Its mode and time.
    pub metadata: FileMetadata,
}

impl Entry {
    /// Describes what lies at `path` below `folder`.
    ///
    /// # Errors
    /// There is nothing, or it cannot be read.
    pub fn of(folder: &Path, path: PathBuf) -> io::Result<Self> {
        Self::of_name(CWD, &folder.join(&path), path)
    }

    /// Describes `name` in an open folder as the entry `path`.
    pub(crate) fn of_name(folder: impl AsFd, name: &Path, path: PathBuf) -> io::Result<Self> {
        let found = fstatat(folder, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let (kind, bytes) = match found.st_mode & libc::S_IFMT {
            libc::S_IFDIR => (EntryKind::Folder, 0),
            libc::S_IFREG => (EntryKind::File { is_executable: found.st_mode & 0o100 != 0 }, found.st_size),
            libc::S_IFLNK => (EntryKind::Link, 0),
            _ => (EntryKind::Special, 0),
        };
        let metadata = metadata::of_fields(found.st_mode, found.st_mtime, found.st_mtime_nsec);
        Ok(Self { path, kind, bytes: bytes as u64, metadata })
    }
}

pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// All that lies below a folder, sorted, without the paths that `is_excluded` names and what is below them. That is also told whether
/// the path is a folder.
///
/// # Errors
/// An entry cannot be read, or there are too many.
pub fn list(folder: impl Into<Tree>, is_excluded: impl Fn(&Path, bool) -> bool) -> io::Result<Vec<Entry>> {
    let folder = folder.into();
    let mut cursor = Cursor::new(&folder);
    let (mut entries, mut open) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(below) = open.pop() {
        for found in folder.read_dir(&below).map_err(at(&below))? {
            let found = found?;
            let path = below.join(found.file_name());
            if is_excluded(&path, found.file_type()?.is_dir()) {
                continue;
            }
            if entries.len() == FOLDER_ENTRIES {
                return Err(io::Error::other(format!("it has more than {FOLDER_ENTRIES} entries")));
            }
            let entry = cursor.entry(&path).map_err(at(&path))?;
            open.extend((entry.kind == EntryKind::Folder).then_some(path));
            entries.push(entry);
        }
    }
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(entries)
}

/// Takes the files that travel by themselves out of the entries of the folder `name`: at most `most` of the largest. Each comes with
/// its name in the folder of a job.
pub fn take_large(entries: &mut Vec<Entry>, name: &str, most: usize) -> Vec<(String, Entry)> {
    take_larger_than(ARCHIVED_BYTES, entries, name, most)
}

/// As [`take_large`], with another bound.
pub fn take_larger_than(
    bytes: u64,
    entries: &mut Vec<Entry>,
    name: &str,
    most: usize,
) -> Vec<(String, Entry)> {
    let named = |entry: &Entry| {
        let path = entry.path.to_str()?;
        let own = if name == protocol::stored_file::TOP_FOLDER {
            path.to_string()
        } else {
            format!("{name}/{path}")
        };
        protocol::submit::is_file_name(&own).then(|| (own, entry.clone()))
    };
    let mut large: Vec<(String, Entry)> =
        entries.iter().filter(|entry| entry.bytes > bytes).filter_map(named).collect();
    large.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.bytes));
    large.truncate(most);
    entries.retain(|entry| entry.bytes <= bytes || large.iter().all(|(_, taken)| taken.path != entry.path));
    large
}

/// Opens a file without following a link, and without waiting for the writer of a pipe.
///
/// # Errors
/// It is no file, or cannot be opened.
pub fn open_file(path: &Path) -> io::Result<File> {
    open_file_in(CWD, path)
}

pub(crate) fn open_file_in(folder: impl AsFd, name: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(folder, name, flags, Mode::empty())?);
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file"))
    }
}

/// The header of an entry, but for its name.
#[must_use]
pub fn header(kind: EntryKind, bytes: u64) -> Header {
    let (entry_type, mode) = match kind {
        EntryKind::Folder => (EntryType::Directory, 0o755),
        EntryKind::File { is_executable: true } => (EntryType::Regular, 0o755),
        EntryKind::File { .. } | EntryKind::Special => (EntryType::Regular, 0o644),
        EntryKind::Link => (EntryType::Symlink, 0o777),
    };
    let mut header = Header::new_gnu();
    header.set_entry_type(entry_type);
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

/// Adds a link with its target as it is written. The `tar` crate would shorten `a/./b` and `a//b` if they fit into the header.
///
/// # Errors
/// `out` cannot be written.
pub fn append_link(
    out: &mut tar::Builder<impl Write>,
    header: &mut Header,
    path: &Path,
    target: &Path,
) -> io::Result<()> {
    match header.set_link_name_literal(target.as_os_str().as_encoded_bytes()) {
        Ok(()) => out.append_data(header, path, io::empty()),
        Err(_) => out.append_link(header, path, target),
    }
}

/// Writes the archive of these entries.
///
/// # Errors
/// An entry cannot be read or has changed its size, or `out` cannot be written.
pub fn pack(
    folder: impl Into<Tree>,
    entries: &[Entry],
    out: impl Write,
    cancel: &CancelFlag,
) -> io::Result<()> {
    let folder = folder.into();
    let mut cursor = Cursor::new(&folder);
    let mut archive = tar::Builder::new(BufWriter::with_capacity(FILE_PIECE_BYTES, out));
    for Entry { path, kind, bytes, .. } in entries {
        cancel.check()?;
        let mut header = header(*kind, *bytes);
        match kind {
            EntryKind::Folder => archive.append_data(&mut header, path, io::empty()),
            EntryKind::Link => folder
                .read_link(path)
                .and_then(|target| append_link(&mut archive, &mut header, path, &target)),
            EntryKind::Special => Ok(()),
            EntryKind::File { .. } => cursor.open(path).and_then(|file| {
                let mut content = (&file).take(*bytes);
                archive.append_data(&mut header, path, &mut content)?;
                let is_whole = content.limit() == 0 && file.metadata()?.len() == *bytes;
                if is_whole { Ok(()) } else { Err(io::Error::other("it changed while it was read")) }
            }),
        }
        .map_err(at(path))?;
    }
    archive.into_inner()?.flush()
}

/// The path of each entry of an archive, with the sum of its content, or of its target if it is a link.
///
/// # Errors
/// It cannot be read.
pub fn sums(archive: impl Read) -> io::Result<Vec<(PathBuf, FileSum)>> {
    let mut archive = tar::Archive::new(io::BufReader::with_capacity(FILE_PIECE_BYTES, archive));
    let sums = archive.entries()?.map(|entry| {
        let (mut entry, mut hasher) = (entry?, Hasher::default());
        hasher.update(&entry.link_name_bytes().unwrap_or_default());
        io::copy(&mut entry, &mut hasher)?;
        Ok((entry.path()?.into_owned(), hasher.sum()))
    });
    sums.collect()
}
