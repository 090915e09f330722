//! HTTP routes of the log store: `/logging` with lines as `<Log N, Container I: …>`, `/api/v1/logs`, `/readyz` and `/metrics`.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query as Pairs, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use broker::StatsReader;
use futures_util::stream;
use http_service::wants_html;
use http_service::{HttpSecurity, MetricsText};
use serde_json::Value;
use tokio::sync::{Semaphore, watch};

use crate::limits;
use crate::logging::page::{self, PageLine};
use crate::logging::query::{Format, LogQuery, LogSource};
use crate::logging::{as_stream, error_response, join_lines, lines_response, with_safe_headers};
use crate::record::{json_line, time_text};
use crate::store::fetch::Directory;
use crate::store::input::StoredLine;
use crate::store::search_routes;
use crate::store::tables::{LogTables, StoreError};
use crate::store::writer::StoreHealth;

/// The state that the routes read.
#[derive(Clone)]
pub(crate) struct StoreReader {
    pub(crate) name: Arc<str>,
    pub(crate) tables: LogTables,
    /// Number of the newest line.
    pub(crate) last: watch::Receiver<u64>,
    pub(crate) health: Arc<StoreHealth>,
    /// What the sources are asked for, or `None` if there are none.
    pub(crate) directory: Option<Arc<Directory>>,
    followers: Arc<Semaphore>,
}

impl StoreReader {
    pub(crate) fn new(
        name: &str,
        tables: LogTables,
        last: watch::Receiver<u64>,
        health: Arc<StoreHealth>,
        directory: Option<Arc<Directory>>,
    ) -> Self {
        let followers = Arc::new(Semaphore::new(limits::FOLLOWERS));
        Self { name: Arc::from(name), tables, last, health, directory, followers }
    }

    /// Returns true if missing lines of this source are asked for. The store's own ones are nowhere else.
    pub(crate) fn can_come(&self, source: &str) -> bool {
        let own = source.strip_prefix(&*self.name).is_some_and(|rest| rest.starts_with('/'));
        self.directory.is_some() && !own
    }

    /// Creates the routes, without access rules.
    pub(crate) fn router(self, security: HttpSecurity) -> Router {
        Router::new()
            .route("/", get(async || Redirect::to("/logging")))
            .route("/logging", get(logging))
            .route("/api/v1/logs", get(search_routes::logs))
            .route("/readyz", get(readyz))
            .route("/metrics", get(move |State(reader)| metrics(reader, security)))
            .with_state(self)
            .merge(page::assets())
    }
}

async fn logging(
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
    match lines_page(&reader, &query, &headers).await {
        Ok(answer) => answer,
        Err(error) => error_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

async fn lines_page(
    reader: &StoreReader,
    query: &LogQuery,
    headers: &HeaderMap,
) -> Result<Response, StoreError> {
    let mut lines = reader.tables.by_number(query.after, query.limit).await?;
    let last = lines.last().map(|line| line.n);
    let is_page = query.format.is_none() && !query.follow && wants_html(headers);
    if is_page || query.is_by_time {
        lines = by_time(lines);
    }
    if is_page {
        let lines: Vec<PageLine> = lines.iter().map(line).collect();
        let body = page::page(&reader.name, reader.tables.id(), &lines, false);
        return Ok(with_safe_headers(([(header::CONTENT_TYPE, "text/html; charset=utf-8")], body)));
    }
    let mut first = String::new();
    let (oldest, newest) = reader.tables.bounds().await?;
    if query.format == Some(Format::Jsonl) {
        let id = Value::from(reader.tables.id());
        let _ = writeln!(first, "{{\"first\":{oldest},\"last\":{newest},\"incarnation\":{id}}}");
    }
    first.push_str(&formatted(query, &lines));
    if !query.follow {
        return Ok(lines_response(query, Body::from(first)));
    }
    let Ok(permit) = Arc::clone(&reader.followers).try_acquire_owned() else {
        let detail = format!("{} readers follow this log already", limits::FOLLOWERS);
        return Ok(error_response(StatusCode::SERVICE_UNAVAILABLE, &detail));
    };
    let seen = last.unwrap_or(query.after.unwrap_or(0).min(newest));
    let follower =
        StoreFollower { tables: reader.tables.clone(), last: reader.last.clone(), seen, _permit: permit };
    let new_lines = stream::unfold((follower, query.clone()), async |(mut follower, query)| {
        let lines = follower.next().await?;
        Some((formatted(&query, &lines), (follower, query)))
    });
    Ok(as_stream(query, first, new_lines))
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
    tables: LogTables,
    last: watch::Receiver<u64>,
    seen: u64,
    _permit: tokio::sync::OwnedSemaphorePermit,
}

impl StoreFollower {
    /// Waits for the next lines. Returns `None` if the store closes or cannot be read.
    async fn next(&mut self) -> Option<Vec<StoredLine>> {
        let seen = self.seen;
        self.last.wait_for(|last| *last > seen).await.ok()?;
        let lines = self.tables.by_number(Some(seen), limits::PAGE_LINES).await.ok()?;
        self.seen = lines.last()?.n;
        Some(lines)
    }
}

fn line(stored: &StoredLine) -> PageLine {
    PageLine {
        seq: stored.n,
        level: stored.record.level,
        time_ms: Some(stored.record.time_ms),
        text: stored.text(),
    }
}

fn formatted(query: &LogQuery, lines: &[StoredLine]) -> String {
    join_lines(lines, |line| match query.format {
        Some(Format::Jsonl) => json_line(line),
        _ if query.is_by_time => format!("{} {}", time_text(line.record.time_ms), line.text()),
        _ => line.text(),
    })
}

/// Answers 200 if the store can write lines, otherwise 503 with the reason.
async fn readyz(State(reader): State<StoreReader>) -> Response {
    match &*reader.health.trouble.lock() {
        None => "ok\n".into_response(),
        Some(trouble) => (StatusCode::SERVICE_UNAVAILABLE, format!("{trouble}\n")).into_response(),
    }
}

/// Answers with metrics in the text format of Prometheus.
async fn metrics(reader: StoreReader, security: HttpSecurity) -> MetricsText {
    let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let health = &reader.health;
    let port = health.port.lock().as_ref().map(StatsReader::stats);
    let refused = port.iter().flat_map(|counts| &counts.refused);
    let refused: Vec<(String, u64)> =
        refused.map(|(why, count)| (format!("{{reason=\"{}\"}}", why.as_str()), *count)).collect();
    // Without the database there is nothing to count, and `log_store_ready` tells it.
    let (behind, lost) = search_routes::missing(&reader).await.unwrap_or_default();
    let connections = port.as_ref().map_or(0, |counts| counts.connections);
    security
        .add_metrics(MetricsText::default())
        .counter("log_store_kept_total", "Lines stored.", count(&health.stored))
        .counter(
            "log_store_repeated_total",
            "Duplicates not stored, as after a reconnect.",
            count(&health.repeated),
        )
        .counter("log_store_dropped_total", "Messages that are not log lines.", count(&health.dropped))
        .counters("log_store_refused_total", "Connections refused at port 9995, by `reason`.", &refused)
        .gauge("log_store_connections", "Open connections at port 9995.", connections as u64)
        .gauge("log_store_behind", "Missing lines that the store can still fetch.", behind)
        .gauge("log_store_lost", "Missing lines that are gone.", lost)
        .gauge("log_store_last", "Number of the newest line.", *reader.last.borrow())
        .gauge("log_store_ready", "1 if lines can be stored.", u64::from(health.trouble.lock().is_none()))
}
