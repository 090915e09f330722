//! Sums of local files. Those of large ones are remembered in the user's cache folder, so that a loop over one data set reads it once.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

use file_store::{CancelFlag, sum_of};
use protocol::FileSum;

use crate::terminal::meter::Meter;

/// Smaller files are read each time.
const REMEMBERED_BYTES: u64 = 8 << 20;
/// Files that are remembered. The inode chooses the place of each.
const PLACES: u64 = 4_096;
/// The time of a file that changed less long ago may stay the same at its next change.
const SETTLED_S: i64 = 2;

/// A text that differs after each change of the file.
pub(super) fn version(file: &File) -> io::Result<String> {
    let found = file.metadata()?;
    let times = (found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec());
    Ok(format!("{} {} {} {times:?}", found.dev(), found.ino(), found.len()))
}

/// Where the sum of this file is remembered. `None` if it is not.
fn place(file: &File) -> Option<PathBuf> {
    let found = file.metadata().ok()?;
    let now_s = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs()).ok()?;
    let is_worth_it =
        found.len() >= REMEMBERED_BYTES && found.nlink() > 0 && found.ctime() + SETTLED_S < now_s;
    let folder = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|folder| folder.is_absolute());
    let folder = folder.or_else(|| Some(std::env::home_dir()?.join(".cache"))).filter(|_| is_worth_it)?;
    Some(folder.join("understudy/sums").join((found.ino() % PLACES).to_string()))
}

/// Sum and size of a file. `name` is shown while it is read.
pub(crate) async fn of(file: &File, name: &str) -> io::Result<(FileSum, u64)> {
    let (before, place, bytes) = (version(file)?, place(file), file.metadata()?.len());
    let remembered = place.as_ref().and_then(|place| fs::read_to_string(place).ok());
    if let Some(sum) = remembered.and_then(|text| text.strip_prefix(&before)?.trim().parse().ok()) {
        return Ok((sum, bytes));
    }
    let (own, mut meter) = (file.try_clone()?, Meter::new(&format!("reading {name}"), bytes, 0));
    let (sum, bytes) =
        CancelFlag::run(move |cancel| sum_of(&own, |done| cancel.check().map(|()| meter.show(done)))).await?;
    if let Some(place) = place.filter(|_| version(file).is_ok_and(|after| after == before)) {
        // Without it, the file is read again next time.
        let _ = place
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&place, format!("{before} {sum}\n")));
    }
    Ok((sum, bytes))
}
