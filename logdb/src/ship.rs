//! Sends a container's own lines to the log store on a separate thread, so that recording never waits for the store.
//!
//! ```text
//!   Log (ring buffer) ──▶ Shipper ── PUSH ═══ tcp ═══▶ PULL of the store
//!                           └─ each new connection starts with the oldest line in memory; the store drops duplicates
//! ```
//! PUSH sockets get no confirmations, and a lost connection also loses the messages in ZeroMQ's queues. So the shipper does not
//! track delivery: after each reconnect it sends all lines in memory again.
//!
//! The form of the lines depends on who receives them ([`receiver`]).

mod receiver;

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use system::StepError;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use zmq::{DONTWAIT, Socket, SocketEvent};

use crate::line::{LAB_EVENT, Line};
use crate::log::Log;
use crate::rate_limiter::RateLimiter;
use crate::store::input::IncomingRecord;
use crate::{block, limits};
pub use receiver::OtherLogger;
use receiver::{LineForm, ReceiverProbe};

/// How often an idle shipper checks its connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The same while it has one and nothing else to wait for.
const CONNECTED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause while the store accepts no lines.
const PAUSE: Duration = Duration::from_millis(50);
/// How long lines are collected before they are sent together.
const GATHER: Duration = Duration::from_millis(30);
/// The event of the line with which a container says that `/stop` has stopped it.
const STOPPED_EVENT: &str = "stopped";
/// How long a container that is told to stop goes on sending, until that line is sent.
const STOP_PATIENCE: Duration = Duration::from_secs(1);
/// How long the first lines wait until the container has its number.
const NUMBER_PATIENCE: Duration = Duration::from_secs(5);
/// How long ZeroMQ may send remaining messages after the socket is closed.
const LINGER_MS: i32 = 200;
/// Shortest and longest pause between attempts to connect.
const RECONNECT_MS: (i32, i32) = (100, 1_000);
/// Idle time after which a heartbeat is sent.
const HEARTBEAT_MS: i32 = 1_000;
/// Time without an answer after which the connection is closed.
const SILENCE_MS: i32 = 3_000;
/// Address of the socket's connection events.
const MONITOR: &str = "inproc://connection";

/// Handle of the running shipper. Dropping the handle ends the shipper without waiting for lines in transit.
#[derive(Debug)]
pub struct Shipper {
    deadline: Arc<watch::Sender<Option<Instant>>>,
    thread: Option<JoinHandle<()>>,
}

impl Shipper {
    /// Starts to send `log` to `endpoint` (`tcp://HOST:PORT`). The host name is resolved at each attempt to connect. While
    /// `stopped` is true, the socket is closed; the line that says so is the last one before.
    ///
    /// # Errors
    /// [`StepError`] when the endpoint is invalid or no thread can be started.
    pub fn start(
        log: &Log,
        endpoint: &str,
        other_logger: OtherLogger,
        stopped: watch::Receiver<bool>,
    ) -> Result<Self, StepError> {
        let failed = |why: String| StepError::new(format!("shipping the log to {endpoint}"), why);
        let connection = ShipConnection::open(endpoint).map_err(|error| failed(error.to_string()))?;
        let (deadline, deadline_receiver) = watch::channel(None);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let mut worker = ShipWorker {
            runtime: runtime.map_err(|error| failed(error.to_string()))?,
            log: log.clone(),
            endpoint: endpoint.to_string(),
            other_logger,
            connection: Some(connection),
            sent: 0,
            stop: StopProgress::Running,
            stopped,
            deadline_receiver,
            started: Instant::now(),
            limiter: RateLimiter::new(limits::SHIP_LINES_A_SECOND, limits::RING_LINES as u64),
        };
        let thread = std::thread::Builder::new().name("log-sender".to_string()).spawn(move || worker.serve());
        let thread = thread.map_err(|error: io::Error| failed(error.to_string()))?;
        Ok(Self { deadline: Arc::new(deadline), thread: Some(thread) })
    }

    /// Ends the shipper. Lines recorded so far may still be sent within `patience`.
    pub fn end(mut self, patience: Duration) {
        self.deadline.send_replace(Some(Instant::now() + patience));
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, the panic is already reported.
            let _ = thread.join();
        }
    }
}

