//! The folder of the store. Its calls block.
//!
//! ```text
//!   SUM                 whole and synced, named by 64 digits
//!   parts/SUM           the beginning of a file that arrives, or whose transfer was cut
//!   .understudy-HALF    a hard link to a file that programs read in place, named by the last 32 digits
//! ```
//!
//! Whoever knows a checksum can read the file, so neither logs nor programs get a whole one. A symbolic link
//! would show it to a program that resolves its path.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use file_policy::{DiskState, Evidence, Holdings, Purpose, Room};
use parking_lot::Mutex;
use protocol::FileSum;
use protocol::submit::modules::INPUT_PREFIX;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::limits::FILES;
use crate::store::StoreSettings;

const PARTS: &str = "parts";

/// What is known of a part.
#[derive(Debug)]
pub(crate) struct PartState {
    /// The room that it takes.
    pub(crate) reserved_bytes: u64,
    /// Its size. The sender exists while it is written.
    pub(crate) written: watch::Receiver<u64>,
    pub(crate) used_ms: u64,
}

impl PartState {
    pub(crate) fn is_arriving(&self) -> bool {
        self.written.has_changed().is_ok()
    }
}

#[derive(Debug)]
pub(crate) struct FileFolder {
    pub(crate) settings: StoreSettings,
    began: Instant,
    pub(crate) holdings: Mutex<Holdings>,
    pub(crate) parts: Mutex<BTreeMap<FileSum, PartState>>,
    /// Held while room is counted and taken, and while a name comes or goes.
    pub(crate) change: Mutex<()>,
    /// Notified when the folder gets content.
    pub(crate) has_content: Notify,
}

impl FileFolder {
    /// Reads the names. A folder that does not exist is made for its first file.
    pub(crate) fn open(settings: StoreSettings) -> io::Result<Self> {
        remove_stray_links(&settings.folder);
        let mut holdings = Holdings::new(settings.times, None);
        for (sum, file) in list(&settings.folder)? {
            let age = file.modified().ok().and_then(|time| time.elapsed().ok()).unwrap_or_default();
            holdings.restore(sum, file.len(), age.as_millis() as u64);
        }
        if holdings.totals().0 > 0 {
            // The last run may have ended between a new name and its sync.
            File::open(&settings.folder)?.sync_all()?;
        }
        let idle = |(sum, file): (FileSum, fs::Metadata)| {
            let reserved_bytes = file.len().max(file.blocks() * 512);
            (sum, PartState { reserved_bytes, written: watch::channel(file.len()).1, used_ms: 0 })
        };
        let parts = Mutex::new(list(&settings.folder.join(PARTS))?.into_iter().map(idle).collect());
        let (began, holdings) = (Instant::now(), Mutex::new(holdings));
        Ok(Self { settings, began, holdings, parts, change: Mutex::default(), has_content: Notify::new() })
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    pub(crate) fn path(&self, sum: FileSum) -> PathBuf {
        self.settings.folder.join(sum.digits())
    }

    pub(crate) fn part_path(&self, sum: FileSum) -> PathBuf {
        self.settings.folder.join(PARTS).join(sum.digits())
    }

    pub(crate) fn link_path(&self, sum: FileSum) -> PathBuf {
        self.settings.folder.join(format!("{INPUT_PREFIX}{}", &sum.digits()[32..]))
    }

    /// Makes the link to a file, unless it exists. Returns false if that fails.
    pub(crate) fn link(&self, sum: FileSum) -> bool {
        let link = self.link_path(sum);
        if link.exists() {
            return true;
        }
        let _change = self.change.lock();
        fs::hard_link(self.path(sum), &link).is_ok() || link.exists()
    }

    fn remove(&self, sum: FileSum) -> io::Result<()> {
        // Most files have no link.
        let _ = fs::remove_file(self.link_path(sum));
        fs::remove_file(self.path(sum))
    }

    pub(crate) fn create(&self) -> io::Result<()> {
        let folder = &self.settings.folder;
        if !folder.join(PARTS).is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(folder.join(PARTS))?;
            File::open(folder.join(".."))?.sync_all()?;
        }
        self.has_content.notify_one();
        Ok(())
    }

    /// The size of a file that this node has, and now promises to keep.
    pub(crate) fn promise(&self, sum: FileSum) -> Option<u64> {
        let bytes = self.holdings.lock().promise(sum, self.now_ms())?;
        match fs::metadata(self.path(sum)) {
            Ok(file) if file.len() == bytes => return Some(bytes),
            Err(error) if error.kind() != ErrorKind::NotFound => {}
            _ => self.remove_damaged(sum, "is gone, or has another size"),
        }
        None
    }

