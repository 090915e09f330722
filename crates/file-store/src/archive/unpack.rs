//! Unpacks an archive that anybody may have made.
//!
//! The `tar` crate resolves the whole path of each entry twice, to see that it stays inside. New files and folders with no link on
//! their way need no such check, and are made from open folders. All other entries are left to the crate.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write as _};
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use nix::libc;
use protocol::file_metadata::{SECOND_NS, parse_mtime};
use protocol::limits::FILE_PIECE_BYTES;
use rustix::fs::{CWD, Mode, OFlags, fchmod, futimens, mkdirat, openat};
use rustix::io::Errno;

use super::{at, open_file};
use crate::content::CancelFlag;
use crate::limits::FOLDER_ENTRIES;
use crate::metadata;
use crate::pacing::FolderWriteback;
use crate::tree::FOLDER_FLAGS;

/// All permissions, without the bits for set-user-id, set-group-id and sticky.
const PERMISSION_BITS: u32 = 0o777;
/// Bytes of a file that are written at a time.
const WRITE_BYTES: usize = 128 << 10;
/// Size of the fields for a name and for the target of a link in a tar header.
const HEADER_NAME_BYTES: usize = 100;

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
    let folder = create_folder(top, name)?;
    let mut destination = Destination {
        top: openat(CWD, &folder, FOLDER_FLAGS, Mode::empty())?,
        folder,
        last: None,
        left_out: left_out.iter().map(|name| top.join(name)).collect(),
        writeback: FolderWriteback::default(),
        buffer: vec![0; WRITE_BYTES],
    };
    let mut archive = tar::Archive::new(BufReader::with_capacity(FILE_PIECE_BYTES, archive));
    archive.set_preserve_mtime(false);
    let no_archive = |error: io::Error| match error.raw_os_error() {
        Some(_) => error,
        None => io::Error::new(ErrorKind::InvalidData, "not an uncompressed tar archive"),
    };
    // Folders get their modes last, because one that is read-only could not be filled.
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        cancel.check()?;
        let entry = entry.map_err(no_archive)?;
        let kind = entry.header().entry_type();
        if kind.is_dir() && folders.len() < FOLDER_ENTRIES {
            folders.push(entry);
        } else if !kind.is_pax_global_extensions() {
            destination.put(entry)?;
        }
    }
    for entry in folders.into_iter().rev() {
        cancel.check()?;
        destination.put(entry)?;
    }
    Ok(())
}

fn create_folder(top: &Path, name: &str) -> io::Result<PathBuf> {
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
    Ok(folder)
}

/// The folder that is being filled.
struct Destination {
    folder: PathBuf,
    top: OwnedFd,
    /// The folder of the last entry, by its path below the top. No entry can replace a folder, so it stays valid.
    last: Option<(PathBuf, OwnedFd)>,
    left_out: BTreeSet<PathBuf>,
    writeback: FolderWriteback,
    buffer: Vec<u8>,
}

impl Destination {
    fn put(&mut self, mut entry: tar::Entry<'_, impl Read>) -> io::Result<()> {
        let mtime_ns = checked_mtime(&mut entry)?;
        let name = entry.path()?;
        // Without `/` at either end: it would lead to the root, or through a link.
        let below: PathBuf = name.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let path = self.folder.join(&below);
        if !self.left_out.is_empty() && path.ancestors().any(|above| self.left_out.contains(above)) {
            return Ok(());
        }
        if name.components().any(|part| part == Component::ParentDir) {
            return Err(leads_out());
        }
        // From open folders, a tree could be made that is too deep to be listed or removed.
        if path.as_os_str().len() >= libc::PATH_MAX as usize {
            return Err(Errno::NAMETOOLONG.into());
        }
        if let Ok(mode) = entry.header().mode()
            && let Some(file) = self.open_plain(&entry, &below, mode)
        {
            self.fill(&file, &mut entry, mode, mtime_ns).map_err(at(&below))?;
            return self.writeback.on_written(entry.size(), || Some(file));
        }
        if !entry.unpack_in(&self.folder)? {
            return Err(leads_out());
        }
        if let Some(mtime_ns) = mtime_ns {
            metadata::set_mtime(&path, mtime_ns)?;
        }
        self.writeback.on_written(entry.size(), || open_file(&path).ok())
    }

