//! Calls the HTTP API within the process.

use std::convert::Infallible;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use crate::frame::PageError;
use crate::limits::ANSWER_BYTES;

/// The API that the pages use.
#[derive(Clone, Debug)]
pub(crate) struct Api(BoxCloneSyncService<Request<Body>, Response, Infallible>);

/// A response of the API.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// Name of the node that answered, from a response header.
    pub(crate) node: String,
    body: Bytes,
}

impl Api {
    pub(crate) fn new<A>(api: A) -> Self
    where
        A: Service<Request<Body>, Response = Response, Error = Infallible> + Clone + Send + Sync + 'static,
        A::Future: Send + 'static,
    {
        Self(BoxCloneSyncService::new(api))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, PageError> {
        self.send(Method::GET, path).await.read()
    }

    /// Reads what a page can do without.
    pub(crate) async fn get_or_default<T: DeserializeOwned + Default>(&self, path: &str) -> T {
        self.get(path).await.unwrap_or_default()
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        key: Option<&str>,
        body: &impl Serialize,
    ) -> Result<T, PageError> {
        let mut request = Request::post(path).header(header::CONTENT_TYPE, "application/json");
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        self.call(request, Body::from(api_types::to_json(body).to_string())).await.read()
    }

    pub(crate) async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, PageError> {
        let request = Request::put(path).header(header::CONTENT_TYPE, "application/json");
        self.call(request, Body::from(api_types::to_json(body).to_string())).await.read()
    }

    /// Sends a request without a body, of whose answer only success matters.
    pub(crate) async fn change(&self, method: Method, path: &str) -> Result<IgnoredAny, PageError> {
        self.send(method, path).await.read()
    }

    /// Sends a request without a body.
    pub(crate) async fn send(&self, method: Method, path: &str) -> Answer {
        self.call(Request::builder().method(method).uri(path), Body::empty()).await
    }

    async fn call(&self, request: axum::http::request::Builder, body: Body) -> Answer {
        // The API checks the token of whoever has asked for the page.
        let caller = crate::visit::Visit::current().caller;
        let request = caller
            .bearer()
            .into_iter()
            .fold(request, |request, token| request.header(header::AUTHORIZATION, token));
        // A page must not wait for a slow link.
        let request = request.header("prefer", "list=stale");
        let Ok(request) = request.extension(caller).body(body) else {
            return Answer { status: StatusCode::BAD_REQUEST, node: String::new(), body: Bytes::new() };
        };
        let Ok(response) = self.0.clone().oneshot(request).await;
        let status = response.status();
        let node = response.headers().get("x-understudy-node");
        let node = node.map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned()).unwrap_or_default();
        match to_bytes(response.into_body(), ANSWER_BYTES).await {
            Ok(body) => Answer { status, node, body },
            Err(error) => {
                tracing::warn!(%error, "reading an answer of the API");
                Answer { status: StatusCode::BAD_GATEWAY, node, body: Bytes::new() }
            }
        }
    }
}

impl Answer {
    /// Parses a successful response. Returns the problem otherwise.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, PageError> {
        if !self.status.is_success() {
            let problem = serde_json::from_slice(&self.body).unwrap_or_default();
            return Err(PageError(Box::new(api_types::Problem { status: self.status.as_u16(), ..problem })));
        }
        serde_json::from_slice(&self.body)
            .map_err(|error| PageError::new(502, "", &format!("reading an answer of the API: {error}")))
    }

    /// Returns the body of a successful response, or nothing.
    pub(crate) fn bytes(&self) -> &[u8] {
        if self.status.is_success() { &self.body } else { &[] }
    }
}