impl Drop for Shipper {
    fn drop(&mut self) {
        if self.thread.is_some() {
            self.deadline.send_replace(Some(Instant::now()));
        }
    }
}

struct ShipWorker {
    runtime: Runtime,
    log: Log,
    endpoint: String,
    other_logger: OtherLogger,
    connection: Option<ShipConnection>,
    /// Number of the last line that was sent.
    sent: u64,
    stop: StopProgress,
    stopped: watch::Receiver<bool>,
    deadline_receiver: watch::Receiver<Option<Instant>>,
    started: Instant,
    limiter: RateLimiter,
}

/// How far a container is with `/stop`.
#[derive(Clone, Copy)]
enum StopProgress {
    Running,
    /// It was told to stop at this time, and has not said yet that it has.
    Stopping(Instant),
    Stopped,
}

/// Result of one step.
#[derive(PartialEq, Eq)]
enum ShipResult {
    /// All recorded lines are handed to ZeroMQ.
    Idle,
    /// Nothing can be sent now.
    Stuck,
    /// More lines are waiting.
    Busy,
}

impl ShipWorker {
    fn serve(&mut self) {
        loop {
            let is_stopped = self.has_stopped();
            let result = if is_stopped {
                self.connection = None;
                ShipResult::Idle
            } else {
                self.send_batch()
            };
            let deadline = *self.deadline_receiver.borrow_and_update();
            if deadline.is_some_and(|deadline| {
                is_stopped || result == ShipResult::Idle || Instant::now() >= deadline
            }) {
                return;
            }
            match result {
                ShipResult::Busy => {}
                ShipResult::Stuck => std::thread::sleep(PAUSE),
                ShipResult::Idle => self.wait(is_stopped),
            }
        }
    }

    /// Returns true if the container is stopped and has sent its last line.
    fn has_stopped(&mut self) -> bool {
        self.stop = match (*self.stopped.borrow_and_update(), self.stop) {
            (false, _) => StopProgress::Running,
            (true, StopProgress::Running) => StopProgress::Stopping(Instant::now()),
            (true, StopProgress::Stopping(since)) if since.elapsed() >= STOP_PATIENCE => {
                StopProgress::Stopped
            }
            (true, stop) => stop,
        };
        matches!(self.stop, StopProgress::Stopped)
    }

    /// Sends up to `SHIP_BATCH` new lines without blocking.
    fn send_batch(&mut self) -> ShipResult {
        let number = self.log.number();
        if number.is_none()
            && self.started.elapsed() < NUMBER_PATIENCE
            && self.deadline_receiver.borrow().is_none()
        {
            return ShipResult::Stuck;
        }
        if self.connection.is_none() {
            // The endpoint was valid at the start, so an error here, such as a lack of file descriptors, may be temporary.
            self.connection = ShipConnection::open(&self.endpoint).ok();
        }
        let Some(connection) = &mut self.connection else { return ShipResult::Stuck };
        if let Some(is_connected) = connection.last_change() {
            connection.form = None;
            connection.probe = is_connected.then(|| ReceiverProbe::start(&self.endpoint, self.other_logger));
        }
        if let Some(form) = connection.probe.as_mut().and_then(ReceiverProbe::form) {
            (connection.form, connection.probe) = (Some(form), None);
            // The lab's logger would write repeated lines twice.
            if form != LineForm::LabText {
                self.sent = 0;
            }
        }
        let Some(form) = connection.form else {
            return if self.log.last() > self.sent { ShipResult::Stuck } else { ShipResult::Idle };
        };
        let allowed = if form == LineForm::Json { self.limiter.left() } else { u64::MAX };
        let most = usize::try_from(allowed).unwrap_or(usize::MAX).min(limits::SHIP_BATCH);
        if most == 0 {
            return ShipResult::Stuck;
        }
        let lines = self.log.lines_after(self.sent, most);
        let count = connection.send(form, self.log.source(), number, &lines);
        let sent = &lines[..count];
        self.limiter.try_take(count as u64);
        self.sent = sent.last().map_or(self.sent, |line| line.seq);
        if sent.last().is_some_and(|line| line.kind.event == STOPPED_EVENT) && *self.stopped.borrow() {
            self.stop = StopProgress::Stopped;
        }
        match count {
            _ if count < lines.len() => ShipResult::Stuck,
            _ if count == most => ShipResult::Busy,
            _ => ShipResult::Idle,
        }
    }

