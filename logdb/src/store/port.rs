//! The log store's port: a guard accepts connections and forwards them to a ZeroMQ PULL socket on a separate thread. While the
//! writer is busy, further lines stay with the senders.
//!
//! Lines arrive in blocks, as JSON records of containers before 0.3.0, or as text lines of other programs.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use broker::{Guard, GuardError, PortRules, PrivateSocket, SocketType, StatsReader};
use system::StepError;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use zmq::{Context, DONTWAIT, PollEvents, Socket};

use crate::limits;
use crate::store::input::StoreInput;

/// The property in the handshake by which senders know that the port takes blocks.
pub(crate) const BLOCKS_PROPERTY: &str = "X-Understudy-Log-Blocks";
/// How often an idle port checks whether it must close.
const POLL_MS: i64 = 50;
/// File name of the private socket between guard and PULL socket.
const SOCKET: &str = "lines.sock";

/// Location of the private socket.
#[derive(Debug)]
pub(crate) struct PrivateEndpoint {
    upstream: PrivateSocket,
    /// The temporary folder, deleted when the store ends.
    _temporary: Option<TempDir>,
}

impl PrivateEndpoint {
    /// Uses a folder beside the database, or a temporary one if that file system does not support sockets.
    pub(crate) fn beside(database: &Path) -> Result<Self, GuardError> {
        let mut folder = database.as_os_str().to_owned();
        folder.push(".port");
        let first = match PrivateSocket::in_folder(Path::new(&folder), SOCKET) {
            Ok(upstream) => return Ok(Self { upstream, _temporary: None }),
            Err(error) => error,
        };
        let Ok(temporary) = tempfile::Builder::new().prefix("understudy-logdb-").tempdir() else {
            return Err(first);
        };
        let upstream = PrivateSocket::in_folder(temporary.path(), SOCKET).map_err(|_| first)?;
        Ok(Self { upstream, _temporary: Some(temporary) })
    }
}

/// The open port. Dropping it closes it.
#[derive(Debug)]
pub(crate) struct PullPort {
    address: String,
    guard: Option<Guard>,
    closing: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl PullPort {
    /// Binds `endpoint` (`tcp://HOST:PORT`) and sends received lines to `lines`. `dropped` counts unreadable messages. Must be
    /// called inside a tokio runtime, which runs the guard.
    pub(crate) fn bind(
        endpoint: &str,
        private: &PrivateEndpoint,
        lines: mpsc::Sender<Vec<StoreInput>>,
        dropped: Arc<AtomicU64>,
    ) -> Result<Self, StepError> {
        let failed = |why: String| StepError::new(format!("binding the log store's port {endpoint}"), why);
        let context = Context::new();
        let upstream = &private.upstream;
        let socket = open(&context, &upstream.endpoint()).map_err(|error| failed(error.to_string()))?;
        // Refused connections are only counted, not logged.
        let guard =
            Guard::open_with_property(&Handle::current(), endpoint, upstream, rules(), BLOCKS_PROPERTY);
        let guard = guard.map_err(|error| match error {
            GuardError::Bind { cause, .. } => failed(cause.to_string()),
            other => failed(other.to_string()),
        })?;
        let address = format!("tcp://{}", guard.address());
        let closing = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&closing);
        let port = PullThread { socket, lines, dropped, closing: ended };
        let thread = std::thread::Builder::new().name("log-receiver".to_string()).spawn(move || {
            port.serve();
            // Blocks until all sockets of the context are closed.
            drop(context);
        });
        let thread = thread.map_err(|error: io::Error| failed(error.to_string()))?;
        Ok(Self { address, guard: Some(guard), closing, thread: Some(thread) })
    }

    /// Returns the bound address with the actual port number.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns a reader for the numbers of accepted and refused connections.
    pub(crate) fn meter(&self) -> Option<StatsReader> {
        self.guard.as_ref().map(Guard::stats_reader)
    }
}

impl Drop for PullPort {
    fn drop(&mut self) {
        // Closes the public address first, so that no new connections arrive.
        drop(self.guard.take());
        self.closing.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, the panic is already reported.
            let _ = thread.join();
        }
    }
}

pub(crate) fn rules() -> PortRules {
    PortRules {
        socket_types: &[SocketType::Push],
        frame_bytes: limits::FRAME_BYTES,
        message_bytes: limits::PULL_MESSAGE_BYTES,
        message_frames: limits::PULL_MESSAGE_FRAMES,
        connections: limits::PULL_CONNECTIONS,
        connections_per_address: limits::PULL_CONNECTIONS_AN_ADDRESS,
        // Not limited here, because a PULL socket does not reveal the sender of a message. libzmq stops reading from a sender
        // when its queue is full.
        unread_bytes: usize::MAX,
        handshake_timeout: Duration::from_millis(limits::PULL_HANDSHAKE_MS),
        message_timeout: Duration::from_millis(limits::PULL_MESSAGE_MS),
        subscriptions: 0,
    }
}

fn open(context: &Context, endpoint: &str) -> zmq::Result<Socket> {
    let socket = context.socket(zmq::PULL)?;
    socket.set_linger(0)?;
    socket.set_rcvhwm(limits::FRAMES)?;
    socket.set_maxmsgsize(i64::try_from(limits::FRAME_BYTES).unwrap_or(i64::MAX))?;
    // No heartbeats: ZMTP 3.0 does not support them, and its libraries would close the connection. The guard detects lost hosts.
    socket.bind(endpoint)?;
    Ok(socket)
}

struct PullThread {
    socket: Socket,
    lines: mpsc::Sender<Vec<StoreInput>>,
    dropped: Arc<AtomicU64>,
    closing: Arc<AtomicBool>,
}

impl PullThread {
    fn serve(&self) {
        while !self.closing.load(Ordering::Relaxed) {
            // An interrupted poll counts as a timeout.
            if self.socket.poll(PollEvents::POLLIN, POLL_MS).unwrap_or(0) == 0 {
                continue;
            }
            let batch = self.batch();
            // Blocks while the writer is busy. An error means that the store has ended.
            if !batch.is_empty() && self.lines.blocking_send(batch).is_err() {
                return;
            }
        }
    }

    /// Receives the lines that are waiting, as many as fit into one batch.
    fn batch(&self) -> Vec<StoreInput> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < limits::PULL_BATCH && bytes < limits::PULL_BATCH_BYTES {
            let Ok(frames) = self.socket.recv_multipart(DONTWAIT) else { break };
            // Lines have exactly one frame.
            if let [frame] = &frames[..]
                && let Some(input) = StoreInput::read(frame)
            {
                bytes += input.weight_bytes();
                batch.push(input);
            } else {
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_without_heartbeats_are_asked_for_none() {
        let socket = open(&Context::new(), "inproc://lines").unwrap();
        assert_eq!(socket.get_heartbeat_ivl(), Ok(0));
    }
}
