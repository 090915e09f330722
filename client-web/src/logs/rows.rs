//! The rows of a page of log lines: what a search has found, the neighbours of a chosen line, and what is missing between them.

use std::collections::BTreeSet;
use std::ops::Range;

use api_types::{LogGap, LogLine, Logs};

use super::address::LogAddress;
use crate::limits::{LOG_PAGE_LINES, LOG_ROWS_BYTES};
use crate::text;

/// Bytes of markup around the text of a line.
const MARKUP_BYTES: usize = 330;
/// Links that repeat the search beside those of the lines: in tabs, chart and buttons.
const OTHER_LINKS: usize = 25;
/// Most places that are marked in one line.
const MARKS: usize = 4;

pub(super) struct LogRows {
    pub(super) rows: Vec<LogRow>,
    /// Number of lines among them that match.
    pub(super) found: usize,
    /// Address of the next older page.
    pub(super) older: Option<String>,
}

pub(super) enum LogRow {
    Line(Box<LineRow>),
    /// Lines that are missing at this place.
    Gap(LogGap),
    /// The end of the neighbours of the chosen line.
    ContextEnd,
}

pub(super) struct LineRow {
    pub(super) line: LogLine,
    /// The message in parts, and whether each is a word of the search.
    pub(super) parts: Vec<(String, bool)>,
    pub(super) is_chosen: bool,
    /// It is shown only as a neighbour of the chosen line.
    pub(super) is_near: bool,
    /// Address of the line among its neighbours.
    pub(super) context: Option<String>,
}

impl LogRows {
    /// `near` are the neighbours of the chosen line. All lists begin with the newest, and all times have the same form.
    pub(super) fn new(found: Logs, near: Vec<LogLine>, address: &LogAddress) -> Self {
        let numbers = |lines: &[LogLine]| lines.iter().filter_map(|line| line.n).collect::<BTreeSet<u64>>();
        let (matching, neighbours, last_near) =
            (numbers(&found.items), numbers(&near), near.last().and_then(|line| line.n));
        let mut lines = found.items;
        if !near.is_empty() {
            lines.extend(near.into_iter().filter(|line| line.n.is_none_or(|n| !matching.contains(&n))));
            lines.sort_by(|one, other| (&other.time, other.n).cmp(&(&one.time, one.n)));
        }
        let words = marked_words(&address.q);
        let row = |line: LogLine| {
            let (line, n) = (text::log_line(line.clone()), line.n.unwrap_or(0));
            LineRow {
                parts: parts(&line.message, &words),
                is_chosen: line.n.is_some() && line.n == address.around(),
                is_near: neighbours.contains(&n) && !matching.contains(&n),
                context: line.n.filter(|n| !neighbours.contains(n)).map(|n| address.context(n, None)),
                line,
            }
        };
        let mut lines: Vec<LineRow> = lines.into_iter().map(row).collect();
        let fitting = fitting(&lines, LOG_ROWS_BYTES.saturating_sub(OTHER_LINKS * address.newest().len()));
        let is_cut = fitting.end < lines.len();
        let lines: Vec<LineRow> = lines.drain(fitting).collect();
        let older = if is_cut { lines.last().and_then(|row| row.line.n) } else { found.next };
        let count = lines.iter().filter(|row| !row.is_near).count();
        let mut gaps = found.lost.into_iter().peekable();
        let mut rows = Vec::with_capacity(lines.len());
        for row in lines {
            while let Some(gap) = gaps.next_if(|gap| gap.time > row.line.time) {
                rows.push(LogRow::Gap(gap));
            }
            let ends_context = last_near.is_some() && row.line.n == last_near;
            rows.push(LogRow::Line(Box::new(row)));
            rows.extend(ends_context.then_some(LogRow::ContextEnd));
        }
        rows.extend(gaps.filter(|_| !is_cut).map(LogRow::Gap));
        Self { rows, found: count, older: older.map(|n| address.with(&[("before", &n.to_string())])) }
    }

    /// The same for lines from the nodes. They have no common numbers, so the next page begins at a time.
    pub(super) fn of_nodes(lines: Vec<LogLine>, address: &LogAddress, now_ms: u64) -> Self {
        let skip = address.skip().min(lines.len());
        let found = Logs { items: lines[skip..].to_vec(), ..Logs::default() };
        let mut rows = Self::new(found, Vec::new(), address);
        let (shown, rest) = lines.split_at(skip + rows.found);
        let has_older = !rest.is_empty() || rows.found == LOG_PAGE_LINES;
        if let Some(oldest) = shown.last().filter(|_| has_older) {
            let at_that_time = shown.iter().filter(|line| line.time == oldest.time).count();
            rows.older = address.up_to(&oldest.time, at_that_time, now_ms);
        }
        rows
    }
}

/// The lines that a page has room for: those nearest to the chosen one, or else the newest.
fn fitting(lines: &[LineRow], room_bytes: usize) -> Range<usize> {
    let bytes = |row: &LineRow| {
        let escaped = row.line.message.matches(['<', '>', '&', '"', '\'']).count() * 4;
        let link = row.context.as_ref().map_or(0, String::len);
        MARKUP_BYTES + row.line.node.len() + row.line.message.len() + escaped + link + 7 * row.parts.len()
    };
    let middle = lines.iter().position(|row| row.is_chosen).unwrap_or(0);
    let mut nearest: Vec<usize> = (0..lines.len()).collect();
    nearest.sort_by_key(|at| at.abs_diff(middle));
    let (mut range, mut used) = (middle..middle, 0);
    for at in nearest {
        used += bytes(&lines[at]);
        if used > room_bytes && !range.is_empty() {
            break;
        }
        range = range.start.min(at)..range.end.max(at + 1);
    }
    range
}

