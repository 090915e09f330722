//! The stored files of the backups in one folder. They lie once in a folder beside the backups, so each backup copies only new ones.
//! `NAME.list` there has the sums that the backup `NAME` needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use protocol::FileSum;

use super::{FILES_FOLDER, unwritten};
use crate::client::Client;
use crate::commands::files::download::{DownloadError, download};
use crate::exit::Failure;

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
        match download(client, (*sum, *bytes), &draft, &sum.digits()[..12]).await {
            Ok(file) => {
                file.sync_data().and_then(|()| fs::rename(&draft, &path)).map_err(unwritten(&path))?
            }
            Err(DownloadError::Missing(_)) => missing += 1,
            Err(DownloadError::Other(failure)) => return Err(failure),
        }
    }
    let list = folder.join(format!("{}{LIST_SUFFIX}", backup.file_name().unwrap_or_default().display()));
    let write = || {
        let mut file = File::create(&list)?;
        file.write_all(files.keys().map(|sum| sum.digits() + "\n").collect::<String>().as_bytes())?;
        file.sync_data()?;
        File::open(&folder)?.sync_all()
    };
    write().map_err(unwritten(&list))?;
    Ok(missing)
}

/// Deletes the files that no backup in the folder needs.
pub(super) fn delete_unused(backups: &Path) -> io::Result<()> {
    let folder = backups.join(FILES_FOLDER);
    let names: Vec<String> = match fs::read_dir(&folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<_>>()?,
    };
    let mut needed = BTreeSet::new();
    for (list, backup) in
        names.iter().filter_map(|name| Some((folder.join(name), name.strip_suffix(LIST_SUFFIX)?)))
    {
        match backups.join(backup).try_exists()? {
            true => needed.extend(fs::read_to_string(list)?.lines().map(String::from)),
            false => fs::remove_file(list)?,
        }
    }
    let is_unused =
        |name: &&String| name.trim_end_matches(".part").parse::<FileSum>().is_ok() && !needed.contains(*name);
    names.iter().filter(is_unused).try_for_each(|name| fs::remove_file(folder.join(name)))
}
