//! Log lines over time: all of them stand on the line, those that a search finds hang below it.

use std::fmt::Write as _;

use ::text::parse_time;
use api_types::{LogBar, Logs};
use logdb::record::time_text;
use tokio::time::timeout;

use super::address::{LogAddress, query};
use crate::api::Api;
use crate::limits::{LOG_BARS, LOG_COUNT_PATIENCE};
use crate::text::{self, When};

/// Bars that are one link together.
const LINKED_BARS: usize = 6;

pub(super) struct Histogram {
    /// Paths in a field of [`LOG_BARS`] times 4 by 96.
    pub(super) all_path: String,
    pub(super) found_path: String,
    /// Lines in the highest bar.
    pub(super) peak: u64,
    pub(super) all: u64,
    pub(super) found: u64,
    /// Lines of the search by the tabs: of any level, of `warn` and higher ones, and of `error`.
    levels: [u64; 3],
    pub(super) step: String,
    pub(super) from: When,
    pub(super) to: When,
    pub(super) parts: Vec<TimePart>,
}

/// A part of the time that can be chosen.
pub(super) struct TimePart {
    pub(super) x: usize,
    pub(super) width: usize,
    pub(super) link: String,
    /// Lines that the link leads to.
    pub(super) lines: u64,
}

impl Histogram {
    /// The number on the tab of a level.
    pub(super) fn lines_of(&self, level: &str) -> u64 {
        match level {
            "warn" => self.levels[1],
            "error" => self.levels[2],
            _ => self.levels[0],
        }
    }

    /// `None` if the store has no lines, or takes too long to count them.
    pub(super) async fn load(api: &Api, address: &LogAddress, now_ms: u64) -> Option<Self> {
        let (from, to) = address.range(now_ms);
        let to = if to.is_empty() { time_text(logdb::record::now_ms() + 1) } else { to };
        let count = async |q: &str, node: &str, level: &str| {
            let query = query(&[("q", q), ("node", node), ("level", level), ("from", &from), ("to", &to)]);
            api.get::<Logs>(&format!("/api/v1/logs?{query}&limit=1&bars={LOG_BARS}"))
                .await
                .map(|logs| logs.bars)
        };
        let (q, node) = (address.q.trim(), address.node.as_str());
        let counted = async {
            let (any, warn, error) =
                tokio::try_join!(count(q, node, ""), count(q, node, "warn"), count(q, node, "error"))?;
            let all = if q.is_empty() && node.is_empty() { any.clone() } else { count("", "", "").await? };
            let found = match address.level.as_str() {
                "" => any.clone(),
                "warn" => warn.clone(),
                "error" => error.clone(),
                level => count(q, node, level).await?,
            };
            Ok::<_, crate::frame::PageError>((all, found, [sum(&any), sum(&warn), sum(&error)]))
        };
        let (all, found, levels) = timeout(LOG_COUNT_PATIENCE, counted).await.ok()?.ok()?;
        let from = When::new(&all.first()?.time, now_ms)?;
        let step_ms =
            parse_time(all.get(1).map_or(&to, |bar| &bar.time))?.saturating_sub(parse_time(&from.exact)?);
        let part = |(at, bars): (usize, &[LogBar])| {
            let end = found.get((at + 1) * LINKED_BARS).map_or(&to, |bar| &bar.time);
            let link = address.with(&[("time", ""), ("from", &bars[0].time), ("to", end)]);
            TimePart { x: at * LINKED_BARS * 4, width: bars.len() * 4, link, lines: sum(bars) }
        };
        Some(Self {
            all_path: shape(&all, 72, -72),
            found_path: if address.is_search() { shape(&found, 74, 22) } else { String::new() },
            peak: all.iter().map(|bar| bar.lines).max()?,
            all: sum(&all),
            found: sum(&found),
            step: text::duration(step_ms),
            parts: found.chunks(LINKED_BARS).enumerate().map(part).filter(|part| part.lines > 0).collect(),
            to: When::new(&to, now_ms)?,
            from,
            levels,
        })
    }
}

fn sum(bars: &[LogBar]) -> u64 {
    bars.iter().map(|bar| bar.lines).sum()
}

/// Draws a bar for each part of the time, from the height `base`. The longest reaches by `reach`, upwards if that is negative.
fn shape(bars: &[LogBar], base: u64, reach: i64) -> String {
    let most = bars.iter().map(|bar| bar.lines).max().unwrap_or(0).max(1);
    let sign = if reach < 0 { "-" } else { "" };
    let mut path = String::new();
    for (x, bar) in (0..).step_by(4).zip(bars).filter(|(_, bar)| bar.lines > 0) {
        // Even a single line is seen.
        let height = (bar.lines * reach.unsigned_abs()).div_ceil(most);
        let _ = write!(path, "M{x} {base}h3v{sign}{height}h-3z");
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_as_high_as_their_share_and_a_single_line_is_seen() {
        let bars = [0, 1, 400, 0].map(|lines| LogBar { lines, ..LogBar::default() });
        assert_eq!(shape(&bars, 72, -72), "M4 72h3v-1h-3zM8 72h3v-72h-3z");
        assert_eq!(shape(&bars[2..], 74, 22), "M0 74h3v22h-3z");
    }
}