/// The words and phrases that a search asks for, in lower case.
fn marked_words(search: &str) -> Vec<String> {
    let is_filter = |word: &str| {
        ["node:", "level:", "event:", "source:", "job:", "-"].iter().any(|start| word.starts_with(start))
    };
    let (search, mut words, mut is_left_out) = (search.to_ascii_lowercase(), Vec::new(), false);
    for (part, is_quoted) in search.split('"').zip([false, true].into_iter().cycle()) {
        if !is_quoted {
            let plain = part.split_whitespace().filter(|word| *word != "or" && !is_filter(word));
            words.extend(plain.map(|word| word.trim_end_matches('*').to_string()));
            is_left_out = part.ends_with(['-', ':']);
        } else if !is_left_out {
            words.push(part.to_string());
        }
    }
    words.retain(|word| !word.trim().is_empty());
    words
}

/// Splits a message at the words of the search. As in the search, a word is found only where one begins.
fn parts(message: &str, words: &[String]) -> Vec<(String, bool)> {
    let (lower, mut parts, mut done) = (message.to_ascii_lowercase(), Vec::new(), 0);
    for _ in 0..MARKS {
        let find = |word: &String| {
            let mut places = lower[done..].match_indices(word.as_str()).map(|(at, _)| done + at);
            places.find(|at| !lower[..*at].ends_with(char::is_alphanumeric)).map(|at| (at, at + word.len()))
        };
        let Some((start, end)) = words.iter().filter_map(find).min() else { break };
        parts.extend([(message[done..start].to_string(), false), (message[start..end].to_string(), true)]);
        done = end;
    }
    parts.push((message[done..].to_string(), false));
    parts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(numbers: &[u64], message: &str) -> Vec<LogLine> {
        let line = |n: &u64| LogLine {
            n: Some(*n),
            time: format!("{n:03}"),
            message: message.into(),
            ..LogLine::default()
        };
        numbers.iter().map(line).collect()
    }

    fn told(rows: &LogRows) -> Vec<String> {
        let tell = |row: &LogRow| match row {
            LogRow::Line(row) if row.is_chosen => format!("[{}]", row.line.time),
            LogRow::Line(row) if row.is_near => format!("({})", row.line.time),
            LogRow::Line(row) => row.line.time.clone(),
            LogRow::Gap(gap) => format!("gap {}", gap.time),
            LogRow::ContextEnd => "end".to_string(),
        };
        rows.rows.iter().map(tell).collect()
    }

    #[test]
    fn pages_of_lines_from_the_nodes_go_on_within_a_millisecond() {
        let line = |seq| LogLine { seq, time: "2026-01-01T00:00:00.000Z".into(), ..LogLine::default() };
        let first = LogRows::of_nodes((0..100).map(line).collect(), &LogAddress::default(), 0);
        assert_eq!(first.older.as_deref(), Some("/logs?to=2026-01-01T00%3A00%3A00.001Z&skip=100"));
        let address: LogAddress = serde_json::from_value(json!({"skip": "100"})).unwrap();
        let second = LogRows::of_nodes((0..130).map(line).collect(), &address, 0);
        assert!(matches!(&second.rows[0], LogRow::Line(row) if row.line.seq == 100));
        assert_eq!((second.found, second.older), (30, None));
    }

    #[test]
    fn missing_lines_stand_between_their_neighbours() {
        let lost =
            ["006", "003", "002"].map(|time| LogGap { time: time.to_string(), ..LogGap::default() }).into();
        let rows = LogRows::new(
            Logs { items: lines(&[5, 3, 1], ""), lost, ..Logs::default() },
            Vec::new(),
            &LogAddress::default(),
        );
        assert_eq!(told(&rows), ["gap 006", "005", "003", "gap 003", "gap 002", "001"]);
    }

    #[test]
    fn neighbours_stand_among_the_found_lines_and_long_lines_make_a_shorter_page() {
        let address: LogAddress = serde_json::from_value(json!({"around": "50"})).unwrap();
        let found =
            |message: &str| Logs { items: lines(&[90, 80, 51, 50, 20, 10], message), ..Logs::default() };
        let rows = LogRows::new(found("short"), lines(&[52, 51, 50, 49], "short"), &address);
        assert_eq!(told(&rows), ["090", "080", "(052)", "051", "[050]", "(049)", "end", "020", "010"]);
        assert_eq!((rows.found, rows.older), (6, None));
        let rows = LogRows::new(found(&"x".repeat(LOG_ROWS_BYTES / 4)), Vec::new(), &address);
        assert_eq!(told(&rows), ["051", "[050]", "020"]);
        assert_eq!(rows.older.unwrap(), "/logs?before=20");
    }

    #[test]
    fn the_words_of_a_search_are_marked_and_its_filters_are_not() {
        let words = marked_words(r#""Connection refused" or db* node:db -retry -"no route""#);
        assert_eq!(words, ["connection refused", "db"]);
        let parts = parts("é connection Refused: logdb db1", &words);
        let marked: Vec<&str> = parts.iter().filter(|part| part.1).map(|part| part.0.as_str()).collect();
        assert_eq!(marked, ["connection Refused", "db"]);
        assert_eq!(
            parts.into_iter().map(|part| part.0).collect::<String>(),
            "é connection Refused: logdb db1"
        );
    }
}
