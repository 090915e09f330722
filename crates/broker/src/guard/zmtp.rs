//! Checks the input of a peer and converts it to the input of libzmq: the protocol of ZeroMQ connections (ZMTP 3.0 and 3.1,
//! mechanism NULL), as far as a guard must parse it.
//!
//! ```text
//!   peer ──▶ greeting, 64 bytes ─▶ READY command ─▶ messages of frames, commands between them
//!            [`handshake`]         [`handshake`]    [`frames`]
//!            replaced              replaced         passed on unchanged
//! ```
//!
//! These modules only convert bytes: no clock, no socket. [`Parser`] combines them. It holds a limited part of a
//! peer's input: one frame header, one command, or one subscription.

mod frames;
mod handshake;
mod messages;

use std::sync::Arc;

use crate::guard::connections::ConnectionId;
use crate::guard::limits;
use crate::guard::rules::{PortRules, Refusal, SocketType};
use frames::{Command, Frame, HeaderReader, Subscriptions};
use handshake::Greeting;

pub(crate) use handshake::{GREETING_BYTES, OWN_GREETING, PeerMetadata, property_names, ready, ready_with};
pub(crate) use messages::{MessageReader, PeerInput, append_message};

/// Position of a peer in the protocol.
#[derive(Debug)]
enum ParserState {
    Greeting(Greeting),
    Header(HeaderReader),
    /// In the body of a message frame, with `left` bytes missing. They are passed on as they arrive.
    Body {
        left: usize,
        more: bool,
    },
    /// In a frame that is checked as a whole: a command or a subscription.
    Held {
        frame: Vec<u8>,
        header_bytes: usize,
        left: usize,
        command: bool,
    },
}

/// Parses the input of one peer, in parts of any size.
#[derive(Debug)]
pub(crate) struct Parser {
    conn: ConnectionId,
    rules: Arc<PortRules>,
    state: ParserState,
    kind: Option<SocketType>,
    metadata: Option<(PeerMetadata, usize)>,
    frames: usize,
    bytes: usize,
    body_bytes: usize,
    completed: u64,
    subscription_changes: u64,
    subscriptions: Subscriptions,
}

impl Parser {
    pub(crate) fn new(conn: ConnectionId, rules: Arc<PortRules>) -> Self {
        Self {
            conn,
            rules,
            state: ParserState::Greeting(Greeting::default()),
            kind: None,
            metadata: None,
            frames: 0,
            bytes: 0,
            body_bytes: 0,
            completed: 0,
            subscription_changes: 0,
            subscriptions: Subscriptions::default(),
        }
    }

    /// Whether the peer has begun to speak ZeroMQ.
    pub(crate) fn speaks_zeromq(&self) -> bool {
        match &self.state {
            ParserState::Greeting(greeting) => greeting.has_signature(),
            ParserState::Header(_) | ParserState::Body { .. } | ParserState::Held { .. } => true,
        }
    }

    /// Whether the greeting is complete.
    pub(crate) fn greeting_done(&self) -> bool {
        !matches!(self.state, ParserState::Greeting(_))
    }

    /// Whether the peer has identified itself.
    pub(crate) fn identified(&self) -> bool {
        self.kind.is_some()
    }

    /// The peer's metadata, returned once, and its end in the last `out`. Later bytes must wait for libzmq's READY command.
    pub(crate) fn take_metadata(&mut self) -> Option<(PeerMetadata, usize)> {
        self.metadata.take()
    }

    /// Bytes of frame bodies passed on since the last call.
    pub(crate) fn take_body_bytes(&mut self) -> usize {
        std::mem::take(&mut self.body_bytes)
    }

    /// Bytes of frame bodies passed on that belong to an incomplete message.
    pub(crate) fn unfinished(&self) -> usize {
        match &self.state {
            ParserState::Body { left, .. } => self.bytes - left,
            ParserState::Held { command: false, .. } => 0,
            ParserState::Greeting(_) | ParserState::Header(_) | ParserState::Held { .. } => self.bytes,
        }
    }

    /// Number of bytes that can be read without reading a frame body, for a connection that has no room for one.
    /// These bytes complete the handshake or, within a message, the next header or a command.
    pub(crate) fn bytes_without_bodies(&self) -> usize {
        let needed = self.frames > 0 || !self.identified();
        match &self.state {
            ParserState::Greeting(greeting) => greeting.left(),
            ParserState::Header(_) if needed => 1,
            ParserState::Held { left, command: true, .. } if needed => *left,
            ParserState::Header(_) | ParserState::Held { .. } | ParserState::Body { .. } => 0,
        }
    }

    /// Whether no message or command is incomplete.
    pub(crate) fn is_between_messages(&self) -> bool {
        self.frames == 0 && matches!(&self.state, ParserState::Header(header) if !header.begun())
    }

    /// Number of complete messages, and of commands between messages.
    pub(crate) fn completed(&self) -> u64 {
        self.completed
    }

    /// Number of changes of subscriptions.
    pub(crate) fn subscription_changes(&self) -> u64 {
        self.subscription_changes
    }

