//! `GET /logging` of the log store: the lines of all processes as `<Log N, Container I: …>`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query as Pairs, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures_util::stream;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::limits;
use crate::logging::page::{LogPage, Owner, PageLines};
use crate::logging::query::{Format, LogQuery, LogSource};
use crate::logging::rows::Rows;
use crate::logging::{as_stream, error_response, join_lines, lines_response, too_many_followers};
use crate::peers::{LeaderChange, Peer};
use crate::record::{json_line, time_text};
use crate::store::input::StoredLine;
use crate::store::routes::StoreReader;
use crate::store::search_text::LineMatch;
use crate::store::tables::{FoundLines, LineFilter, Place, StoreError};

/// Finds the one line that each new leader has, as a fact or in its own log.
const NEW_LEADERS: &str = "event:promoted level:info \"leads in term\"";

pub(super) async fn logging(
    State(reader): State<StoreReader>,
    Pairs(pairs): Pairs<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Response {
    let query = match LogQuery::read(&pairs) {
        Ok(query) => query,
        Err(error) => return error_response(StatusCode::BAD_REQUEST, &error),
    };
    if query.source == LogSource::Cluster {
        return error_response(StatusCode::NOT_FOUND, "parameter source: only nodes have a ledger");
    }
    if query.format == Some(Format::Block) {
        return error_response(StatusCode::NOT_FOUND, "parameter format: a store has lines of many sources");
    }
    if query.incarnation.as_deref().is_some_and(|wanted| wanted != reader.tables.id()) {
        return error_response(StatusCode::NOT_FOUND, "parameter incarnation: that is not this store");
    }
    let answer = match query.filter.conditions() {
        conditions if query.is_page(&headers) => page(&reader, &query, conditions).await,
        Ok(conditions) => lines(reader, query, conditions).await,
        Err(error) => return error_response(StatusCode::BAD_REQUEST, &error),
    };
    answer.unwrap_or_else(|error| error_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()))
}

async fn page(
    reader: &StoreReader,
    query: &LogQuery,
    conditions: Result<LineMatch, String>,
) -> Result<Response, StoreError> {
    let peers = reader.peers();
    let lines = match conditions {
        Ok(conditions) => Ok(page_lines(reader, query, &conditions, &peers).await?),
        Err(error) => Err(error),
    };
    let owner = Owner::Store { pages: reader.directory.as_ref().and_then(|directory| directory.pages()) };
    let page = LogPage { name: &reader.name, incarnation: reader.tables.id(), owner, query, peers: &peers };
    Ok(page.response(lines))
}

async fn page_lines(
    reader: &StoreReader,
    query: &LogQuery,
    conditions: &LineMatch,
    peers: &[Peer],
) -> Result<PageLines, StoreError> {
    let FoundLines { lines, last } = select(reader, conditions, query.after, query.limit).await?;
    let lines = by_time(lines);
    let mut leaders = Vec::new();
    if let Some(first) = lines.first() {
        let since = LineFilter { from_ms: Some(first.record.time_ms), ..LineFilter::default() };
        leaders = new_leaders(reader, since, last).await?;
    }
    let mut nodes: BTreeSet<String> = peers.iter().filter_map(|peer| peer.name.clone()).collect();
    nodes.extend(lines.iter().map(|line| line.record.node.to_string()));
    Ok(PageLines { html: rows(&lines, &leaders, query, peers), count: lines.len(), last, nodes })
}

/// Answers with text, JSON lines or the rows of a live page.
async fn lines(reader: StoreReader, query: LogQuery, conditions: LineMatch) -> Result<Response, StoreError> {
    let mut found = FoundLines { lines: Vec::new(), last: query.after.unwrap_or(0) };
    // All rows come from the follower, which adds the leaders.
    if query.format != Some(Format::Rows) {
        found = select(&reader, &conditions, query.after, query.limit).await?;
    }
    let lines = if query.is_by_time { by_time(found.lines) } else { found.lines };
    let (oldest, newest) = reader.tables.bounds().await?;
    let mut first = String::new();
    if matches!(query.format, Some(Format::Jsonl | Format::Rows)) {
        let id = Value::from(reader.tables.id());
        first = format!("{{\"first\":{oldest},\"last\":{newest},\"incarnation\":{id}}}\n");
    }
    first.push_str(&formatted(&query, &lines));
    if !query.follow {
        return Ok(lines_response(&query, Body::from(first)));
    }
    let Ok(permit) = Arc::clone(&reader.followers).try_acquire_owned() else {
        return Ok(too_many_followers());
    };
    let follower = StoreFollower {
        last: reader.last.clone(),
        reader,
        query: query.clone(),
        conditions,
        seen: found.last.min(newest),
        _permit: permit,
    };
    let new_lines = stream::unfold(follower, async |mut follower| Some((follower.next().await?, follower)));
    Ok(as_stream(&query, first, new_lines))
}

