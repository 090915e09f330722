//! `GET /logging`: a container's own log for people, browsers and programs. It depends on no other process.

mod filter;
mod own_page;
pub(crate) mod page;
pub(crate) mod query;
pub(crate) mod rows;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Query as Pairs, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, Stream, StreamExt as _};
use serde::{Deserialize, Serialize};

use crate::line::Line;
use crate::log::{EarlierRun, Log};
use crate::peers::PeerSource;
use crate::record::{CLUSTER, Record, json_line};
use crate::store::search_text::LineMatch;
use crate::{block, limits};
use own_page::keep_matching;
use query::{Format, LogQuery, LogSource};

/// Reads facts of the ledger as lines. The arguments are `(after, limit, wording)`: the result is the oldest `limit` facts above
/// `after`, or the newest ones if that is `None`.
pub type ClusterFacts =
    Arc<dyn Fn(Option<u64>, usize, FactWording) -> BoxFuture<'static, ClusterFactPage> + Send + Sync>;

/// For which place facts are worded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactWording {
    /// A list of facts only: a job begins with its acceptance.
    Alone,
    /// Among the lines of containers, which tell what happened before: facts are the lines of the leader.
    AmongLines,
}

/// A page of facts of the ledger, in order.
#[derive(Clone, Debug, Default)]
pub struct ClusterFactPage {
    /// Number of the oldest available fact, or 0 if there is none.
    pub first: u64,
    /// Number of the newest fact.
    pub last: u64,
    /// The requested facts.
    pub lines: Vec<Line>,
    /// Identifies the numbering: cluster and epoch.
    pub ledger: Option<String>,
}

/// The first line of an answer in JSON lines.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogHead {
    /// Number of the oldest line that is kept.
    pub first: u64,
    /// Number of the newest line.
    pub last: u64,
    /// The run of the container, or the store, that numbers the lines.
    pub incarnation: Option<String>,
    /// The source of the container's own lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The container's number on consoles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u32>,
    /// Earlier runs that are still in the container's files. `None`: not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<Vec<EarlierRun>>,
    /// Identifies the ledger that numbers the facts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<String>,
}

/// Creates the routes `/logging`, `/logging/live.js` and `/logging/live.css`. `cluster` answers `?source=cluster`; if it is
/// `None`, the answer is 404. The page names `peers`, and links to their logs.
pub fn logging_router(log: Log, cluster: Option<ClusterFacts>, peers: PeerSource) -> Router {
    let view = LineView { log, cluster, peers };
    Router::new().route("/logging", get(logging)).with_state(view).merge(page::assets())
}

#[derive(Clone)]
struct LineView {
    log: Log,
    cluster: Option<ClusterFacts>,
    peers: PeerSource,
}

