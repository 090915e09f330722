//! The stored files of the backups in one folder. They lie once in a folder beside the backups, so each backup copies only new ones.
//! `NAME.list` there has the sums that the backup `NAME` needs. It saves reading the backup, and still holds after that has been
//! compressed or encrypted.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use client_cli::client::Client;
use client_cli::exit::Failure;
use client_cli::results::download::{DownloadError, download};
use protocol::FileSum;
use storage::BackupError;

use super::{FILES_FOLDER, generated_suffix, unwritten};

const LIST_SUFFIX: &str = ".list";

/// Waits for other backups into this folder, whose new files would count as unused. `None` if its file system has no locks.
pub(super) async fn lock(folder: &Path) -> Option<File> {
    let folder = File::open(folder).ok()?;
    tokio::task::spawn_blocking(move || folder.lock().ok().map(|()| folder)).await.ok()?
}

/// Copies the files of a backup that are not there yet. Returns the number of those that no node has.
pub(super) async fn add(
    client: &Client,
    backup: &Path,
    files: &BTreeMap<FileSum, u64>,
) -> Result<u64, Failure> {
    if files.is_empty() {
        return Ok(0);
    }
    let folder = backup.with_file_name(FILES_FOLDER);
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(unwritten(&folder))?;
    let mut missing = 0;
    for (sum, bytes) in files {
        let path = folder.join(sum.digits());
        if path.metadata().is_ok_and(|file| file.len() == *bytes) {
            continue;
        }
        let draft = path.with_extension("part");
        match download(client, (*sum, *bytes), None, &draft, &sum.digits()[..12]).await {
            Ok(file) => {
                file.sync_data().and_then(|()| fs::rename(&draft, &path)).map_err(unwritten(&path))?
            }
            Err(DownloadError::Missing(_)) => missing += 1,
            Err(DownloadError::Other(failure)) => return Err(failure),
        }
    }
    let list = list_path(&folder, backup.file_name().unwrap_or_default());
    write_list(&list, files.keys())
        .and_then(|()| File::open(&folder)?.sync_all())
        .map_err(unwritten(&list))?;
    Ok(missing)
}

fn list_path(folder: &Path, backup: &OsStr) -> PathBuf {
    folder.join(OsString::from_iter([backup, OsStr::new(LIST_SUFFIX)]))
}

fn write_list<'a>(list: &Path, sums: impl Iterator<Item = &'a FileSum>) -> io::Result<()> {
    let mut file = File::create(list)?;
    file.write_all(sums.map(|sum| sum.digits() + "\n").collect::<String>().as_bytes())?;
    file.sync_data()
}

fn names_in(folder: &Path) -> io::Result<Vec<OsString>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name())).collect(),
    }
}

/// Deletes the interrupted downloads that [`add`] has not continued. One that cannot be deleted does not fail the backup.
pub(super) fn delete_drafts(backups: &Path) {
    let folder = backups.join(FILES_FOLDER);
    for name in names_in(&folder).unwrap_or_default() {
        if name
            .to_str()
            .and_then(|name| name.strip_suffix(".part"))
            .is_some_and(|sum| sum.parse::<FileSum>().is_ok())
        {
            let _ = fs::remove_file(folder.join(name));
        }
    }
}

/// Writes the lists of backups that were renamed or copied, whatever their names. Returns false if some file may be such a backup but
/// cannot be read.
fn update_lists(backups: &Path, names: &[OsString]) -> io::Result<bool> {
    let mut knows_all = true;
    for name in names {
        let (backup, list) = (backups.join(name), list_path(&backups.join(FILES_FOLDER), name));
        // A name that a user has chosen may stand for another backup than last time.
        if !backup.is_file() || (name.to_str().and_then(generated_suffix).is_some() && list.exists()) {
            continue;
        }
        match File::open(backup).map_err(BackupError::from).and_then(storage::files_named_by) {
            Ok(sums) => write_list(&list, sums.iter())?,
            Err(BackupError::Empty | BackupError::NoBackup) => {}
            Err(_) => knows_all = false,
        }
    }
    Ok(knows_all)
}

/// Deletes the files that no backup in the folder needs. `deleted` names the backups that `--keep` has just deleted.
pub(super) fn delete_unused(backups: &Path, deleted: &[String]) -> io::Result<()> {
    let folder = backups.join(FILES_FOLDER);
    if !folder.try_exists()? {
        return Ok(());
    }
    let present = names_in(backups)?;
    let knows_all = update_lists(backups, &present)?;
    let (names, mut needed) = (names_in(&folder)?, BTreeSet::new());
    for list in &names {
        let Some(backup) = list.as_bytes().strip_suffix(LIST_SUFFIX.as_bytes()) else { continue };
        // `NAME.gz` and `NAME.gpg` count as `NAME`.
        let is_present =
            present.iter().any(|name| matches!(name.as_bytes().strip_prefix(backup), Some([] | [b'.', ..])));
        let may_be_renamed = !knows_all && !deleted.iter().any(|name| name.as_bytes() == backup);
        if is_present || may_be_renamed {
            needed.extend(fs::read_to_string(folder.join(list))?.lines().map(String::from));
        } else {
            fs::remove_file(folder.join(list))?;
        }
    }
    let is_unused =
        |name: &&str| name.trim_end_matches(".part").parse::<FileSum>().is_ok() && !needed.contains(*name);
    names
        .iter()
        .filter_map(|name| name.to_str())
        .filter(is_unused)
        .try_for_each(|name| fs::remove_file(folder.join(name)))
}
