//! Tests of relays that subscribe to nodes and to each other.

use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tower::ServiceExt as _;

use super::*;
use crate::messages::MessageSource;
use crate::state::PublisherHandle;
use crate::topics::{InfoKind, share_all};

/// Reached only if the test fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The parts of a node that publish.
struct Node {
    state: PubSubState,
    queue: Arc<PublishQueue>,
    output: RelayOutput,
}

impl Node {
    fn address(&self) -> String {
        self.output.publisher.address()
    }
}

/// Runtime for the guards.
fn threads() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn node(handle: &Handle, name: &str) -> Node {
    let state = PubSubState::default();
    let (queue, output) = open_output(handle, "tcp://127.0.0.1:0", &state).unwrap();
    let source = MessageSource { node: name.into(), id: name.into(), boot: 1 };
    state.open(PublisherHandle::new(source, share_all(), Arc::clone(&queue)));
    Node { state, queue, output }
}

fn relay(handle: &Handle, urls: &[&str]) -> EventRelay {
    let settings = RelaySettings {
        urls: urls.iter().map(|url| (*url).to_string()).collect(),
        listen: String::new(),
        publish: Some("tcp://127.0.0.1:0".into()),
        allowed_hosts: Vec::new(),
    };
    EventRelay::open(handle, &settings).unwrap()
}

fn page(state: &PubSubState) -> Value {
    serde_json::from_str(&state.page()).unwrap()
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_listener_behind_a_listener_sees_what_the_first_sees() {
    let runtime = threads();
    let (a, b) = (node(runtime.handle(), "a"), node(runtime.handle(), "b"));
    let first = relay(runtime.handle(), &[&a.address(), &b.address()]);
    a.state.publish_info(InfoKind::State, &json!({"role": "leader"}));
    a.state.publish_message("k", "early", &serde_json::value::to_raw_value(&1).unwrap(), None).unwrap();
    b.state.publish_info(InfoKind::State, &json!({"role": "worker"}));
    until("the first has heard both", || {
        page(&first.state)["a"]["msg/k/early"] == 1 && page(&first.state)["b"]["state"]["role"] == "worker"
    });
    let second = relay(runtime.handle(), &[&first.address().unwrap()]);
    until("the second has what was said before it came", || page(&second.state) == page(&first.state));
    b.state.publish_info(InfoKind::State, &json!({"role": "leader"}));
    until("it hears of a change", || page(&second.state)["b"]["state"]["role"] == "leader");
    assert_eq!(page(&second.state), page(&first.state));
}

#[test]
fn in_a_circle_of_listeners_everything_goes_round_once() {
    let runtime = threads();
    let a = node(runtime.handle(), "a");
    let first = relay(runtime.handle(), &[]);
    let second = relay(runtime.handle(), &[&first.address().unwrap()]);
    let second_address = second.address().unwrap();
    let around = [a.address(), second_address.clone()];
    first.subscriber.commands().subscribe_to(around.into());
    let context = zmq::Context::new();
    let subscriber = context.socket(zmq::SUB).unwrap();
    subscriber.set_rcvtimeo(30_000).unwrap();
    subscriber.connect(&second_address).unwrap();
    subscriber.set_subscribe(b"").unwrap();
    let mut jobs = Vec::new();
    let mut number = 0;
    // Messages published before everybody has subscribed may be lost. The first one that arrives starts the count.
    until("a job comes round", || {
        a.queue.put("job/c".into(), format!("{{\"n\":{number}}}").into()).unwrap();
        number += 1;
        subscriber.poll(zmq::PollEvents::POLLIN, 50).unwrap() > 0
    });
    for n in number..number + 20 {
        a.queue.put("job/c".into(), format!("{{\"n\":{n}}}").into()).unwrap();
    }
    a.queue.put("leader".into(), "{\"end\":true}".into()).unwrap();
    loop {
        let frames = subscriber.recv_multipart(0).unwrap();
        if frames[0] == b"leader" {
            break;
        }
        jobs.push(String::from_utf8(frames[1].clone()).unwrap());
    }
    let tail: Vec<String> = (number..number + 20).map(|n| format!("{{\"n\":{n}}}")).collect();
    assert!(jobs.ends_with(&tail), "{jobs:?}");
    let mut once = jobs.clone();
    once.dedup();
    assert_eq!(once, jobs, "nothing twice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_view_is_served_with_ages_and_unknown_things_are_404() {
    let a = node(&Handle::current(), "a");
    let relay = relay(&Handle::current(), &[&a.address()]);
    a.state.publish_info(InfoKind::Common, &json!({"name": "a"}));
    until("it has heard the node", || relay.state.one("a", "common").is_some());
    let app = relay.router(Vec::new());
    let get = async |path: &str| {
        let answer = app.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        let (parts, body) = answer.into_parts();
        let body: Value = serde_json::from_slice(&to_bytes(body, 1 << 20).await.unwrap()).unwrap();
        (parts.status, parts.headers, body)
    };
    let (status, _, all) = get("/api/v1/views").await;
    assert_eq!((status, &all["a"]["common"]["name"]), (StatusCode::OK, &json!("a")));
    let (status, headers, one) = get("/api/v1/views/a/common").await;
    assert_eq!((status, &one), (StatusCode::OK, &all["a"]["common"]));
    assert!(headers["x-understudy-age"].to_str().unwrap().parse::<u64>().unwrap() < 30);
    for path in
        ["/api/v1/views/a/static", "/api/v1/views/b/common", "/api/v1/views/a/msg/k/n", "/api/v1/jobs"]
    {
        let (status, _, body) = get(path).await;
        assert_eq!((status, &body["type"]), (StatusCode::NOT_FOUND, &json!("/problems/not-found")), "{path}");
    }
}

#[test]
fn its_private_folder_goes_with_it() {
    let runtime = threads();
    let relay = relay(runtime.handle(), &[]);
    let folder = relay.output.as_ref().unwrap().folder.path().to_path_buf();
    assert!(folder.join("news").exists());
    assert_eq!(std::fs::metadata(&folder).unwrap().permissions().mode() & 0o777, 0o700);
    drop(relay);
    assert!(!folder.exists());
}

#[test]
fn things_passed_on_are_remembered_up_to_a_bound() {
    let mut relayed = RecentlyRelayed::default();
    assert!(relayed.is_new("job/a", "1") && !relayed.is_new("job/a", "1") && relayed.is_new("job/a", "2"));
    for k in 0..RELAYED {
        relayed.is_new("job/b", &k.to_string());
    }
    assert!(relayed.known.len() <= RELAYED && relayed.order.len() <= RELAYED);
    assert!(relayed.is_new("job/a", "1"), "long ago");
}