    fn wait(&mut self, is_stopped: bool) {
        let seen = self.sent;
        let is_connected = self.connection.as_ref().is_some_and(|connection| connection.form.is_some());
        let check_after = if is_connected && matches!(self.stop, StopProgress::Running) {
            CONNECTED_CHECK_INTERVAL
        } else {
            CHECK_INTERVAL
        };
        // Recording then need not wake this thread for each line.
        std::thread::sleep(GATHER);
        let Self { runtime, log, stopped, deadline_receiver, .. } = self;
        // Waits for the first of these events. If a sender is gone, only the others count.
        runtime.block_on(async {
            tokio::select! {
                () = log.newer(seen), if !is_stopped => {}
                Ok(()) = stopped.changed() => {}
                Ok(()) = deadline_receiver.changed() => {}
                () = tokio::time::sleep(check_after) => {}
            }
        });
    }
}

/// A PUSH socket with its connection events.
struct ShipConnection {
    socket: Socket,
    monitor: Socket,
    /// `None` until the receiver of the current connection is known.
    form: Option<LineForm>,
    probe: Option<ReceiverProbe>,
    /// Last, so that it is dropped after the sockets.
    _context: broker::DialingContext,
}

impl ShipConnection {
    fn open(endpoint: &str) -> zmq::Result<Self> {
        let linger = Duration::from_millis(LINGER_MS.unsigned_abs().into());
        let context = broker::DialingContext::new(2 * linger);
        let socket = context.socket(zmq::PUSH)?;
        socket.set_linger(LINGER_MS)?;
        socket.set_ipv6(endpoint.contains('['))?;
        socket.set_sndhwm(limits::FRAMES)?;
        // Without a connection ZeroMQ accepts no messages, so lines stay in the ring buffer.
        socket.set_immediate(true)?;
        socket.set_reconnect_ivl(RECONNECT_MS.0)?;
        socket.set_reconnect_ivl_max(RECONNECT_MS.1)?;
        socket.set_heartbeat_ivl(HEARTBEAT_MS)?;
        socket.set_heartbeat_timeout(SILENCE_MS)?;
        socket.set_heartbeat_ttl(SILENCE_MS)?;
        let events = SocketEvent::HANDSHAKE_SUCCEEDED.to_raw() | SocketEvent::DISCONNECTED.to_raw();
        socket.monitor(MONITOR, i32::from(events))?;
        let monitor = context.socket(zmq::PAIR)?;
        monitor.set_linger(0)?;
        monitor.connect(MONITOR)?;
        socket.connect(endpoint)?;
        Ok(Self { socket, monitor, form: None, probe: None, _context: context })
    }

    /// Returns whether there is a connection, if that has changed since the last call.
    fn last_change(&self) -> Option<bool> {
        // Each event is a message of two frames, and begins with its kind.
        let event = std::iter::from_fn(|| self.monitor.recv_multipart(DONTWAIT).ok()).last()?;
        Some(event.first()?.starts_with(&SocketEvent::HANDSHAKE_SUCCEEDED.to_raw().to_ne_bytes()))
    }

    /// Sends lines without blocking. Returns how many of them ZeroMQ has taken.
    fn send(&self, form: LineForm, source: &Arc<str>, number: Option<u32>, lines: &[Line]) -> usize {
        let mut sent = 0;
        while let Some(line) = lines.get(sent) {
            let (frame, count) = match form {
                LineForm::Blocks => block::encode(source, number, &lines[sent..], limits::FRAME_BYTES),
                LineForm::Json => (IncomingRecord { record: line.record(source), number }.frame().into(), 1),
                LineForm::LabText if line.kind.event == LAB_EVENT => (line.message().into(), 1),
                LineForm::LabText => (Vec::new(), 1),
            };
            if !frame.is_empty() && self.socket.send(frame, DONTWAIT).is_err() {
                break;
            }
            sent += count;
        }
        sent
    }
}

#[cfg(test)]
#[path = "ship_tests.rs"]
mod tests;
