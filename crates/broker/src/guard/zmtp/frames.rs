//! Frames after the handshake: headers (flags, and a length of one or eight bytes), commands between messages, and the topics
//! of a subscriber.

use std::collections::HashSet;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use crate::guard::limits;
use crate::guard::rules::Refusal;

pub(super) const MORE: u8 = 1;
pub(super) const LONG: u8 = 2;
pub(super) const COMMAND: u8 = 4;
/// Size of the longest header.
const HEADER_BYTES: usize = 9;

/// A decoded frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    /// Whether another frame of the same message follows.
    pub(crate) more: bool,
    /// Whether the frame is a command instead of a part of a message.
    pub(crate) command: bool,
    /// Length of the body in bytes.
    pub(crate) length: u64,
}

/// Parses a header byte by byte.
#[derive(Debug, Default)]
pub(crate) struct HeaderReader {
    bytes: [u8; HEADER_BYTES],
    read: usize,
}

impl HeaderReader {
    /// Whether any bytes were read.
    pub(crate) fn begun(&self) -> bool {
        self.read > 0
    }

    /// The bytes read so far.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.read).unwrap_or_default()
    }

    /// Adds the next byte. Returns the frame after the last byte of the header.
    ///
    /// # Errors
    /// [`Refusal::Flags`]
    pub(crate) fn push(&mut self, byte: u8) -> Result<Option<Frame>, Refusal> {
        if self.read == 0
            && (byte & !(MORE | LONG | COMMAND) != 0 || byte & (COMMAND | MORE) == COMMAND | MORE)
        {
            return Err(Refusal::Flags);
        }
        if let Some(slot) = self.bytes.get_mut(self.read) {
            *slot = byte;
            self.read += 1;
        }
        let [flags, length @ ..] = self.bytes;
        let length = match (self.read, flags & LONG != 0) {
            (2, false) => u64::from(byte),
            (HEADER_BYTES, true) => u64::from_be_bytes(length),
            _ => return Ok(None),
        };
        Ok(Some(Frame { more: flags & MORE != 0, command: flags & COMMAND != 0, length }))
    }
}

const NAME_BYTES: usize = 4;
const TTL_BYTES: usize = 2;
const CONTEXT_BYTES: usize = 16;

