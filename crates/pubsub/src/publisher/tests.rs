//! Tests of the port through real subscribers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::super::limits::{SUBSCRIPTION_BYTES, SUBSCRIPTIONS};
use super::super::topics;
use super::*;

/// Reached only if the test fails.
const TIMEOUT_MS: i32 = 30_000;

fn repeats(messages: bool) -> Vec<Publication> {
    let mut all = vec![("info/state/n".to_string(), Arc::from("{}"))];
    all.extend(messages.then(|| ("again/msg/k/n".to_string(), Arc::from("1"))));
    all
}

/// Runtime for the guards and folder for their sockets.
struct Fixture {
    runtime: Runtime,
    folder: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        Self { runtime, folder: tempfile::tempdir().unwrap() }
    }

    fn start(&self, endpoint: &str) -> Result<(Publisher, Arc<PublishQueue>), StepError> {
        let queue = Arc::new(PublishQueue::new().unwrap());
        let (handle, folder) = (self.runtime.handle(), self.folder.path());
        Ok((Publisher::start(handle, folder, endpoint, Arc::clone(&queue), repeats)?, queue))
    }
}

fn publisher(fixture: &Fixture) -> (Publisher, Arc<PublishQueue>) {
    fixture.start("tcp://127.0.0.1:0").unwrap()
}

fn subscriber(context: &Context, publisher: &Publisher, prefix: &str) -> Socket {
    let socket = context.socket(zmq::SUB).unwrap();
    socket.set_rcvtimeo(TIMEOUT_MS).unwrap();
    socket.set_subscribe(prefix.as_bytes()).unwrap();
    socket.connect(&publisher.address()).unwrap();
    socket
}

fn next(socket: &Socket) -> (String, String) {
    let frames = socket.recv_multipart(0).unwrap();
    let text = |at: usize| String::from_utf8(frames[at].clone()).unwrap();
    assert_eq!(frames.len(), 2);
    (text(0), text(1))
}

#[test]
fn whoever_subscribes_hears_what_is_known_and_then_everything_in_order() {
    let fixture = Fixture::new();
    let (publisher, queue) = publisher(&fixture);
    let context = Context::new();
    let first = subscriber(&context, &publisher, "");
    assert_eq!(next(&first).0, "info/state/n");
    assert!(queue.jobs_wanted());
    for k in 0..300 {
        queue.put(topics::job("echo"), k.to_string().into()).unwrap();
    }
    for k in 0..300 {
        assert_eq!(next(&first), ("job/echo".to_string(), k.to_string()));
    }
    let second = subscriber(&context, &publisher, "info/");
    assert_eq!((next(&second).0, next(&first).0), ("info/state/n".into(), "info/state/n".into()));
    let third = subscriber(&context, &publisher, "again/");
    assert_eq!(next(&third), ("again/msg/k/n".into(), "1".into()));
}

#[test]
fn jobs_are_wanted_only_while_somebody_listens_to_them() {
    let fixture = Fixture::new();
    let (publisher, queue) = publisher(&fixture);
    let context = Context::new();
    let watch = subscriber(&context, &publisher, "info/");
    next(&watch);
    assert!(!queue.jobs_wanted());
    let jobs = subscriber(&context, &publisher, "job/echo");
    next(&watch);
    assert!(queue.jobs_wanted());
    drop(jobs);
    let deadline = std::time::Instant::now() + std::time::Duration::from_millis(TIMEOUT_MS as u64);
    while queue.jobs_wanted() {
        assert!(std::time::Instant::now() < deadline, "the last one has gone");
        std::thread::yield_now();
    }
}

#[test]
fn the_last_word_leaves_before_the_port_closes_and_the_port_is_free_then() {
    let fixture = Fixture::new();
    let (publisher, queue) = publisher(&fixture);
    let context = Context::new();
    let subscriber = subscriber(&context, &publisher, "");
    next(&subscriber);
    queue.put("leader".into(), "last".into()).unwrap();
    let address = publisher.address();
    drop(publisher);
    assert_eq!(next(&subscriber).1, "last");
    fixture.start(&address).unwrap();
}

