//! One call to the front end. Its URL and its form equal those of the original ReCodEx broker byte for byte.

use std::time::Duration;

use axum::http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use http_callbacks::https;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use protocol::recodex::{CallContent, FrontEndCall};
use reqwest::Url;
use rustls::RootCertStore;

use crate::settings::FrontEndApi;

/// Time limit for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the whole call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 10;

/// Checks the address of the front end. Makes no connection.
///
/// # Errors
/// What is wrong with the address, as a text for people.
pub fn check(front_end: &FrontEndApi) -> Result<(), String> {
    base(front_end).map(drop)
}

/// The address with its port and without a trailing slash.
fn base(front_end: &FrontEndApi) -> Result<Url, String> {
    let address = front_end.address.trim();
    let text = if address.contains("://") { address.to_string() } else { format!("http://{address}") };
    let invalid =
        || "must be a host, with http:// or https:// before it and a path behind it if you like".to_string();
    let mut url = Url::parse(&text).map_err(|error| format!("{}: {error}", invalid()))?;
    if !matches!(url.scheme(), "http" | "https") || url.query().is_some() || url.fragment().is_some() {
        return Err(invalid());
    }
    if front_end.port != 0 {
        url.set_port(Some(front_end.port)).map_err(|()| invalid())?;
    }
    url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty();
    Ok(url)
}

/// Why a call was not successful.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallError {
    /// Another attempt may succeed.
    Failed(String),
    /// The front end does not know the job. Another attempt would fail too.
    Unknown(String),
}

/// The front end, and the client for calls to it.
#[derive(Clone, Debug)]
pub(super) struct CallbackTarget {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    base: Url,
    login: Option<HeaderValue>,
    has_no_authorities: bool,
}

impl CallbackTarget {
    /// Trusts the certificate authorities of this machine.
    pub(super) fn new(front_end: &FrontEndApi) -> Result<Self, String> {
        Self::trusting(front_end, https::machine_authorities())
    }

    /// Trusts the given certificate authorities.
    pub(super) fn trusting(front_end: &FrontEndApi, roots: RootCertStore) -> Result<Self, String> {
        let mut base = base(front_end)?;
        let login = login(front_end, &base)?;
        // The credentials are sent in their header only, not in the URL.
        if base.set_username("").and_then(|()| base.set_password(None)).is_err() {
            return Err("must name a host".to_string());
        }
        let has_no_authorities = base.scheme() == "https" && roots.is_empty();
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let client = Client::builder(TokioExecutor::new()).build(https::with_tls(tcp, roots)?);
        Ok(Self { client, base, login, has_no_authorities })
    }

    /// Host and port, for log lines.
    pub(super) fn host_port(&self) -> String {
        let port = self.base.port().map_or(String::new(), |port| format!(":{port}"));
        format!("{}{port}", self.base.host_str().unwrap_or_default())
    }

    /// Whether every certificate of the front end will be refused, because this machine has no certificate authorities.
    pub(super) fn has_no_authorities(&self) -> bool {
        self.has_no_authorities
    }

    /// Makes the call once.
    pub(super) async fn make(&self, call: &FrontEndCall) -> Result<(), CallError> {
        let mut url = self.base.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            match &call.content {
                CallContent::Status { id, .. } => path.extend(["job-status", id]),
                CallContent::Error { .. } => path.push("error"),
            };
        }
        let sent = tokio::time::timeout(CALL_TIMEOUT, self.send(url, Bytes::from(body(&call.content))));
        let status = sent.await.map_err(|_| "it did not answer in time".to_string()).flatten();
        match status.map_err(CallError::Failed)? {
            status @ StatusCode::NOT_FOUND => Err(CallError::Unknown(status.to_string())),
            status if status.as_u16() >= 400 => Err(CallError::Failed(format!("it answered {status}"))),
            _ => Ok(()),
        }
    }

    /// Sends a form and follows redirects.
    async fn send(&self, mut url: Url, form: Bytes) -> Result<StatusCode, String> {
        let origin = url.origin();
        for _ in 0..=MAX_REDIRECTS {
            let uri: Uri = url.as_str().parse().map_err(|error| format!("{url} is no address: {error}"))?;
            let mut request = Request::new(Full::new(form.clone()));
            (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri);
            let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
            request.headers_mut().insert(header::CONTENT_TYPE, kind);
            request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static("*/*"));
            // Only the configured server gets the password, not the target of a redirect to another origin.
            if let Some(login) = self.login.as_ref().filter(|_| url.origin() == origin) {
                request.headers_mut().insert(header::AUTHORIZATION, login.clone());
            }
            let response = self.client.request(request).await;
            let response = response.map_err(|error| https::failure_text(&error, self.has_no_authorities))?;
            match redirect(&url, &response) {
                Some(location) => url = location,
                None => return Ok(response.status()),
            }
        }
        Err(format!("it redirects more than {MAX_REDIRECTS} times"))
    }
}

/// The target of a redirect. `None` if the answer is no redirect to an HTTP address.
fn redirect<B>(from: &Url, response: &Response<B>) -> Option<Url> {
    if !matches!(response.status().as_u16(), 301 | 302 | 307 | 308) {
        return None;
    }
    let location = response.headers().get(header::LOCATION)?.to_str().ok()?;
    from.join(location).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// The `Authorization` header. The settings take precedence over credentials in the address. `None` without credentials.
fn login(front_end: &FrontEndApi, base: &Url) -> Result<Option<HeaderValue>, String> {
    let decoded = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    let FrontEndApi { username, password, .. } = front_end;
    let (username, password) = match (username.as_str(), password.reveal()) {
        ("", "") => (decoded(base.username()), decoded(base.password().unwrap_or_default())),
        (username, password) => (username.to_string(), password.to_string()),
    };
    if username.is_empty() && password.is_empty() {
        return Ok(None);
    }
    let text = format!("Basic {}", STANDARD.encode(format!("{username}:{password}")));
    let mut header = HeaderValue::try_from(text).map_err(|error| error.to_string())?;
    header.set_sensitive(true);
    Ok(Some(header))
}

/// The form with sorted keys and without percent-encoding, as the front end expects it.
pub(super) fn body(what: &CallContent) -> String {
    match what {
        CallContent::Status { failed: None, .. } => "status=OK".to_string(),
        CallContent::Status { failed: Some(why), .. } => {
            format!("message={}&status=FAILED", single_line(why))
        }
        CallContent::Error { message } => format!("message={}", single_line(message)),
    }
}

/// Replaces line breaks and other control characters by spaces.
fn single_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
