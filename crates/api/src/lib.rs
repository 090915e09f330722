//! HTTP interface of a node: checks each request, passes it to the event loop, and writes the answer.
//!
//! ```text
//!   accept ─▶ stopped? ─▶ host ─▶ site ─▶ token ─▶ route ─▶ handler ──── NodeRequest ────▶ event loop
//!   (limits)                                                   ▲                               │
//!                                                              └─ RequestReply, NodeView, … ◀──┘
//! ```
//!
//! **Decides:** what a request must look like, how long it may take, how an answer looks.
//! **No access to:** the node core, its log, the links. It knows the cluster from a [`NodeView`](node::NodeView).
//! **Driven by:** connections, or calls to the service that [`service`] returns.
//! **Routes:** [`api_types::ROUTES`] lists them, and `router.rs` names their handlers.

mod alerts;
mod backup;
mod batches;
mod cluster;
mod context;
mod disk;
mod events;
mod files;
mod http;
mod jobs;
mod limits;
mod logs;
mod messages;
mod people;
mod router;
mod schedules;
mod series;
mod submit;

use axum::Router;
use axum::middleware::from_fn_with_state;
use http_service::GuardedService;
use node_services::NodeClient;

use cluster::{contacts, recent};
use context::ApiContext;
use http::{access, forwarding};

/// The complete HTTP interface. Must be called within a tokio runtime. `pages` receives the API as a router for calls within the process, and returns the
/// routes of the pages (`/`, …). The access rules apply to the pages too.
pub fn service(client: NodeClient, pages: impl FnOnce(Router) -> Router) -> GuardedService {
    let rules = access::rules(&client.node.settings, &client.node.handle);
    let context = ApiContext::new(client, rules);
    tokio::spawn(recent::watch(context.clone()));
    tokio::spawn(contacts::watch(context.clone()));
    tokio::spawn(alerts::watch(context.clone()));
    tokio::spawn(people::watch(context.clone()));
    tokio::spawn(logs::store::watch(context.clone()));
    let api = router::router(context.clone());
    let cluster_log = logs::ClusterLog::new(context.clone());
    let peers = logs::peers(context.clone());
    let logging = logdb::logging_router(context.node.log.clone(), Some(cluster_log.source()), peers);
    let logging = logging.route_layer(from_fn_with_state(context.clone(), forwarding::cluster_log));
    let internal_api = api.clone().layer(from_fn_with_state(context.clone(), access::stamp_response));
    let routes = pages(context.state.access_rules.guard_calls(internal_api)).merge(api).merge(logging);
    let (for_headers, for_hosts) = (context.clone(), context.clone());
    let rules = context
        .state
        .access_rules
        .clone()
        .with_header_stamp(move |headers| access::stamp(for_headers.clone(), headers));
    rules.with_host_lookup(move |host| access::is_member_host(for_hosts.clone(), host)).guard(routes)
}

#[cfg(test)]
mod tests;