#[test]
fn a_body_too_large_is_dropped_and_the_next_one_is_heard() {
    let fixture = Fixture::new();
    let (publisher, queue) = publisher(&fixture);
    let context = Context::new();
    let subscriber = subscriber(&context, &publisher, "");
    next(&subscriber);
    queue.put("job/x".into(), "x".repeat(BODY_BYTES + 1).into()).unwrap();
    queue.put("job/x".into(), "fits".into()).unwrap();
    assert_eq!((next(&subscriber).1.as_str(), queue.dropped()), ("fits", 1));
}

#[test]
fn a_port_that_cannot_be_had_is_named() {
    let fixture = Fixture::new();
    let (publisher, _queue) = publisher(&fixture);
    let other = Fixture::new();
    let error = other.start(&publisher.address()).unwrap_err();
    assert!(error.to_string().contains(&publisher.address()), "{error}");
    for endpoint in ["tcp://127.0.0.1", "127.0.0.1:0"] {
        let error = other.start(endpoint).unwrap_err();
        assert!(error.to_string().contains(endpoint), "{error}");
    }
}

#[test]
fn the_last_of_many_things_reaches_every_subscriber_before_the_port_closes() {
    let fixture = Fixture::new();
    let (publisher, queue) = publisher(&fixture);
    let context = Context::new();
    let subscribers: Vec<Socket> = (0..20).map(|_| subscriber(&context, &publisher, "")).collect();
    for socket in &subscribers {
        // Each new subscriber causes another repetition for all.
        next(socket);
    }
    for k in 0..200 {
        queue.put("job/x".into(), k.to_string().into()).unwrap();
    }
    queue.put("leader".into(), "last".into()).unwrap();
    drop(publisher);
    for socket in &subscribers {
        while next(socket).0 != "leader" {}
    }
}

#[test]
fn whoever_is_no_subscriber_or_asks_for_too_much_is_closed_and_the_others_hear_on() {
    let fixture = Fixture::new();
    let (publisher, queue) = publisher(&fixture);
    let context = Context::new();
    let subscriber = subscriber(&context, &publisher, "");
    next(&subscriber);
    let address = publisher.address();
    let mut browser = TcpStream::connect(address.trim_start_matches("tcp://")).unwrap();
    browser.set_read_timeout(Some(Duration::from_millis(TIMEOUT_MS as u64))).unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut response = Vec::new();
    // A reset also means that the connection ended. A timeout does not.
    let kind = browser.read_to_end(&mut response).map_or_else(|error| Some(error.kind()), |_| None);
    assert!(matches!(kind, None | Some(std::io::ErrorKind::ConnectionReset)), "{kind:?}");
    let ended = |kind, name: &str, act: &dyn Fn(&Socket)| {
        let socket = context.socket(kind).unwrap();
        // Without this, the subscriber itself drops subscriptions when its queue is full.
        socket.set_sndhwm(0).unwrap();
        let events = format!("inproc://{name}");
        socket.monitor(&events, i32::from(zmq::SocketEvent::DISCONNECTED.to_raw())).unwrap();
        let monitor = context.socket(zmq::PAIR).unwrap();
        monitor.set_rcvtimeo(TIMEOUT_MS).unwrap();
        monitor.connect(&events).unwrap();
        socket.connect(&address).unwrap();
        act(&socket);
        monitor.recv_multipart(0).unwrap();
    };
    ended(zmq::DEALER, "kind", &|_| {});
    ended(zmq::SUB, "long", &|sub| sub.set_subscribe(&[b'x'; SUBSCRIPTION_BYTES + 1]).unwrap());
    ended(zmq::SUB, "many", &|sub| {
        for k in 0..=SUBSCRIPTIONS {
            sub.set_subscribe(format!("x{k}").as_bytes()).unwrap();
        }
    });
    queue.put("leader".into(), "still".into()).unwrap();
    while next(&subscriber) != ("leader".to_string(), "still".to_string()) {}
}

#[test]
fn subscribers_without_heartbeats_are_asked_for_none() {
    let socket = bound(&Context::new(), "inproc://news").unwrap();
    assert_eq!(socket.get_heartbeat_ivl(), Ok(0));
}
