//! `GET /api/v1/logs`: searches lines, shows what surrounds one, and counts them over time.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Query as Pairs, State};
use http_service::{Problem, ProblemKind};
use serde_json::{Value, json};
use system::clock::parse_moment;

use crate::limits;
use crate::record::{now_ms, time_text};
use crate::store::routes::StoreReader;
use crate::store::search_text::LineMatch;
use crate::store::tables::{FoundLines, LineFilter, MissingLines, Place, StoreError};

/// Source of lines that an earlier version has stored and that no search finds yet.
const EARLIER: &str = "earlier-format";

/// The parameters of a search.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LogSearch {
    pub(super) filter: LineFilter,
    /// Number of parts of the time that lines are counted in.
    bars: Option<u64>,
}

impl LogSearch {
    /// Reads the parameters. Times such as `-15m` are counted back from `now_ms`.
    pub(super) fn read(pairs: &[(String, String)], now_ms: u64) -> Result<Self, String> {
        let mut search =
            Self { filter: LineFilter { limit: limits::PAGE_LINES, ..LineFilter::default() }, bars: None };
        let (mut before, mut after, mut around) = (None, None, None);
        for (name, value) in pairs {
            let excerpt: String = value.chars().take(64).collect();
            let bad = |must: &str| format!("parameter {name}: must be {must}, this is {excerpt:?}");
            let line = || value.parse::<u64>().map(Some).map_err(|_| bad("the number of a line"));
            match name.as_str() {
                "before" => before = line()?,
                "after" => after = line()?,
                "around" => around = line()?,
                "from" => search.filter.from_ms = Some(parse_moment(value, now_ms).ok_or_else(|| bad(TIME))?),
                "to" => search.filter.to_ms = Some(parse_moment(value, now_ms).ok_or_else(|| bad(TIME))?),
                "limit" => {
                    let most = limits::PAGE_LINES_MOST;
                    let limit = value.parse().ok().filter(|limit| (1..=most).contains(limit));
                    search.filter.limit = limit.ok_or_else(|| bad(&format!("a number from 1 to {most}")))?;
                }
                "bars" => {
                    let bars = value.parse().ok().filter(|bars| (1..=limits::BARS).contains(bars));
                    search.bars =
                        Some(bars.ok_or_else(|| bad(&format!("a number from 1 to {}", limits::BARS)))?);
                }
                "q" | "job" | "node" | "level" => {}
                _ => {
                    let name: String = name.chars().take(64).collect();
                    return Err(format!(
                        "parameter {name}: is not known (known are q, job, node, level, from, to, before, after, around, \
                         limit and bars)"
                    ));
                }
            }
        }
        search.filter.matches = LineMatch::from_parameters(pairs)?;
        search.filter.place = match (before, after, around) {
            (None, None, None) => Place::Newest,
            (Some(n), None, None) => Place::Before(n),
            (None, Some(n), None) => Place::After(n),
            (None, None, Some(n)) => Place::Around(n),
            _ => return Err("parameters before, after and around: only one of them can be given".to_string()),
        };
        Ok(search)
    }
}

const TIME: &str = "a time such as 2026-01-31T12:00:00Z, or one before now such as -15m";

/// Answers a search.
pub(super) async fn logs(
    State(reader): State<StoreReader>,
    Pairs(pairs): Pairs<Vec<(String, String)>>,
) -> Result<Json<Value>, Problem> {
    let search = LogSearch::read(&pairs, now_ms());
    let search = search.map_err(|error| Problem::new(ProblemKind::Malformed, error))?;
    let answer = answer(&reader, &search).await;
    answer.map(Json).map_err(|error| Problem::new(ProblemKind::LogStoreUnavailable, error.to_string()))
}

