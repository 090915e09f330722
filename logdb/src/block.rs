//! Blocks: many lines of one source in one message, with each text once and about 20 bytes for each line.
//!
//! ```text
//!   PREFIX, then in postcard: source, container number, kinds, lines (kind, number, time, job)
//! ```
//! Number and time of a line are differences to those of the line before.

use std::collections::HashMap;
use std::sync::Arc;

use protocol::JobId;
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::line::{Line, LineKind};
use crate::record::escape;

/// The first bytes of a block, with its version. No text in UTF-8 begins so.
const PREFIX: &[u8] = b"\xffULB1";
/// Most bytes of a line in a block, and of a kind beside its texts.
const LINE_BYTES: usize = 40;

/// Lines of one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) source: Arc<str>,
    /// The number of the container that sends them.
    pub(crate) number: Option<u32>,
    pub(crate) lines: Vec<Line>,
}

#[derive(Serialize, Deserialize)]
struct PackedBlock<Kind> {
    source: Arc<str>,
    number: Option<u32>,
    kinds: Vec<Kind>,
    lines: Vec<PackedLine>,
}

#[derive(Serialize, Deserialize)]
struct PackedLine {
    kind: usize,
    seq_step: u64,
    time_step_ms: i64,
    job: Option<[u8; 16]>,
}

/// Encodes the first of these lines that fit into `most_bytes`, at least one. Returns the block and the number of its lines.
pub(crate) fn encode(
    source: &Arc<str>,
    number: Option<u32>,
    lines: &[Line],
    most_bytes: usize,
) -> (Vec<u8>, usize) {
    let mut block = PackedBlock { source: Arc::clone(source), number, kinds: Vec::new(), lines: Vec::new() };
    let mut known: HashMap<&LineKind, usize> = HashMap::new();
    let (mut bytes, mut seq, mut time_ms) = (LINE_BYTES + source.len(), 0, 0);
    for line in lines {
        let found = known.get(&*line.kind).copied();
        bytes += LINE_BYTES + found.map_or(LINE_BYTES + line.kind.text_bytes(), |_| 0);
        if bytes > most_bytes && !block.lines.is_empty() {
            break;
        }
        let kind = found.unwrap_or_else(|| {
            known.insert(&line.kind, block.kinds.len());
            block.kinds.push(&*line.kind);
            block.kinds.len() - 1
        });
        block.lines.push(PackedLine {
            kind,
            seq_step: line.seq.wrapping_sub(seq),
            time_step_ms: line.time_ms.wrapping_sub(time_ms).cast_signed(),
            job: line.job.map(|job| job.0.to_be_bytes()),
        });
        (seq, time_ms) = (line.seq, line.time_ms);
    }
    match postcard::to_extend(&block, PREFIX.to_vec()) {
        Ok(bytes) => (bytes, block.lines.len()),
        Err(error) => unreachable!("texts and numbers can always be encoded: {error}"),
    }
}

/// Returns true if these bytes begin as a block does.
pub(crate) fn is_block(bytes: &[u8]) -> bool {
    bytes.starts_with(PREFIX)
}

/// Decodes a block and escapes its texts, because the sender is not trusted. Returns `None` if it is invalid.
pub(crate) fn decode(bytes: &[u8]) -> Option<Block> {
    let block: PackedBlock<LineKind> = postcard::from_bytes(bytes.strip_prefix(PREFIX)?).ok()?;
    if block.lines.len() > limits::PAGE_LINES_MOST || block.source.len() > 2 * limits::NAME_BYTES {
        return None;
    }
    let kinds: Vec<Arc<LineKind>> = block.kinds.into_iter().map(|kind| Arc::new(kind.escaped())).collect();
    let (mut seq, mut time_ms) = (0_u64, 0_u64);
    let lines = block.lines.into_iter().map(|line| {
        seq = seq.checked_add(line.seq_step).filter(|next| *next > seq && i64::try_from(*next).is_ok())?;
        time_ms = time_ms.wrapping_add_signed(line.time_step_ms);
        let job = line.job.map(|job| JobId(u128::from_be_bytes(job)));
        Some(Line { seq, time_ms, job, kind: Arc::clone(kinds.get(line.kind)?) })
    });
    let source = Arc::from(escape(&block.source, 2 * limits::NAME_BYTES));
    Some(Block { source, number: block.number, lines: lines.collect::<Option<_>>()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Level, Record};

    fn line(seq: u64, text: &str) -> Line {
        let job = (!seq.is_multiple_of(5)).then_some(JobId(u128::from(seq) << 90));
        let text = job.map_or(text.to_string(), |job| format!("{text} {job}"));
        Line::of_record(Record::new("n/1", seq, 9_000 - seq % 3, Level::Info, "e", job, "n", &text), None)
    }

    #[test]
    fn blocks_have_all_lines_and_stay_within_their_size() {
        let source: Arc<str> = Arc::from("n/1");
        let long = "x".repeat(limits::MESSAGE_BYTES);
        let texts = |seq: u64| match seq % 100 {
            0 => format!("{seq}{long}"),
            kind => format!("of kind {}", kind % 4),
        };
        let lines: Vec<Line> = (7..5_000).map(|seq| line(seq, &texts(seq))).collect();
        let (mut read, mut all_bytes) = (Vec::new(), 0);
        while read.len() < lines.len() {
            let (bytes, count) = encode(&source, Some(2), &lines[read.len()..], limits::FRAME_BYTES);
            let block = decode(&bytes).unwrap();
            assert!(bytes.len() <= limits::FRAME_BYTES && block.lines.len() == count);
            assert_eq!((&block.source, block.number), (&source, Some(2)));
            all_bytes += bytes.len();
            read.extend(block.lines);
        }
        assert_eq!(read, lines);
        assert!(all_bytes < 22 * lines.len() + 51 * limits::MESSAGE_BYTES, "{all_bytes}");
    }

    #[test]
    fn a_damaged_block_is_refused_or_has_plain_text() {
        let lines: Vec<Line> = (1..20).map(|seq| line(seq, "text")).collect();
        let (bytes, _) = encode(&Arc::from("n/1"), None, &lines, usize::MAX);
        for at in 0..bytes.len() {
            assert_eq!(decode(&bytes[..at]), None, "cut at {at}");
            for byte in [0, b'\n', 0x7f, 0xff] {
                let mut changed = bytes.clone();
                changed[at] = byte;
                let Some(block) = decode(&changed) else { continue };
                assert!(block.lines.is_sorted_by(|a, b| a.seq < b.seq));
                let is_plain = |line: &Line| !line.record(&block.source).text().contains(char::is_control);
                assert!(block.lines.iter().all(is_plain) && !block.source.contains(char::is_control));
            }
        }
    }
}
