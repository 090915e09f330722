//! Up to which line each source was searched. The client keeps it, so any node can go on with a search.

use std::collections::BTreeMap;

use crate::limits;

/// The number of the last line by a hash of its source. Names would make the text too long.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor(BTreeMap<u32, u64>);

/// FNV-1a, which is the same on every node.
fn hash(source: &str) -> u32 {
    source.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

impl Cursor {
    /// Reads a result of [`Cursor::text`].
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut cursor = Self::default();
        for entry in text.split_terminator('_') {
            let (source, seq) = entry.split_once('.')?;
            cursor.0.insert(u32::from_str_radix(source, 16).ok()?, u64::from_str_radix(seq, 16).ok()?);
        }
        Some(cursor)
    }

    pub(super) fn text(&self) -> String {
        let entries: Vec<String> = self.0.iter().map(|(source, seq)| format!("{source:x}.{seq:x}")).collect();
        entries.join("_")
    }

    pub(super) fn get(&self, source: &str) -> Option<u64> {
        self.0.get(&hash(source)).copied()
    }

    pub(super) fn set(&mut self, source: &str, seq: u64) {
        self.0.insert(hash(source), seq);
    }

    /// Adds the sources that only `earlier` has, as far as there is room.
    pub(super) fn keep_others(&mut self, earlier: &Self) {
        for (source, seq) in &earlier.0 {
            if self.0.len() < limits::MERGE_CURSOR_SOURCES {
                self.0.entry(*source).or_insert(*seq);
            }
        }
    }
}
