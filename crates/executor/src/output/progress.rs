//! Reads progress from lines such as `::progress 0.4 some text` that a program prints, and removes them from its output.

use std::borrow::Cow;

use memchr::{memmem, memrchr};
use protocol::limits::PROGRESS_TEXT_BYTES;
use serde::{Deserialize, Serialize};
use text::plain_text;

/// Prefix of a progress line.
const PREFIX: &[u8] = b"::progress ";
/// The same after the end of another line.
const NEXT_LINE: &[u8] = b"\n::progress ";
/// Longest progress line. A longer line is ordinary output.
const LINE_BYTES: usize = 1 << 10;

/// Progress that a program reports: thousandths of the whole, and a text.
pub(crate) type ReportedProgress = (u16, String);

/// Removes progress lines from a stream that arrives in pieces of any size.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProgressFilter {
    /// Start of a line that may be a progress line.
    pending: Vec<u8>,
    /// True while the current line is ordinary output.
    ordinary: bool,
}

impl ProgressFilter {
    /// Returns the ordinary output of this piece and of text held back before it, and the last progress reported in it.
    pub(crate) fn filter_output<'a>(&mut self, piece: &'a [u8]) -> (Cow<'a, [u8]>, Option<ReportedProgress>) {
        if self.is_ordinary(piece) {
            // Only a line that has begun goes on in the next piece.
            self.ordinary = !piece.ends_with(b"\n") && (self.ordinary || !piece.is_empty());
            return (Cow::Borrowed(piece), None);
        }
        let (mut ordinary, mut reported) = (Vec::with_capacity(self.pending.len() + piece.len()), None);
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            let ends = part.ends_with(b"\n");
            if self.ordinary {
                ordinary.extend_from_slice(part);
                self.ordinary = !ends;
                continue;
            }
            if self.pending.is_empty() && !may_be_progress(part) {
                ordinary.extend_from_slice(part);
                self.ordinary = !ends;
                continue;
            }
            self.pending.extend_from_slice(part);
            match read(&self.pending).filter(|_| ends) {
                Some(progress) => reported = Some(progress),
                None if !ends && may_be_progress(&self.pending) => continue,
                None => {
                    ordinary.append(&mut self.pending);
                    self.ordinary = !ends;
                }
            }
            self.pending.clear();
        }
        (Cow::Owned(ordinary), reported)
    }

    /// Returns true if no line of a piece can be a progress line. Most output is passed on by this test alone.
    fn is_ordinary(&self, piece: &[u8]) -> bool {
        let last_line = &piece[memrchr(b'\n', piece).map_or(0, |at| at + 1)..];
        let is_prefix = |line: &[u8]| !line.is_empty() && PREFIX.starts_with(line);
        let may_begin = !self.ordinary && piece.starts_with(PREFIX);
        let may_go_on = (last_line.len() < piece.len() || !self.ordinary) && is_prefix(last_line);
        self.pending.is_empty() && !may_begin && !may_go_on && memmem::find(piece, NEXT_LINE).is_none()
    }

    /// Returns the text held back at the end of the stream.
    pub(crate) fn flush(&mut self) -> Vec<u8> {
        let pending = std::mem::take(&mut self.pending);
        if read(&pending).is_some() { Vec::new() } else { pending }
    }
}

/// Returns true if a line with this beginning may be a progress line.
fn may_be_progress(line: &[u8]) -> bool {
    line.len() <= LINE_BYTES && (line.starts_with(PREFIX) || PREFIX.starts_with(line))
}

/// Parses a complete line. Returns `None` for ordinary output.
fn read(line: &[u8]) -> Option<ReportedProgress> {
    if line.len() > LINE_BYTES {
        return None;
    }
    let text = std::str::from_utf8(line.strip_prefix(PREFIX)?).ok()?.trim();
    let (value, text) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let mut text = plain_text(text).trim().replace('\t', " ");
    text.truncate(text::truncated(&text, PROGRESS_TEXT_BYTES).len());
    Some((thousandths(value)?, text))
}

/// Parses a number from 0 to 1, such as `0.4`, as thousandths.
fn thousandths(text: &str) -> Option<u16> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || !digits(decimals) {
        return None;
    }
    let part: u16 = format!("{decimals:0<3}").get(..3)?.parse().ok()?;
    match whole.parse().ok()? {
        0_u16 => Some(part),
        1 if decimals.bytes().all(|byte| byte == b'0') => Some(1_000),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(stream: &[u8], step: usize) -> (String, Vec<ReportedProgress>) {
        let (mut filter, mut ordinary, mut reported) = (ProgressFilter::default(), Vec::new(), Vec::new());
        for piece in stream.chunks(step) {
            let (output, progress) = filter.filter_output(piece);
            ordinary.extend_from_slice(&output);
            reported.extend(progress);
        }
        ordinary.extend(filter.flush());
        (String::from_utf8(ordinary).unwrap(), reported)
    }

    #[test]
    fn progress_is_taken_out_of_a_stream_however_it_is_cut() {
        let stream = b"one\n::progress 0.4 half way\ntwo :\n:\n::progressive\n::progress 1\r\n\n::\nthree";
        let expected = "one\ntwo :\n:\n::progressive\n\n::\nthree";
        for step in [1, 2, 5, 11, 12] {
            let (ordinary, reported) = filtered(stream, step);
            assert_eq!(
                (ordinary.as_str(), reported),
                (expected, vec![(400, "half way".into()), (1_000, String::new())]),
                "{step}"
            );
        }
        assert_eq!(filtered(stream, 1000).1, [(1_000, String::new())], "the last one of a piece is the news");
    }

    #[test]
    fn what_is_no_progress_is_output() {
        for line in [
            "::progress\n",
            "::progress \n",
            "::progress soon\n",
            "::progress 1.1\n",
            "::progress 2\n",
            "::progress -0.5\n",
            "::progress 0.\n",
            "x ::progress 0.5\n",
            "::progress 0.5\u{7f}\n",
        ] {
            assert_eq!(filtered(line.as_bytes(), 3), (line.to_owned(), Vec::new()));
        }
        let long = format!("::progress 0.5 {}\n::progress 0.25\n", "x".repeat(5_000));
        let (ordinary, reported) = filtered(long.as_bytes(), 100);
        assert_eq!((ordinary.len(), reported), (5_016, vec![(250, String::new())]));
        // The end of the stream also ends a line.
        assert_eq!(filtered(b"::progress 0.5", 3).0, "");
    }

    #[test]
    fn a_text_is_bounded_and_holds_no_control_characters() {
        let (_, reported) =
            filtered(format!("::progress 0.0619 a\u{7}\tb{}\n", "\u{e4}".repeat(300)).as_bytes(), 4096);
        let (value, text) = &reported[0];
        assert_eq!((*value, text.len(), text.starts_with("a b\u{e4}")), (61, PROGRESS_TEXT_BYTES - 1, true));
    }

    #[test]
    fn the_text_of_progress_has_no_colours() {
        assert_eq!(read(b"::progress 0.5 \x1b[32mframe\t7\x1b[0m\n"), Some((500, "frame 7".to_string())));
    }
}