async fn answer(reader: &StoreReader, LogSearch { filter, bars }: &LogSearch) -> Result<Value, StoreError> {
    let FoundLines { lines, last } = reader.tables.find(filter).await?;
    let is_full = lines.len() == filter.limit;
    let has_older = is_full || matches!(filter.place, Place::After(_) | Place::Around(_));
    let next = lines.last().filter(|_| has_older).map(|line| line.n);
    // Whoever asks for the lines after this one gets those that have arrived since.
    let prev = match filter.place {
        Place::Newest | Place::After(_) => Some(last),
        Place::Before(_) | Place::Around(_) => lines.iter().map(|line| line.n).max(),
    };
    // Gaps are shown between the lines of this page. The oldest page has no end.
    let from_ms =
        lines.last().filter(|_| is_full).map_or(filter.from_ms.unwrap_or(0), |line| line.record.time_ms);
    let to_ms = match filter.place {
        Place::Newest | Place::After(_) => filter.to_ms.unwrap_or(u64::MAX),
        Place::Before(_) | Place::Around(_) => lines.first().map_or(0, |line| line.record.time_ms + 1),
    };
    let lost = match filter.place {
        // News are not the place for old gaps.
        Place::After(_) => Vec::new(),
        _ => reader.tables.missing(from_ms, to_ms).await?,
    };
    let is_lost = |gap: &&MissingLines| gap.is_lost || !reader.can_come(&gap.source);
    let lost: Vec<Value> = lost.iter().filter(is_lost).rev().map(gap_json).collect();
    let mut page = json!({
        "items": lines, "next": next, "prev": prev.filter(|prev| *prev > 0), "behind": behind(reader).await?, "lost": lost,
    });
    if let Some(bars) = bars {
        let bars = reader.tables.bars(filter, *bars).await?;
        let bars = bars.iter().map(|bar| json!({"time": time_text(bar.from_ms), "lines": bar.lines}));
        page["bars"] = bars.collect();
    }
    Ok(page)
}

fn gap_json(gap: &MissingLines) -> Value {
    json!({
        "source": gap.source, "time": time_text(gap.time_ms), "first": gap.first, "last": gap.last,
        "missing": gap.last - gap.first + 1,
    })
}

/// Counts the lines of each source that can still come.
async fn behind(reader: &StoreReader) -> Result<Value, StoreError> {
    let (missing, _) = missing_by_source(reader).await?;
    Ok(missing.into_iter().map(|(source, missing)| json!({"source": source, "missing": missing})).collect())
}

/// Returns how many lines can still come, and how many are lost.
pub(super) async fn missing(reader: &StoreReader) -> Result<(u64, u64), StoreError> {
    let (missing, lost) = missing_by_source(reader).await?;
    Ok((missing.values().sum(), lost))
}

async fn missing_by_source(reader: &StoreReader) -> Result<(BTreeMap<String, u64>, u64), StoreError> {
    let mut missing = reader.directory.as_ref().map(|directory| directory.missing()).unwrap_or_default();
    let mut lost = 0;
    for gap in reader.tables.missing(0, u64::MAX).await? {
        let lines = gap.last - gap.first + 1;
        if gap.is_lost || !reader.can_come(&gap.source) {
            lost += lines;
        } else {
            *missing.entry(gap.source).or_default() += lines;
        }
    }
    let earlier = reader.tables.earlier();
    if earlier > 0 {
        missing.insert(EARLIER.to_string(), earlier);
    }
    Ok((missing, lost))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<LogSearch, String> {
        let pair =
            |pair: &str| pair.split_once('=').map(|(name, value)| (name.to_string(), value.to_string()));
        LogSearch::read(&query.split('&').filter_map(pair).collect::<Vec<_>>(), 1_000_000)
    }

    #[test]
    fn a_bad_parameter_is_named_with_what_it_should_be() {
        for (query, told) in [
            ("jbo=1", "parameter jbo: is not known"),
            ("q=\"a", "parameter q: there is no end of the quote that begins at 1"),
            ("job=7", "parameter job: must be the id of a job, this is \"7\""),
            ("level=loud", "parameter level: must be debug, info, warn or error"),
            ("limit=0", "parameter limit: must be a number from 1 to 10000"),
            ("bars=501", "parameter bars: must be a number from 1 to 500"),
            ("from=yesterday", "parameter from: must be a time such as"),
            ("before=1&after=2", "only one of them"),
        ] {
            let error = read(query).unwrap_err();
            assert!(error.contains(told), "{query}: {error}");
        }
    }

    #[test]
    fn times_are_absolute_or_before_now() {
        let filter = read("from=-10s&to=1970-01-01T00:16:40.5Z&after=7").unwrap().filter;
        assert_eq!(
            (filter.from_ms, filter.to_ms, filter.place),
            (Some(990_000), Some(1_000_500), Place::After(7))
        );
        assert_eq!(read("from=-1h").unwrap().filter.from_ms, Some(0));
    }

    #[test]
    fn a_parameter_and_the_same_filter_in_the_text_mean_the_same() {
        for (parameter, text) in
            [("node=w1", "q=node:w1"), ("level=warn", "q=level:warn"), ("level=info", "q=level:info")]
        {
            assert_eq!(read(parameter).unwrap(), read(text).unwrap());
        }
    }
}
