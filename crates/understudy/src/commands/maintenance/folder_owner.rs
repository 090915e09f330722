//! Keeps a data folder usable for its node when root runs `recover` or `repair`: what root has written there is given to the owner
//! of the folder.
//!
//! The commands do not become that user, because a copy of the folder may lie where only root can reach it.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use client_cli::exit::Failure;
use nix::fcntl::OFlag;

/// Beginnings of the names that the commands write in a data folder.
const WRITTEN: [&str; 9] =
    ["archive", "boot", file_store::FOLDER, "identity", "lock", "log", "recovering", "set-aside-", "snap"];
/// Levels of folders that the commands make, as in `recovering/new/log`.
const DEPTH: usize = 4;

/// Owner and mode of a data folder before a command has run.
pub(crate) struct FolderOwner {
    data: PathBuf,
    /// `None` if the folder cannot be read. The command then fails by itself.
    before: Option<Metadata>,
}

impl FolderOwner {
    pub(crate) fn of(data: &Path) -> Self {
        Self { data: data.to_path_buf(), before: fs::metadata(data).ok() }
    }

    /// Restores owner and mode after the folder was only read, which may have created its lock.
    pub(crate) fn restore_after_reading(&self) -> Result<(), Failure> {
        self.restore(&["lock"])
    }

    /// Restores owner and mode after the folder was changed.
    pub(crate) fn restore_after_writing(&self) -> Result<(), Failure> {
        self.restore(&WRITTEN)
    }

    fn restore(&self, names: &[&str]) -> Result<(), Failure> {
        let Some(before) = &self.before else { return Ok(()) };
        let restore = || {
            let folder = File::open(&self.data)?;
            if folder.metadata()?.mode() != before.mode() {
                folder.set_permissions(before.permissions())?;
            }
            if nix::unistd::geteuid().is_root() && before.uid() != 0 {
                give_entries(&folder, names, before, DEPTH)?;
            }
            Ok(())
        };
        restore().map_err(|error: io::Error| {
            let (data, user, group) = (self.data.display(), before.uid(), before.gid());
            Failure::error(format!(
                "giving {data} back to its owner: {error}; run `chown -R {user}:{group} {data}`"
            ))
        })
    }
}

/// Gives root's entries of a folder to `owner`, if their names begin with one of `names`. Jobs can write to the data folder, so no link
/// is followed, and each entry is reached through its open folder.
fn give_entries(folder: &File, names: &[&str], owner: &Metadata, depth: usize) -> io::Result<()> {
    for entry in fs::read_dir(format!("/proc/self/fd/{}", folder.as_raw_fd()))? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        let is_named = names.iter().any(|begin| name.as_encoded_bytes().starts_with(begin.as_bytes()));
        if !is_named || !(kind.is_dir() || kind.is_file()) {
            continue;
        }
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags.bits()).open(entry.path())?;
        let found = file.metadata()?;
        // A file with a second name may be one from outside the folder.
        if found.uid() == 0 && (found.is_dir() || found.nlink() == 1) {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        if found.is_dir() && depth > 0 {
            give_entries(&file, &[""], owner, depth - 1)?;
        }
    }
    Ok(())
}
