//! Finds single lines of secrets in a stream. There may be thousands, so one automaton (Aho and Corasick) looks for all at once.

use std::collections::VecDeque;
use std::ops::Range;

use protocol::secret::LEAST_VALUE_BYTES;

/// The search in one stream.
#[derive(Clone)]
pub(super) struct LineSearch {
    /// One for each beginning of a line, shorter ones first. The first is the empty one.
    states: Vec<State>,
    /// The last byte of each state.
    bytes: Vec<u8>,
    current: usize,
}

#[derive(Clone, Default)]
struct State {
    length: usize,
    /// The states that are one byte longer.
    next: Range<usize>,
    /// The longest other state with which this one ends.
    fallback: usize,
    /// The length of the longest line with which it ends, or 0.
    found: usize,
}

/// The lines that are long enough to be secret, as they are and as `echo $VALUE` prints them.
fn lines_of(value: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for line in value.split(['\n', '\r']) {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        lines.extend([line.trim_ascii().to_string(), words.join(" ")]);
    }
    lines.retain(|line| line.len() >= LEAST_VALUE_BYTES && line != value);
    lines
}

impl LineSearch {
    pub(super) fn new<'a>(values: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut lines = Vec::new();
        for value in values {
            lines.extend(lines_of(&String::from_utf8_lossy(value)).into_iter().map(String::into_bytes));
        }
        lines.sort();
        lines.dedup();
        let mut search = Self { states: vec![State::default()], bytes: vec![0], current: 0 };
        // For each state that has no next ones yet, the lines that begin with it.
        let mut waiting = VecDeque::from([&lines[..]]);
        let mut parent = 0;
        while let Some(group) = waiting.pop_front() {
            let at = search.states[parent].length;
            let first = search.states.len();
            let longer = &group[group.partition_point(|line| line.len() == at)..];
            for same in longer.chunk_by(|one, other| one[at] == other[at]) {
                let byte = same[0][at];
                let length = at + 1;
                let fallback = if at == 0 { 0 } else { search.after(search.states[parent].fallback, byte) };
                let found = if same[0].len() == length { length } else { search.states[fallback].found };
                search.states.push(State { length, next: 0..0, fallback, found });
                search.bytes.push(byte);
                waiting.push_back(same);
            }
            search.states[parent].next = first..search.states.len();
            parent += 1;
        }
        search
    }

    fn after(&self, mut state: usize, byte: u8) -> usize {
        loop {
            let next = self.states[state].next.clone();
            if let Some(position) = memchr::memchr(byte, &self.bytes[next.clone()]) {
                return next.start + position;
            }
            if state == 0 {
                return 0;
            }
            state = self.states[state].fallback;
        }
    }

    /// Searches `pending` from `start` on, and marks the bytes of lines. Returns how many at its end may still become a line.
    pub(super) fn mark(&mut self, pending: &mut [(u8, bool)], start: usize) -> usize {
        if self.states.len() == 1 {
            return 0;
        }
        let mut lines = Vec::new();
        for (end, (byte, _)) in (start + 1..).zip(&pending[start..]) {
            self.current = self.after(self.current, *byte);
            let found = self.states[self.current].found;
            if found > 0 {
                lines.push(end - found..end);
            }
        }
        // From the end, so that no byte is marked twice.
        let mut marked_from = pending.len();
        for line in lines.into_iter().rev() {
            if line.start < marked_from {
                for (_, is_secret) in &mut pending[line.start..line.end.min(marked_from)] {
                    *is_secret = true;
                }
                marked_from = line.start;
            }
        }
        self.states[self.current].length
    }
}
