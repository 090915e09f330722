//! Lines on their way into the store, and as they come out.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::block::{self, Block};
use crate::limits;
use crate::line::Line;
use crate::record::{Level, Record, escape, json_line, now_ms};
use crate::store::tables::LostRange;

/// Source of plain text lines. It cannot collide with a container's source, because those contain a `/`.
pub(crate) const TEXT: &str = "text";

/// Lines of one source for the writer of the store, in the order of their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreInput {
    /// The source under which the lines are numbered.
    pub(crate) key: Arc<str>,
    /// The number of the container that has sent them.
    pub(crate) number: Option<u32>,
    /// Where that source begins if it is new: lines up to this one are not missed.
    pub(crate) begin: Option<u64>,
    pub(crate) lines: Vec<Line>,
    /// What the source has no more.
    pub(crate) lost: Vec<LostRange>,
    /// Whether the store has asked for the lines.
    pub(crate) is_fetched: bool,
    /// Whether the store gets the facts of this source's cluster, so that it needs no lines that repeat them.
    pub(crate) has_facts: bool,
}

impl StoreInput {
    /// Parses one frame. Returns `None` if it has no line.
    pub(crate) fn read(frame: &[u8]) -> Option<Self> {
        if !block::is_block(frame) {
            return IncomingRecord::read(frame).map(Self::from);
        }
        let Block { source, number, lines } =
            block::decode(frame).filter(|block| is_container(&block.source))?;
        Some(Self { key: source, number, lines, ..Self::default() })
    }

    /// Returns true if the sender has numbered the lines. The store recognises duplicates by these numbers.
    pub(crate) fn is_numbered(&self) -> bool {
        &*self.key != TEXT
    }

    /// Returns true if a line only repeats a fact.
    pub(crate) fn has_redundant(&self) -> bool {
        self.lines.iter().any(|line| line.kind.is_redundant)
    }

    /// Memory usage if no lines share their kind.
    pub(crate) fn weight_bytes(&self) -> usize {
        size_of::<Self>() + self.lines.iter().map(Line::weight_bytes).sum::<usize>()
    }
}

impl From<IncomingRecord> for StoreInput {
    /// Escapes and truncates all texts again, because the sender is not trusted.
    fn from(IncomingRecord { record, number }: IncomingRecord) -> Self {
        let key = Arc::from(escape(&record.source, 2 * limits::NAME_BYTES));
        Self { key, number, lines: vec![Line::of_record(record, None)], ..Self::default() }
    }
}

/// Facts of the ledger are fetched, so nobody can send false ones.
fn is_container(source: &str) -> bool {
    source.contains('/') && source.len() <= 2 * limits::NAME_BYTES
}

/// A line that has got its number in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewLine {
    pub(crate) n: u64,
    /// The id of its source.
    pub(crate) source: i64,
    pub(crate) is_fact: bool,
    pub(crate) container: Option<u32>,
    pub(crate) line: Line,
}

impl NewLine {
    /// Formats the line as `<Log N, Container I: …>`.
    pub(crate) fn text(&self) -> String {
        numbered_text(self.n, self.container, &self.line.message())
    }

    /// Formats the line for consoles, as `I,message`.
    pub(crate) fn console(&self) -> String {
        format!("{},{}", container_text(self.container), self.line.message())
    }
}

fn numbered_text(n: u64, container: Option<u32>, message: &str) -> String {
    format!("<Log {n}, Container {}: {message}>", container_text(container))
}

fn container_text(container: Option<u32>) -> String {
    container.map_or_else(|| "-".to_string(), |number| number.to_string())
}

/// A record on its way to the store, with the console number of its container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IncomingRecord {
    #[serde(flatten)]
    pub(crate) record: Record,
    /// The founding node has 1, others follow in the order of joining, and client-web has 0. `None`: the node is not a member
    /// yet.
    #[serde(default)]
    pub(crate) number: Option<u32>,
}

