//! A worker has no ledger, so it forwards to a replica whatever needs one. What concerns the worker itself it answers.
//!
//! The replica may have to ask a third node, for output or about a disk. So a request passes three nodes at most.

use std::future::pending;

use api_types::Operation;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http_service::progress::{BODY_PROGRESS, REPORTED_FOR};
use http_service::proxy::ProxiedCall;
use http_service::{Problem, ProblemKind};
use node::{LedgerGuard, Route};
use tokio::time::timeout;

use crate::cluster::nodes;
use crate::context::ApiContext;
use crate::http::call::{ASKED_NODE, asked_node};
use crate::http::peers;
use crate::limits::ROUTE_PATIENCE;

/// What a request needs beyond the state of the node itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Nothing,
    Ledger,
    /// What other nodes have published.
    Subscriptions,
}

/// Where a request is answered.
pub(crate) enum Place {
    Here(Option<LedgerGuard>),
    /// At the first of these addresses that answers.
    At(Vec<String>),
}

/// `name` is the first value in the path.
pub(crate) fn need_of(context: &ApiContext, operation: Operation, headers: &HeaderMap, name: &str) -> Need {
    use Operation::*;
    match operation {
        CheckReadiness | GetMetrics | GetCaller | PublishMessage | TestWebhook | PreviewSchedule => {
            Need::Nothing
        }
        PostFile | PutFile | UploadFile | GetStoredFile | GetFileRoom => Need::Nothing,
        GetProgress if BODY_PROGRESS.is_within(REPORTED_FOR) => Need::Nothing,
        SearchLogs if context.state.log_store.is_some() || context.node.settings.keeps_logs => Need::Nothing,
        StopNode | ResumeNode | RestartNode | GetDigest | GetDisk | ShrinkDisk | GetView
            if nodes::is_self(context, name) =>
        {
            Need::Nothing
        }
        GetOutput | GetStreams | GetCurves if peers::is_forwarded(headers) => Need::Nothing,
        OpenChannel | ConnectChannel if peers::is_forwarded(headers) || runs_here(context, name) => {
            Need::Nothing
        }
        ListViews | GetView if asked_node(headers).is_none() => Need::Subscriptions,
        _ => Need::Ledger,
    }
}

fn runs_here(context: &ApiContext, job: &str) -> bool {
    let entrance = context.node.handle.entrance.lock().clone();
    job.parse().is_ok_and(|job| entrance.runs(job))
}

/// Finds the place of a request. `None` while this node knows no replica.
pub(crate) fn place_now(context: &ApiContext, need: Need) -> Option<Place> {
    let routing = &context.node.handle.routing;
    if need == Need::Nothing {
        return Some(Place::Here(None));
    }
    match routing.read_ledger() {
        Some(guard) if need == Need::Ledger => Some(Place::Here(Some(guard))),
        Some(_) => Some(routing.now().subscriber.map_or(Place::Here(None), |leader| Place::At(vec![leader]))),
        None => Some(routing.now().replicas).filter(|replicas| !replicas.is_empty()).map(Place::At),
    }
}

/// Waits until a node that has just started knows whether it is a worker, and its replicas.
pub(crate) async fn wait_for_place(context: &ApiContext, need: Need) -> Result<Place, Problem> {
    let is_known = |route: &Route| !route.forwards || !route.replicas.is_empty();
    // Whether the time ran out does not matter: the route is read again next.
    let _ = timeout(ROUTE_PATIENCE, context.node.handle.routing.until(is_known)).await;
    let mut detail =
        "this node is a worker, which keeps no jobs, and has no contact with a leader; ask another one"
            .to_string();
    if let Some(warning) = context.node.handle.address_warning.now() {
        detail += &format!(". {}", warning.text);
    }
    place_now(context, need).ok_or_else(|| Problem::new(ProblemKind::NoQuorum, detail).not_accepted())
}

/// Forwards a request to one of `replicas` after the other, and to those that become known meanwhile.
pub(crate) async fn forward(context: &ApiContext, request: Request, mut replicas: Vec<String>) -> Response {
    if asked_node(request.headers()).is_some() {
        let detail = "this node is a worker too, and the request was forwarded already";
        return Problem::new(ProblemKind::Starting, detail).not_accepted().into_response();
    }
    let mut mark = HeaderMap::new();
    let own_name = HeaderValue::try_from(&context.node.settings.name).ok();
    mark.extend(own_name.map(|name| (HeaderName::from_static(ASKED_NODE), name)));
    if http_service::is_stream(request.uri().path()) {
        let bases = Vec::from_iter(replicas.iter().map(String::as_str));
        return context.state.forwarder.tunnel(&bases, request.into_parts().0, mark).await;
    }
    let mut call = match context.state.forwarder.read(request).await {
        Ok(call) => call,
        Err(problem) => return problem.into_response(),
    };
    call.headers.extend(mark);
    let mut tried = Vec::new();
    while let Some(replica) = replicas.iter().find(|replica| !tried.contains(*replica)).cloned()
        && context.state.forwarder.may_send(&call)
    {
        if let Some(response) = send(context, &replica, &mut call).await {
            return response;
        }
        tried.push(replica);
        replicas = [context.node.handle.routing.now().replicas, replicas].concat();
    }
    call.give_up()
}

/// Sends a request to one replica. A machine that has failed closes no connection, so the attempt ends when the leader no longer
/// names the replica.
async fn send(context: &ApiContext, replica: &str, call: &mut ProxiedCall) -> Option<Response> {
    let is_repeatable = call.is_repeatable();
    let lost = async {
        let is_lost =
            |route: &Route| route.is_led_worker && !route.replicas.iter().any(|live| live == replica);
        if is_repeatable { context.node.handle.routing.until(is_lost).await } else { pending().await }
    };
    let answered = tokio::select! {
        result = context.state.forwarder.send(replica, call) => Some(result),
        () = lost => None,
    };
    let result = answered.unwrap_or_else(|| call.unanswered());
    call.conclude(result)
}

/// Forwards `/logging?source=cluster`, whose lines are made of the ledger's facts.
pub(crate) async fn cluster_log(State(context): State<ApiContext>, request: Request, next: Next) -> Response {
    let mut query = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
    if !query.any(|(name, value)| name == "source" && value == "cluster") {
        return next.run(request).await;
    }
    match wait_for_place(&context, Need::Ledger).await {
        Ok(Place::Here(_)) => next.run(request).await,
        Ok(Place::At(replicas)) => forward(&context, request, replicas).await,
        Err(problem) => problem.into_response(),
    }
}