/// Returns the first `limit` matching lines after a number, or the newest ones, in the order of arrival.
async fn select(
    reader: &StoreReader,
    conditions: &LineMatch,
    after: Option<u64>,
    limit: usize,
) -> Result<FoundLines, StoreError> {
    // Unlike a search, this also finds the lines of an earlier format that have not moved yet.
    if conditions.is_empty() {
        let lines = reader.tables.by_number(after, limit).await?;
        let last = lines.last().map_or(after.unwrap_or(0), |line| line.n);
        return Ok(FoundLines { lines, last });
    }
    let place = after.map_or(Place::Newest, Place::After);
    let filter = LineFilter { matches: conditions.clone(), place, limit, ..LineFilter::default() };
    let mut found = reader.tables.find(&filter).await?;
    found.lines.sort_by_key(|line| line.n);
    Ok(found)
}

/// The changes of the leader in a range of lines up to the number `last`, oldest first.
async fn new_leaders(
    reader: &StoreReader,
    range: LineFilter,
    last: u64,
) -> Result<Vec<LeaderChange>, StoreError> {
    let matches = LineMatch::parse(NEW_LEADERS).unwrap_or_else(|error| unreachable!("a constant: {error}"));
    let found = reader.tables.find(&LineFilter { matches, limit: limits::PAGE_LEADERS, ..range }).await?;
    let mut leaders = Vec::new();
    for line in found.lines {
        if line.n <= last {
            leaders.push(LeaderChange { name: line.record.node, time_ms: line.record.time_ms });
        }
    }
    leaders.sort_by_key(|leader| leader.time_ms);
    Ok(leaders)
}

/// The rows of these lines, with each leader before the first line of its time.
fn rows(lines: &[StoredLine], leaders: &[LeaderChange], query: &LogQuery, peers: &[Peer]) -> String {
    let mut rows = Rows::new(&query.filter, peers);
    let mut leaders = leaders.iter().peekable();
    for line in lines {
        while let Some(leader) = leaders.next_if(|leader| leader.time_ms <= line.record.time_ms) {
            rows.add_leader(leader);
        }
        rows.add_stored(line);
    }
    for leader in leaders {
        rows.add_leader(leader);
    }
    rows.html
}

/// Puts lines that have arrived late where they happened. The others are numbered in that order.
fn by_time(mut lines: Vec<StoredLine>) -> Vec<StoredLine> {
    lines.sort_by_key(|line| line.record.time_ms);
    let sorted = lines.chunk_by(|a, b| a.record.time_ms == b.record.time_ms).flat_map(|moment| {
        let has_late = !moment.is_sorted_by(|a, b| a.n + 1 == b.n);
        if has_late { crate::in_order(moment.to_vec(), |line| &line.record) } else { moment.to_vec() }
    });
    sorted.collect()
}

/// Reads new lines of the store as they arrive.
struct StoreFollower {
    reader: StoreReader,
    query: LogQuery,
    conditions: LineMatch,
    last: watch::Receiver<u64>,
    seen: u64,
    _permit: OwnedSemaphorePermit,
}

impl StoreFollower {
    /// Waits for new lines, and formats those that match. Returns `None` if the store closes or cannot be read.
    async fn next(&mut self) -> Option<String> {
        let seen = self.seen;
        self.last.wait_for(|last| *last > seen).await.ok()?;
        let found = select(&self.reader, &self.conditions, Some(seen), limits::PAGE_LINES).await.ok()?;
        if found.last <= seen {
            return None;
        }
        self.seen = found.last;
        if self.query.format != Some(Format::Rows) {
            return Some(formatted(&self.query, &found.lines));
        }
        let range = LineFilter { place: Place::After(seen), ..LineFilter::default() };
        let leaders = new_leaders(&self.reader, range, found.last).await.ok()?;
        Some(rows(&found.lines, &leaders, &self.query, &self.reader.peers()))
    }
}

fn formatted(query: &LogQuery, lines: &[StoredLine]) -> String {
    join_lines(lines, |line| match query.format {
        Some(Format::Jsonl) => json_line(line),
        _ if query.is_by_time => format!("{} {}", time_text(line.record.time_ms), line.text()),
        _ => line.text(),
    })
}