impl IncomingRecord {
    /// Parses one frame. A frame that is not a valid record becomes a text line. Returns `None` for an empty frame.
    pub(crate) fn read(frame: &[u8]) -> Option<Self> {
        if frame.first() == Some(&b'{')
            && let Ok(incoming) = serde_json::from_slice::<Self>(frame)
            && incoming.is_plausible()
        {
            return Some(incoming);
        }
        let text = String::from_utf8_lossy(frame);
        let text = text.trim_end_matches(['\r', '\n', '\0']);
        if text.is_empty() {
            return None;
        }
        // The store numbers text lines when it writes them.
        let record = Record::new(TEXT, 0, now_ms(), Level::Info, "text", None, "", text);
        Some(Self { record, number: None })
    }

    /// Encodes the record as a frame.
    pub(crate) fn frame(&self) -> String {
        json_line(self)
    }

    fn is_plausible(&self) -> bool {
        is_container(&self.record.source) && (1..=i64::MAX.unsigned_abs()).contains(&self.record.seq)
    }
}

/// A log line in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct StoredLine {
    /// Number in the order of storing, from 1, without gaps.
    pub(crate) n: u64,
    /// Console number of the container that sent the line.
    pub(crate) container: Option<u32>,
    #[serde(flatten)]
    pub(crate) record: Record,
}

impl StoredLine {
    /// Formats the line as `<Log N, Container I: …>`.
    pub(crate) fn text(&self) -> String {
        numbered_text(self.n, self.container, &self.record.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(message: &str) -> Record {
        Record::new("w/1", 3, 1_000, Level::Warn, "lost", None, "w", message)
    }

    #[test]
    fn a_record_travels_with_its_containers_number() {
        let sent = IncomingRecord { record: record("gone"), number: Some(2) };
        assert!(sent.frame().contains("\"number\":2"));
        assert_eq!(IncomingRecord::read(sent.frame().as_bytes()), Some(sent));
        let unnumbered = IncomingRecord::read(record("gone").json().as_bytes()).unwrap();
        assert_eq!((unnumbered.record.seq, unnumbered.number), (3, None));
    }

    #[test]
    fn whatever_is_no_record_is_one_line_of_text() {
        for frame in [
            &b"FROM Client C_1 (class \"B\")\n"[..],
            b"{\"source\":",
            b"{}",
            b"\xff\xfe\x00\x01",
            b"{\"source\":\"text\",\"seq\":1,\"time\":\"2026-01-01T00:00:00Z\",\"level\":\"info\",\"event\":\"x\",\"node\":\"\",\"message\":\"m\"}",
            b"{\"source\":\"a/b\",\"seq\":0,\"time\":\"2026-01-01T00:00:00Z\",\"level\":\"info\",\"event\":\"x\",\"node\":\"\",\"message\":\"m\"}",
        ] {
            let read = IncomingRecord::read(frame).unwrap();
            assert_eq!((&*read.record.source, read.record.seq), (TEXT, 0), "{frame:?}");
            assert!(!read.record.message.contains('\n'));
        }
        assert_eq!(IncomingRecord::read(b""), None);
        assert_eq!(IncomingRecord::read(b"\r\n"), None);
    }

    #[test]
    fn a_strangers_record_cannot_change_a_terminal() {
        let mut evil = IncomingRecord { record: record("x"), number: None };
        evil.record.message = "a\u{1b}[31m\nfake".to_string();
        evil.record.source = Arc::from("a\n/b");
        let read = StoreInput::read(evil.frame().as_bytes()).unwrap();
        assert_eq!(read.lines[0].message(), "a\\u{1b}[31m\\nfake");
        assert_eq!(&*read.key, "a\\n/b");
    }

    #[test]
    fn nobody_can_send_facts() {
        let lines = [Line::of_record(record("x"), None)];
        let read = |source: &str| StoreInput::read(&block::encode(&Arc::from(source), None, &lines, 999).0);
        assert_eq!(read("w/1").map(|input| input.lines), Some(lines.to_vec()));
        assert_eq!([read("cluster"), read("cluster#1"), read(TEXT)], [None, None, None]);
    }

    #[test]
    fn the_seeds_form_names_number_and_container() {
        let line = Line::of_record(record("Is master container"), None);
        let mut stored = NewLine { n: 3, source: 1, is_fact: false, container: Some(1), line };
        assert_eq!(stored.text(), "<Log 3, Container 1: Is master container>");
        assert_eq!(stored.console(), "1,Is master container");
        stored.container = None;
        assert_eq!(stored.console(), "-,Is master container");
    }
}
