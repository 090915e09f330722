//! The numbered lines of an output, and which of them a page has room for.

use std::ops::Range;

use ::text::plain_text;
use api_types::StreamPart;

use crate::limits::{LINE_CHARS, OUTPUT_HTML_BYTES};
use crate::screen::{self, Terminal};
use crate::text;

/// Approximate HTML around the text of a row.
const ROW_BYTES: usize = 100;
/// A line that comes so often in a row is shown once.
const FOLDED_REPEATS: usize = 5;
/// Most lines that are shown before the one that is asked for.
const LINES_BEFORE: usize = 20;
/// Characters that are shown before a match in a line that is too long.
const CHARS_BEFORE: usize = 200;

/// One line. Its number is its place, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Line<'a> {
    text: &'a str,
    is_stderr: bool,
}

/// A row of the output.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Row {
    Line {
        number: usize,
        html: String,
        is_stderr: bool,
    },
    /// Lines that are left out. `target` is the line to ask for to go on reading there.
    Fold {
        text: String,
        target: usize,
    },
}

/// All lines of an output.
pub(super) struct Lines<'a>(Vec<Line<'a>>);

impl<'a> Lines<'a> {
    pub(super) fn new(parts: &'a [StreamPart]) -> Self {
        let lines = |part: &'a StreamPart| {
            let is_stderr = part.stream == "stderr";
            part.text.split_terminator('\n').map(move |text| Line { text, is_stderr })
        };
        Self(parts.iter().flat_map(lines).collect())
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn has_stderr(&self) -> bool {
        self.0.iter().any(|line| line.is_stderr)
    }

    /// The numbers of the lines with this text, in any case.
    pub(super) fn find(&self, wanted: &str) -> Vec<usize> {
        let wanted = lower(wanted);
        let numbered = self.0.iter().zip(1..).filter(|_| !wanted.is_empty());
        numbered
            .filter(|(line, _)| lower(&plain_text(line.text)).contains(&wanted))
            .map(|(_, number)| number)
            .collect()
    }

    /// The last line that has this text, with its HTML.
    pub(super) fn last_with(&self, wanted: &str) -> Option<(usize, String)> {
        let has_it = |line: &Line<'_>| !wanted.is_empty() && plain_text(line.text).contains(wanted);
        let at = self.0.iter().rposition(has_it)?;
        Some((at + 1, screen::html(&shortened(self.0[at].text))))
    }

    /// The rows of a page: the beginning and the end, or the lines around `wanted` if it is not among those. `marked` is marked in them.
    pub(super) fn rows(&self, wanted: Option<usize>, marked: &str) -> Vec<Row> {
        let marked = lower(marked);
        let rows = self.beginning_and_end(&marked);
        let has =
            |wanted| rows.iter().any(|row| matches!(row, Row::Line { number, .. } if *number == wanted));
        match wanted.filter(|wanted| (1..=self.count()).contains(wanted) && !has(*wanted)) {
            Some(wanted) => self.around(wanted - 1, &marked),
            None => rows,
        }
    }

    fn beginning_and_end(&self, marked: &str) -> Vec<Row> {
        let (mut runs, mut from) = (Vec::new(), 0);
        for same in self.0.chunk_by(|a, b| a == b) {
            let length = if same.len() >= FOLDED_REPEATS { same.len() } else { 1 };
            runs.extend((from..from + same.len()).step_by(length).map(|at| at..at + length));
            from += same.len();
        }
        let bytes =
            |run: &Range<usize>| self.bytes(run.start, marked) + (run.len().min(2) - 1) * 2 * ROW_BYTES;
        let (head, head_bytes) = fitting(runs.iter().map(bytes), OUTPUT_HTML_BYTES / 5);
        let (tail, _) = fitting(runs[head..].iter().rev().map(bytes), OUTPUT_HTML_BYTES - head_bytes);
        let (head, hidden, tail) =
            (&runs[..head], &runs[head..runs.len() - tail], &runs[runs.len() - tail..]);
        let mut rows = self.shown(head.iter().cloned(), marked);
        if let Some((first, last)) = hidden.first().zip(hidden.last()) {
            rows.push(fold(first.start..last.end, first.start));
        }
        rows.extend(self.shown(tail.iter().cloned(), marked));
        rows
    }

