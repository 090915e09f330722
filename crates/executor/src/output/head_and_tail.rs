//! Keeps the first and the last part of a stream in memory.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::progress::{ProgressFilter, ReportedProgress};

/// Kept part of a stream, and the length of the whole stream.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) output: Bytes,
    pub(crate) output_bytes: u64,
    pub(crate) truncated: bool,
}

/// First and last part of a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HeadAndTail {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    head_bytes: usize,
    tail_bytes: usize,
    total_bytes: u64,
    filter: ProgressFilter,
    hands_on: bool,
    has_overflowed: bool,
}

/// A part of a stream for which memory has no place.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overflow {
    /// Its offset in the stream.
    pub(crate) at: u64,
    pub(crate) bytes: Vec<u8>,
}

impl HeadAndTail {
    /// With `hands_on`, [`HeadAndTail::push`] returns what memory cannot hold.
    pub(crate) fn new(head_bytes: usize, tail_bytes: usize, hands_on: bool) -> Self {
        Self {
            head: Vec::new(),
            tail: VecDeque::new(),
            head_bytes,
            tail_bytes,
            total_bytes: 0,
            filter: ProgressFilter::default(),
            hands_on,
            has_overflowed: false,
        }
    }

    /// The length of the whole stream.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns true if the byte at this offset was printed and is not here any more.
    pub(crate) fn lacks(&self, at: u64) -> bool {
        at >= self.head.len() as u64 && at < self.total_bytes - self.tail.len() as u64
    }

    /// Keeps the ordinary output of a piece. Returns what left the memory with it, and the last progress reported in it.
    pub(crate) fn push(&mut self, piece: &[u8]) -> (Option<Overflow>, Option<ReportedProgress>) {
        let (ordinary, reported) = self.filter.filter_output(piece);
        (self.append(&ordinary), reported)
    }

    /// Keeps what was held back as a possible progress line.
    pub(crate) fn end(&mut self) -> Option<Overflow> {
        let rest = self.filter.flush();
        self.append(&rest)
    }

    fn append(&mut self, piece: &[u8]) -> Option<Overflow> {
        let overflow = self.overflow(piece);
        self.total_bytes = self.total_bytes.saturating_add(piece.len() as u64);
        let room = self.head_bytes.saturating_sub(self.head.len()).min(piece.len());
        let (first, rest) = piece.split_at(room);
        self.head.extend_from_slice(first);
        let rest = &rest[rest.len().saturating_sub(self.tail_bytes)..];
        let over = (self.tail.len() + rest.len()).saturating_sub(self.tail_bytes);
        self.tail.drain(..over);
        self.tail.extend(rest);
        overflow
    }

    /// What follows the first part, if memory cannot hold all of it together with this piece: the first time the last part that is
    /// still here, too.
    fn overflow(&mut self, piece: &[u8]) -> Option<Overflow> {
        let room = self.head_bytes.saturating_sub(self.head.len()).min(piece.len());
        let rest = &piece[room..];
        if !self.hands_on || (!self.has_overflowed && self.tail.len() + rest.len() <= self.tail_bytes) {
            return None;
        }
        let at = self.total_bytes + room as u64;
        if std::mem::replace(&mut self.has_overflowed, true) {
            return Some(Overflow { at, bytes: rest.to_vec() });
        }
        let mut bytes = BytesMut::with_capacity(self.tail.len() + rest.len());
        self.copy_tail(0..self.tail.len(), &mut bytes);
        bytes.extend_from_slice(rest);
        Some(Overflow { at: at - self.tail.len() as u64, bytes: bytes.to_vec() })
    }

    /// Returns at most `max_bytes` bytes from offset `at` on, and the offset of their end. Skips discarded bytes.
    pub(crate) fn after(&self, at: u64, max_bytes: usize) -> (u64, Bytes) {
        let head = self.head.len() as u64;
        if at < head {
            let from = at as usize;
            let piece = Bytes::copy_from_slice(&self.head[from..self.head.len().min(from + max_bytes)]);
            return (at + piece.len() as u64, piece);
        }
        let tail_at = self.total_bytes - self.tail.len() as u64;
        let from = at.max(tail_at);
        let skip = ((from - tail_at) as usize).min(self.tail.len());
        let mut piece = BytesMut::with_capacity(max_bytes.min(self.tail.len() - skip));
        self.copy_tail(skip..self.tail.len().min(skip + max_bytes), &mut piece);
        (from + piece.len() as u64, piece.freeze())
    }

    /// Returns the last bytes. `max_bytes` must not exceed the last part.
    pub(crate) fn last(&self, max_bytes: usize) -> Bytes {
        let of_tail = self.tail.len().min(max_bytes);
        let of_head = self.head.len().min(max_bytes - of_tail);
        let mut last = BytesMut::with_capacity(of_head + of_tail);
        last.extend_from_slice(&self.head[self.head.len() - of_head..]);
        self.copy_tail(self.tail.len() - of_tail..self.tail.len(), &mut last);
        last.freeze()
    }

    /// Appends a range of the last part. Copies slices: an iterator over the bytes takes many times as long.
    fn copy_tail(&self, range: Range<usize>, to: &mut BytesMut) {
        let (first, second) = self.tail.as_slices();
        let middle = first.len();
        to.extend_from_slice(&first[range.start.min(middle)..range.end.min(middle)]);
        to.extend_from_slice(&second[range.start.max(middle) - middle..range.end.max(middle) - middle]);
    }

