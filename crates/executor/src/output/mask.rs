//! Replaces the values of secrets in a stream that arrives in pieces. The search is that of Knuth, Morris and Pratt: it takes linear
//! time whatever a program prints, and tells how much of the end may still become a value.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::secret_lines::LineSearch;

const MASK: &[u8] = b"***";

/// Masks one stream. Values and their lines that touch or overlap get one mask.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SecretMask {
    searches: Vec<Search>,
    /// The bytes that are held back, and whether each is part of a value. Shorter than the longest value.
    pending: Vec<(u8, bool)>,
    is_in_mask: bool,
    /// Made for the first piece, and again after a handover, from the values and the bytes that are held back.
    #[serde(skip)]
    lines: Option<LineSearch>,
}

impl std::fmt::Debug for SecretMask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretMask(…)")
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Search {
    value: Vec<u8>,
    /// For each length of a match, the next shorter one.
    fallback: Vec<usize>,
    matched: usize,
}

impl Search {
    fn new(value: &[u8]) -> Self {
        let mut search = Self { value: value.to_vec(), fallback: vec![0, 0], matched: 0 };
        for byte in &value[1..] {
            search.step(*byte);
            search.fallback.push(search.matched);
        }
        Self { matched: 0, ..search }
    }

    /// Returns true if the byte completes the value.
    fn step(&mut self, byte: u8) -> bool {
        while self.matched > 0 && self.value[self.matched] != byte {
            self.matched = self.fallback[self.matched];
        }
        self.matched += usize::from(self.value[self.matched] == byte);
        let is_whole = self.matched == self.value.len();
        if is_whole {
            self.matched = self.fallback[self.matched];
        }
        is_whole
    }
}

impl SecretMask {
    pub(crate) fn new<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let searches = values.filter(|value| !value.is_empty()).map(|value| Search::new(value.as_bytes()));
        Self { searches: searches.collect(), ..Self::default() }
    }

    /// Returns what can be shown after this piece.
    pub(crate) fn push<'a>(&mut self, piece: &'a [u8]) -> Cow<'a, [u8]> {
        if self.searches.is_empty() {
            return Cow::Borrowed(piece);
        }
        let before = self.pending.len();
        self.pending.extend(piece.iter().map(|byte| (*byte, false)));
        for search in &mut self.searches {
            let mut marked = 0;
            for (end, byte) in (before + 1..).zip(piece) {
                if search.step(*byte) {
                    let start = (end - search.value.len()).max(std::mem::replace(&mut marked, end));
                    self.pending[start..end].iter_mut().for_each(|(_, is_secret)| *is_secret = true);
                }
            }
        }
        let unsearched = if self.lines.is_some() { before } else { 0 };
        let values = self.searches.iter().map(|search| &search.value[..]);
        let lines = self.lines.get_or_insert_with(|| LineSearch::new(values));
        let of_line = lines.mark(&mut self.pending, unsearched);
        let of_value = self.searches.iter().map(|search| search.matched).max().unwrap_or(0);
        Cow::Owned(self.release(of_line.max(of_value)))
    }

    /// Returns what was held back, and forgets the values.
    pub(crate) fn end(&mut self) -> Vec<u8> {
        std::mem::take(self).release(0)
    }

    fn release(&mut self, held: usize) -> Vec<u8> {
        let mut shown = Vec::with_capacity(self.pending.len());
        for (byte, is_secret) in self.pending.drain(..self.pending.len() - held) {
            match (is_secret, std::mem::replace(&mut self.is_in_mask, is_secret)) {
                (false, _) => shown.push(byte),
                (true, false) => shown.extend(MASK),
                (true, true) => {}
            }
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_in_pieces_of_any_size_also_where_they_overlap() {
        let text = b"aaabaab, abcdef; abcd abcdxy abc";
        for size in 1..=text.len() {
            let mut mask = SecretMask::new(["aabaa", "abcd", "cdef", "abcdxy"].into_iter());
            let shown: Vec<u8> = text.chunks(size).flat_map(|piece| mask.push(piece).into_owned()).collect();
            assert_eq!((&shown[..], &mask.end()[..]), (&b"a***b, ***; *** *** "[..], &b"abc"[..]), "{size}");
        }
    }

    #[test]
    fn lines_of_a_value_are_masked_in_pieces_of_any_size_also_after_a_handover() {
        let value = "{\r\n  first\tline\r\nsecond-line\nond-li\nline-three\nshort\n}";
        for (printed, expected) in [
            (value, "***"),
            ("{\r first line\r second-line ond-li line-three short }", "{\r ***\r *** *** *** short }"),
            ("> {\n>   first\tline\n> second-line\r\n> short\n", "> {\n>   ***\n> ***\r\n> short\n"),
            ("second-line-three, second-lid, first lin", "***, sec***d, first lin"),
            ("{\r\n  first\tline", "{\r\n  ***"),
        ] {
            for size in 1..=printed.len() {
                for hands_over in [false, true] {
                    let mut mask = SecretMask::new([value].into_iter());
                    let mut shown = Vec::new();
                    for piece in printed.as_bytes().chunks(size) {
                        shown.extend_from_slice(&mask.push(piece));
                        if hands_over {
                            mask = protocol::codec::decode(&protocol::codec::encode(&mask)).unwrap();
                        }
                    }
                    shown.extend(mask.end());
                    assert_eq!(String::from_utf8(shown).unwrap(), expected, "{size} {hands_over}");
                }
            }
        }
    }
}
