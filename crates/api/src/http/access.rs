//! What a node adds to the access rules of every container: the hosts of all members, and headers about the node and its leader.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use http_service::AccessRules;
use node::NodeHandle;
use node::settings::Settings;
use node_services::CachedView;

use crate::context::ApiContext;

/// The access rules of this node, from its settings.
pub(crate) fn rules(settings: &Settings, handle: &NodeHandle) -> AccessRules {
    let mut hosts = settings.allowed_hosts.clone();
    hosts.extend([settings.advertise.clone(), settings.listen_host.clone()]);
    AccessRules::of_node(&settings.name, hosts, settings.chaos, handle.stop_switch.clone())
        .with_security(settings.security.clone())
}

/// Whether a member of the cluster has this host.
pub(crate) async fn is_member_host(context: ApiContext, host: String) -> bool {
    let has_host = |view: Option<Arc<CachedView>>| {
        view.is_some_and(|view| view.hosts.iter().any(|name| name.eq_ignore_ascii_case(&host)))
    };
    has_host(context.cached_view()) || has_host(context.recent_view().await)
}

/// Adds the same headers to calls of the API within the process, which pass only the check of their token.
pub(crate) async fn stamp_response(
    State(context): State<ApiContext>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    *response.headers_mut() = stamp(context, std::mem::take(response.headers_mut())).await;
    response
}

/// Adds headers to every answer of the API: this node, the leader, the term, and the applied index.
pub(crate) async fn stamp(context: ApiContext, mut headers: HeaderMap) -> HeaderMap {
    if let Some(view) = context.recent_view().await {
        for (name, value) in &view.headers {
            // The index of an answer that a replica has made is that replica's.
            if name != "x-understudy-index" || !headers.contains_key(name) {
                headers.insert(name, value.clone());
            }
        }
    } else if let Ok(name) = HeaderValue::from_str(&context.node.settings.name) {
        // Without a cached view, only this node's own name is known.
        headers.insert("x-understudy-node", name);
    }
    headers
}
