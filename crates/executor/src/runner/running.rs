//! Handle of one running attempt, through which the node stops it or hands it over.

mod entries;
mod time_limit;

use std::net::Shutdown;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::{FailureReason, JobSpec, Outcome};
use tokio::sync::watch;

use self::entries::Entries;
use self::time_limit::LimitChanges;
pub(crate) use self::time_limit::NewLimit;
use super::run_error::RunError;
use crate::os::descriptors;
use crate::os::moment::Moment;

/// Error text of a cancelled attempt.
pub(crate) const CANCELLED: &str = "cancelled";

/// How the node wants an attempt to stop. The level only rises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopLevel {
    /// Keep running.
    #[default]
    Run,
    /// Stop with a grace period and report the outcome.
    Cancel,
    /// Stop at once. The outcome is not needed.
    Stop,
}

/// One running attempt.
#[derive(Debug)]
pub(crate) struct RunningAttempt {
    pub(crate) began: Moment,
    /// How long it had run when this executor took it over.
    pub(crate) ran_before: Duration,
    stop_level: watch::Sender<StopLevel>,
    is_handed_over: watch::Sender<bool>,
    /// Its program has ended. It cannot be handed over any more, because its files are being moved.
    is_storing: AtomicBool,
    /// Socket of the supervisor, while it runs the attempt's program.
    supervisor: Mutex<Option<Arc<UnixStream>>>,
    pub(crate) entries: Entries,
    pub(crate) limit: LimitChanges,
    /// In the node: the job as it was dispatched.
    pub(crate) spec: OnceLock<Arc<JobSpec>>,
    /// In the node: why no entry or new limit may be passed on. Its processes may not know those messages.
    pub(crate) closed_because: Option<&'static str>,
}

impl RunningAttempt {
    pub(crate) fn new() -> Self {
        Self { ran_before: Duration::ZERO, ..Self::adopted(Moment::now()) }
    }

    /// An attempt that an earlier executor has begun.
    pub(crate) fn adopted(began: Moment) -> Self {
        Self {
            began,
            ran_before: began.elapsed(),
            stop_level: watch::Sender::default(),
            is_handed_over: watch::Sender::default(),
            is_storing: AtomicBool::new(false),
            supervisor: Mutex::default(),
            entries: Entries::default(),
            limit: LimitChanges::default(),
            spec: OnceLock::new(),
            closed_because: None,
        }
    }

    pub(crate) fn request_handover(&self) {
        self.is_handed_over.send_replace(true);
    }

    pub(crate) fn is_handed_over(&self) -> bool {
        *self.is_handed_over.borrow()
    }

    pub(crate) fn set_storing(&self, is_storing: bool) {
        self.is_storing.store(is_storing, Ordering::Relaxed);
    }

    pub(crate) fn is_storing(&self) -> bool {
        self.is_storing.load(Ordering::Relaxed)
    }

    /// Waits until the attempt is to be handed over.
    pub(crate) async fn handover(&self) {
        let _ = self.is_handed_over.subscribe().wait_for(|is_wanted| *is_wanted).await;
    }

    /// Waits until an attempt that runs no program at that time is cancelled or to be handed over.
    pub(crate) async fn interrupted(&self) -> Result<Outcome, RunError> {
        tokio::select! {
            outcome = self.cancelled() => Ok(outcome),
            () = self.handover() => Err(RunError::HandedOver(None)),
        }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        *self.stop_level.borrow() >= StopLevel::Cancel
    }

    /// Raises the stop level to `level`. Does nothing if it is already as high.
    pub(crate) fn request_stop(&self, level: StopLevel) {
        self.stop_level.send_modify(|current| *current = level.max(*current));
        if level == StopLevel::Stop {
            self.close_control_pipe();
        }
    }

    /// Waits until the stop level is at least `level`.
    pub(crate) async fn wait_for_stop(&self, level: StopLevel) {
        // The sender lives as long as this handle, so the wait ends only when the level is reached.
        let _ = self.stop_level.subscribe().wait_for(|current| *current >= level).await;
    }

    /// Returns true if the node does not need the outcome.
    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop_level.borrow() == StopLevel::Stop
    }

    /// Waits until the attempt is cancelled, and returns the outcome of one that runs no program at that time.
    pub(crate) async fn cancelled(&self) -> Outcome {
        self.wait_for_stop(StopLevel::Cancel).await;
        Outcome::failure(FailureReason::Signal, CANCELLED.into())
    }

    /// Stores the node's end of the supervisor's socket, so that a stop reaches the supervisor without the async runtime.
    pub(crate) fn set_supervisor(&self, socket: Arc<UnixStream>) {
        *self.supervisor.lock() = Some(socket);
        if *self.stop_level.borrow() == StopLevel::Stop {
            self.close_control_pipe();
        }
    }

    pub(crate) fn has_supervisor(&self) -> bool {
        self.supervisor.lock().is_some()
    }

    /// Sends a short message, which the kernel takes whole or not at all. The lock keeps it from reaching the supervisor's next program.
    pub(crate) fn tell_supervisor(&self, message: &[u8], files: &[BorrowedFd<'_>]) -> bool {
        let supervisor = self.supervisor.lock();
        supervisor.as_ref().is_some_and(|socket| descriptors::send(socket.as_fd(), message, files).is_ok())
    }

    /// Forgets the supervisor, because it runs the next attempt.
    pub(crate) fn clear_supervisor(&self) {
        *self.supervisor.lock() = None;
    }

    /// Closes the socket for writing. The supervisor reads end of file and kills all processes of the attempt.
    fn close_control_pipe(&self) {
        if let Some(socket) = self.supervisor.lock().as_ref() {
            // An error means that the supervisor has already exited.
            let _ = socket.shutdown(Shutdown::Write);
        }
    }
}

/// Error text of an attempt that exceeded its timeout.
pub(crate) fn timeout_text(timeout_ms: u64) -> String {
    format!("ran longer than its timeout of {timeout_ms} ms")
}

/// Error text of an attempt that printed nothing for too long.
pub(crate) fn silence_error(quiet_ms: u64) -> String {
    format!("printed nothing for longer than its quiet_limit of {quiet_ms} ms")
}
