//! Ends the containers that a supervisor has left, because it was killed or the daemon did not answer.
//!
//! A record may name a program on a share that hangs, so all calls are made on threads for which nobody waits without a timeout.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Result;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::Builder;
use std::time::{Duration, Instant, SystemTime};

use super::records::{self, MAX_RECORDS};

/// Name of the folder with a folder of records for each supervisor, in the scratch folder.
pub(crate) const RECORDS_FOLDER: &str = "containers";
/// Name of the folder among those whose records are tried again in the background.
const POSTPONED: &str = "postponed";
/// Longest time for which such containers hold up a slot, or the start of the node.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two tries in the background.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// After this time, the node gives up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Ends the containers of a supervisor that runs no job any more. Blocks.
pub(crate) fn end_of_supervisor(all_records: &Path, supervisor: i32) {
    end_or_postpone(all_records, &[all_records.join(supervisor.to_string())]);
}

/// Ends the containers of an earlier run of the node, whose processes are gone. Blocks.
pub(crate) fn end_of_earlier_run(all_records: &Path) {
    let entries = fs::read_dir(all_records).into_iter().flatten().flatten();
    let folders: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| !path.ends_with(POSTPONED)).collect();
    end_or_postpone(all_records, &folders);
}

fn end_or_postpone(all_records: &Path, folders: &[PathBuf]) {
    let paths: Vec<PathBuf> = folders.iter().flat_map(|folder| records::list(folder)).collect();
    if !paths.is_empty() {
        end_on_own_thread(paths);
    }
    for folder in folders {
        for path in records::list(folder) {
            tracing::warn!("containers of a job may still run, because Docker does not answer");
            if let Err(error) = postpone(&path, &all_records.join(POSTPONED)) {
                tracing::warn!(%error, "cannot keep the record of a job's containers");
            }
        }
        // The next supervisor with this pid must not find any.
        let _ = system::folders::remove(folder);
    }
}

fn end_on_own_thread(paths: Vec<PathBuf>) {
    let (done, is_done) = mpsc::sync_channel(1);
    let deadline = Instant::now() + LEFTOVER_TIMEOUT;
    let work = move || {
        for path in paths {
            // After an error, the record remains.
            let _ = records::end(&path, true, deadline);
        }
        let _ = done.send(());
    };
    if Builder::new().name("containers".into()).spawn(work).is_ok() {
        let _ = is_done.recv_timeout(LEFTOVER_TIMEOUT);
    }
}

fn postpone(path: &Path, postponed: &Path) -> Result<()> {
    fs::create_dir_all(postponed)?;
    if records::list(postponed).len() >= MAX_RECORDS {
        return Err(std::io::Error::other(format!("{MAX_RECORDS} are waiting already")));
    }
    File::open(path)?.set_modified(SystemTime::now())?;
    fs::rename(path, postponed.join(path.file_name().unwrap_or_default()))
}

/// Tries the postponed records again and again, until it is dropped.
#[derive(Debug)]
pub(super) struct RetryThread {
    _stop: SyncSender<()>,
}

impl RetryThread {
    pub(super) fn start(all_records: &Path) -> Result<Self> {
        let postponed = all_records.join(POSTPONED);
        let (stop, stopped) = mpsc::sync_channel(0);
        Builder::new().name("containers".into()).spawn(move || {
            retry(&postponed);
            while stopped.recv_timeout(RETRY_PAUSE) == Err(RecvTimeoutError::Timeout) {
                retry(&postponed);
            }
        })?;
        Ok(Self { _stop: stop })
    }
}

fn retry(postponed: &Path) {
    let deadline = Instant::now() + LEFTOVER_TIMEOUT;
    // In a random order, so that a daemon that hangs does not always take the time of the others.
    let paths: HashSet<PathBuf> = records::list(postponed).into_iter().collect();
    for path in paths {
        if Instant::now() >= deadline {
            return;
        }
        if let Err(error) = records::end(&path, false, deadline)
            && records::age(&path) >= RETRY_TIMEOUT
        {
            tracing::warn!(%error, "gives up ending the containers of a job");
            let _ = fs::remove_file(path);
        }
    }
}
