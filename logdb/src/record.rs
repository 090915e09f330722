//! Log records: one line of a log with time, level, source and text.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;

use protocol::JobId;
use serde::{Deserialize, Serialize};

use crate::limits;

pub use system::clock::{time_text, wall_ms as now_ms};

/// Source of facts of the ledger.
pub const CLUSTER: &str = "cluster";

/// Severity of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Details for finding faults in the program.
    Debug,
    /// Normal operation.
    Info,
    /// A problem that the cluster handles itself.
    Warn,
    /// A problem that needs an operator.
    Error,
}

impl Level {
    /// All levels. The log store keeps a level as its index here.
    pub(crate) const ALL: [Self; 4] = [Self::Debug, Self::Info, Self::Warn, Self::Error];

    /// Returns the level's name in the public API.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }

    /// Returns the level with this name in the public API.
    #[must_use]
    pub fn of_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.word() == word)
    }
}

/// A log record. [`Record::new`] escapes control characters, so that a record is always a single line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// `cluster` for facts of the ledger, `NAME/INCARNATION` for a container's own lines.
    pub source: Arc<str>,
    /// Number within the source, from 1.
    pub seq: u64,
    /// Wall time in milliseconds since 1970, serialized as RFC 3339.
    #[serde(rename = "time", with = "rfc3339")]
    pub time_ms: u64,
    /// Severity.
    pub level: Level,
    /// Category of the line, such as `accepted`, `dispatched` or `promoted`.
    pub event: Cow<'static, str>,
    /// The job that the line is about.
    #[serde(default, with = "job_text")]
    pub job: Option<JobId>,
    /// Name of the node that the line is about.
    pub node: Arc<str>,
    /// The text.
    pub message: String,
    /// Whether the line says nothing but what a fact of the ledger says, or a line of the node that it is about.
    #[serde(rename = "redundant", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_redundant: bool,
}

impl Record {
    /// Creates a record. Escapes control characters and truncates long texts.
    #[must_use]
    #[expect(
        clippy::too_many_arguments,
        reason = "a record has eight fields and no sensible default for any"
    )]
    pub fn new(
        source: impl Into<Arc<str>>,
        seq: u64,
        time_ms: u64,
        level: Level,
        event: impl Into<Cow<'static, str>>,
        job: Option<JobId>,
        node: &str,
        message: &str,
    ) -> Self {
        let event = escaped(event.into(), limits::NAME_BYTES);
        let (node, message) = (safe_name(node), escape(message, limits::MESSAGE_BYTES).into_owned());
        Self { source: source.into(), seq, time_ms, level, event, job, node, message, is_redundant: false }
    }

    /// Formats the line for people: number, time, level, node and message.
    #[must_use]
    pub fn text(&self) -> String {
        let level = self.level.word();
        format!("{} {} {level} {} {}", self.seq, time_text(self.time_ms), self.node, self.message)
    }

    /// Formats the record as one JSON object.
    #[must_use]
    pub fn json(&self) -> String {
        json_line(self)
    }
}

/// Formats a value of texts and numbers as one line of JSON, without a line end.
pub(crate) fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value)
        .unwrap_or_else(|error| unreachable!("texts and numbers are always JSON: {error}"))
}

/// Like [`escape`], but takes the text.
pub(crate) fn escaped(text: Cow<'_, str>, most_bytes: usize) -> Cow<'_, str> {
    match escape(&text, most_bytes) {
        Cow::Borrowed(_) => text,
        Cow::Owned(escaped) => Cow::Owned(escaped),
    }
}

/// Escapes and truncates a node name for a record.
pub(crate) fn safe_name(name: &str) -> Arc<str> {
    Arc::from(escape(name, limits::NAME_BYTES))
}

/// Escapes characters that could control a terminal or fake another line: control characters, line and paragraph separators, and
/// marks that change the text direction. Truncates after `most_bytes` and appends how much is missing. Returns safe text
/// unchanged.
#[must_use]
pub fn escape(text: &str, most_bytes: usize) -> Cow<'_, str> {
    let is_plain = |byte: u8| (0x20..0x7f).contains(&byte);
    if text.len() <= most_bytes && (text.bytes().all(is_plain) || !text.chars().any(is_unsafe)) {
        return Cow::Borrowed(text);
    }
    let mut safe = String::with_capacity(text.len().min(most_bytes) + 32);
    for (at, c) in text.char_indices() {
        if at + c.len_utf8() > most_bytes {
            let _ = write!(safe, "… ({} bytes more)", text.len() - at);
            break;
        }
        if is_unsafe(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    Cow::Owned(safe)
}

fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}' | '\u{2029}' | '\u{200e}' | '\u{200f}' | '\u{61c}')
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

mod rfc3339 {
    use std::time::UNIX_EPOCH;

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(time_ms: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&super::time_text(*time_ms))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let text = String::deserialize(from)?;
        let time = humantime::parse_rfc3339(&text).map_err(D::Error::custom)?;
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

mod job_text {
    use protocol::JobId;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(job: &Option<JobId>, to: S) -> Result<S::Ok, S::Error> {
        match job {
            Some(job) => to.collect_str(job),
            None => to.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<JobId>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| text.parse().map_err(D::Error::custom)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_one_line_whatever_its_message_holds() {
        let evil = "a\nb\r\u{1b}[31mred\u{0}\u{202e}rtl\u{2028}end";
        let record = Record::new("n/1", 7, 0, Level::Info, "accepted", None, "n\n1", evil);
        assert_eq!(
            record.text(),
            "7 1970-01-01T00:00:00.000Z info n\\n1 a\\nb\\r\\u{1b}[31mred\\u{0}\\u{202e}rtl\\u{2028}end"
        );
        assert_eq!(record.json().lines().count(), 1);
        assert_eq!(
            escape(&record.message, limits::MESSAGE_BYTES),
            record.message,
            "escaping twice changes nothing"
        );
    }

    #[test]
    fn json_has_the_names_of_the_contract_and_reads_back() {
        let job: JobId = "01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap();
        let record =
            Record::new("cluster", 3, 1_700_000_000_123, Level::Warn, "lost", Some(job), "w", "gone");
        let line = record.json();
        assert_eq!(
            line,
            r#"{"source":"cluster","seq":3,"time":"2023-11-14T22:13:20.123Z","level":"warn","event":"lost","job":"01ARZ3NDEKTSV4RRFFQ69G5FAV","node":"w","message":"gone"}"#
        );
        assert_eq!(serde_json::from_str::<Record>(&line).unwrap(), record);
    }

    #[test]
    fn a_long_message_is_cut_at_a_character_and_says_how_much_is_missing() {
        let long = "ä".repeat(limits::MESSAGE_BYTES);
        let record = Record::new("n/1", 1, 0, Level::Info, "x", None, "n", &long);
        assert!(record.message.len() < limits::MESSAGE_BYTES + 40);
        assert!(record.message.ends_with("… (8192 bytes more)"), "{}", &record.message[8180..]);
    }
}
