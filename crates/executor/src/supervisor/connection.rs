//! Messages from the node to its supervisor, and signals to the supervisor process.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::poll::PollTimeout;
use nix::sys::signal::Signal;
use protocol::TimeLimit;
use serde::Serialize;

use super::channels::EnterRequest;
use crate::os::descriptors;
use crate::os::signals::Signals;
use crate::plan::{StartPlan, control};

/// Message from the node.
pub(super) enum NodeMessage {
    /// Start this program.
    Start(Box<ProgramStart>),
    /// Send TERM to the program that was started as this one, counted from 1.
    Term(u32),
    /// A client wants a channel in the program that runs now.
    Enter(EnterRequest),
    /// The program that runs now has this limit.
    Limit(TimeLimit),
}

/// Program to start.
pub(super) struct ProgramStart {
    pub(super) plan: StartPlan,
    /// Standard output and standard error.
    pub(super) outputs: [OwnedFd; 2],
    /// Length of the request.
    pub(super) bytes: usize,
}

/// Connection to the node over standard input, and the signals of this process.
pub(super) struct NodeConnection {
    socket: UnixStream,
    pub(super) signals: Signals,
}

impl NodeConnection {
    pub(super) fn open() -> Result<Self> {
        let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
        Ok(Self { socket, signals: Signals::new(Signal::SIGTERM | Signal::SIGINT | Signal::SIGHUP)? })
    }

    /// Waits for a message, a signal, or something to read on `other`. Fails if the node is gone, or the supervisor must stop.
    pub(super) fn wait(
        &self,
        other: Option<BorrowedFd>,
        timeout: PollTimeout,
    ) -> Result<Option<NodeMessage>> {
        let has_message = self.signals.wait(&[self.socket(), other.unwrap_or(self.socket())], timeout)?[0];
        if self.signals.is_stopped() {
            return Err(ErrorKind::Interrupted.into());
        }
        if has_message { self.receive() } else { Ok(None) }
    }

    /// Becomes readable when a message arrives.
    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Returns true if a signal has asked the supervisor to stop, or does so within this time.
    pub(super) fn is_signalled_within(&self, time: Duration) -> bool {
        let end = Instant::now() + time;
        while !self.signals.is_stopped() {
            let left_ms = end.saturating_duration_since(Instant::now()).as_millis();
            let _ = self.signals.wait(&[], left_ms.try_into().unwrap_or(PollTimeout::MAX));
            if left_ms == 0 {
                break;
            }
        }
        self.signals.is_stopped()
    }

    fn receive(&self) -> Result<Option<NodeMessage>> {
        let mut header = [0; control::HEADER_BYTES];
        let (read, files) = descriptors::receive(self.socket.as_fd(), &mut header)?;
        if read == 0 {
            return Err(Error::from(ErrorKind::UnexpectedEof));
        }
        (&self.socket).read_exact(&mut header[read..])?;
        match control::parse_header(header)? {
            control::Header::Term { start_number } => Ok(Some(NodeMessage::Term(start_number))),
            control::Header::Start { body_bytes } => {
                let outputs = files.try_into().map_err(|_| ErrorKind::InvalidData)?;
                let plan = control::parse(&self.read_body(body_bytes)?)?;
                Ok(Some(NodeMessage::Start(Box::new(ProgramStart { plan, outputs, bytes: body_bytes }))))
            }
            control::Header::Limit { body_bytes } => {
                Ok(control::parse(&self.read_body(body_bytes)?).ok().map(NodeMessage::Limit))
            }
            control::Header::Enter { body_bytes } => {
                let body = self.read_body(body_bytes)?;
                let mut files = files.into_iter();
                // A request that cannot be served must not end the job.
                let (Ok(enter), Some(socket)) = (control::parse(&body), files.next()) else {
                    return Ok(None);
                };
                let start = Vec::from_iter(files).try_into().ok();
                Ok(Some(NodeMessage::Enter(EnterRequest { enter, socket, start })))
            }
        }
    }

    fn read_body(&self, bytes: usize) -> Result<Vec<u8>> {
        let mut body = vec![0; bytes];
        (&self.socket).read_exact(&mut body)?;
        Ok(body)
    }

    /// Sends a report. Fails if the node is gone or has closed its socket.
    pub(super) fn send(&mut self, report: &impl Serialize) -> Result<()> {
        self.socket.write_all(&control::frame(report)?)
    }
}