    pub(crate) fn read(&self) -> Output {
        let mut output = BytesMut::with_capacity(self.head.len() + self.tail.len());
        output.extend_from_slice(&self.head);
        let truncated = self.total_bytes > (self.head.len() + self.tail.len()) as u64;
        let mut skipped = 0;
        if truncated && let Some(marker) = self.gap_marker() {
            blank_cut_character(&mut output);
            output.extend_from_slice(marker.text.as_bytes());
            skipped = marker.skipped;
        }
        self.copy_tail(skipped..self.tail.len(), &mut output);
        Output { output: output.freeze(), output_bytes: self.total_bytes, truncated }
    }

    /// Returns the text that replaces the missing middle. Returns `None` if only the end of the
    /// stream is kept or is too short for the text.
    fn gap_marker(&self) -> Option<GapMarker> {
        let digits = self.total_bytes.to_string().len();
        let text =
            |missing: u64| format!("\n[understudy: {missing:digits$} bytes of output are missing here]\n");
        let marker_bytes = text(self.total_bytes).len();
        if self.head.is_empty() || self.tail.len() < 2 * marker_bytes {
            return None;
        }
        let is_continuation = |byte: u8| byte & 0xc0 == 0x80;
        let continuation =
            self.tail.range(marker_bytes..).take(3).take_while(|byte| is_continuation(**byte)).count();
        let skipped = marker_bytes + continuation;
        let kept_bytes = self.head.len() + self.tail.len() - skipped;
        Some(GapMarker { text: text(self.total_bytes - kept_bytes as u64), skipped })
    }
}

/// Text that replaces the missing middle of a stream.
struct GapMarker {
    text: String,
    /// Bytes of the last part that the text replaces.
    skipped: usize,
}

/// Replaces a character that is cut off at the end by blanks, so that the text stays valid UTF-8. The length stays the same,
/// because followers use it as their position.
fn blank_cut_character(text: &mut [u8]) {
    let start = text.iter().rposition(|byte| byte & 0xc0 != 0x80);
    if let Some(start) = start.filter(|at| text[*at] >= 0xc0 && *at + 4 > text.len())
        && std::str::from_utf8(&text[start..]).is_err()
    {
        text[start..].fill(b' ');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_stream_keeps_its_first_and_last_part_however_it_is_cut() {
        let stream: Vec<u8> = (0..=99).collect();
        for step in [1, 3, 7, 40, 100] {
            let mut buffer = HeadAndTail::new(10, 5, true);
            for piece in stream.chunks(step) {
                buffer.push(piece);
            }
            let read = buffer.read();
            let expected: Vec<u8> = (0..10).chain(95..100).collect();
            assert_eq!(
                (&read.output[..], read.output_bytes, read.truncated),
                (&expected[..], 100, true),
                "{step}"
            );
        }
    }

    #[test]
    fn the_missing_middle_is_named_where_it_was_and_letters_stay_whole() {
        let mut buffer = HeadAndTail::new(9, 200, true);
        buffer.push("ñ".repeat(500).as_bytes());
        let read = buffer.read();
        let text = String::from_utf8(read.output.to_vec()).unwrap();
        let (head, rest) = text.split_once("\n[understudy: ").unwrap();
        let (missing, tail) = rest.split_once(" bytes of output are missing here]\n").unwrap();
        assert_eq!(head, "ññññ ");
        assert_eq!(missing.trim().parse::<usize>().unwrap(), 1_000 - head.len() - tail.len());
        assert!(tail.chars().all(|character| character == 'ñ') && read.output.len() <= 209, "{text}");
        assert!(read.truncated);
    }

    #[test]
    fn a_stream_is_read_from_any_byte_on_and_what_is_gone_is_passed_by() {
        let mut buffer = HeadAndTail::new(10, 5, true);
        buffer.push(b"0123456");
        assert_eq!(buffer.after(3, 2), (5, Bytes::from_static(b"34")));
        assert_eq!(buffer.after(7, 9), (7, Bytes::new()));
        buffer.push(b"789abcdefgh");
        assert_eq!(buffer.after(8, 9), (10, Bytes::from_static(b"89")));
        assert_eq!(buffer.after(10, 3), (16, Bytes::from_static(b"def")));
        assert_eq!(buffer.after(16, 9), (18, Bytes::from_static(b"gh")));
        assert_eq!(buffer.after(18, 9), (18, Bytes::new()));
    }

    #[test]
    fn a_stream_that_just_fits_is_whole() {
        let mut buffer = HeadAndTail::new(10, 5, true);
        buffer.push(&[7; 15]);
        assert_eq!((buffer.read().output.len(), buffer.read().truncated), (15, false));
        buffer.push(&[7]);
        assert_eq!((buffer.read().output.len(), buffer.read().truncated), (15, true));
    }

    #[test]
    fn what_memory_cannot_hold_is_handed_on_without_a_gap() {
        let stream: Vec<u8> = (0..=99).collect();
        for step in [1, 3, 7, 20, 100] {
            let (mut buffer, mut rest) = (HeadAndTail::new(10, 5, true), Vec::new());
            for piece in stream.chunks(step) {
                if let (Some(overflow), _) = buffer.push(piece) {
                    assert_eq!(overflow.at, 10 + rest.len() as u64, "{step}");
                    rest.extend(overflow.bytes);
                }
                let missing = (0..buffer.total_bytes).filter(|at| buffer.lacks(*at));
                assert!(missing.into_iter().all(|at| at < 10 + rest.len() as u64), "{step}");
            }
            assert_eq!(rest, stream[10..], "{step}");
        }
        assert_eq!(HeadAndTail::new(10, 5, true).push(&stream[..15]).0, None);
    }
}
