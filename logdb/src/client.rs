//! HTTP client for the log store: forwards `GET /api/v1/logs` and reads the lines of one job.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::RawQuery;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::StreamExt as _;
use http_service::{ClusterClient, HttpSecurity, Origin, Problem, ProblemKind, read_body};
use protocol::JobId;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits;
use crate::peers::Peer;
use crate::record::Record;

/// Client of a log store. Clones share their connections.
#[derive(Clone, Debug)]
pub struct LogStoreClient {
    /// `http://HOST:PORT` without a path, or the address of a member.
    base: String,
    client: ClusterClient,
    stopped: watch::Receiver<bool>,
}

/// The part of the store's response that is used here.
#[derive(Deserialize)]
struct RemotePage {
    items: Vec<Record>,
}

impl LogStoreClient {
    /// Creates a client for the store at `base` (`http://HOST:PORT`). Open responses end when `stopped` becomes true.
    ///
    /// # Errors
    /// `base` is no such address.
    pub fn new(base: &str, security: &HttpSecurity, stopped: watch::Receiver<bool>) -> Result<Self, String> {
        let shown = format!("{base:.200}");
        let invalid = || format!("log store {shown:?} is not a URL such as http://127.0.0.1:3003");
        let base = Origin::parse(base).ok_or_else(invalid)?.base;
        Ok(Self { base, client: http_client(security), stopped })
    }

    /// Creates a client for the store in the member at `http` (`HOST:PORT`).
    #[must_use]
    pub fn of_member(http: &str, client: ClusterClient, stopped: watch::Receiver<bool>) -> Self {
        Self { base: http.to_string(), client, stopped }
    }

    /// The store, for links to it.
    #[must_use]
    pub fn peer(&self) -> Peer {
        Peer { name: Some("log store".to_string()), number: None, url: self.base.clone() }
    }

    /// Routes `GET /api/v1/logs`, which forwards requests to the store.
    pub fn router(&self) -> Router {
        let remote = self.clone();
        let logs = move |RawQuery(query): RawQuery| async move { remote.logs(query.as_deref()).await };
        Router::new().route("/api/v1/logs", get(logs))
    }

    /// Forwards this query to the store's `GET /api/v1/logs`. Answers 503 `log-store-away` if the store gives no usable answer.
    pub async fn logs(&self, query: Option<&str>) -> Response {
        let answer = match self.send(query.unwrap_or_default()).await {
            Ok(answer) => answer,
            Err(problem) => return problem.into_response(),
        };
        let status = answer.status();
        let kind = answer.headers().get(header::CONTENT_TYPE).cloned();
        let mut stopped = self.stopped.clone();
        let parts = answer.bytes_stream().take_until(async move {
            // An error means that the sender is gone because the process is ending.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        });
        let mut response = Response::new(Body::from_stream(parts));
        *response.status_mut() = status;
        let kind = kind.unwrap_or(HeaderValue::from_static("application/octet-stream"));
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response
    }

    /// Returns the newest `limit` lines of a job, newest first. Returns `None` if the store gives no answer in time.
    pub async fn of_job(&self, job: JobId, limit: usize) -> Option<Vec<Record>> {
        let patience = Duration::from_millis(limits::REMOTE_JOB_MS);
        timeout(patience, self.page(job, limit)).await.ok().flatten()
    }

    async fn page(&self, job: JobId, limit: usize) -> Option<Vec<Record>> {
        let answer = self.send(&format!("job={job}&limit={limit}")).await.ok()?;
        let bytes = read_body(answer.error_for_status().ok()?, limits::REMOTE_BYTES).await.ok()??;
        serde_json::from_slice::<RemotePage>(&bytes).ok().map(|page| page.items)
    }

    /// Sends a query. Success and 400 (a faulty query) are passed on; every other status is an error.
    async fn send(&self, query: &str) -> Result<reqwest::Response, Problem> {
        let url = format!("{}/api/v1/logs?{query}", self.base);
        let unavailable = |why: String| {
            Problem::new(ProblemKind::LogStoreUnavailable, format!("the log store at {}: {why}", self.base))
        };
        let answer = self.client.get(url).send().await.map_err(|error| unavailable(cause(&error)))?;
        match answer.status() {
            status if status.is_success() || status == StatusCode::BAD_REQUEST => Ok(answer),
            status => Err(unavailable(format!("it answers {status}"))),
        }
    }
}

/// Creates the client with which log stores and containers ask each other.
pub(crate) fn http_client(security: &HttpSecurity) -> ClusterClient {
    ClusterClient::new(security, |limits| {
        limits
            .connect_timeout(Duration::from_millis(limits::REMOTE_CONNECT_MS))
            .read_timeout(Duration::from_millis(limits::REMOTE_SILENCE_MS))
    })
}

/// Returns the innermost cause, which is the most specific one, such as `connection refused`.
fn cause(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "it gives no answer in time".to_string();
    }
    let first = std::error::Error::source(error);
    let all = std::iter::successors(first, |error| error.source());
    all.last().map_or_else(|| "it cannot be asked".to_string(), ToString::to_string)
}

#[cfg(test)]
#[path = "remote_tests.rs"]
mod tests;
