//! HTTP routes of the log store: `/logging`, `/api/v1/logs`, `/readyz` and `/metrics`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use broker::StatsReader;
use http_service::{HttpSecurity, MetricsText};
use tokio::sync::{Semaphore, watch};

use crate::limits;
use crate::logging::page;
use crate::peers::Peer;
use crate::store::fetch::Directory;
use crate::store::logging::logging;
use crate::store::search_routes;
use crate::store::tables::LogTables;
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
    pub(super) followers: Arc<Semaphore>,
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

    /// The processes whose lines are fetched.
    pub(super) fn peers(&self) -> Vec<Peer> {
        self.directory.as_ref().map(|directory| directory.peers()).unwrap_or_default()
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
