//! Search in the log lines of all processes.

use std::fmt::Write as _;

use api_types::{LogBar, LogGap, LogLine, Logs};
use askama::Template;
use axum::extract::{Query, State};
use form_urlencoded::Serializer;
use serde::Deserialize;

use crate::address::TIMES;
use crate::api::Api;
use crate::frame::{Frame, PageError, Shown, rendered};
use crate::limits::{LOG_BARS, LOG_PAGE_LINES};
use crate::text;

/// The query of the address.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LogAddress {
    /// The search.
    q: String,
    /// How far back, such as `1h`.
    time: String,
    /// Number of the line before which an older page begins.
    before: String,
    /// Number of a line that is shown among its neighbours.
    around: String,
}

#[derive(Template)]
#[template(path = "logs.html")]
struct LogsPage {
    frame: Frame,
    address: LogAddress,
    rows: Vec<LogRow>,
    /// Lines that the store will get later, by process.
    behind: Vec<LogGap>,
    bars: Vec<LogBar>,
    /// The bars as a path in a field of 1,000 by 40.
    shape: String,
    older: Option<String>,
    error: Option<String>,
}

/// A line, or lines that are missing at this place.
enum LogRow {
    Line(LogLine),
    Gap(LogGap),
}

impl LogAddress {
    /// The parameters of the search that the address and the API have in common.
    fn search(&self) -> Serializer<'static, String> {
        let mut query = Serializer::new(String::new());
        if !self.q.trim().is_empty() {
            query.append_pair("q", self.q.trim());
        }
        query
    }

    fn api_query(&self) -> String {
        let mut query = self.search();
        if TIMES.iter().any(|(time, _)| *time == self.time) {
            query.append_pair("from", &format!("-{}", self.time));
        }
        query.finish()
    }

    /// The page of lines that are older than this one.
    fn older(&self, n: u64) -> String {
        let mut query = self.search();
        if !self.time.is_empty() {
            query.append_pair("time", &self.time);
        }
        format!("/logs?{}", query.append_pair("before", &n.to_string()).finish())
    }

    fn is_number(text: &str) -> bool {
        !text.is_empty() && text.len() < 20 && text.bytes().all(|letter| letter.is_ascii_digit())
    }
}

impl LogsPage {
    fn times(&self) -> &'static [(&'static str, &'static str)] {
        &TIMES
    }

    /// Returns true for the line among whose neighbours the reader looks.
    fn is_marked(&self, line: &LogLine) -> bool {
        line.n.is_some_and(|n| self.address.around == n.to_string())
    }

    fn lines(&self) -> u64 {
        self.bars.iter().map(|bar| bar.lines).sum()
    }
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<LogAddress>) -> Shown {
    let frame = Frame::load(&api, "logs").await;
    let query = address.api_query();
    let place = match (&address.around, &address.before) {
        // The neighbours of a line are not searched.
        (around, _) if LogAddress::is_number(around) => format!("around={around}"),
        (_, before) if LogAddress::is_number(before) => format!("{query}&before={before}"),
        _ => query.clone(),
    };
    let is_first = place == query;
    let found: Result<Logs, PageError> =
        api.get(&format!("/api/v1/logs?{place}&limit={LOG_PAGE_LINES}")).await;
    let (found, error) = match found {
        Ok(found) => (found, None),
        Err(problem) => (Logs::default(), Some(problem.sentence())),
    };
    let counted: Logs = match is_first && error.is_none() {
        true => api.get_or_default(&format!("/api/v1/logs?{query}&limit=1&bars={LOG_BARS}")).await,
        false => Logs::default(),
    };
    let older = found.next.filter(|_| !LogAddress::is_number(&address.around));
    let page = LogsPage {
        older: older.map(|n| address.older(n)),
        rows: with_gaps(found.items, found.lost),
        behind: found.behind,
        shape: shape(&counted.bars),
        bars: counted.bars,
        address,
        error,
        frame,
    };
    Ok(rendered(&page))
}

/// Puts missing lines at their place. Both lists begin with the newest, and all times have the same form.
fn with_gaps(lines: Vec<LogLine>, gaps: Vec<LogGap>) -> Vec<LogRow> {
    let mut gaps = gaps.into_iter().peekable();
    let mut rows = Vec::with_capacity(lines.len());
    for line in lines {
        while let Some(gap) = gaps.next_if(|gap| gap.time > line.time) {
            rows.push(LogRow::Gap(gap));
        }
        rows.push(LogRow::Line(text::log_line(line)));
    }
    rows.extend(gaps.map(LogRow::Gap));
    rows
}

/// Draws a bar for each part of the time.
fn shape(bars: &[LogBar]) -> String {
    let most = bars.iter().map(|bar| bar.lines).max().unwrap_or(0).max(1);
    let width = 1_000 / bars.len().max(1) as u64;
    let mut path = String::new();
    for (k, bar) in (0_u64..).zip(bars).filter(|(_, bar)| bar.lines > 0) {
        // Even a single line is seen.
        let height = (bar.lines * 40).div_ceil(most);
        let _ = write!(path, "M{} 40v-{height}h{}v{height}z", k * width, width.saturating_sub(2).max(1));
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_lines_stand_between_their_neighbours() {
        let line = |time: &str| LogLine { time: time.to_string(), ..LogLine::default() };
        let gap = |time: &str| LogGap { time: time.to_string(), ..LogGap::default() };
        let rows = with_gaps(vec![line("5"), line("3"), line("1")], vec![gap("6"), gap("3"), gap("2")]);
        let times = rows.iter().map(|row| match row {
            LogRow::Line(line) => line.time.clone(),
            LogRow::Gap(gap) => format!("gap {}", gap.time),
        });
        assert_eq!(times.collect::<Vec<_>>(), ["gap 6", "5", "3", "gap 3", "gap 2", "1"]);
    }

    #[test]
    fn bars_are_as_high_as_their_share_and_a_single_line_is_seen() {
        let bar = |lines| LogBar { lines, ..LogBar::default() };
        assert_eq!(shape(&[bar(0), bar(1), bar(400), bar(0)]), "M250 40v-1h248v1zM500 40v-40h248v40z");
        assert_eq!(shape(&[]), "");
    }
}
