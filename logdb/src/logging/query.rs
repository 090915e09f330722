//! The query parameters of `/logging`.

use axum::http::HeaderMap;

use super::filter::Filter;
use crate::limits;

/// Output formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Text,
    Jsonl,
    /// A head as in JSON lines, then one block. For the log store.
    Block,
    /// A head as in JSON lines, then new lines as HTML. For the page's script.
    Rows,
}

/// The log to read: the container's own lines or the facts of the cluster's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogSource {
    Own,
    Cluster,
}

/// The parameters of `GET /logging`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogQuery {
    /// Only lines above this number. `None`: the newest lines.
    pub(crate) after: Option<u64>,
    pub(crate) limit: usize,
    /// `None`: not specified.
    pub(crate) format: Option<Format>,
    pub(crate) follow: bool,
    pub(crate) incarnation: Option<String>,
    pub(crate) source: LogSource,
    /// Whether lines are sorted by their time, and not by their number.
    pub(crate) is_by_time: bool,
    pub(crate) filter: Filter,
}

impl LogQuery {
    /// Reads the parameters. The error names an unknown one, or one with an invalid value.
    pub(crate) fn read(pairs: &[(String, String)]) -> Result<Self, String> {
        let mut query = Self {
            after: None,
            limit: limits::PAGE_LINES,
            format: None,
            follow: false,
            incarnation: None,
            source: LogSource::Own,
            is_by_time: false,
            filter: Filter::default(),
        };
        let excerpt = |text: &str| text.chars().take(64).collect::<String>();
        let bad = |name: &str, detail: &str, value: &str| {
            format!("parameter {}: {detail}, this is {:?}", excerpt(name), excerpt(value))
        };
        for (name, value) in pairs {
            query.set(name, value).map_err(|detail| bad(name, &detail, value))?;
        }
        if query.follow && query.format == Some(Format::Block) {
            return Err(bad("format", "must be text or jsonl with follow", "block"));
        }
        let is_present_run = query.source == LogSource::Own && query.incarnation.is_none();
        if query.format == Some(Format::Rows) && !(query.follow && is_present_run) {
            return Err(bad("format", "must be text or jsonl", "rows"));
        }
        let can_filter = is_present_run && query.format != Some(Format::Block);
        if !query.filter.is_empty() && !can_filter {
            return Err(
                "parameters q, node, level and job: cannot be used with source or incarnation".to_string()
            );
        }
        Ok(query)
    }

    /// Whether a browser asks for the page.
    pub(crate) fn is_page(&self, headers: &HeaderMap) -> bool {
        self.format.is_none() && !self.follow && http_service::wants_html(headers)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "after" => {
                self.after = Some(value.parse().map_err(|_| "must be the number of a line".to_string())?);
            }
            "limit" => {
                let most = limits::PAGE_LINES_MOST;
                let limit = value.parse().ok().filter(|limit| (1..=most).contains(limit));
                self.limit = limit.ok_or_else(|| format!("must be a number from 1 to {most}"))?;
            }
            "format" => {
                self.format = Some(match value {
                    "text" => Format::Text,
                    "jsonl" => Format::Jsonl,
                    "block" => Format::Block,
                    "rows" => Format::Rows,
                    _ => return Err("must be text or jsonl".to_string()),
                });
            }
            "follow" => {
                self.follow = match value {
                    "" | "1" | "true" => true,
                    "0" | "false" => false,
                    _ => return Err("must be 1 or 0".to_string()),
                };
            }
            "incarnation" => self.incarnation = Some(value.to_string()),
            "source" if value == "cluster" => self.source = LogSource::Cluster,
            "source" => return Err("must be cluster".to_string()),
            "order" if value == "time" => self.is_by_time = true,
            "order" => return Err("must be time".to_string()),
            "q" => self.filter.text = value.trim().to_string(),
            "node" => self.filter.node = value.to_string(),
            "level" => self.filter.level = value.to_string(),
            "job" => self.filter.job = value.to_string(),
            _ => {
                let known =
                    "q, node, level, job, after, limit, format, follow, incarnation, source and order";
                return Err(format!("is not known (known are {known})"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<LogQuery, String> {
        let pairs: Vec<_> = pairs.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect();
        LogQuery::read(&pairs)
    }

    #[test]
    fn a_bad_parameter_is_named_with_what_it_should_be() {
        for (name, value) in [
            ("after", "x"),
            ("after", "-1"),
            ("limit", "0"),
            ("limit", "10001"),
            ("format", "xml"),
            ("follow", "maybe"),
            ("source", "n1"),
            ("afer", "1"),
        ] {
            let error = read(&[(name, value)]).unwrap_err();
            assert!(error.starts_with(&format!("parameter {name}: ")) && error.contains(value), "{error}");
        }
    }

    #[test]
    fn everything_is_optional() {
        let query = read(&[]).unwrap();
        assert_eq!((query.after, query.limit, query.follow), (None, limits::PAGE_LINES, false));
        let query =
            read(&[("after", "7"), ("follow", "1"), ("format", "jsonl"), ("source", "cluster")]).unwrap();
        assert_eq!(
            (query.after, query.format, query.source),
            (Some(7), Some(Format::Jsonl), LogSource::Cluster)
        );
    }
}
