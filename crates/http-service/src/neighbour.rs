//! Requests between the processes of a cluster: their addresses, their client, and answers of bounded size.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::header::{self, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Body, ClientBuilder, Method, Request, RequestBuilder, Response, Url};

use crate::client::root_cause;
use crate::security::HttpSecurity;
use crate::tls::BAD_CERTIFICATE;

/// For so long a node without TLS is called without trying it first.
const PLAIN_TIME: Duration = Duration::from_secs(2);
/// Shortest time between two warnings about the certificate of one process.
const WARNING_PAUSE: Duration = Duration::from_secs(60);
/// Most processes of which either is remembered.
const REMEMBERED: usize = 4_096;

/// The address of a process, without a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub base: String,
    /// The port.
    pub port: u16,
}

impl Origin {
    /// Reads `http://HOST:PORT` or `https://HOST:PORT`. Returns `None` for anything else.
    #[must_use]
    pub fn parse(given: &str) -> Option<Self> {
        let url = Url::parse(given.trim()).ok()?;
        let is_plain = url.username().is_empty() && matches!(url.path(), "" | "/") && url.query().is_none();
        let (scheme, host, port) = (url.scheme(), url.host_str()?, url.port_or_known_default()?);
        (matches!(scheme, "http" | "https") && is_plain)
            .then(|| Self { base: format!("{scheme}://{host}:{port}"), port })
    }
}

/// Calls other processes with this one's token, unless a request has its own.
///
/// An address without a scheme is that of a member. It is called by TLS if this process has a certificate; while that is optional, by
/// plain HTTP if TLS fails.
#[derive(Clone, Debug)]
pub struct ClusterClient {
    http: reqwest::Client,
    security: HttpSecurity,
    /// Members that were last reached without TLS, and when.
    plain: Arc<Mutex<BTreeMap<String, Instant>>>,
    warned: Arc<Mutex<BTreeMap<String, Instant>>>,
}

/// A request that is not sent yet.
#[derive(Debug)]
#[must_use]
pub struct ClusterRequest<'a> {
    client: &'a ClusterClient,
    builder: RequestBuilder,
    may_be_plain: bool,
}

impl ClusterClient {
    /// `limits` sets the time limits.
    pub fn new(security: &HttpSecurity, limits: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Self {
        let http = limits(security.authorities.client()).build();
        let http = http.unwrap_or_else(|error| unreachable!("TLS is configured already: {error}"));
        Self { http, security: security.clone(), plain: Arc::default(), warned: Arc::default() }
    }

    /// The address of a member for clients.
    #[must_use]
    pub fn url_of(&self, member: &str) -> String {
        let has_tls = self.security.certificate.is_some() && !self.plain.lock().contains_key(member);
        format!("{}://{member}", if has_tls { "https" } else { "http" })
    }

    /// Begins a `GET` request.
    pub fn get(&self, address: impl AsRef<str>) -> ClusterRequest<'_> {
        self.request(Method::GET, address)
    }

    /// Begins a request.
    pub fn request(&self, method: Method, address: impl AsRef<str>) -> ClusterRequest<'_> {
        let address = address.as_ref();
        let is_member = !address.starts_with("http://") && !address.starts_with("https://");
        let scheme = match self.security.certificate {
            _ if !is_member => "",
            Some(_) => "https://",
            None => "http://",
        };
        let may_be_plain = scheme == "https://" && self.security.is_tls_optional;
        ClusterRequest {
            client: self,
            builder: self.http.request(method, format!("{scheme}{address}")),
            may_be_plain,
        }
    }

    async fn execute(&self, request: Request) -> reqwest::Result<Response> {
        let answer = self.http.execute(request).await;
        if let Err(error) = &answer
            && let (Some(url), why) = (error.url(), root_cause(error))
            && why.starts_with(BAD_CERTIFICATE)
            && self.warned.lock().get(url.authority()).is_none_or(|at| at.elapsed() >= WARNING_PAUSE)
        {
            remember(&self.warned, url.authority());
            tracing::warn!(name: "tls", "Calling {} by TLS: {why}", url.authority());
        }
        answer
    }

    /// Tries TLS, then plain HTTP. A body that is a stream can be sent only once, so it goes the way of the request before it.
    async fn execute_either(&self, request: Request) -> reqwest::Result<Response> {
        let (member, copy) = (request.url().authority().to_string(), request.try_clone());
        let as_plain = |mut request: Request| {
            // Fails only between special schemes and others.
            let _ = request.url_mut().set_scheme("http");
            request
        };
        if self.plain.lock().get(&member).is_some_and(|at| copy.is_none() || at.elapsed() < PLAIN_TIME) {
            return self.execute(as_plain(request)).await;
        }
        match (self.execute(request).await, copy) {
            (Err(error), Some(copy)) if error.is_connect() && !error.is_timeout() => {
                self.execute(as_plain(copy)).await.inspect(|_| remember(&self.plain, &member))
            }
            (answer, _) => answer.inspect(|_| {
                self.plain.lock().remove(&member);
            }),
        }
    }
}

fn remember(times: &Mutex<BTreeMap<String, Instant>>, address: &str) {
    let mut times = times.lock();
    if times.len() >= REMEMBERED {
        times.clear();
    }
    times.insert(address.to_string(), Instant::now());
}

impl ClusterRequest<'_> {
    /// Adds a header.
    pub fn header<N, V>(self, name: N, value: V) -> Self
    where
        HeaderName: TryFrom<N, Error: Into<axum::http::Error>>,
        HeaderValue: TryFrom<V, Error: Into<axum::http::Error>>,
    {
        Self { builder: self.builder.header(name, value), ..self }
    }

    /// Adds headers.
    pub fn headers(self, headers: HeaderMap) -> Self {
        Self { builder: self.builder.headers(headers), ..self }
    }

    /// Sends the token of the client that this request is made for, if it has sent one.
    pub fn with_token_of(self, headers: &HeaderMap) -> Self {
        match headers.get(header::AUTHORIZATION) {
            Some(token) => self.header(header::AUTHORIZATION, token),
            None => self,
        }
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Body>) -> Self {
        Self { builder: self.builder.body(body), ..self }
    }

    /// Limits the time until the end of the answer.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { builder: self.builder.timeout(timeout), ..self }
    }

    /// Sends the request.
    ///
    /// # Errors
    /// The address is invalid, or no answer comes.
    pub async fn send(self) -> reqwest::Result<Response> {
        let (client, mut request) = (self.client, self.builder.build()?);
        if let Some(tokens) = &client.security.tokens {
            request.headers_mut().entry(header::AUTHORIZATION).or_insert_with(|| tokens.now().own().bearer());
        }
        // Boxed to keep the future of other requests small.
        if self.may_be_plain {
            Box::pin(client.execute_either(request)).await
        } else {
            client.execute(request).await
        }
    }
}

/// Returns the body of an answer, or `None` if it is longer than `most_bytes`.
///
/// # Errors
/// The answer breaks off.
pub async fn read_body(mut answer: Response, most_bytes: usize) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(part) = answer.chunk().await? {
        if body.len() + part.len() > most_bytes {
            return Ok(None);
        }
        body.extend_from_slice(&part);
    }
    Ok(Some(body))
}
