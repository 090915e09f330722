//! The address of the list of jobs says what is shown, so it can be kept and sent.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use form_urlencoded::Serializer;
use serde::Deserialize;

use crate::limits::ROWS;

/// The query of the address. Empty values are left out of links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct ListAddress {
    /// States, separated by commas.
    pub(crate) state: String,
    pub(crate) class: String,
    /// Id of a batch.
    pub(crate) batch: String,
    /// `name=value`.
    pub(crate) label: String,
    pub(crate) submitter: String,
    /// Beginning of the label `name`.
    pub(crate) name: String,
    /// How far back, such as `1h`.
    pub(crate) time: String,
    /// Text in id, class, submitter or labels.
    pub(crate) q: String,
    /// Where an older page begins.
    pub(crate) after: String,
    /// Number of rows, for the script.
    pub(crate) rows: String,
}

/// The ways to narrow the time, and their words.
pub(crate) const TIMES: [(&str, &str); 5] = [
    ("15m", "last 15 min"),
    ("1h", "last hour"),
    ("1d", "last day"),
    ("7d", "last week"),
    ("30d", "last 30 days"),
];

impl ListAddress {
    /// The filters that are set: name in the address, word for people, value.
    pub(crate) fn filters(&self) -> Vec<(&'static str, &'static str, &str)> {
        let all = [
            ("state", "state", &self.state),
            ("class", "class", &self.class),
            ("batch", "batch", &self.batch),
            ("label", "label", &self.label),
            ("submitter", "by", &self.submitter),
            ("name", "name", &self.name),
            ("time", "last", &self.time),
            ("q", "text", &self.q),
        ];
        all.into_iter()
            .map(|(name, word, value)| (name, word, value.trim()))
            .filter(|one| !one.2.is_empty())
            .collect()
    }

    /// True if jobs are filtered by something else than their state.
    pub(crate) fn is_narrow(&self) -> bool {
        self.filters().iter().any(|(name, _, _)| *name != "state")
    }

    /// The address of the first page with another value for one filter.
    pub(crate) fn with(&self, name: &str, value: &str) -> String {
        let others = self.filters().into_iter().filter(|one| one.0 != name).map(|one| (one.0, one.2));
        link("/jobs", others.chain(Some((name, value)).filter(|_| !value.is_empty())))
    }

    /// The address of the next older page.
    pub(crate) fn older(&self, next: &str) -> String {
        link("/jobs", self.filters().into_iter().map(|one| (one.0, one.2)).chain([("after", next)]))
    }

    /// The address of a page about the jobs that fit.
    pub(crate) fn bulk(&self, action: &str) -> String {
        link(&format!("/jobs/{action}"), self.filters().into_iter().map(|one| (one.0, one.2)))
    }

    /// The same filters as a query of the API, with further parameters of which empty ones are left out.
    pub(crate) fn query(&self, more: &[(&str, &str)]) -> String {
        let mut query = Serializer::new(String::new());
        for (name, _, value) in self.filters() {
            match name {
                // The API searches lines, of which each begins with the name of a label.
                "name" => query.append_pair("q", &format!("\nname={value}")),
                "time" => query.append_pair("from", &format!("-{value}")),
                name => query.append_pair(name, value),
            };
        }
        query.extend_pairs(more.iter().filter(|(_, value)| !value.is_empty())).finish()
    }

    /// The call that lists the jobs of this page.
    pub(crate) fn list(&self) -> String {
        let rows = self.rows.parse().unwrap_or(ROWS).clamp(1, protocol::limits::PAGE_JOBS).to_string();
        format!("/api/v1/jobs?{}", self.query(&[("after", &self.after), ("limit", &rows)]))
    }
}

/// Up to 0.2.0 the list was the start page. Its addresses lead to where it is now. `time` alone belongs to the charts.
pub(crate) async fn lead_to_list(request: Request, next: Next) -> Response {
    const OF_LIST: [&str; 9] =
        ["state", "class", "batch", "label", "submitter", "name", "q", "after", "rows"];
    let query = request.uri().query().unwrap_or_default();
    let pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let moved = match pairs.iter().find(|(name, _)| name == "copy") {
        Some((_, id)) => link("/jobs/new", [("from", id.as_str())].into_iter()),
        None if pairs.iter().any(|(name, _)| OF_LIST.contains(&name.as_str())) => {
            link("/jobs", pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        }
        None => return next.run(request).await,
    };
    Redirect::to(&moved).into_response()
}

fn link<'a>(path: &str, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let query = Serializer::new(String::new()).extend_pairs(pairs).finish();
    if query.is_empty() { path.to_string() } else { format!("{path}?{query}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_keep_the_other_filters_and_begin_at_the_newest_job() {
        let address = ListAddress {
            state: "failed".into(),
            label: "run=a&b".into(),
            after: "o1f".into(),
            ..ListAddress::default()
        };
        assert_eq!(address.with("state", ""), "/jobs?label=run%3Da%26b");
        assert_eq!(address.with("state", "queued"), "/jobs?label=run%3Da%26b&state=queued");
        assert_eq!(address.older("o9"), "/jobs?state=failed&label=run%3Da%26b&after=o9");
        assert_eq!(address.bulk("retry"), "/jobs/retry?state=failed&label=run%3Da%26b");
        assert_eq!(address.list(), "/api/v1/jobs?state=failed&label=run%3Da%26b&after=o1f&limit=50");
        assert!(address.is_narrow());
        assert_eq!(ListAddress::default().with("state", ""), "/jobs");
    }

    #[test]
    fn name_and_time_become_parameters_of_the_api() {
        let address = ListAddress {
            name: "night".into(),
            time: "1h".into(),
            rows: "9999".into(),
            ..ListAddress::default()
        };
        assert_eq!(address.list(), "/api/v1/jobs?q=%0Aname%3Dnight&from=-1h&limit=500");
    }
}
