//! Makes one call. The list of allowed hosts is checked here, at the last moment: the connector gets only allowed addresses, and
//! nothing else resolves the name again. Redirects are not followed, and proxy variables are ignored.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode, header};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use http_callbacks::https;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioExecutor;
use protocol::Webhook;
use reqwest::Url;
use rustls::RootCertStore;
use system::clock::wall_ms;

use super::allow_list::{AllowList, not_allowed};
use super::proxy::ProxyClient;
use super::refusal::{self, AfterRefusal, BODY_BYTES, BODY_TIMEOUT};
use super::{message, signature};
use crate::settings::{Secret, WebhookSettings};

const USER_AGENT: &str = concat!("understudy/", env!("CARGO_PKG_VERSION"));
/// Time limit for a whole call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// An unused connection is closed after this time.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a call was not successful.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The settings do not allow this address. The text says what to add.
    #[error("{0}")]
    NotAllowed(String),
    /// The receiver answered with another status than 2xx.
    #[error("it answered {0}")]
    Refused(StatusCode, AfterRefusal),
    /// There was no answer.
    #[error("{0}")]
    Failed(String),
}

/// What a receiver has answered.
#[derive(Debug)]
pub struct CallAnswer {
    /// An error unless it is 2xx.
    pub status: Result<StatusCode, CallError>,
    /// The start of the body, which may repeat the address.
    pub text: String,
}

/// Makes calls to webhooks.
#[derive(Clone, Debug)]
pub struct WebhookClient {
    client: Client<HttpsConnector<HttpConnector<GuardedResolver>>, Full<Bytes>>,
    proxy: Option<ProxyClient>,
    allow: Arc<AllowList>,
    secrets: Vec<Secret>,
    has_no_authorities: bool,
    pub(super) pages: Option<String>,
}

impl WebhookClient {
    /// Creates a client with these settings, which trusts the certificate authorities of this machine.
    ///
    /// # Errors
    /// TLS cannot be used.
    pub fn new(settings: &WebhookSettings) -> Result<Self, String> {
        Self::with(settings, Arc::new(|name| Box::pin(look_up(name))), https::machine_authorities())
    }

    pub(super) fn with(
        settings: &WebhookSettings,
        lookup: NameLookup,
        authorities: RootCertStore,
    ) -> Result<Self, String> {
        let allow = Arc::new(settings.allow.clone());
        let tcp = HttpConnector::new_with_resolver(GuardedResolver { allow: Arc::clone(&allow), lookup });
        let has_no_authorities = authorities.is_empty();
        let proxy =
            settings.proxy.as_ref().map(|proxy| ProxyClient::new(proxy, authorities.clone())).transpose()?;
        let connector = https::with_tls(tcp, authorities)?;
        let client = Client::builder(TokioExecutor::new()).pool_idle_timeout(IDLE_TIMEOUT).build(connector);
        Ok(Self {
            client,
            proxy,
            allow,
            secrets: settings.secrets.clone(),
            has_no_authorities,
            pages: settings.pages.clone(),
        })
    }