    /// Opens a folder or a new regular file. `None` for another entry, and if anything is in the way.
    fn open_plain(&mut self, entry: &tar::Entry<'_, impl Read>, below: &Path, mode: u32) -> Option<File> {
        let kind = entry.header().entry_type();
        // Old archives mark a folder only by the end of its name.
        let is_file = kind.is_file() && !entry.path_bytes().ends_with(b"/");
        let is_folder = kind.is_dir() && entry.size() == 0;
        if !is_file && !is_folder {
            return None;
        }
        let name = Path::new(below.file_name()?);
        let parent = self.enter(below.parent()?).ok()?;
        let opened = if is_folder {
            open_or_create_folder(parent, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC)
        } else {
            // `EXCL` follows no link.
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            openat(parent, name, flags, permissions(mode))
        };
        opened.ok().map(File::from)
    }

    /// Opens the folder at this path below the top, and creates what is missing of it. Fails at a link.
    fn enter(&mut self, path: &Path) -> io::Result<&OwnedFd> {
        let last = match self.last.take() {
            Some(last) if last.0.as_os_str() == path.as_os_str() => last,
            _ => {
                let mut open = self.top.try_clone()?;
                for part in path {
                    open = open_or_create_folder(&open, Path::new(part), FOLDER_FLAGS)?;
                }
                (path.to_path_buf(), open)
            }
        };
        Ok(&self.last.insert(last).1)
    }

    fn fill(
        &mut self,
        mut file: &File,
        entry: &mut tar::Entry<'_, impl Read>,
        mode: u32,
        mtime_ns: Option<i64>,
    ) -> io::Result<()> {
        let mut left_bytes = entry.size();
        while left_bytes > 0 {
            let piece = &mut self.buffer[..left_bytes.min(WRITE_BYTES as u64) as usize];
            entry.read_exact(piece).map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof => {
                    io::Error::new(ErrorKind::InvalidData, "the archive ends within it")
                }
                _ => error,
            })?;
            file.write_all(piece)?;
            left_bytes -= piece.len() as u64;
        }
        // The umask has taken bits away.
        fchmod(file, permissions(mode))?;
        if let Some(mtime_ns) = mtime_ns {
            futimens(file, &metadata::timestamps(mtime_ns))?;
        }
        Ok(())
    }
}

fn open_or_create_folder(parent: &OwnedFd, name: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    match openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOENT) => {
            mkdirat(parent, name, permissions(PERMISSION_BITS))?;
            openat(parent, name, flags, Mode::empty())
        }
        opened => opened,
    }
}

fn permissions(mode: u32) -> Mode {
    Mode::from_raw_mode(mode & PERMISSION_BITS)
}

fn leads_out() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "a name in the archive leads out of its folder")
}

/// The modification time of an entry, if it has one.
///
/// # Errors
/// The `tar` crate would unpack it wrongly: in pax format, it is a sparse file, or has lost its name.
fn checked_mtime(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<Option<i64>> {
    let seconds = entry.header().mtime().ok().and_then(|seconds| i64::try_from(seconds).ok());
    let mut mtime_ns = seconds.map(|seconds| seconds.saturating_mul(SECOND_NS));
    let mut has_unreadable_record = false;
    for extension in entry.pax_extensions()?.into_iter().flatten() {
        let Ok(extension) = extension else {
            has_unreadable_record = true;
            continue;
        };
        if extension.key_bytes().starts_with(b"GNU.sparse.") {
            let text = "sparse files in pax archives are not supported; pack it with tar --format=gnu, or without --sparse";
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        if extension.key_bytes() == b"mtime" {
            mtime_ns = extension.value().ok().and_then(parse_mtime).or(mtime_ns);
        }
    }
    // The crate skips each record with a line break. That does no harm if it was an extended attribute.
    if has_unreadable_record {
        let target = entry.link_name_bytes().unwrap_or_default();
        if is_stand_in(&entry.path_bytes()) || is_stand_in(&target) {
            let text =
                "names with line breaks in pax archives are not supported; pack it with tar --format=gnu";
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
    }
    Ok(mtime_ns.filter(|mtime_ns| *mtime_ns != 0))
}

/// Whether a name looks like what the header has for that of a pax record: it is cut, or Python has put `?` for other letters.
fn is_stand_in(name: &[u8]) -> bool {
    name.len() == HEADER_NAME_BYTES || (name.contains(&b'\n') && name.contains(&b'?'))
}

#[cfg(test)]
mod tests;
