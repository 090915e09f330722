//! Reads results from a job's `workdir`, which may lie on a share. If that hangs, the attempt waits for it, because its results may have
//! cost hours. A cancel or its time limit ends the wait.

use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use file_store::{CancelFlag, PacedWriter, Tree};
use protocol::{FailureReason, Outcome};
use tokio::time::{Instant, sleep, sleep_until};

use crate::attempt::builtin::timeout_text;
use crate::attempt::running::{RunningAttempt, StopLevel};
use crate::inputs::input_files::has_room;
use crate::shares::WatchedPaths;
use crate::shares::threads::{on_own_thread, with_own_descriptors};

/// Pause between two checks whether the folder answers again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Most bytes that are copied between two checks for a cancel.
const PIECE_BYTES: usize = 1 << 20;

/// The `workdir` with the results of an attempt.
pub(crate) struct WatchedWorkdir {
    /// Empty if no results are read from a `workdir`.
    pub(crate) paths: WatchedPaths,
    pub(crate) limit: Option<TimeLimit>,
}

/// The `timeout` of an attempt.
pub(crate) struct TimeLimit {
    pub(crate) timeout_ms: u64,
    pub(crate) ends_at: Instant,
}

impl WatchedWorkdir {
    /// Waits until the folder answers, or the attempt is given up or handed over. Until then it does not count as storing, which would
    /// hold up a restart of the node.
    pub(crate) async fn wait_for_answer(&self, running: &RunningAttempt) {
        let answered = async {
            while self.paths.look(|| ()).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            () = answered => {}
            _ = self.given_up(running) => {}
            () = running.handover() => {}
            () = running.wait_for_stop(StopLevel::Stop) => {}
        }
    }

    /// Completes when the folder hangs and the attempt is cancelled or out of time. Returns its failure.
    pub(crate) async fn given_up(&self, running: &RunningAttempt) -> Outcome {
        let out_of_time = async {
            let Some(limit) = &self.limit else { return std::future::pending().await };
            sleep_until(limit.ends_at).await;
            Outcome::failure(FailureReason::Timeout, timeout_text(limit.timeout_ms))
        };
        let failure = tokio::select! {
            failure = running.cancelled() => failure,
            failure = out_of_time => failure,
        };
        let folder = self.paths.hung().await;
        let cause = failure.error.as_deref().unwrap_or_default();
        let error = format!("{cause}; its output files are lost, because {folder} does not answer");
        Outcome { error: Some(error), ..failure }
    }
}

/// Runs `work`, which reads a job's results, on a thread of its own. Dropping the future sets the flag. `is_own` is false for a
/// `workdir`; then `work` must keep the rules of [`with_own_descriptors`].
pub(super) async fn read_apart<T: Send + 'static>(
    is_own: bool,
    work: impl FnOnce(&CancelFlag) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let cancel = CancelFlag::default();
    let _guard = cancel.set_on_drop();
    on_own_thread(move || if is_own { work(&cancel) } else { with_own_descriptors(|| work(&cancel)) }).await?
}

/// Copies a result from another file system to `to`, so that the file store never reads from a share. Returns false if the file is on
/// the node's own file system, or there is no room for it.
pub(super) fn copy_here(folder: &Tree, path: &Path, to: &Path, cancel: &CancelFlag) -> io::Result<bool> {
    let mut file = folder.open(path)?;
    let before = file.metadata()?;
    let above = to.parent().unwrap_or(to);
    if above.metadata()?.dev() == before.dev() || !has_room(above, before.len()) {
        return Ok(false);
    }
    let mut copy = PacedWriter::new(File::create(to)?, 0);
    let mut piece = vec![0; PIECE_BYTES];
    while let count @ 1.. = file.read(&mut piece)? {
        cancel.check()?;
        copy.write_all(&piece[..count])?;
    }
    copy.flush()?;
    let version = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
    if version(&file.metadata()?) != version(&before) {
        return Err(io::Error::other("it has changed while it was copied"));
    }
    Ok(true)
}
