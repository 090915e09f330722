//! A folder as one file: a tar archive with sorted names, without times and owners, so that the same content has the same sum.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::libc;
use protocol::limits::FILE_PIECE_BYTES;
use tar::{EntryType, Header};

use crate::content::CancelFlag;
use crate::limits::{ARCHIVED_BYTES, FOLDER_ENTRIES};
use crate::pacing::FolderWriteback;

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
}

impl Entry {
    /// Describes what lies at `path` below `folder`.
    ///
    /// # Errors
    /// There is nothing, or it cannot be read.
    pub fn of(folder: &Path, path: PathBuf) -> io::Result<Self> {
        let found = fs::symlink_metadata(folder.join(&path))?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => EntryKind::Folder,
            kind if kind.is_file() => {
                EntryKind::File { is_executable: found.permissions().mode() & 0o100 != 0 }
            }
            kind if kind.is_symlink() => EntryKind::Link,
            _ => EntryKind::Special,
        };
        Ok(Self { path, kind, bytes: if found.is_file() { found.len() } else { 0 } })
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// All that lies below a folder, sorted, without the paths that `is_excluded` names and what is below them.
///
/// # Errors
/// An entry cannot be read, or there are too many.
pub fn list(folder: &Path, is_excluded: impl Fn(&Path) -> bool) -> io::Result<Vec<Entry>> {
    let (mut entries, mut open) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(below) = open.pop() {
        for found in fs::read_dir(folder.join(&below)).map_err(at(&below))? {
            let path = below.join(found?.file_name());
            if is_excluded(&path) {
                continue;
            }
            if entries.len() == FOLDER_ENTRIES {
                return Err(io::Error::other(format!("it has more than {FOLDER_ENTRIES} entries")));
            }
            let entry = Entry::of(folder, path.clone()).map_err(at(&path))?;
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
        entries.iter().filter(|entry| entry.bytes > ARCHIVED_BYTES).filter_map(named).collect();
    large.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.bytes));
    large.truncate(most);
    entries.retain(|entry| {
        entry.bytes <= ARCHIVED_BYTES || large.iter().all(|(_, taken)| taken.path != entry.path)
    });
    large
}

/// Opens a file without following a link, and without waiting for the writer of a pipe.
///
/// # Errors
/// It is no file, or cannot be opened.
pub fn open_file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::new(ErrorKind::InvalidInput, "it is no file"))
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

/// Writes the archive of these entries.
///
/// # Errors
/// An entry cannot be read or has changed its size, or `out` cannot be written.
pub fn pack(folder: &Path, entries: &[Entry], out: impl Write, cancel: &CancelFlag) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(FILE_PIECE_BYTES, out));
    for Entry { path, kind, bytes } in entries {
        cancel.check()?;
        let (mut header, source) = (header(*kind, *bytes), folder.join(path));
        match kind {
            EntryKind::Folder => archive.append_data(&mut header, path, io::empty()),
            EntryKind::Link => {
                fs::read_link(source).and_then(|target| archive.append_link(&mut header, path, target))
            }
            EntryKind::Special => Ok(()),
            EntryKind::File { .. } => open_file(&source).and_then(|file| {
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

/// Unpacks an archive into the folder `name` below `top`. Nothing is written outside of it, whatever the archive holds.
///
/// # Errors
/// It is no tar archive, an entry leads elsewhere, or the folder cannot be written.
pub fn unpack(archive: File, top: &Path, name: &str, cancel: &CancelFlag) -> io::Result<()> {
    let mut folder = top.to_path_buf();
    for part in name.split('/') {
        folder.push(part);
        match fs::symlink_metadata(&folder) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => {
                return Err(io::Error::new(
                    ErrorKind::InvalidInput,
                    "a file or link has the name of its folder",
                ));
            }
            Err(_) => fs::create_dir(&folder)?,
        }
    }
    let mut archive = tar::Archive::new(io::BufReader::with_capacity(FILE_PIECE_BYTES, archive));
    archive.set_preserve_mtime(false);
    let no_archive = |error: io::Error| match error.raw_os_error() {
        Some(_) => error,
        None => io::Error::new(ErrorKind::InvalidData, "it is no tar archive, or a compressed one"),
    };
    let mut writeback = FolderWriteback::default();
    let mut put = |mut entry: tar::Entry<'_, _>| match entry.unpack_in(&folder) {
        Ok(true) => cancel.check().and_then(|()| {
            let path = || entry.path().ok().filter(|path| path.is_relative());
            writeback.on_written(entry.size(), || open_file(&folder.join(path()?)).ok())
        }),
        Ok(false) => {
            Err(io::Error::new(ErrorKind::InvalidData, "a name in the archive leads out of its folder"))
        }
        Err(error) => Err(error),
    };
    // Folders get their modes last, because one that is read-only could not be filled.
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        match entry.map_err(no_archive)? {
            entry if entry.header().entry_type().is_dir() && folders.len() < FOLDER_ENTRIES => {
                folders.push(entry)
            }
            entry => put(entry)?,
        }
    }
    folders.into_iter().rev().try_for_each(put)
}
