//! Gives a file its name on the user's disk. It has its mode by then.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// Most local versions that are kept of one file.
const LOCAL_VERSIONS: usize = 1_000;
/// Most links on the way to one file, as in Linux.
const LINKS: usize = 40;
/// Most bytes of the names of a folder's extended attributes that are read.
const ATTRIBUTE_NAMES_BYTES: usize = 4_096;

/// Where a program would write: at the end of all links, even if nothing is there yet.
pub(super) fn behind_links(path: &Path) -> PathBuf {
    let next = |path: &PathBuf| Some(path.with_file_name(path.read_link().ok()?));
    std::iter::successors(Some(path.to_path_buf()), next).take(LINKS).last().unwrap_or_default()
}

/// Writes into a file that exists, as a program would. Replaces one that is read-only or running.
pub(super) fn write_in_place(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    match OpenOptions::new().write(true).truncate(true).custom_flags(nix::libc::O_NOFOLLOW).open(path) {
        Ok(mut file) => file.write_all(bytes),
        Err(_) => replace(path, bytes, mode),
    }
}

/// Writes a file under another name first, so that an interruption leaves no part that the next call would take for a different file.
pub(super) fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut draft = draft_beside(path)?;
    draft.write_all(bytes)?;
    move_in(draft.path(), path, mode)
}

fn draft_beside(path: &Path) -> io::Result<tempfile::NamedTempFile> {
    tempfile::NamedTempFile::new_in(Path::new(".").join(path.parent().unwrap_or(path)))
}

/// Moves a file or link, also to a folder on another disk. A device or pipe is written to, not replaced.
pub(super) fn move_in(from: &Path, to: &Path, mode: u32) -> io::Result<()> {
    let target = from.read_link().ok();
    if target.is_none() {
        if to.symlink_metadata().is_ok_and(|found| !found.is_file() && !found.is_symlink()) {
            io::copy(&mut fs::File::open(from)?, &mut OpenOptions::new().write(true).open(to)?)?;
            return fs::remove_file(from);
        }
        // A failure is reported when the time is set.
        let _ = fs::set_permissions(from, Permissions::from_mode(mode));
    }
    match fs::rename(from, to) {
        Err(cause) if cause.kind() == ErrorKind::CrossesDevices => {
            let draft = draft_beside(to)?;
            match target {
                Some(target) => fs::remove_file(&draft).and_then(|()| symlink(target, &draft))?,
                None => _ = fs::copy(from, &draft)?,
            }
            draft.persist(to).map_err(|error| error.error)?;
            fs::remove_file(from)
        }
        moved => moved,
    }
}

/// Whether the folder `from` can stand for `to`. One that was made in a shared folder has inherited a group or an access control list.
pub(super) fn is_interchangeable(from: &Path, to: &Path) -> bool {
    let (Ok(one), Ok(other)) = (from.symlink_metadata(), to.symlink_metadata()) else { return false };
    let passes_group_on = (one.mode() | other.mode()) & nix::libc::S_ISGID != 0;
    one.dev() == other.dev() && one.gid() == other.gid() && !passes_group_on && !has_acl(from) && !has_acl(to)
}

fn has_acl(folder: &Path) -> bool {
    let mut names = [0; ATTRIBUTE_NAMES_BYTES];
    match rustix::fs::listxattr(folder, &mut names[..]) {
        Ok(bytes) => names[..bytes].split(|byte| *byte == 0).any(|name| name.starts_with(b"system.")),
        Err(cause) => cause != rustix::io::Errno::NOTSUP,
    }
}

/// Puts a folder in the place of an empty one, and gives it the mode of that.
pub(super) fn replace_empty_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::set_permissions(from, to.symlink_metadata()?.permissions())?;
    fs::rename(from, to)
}

/// Renames a file to `NAME.local`, or to `NAME.local2` and so on. Returns the new path.
pub(super) fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let named = |number| {
        let mut name = path.as_os_str().to_owned();
        name.push(if number == 1 { ".local".to_string() } else { format!(".local{number}") });
        PathBuf::from(name)
    };
    let free = (1..=LOCAL_VERSIONS).map(named).find(|aside| aside.symlink_metadata().is_err());
    let aside =
        free.ok_or_else(|| io::Error::other(format!("it has {LOCAL_VERSIONS} local versions already")))?;
    fs::rename(path, &aside).map(|()| aside)
}
