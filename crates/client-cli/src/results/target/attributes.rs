//! Which mode and time a file of a result gets on the user's disk.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use file_store::archive::EntryKind;
use file_store::metadata;
use protocol::FileMetadata;
use protocol::WarningCode;
use protocol::file_metadata::MODE_BITS;

use crate::submission::files::version::Version;
use crate::terminal::warnings;

/// Modes and times that are set when all files of a job are there: writing into a folder changes its time, and needs its mode.
pub(super) struct Attributes {
    umask: u32,
    changes: Vec<Change>,
}

/// One path of a result.
pub(super) struct Change {
    pub(super) path: PathBuf,
    pub(super) result: Version,
    /// As it went to the job.
    pub(super) sent: Option<FileMetadata>,
    /// The mode of what was at the path, if that was of the same kind.
    pub(super) local_mode: Option<u32>,
    /// Whether the content is new here.
    pub(super) is_written: bool,
}

impl Attributes {
    pub(super) fn new() -> Self {
        // It can only be read by setting it.
        Self { umask: system::processes::umask(), changes: Vec::new() }
    }

    pub(super) fn push(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// The mode that a file will get.
    pub(super) fn mode_of(&self, change: &Change) -> u32 {
        change.mode(self.umask)
    }

    /// With `as_of_ns`, the result is from the cache. Its times are moved up to then, because `make` must see it as new.
    pub(super) fn apply(&mut self, as_of_ns: Option<i64>) {
        let mtime = |change: &Change| {
            let is_earlier_input = as_of_ns.is_some() && change.sent.is_some() && !change.is_written;
            change.result.metadata.map(|metadata| metadata.mtime_ns).filter(|_| !is_earlier_input)
        };
        let newest_ns = self.changes.iter().filter_map(mtime).max();
        let shift_ns =
            as_of_ns.zip(newest_ns).map_or(0, |(now_ns, newest_ns)| now_ns.saturating_sub(newest_ns));
        let mut first_failure = None;
        for change in self.changes.drain(..).rev() {
            let mtime_ns = mtime(&change).map(|mtime_ns| mtime_ns.saturating_add(shift_ns));
            if let Err(cause) = change.apply(self.umask, mtime_ns) {
                first_failure =
                    Some(format!("cannot set the mode and time of {}: {cause}", change.path.display()));
            }
        }
        // Some file systems have no modes, and the content is there.
        first_failure.inspect(|text| warnings::warn(WarningCode::FileMetadata, text));
    }
}

impl Change {
    fn apply(&self, umask: u32, mtime_ns: Option<i64>) -> io::Result<()> {
        let found = fs::symlink_metadata(&self.path)?;
        if found.is_file() || found.is_dir() {
            set_mode(&self.path, &found, self.mode(umask))?;
        } else if self.result.kind != EntryKind::Link {
            return Ok(());
        }
        // What was there already does not get older.
        let is_wanted = |mtime_ns: &i64| self.is_written || *mtime_ns > metadata::of(&found).mtime_ns;
        mtime_ns.filter(is_wanted).map_or(Ok(()), |mtime_ns| metadata::set_mtime(&self.path, mtime_ns))
    }

    /// The mode in the job less the umask, as with tar. What exists is not opened to people who had no access.
    fn mode(&self, umask: u32) -> u32 {
        let is_plain = self.result.kind == EntryKind::File { is_executable: false };
        let in_job = self.result.metadata.map(|metadata| metadata.mode);
        let wanted = in_job.unwrap_or(if is_plain { 0o666 } else { 0o777 }) & !umask;
        let Some(local) = self.local_mode else { return wanted };
        let is_folder = self.result.kind == EntryKind::Folder;
        let stays = match (in_job, self.sent) {
            (None, _) => is_plain || is_folder,
            (Some(mode), Some(sent)) => mode == sent.mode,
            (Some(mode), None) => mode == local || is_folder,
        };
        let closed: u32 = [0o070, 0o007].into_iter().filter(|class| local & class == 0).sum();
        if stays { local } else { wanted & !closed }
    }
}

/// Keeps the other bits, such as the one by which a shared folder passes its group on.
pub(super) fn set_mode(path: &Path, found: &fs::Metadata, mode: u32) -> io::Result<()> {
    match found.permissions().mode() {
        before if before & MODE_BITS == mode => Ok(()),
        before => fs::set_permissions(path, Permissions::from_mode(before & !MODE_BITS | mode)),
    }
}