/// A command that may be passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command<'a> {
    /// PING with its time to live in tenths of a second, and what the PONG repeats.
    Ping { ttl_ds: u16, context: &'a [u8] },
    /// PONG.
    Pong,
    /// SUBSCRIBE with its topic.
    Subscribe(&'a [u8]),
    /// CANCEL with its topic.
    Cancel(&'a [u8]),
}

impl<'a> Command<'a> {
    /// Parses the body of a command. A PING must include its two bytes of time to live: libzmq reads them, and up to
    /// 16 bytes of context, even if they are missing.
    ///
    /// # Errors
    /// [`Refusal::Command`]
    pub(crate) fn parse(body: &'a [u8]) -> Result<Self, Refusal> {
        let (length, rest) = body.split_first().ok_or(Refusal::Command)?;
        let (name, data) = rest.split_at_checked(usize::from(*length)).ok_or(Refusal::Command)?;
        match name {
            b"PING" => match data.split_first_chunk::<TTL_BYTES>() {
                Some((ttl, context)) if context.len() <= CONTEXT_BYTES => {
                    Ok(Self::Ping { ttl_ds: u16::from_be_bytes(*ttl), context })
                }
                _ => Err(Refusal::Command),
            },
            b"PONG" if data.len() <= CONTEXT_BYTES => Ok(Self::Pong),
            b"SUBSCRIBE" => Ok(Self::Subscribe(data)),
            b"CANCEL" => Ok(Self::Cancel(data)),
            _ => Err(Refusal::Command),
        }
    }
}

const _: () = assert!(limits::PING_BYTES == 1 + NAME_BYTES + TTL_BYTES + CONTEXT_BYTES);

/// Subscribed topics, stored as hashes: only their number matters here.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    hashes: HashSet<u64>,
    hasher: RandomState,
}

impl Subscriptions {
    /// Handles a subscription in the form of a message: 1 or 0, then the topic.
    ///
    /// # Errors
    /// [`Refusal::Subscription`] if it is invalid, [`Refusal::Subscriptions`] if there are too many.
    pub(crate) fn handle_message(&mut self, body: &[u8], max_topics: usize) -> Result<(), Refusal> {
        match body.split_first() {
            Some((1, topic)) => self.add(topic, max_topics),
            Some((0, topic)) => {
                self.remove(topic);
                Ok(())
            }
            _ => Err(Refusal::Subscription),
        }
    }

    /// Adds a topic. A repeated subscription does not count again.
    ///
    /// # Errors
    /// [`Refusal::Subscriptions`]
    pub(crate) fn add(&mut self, topic: &[u8], max_topics: usize) -> Result<(), Refusal> {
        self.hashes.insert(self.hasher.hash_one(topic));
        if self.hashes.len() > max_topics { Err(Refusal::Subscriptions) } else { Ok(()) }
    }

    /// Removes a topic, if it is subscribed.
    pub(crate) fn remove(&mut self, topic: &[u8]) {
        self.hashes.remove(&self.hasher.hash_one(topic));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<Option<Frame>, Refusal> {
        let mut reader = HeaderReader::default();
        let mut last = None;
        for byte in bytes {
            assert_eq!(last, None, "it had ended before");
            last = reader.push(*byte)?;
        }
        assert_eq!(reader.bytes(), bytes);
        Ok(last)
    }

    #[test]
    fn short_and_long_heads_say_what_follows() {
        let frame = |more, command, length| Ok(Some(Frame { more, command, length }));
        assert_eq!(parse(&[0, 0]), frame(false, false, 0));
        assert_eq!(parse(&[1, 255]), frame(true, false, 255));
        assert_eq!(parse(&[2, 0, 0, 0, 0, 0x80, 0, 0, 0]), frame(false, false, 1 << 31));
        assert_eq!(parse(&[3, 255, 255, 255, 255, 255, 255, 255, 255]), frame(true, false, u64::MAX));
        assert_eq!(parse(&[4, 7]), frame(false, true, 7));
        assert_eq!(parse(&[6, 0, 0, 0, 0, 0, 0, 0, 3]), frame(false, true, 3));
    }

    #[test]
    fn an_incomplete_head_says_nothing_yet() {
        for part in [&[][..], &[0], &[2, 0, 0, 0, 0, 0, 0, 0]] {
            assert_eq!(parse(part), Ok(None), "{part:?}");
        }
    }

    #[test]
    fn flags_without_meaning_are_refused() {
        for flags in (0..=255).filter(|flags| ![0, 1, 2, 3, 4, 6].contains(flags)) {
            assert_eq!(parse(&[flags]), Err(Refusal::Flags), "{flags}");
        }
    }

    #[test]
    fn known_commands_pass() {
        assert_eq!(Command::parse(b"\x04PING\0\0"), Ok(Command::Ping { ttl_ds: 0, context: b"" }));
        assert_eq!(
            Command::parse(b"\x04PING\0\x010123456789abcdef"),
            Ok(Command::Ping { ttl_ds: 1, context: b"0123456789abcdef" })
        );
        assert_eq!(Command::parse(b"\x04PONG"), Ok(Command::Pong));
        assert_eq!(Command::parse(b"\x09SUBSCRIBEinfo/"), Ok(Command::Subscribe(b"info/")));
        assert_eq!(Command::parse(b"\x06CANCEL"), Ok(Command::Cancel(b"")));
    }

    #[test]
    fn broken_and_unknown_commands_are_refused() {
        let broken = [
            &b""[..],
            b"\0",
            b"\x04",
            b"\x04PIN",
            b"\x04PING",
            b"\x04PING\0",
            b"\x04PING\0\x010123456789abcdefg",
            b"\x04PONG0123456789abcdefg",
            b"\x05READY",
            b"\x05ERROR\0",
            b"\x04ping\0\0",
            b"\xffSUBSCRIBE",
        ];
        for body in broken {
            assert_eq!(Command::parse(body), Err(Refusal::Command), "{body:?}");
        }
    }

    #[test]
    fn only_different_topics_count_and_ended_ones_do_not() {
        let mut topics = Subscriptions::default();
        for _ in 0..3 {
            topics.handle_message(b"\x01a", 2).unwrap();
        }
        topics.handle_message(b"\x01b", 2).unwrap();
        topics.handle_message(b"\0never", 2).unwrap();
        assert_eq!(topics.handle_message(b"\x01c", 2), Err(Refusal::Subscriptions));
        topics.remove(b"a");
        topics.remove(b"c");
        topics.add(b"", 2).unwrap();
        assert_eq!(topics.handle_message(b"\x01d", 2), Err(Refusal::Subscriptions));
    }

    #[test]
    fn a_message_that_is_no_subscription_is_refused() {
        for body in [&b""[..], b"\x02a", b"hello"] {
            assert_eq!(Subscriptions::default().handle_message(body, 9), Err(Refusal::Subscription));
        }
    }
}
