//! Whole messages: made of input that the [`Parser`](super::Parser) has checked, and written as frames.

use std::time::Duration;

use bytes::Bytes;

use super::frames::{Command, Frame, HeaderReader, LONG, MORE};
use super::handshake::short_command;

/// What a peer has sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerInput {
    /// The frames of a message.
    Message(Vec<Bytes>),
    /// A heartbeat, with the frame that answers it. The peer counts as gone if nothing follows within `time_to_live`.
    Ping { pong: Vec<u8>, time_to_live: Option<Duration> },
}

/// Collects frames. The limits of their sizes and numbers are checked already.
#[derive(Debug, Default)]
pub(crate) struct MessageReader {
    header: HeaderReader,
    /// The frame whose body is being read.
    frame: Option<Frame>,
    body: Vec<u8>,
    frames: Vec<Bytes>,
}

impl MessageReader {
    /// Reads from the beginning of `input` up to the end of the next message or heartbeat. `None`: the input has ended before.
    pub(crate) fn next(&mut self, input: &mut &[u8]) -> Option<PeerInput> {
        loop {
            let Some(frame) = self.frame else {
                self.frame = self.header.push(*input.split_off_first()?).ok().flatten();
                continue;
            };
            let left = usize::try_from(frame.length).unwrap_or(usize::MAX) - self.body.len();
            self.body.extend_from_slice(input.split_off(..left.min(input.len()))?);
            if self.body.len() as u64 != frame.length {
                return None;
            }
            (self.frame, self.header) = (None, HeaderReader::default());
            let body = std::mem::take(&mut self.body);
            if !frame.command {
                self.frames.push(Bytes::from(body.into_boxed_slice()));
                if !frame.more {
                    return Some(PeerInput::Message(std::mem::take(&mut self.frames)));
                }
            } else if let Ok(Command::Ping { ttl_ds, context }) = Command::parse(&body) {
                let time_to_live = (ttl_ds > 0).then(|| Duration::from_millis(100 * u64::from(ttl_ds)));
                let pong = short_command(&[b"\x04PONG", context].concat());
                return Some(PeerInput::Ping { pong, time_to_live });
            }
        }
    }
}

/// Appends a message as it is sent.
pub(crate) fn append_message(to: &mut Vec<u8>, frames: &[Bytes]) {
    for (number, frame) in (1..).zip(frames) {
        let more = if number < frames.len() { MORE } else { 0 };
        match u8::try_from(frame.len()) {
            Ok(length) => to.extend_from_slice(&[more, length]),
            Err(_) => {
                to.push(more | LONG);
                to.extend_from_slice(&(frame.len() as u64).to_be_bytes());
            }
        }
        to.extend_from_slice(frame);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_heartbeats_are_read_from_parts_of_any_size() {
        let message =
            |sizes: &[usize]| sizes.iter().map(|size| Bytes::from(vec![7; *size])).collect::<Vec<_>>();
        let (first, second) = (message(&[0, 255, 256, 0]), message(&[0]));
        let mut bytes = Vec::new();
        append_message(&mut bytes, &first);
        bytes.extend(short_command(b"\x04PONG"));
        bytes.extend(short_command(b"\x04PING\x00\x05ab"));
        append_message(&mut bytes, &second);
        let (pong, time_to_live) = (b"\x04\x07\x04PONGab".to_vec(), Some(Duration::from_millis(500)));
        let sent =
            [PeerInput::Message(first), PeerInput::Ping { pong, time_to_live }, PeerInput::Message(second)];
        for size in 1..=bytes.len() {
            let (mut reader, mut read) = (MessageReader::default(), Vec::new());
            for mut part in bytes.chunks(size) {
                read.extend(std::iter::from_fn(|| reader.next(&mut part)));
            }
            assert_eq!(read, sent, "parts of {size} bytes");
        }
    }
}