    pub(crate) fn remove_damaged(&self, sum: FileSum, why: &str) {
        tracing::warn!(name: "files", "the copy of {sum:?} in {} {why}", self.settings.folder.display());
        let _change = self.change.lock();
        self.holdings.lock().remove(sum);
        // What cannot be removed is replaced when the file comes again.
        let _ = self.remove(sum);
    }

    /// Moves a synced file with this sum into the store.
    pub(crate) fn adopt(&self, from: &Path, file: &File, sum: FileSum, bytes: u64) -> io::Result<()> {
        file.set_permissions(Permissions::from_mode(0o400))?;
        // A copy that is there already is not deleted meanwhile.
        self.holdings.lock().promise(sum, self.now_ms());
        {
            let _change = self.change.lock();
            fs::rename(from, self.path(sum))?;
            if self.link_path(sum).exists() {
                // The link moves to the new copy in one step, because a program may open it at any time.
                fs::hard_link(self.path(sum), from)?;
                fs::rename(from, self.link_path(sum))?;
            }
        }
        File::open(&self.settings.folder)?.sync_all()?;
        self.holdings.lock().add(sum, bytes, self.now_ms());
        Ok(())
    }

    /// Deletes a file if the rules allow it. Returns true if so.
    pub(crate) fn delete(&self, sum: FileSum, evidence: Evidence, needs_room: bool) -> bool {
        let _change = self.change.lock();
        {
            let mut holdings = self.holdings.lock();
            if !holdings.may_delete(sum, evidence, needs_room, self.now_ms()) {
                return false;
            }
            holdings.remove(sum);
        }
        if let Err(error) = self.remove(sum) {
            tracing::warn!(name: "files", "deleting {sum:?} in {}: {error}", self.settings.folder.display());
        }
        true
    }

    /// Deletes the parts to which nothing was written for so long.
    pub(crate) fn delete_parts(&self, idle_ms: u64) {
        let (_change, now_ms) = (self.change.lock(), self.now_ms());
        let mut old = Vec::new();
        self.parts.lock().retain(|sum, part| {
            let stays = part.is_arriving() || now_ms < part.used_ms + idle_ms;
            old.extend((!stays).then_some(*sum));
            stays
        });
        // What cannot be removed is found again at the next start.
        old.into_iter().for_each(|sum| drop(fs::remove_file(self.part_path(sum))));
    }

    /// What files and parts take.
    pub(crate) fn used_bytes(&self) -> u64 {
        let parts: u64 = self.parts.lock().values().map(|part| part.reserved_bytes).sum();
        parts + self.holdings.lock().totals().1
    }

    /// The room, if `own_bytes` more were free.
    pub(crate) fn room(&self, purpose: Purpose, own_bytes: u64) -> Room {
        let space = self.settings.folder.ancestors().chain([Path::new(".")]).find_map(system::free_space);
        let Some(space) = space.filter(|_| self.holdings.lock().totals().0 < FILES) else {
            return Room::default();
        };
        let disk = DiskState {
            total_bytes: space.total_bytes,
            free_bytes: space.free_bytes + own_bytes,
            files_bytes: self.used_bytes(),
            limit_bytes: self.settings.limit_bytes,
        };
        disk.room(purpose)
    }
}

/// Removes the links that have lost their file, as in a copied folder or under an older version.
fn remove_stray_links(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let is_link = entry.file_name().to_string_lossy().starts_with(INPUT_PREFIX);
        if is_link && entry.metadata().is_ok_and(|file| file.nlink() == 1) {
            // What cannot be removed is found again at the next start.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The files that are named by a sum.
fn list(folder: &Path) -> io::Result<Vec<(FileSum, fs::Metadata)>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let sum =
            name.to_str().and_then(|name| name.parse().ok().filter(|sum: &FileSum| sum.digits() == name));
        files.extend(sum.zip(entry.metadata().ok().filter(fs::Metadata::is_file)));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_follows_its_file_and_goes_with_it() {
        let top = tempfile::tempdir().unwrap();
        let settings = || StoreSettings { folder: top.path().into(), ..StoreSettings::default() };
        let folder = FileFolder::open(settings()).unwrap();
        let sum = FileSum([7; 32]);
        let add = |content: &str| {
            let from = top.path().join("new");
            fs::write(&from, content).unwrap();
            folder.adopt(&from, &File::open(&from).unwrap(), sum, 4).unwrap();
            assert!(folder.link(sum));
        };
        add("torn");
        add("good");
        FileFolder::open(settings()).unwrap();
        assert_eq!(fs::read(folder.link_path(sum)).unwrap(), b"good");
        folder.remove_damaged(sum, "is damaged");
        assert!(!folder.link(sum));

        add("good");
        fs::remove_file(folder.path(sum)).unwrap();
        FileFolder::open(settings()).unwrap();
        assert_eq!(fs::read_dir(&top).unwrap().count(), 0);
    }
}
