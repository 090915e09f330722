//! Handle of one running attempt, through which the node stops it.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::{FailureReason, Outcome};
use tokio::sync::watch;

/// Error text of a cancelled attempt.
pub(super) const CANCELLED: &str = "cancelled";

/// How the node wants an attempt to stop. The level only rises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopLevel {
    /// Keep running.
    #[default]
    Run,
    /// Stop with a grace period and report the outcome.
    Cancel,
    /// Stop at once. The outcome is not needed.
    Stop,
}

/// One running attempt.
#[derive(Debug, Default)]
pub(super) struct RunningAttempt {
    stop_level: watch::Sender<StopLevel>,
    supervisor_socket: Mutex<Option<Arc<UnixStream>>>,
}

impl RunningAttempt {
    /// Raises the stop level to `level`. Does nothing if it is already as high.
    pub(super) fn request_stop(&self, level: StopLevel) {
        self.stop_level.send_modify(|current| *current = level.max(*current));
        if level == StopLevel::Stop {
            self.close_control_pipe();
        }
    }

    /// Waits until the stop level is at least `level`.
    pub(super) async fn wait_for_stop(&self, level: StopLevel) {
        // The sender lives as long as this handle, so the wait ends only when the level is reached.
        let _ = self.stop_level.subscribe().wait_for(|current| *current >= level).await;
    }

    /// Returns true if the node does not need the outcome.
    pub(super) fn is_stopped(&self) -> bool {
        *self.stop_level.borrow() == StopLevel::Stop
    }

    /// Waits until the attempt is cancelled, and returns the outcome of one that runs no program at that time.
    pub(super) async fn cancelled(&self) -> Outcome {
        self.wait_for_stop(StopLevel::Cancel).await;
        Outcome::failure(FailureReason::Signal, CANCELLED.into())
    }

    /// Stores the node's end of the supervisor's socket, so that a stop reaches the supervisor without the async runtime.
    pub(super) fn set_socket(&self, socket: Arc<UnixStream>) {
        *self.supervisor_socket.lock() = Some(socket);
        if *self.stop_level.borrow() == StopLevel::Stop {
            self.close_control_pipe();
        }
    }

    /// Forgets the supervisor's socket, because the supervisor runs the next attempt.
    pub(super) fn clear_socket(&self) {
        *self.supervisor_socket.lock() = None;
    }

    /// Closes the socket for writing. The supervisor reads end of file and kills all processes of the attempt.
    fn close_control_pipe(&self) {
        if let Some(socket) = self.supervisor_socket.lock().as_ref() {
            // An error means that the supervisor has already exited.
            let _ = socket.shutdown(Shutdown::Write);
        }
    }
}