    fn around(&self, at: usize, marked: &str) -> Vec<Row> {
        let bytes = |at| self.bytes(at, marked);
        let (before, used) = fitting((0..at).rev().take(LINES_BEFORE).map(bytes), OUTPUT_HTML_BYTES / 5);
        let (after, _) = fitting((at..self.count()).map(bytes), OUTPUT_HTML_BYTES - used);
        let (from, to) = (at - before, at + after.max(1));
        // The page before ends about where this one begins.
        let (earlier, _) = fitting((0..from).rev().map(bytes), OUTPUT_HTML_BYTES * 4 / 5);
        let mut rows = Vec::from_iter((from > 0).then(|| fold(0..from, from - earlier.max(1))));
        rows.extend(self.shown((from..to).map(|at| at..at + 1), marked));
        rows.extend((to < self.count()).then(|| fold(to..self.count(), to)));
        rows
    }

    /// The size of a line on the page.
    fn bytes(&self, at: usize, marked: &str) -> usize {
        ROW_BYTES + html(&mut Terminal::default(), self.0[at].text, marked).len()
    }

    /// The rows of runs of equal lines that follow each other.
    fn shown(&self, runs: impl Iterator<Item = Range<usize>>, marked: &str) -> Vec<Row> {
        let (mut terminals, mut rows) = ([Terminal::default(), Terminal::default()], Vec::new());
        for run in runs {
            let Line { text, is_stderr } = self.0[run.start];
            let html = html(&mut terminals[usize::from(is_stderr)], text, marked);
            rows.push(Row::Line { number: run.start + 1, html, is_stderr });
            if run.len() > 1 {
                let repeats = lines_text(&(run.start + 1..run.end));
                rows.push(Row::Fold {
                    text: format!("{repeats} repeat the same line"),
                    target: run.start + 2,
                });
            }
        }
        rows
    }
}

/// How many of the first sizes fit into `most_bytes`, and their sum.
fn fitting(sizes: impl Iterator<Item = usize>, most_bytes: usize) -> (usize, usize) {
    let sums = sizes.scan(0, |sum, bytes| {
        *sum += bytes;
        Some(*sum)
    });
    (1..).zip(sums.take_while(|sum| *sum <= most_bytes)).last().unwrap_or_default()
}

fn fold(hidden: Range<usize>, at: usize) -> Row {
    Row::Fold { text: format!("show {}", lines_text(&hidden)), target: at + 1 }
}

fn lines_text(places: &Range<usize>) -> String {
    let (first, last) = (text::count(places.start as u64 + 1), text::count(places.end as u64));
    if places.len() == 1 { format!("line {first}") } else { format!("lines {first} to {last}") }
}

/// Lower case with as many characters as the text has, so that places in it are places in the text.
fn lower(text: &str) -> String {
    text.chars().map(|letter| letter.to_lowercase().next().unwrap_or(letter)).collect()
}

/// What a terminal would show of a long line, as far as a page shows it.
fn shortened(line: &str) -> String {
    if line.len() <= LINE_CHARS { line.to_string() } else { text::cut(&plain_text(line), LINE_CHARS) }
}

