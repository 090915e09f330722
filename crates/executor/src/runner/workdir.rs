//! Reads results from a job's `workdir`, which may lie on a share. If that hangs, the attempt waits for it, because its results may have
//! cost hours. After a cancel or its time limit, it waits only as long as the reading makes progress.

use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use file_store::{CancelFlag, PacedWriter, Tree};
use protocol::{FailureReason, Outcome};

use crate::os::moment::Moment;
use crate::os::shortage::has_room;
use crate::output::reads::{Reader, Reads};
use crate::runner::running::{RunningAttempt, StopLevel, timeout_text};
use crate::runner::shares::WatchedPaths;
use crate::runner::shares::threads::{on_own_thread, with_own_descriptors};

/// How long the reading may make no progress after a cancel or the time limit.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same after a cancel, if the folder is known to hang.
const HUNG_STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Most bytes that are copied between two checks for a cancel.
const PIECE_BYTES: usize = 1 << 20;

/// The `workdir` with the results of an attempt.
pub(crate) struct WatchedWorkdir {
    /// Empty if no results are read from a `workdir`.
    paths: WatchedPaths,
    limit: FirstLimit,
    pub(super) reads: Reads,
    /// Set once the attempt is given up, so that its next step does not wait again.
    failure: OnceLock<Outcome>,
}

/// The `timeout` of a program, unless an update changes it.
pub(crate) struct FirstLimit {
    pub(crate) began: Moment,
    pub(crate) timeout_ms: Option<u64>,
}

impl WatchedWorkdir {
    pub(crate) fn new(paths: WatchedPaths, limit: FirstLimit) -> Self {
        Self { paths, limit, reads: Reads::default(), failure: OnceLock::new() }
    }

    /// Waits until the folder answers, or the attempt is given up or handed over. Until then it does not count as storing, which would
    /// hold up a restart of the node.
    pub(crate) async fn wait_for_answer(&self, running: &RunningAttempt) {
        let _reader = self.reads.begin();
        tokio::select! {
            () = self.paths.answered() => {}
            _ = self.given_up(running) => {}
            () = running.handover() => {}
            () = running.wait_for_stop(StopLevel::Stop) => {}
        }
    }

    /// Returns the failure once the attempt is cancelled or out of time, and its results cannot be read.
    pub(crate) async fn given_up(&self, running: &RunningAttempt) -> Outcome {
        if let Some(failure) = self.failure.get() {
            return failure.clone();
        }
        let is_hung = || self.paths.hung_now().is_some();
        let out_of_time = async {
            let timeout_ms = running.limit.struck(self.limit.began, self.limit.timeout_ms).await;
            self.reads.stalled(is_hung, STALL_TIMEOUT, STALL_TIMEOUT).await;
            Outcome::failure(FailureReason::Timeout, timeout_text(timeout_ms))
        };
        let cancelled = async {
            let failure = running.cancelled().await;
            self.reads.stalled(is_hung, STALL_TIMEOUT, HUNG_STALL_TIMEOUT).await;
            failure
        };
        let failure = tokio::select! {
            failure = cancelled => failure,
            failure = out_of_time => failure,
        };
        let folder = self.paths.hung_now().unwrap_or_else(|| "its folder".to_owned());
        let cause = failure.error.as_deref().unwrap_or_default();
        let error = format!("{cause}; its output files are lost, because {folder} does not answer");
        self.failure.get_or_init(|| Outcome { error: Some(error), ..failure }).clone()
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
pub(super) fn copy_here(
    folder: &Tree,
    path: &Path,
    to: &Path,
    cancel: &CancelFlag,
    reader: &Reader,
) -> io::Result<bool> {
    let mut file = folder.open(path)?;
    let before = file.metadata()?;
    let above = to.parent().unwrap_or(to);
    if above.metadata()?.dev() == before.dev() || !has_room(above, before.len()) {
        return Ok(false);
    }
    let mut copy = reader.counting(PacedWriter::new(File::create(to)?, 0));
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
