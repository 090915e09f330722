//! Tests the proxy with mock nodes on loopback.

use std::sync::Mutex;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Method};
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use super::*;

const ID: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

/// How a mock node answers.
#[derive(Clone)]
enum Behaviour {
    /// Accepts the job.
    Accept,
    /// Answers 503 with this problem.
    Refuse(Value),
    /// Says that it knows no leader, and refuses.
    Leaderless,
    /// Receives the request and closes the connection.
    Cut,
    /// Sends one event, then nothing more.
    Events,
}

/// Received requests: method and path, headers, body.
type ReceivedRequests = Arc<Mutex<Vec<(String, HeaderMap, String)>>>;

struct Node {
    url: String,
    received: ReceivedRequests,
}

async fn node(behaviour: Behaviour) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let received = ReceivedRequests::default();
    let requests = Arc::clone(&received);
    let app = Router::new().fallback(move |request: Request| {
        let (behaviour, requests) = (behaviour.clone(), Arc::clone(&requests));
        async move {
            let (parts, body) = request.into_parts();
            let body = to_bytes(body, 1 << 20).await.unwrap();
            let line = format!("{} {}", parts.method, parts.uri);
            requests.lock().unwrap().push((line, parts.headers, String::from_utf8(body.to_vec()).unwrap()));
            respond(&behaviour)
        }
    });
    tokio::spawn(async move { axum::serve(listener, app).await });
    Node { url, received }
}

fn respond(behaviour: &Behaviour) -> Response {
    match behaviour {
        Behaviour::Accept => {
            let location = format!("/api/v1/jobs/{ID}");
            let headers = [("location", location.as_str()), ("x-understudy-node", "n1")];
            (StatusCode::CREATED, headers, json!({"id": ID}).to_string()).into_response()
        }
        Behaviour::Refuse(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem.to_string()).into_response(),
        Behaviour::Leaderless => {
            let problem = json!({"type": "/problems/no-quorum", "accepted": false, "detail": "no majority"});
            (StatusCode::SERVICE_UNAVAILABLE, [("x-understudy-leader", "")], problem.to_string())
                .into_response()
        }
        // The body fails at once, so the connection is closed without a complete response.
        Behaviour::Cut => {
            let parts = futures_util::stream::iter([Err::<String, _>(std::io::Error::other("cut"))]);
            (StatusCode::SERVICE_UNAVAILABLE, Body::from_stream(parts)).into_response()
        }
        Behaviour::Events => {
            let first = futures_util::stream::iter([Ok::<_, std::io::Error>("event: job\ndata: {}\n\n")]);
            Body::from_stream(first.chain(futures_util::stream::pending())).into_response()
        }
    }
}

/// An address without a listener. The kernel never gives this port to a server that asks for a free one.
const CLOSED_ADDRESS: &str = "http://127.0.0.1:1";

fn stopped() -> Behaviour {
    Behaviour::Refuse(json!({"type": "/problems/stopped", "accepted": false}))
}

struct TestProxy {
    proxy: ApiProxy,
    log: Log,
    stop_switch: Arc<StopSwitch>,
}

fn test_proxy(servers: &[&str]) -> TestProxy {
    let servers: Vec<String> = servers.iter().map(|url| (*url).to_string()).collect();
    let (log, stop_switch) = (Log::in_memory("client-web"), Arc::new(StopSwitch::default()));
    let proxy =
        ApiProxy::new(&servers, &Default::default(), log.clone(), 3001, Arc::clone(&stop_switch)).unwrap();
    TestProxy { proxy, log, stop_switch }
}

impl TestProxy {
    async fn call(&self, method: Method, path: &str, body: &str) -> Response {
        let request = Request::builder().method(method).uri(path).body(Body::from(body.to_string())).unwrap();
        self.proxy.api().oneshot(request).await.unwrap()
    }