    /// Makes a call about an imaginary job, once.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn test(&self, webhook: &Webhook) -> Result<StatusCode, CallError> {
        let delivery = format!("test-{}", wall_ms());
        let body = message::test_body(webhook, &delivery, self.pages.as_deref());
        self.call(&webhook.url, &delivery, body).await
    }

    /// Makes a call once. Returns the status of the answer, which is 2xx.
    pub async fn call(&self, url: &str, delivery: &str, body: Vec<u8>) -> Result<StatusCode, CallError> {
        let url = self.allow.check(url).map_err(CallError::NotAllowed)?;
        let request = self.request(url.as_str(), delivery, body).map_err(CallError::Failed)?;
        status_of(&url, self.send(&url, request).await?).await
    }

    /// Makes a call once, and reads the start of its answer. That is only for admins: users could read internal servers with it.
    pub async fn post(&self, url: &str, delivery: &str, body: Vec<u8>) -> Result<CallAnswer, CallError> {
        let url = self.allow.check(url).map_err(CallError::NotAllowed)?;
        let request = self.request(url.as_str(), delivery, body).map_err(CallError::Failed)?;
        Ok(read_start(&url, self.send(&url, request).await?).await)
    }

    /// Requests an address once with `GET`, and reads the start of its answer for an admin.
    pub async fn get(&self, url: &str) -> Result<CallAnswer, CallError> {
        let url = self.allow.check(url).map_err(CallError::NotAllowed)?;
        let request = Request::get(url.as_str()).header(header::USER_AGENT, USER_AGENT).body(Full::default());
        let request = request.map_err(|error| CallError::Failed(error.to_string()))?;
        Ok(read_start(&url, self.send(&url, request).await?).await)
    }

    async fn send(&self, url: &Url, request: Request<Full<Bytes>>) -> Result<Response<Body>, CallError> {
        let response = match &self.proxy {
            Some(proxy) if proxy.is_for(url) => proxy.request(request),
            _ => self.client.request(request),
        };
        let error = match tokio::time::timeout(CALL_TIMEOUT, response).await {
            Ok(Ok(response)) => return Ok(response.map(Body::new)),
            Ok(Err(error)) => to_call_error(&error, self.has_no_authorities),
            Err(_) => CallError::Failed("it did not answer within 10 s".to_string()),
        };
        Err(match (error, &self.proxy) {
            (CallError::Failed(text), Some(proxy)) => CallError::Failed(proxy.explain(url, &text)),
            (error, _) => error,
        })
    }

    fn request(&self, url: &str, delivery: &str, body: Vec<u8>) -> Result<Request<Full<Bytes>>, String> {
        let timestamp = (wall_ms() / 1_000).to_string();
        let mut request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, USER_AGENT);
        for (name, value) in signature::headers(&self.secrets, delivery, &timestamp, &body)? {
            request = request.header(name, value);
        }
        request.body(Full::new(Bytes::from(body))).map_err(|error| error.to_string())
    }
}

async fn status_of(url: &Url, response: Response<Body>) -> Result<StatusCode, CallError> {
    let status = response.status();
    if status.is_success() {
        return Ok(status);
    }
    Err(CallError::Refused(status, refusal::read(url, response).await))
}

async fn read_start(url: &Url, response: Response<Body>) -> CallAnswer {
    let (head, mut body) = response.into_parts();
    let mut start = Vec::new();
    let read = async {
        while start.len() < BODY_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            start.extend(frame.into_data().unwrap_or_default());
        }
    };
    // The status counts, also if the body stalls.
    let _ = tokio::time::timeout(BODY_TIMEOUT, read).await;
    start.truncate(BODY_BYTES);
    let text = String::from_utf8_lossy(&start).into_owned();
    CallAnswer { status: status_of(url, Response::from_parts(head, start.into())).await, text }
}

/// Finds the cause among those of a failed request.
fn to_call_error(error: &hyper_util::client::legacy::Error, has_no_authorities: bool) -> CallError {
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let mut refusals = causes.filter_map(|cause| cause.downcast_ref::<AddressRefused>());
    match refusals.next() {
        Some(refused) => CallError::NotAllowed(refused.to_string()),
        None => CallError::Failed(https::failure_text(error, has_no_authorities)),
    }
}

/// Finds the addresses of a name.
pub(super) type NameLookup = Arc<dyn Fn(String) -> BoxFuture<io::Result<Vec<IpAddr>>> + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn look_up(name: String) -> io::Result<Vec<IpAddr>> {
    Ok(tokio::net::lookup_host((name, 0)).await?.map(|address| address.ip()).collect())
}

/// Resolves names, and returns only addresses that may be called.
#[derive(Clone)]
struct GuardedResolver {
    allow: Arc<AllowList>,
    lookup: NameLookup,
}

/// A name has only addresses that may not be called.
#[derive(Debug, thiserror::Error)]
#[error("{name} has the address {address}, which is {}", not_allowed(&address.to_string()))]
struct AddressRefused {
    name: String,
    address: IpAddr,
}

impl tower::Service<Name> for GuardedResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = BoxError;
    type Future = BoxFuture<Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let (allow, name) = (Arc::clone(&self.allow), name.as_str().to_string());
        let found = (self.lookup)(name.clone());
        Box::pin(async move {
            let (allowed, refused): (Vec<_>, Vec<_>) =
                found.await?.into_iter().partition(|address| allow.may_connect(*address));
            if let (true, Some(address)) = (allowed.is_empty(), refused.first().copied()) {
                return Err(AddressRefused { name, address }.into());
            }
            // The connector sets the port.
            Ok(allowed.into_iter().map(|address| SocketAddr::new(address, 0)).collect::<Vec<_>>().into_iter())
        })
    }
}
