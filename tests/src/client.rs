//! A client that behaves as the documents recommend: generates its key before
//! the first try, repeats requests with the same key and tries other nodes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

/// How long a client retries.
const PATIENCE: Duration = Duration::from_secs(90);

/// An error response, kept so that tests can check which errors users may see.
#[derive(Clone, Debug)]
pub struct ErrorResponse {
    /// The node that answered.
    pub url: String,
    /// The HTTP status.
    pub status: u16,
    /// The problem's name: the last part of its `type`.
    pub problem: String,
}

/// A client for some nodes of a cluster.
#[derive(Debug)]
pub struct Client {
    http: reqwest::Client,
    urls: Vec<String>,
    next: AtomicU64,
    errors: Mutex<Vec<ErrorResponse>>,
}

impl Client {
    /// A client that tries these nodes in this order.
    #[must_use]
    pub fn new(urls: Vec<String>) -> Self {
        Self { http: http(), urls, next: AtomicU64::new(0), errors: Mutex::new(Vec::new()) }
    }

    /// Error responses of live nodes, in order.
    #[must_use]
    pub fn errors(&self) -> Vec<ErrorResponse> {
        self.errors.lock().expect("no test thread panicked inside").clone()
    }

    /// Submits a job and retries until it is acknowledged. Returns the acknowledged job.
    pub async fn submit(&self, job: &Value) -> Value {
        let key = fresh_key();
        self.repeat(Method::POST, "/api/v1/jobs", Some(job), Some(&key)).await
    }

    /// The current state of the job.
    pub async fn get_job(&self, id: &str) -> Value {
        self.repeat(Method::GET, &format!("/api/v1/jobs/{id}"), None, None).await
    }

    /// Waits until the job has ended and returns it.
    pub async fn ended(&self, id: &str) -> Value {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let job = self.repeat(Method::GET, &format!("/api/v1/jobs/{id}?wait=5s"), None, None).await;
            if has_ended(&job) {
                return job;
            }
            assert!(Instant::now() < deadline, "job {id} did not end: {job}");
        }
    }

    /// Submits a job and waits until it has ended.
    pub async fn run(&self, job: &Value) -> Value {
        let acknowledged = self.submit(job).await;
        self.ended(id(&acknowledged)).await
    }

    /// Tries one node after the other until one answers with a 2xx status.
    async fn repeat(&self, method: Method, path: &str, body: Option<&Value>, key: Option<&str>) -> Value {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let at = self.next.load(Ordering::Relaxed) as usize % self.urls.len();
            let url = format!("{}{path}", self.urls[at]);
            let mut request = self.http.request(method.clone(), &url);
            if let Some(body) = body {
                request = request.json(body);
            }
            if let Some(key) = key {
                request = request.header("Idempotency-Key", key);
            }
            match answer(request).await {
                Ok((status, body)) if status.is_success() => return body,
                Ok((status, body)) => self.record(&self.urls[at], status, &body),
                Err(_) => {}
            }
            assert!(
                Instant::now() < deadline,
                "{method} {path}: no success for {PATIENCE:?}: {:?}",
                self.errors()
            );
            self.next.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn record(&self, url: &str, status: StatusCode, body: &Value) {
        let (status, problem) = (status.as_u16(), problem(body).to_string());
        let response = ErrorResponse { url: url.to_string(), status, problem };
        // A stopped node counts as one that does not answer, as for client-web and other clients.
        if response.problem != "stopped" {
            self.errors.lock().expect("no test thread panicked inside").push(response);
        }
    }
}

/// Starts an HTTP client that trusts no certificate, and so reads none from the machine.
pub fn plain_http() -> reqwest::ClientBuilder {
    let tls = rustls::ClientConfig::builder_with_provider(http_callbacks::https::cryptography())
        .with_safe_default_protocol_versions();
    let tls = tls
        .expect("versions of TLS")
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    reqwest::Client::builder().tls_backend_preconfigured(tls)
}

/// An HTTP client whose requests have a time limit.
#[must_use]
pub fn http() -> reqwest::Client {
    plain_http()
        .connect_timeout(Duration::from_secs(2))
        .timeout(Duration::from_secs(30))
        .no_proxy()
        .build()
        .expect("an HTTP client")
}

/// Sends a request. Returns the status and the body as JSON. A body that is not JSON becomes a JSON string.
///
/// # Errors
/// If there is no answer.
pub async fn answer(request: reqwest::RequestBuilder) -> Result<(StatusCode, Value), reqwest::Error> {
    let response = request.send().await?;
    let status = response.status();
    let text = response.text().await?;
    Ok((status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
}

/// Generates a unique idempotency key.
#[must_use]
pub fn fresh_key() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let nanos = now.map_or(0, |d| d.as_nanos());
    format!("test-{}-{nanos}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// A submission with this class and payload.
#[must_use]
pub fn job(class: &str, payload: &str) -> Value {
    json!({"class": class, "payload": payload})
}

/// The id of a job.
///
/// # Panics
/// If the value has no id.
#[must_use]
pub fn id(job: &Value) -> &str {
    job["id"].as_str().unwrap_or_else(|| panic!("no id in {job}"))
}

/// The name of a problem document: the last part of its type. Empty for other documents.
#[must_use]
pub fn problem(body: &Value) -> &str {
    body["type"].as_str().and_then(|t| t.rsplit('/').next()).unwrap_or("")
}

/// Returns true if the job is in a final state.
#[must_use]
pub fn has_ended(job: &Value) -> bool {
    ["succeeded", "failed", "cancelled"].iter().any(|state| job["state"] == *state)
}

/// Number of the job's attempts in this state.
#[must_use]
pub fn attempts(job: &Value, state: &str) -> usize {
    job["attempts"].as_array().map_or(0, |all| all.iter().filter(|a| a["state"] == state).count())
}
