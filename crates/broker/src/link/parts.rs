//! Long messages travel in parts. ZeroMQ shows nothing of a message before its end, and its heartbeats wait behind it.
//!
//! A part is a message of the session like any other. It begins with a zero, where a whole message has its sender's id, and goes on
//! with a [`PartHeader`]. If one part is lost, the whole message is.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use protocol::codec;
use protocol::flow::ARRIVING_MS;
use protocol::limits::MESSAGE_BYTES;
use serde::{Deserialize, Serialize};

use super::DropReason;
use super::sessions::AUTH_TAG_BYTES;

/// Size of a part, without its header.
pub(super) const PART_BYTES: usize = 16 << 10;
const MARK: u8 = 0;
/// Room for the mark and the header.
const HEADER_BYTES: usize = 32;

#[derive(Serialize, Deserialize)]
struct PartHeader {
    /// Differs for each message of the sender.
    message: u64,
    offset: usize,
    is_last: bool,
}

/// Cuts the message with this number into parts.
pub(super) fn split(message: u64, whole: &[u8]) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    let mut offset = 0;
    for bytes in whole.chunks(PART_BYTES) {
        let header = PartHeader { message, offset, is_last: offset + bytes.len() == whole.len() };
        let mut part = Vec::with_capacity(HEADER_BYTES + bytes.len() + AUTH_TAG_BYTES);
        part.push(MARK);
        part = codec::append(&header, part);
        part.extend_from_slice(bytes);
        parts.push(part);
        offset += bytes.len();
    }
    parts
}

/// Joins the parts that arrive in one session.
#[derive(Default)]
pub(super) struct Reassembly {
    message: u64,
    joined: Vec<u8>,
    /// Bytes since [`Reassembly::take_arriving`] has last returned true, and when that was.
    unreported_bytes: usize,
    reported_at: Option<Instant>,
}

impl Reassembly {
    /// Takes a part or a whole message. Returns the message that is complete now, or no bytes.
    pub(super) fn add<'a>(&mut self, body: &'a [u8]) -> Result<Cow<'a, [u8]>, DropReason> {
        self.unreported_bytes += body.len();
        let mut joined = std::mem::take(&mut self.joined);
        let [MARK, part @ ..] = body else { return Ok(Cow::Borrowed(body)) };
        let (header, bytes) = codec::decode_first::<PartHeader>(part).map_err(|_| DropReason::Unreadable)?;
        if header.offset == 0 {
            self.message = header.message;
            joined.clear();
        }
        if header.message != self.message || header.offset != joined.len() {
            return Err(DropReason::Ended);
        }
        if joined.len() + bytes.len() > MESSAGE_BYTES {
            return Err(DropReason::Unreadable);
        }
        joined.extend_from_slice(bytes);
        if header.is_last {
            return Ok(Cow::Owned(joined));
        }
        self.joined = joined;
        Ok(Cow::Borrowed(&[]))
    }

    /// Whether it is time to report that much data is arriving.
    pub(super) fn take_arriving(&mut self) -> bool {
        let pause = Duration::from_millis(ARRIVING_MS);
        if self.unreported_bytes < PART_BYTES || self.reported_at.is_some_and(|at| at.elapsed() < pause) {
            return false;
        }
        self.unreported_bytes = 0;
        self.reported_at = Some(Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined<'a>(parts: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<Vec<u8>> {
        let mut reassembly = Reassembly::default();
        let messages = parts.into_iter().filter_map(|part| reassembly.add(part).ok());
        messages.filter(|message| !message.is_empty()).map(Cow::into_owned).collect()
    }

    #[test]
    fn whichever_parts_are_lost_exactly_the_complete_messages_arrive() {
        let messages = [vec![1; 3 * PART_BYTES], vec![2; 2 * PART_BYTES + 1]];
        let parts = [split(1, &messages[0]), split(2, &messages[1])].concat();
        for arrives in 0..1 << parts.len() {
            let received = (0..parts.len()).filter(|at| arrives >> at & 1 == 1).map(|at| &parts[at]);
            let complete = (0..2).filter(|at| arrives >> (3 * at) & 0b111 == 0b111).map(|at| &messages[at]);
            assert!(joined(received).iter().eq(complete), "{arrives:b}");
        }
    }

    #[test]
    fn parts_make_no_message_above_the_limit() {
        assert_eq!(joined(&split(1, &vec![1; MESSAGE_BYTES])).len(), 1);
        assert_eq!(joined(&split(1, &vec![1; MESSAGE_BYTES + 1])).len(), 0);
    }

    #[test]
    fn the_format_of_a_part_stays() {
        assert_eq!(split(300, &[7; PART_BYTES + 2])[1], [0, 0xac, 0x02, 0x80, 0x80, 0x01, 1, 7, 7]);
    }

    #[test]
    fn the_parts_of_a_released_version_are_joined() {
        let whole: Vec<u8> = (1..=251).cycle().take(PART_BYTES + 2).collect();
        let written = split(300, &whole);
        for release in fixtures::V0_6_0.and_later() {
            let first = release.message("broker: first part", &written[0].len(), &written[0]);
            let last = release.message("broker: last part", &written[1].len(), &written[1]);
            assert_eq!(joined([&first, &last]).concat(), whole, "{release:?}");
            assert_eq!(written, [first, last], "{release:?}");
        }
    }
}
