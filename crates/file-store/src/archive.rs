//! A folder as one file: a tar archive with sorted names, without times and owners, so that the same content has the same sum.
//! Modes and times travel beside it ([`crate::metadata`]).

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use nix::libc;
use protocol::file_metadata::{SECOND_NS, parse_mtime};
use protocol::limits::FILE_PIECE_BYTES;
use protocol::{FileMetadata, FileSum};
use tar::{EntryType, Header};

use crate::content::{CancelFlag, Hasher};
use crate::limits::{ARCHIVED_BYTES, FOLDER_ENTRIES};
use crate::metadata;
use crate::pacing::FolderWriteback;
use crate::tree::Tree;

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
        let found = fs::symlink_metadata(folder.join(&path))?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => EntryKind::Folder,
            kind if kind.is_file() => {
                EntryKind::File { is_executable: found.permissions().mode() & 0o100 != 0 }
            }
            kind if kind.is_symlink() => EntryKind::Link,
            _ => EntryKind::Special,
        };
        Ok(Self {
            path,
            kind,
            bytes: if found.is_file() { found.len() } else { 0 },
            metadata: metadata::of(&found),
        })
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
            let entry = folder.entry(path.clone()).map_err(at(&path))?;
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
            EntryKind::File { .. } => folder.open(path).and_then(|file| {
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

/// The modification time of an entry, if it has one.
///
/// # Errors
/// It is a sparse file in pax format, which the `tar` crate would unpack with the wrong name and content.
fn checked_mtime(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<Option<i64>> {
    let seconds = entry.header().mtime().ok().and_then(|seconds| i64::try_from(seconds).ok());
    let mut mtime_ns = seconds.map(|seconds| seconds.saturating_mul(SECOND_NS));
    for extension in entry.pax_extensions()?.into_iter().flatten().flatten() {
        if extension.key_bytes().starts_with(b"GNU.sparse.") {
            let text = "sparse files in pax archives are not supported; pack it with tar --format=gnu, or without --sparse";
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        if extension.key_bytes() == b"mtime" {
            mtime_ns = extension.value().ok().and_then(parse_mtime).or(mtime_ns);
        }
    }
    Ok(mtime_ns.filter(|mtime_ns| *mtime_ns != 0))
}

/// Unpacks an archive into the folder `name` below `top`. Nothing is written outside of it, whatever the archive holds. The paths
/// `left_out`, which begin at `top`, are skipped with all that is in them.
///
/// # Errors
/// It is no tar archive, an entry leads elsewhere, or the folder cannot be written.
pub fn unpack(
    archive: File,
    top: &Path,
    name: &str,
    left_out: &[String],
    cancel: &CancelFlag,
) -> io::Result<()> {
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
        None => io::Error::new(ErrorKind::InvalidData, "not an uncompressed tar archive"),
    };
    let mut writeback = FolderWriteback::default();
    let left_out: BTreeSet<PathBuf> = left_out.iter().map(|name| top.join(name)).collect();
    let mut put = |mut entry: tar::Entry<'_, _>| {
        let mtime_ns = checked_mtime(&mut entry)?;
        // Without `/` at either end: it would lead to the root, or through a link.
        let below: PathBuf =
            entry.path()?.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let path = folder.join(below);
        if path.ancestors().any(|above| left_out.contains(above)) {
            return Ok(());
        }
        if !entry.unpack_in(&folder)? {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "a name in the archive leads out of its folder",
            ));
        }
        mtime_ns.map_or(Ok(()), |mtime_ns| metadata::set_mtime(&path, mtime_ns))?;
        cancel.check()?;
        writeback.on_written(entry.size(), || open_file(&path).ok())
    };
    // Folders get their modes last, because one that is read-only could not be filled.
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        match entry.map_err(no_archive)? {
            entry if entry.header().entry_type().is_dir() && folders.len() < FOLDER_ENTRIES => {
                folders.push(entry)
            }
            entry if entry.header().entry_type().is_pax_global_extensions() => {}
            entry => put(entry)?,
        }
    }
    folders.into_iter().rev().try_for_each(put)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Unpacks what GNU tar makes of a sparse file, and returns its size and time.
    fn through_tar(options: &str) -> io::Result<(u64, i64)> {
        let top = tempfile::tempdir()?;
        let script =
            format!("truncate -s 1M holes; echo >>holes; touch -d @7.5 holes; tar cf a.tar {options} holes");
        assert!(
            std::process::Command::new("sh").args(["-ec", &script]).current_dir(&top).status()?.success()
        );
        unpack(File::open(top.path().join("a.tar"))?, top.path(), "out", &[], &CancelFlag::default())?;
        Entry::of(top.path(), "out/holes".into()).map(|entry| (entry.bytes, entry.metadata.mtime_ns))
    }

    #[test]
    fn archives_of_tar_are_unpacked_with_their_times_or_refused() {
        let bytes = (1 << 20) + 1;
        assert_eq!(through_tar("--format=gnu --sparse").unwrap(), (bytes, 7_000_000_000));
        assert_eq!(through_tar("--format=pax --pax-option=comment=x").unwrap(), (bytes, 7_500_000_000));
        for version in ["0.0", "0.1", "1.0"] {
            let error =
                through_tar(&format!("--format=pax --sparse --sparse-version={version}")).unwrap_err();
            assert!(error.to_string().contains("--format=gnu"), "{version}: {error}");
        }
    }
}