/// A line as HTML. One that has the lower-case text `marked` loses its colours, and has the first places of that text marked.
fn html(terminal: &mut Terminal, line: &str, marked: &str) -> String {
    const MARKS: usize = 20;
    let coloured = terminal.line(&shortened(line));
    if marked.is_empty() {
        return coloured;
    }
    let plain = plain_text(line);
    let lowered = lower(&plain);
    let Some(first) = lowered.find(marked) else { return coloured };
    let first = lowered[..first].chars().count();
    let skipped = if first + marked.chars().count() > LINE_CHARS { first - CHARS_BEFORE } else { 0 };
    let shown = text::cut(&plain.chars().skip(skipped).take(LINE_CHARS + 1).collect::<String>(), LINE_CHARS);
    let (mut letters, mut html) = (shown.chars(), String::from(if skipped > 0 { "…" } else { "" }));
    let mut next =
        |like: &str| screen::html(&letters.by_ref().take(like.chars().count()).collect::<String>());
    for (place, between) in lower(&shown).splitn(MARKS + 1, marked).enumerate() {
        if place > 0 {
            html.push_str(&format!("<mark>{}</mark>", next(marked)));
        }
        html.push_str(&next(between));
    }
    html
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(parts: &[(&str, &str)]) -> Vec<StreamPart> {
        parts
            .iter()
            .map(|(stream, text)| StreamPart { stream: (*stream).into(), text: (*text).into() })
            .collect()
    }

    fn words(rows: &[Row]) -> Vec<String> {
        let word = |row: &Row| match row {
            Row::Line { number, html, is_stderr } => {
                format!("{number}{} {html}", if *is_stderr { "!" } else { "" })
            }
            Row::Fold { text, target } => format!("{text} > {target}"),
        };
        rows.iter().map(word).collect()
    }

    #[test]
    fn both_streams_are_numbered_together_and_each_keeps_its_colour() {
        let parts = parts(&[("stdout", "\u{1b}[32ma\n"), ("stderr", "<b>\n\n"), ("stdout", "c")]);
        let shown = words(&Lines::new(&parts).rows(None, ""));
        assert_eq!(
            shown,
            ["1 <span class=\"t2 \">a</span>", "2! &lt;b&gt;", "3! ", "4 <span class=\"t2 \">c</span>"]
        );
    }

    #[test]
    fn repeats_are_folded_and_can_be_shown() {
        let parts = parts(&[("stdout", &format!("a\n{}b\nb\n", "again\n".repeat(9)))]);
        let lines = Lines::new(&parts);
        let folded = ["1 a", "2 again", "lines 3 to 10 repeat the same line > 3", "11 b", "12 b"];
        assert_eq!(words(&lines.rows(None, "")), folded);
        assert_eq!(lines.rows(Some(3), "").len(), 12);
    }

    #[test]
    fn every_line_of_a_long_output_is_reached_by_folds_and_no_page_is_too_large() {
        let line = |number: usize| {
            format!("{number} {}\n", "<".repeat(if number.is_multiple_of(500) { 9_000 } else { 5 }))
        };
        let parts = parts(&[("stdout", &(1..=3_000).map(line).collect::<String>())]);
        let lines = Lines::new(&parts);
        let (mut seen, mut asked, mut open) = (vec![false; 3_000], Vec::new(), vec![None]);
        while let Some(wanted) = open.pop() {
            let mut bytes = 0;
            for row in lines.rows(wanted, "") {
                match row {
                    Row::Line { number, html, .. } => {
                        seen[number - 1] = true;
                        bytes += ROW_BYTES + html.len();
                    }
                    Row::Fold { target, .. } if !seen[target - 1] && !asked.contains(&target) => {
                        asked.push(target);
                        open.push(Some(target));
                    }
                    Row::Fold { .. } => {}
                }
            }
            assert!(bytes <= OUTPUT_HTML_BYTES, "{bytes}");
        }
        assert_eq!(seen.iter().position(|is_seen| !is_seen), None);
    }

    #[test]
    fn a_search_ignores_case_and_colours_and_shows_its_place_in_a_long_line() {
        let long = format!("{}Needle", "İ".repeat(5_000));
        let parts = parts(&[("stdout", "a \u{1b}[1mNEE\u{1b}[0mdle <needle>\nhay\n"), ("stderr", &long)]);
        let lines = Lines::new(&parts);
        assert_eq!((lines.find("needlE"), lines.find("")), (vec![1, 3], vec![]));
        let shown = words(&lines.rows(None, "needle"));
        assert_eq!(shown[0], "1 a <mark>NEEdle</mark> &lt;<mark>needle</mark>&gt;");
        assert_eq!(shown[2], format!("3! …{}<mark>Needle</mark>", "İ".repeat(CHARS_BEFORE)));
    }
}
