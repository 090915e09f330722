//! Log lines.

use crate::is_default;

objects! {
    /// Log lines, newest first.
    #[cfg_attr(test, schemars(rename = "Logs", bound = "T: schemars::JsonSchema + Default + serde::Serialize"))]
    pub struct Logs<T = LogLine> {
        pub items: Vec<T>,
        /// The parameter `before` of the next older page.
        pub next: Option<u64>,
        /// The parameter `after` of the lines that come later.
        pub prev: Option<u64>,
        /// Missing lines that the log store can still get.
        pub behind: Vec<LogGap>,
        /// Missing lines that it cannot get, among those of the page.
        #[serde(skip_serializing_if = "is_default")]
        pub lost: Vec<LogGap>,
        #[serde(skip_serializing_if = "is_default")]
        pub bars: Vec<LogBar>,
        /// Nodes that did not answer, so that lines of theirs are missing.
        #[serde(skip_serializing_if = "is_default")]
        pub unanswered: Vec<String>,
        /// Without a log store: the parameter `cursor` of the lines that come later.
        #[serde(skip_serializing_if = "is_default")]
        pub cursor: Option<String>,
    }

    /// One line of a log.
    pub struct LogLine {
        /// Its number in the log store.
        #[serde(skip_serializing_if = "is_default")]
        pub n: Option<u64>,
        /// In the log store: the number of its node, as in `Container 2`.
        #[serde(skip_serializing_if = "is_default")]
        pub container: Option<u32>,
        /// `cluster` for facts of the ledger, else the process and its run.
        pub source: String,
        /// Its number at its source.
        pub seq: u64,
        pub time: String,
        pub level: String,
        pub event: String,
        pub job: Option<String>,
        pub node: String,
        pub message: String,
        /// Whether another line says the same.
        #[serde(skip_serializing_if = "is_default")]
        pub redundant: bool,
    }

    /// Missing log lines of one source.
    pub struct LogGap {
        pub source: String,
        /// How many they are.
        pub missing: u64,
        /// Of lost lines: the time of the line after them.
        #[serde(skip_serializing_if = "is_default")]
        pub time: String,
    }

    /// The number of matching lines in a part of the time.
    pub struct LogBar {
        /// The beginning of the part.
        pub time: String,
        pub lines: u64,
    }
}
