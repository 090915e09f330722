//! Messages from the node to its supervisor, and signals to the supervisor process.

use std::cell::Cell;
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use serde::Serialize;

use crate::os::descriptors;
use crate::plan::{StartPlan, control};

/// Message from the node.
pub(super) enum NodeMessage {
    /// Start this program.
    Start(Box<ProgramStart>),
    /// Send TERM to the program that was started as this one, counted from 1.
    Term(u32),
}

/// Program to start.
pub(super) struct ProgramStart {
    pub(super) plan: StartPlan,
    /// Standard output and standard error.
    pub(super) outputs: [OwnedFd; 2],
    /// Length of the request.
    pub(super) bytes: usize,
}

/// What woke the supervisor up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wakeup {
    /// A message may have arrived.
    pub(super) has_message: bool,
    /// A signal asks the supervisor to stop.
    pub(super) must_stop: bool,
}

/// Connection to the node over standard input, and the signals of this process.
pub(super) struct NodeConnection {
    socket: UnixStream,
    signals: SignalFd,
    /// A signal has asked the supervisor to stop.
    was_signalled: Cell<bool>,
}

impl NodeConnection {
    /// Blocks the signals that [`NodeConnection::wait`] reports. Child processes must unblock them.
    pub(super) fn open() -> Result<Self> {
        let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
        let mut mask = SigSet::empty();
        for signal in [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
            mask.add(signal);
        }
        mask.thread_block()?;
        let signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        Ok(Self { socket, signals, was_signalled: Cell::new(false) })
    }

    /// Waits for a message, a signal, something to read on `other`, or the end of `timeout`.
    pub(super) fn wait(&self, other: Option<BorrowedFd<'_>>, timeout: PollTimeout) -> Result<Wakeup> {
        let mut polled = [
            PollFd::new(self.socket.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(other.unwrap_or(self.socket.as_fd()), PollFlags::POLLIN),
        ];
        match poll(&mut polled, timeout) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        let has_message = polled[0].any().unwrap_or(true);
        let must_stop = polled[1].any().unwrap_or(true) && self.read_signals()?;
        Ok(Wakeup { has_message, must_stop })
    }

    /// Becomes readable when a message arrives.
    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Waits for a signal for some milliseconds.
    pub(super) fn wait_for_signal(&self, timeout_ms: u16) {
        let mut polled = [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
        let _ = poll(&mut polled, timeout_ms);
        let _ = self.read_signals();
    }

    /// Returns true if a signal has asked the supervisor to stop, or does so within this time.
    pub(super) fn is_signalled_within(&self, time: Duration) -> bool {
        let end = Instant::now() + time;
        while !self.was_signalled.get() {
            let left_ms = end.saturating_duration_since(Instant::now()).as_millis();
            self.wait_for_signal(u16::try_from(left_ms).unwrap_or(u16::MAX));
            if left_ms == 0 {
                break;
            }
        }
        self.was_signalled.get()
    }

    /// Whether a signal that asks the supervisor to stop has been read.
    pub(super) fn was_signalled(&self) -> bool {
        self.was_signalled.get()
    }

    /// Returns true if one of the signals asks the supervisor to stop.
    fn read_signals(&self) -> Result<bool> {
        let mut must_stop = false;
        while let Some(signal) = self.signals.read_signal()? {
            must_stop |= i32::try_from(signal.ssi_signo) != Ok(Signal::SIGCHLD as i32);
        }
        if must_stop {
            self.was_signalled.set(true);
        }
        Ok(must_stop)
    }

    /// Reads the next message. Fails if the node is gone, has closed the socket, or sends something else.
    pub(super) fn receive(&self) -> Result<NodeMessage> {
        let mut header = [0; control::HEADER_BYTES];
        let (read, outputs) = descriptors::receive(self.socket.as_fd(), &mut header)?;
        if read == 0 {
            return Err(Error::from(ErrorKind::UnexpectedEof));
        }
        (&self.socket).read_exact(&mut header[read..])?;
        match control::parse_header(header)? {
            control::Header::Term { start_number } => Ok(NodeMessage::Term(start_number)),
            control::Header::Start { body_bytes } => {
                let outputs = outputs.try_into().map_err(|_| ErrorKind::InvalidData)?;
                let mut body = vec![0; body_bytes];
                (&self.socket).read_exact(&mut body)?;
                let plan = control::parse(&body)?;
                Ok(NodeMessage::Start(Box::new(ProgramStart { plan, outputs, bytes: body_bytes })))
            }
        }
    }

    /// Sends a report. Fails if the node is gone or has closed its socket.
    pub(super) fn send(&mut self, report: &impl Serialize) -> Result<()> {
        self.socket.write_all(&control::frame(report)?)
    }
}
