//! The tables `limits.default` and `limits.submitter.NAME`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use client_cli::exit::Failure;
use protocol::limits::SUBMITTER_BYTES;
use protocol::{Quota, Quotas};
use serde::Deserialize;

use super::check::{bytes, duration};
use super::row::invalid;

/// Lifts a limit of `limits.default` for one submitter.
const NO_LIMIT: &str = "none";

#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with running, open, timeout, memory or priority")]
pub(super) struct QuotaTable {
    running: Option<Number>,
    open: Option<Number>,
    timeout: Option<String>,
    memory: Option<String>,
    priority: Option<Number>,
}

#[derive(Clone, Deserialize)]
#[serde(untagged, expecting = "must be a whole number, or \"none\"")]
enum Number {
    Whole(i64),
    Text(String),
}

impl Number {
    fn text(self) -> String {
        match self {
            Self::Whole(number) => number.to_string(),
            Self::Text(text) => text,
        }
    }
}

pub(super) fn build(default: QuotaTable, tables: BTreeMap<String, QuotaTable>) -> Result<Quotas, Failure> {
    let (default, mut named) = (default.over(&Quota::default(), "limits.default")?, BTreeMap::new());
    for (name, table) in tables {
        let key = format!("limits.submitter.{name}");
        if name.len() > SUBMITTER_BYTES {
            return Err(invalid(&key, format!("a submitter has at most {SUBMITTER_BYTES} bytes")));
        }
        // In the form that the name of a token has.
        let name = http_service::parse_name(&name).map_or_else(|_| name.clone(), String::from);
        named.insert(name, table.over(&default, &key)?);
    }
    Ok(Quotas { default, named })
}

impl QuotaTable {
    /// Checks the values, and takes those that are missing from `default`.
    fn over(self, default: &Quota, table: &str) -> Result<Quota, Failure> {
        let read = |key: &str,
                    given: Option<String>,
                    default,
                    check: &dyn Fn(String) -> Result<u64, String>| match given {
            None => Ok(default),
            Some(text) if text == NO_LIMIT => Ok(None),
            Some(text) => check(text).map(Some).map_err(|why| invalid(&format!("{table}.{key}"), why)),
        };
        let (jobs, levels) = (whole(1..=u64::MAX, "from 1 on"), whole(0..=9, "from 0 to 9"));
        let priority =
            read("priority", self.priority.map(Number::text), default.priority.map(u64::from), &levels)?;
        Ok(Quota {
            running: read("running", self.running.map(Number::text), default.running, &jobs)?,
            open: read("open", self.open.map(Number::text), default.open, &jobs)?,
            timeout_ms: read(
                "timeout",
                self.timeout,
                default.timeout_ms,
                &duration(1..=u64::MAX, "at least 1ms"),
            )?,
            memory_bytes: read(
                "memory",
                self.memory,
                default.memory_bytes,
                &bytes(1 << 20, "4GiB, at least 1MiB"),
            )?,
            priority: priority.map(|priority| priority as u8),
        })
    }
}

fn whole(range: RangeInclusive<u64>, rule: &'static str) -> impl Fn(String) -> Result<u64, String> {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("must be a whole number {rule}, or {NO_LIMIT:?}; this is {text}"))
    }
}
