//! Requests to other nodes over HTTP: forwards a request, at most once.

use api_types::PRINTED_BYTES_HEADER;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::Response;
use http_service::{ClusterRequest, Problem, ProblemKind};
use serde::Serialize;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::limits::{FOLLOW_LIMIT, PEER_ANSWER_BYTES, PEER_PATIENCE};

/// Marks a forwarded request. The node that receives it answers or fails, and never forwards it again.
pub(crate) const FORWARDED: &str = "x-understudy-passed-on";

/// Refuses a request that was already forwarded.
pub(crate) fn refuse_loop(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(FORWARDED) {
        return Err(Problem::new(
            ProblemKind::NotFound,
            "this call was forwarded already, and is for another node",
        ));
    }
    Ok(())
}

/// Forwards a request without a body to the node at `http` and returns its answer.
pub(crate) async fn forward(context: &ApiContext, http: &str, call: &Call) -> Reply {
    forward_as(context, http, call, call.head.uri.path_and_query().map_or("/", |path| path.as_str())).await
}

/// The same with another path and query.
pub(crate) async fn forward_as(context: &ApiContext, http: &str, call: &Call, path: &str) -> Reply {
    refuse_loop(call.headers())?;
    let request = context.state.client.request(call.head.method.clone(), format!("{http}{path}"));
    // The other node may not know whose job it is, so it refuses the role `own`. This node has checked that.
    let request =
        if call.caller().scope().is_some() { request } else { request.with_token_of(call.headers()) };
    send(request, http).await
}

/// Sends a body to the node at `http` with the caller's own token, whatever its role, and returns the answer.
pub(crate) async fn post_as_caller(
    context: &ApiContext,
    http: &str,
    call: &Call,
    path: &str,
    body: &impl Serialize,
) -> Reply {
    let request = context.state.client.request(Method::POST, format!("{http}{path}"));
    send(request.with_token_of(call.headers()).body(api_types::to_json(body).to_string()), http).await
}

async fn send(request: ClusterRequest<'_>, http: &str) -> Reply {
    let failed = |error: reqwest::Error| {
        Problem::new(
            ProblemKind::OutcomeUnknown,
            format!("asking the node at {http}: {}", error.without_url()),
        )
    };
    let answer = request.header(FORWARDED, "1").send().await.map_err(failed)?;
    let status = answer.status();
    let kind = answer.headers().get(header::CONTENT_TYPE).cloned();
    let printed_bytes = answer.headers().get(PRINTED_BYTES_HEADER).cloned();
    let Some(bytes) = http_service::read_body(answer, PEER_ANSWER_BYTES).await.map_err(failed)? else {
        let detail = format!("the node at {http} answered more than {PEER_ANSWER_BYTES} bytes");
        return Err(Problem::new(ProblemKind::OutcomeUnknown, detail));
    };
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    let kind = kind.unwrap_or(HeaderValue::from_static("application/octet-stream"));
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    if let Some(bytes) = printed_bytes {
        response.headers_mut().insert(PRINTED_BYTES_HEADER, bytes);
    }
    Ok(response)
}

/// Requests the output of an attempt from the node at `http` that runs it. Returns before the body has arrived.
pub(crate) async fn follow(
    context: &ApiContext,
    http: &str,
    path: &str,
) -> Result<reqwest::Response, Problem> {
    let request =
        context.state.client.get(format!("{http}{path}")).header(FORWARDED, "1").timeout(FOLLOW_LIMIT).send();
    let failed = || {
        Problem::new(
            ProblemKind::OutcomeUnknown,
            format!("asking the node at {http} for an output: no answer"),
        )
    };
    tokio::time::timeout(PEER_PATIENCE, request).await.ok().and_then(Result::ok).ok_or_else(failed)
}

/// Whether another node has forwarded this request.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED)
}
