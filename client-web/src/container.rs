//! client-web without its port: access rules, pages, API proxy and the container's own log.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http_service::{AccessRules, GuardedService, HttpSecurity, StopSwitch};
use logdb::{Log, LogStoreClient};
use tokio::sync::watch;

use crate::proxy::ApiProxy;

/// Settings and shared parts of client-web.
#[derive(Clone, Debug)]
pub struct ClientWeb {
    /// Nodes that receive requests (`http://HOST:PORT`). The first one is tried first.
    pub servers: Vec<String>,
    /// Log store that answers `GET /api/v1/logs` (`http://HOST:PORT`). `None`: a node answers.
    pub logdb: Option<String>,
    /// Allowed host names in addition to `localhost` and IP addresses.
    pub hosts: Vec<String>,
    /// The HTTP port of this container.
    pub port: u16,
    /// Whether `/stop` is enabled.
    pub chaos: bool,
    /// Tokens and TLS of the HTTP port, and of calls to nodes and log store.
    pub security: HttpSecurity,
    /// The container's own log, for `/logging`.
    pub log: Log,
    /// The switch that `/stop` operates.
    pub stop_switch: Arc<StopSwitch>,
}

/// Creates the HTTP service of client-web. Must be called within a tokio runtime.
///
/// # Errors
/// The list of servers or the address of the log store is invalid.
pub fn app(client_web: ClientWeb) -> Result<GuardedService, String> {
    let ClientWeb { servers, logdb, hosts, port, chaos, security, log, stop_switch } = client_web;
    let log_store = logdb.map(|url| LogStoreClient::new(&url, &security, stop_switch.watch())).transpose()?;
    let proxy = ApiProxy::new(&servers, &security, log.clone(), port, Arc::clone(&stop_switch))?;
    tokio::spawn(proxy.clone().follow_leader());
    tokio::spawn(proxy.clone().follow_names());
    tokio::spawn(security.clone().follow_people(move || servers.clone(), stop_switch.watch()));
    // Subscribes before the task starts, so that no change is missed.
    tokio::spawn(follow_stop_switch(stop_switch.watch(), Arc::clone(&stop_switch), log.clone()));
    let access = AccessRules::new(log.name(), hosts, chaos, stop_switch).with_security(security.clone());
    let metrics =
        move |State(proxy): State<ApiProxy>| std::future::ready(security.add_metrics(proxy.metrics()));
    let api = proxy.api();
    let (for_peers, store_peer) = (proxy.clone(), log_store.as_ref().map(LogStoreClient::peer));
    let peers = Arc::new(move || for_peers.peers().into_iter().chain(store_peer.clone()).collect::<Vec<_>>());
    let routes = crate::router(access.guard_calls(api.clone()))
        .merge(api)
        // `self` means this container, not the node that receives forwarded requests.
        .merge(access.stop_routes())
        .merge(log_store.map_or_else(Router::new, |store| store.router()))
        .merge(Router::new().route("/readyz", get(readyz)).route("/metrics", get(metrics)).with_state(proxy))
        .merge(logdb::logging_router(log, None, peers));
    Ok(access.guard(routes))
}

/// Logs and confirms each stop and resume. There are no sockets to close, because the proxy ends its responses itself.
async fn follow_stop_switch(mut requested: watch::Receiver<bool>, stop_switch: Arc<StopSwitch>, log: Log) {
    while requested.changed().await.is_ok() {
        let stopped = *requested.borrow_and_update();
        let (event, message) = if stopped { ("stopped", "CRASH :(") } else { ("resumed", "RECOVERED :)") };
        log.record(logdb::Level::Warn, event, None, message);
        stop_switch.confirm(stopped);
    }
}

