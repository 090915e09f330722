//! Reads below a folder that others may change meanwhile. A check for links is not enough there: a running job can put one in the
//! place of a folder right after it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;

use crate::archive::{self, Entry};

/// Opens a folder only to reach its entries, and fails at a link.
pub(crate) const FOLDER_FLAGS: OFlags =
    OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A folder and what lies below it. One that is made from a path follows links on the way to an entry, as usual.
#[derive(Clone, Debug)]
pub struct Tree {
    top: PathBuf,
    is_guarded: bool,
}

impl<P: AsRef<Path> + ?Sized> From<&P> for Tree {
    fn from(top: &P) -> Self {
        Self { top: top.as_ref().into(), is_guarded: false }
    }
}

impl Tree {
    /// A tree in which no link is followed, not even in the absolute path `top`.
    #[must_use]
    pub fn guarded(top: PathBuf) -> Self {
        Self { top, is_guarded: true }
    }

    /// The folder.
    #[must_use]
    pub fn top(&self) -> &Path {
        &self.top
    }

    /// A part of this tree.
    #[must_use]
    pub fn below(&self, path: impl AsRef<Path>) -> Self {
        Self { top: self.top.join(path), ..*self }
    }

    /// Calls `read` with a path that leads to `folder`, whatever is renamed meanwhile.
    fn in_folder<T>(&self, folder: &Path, read: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        if !self.is_guarded {
            return read(folder);
        }
        let open = self.open_folder(folder)?;
        // The thread may have a table of descriptors of its own.
        read(Path::new(&format!("/proc/thread-self/fd/{}", open.as_raw_fd())))
    }

    fn open_folder(&self, folder: &Path) -> io::Result<OwnedFd> {
        if !self.is_guarded {
            let flags = FOLDER_FLAGS.difference(OFlags::NOFOLLOW);
            return Ok(openat(CWD, Path::new(".").join(folder), flags, Mode::empty())?);
        }
        // Step by step, because systemd's `RestrictSUIDSGID` forbids `openat2`.
        let mut open = openat(CWD, "/", FOLDER_FLAGS, Mode::empty())?;
        for part in folder {
            open = openat(&open, part, FOLDER_FLAGS, Mode::empty()).map_err(|error| match error {
                Errno::NOTDIR => io::Error::new(ErrorKind::NotADirectory, "it lies behind a link or a file"),
                error => error.into(),
            })?;
        }
        Ok(open)
    }

    /// The same for the folder and the name of an entry.
    fn at<T>(&self, path: &Path, read: impl FnOnce(&Path, &Path) -> io::Result<T>) -> io::Result<T> {
        let whole = self.top.join(path);
        let name = whole.file_name().map_or(Path::new("."), Path::new);
        self.in_folder(whole.parent().unwrap_or(&whole), |folder| read(folder, name))
    }

    /// Describes an entry.
    ///
    /// # Errors
    /// It cannot be reached.
    pub fn entry(&self, path: PathBuf) -> io::Result<Entry> {
        self.at(&path, |folder, name| Entry::of(folder, name.into())).map(|entry| Entry { path, ..entry })
    }

    /// Lists a folder. Only the names and types of its entries are valid, not their paths.
    ///
    /// # Errors
    /// It cannot be reached or read.
    pub fn read_dir(&self, path: &Path) -> io::Result<fs::ReadDir> {
        self.in_folder(&self.top.join(path), Path::read_dir)
    }

    /// Opens a regular file.
    ///
    /// # Errors
    /// It cannot be reached or read, or is none.
    pub fn open(&self, path: &Path) -> io::Result<File> {
        self.at(path, |folder, name| archive::open_file(&folder.join(name)))
    }

    pub(crate) fn read_link(&self, path: &Path) -> io::Result<PathBuf> {
        self.at(path, |folder, name| folder.join(name).read_link())
    }
}

/// Reaches many entries of a tree. It keeps the folder of the last one open, so that the way there is walked once.
pub(crate) struct Cursor<'a> {
    tree: &'a Tree,
    last: Option<(PathBuf, OwnedFd)>,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(tree: &'a Tree) -> Self {
        Self { tree, last: None }
    }

    /// The open folder of an entry, and its name there.
    pub(crate) fn locate<'p>(&mut self, path: &'p Path) -> io::Result<(&OwnedFd, &'p Path)> {
        let parent = path.parent().unwrap_or(path);
        let name = path.file_name().map_or(Path::new("."), Path::new);
        let last = match self.last.take() {
            Some(last) if last.0.as_os_str() == parent.as_os_str() => last,
            _ => (parent.to_path_buf(), self.tree.open_folder(&self.tree.top.join(parent))?),
        };
        Ok((&self.last.insert(last).1, name))
    }

    pub(crate) fn entry(&mut self, path: &Path) -> io::Result<Entry> {
        let (folder, name) = self.locate(path)?;
        Entry::of_name(folder, name, path.to_path_buf())
    }

    /// Opens a regular file.
    pub(crate) fn open(&mut self, path: &Path) -> io::Result<File> {
        let (folder, name) = self.locate(path)?;
        archive::open_file_in(folder, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CancelFlag;

    #[test]
    fn a_folder_that_becomes_a_link_after_the_listing_is_not_read() {
        for replaced in ["job", "job/out"] {
            let top = tempfile::tempdir().unwrap();
            let at = |name: &str| top.path().canonicalize().unwrap().join(name);
            fs::create_dir_all(at("job/out")).unwrap();
            fs::write(at("job/out/file"), "x").unwrap();
            let tree = Tree::guarded(at("job"));
            let entries = archive::list(tree.clone(), |_, _| false).unwrap();
            let reads = || {
                let packed = archive::pack(tree.clone(), &entries, io::sink(), &CancelFlag::default());
                [
                    packed.is_ok(),
                    tree.read_dir(Path::new("out")).is_ok(),
                    tree.entry("out/file".into()).is_ok(),
                ]
            };
            assert_eq!(reads(), [true; 3]);
            fs::rename(at(replaced), at("other")).unwrap();
            std::os::unix::fs::symlink(at("other"), at(replaced)).unwrap();
            assert_eq!(reads(), [false; 3], "{replaced}");
        }
    }
}