    /// Parses `input`. Appends to `out` what may be passed to libzmq.
    ///
    /// # Errors
    /// The reason for closing the peer. `out` contains nothing of the refused part. The parser must not be used afterwards.
    pub(crate) fn feed(&mut self, mut input: &[u8], out: &mut Vec<u8>) -> Result<(), Refusal> {
        while let Some((byte, after)) = input.split_first() {
            match &mut self.state {
                ParserState::Greeting(greeting) => {
                    input = after;
                    if let Some(libzmq_greeting) = greeting.push(*byte)? {
                        out.extend_from_slice(&libzmq_greeting);
                        self.state = ParserState::Header(HeaderReader::default());
                    }
                }
                ParserState::Header(header) => {
                    input = after;
                    if let Some(frame) = header.push(*byte)? {
                        let header = std::mem::take(header);
                        self.begin(frame, header.bytes(), out)?;
                    }
                }
                ParserState::Body { left, more } => {
                    let (taken, rest) = input.split_at(input.len().min(*left));
                    input = rest;
                    *left -= taken.len();
                    let (ended, more) = (*left == 0, *more);
                    out.extend_from_slice(taken);
                    self.body_bytes += taken.len();
                    if ended {
                        self.end_part(more);
                    }
                }
                ParserState::Held { frame, left, .. } => {
                    let (taken, rest) = input.split_at(input.len().min(*left));
                    input = rest;
                    *left -= taken.len();
                    let ended = *left == 0;
                    frame.extend_from_slice(taken);
                    if ended {
                        self.check_held_frame(out)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Handles a complete frame header.
    fn begin(&mut self, frame: Frame, header: &[u8], out: &mut Vec<u8>) -> Result<(), Refusal> {
        let (limit, refusal) = self.frame_limit(frame)?;
        let length = usize::try_from(frame.length).ok().filter(|length| *length <= limit).ok_or(refusal)?;
        if !frame.command {
            self.begin_part(frame, length)?;
        }
        if frame.command || self.only_subscribes() {
            let (held, header_bytes) = (header.to_vec(), header.len());
            self.state =
                ParserState::Held { frame: held, header_bytes, left: length, command: frame.command };
            return if length == 0 { self.check_held_frame(out) } else { Ok(()) };
        }
        out.extend_from_slice(header);
        self.state = ParserState::Body { left: length, more: frame.more };
        if length == 0 {
            self.end_part(frame.more);
        }
        Ok(())
    }

    fn only_subscribes(&self) -> bool {
        self.kind.is_some_and(SocketType::only_subscribes)
    }

    /// Returns the maximum length of such a frame, and the reason for refusing a longer one.
    fn frame_limit(&self, frame: Frame) -> Result<(usize, Refusal), Refusal> {
        match (self.identified(), frame.command) {
            (false, true) => Ok((limits::READY_BYTES, Refusal::Ready)),
            (false, false) => Err(Refusal::Ready),
            (true, true) if self.only_subscribes() => {
                let subscription = limits::SUBSCRIBE_BYTES.saturating_add(self.rules.frame_bytes);
                Ok((subscription.max(limits::PING_BYTES), Refusal::FrameBytes))
            }
            (true, true) => Ok((limits::PING_BYTES, Refusal::Command)),
            (true, false) => Ok((self.rules.frame_bytes, Refusal::FrameBytes)),
        }
    }

    /// Checks the start of a message frame against the limits.
    fn begin_part(&mut self, frame: Frame, length: usize) -> Result<(), Refusal> {
        if frame.more && self.only_subscribes() {
            return Err(Refusal::Subscription);
        }
        self.frames += 1;
        if self.frames > self.rules.message_frames {
            return Err(Refusal::MessageFrames);
        }
        self.bytes = self.bytes.saturating_add(length);
        if self.bytes > self.rules.message_bytes {
            return Err(Refusal::MessageBytes);
        }
        Ok(())
    }

    /// Ends a frame of a message, and the message if no frame follows.
    fn end_part(&mut self, more: bool) {
        self.state = ParserState::Header(HeaderReader::default());
        if !more {
            self.frames = 0;
            self.bytes = 0;
            self.completed += 1;
        }
    }

    /// Checks a complete command or subscription and passes it on.
    fn check_held_frame(&mut self, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let state = std::mem::replace(&mut self.state, ParserState::Header(HeaderReader::default()));
        let ParserState::Held { frame, header_bytes, command, .. } = state else {
            return Ok(());
        };
        let body = frame.get(header_bytes..).unwrap_or_default();
        if !self.identified() {
            let metadata = PeerMetadata::parse(body)?;
            if !self.rules.socket_types.contains(&metadata.kind) {
                return Err(Refusal::Kind);
            }
            out.extend_from_slice(&metadata.for_libzmq(self.conn));
            self.kind = Some(metadata.kind);
            self.metadata = Some((metadata, out.len()));
            self.completed += 1;
            return Ok(());
        }
        if command {
            self.command(body)?;
        } else {
            self.subscriptions.handle_message(body, self.rules.subscriptions)?;
            self.subscription_changes += 1;
            self.body_bytes += body.len();
            self.end_part(false);
        }
        out.extend_from_slice(&frame);
        Ok(())
    }

    fn command(&mut self, body: &[u8]) -> Result<(), Refusal> {
        match Command::parse(body)? {
            Command::Ping { .. } | Command::Pong => {}
            Command::Subscribe(_) | Command::Cancel(_) if !self.only_subscribes() => {
                return Err(Refusal::Command);
            }
            Command::Subscribe(topic) => {
                self.subscriptions.add(topic, self.rules.subscriptions)?;
                self.subscription_changes += 1;
            }
            Command::Cancel(topic) => {
                self.subscriptions.remove(topic);
                self.subscription_changes += 1;
            }
        }
        if self.frames == 0 {
            self.completed += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