async fn readyz(State(proxy): State<ApiProxy>) -> Response {
    if proxy.is_ready().await {
        return "ok\n".into_response();
    }
    (StatusCode::SERVICE_UNAVAILABLE, "not ready: no node is\n").into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::extract::Request;
    use tower::ServiceExt as _;

    use super::*;

    /// Creates a client-web whose only node does not answer.
    fn alone(chaos: bool) -> GuardedService {
        alone_with(chaos, None)
    }

    fn alone_with(chaos: bool, logdb: Option<&str>) -> GuardedService {
        let client_web = ClientWeb {
            servers: vec!["http://127.0.0.1:1".to_string()],
            logdb: logdb.map(String::from),
            hosts: vec!["client".to_string()],
            port: 3001,
            chaos,
            security: HttpSecurity::default(),
            log: Log::in_memory("client"),
            stop_switch: Arc::new(StopSwitch::default()),
        };
        app(client_web).unwrap()
    }

    async fn send(app: &GuardedService, method: &str, path: &str) -> (u16, String) {
        let request = Request::builder().method(method).uri(path).header("host", "client:3001");
        let answer = app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let status = answer.status().as_u16();
        let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn without_any_node_it_lives_shows_its_page_and_its_log_and_is_not_ready() {
        let app = alone(true);
        assert_eq!(send(&app, "GET", "/livez").await, (200, "ok\n".to_string()));
        assert_eq!(send(&app, "GET", "/readyz").await.0, 503);
        assert_eq!(send(&app, "GET", "/logging").await.0, 200);
        let (status, page) = send(&app, "GET", "/").await;
        assert!(status == 200 && page.contains("<p role=\"alert\">The cluster cannot be shown"), "{page}");
        let (status, problem) = send(&app, "POST", "/api/v1/jobs?class=echo").await;
        assert!(status == 503 && problem.contains("\"accepted\":false"), "{problem}");
    }

    #[tokio::test]
    async fn the_log_store_is_asked_without_any_node_and_its_absence_is_told() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let store =
            Router::new().route("/api/v1/logs", get(async |request: Request| request.uri().to_string()));
        let serving = tokio::spawn(async move { axum::serve(listener, store).await });
        let app = alone_with(true, Some(&url));
        let reply = send(&app, "GET", "/api/v1/logs?job=x&limit=3").await;
        assert_eq!(reply, (200, "/api/v1/logs?job=x&limit=3".to_string()));
        serving.abort();
        let _ = serving.await;
        let (status, problem) = send(&app, "GET", "/api/v1/logs").await;
        assert!(status == 503 && problem.contains("/problems/log-store-away"), "{problem}");
        let (status, problem) = send(&alone(true), "GET", "/api/v1/logs").await;
        assert!(status == 503 && problem.contains("/problems/no-quorum"), "a node is asked: {problem}");
    }

    #[tokio::test]
    async fn its_figures_tell_what_became_of_calls() {
        let app = alone(true);
        send(&app, "GET", "/api/v1/jobs").await;
        let (status, text) = send(&app, "GET", "/metrics").await;
        assert_eq!(status, 200);
        for line in ["calls_total 1\n", "failed_tries_total 1\n", "unanswered_total 1\n", "open_calls 0\n"] {
            assert!(text.contains(&format!("\nunderstudy_relay_{line}")), "{line} in {text}");
        }
    }

    #[tokio::test]
    async fn self_is_client_web_and_it_comes_back_from_its_soft_crash() {
        let app = alone(true);
        let (status, body) = send(&app, "POST", "/api/v1/nodes/self/stop").await;
        assert_eq!((status, body.as_str()), (200, r#"{"node":"client","stopped":true}"#));
        assert_eq!(send(&app, "GET", "/").await.0, 503);
        assert!(send(&app, "GET", "/logging").await.1.contains("CRASH :("));
        assert_eq!(send(&app, "POST", "/api/v1/nodes/self/resume").await.0, 200);
        assert_eq!(send(&app, "GET", "/").await.0, 200);
        assert_eq!(send(&app, "GET", "/stop").await.1, "True");
        assert_eq!(send(&app, "GET", "/stop").await.1, "False");
        let calm = alone(false);
        for (method, path) in [("POST", "/api/v1/nodes/self/stop"), ("GET", "/stop")] {
            let (status, problem) = send(&calm, method, path).await;
            assert!(status == 403 && problem.contains("/problems/chaos-off"), "{problem}");
        }
    }
}
