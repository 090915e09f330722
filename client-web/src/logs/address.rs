//! The address of the page of log lines says what is shown, so it can be kept and sent.

use form_urlencoded::Serializer;
use logdb::record::time_text;
use serde::Deserialize;

/// The ways to narrow the time, and their words.
pub(super) const TIMES: [(&str, &str); 6] = [
    ("15m", "last 15 min"),
    ("1h", "last hour"),
    ("3h", "last 3 hours"),
    ("1d", "last day"),
    ("7d", "last week"),
    ("30d", "last 30 days"),
];
/// Lines on each side of a chosen one: at first, further ones with each click, and at most.
const NEAR_LINES: usize = 5;
const MORE_LINES: usize = 10;
const MOST_LINES: usize = 55;
/// Most lines that are skipped. With those of the page, one answer of the API has them.
const MOST_SKIPPED: usize = 9_000;

/// The query of the address.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LogAddress {
    /// The search.
    pub(super) q: String,
    pub(super) node: String,
    /// This level and higher ones.
    pub(super) level: String,
    /// How far back, such as `1h`.
    pub(super) time: String,
    /// An exact time, which counts unless `time` is given.
    pub(super) from: String,
    pub(super) to: String,
    /// Number of the line before which an older page begins.
    pub(super) before: String,
    /// Number of a line that is shown among its neighbours.
    around: String,
    /// How many these are on each side.
    near: String,
    /// Without a log store, on an older page: how many lines of its newest millisecond the pages before have shown.
    skip: String,
}

impl LogAddress {
    pub(super) fn around(&self) -> Option<u64> {
        self.around.parse().ok()
    }

    pub(super) fn near(&self) -> usize {
        self.near.parse().unwrap_or(NEAR_LINES).min(MOST_LINES)
    }

    pub(super) fn skip(&self) -> usize {
        self.skip.parse().unwrap_or(0).min(MOST_SKIPPED)
    }

    /// The address of the lines up to this time, without the newest `skip`.
    pub(super) fn up_to(&self, time: &str, skip: usize, now_ms: u64) -> Option<String> {
        let (from, _) = self.range(now_ms);
        let to = time_text(text::parse_time(time)? + 1);
        let changes = [("time", ""), ("from", &from), ("to", &to), ("skip", &skip.to_string())];
        (skip <= MOST_SKIPPED).then(|| self.with(&changes))
    }

    /// Whether the page begins with the newest lines, so that new ones belong on it.
    pub(super) fn is_newest(&self) -> bool {
        self.around().is_none() && self.before.is_empty()
    }

    pub(super) fn has_range(&self) -> bool {
        self.time.is_empty() && !(self.from.is_empty() && self.to.is_empty())
    }

    /// Whether lines are left out by anything but their time.
    pub(super) fn is_search(&self) -> bool {
        !(self.q.trim().is_empty() && self.node.is_empty() && self.level.is_empty())
    }

    /// The beginning and the end of the time. Empty where it is open.
    pub(super) fn range(&self, now_ms: u64) -> (String, String) {
        match text::parse_ms(&self.time) {
            Ok(span_ms) => (time_text(now_ms.saturating_sub(span_ms)), String::new()),
            Err(_) => (self.from.clone(), self.to.clone()),
        }
    }

    pub(super) fn api_query(&self, now_ms: u64) -> String {
        let (from, to) = self.range(now_ms);
        query(&[
            ("q", self.q.trim()),
            ("node", &self.node),
            ("level", &self.level),
            ("from", &from),
            ("to", &to),
        ])
    }

    /// The address of the newest lines of this search, with some parameters changed or added. Empty ones are left out.
    pub(super) fn with(&self, changes: &[(&str, &str)]) -> String {
        let (from, to) = if self.has_range() { (self.from.as_str(), self.to.as_str()) } else { ("", "") };
        let own = [
            ("q", self.q.trim()),
            ("node", &self.node),
            ("level", &self.level),
            ("time", &self.time),
            ("from", from),
            ("to", to),
        ];
        let kept = own.into_iter().filter(|(name, _)| changes.iter().all(|change| change.0 != *name));
        format!("/logs?{}", query(&kept.chain(changes.iter().copied()).collect::<Vec<_>>()))
            .trim_end_matches('?')
            .to_string()
    }

    pub(super) fn with_level(&self, level: &str) -> String {
        self.with(&[("level", level)])
    }

    pub(super) fn newest(&self) -> String {
        self.with(&[])
    }

    pub(super) fn without_range(&self) -> String {
        self.with(&[("from", ""), ("to", "")])
    }

    /// The address of a line among its neighbours. `near` is their number if it is not the usual one.
    pub(super) fn context(&self, n: u64, near: Option<usize>) -> String {
        let near = near.map(|near| near.to_string()).unwrap_or_default();
        format!("{}#n{n}", self.with(&[("around", &n.to_string()), ("near", &near)]))
    }

    pub(super) fn more_context(&self) -> Option<String> {
        (self.near() < MOST_LINES).then_some(self.context(self.around()?, Some(self.near() + MORE_LINES)))
    }

    /// The matching lines alone, still at the chosen one.
    pub(super) fn without_context(&self) -> String {
        self.context(self.around().unwrap_or(0), Some(0))
    }

    pub(super) fn download(&self, is_of_nodes: bool) -> String {
        let route = if is_of_nodes { "/api/v1/logs/recent" } else { "/api/v1/logs" };
        format!("{route}?{}&limit=10000", self.api_query(logdb::record::now_ms()))
    }
}

pub(super) fn query(pairs: &[(&str, &str)]) -> String {
    Serializer::new(String::new()).extend_pairs(pairs.iter().filter(|pair| !pair.1.is_empty())).finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_keep_the_search_and_a_chosen_time_replaces_an_exact_one() {
        let address =
            LogAddress { q: "a&b".into(), from: "F".into(), before: "9".into(), ..LogAddress::default() };
        assert_eq!(address.context(7, None), "/logs?q=a%26b&from=F&around=7#n7");
        assert_eq!(address.without_range(), "/logs?q=a%26b");
        let address = LogAddress { time: "1h".into(), ..address };
        assert_eq!(address.with_level("warn"), "/logs?q=a%26b&time=1h&level=warn");
        assert_eq!(address.api_query(7_200_000), "q=a%26b&from=1970-01-01T01%3A00%3A00.000Z");
    }
}
