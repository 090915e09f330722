//! `understudy demo` stops a leader and tells the truth about it.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Response, StatusCode};
use serde_json::Value;
use tests::{Cluster, Plan, ProcessOutput, understudy};
use tokio::net::TcpListener;

use crate::terminal::Terminal;

/// Largest body that the relay passes on.
const BODY_BYTES: usize = 1 << 20;

/// Runs the demo on these servers.
async fn demo(servers: Vec<String>, flags: &[&str]) -> ProcessOutput {
    let mut command = understudy();
    command.arg("demo").arg("--server").arg(servers.join(",")).args(flags);
    let run = tokio::task::spawn_blocking(move || command.output().expect("the demo runs"));
    let output = run.await.expect("the thread ends");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    ProcessOutput { status: output.status, out: text(output.stdout), err: text(output.stderr) }
}

/// Passes requests on to a node, but leaves the end of one job out of the ledger's facts.
#[derive(Clone)]
struct Relay {
    http: reqwest::Client,
    node: String,
    /// Number of that fact. All relays share it, because a node that is catching up answers in more pages than the others.
    hidden: Arc<OnceLock<u64>>,
}

async fn relay(node: String, hidden: Arc<OnceLock<u64>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let http = tests::client::plain_http().build().expect("a client");
    let app = Router::new().fallback(pass_on).with_state(Relay { http, node, hidden });
    tokio::spawn(async move { axum::serve(listener, app).await });
    url
}

async fn pass_on(State(Relay { http, node, hidden }): State<Relay>, request: Request) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, BODY_BYTES).await.expect("a small body");
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_string();
    let request = http.request(parts.method, format!("{node}{path}")).headers(parts.headers).body(body);
    let mut response = Response::new(Body::empty());
    let Ok(answer) = request.send().await else {
        *response.status_mut() = StatusCode::BAD_GATEWAY;
        return response;
    };
    *response.status_mut() = answer.status();
    let kind = answer.headers().get("content-type").cloned();
    response.headers_mut().extend(kind.map(|kind| (axum::http::header::CONTENT_TYPE, kind)));
    let mut text = answer.text().await.unwrap_or_default();
    if path.starts_with("/logging") {
        let is_hidden = |line: &str| {
            let fact: Value = serde_json::from_str(line).expect("a line of JSON");
            let end = fact["seq"].as_u64().filter(|_| fact["event"] == "finished");
            end.is_some_and(|seq| *hidden.get_or_init(|| seq) == seq)
        };
        text = text.split_inclusive('\n').filter(|line| !is_hidden(line)).collect();
    }
    *response.body_mut() = Body::from(text);
    response
}

#[tokio::test]
async fn the_demo_ends_well_and_with_an_error_if_the_record_lacks_a_job() {
    let cluster = Cluster::start(Plan::of(3)).await;
    let urls: Vec<String> = cluster.all().map(|k| cluster.node(k).url()).collect();

    let status = cluster.status(1).await.expect("an answer");
    let named =
        format!("the leader of the running cluster {} at http", status["cluster"].as_str().expect("an id"));
    let mut terminal = Terminal::open(&urls.join(","), "understudy demo; echo exit $?");
    assert!(terminal.shows("[y/N]").await.contains(&named));
    terminal.press("\n");
    terminal.shows("nothing was done\nexit 1").await;

    let shown = demo(urls.clone(), &["--json"]).await;
    assert!(shown.err.contains(&named), "{}", shown.err);
    assert_eq!(shown.status.code(), Some(0), "{}", shown.err);
    let receipt: Value = serde_json::from_str(&shown.out).expect("JSON");
    let counts = ["accepted", "done"].map(|field| receipt[field].as_u64());
    assert_eq!(counts, [Some(40), Some(40)], "{receipt}");
    assert!(receipt["silent_ms"].as_u64().is_some_and(|ms| ms > 0), "{receipt}");

    let (mut relays, hidden) = (Vec::new(), Arc::default());
    for url in urls {
        relays.push(relay(url, Arc::clone(&hidden)).await);
    }
    let shown = demo(relays, &[]).await;
    assert_eq!(shown.status.code(), Some(1), "{}", shown.err);
    assert!(shown.err.contains("the record lacks 1 of 40 jobs: "), "{}", shown.err);
}