async fn logging(
    State(view): State<LineView>,
    Pairs(pairs): Pairs<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Response {
    let query = match LogQuery::read(&pairs) {
        Ok(query) => query,
        Err(error) => return error_response(StatusCode::BAD_REQUEST, &error),
    };
    let has_left = |after: u64| after.saturating_add(1) < view.log.first();
    // Who names the run wants all of it, also what has left memory.
    let on_disk = query.incarnation.as_deref().filter(|wanted| {
        *wanted != view.log.incarnation() || !query.follow && query.after.is_some_and(has_left)
    });
    match (query.source, on_disk) {
        (LogSource::Cluster, _) => view.cluster_lines(&query).await,
        (LogSource::Own, Some(incarnation)) => view.earlier_lines(incarnation, &query).await,
        (LogSource::Own, None) if query.is_page(&headers) => view.page(&query),
        (LogSource::Own, None) => match query.filter.conditions() {
            Ok(conditions) if query.format == Some(Format::Rows) => view.live_rows(&query, conditions),
            Ok(conditions) => view.own_lines(&query, conditions),
            Err(error) => error_response(StatusCode::BAD_REQUEST, &error),
        },
    }
}

impl LineView {
    /// The first matching lines after the query's number, or the newest ones.
    fn select(&self, query: &LogQuery, conditions: &LineMatch) -> Vec<Arc<Record>> {
        if conditions.is_empty() {
            return match query.after {
                Some(seq) => self.log.after(seq, query.limit),
                None => self.log.newest(query.limit),
            };
        }
        let mut lines = self.log.lines_after(query.after.unwrap_or(0), limits::RING_LINES);
        lines.retain(|line| conditions.fits(line, false));
        let older = if query.after.is_some() { 0 } else { lines.len().saturating_sub(query.limit) };
        let selected = lines.iter().skip(older).take(query.limit);
        selected.map(|line| Arc::new(line.record(self.log.source()))).collect()
    }

    fn own_lines(&self, query: &LogQuery, conditions: LineMatch) -> Response {
        if let (Some(Format::Block), Some(after)) = (query.format, query.after) {
            let lines = self.log.lines_after(after, query.limit);
            return block_response(query, &self.head(), self.log.source(), &lines);
        }
        let lines = self.select(query, &conditions);
        if !query.follow {
            return page_response(query, &self.head(), &lines);
        }
        let first = render(query, &self.head(), &lines);
        let seen = lines.last().map_or(query.after.unwrap_or(0).min(self.log.last()), |record| record.seq);
        let Some(follower) = self.log.follow(seen) else { return too_many_followers() };
        let format = query.format;
        let new_lines =
            stream::unfold((follower, conditions), move |(mut follower, conditions)| async move {
                let mut lines = follower.next().await?;
                keep_matching(&mut lines, &conditions);
                Some((formatted(format, &lines), (follower, conditions)))
            });
        as_stream(query, first, new_lines)
    }

    /// Describes this run.
    fn head(&self) -> LogHead {
        LogHead {
            first: self.log.first(),
            last: self.log.last(),
            incarnation: Some(self.log.incarnation().to_string()),
            source: Some(self.log.source().to_string()),
            number: self.log.number(),
            earlier: self.log.earlier_runs().map(<[_]>::to_vec),
            ledger: None,
        }
    }

    /// Answers with lines from the files: of an earlier run, or of this one.
    async fn earlier_lines(&self, incarnation: &str, query: &LogQuery) -> Response {
        let (log, wanted, after, limit) =
            (self.log.clone(), incarnation.to_string(), query.after, query.limit);
        let read = move || match after {
            Some(after) => log.run_after(&wanted, after, limit),
            None => log.earlier(&wanted),
        };
        let lines = tokio::task::spawn_blocking(read).await.unwrap_or_default();
        let runs = self.log.earlier_runs().unwrap_or_default();
        let run = runs.iter().find(|run| run.incarnation == incarnation);
        let head = |first, last| LogHead {
            first,
            last,
            incarnation: Some(incarnation.to_string()),
            ..LogHead::default()
        };
        let head = match (run, lines.first().zip(lines.last())) {
            _ if incarnation == self.log.incarnation() => self.head(),
            (Some(run), Some(_)) => head(run.first, run.last),
            (None, Some((first, last))) => head(first.seq, last.seq),
            // Behind the end of a known run there is nothing, and that is no error.
            (Some(run), None) if after.is_some_and(|after| after >= run.last) => head(run.first, run.last),
            (_, None) => {
                let detail = format!("no lines of incarnation {incarnation:?} are kept here");
                return error_response(StatusCode::NOT_FOUND, &detail);
            }
        };
        let newest = &lines[lines.len().saturating_sub(query.limit)..];
        page_response(query, &head, newest)
    }

    async fn cluster_lines(&self, query: &LogQuery) -> Response {
        let Some(source) = self.cluster.clone() else {
            return error_response(StatusCode::NOT_FOUND, "parameter source: only nodes have a ledger");
        };
        let is_block = query.format == Some(Format::Block);
        let wording = if is_block { FactWording::AmongLines } else { FactWording::Alone };
        let ClusterFactPage { first, last, lines, ledger } = source(query.after, query.limit, wording).await;
        let head = LogHead { first, last, ledger, ..LogHead::default() };
        if is_block {
            return block_response(query, &head, &Arc::from(CLUSTER), &lines);
        }
        let lines = fact_records(&lines);
        if !query.follow {
            return page_response(query, &head, &lines);
        }
        let begin = render(query, &head, &lines);
        let seen = lines.last().map_or(query.after.unwrap_or(0).min(last), |record| record.seq);
        let format = query.format;
        let new_lines =
            stream::unfold((source, seen, false), move |(source, mut seen, mut is_behind)| async move {
                loop {
                    // After a full page there is more already.
                    if !is_behind {
                        tokio::time::sleep(Duration::from_millis(limits::CLUSTER_POLL_MS)).await;
                    }
                    let page = source(Some(seen), limits::PAGE_LINES, wording).await;
                    let lines = fact_records(&page.lines);
                    is_behind = lines.len() >= limits::PAGE_LINES;
                    if let Some(record) = lines.last() {
                        seen = record.seq;
                        return Some((formatted(format, &lines), (source, seen, is_behind)));
                    }
                }
            });
        as_stream(query, begin, new_lines)
    }
}

fn fact_records(lines: &[Line]) -> Vec<Arc<Record>> {
    let source = Arc::from(CLUSTER);
    lines.iter().map(|line| Arc::new(line.record(&source))).collect()
}

/// Answers with these lines, which are of one source.
fn page_response(query: &LogQuery, head: &LogHead, records: &[Arc<Record>]) -> Response {
    if query.format == Some(Format::Block) {
        let source = records.first().map(|record| Arc::clone(&record.source)).unwrap_or_default();
        let lines: Vec<Line> =
            records.iter().map(|record| Line::of_record((**record).clone(), None)).collect();
        return block_response(query, head, &source, &lines);
    }
    let mut records = records.to_vec();
    if query.is_by_time {
        records.sort_by_key(|record| record.time_ms);
    }
    lines_response(query, Body::from(render(query, head, &records)))
}

fn block_response(query: &LogQuery, head: &LogHead, source: &Arc<str>, lines: &[Line]) -> Response {
    let (block, _) = block::encode(source, head.number, lines, usize::MAX);
    lines_response(query, Body::from([json_line(head).as_bytes(), b"\n", &block].concat()))
}

/// Formats the lines. JSON lines start with a head.
fn render(query: &LogQuery, head: &LogHead, lines: &[Arc<Record>]) -> String {
    let head = if query.format == Some(Format::Jsonl) { json_line(head) + "\n" } else { String::new() };
    head + &formatted(query.format, lines)
}

fn formatted(format: Option<Format>, lines: &[Arc<Record>]) -> String {
    join_lines(lines, |record| if format == Some(Format::Jsonl) { record.json() } else { record.text() })
}

/// Formats the lines and ends each with a line end.
pub(crate) fn join_lines<L>(lines: &[L], formatted: impl Fn(&L) -> String) -> String {
    lines.iter().map(|line| formatted(line) + "\n").collect()
}

/// Answers with `first`, and then with new lines as they come.
pub(crate) fn as_stream(
    query: &LogQuery,
    first: String,
    new_lines: impl Stream<Item = String> + Send + 'static,
) -> Response {
    // A filter may leave nothing of new lines.
    let new_lines = new_lines.filter(|part| std::future::ready(!part.is_empty()));
    let all = stream::iter([first]).chain(new_lines).map(|part| Ok::<_, Infallible>(Bytes::from(part)));
    lines_response(query, Body::from_stream(all))
}

/// Creates a response with the content type of the requested format.
pub(crate) fn lines_response(query: &LogQuery, body: Body) -> Response {
    let kind = match query.format {
        Some(Format::Jsonl) => "application/x-ndjson",
        Some(Format::Block) => "application/octet-stream",
        Some(Format::Text | Format::Rows) | None => "text/plain; charset=utf-8",
    };
    with_safe_headers(([(header::CONTENT_TYPE, kind)], body))
}

/// Creates a plain-text error response.
pub(crate) fn error_response(status: StatusCode, detail: &str) -> Response {
    with_safe_headers((status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], format!("{detail}\n")))
}

/// The refusal of a further reader that follows the log.
pub(crate) fn too_many_followers() -> Response {
    let detail = format!("{} readers follow this log already", limits::FOLLOWERS);
    error_response(StatusCode::SERVICE_UNAVAILABLE, &detail)
}

/// Adds headers that keep browsers from running or storing anything of a log.
pub(crate) fn with_safe_headers(answer: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, "default-src 'self'"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, answer).into_response()
}

#[cfg(test)]
mod tests;