    async fn submit(&self) -> (StatusCode, Value) {
        let answer = self.call(Method::POST, "/api/v1/jobs?wait=1s", "{\"class\":\"echo\"}").await;
        let status = answer.status();
        let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    fn lines(&self) -> Vec<String> {
        self.log.newest(100).iter().map(|record| record.message.to_string()).collect()
    }
}

#[tokio::test]
async fn a_call_goes_to_the_next_node_when_one_is_away_or_stopped_and_stays_there() {
    let (silent, good) = (node(stopped()).await, node(Behaviour::Accept).await);
    let test_proxy = test_proxy(&[CLOSED_ADDRESS, &silent.url, &good.url]);
    for _ in 0..2 {
        let answer = test_proxy.call(Method::POST, "/api/v1/jobs?class=sh", "x y").await;
        assert_eq!(
            (answer.status(), &answer.headers()["x-understudy-node"]),
            (StatusCode::CREATED, &"n1".parse().unwrap())
        );
    }
    let received = good.received.lock().unwrap();
    assert_eq!((received[0].0.as_str(), received[0].2.as_str()), ("POST /api/v1/jobs?class=sh", "x y"));
    assert_eq!(
        silent.received.lock().unwrap().len(),
        1,
        "the node that answered is asked first from then on"
    );
}

#[tokio::test]
async fn a_write_that_may_have_been_heard_is_repeated_with_the_same_key() {
    for first in [Behaviour::Cut, Behaviour::Refuse(json!({"type": "/problems/outcome-unknown", "id": ID}))] {
        let (first, second) = (node(first).await, node(Behaviour::Accept).await);
        assert_eq!(test_proxy(&[&first.url, &second.url]).submit().await.0, StatusCode::CREATED);
        let key = |node: &Node| node.received.lock().unwrap().last().unwrap().1["idempotency-key"].clone();
        assert_eq!(key(&first), key(&second));
    }
}

#[tokio::test]
async fn only_one_node_without_a_leader_holds_a_write_and_one_with_a_leader_still_gets_it() {
    let (first, second) = (node(Behaviour::Leaderless).await, node(Behaviour::Leaderless).await);
    let (_, problem) = test_proxy(&[&first.url, &second.url]).submit().await;
    assert_eq!((&problem["detail"], &problem["accepted"]), (&json!("no majority"), &json!(false)));
    let good = node(Behaviour::Accept).await;
    assert_eq!(test_proxy(&[&first.url, &second.url, &good.url]).submit().await.0, StatusCode::CREATED);
    let received = second.received.lock().unwrap();
    assert!(received.iter().all(|(line, ..)| line == "HEAD /api/v1/leader"), "{received:?}");
}

#[tokio::test]
async fn when_nobody_answers_only_what_was_handed_to_nobody_is_surely_not_accepted() {
    let silent = node(stopped()).await;
    let (status, problem) = test_proxy(&[CLOSED_ADDRESS, &silent.url]).submit().await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!((&problem["type"], &problem["accepted"]), (&json!("/problems/no-quorum"), &json!(false)));

    let cut = node(Behaviour::Cut).await;
    let (status, problem) = test_proxy(&[&cut.url, CLOSED_ADDRESS]).submit().await;
    assert_eq!(
        (status, &problem["type"]),
        (StatusCode::SERVICE_UNAVAILABLE, &json!("/problems/outcome-unknown"))
    );
    assert!(problem["accepted"].is_null() && problem["id"].is_null(), "{problem}");

    let unsure = node(Behaviour::Refuse(json!({"type": "/problems/outcome-unknown", "id": ID}))).await;
    let (_, problem) = test_proxy(&[CLOSED_ADDRESS, &unsure.url]).submit().await;
    assert_eq!((&problem["type"], &problem["id"]), (&json!("/problems/outcome-unknown"), &json!(ID)));
    let (_, problem) = test_proxy(&[&cut.url, &unsure.url]).submit().await;
    assert!(problem["id"].is_null(), "it may bear the id of either try: {problem}");
}

#[tokio::test]
async fn the_lines_of_a_job_name_it_and_the_port_it_was_sent_to() {
    let good = node(Behaviour::Accept).await;
    let test_proxy = test_proxy(&[CLOSED_ADDRESS, &good.url]);
    test_proxy.submit().await;
    test_proxy.call(Method::GET, "/api/v1/jobs", "").await;
    let port = good.url.rsplit(':').next().unwrap();
    let expected =
        [format!("Created payload: {ID}"), format!("Sent payload: {ID} for execution to port: {port}")];
    assert_eq!(test_proxy.lines(), expected);
}

#[tokio::test]
async fn a_stream_comes_through_as_it_comes_and_ends_with_the_soft_crash() {
    let source = node(Behaviour::Events).await;
    let test_proxy = test_proxy(&[&source.url]);
    let answer = test_proxy.call(Method::GET, "/api/v1/events?kinds=job", "").await;
    let mut parts = answer.into_body().into_data_stream();
    assert_eq!(&parts.next().await.unwrap().unwrap()[..], b"event: job\ndata: {}\n\n");
    test_proxy.stop_switch.set(true);
    assert!(parts.next().await.is_none());
    assert_eq!(test_proxy.submit().await.1["accepted"], false, "nothing goes out while stopped");
    assert_eq!(source.received.lock().unwrap().len(), 1);
}

#[test]
fn a_list_of_servers_is_one_to_many_addresses_without_a_path() {
    let proxy = |given: &[&str]| {
        let given: Vec<String> = given.iter().map(|one| (*one).to_string()).collect();
        ApiProxy::new(&given, &Default::default(), Log::in_memory("x"), 3001, Arc::new(StopSwitch::default()))
            .map(drop)
    };
    assert_eq!(proxy(&["http://127.0.0.1:3002", "https://server:3002/", "http://[::1]:1"]), Ok(()));
    assert_eq!(proxy(&[]), Err("0 servers are given, it must be 1 to 64".into()));
    for bad in ["server:3002", "http://a:1/x", "http://u@a:1", "ftp://a", "", "http://a:1?x"] {
        assert!(proxy(&[bad]).is_err_and(|text| text.contains("is not a URL")), "{bad}");
    }
}
