//! Tests of the callbacks against a small HTTP server that records requests and sends prepared answers.

mod tls;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use http_callbacks::Secret;
use tokio::sync::{Notify, mpsc};

use super::call::body;
use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);
/// More than the number of calls in any test.
const CAPACITY: usize = 1_000;
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// A request that reached the server.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReceivedRequest {
    line: String,
    login: Option<String>,
    body: String,
}

/// The prepared answers. Further requests get 200. With `holds`, each request waits for `release`.
#[derive(Default)]
struct Script {
    answers: Mutex<VecDeque<Response>>,
    holds: bool,
    release: Notify,
}

struct Server {
    port: u16,
    received: mpsc::Receiver<ReceivedRequest>,
    script: Arc<Script>,
}

fn app(answers: Vec<Response>, holds: bool) -> (Router, mpsc::Receiver<ReceivedRequest>, Arc<Script>) {
    let (sender, received) = mpsc::channel(CAPACITY);
    let script = Arc::new(Script { answers: Mutex::new(answers.into()), holds, ..Script::default() });
    (Router::new().fallback(answer).with_state((sender, Arc::clone(&script))), received, script)
}

impl Server {
    async fn start(answers: Vec<Response>, holds: bool) -> Self {
        Self::at("127.0.0.1:0", answers, holds).await
    }

    async fn at(address: &str, answers: Vec<Response>, holds: bool) -> Self {
        let listener = tokio::net::TcpListener::bind(address).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (app, received, script) = app(answers, holds);
        tokio::spawn(async move { axum::serve(listener, app).await });
        Self { port, received, script }
    }

    async fn next(&mut self) -> ReceivedRequest {
        tokio::time::timeout(TIMEOUT, self.received.recv()).await.expect("a call").unwrap()
    }

    fn sender(&self, path: &str, login: (&str, &str)) -> (CallbackSender, mpsc::Receiver<u64>) {
        callback_sender(&format!("127.0.0.1{path}"), self.port, login)
    }
}

async fn answer(
    State((sender, script)): State<(mpsc::Sender<ReceivedRequest>, Arc<Script>)>,
    method: axum::http::Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let login = headers.get(header::AUTHORIZATION).map(|value| value.to_str().unwrap().to_string());
    let body = String::from_utf8(body.to_vec()).unwrap();
    sender.try_send(ReceivedRequest { line: format!("{method} {uri}"), login, body }).unwrap();
    if script.holds {
        script.release.notified().await;
    }
    let next = script.answers.lock().unwrap().pop_front();
    next.unwrap_or_else(|| StatusCode::OK.into_response())
}

fn front_end(address: &str, port: u16, login: (&str, &str)) -> FrontEndApi {
    FrontEndApi {
        address: address.to_string(),
        port,
        username: login.0.to_string(),
        password: Secret::new(login.1.to_string()),
    }
}

fn callback_sender(address: &str, port: u16, login: (&str, &str)) -> (CallbackSender, mpsc::Receiver<u64>) {
    start_sender(CallbackTarget::new(&front_end(address, port, login)).unwrap())
}

fn start_sender(target: CallbackTarget) -> (CallbackSender, mpsc::Receiver<u64>) {
    let (reports, delivered) = mpsc::channel(CAPACITY);
    let hook: DeliveryHook = Box::new(move |number| report(&reports, number));
    let limits = CallLimits { first: SHORT_PAUSE, longest: 4 * SHORT_PAUSE, ..CallLimits::CALLBACKS };
    (CallbackSender::start_with(&Handle::current(), target, hook, limits, TIMEOUT), delivered)
}

/// The test may end before the last report, so errors are ignored.
fn report(reports: &mpsc::Sender<u64>, number: u64) {
    let _ = reports.try_send(number);
}

fn status(number: u64, failed: Option<&str>) -> Arc<FrontEndCall> {
    let content = CallContent::Status { id: format!("job{number}"), failed: failed.map(String::from) };
    Arc::new(FrontEndCall { number, content })
}

async fn next_delivery(delivered: &mut mpsc::Receiver<u64>) -> u64 {
    tokio::time::timeout(TIMEOUT, delivered.recv()).await.expect("a delivery").unwrap()
}

fn code(code: StatusCode) -> Response {
    code.into_response()
}

#[test]
fn a_form_has_its_keys_sorted_and_is_not_encoded() {
    let failed = |why: &str| CallContent::Status { id: "j".into(), failed: Some(why.into()) };
    assert_eq!(body(&CallContent::Status { id: "j".into(), failed: None }), "status=OK");
    assert_eq!(body(&failed("bad config & 100% ü")), "message=bad config & 100% ü&status=FAILED");
    assert_eq!(body(&failed("a\r\nb\tc\u{7}")), "message=a  b c &status=FAILED");
    assert_eq!(body(&CallContent::Error { message: "x\ny".into() }), "message=x y");
}

#[tokio::test]
async fn a_call_is_what_the_original_sends_and_its_login_is_basic() {
    let mut server = Server::start(vec![], false).await;
    let (sender, mut delivered) = server.sender("/broker-reports/", ("user", "pass"));
    let error =
        Arc::new(FrontEndCall { number: 3, content: CallContent::Error { message: "two INITs".into() } });
    sender.set_pending(vec![status(1, None), status(2, Some("bad config")), error]);
    let mut all = [server.next().await, server.next().await, server.next().await];
    all.sort_by(|a, b| a.line.cmp(&b.line));
    let expected = |line: &str, body: &str| ReceivedRequest {
        line: format!("POST /broker-reports/{line}"),
        login: Some("Basic dXNlcjpwYXNz".into()),
        body: body.into(),
    };
    assert_eq!(
        all,
        [
            expected("error", "message=two INITs"),
            expected("job-status/job1", "status=OK"),
            expected("job-status/job2", "message=bad config&status=FAILED"),
        ]
    );
    let mut numbers = [
        next_delivery(&mut delivered).await,
        next_delivery(&mut delivered).await,
        next_delivery(&mut delivered).await,
    ];
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 2, 3]);
}

#[tokio::test]
async fn without_a_login_none_is_sent_and_an_id_cannot_leave_its_place() {
    let mut server = Server::start(vec![], false).await;
    let (sender, _delivered) = server.sender("", ("", ""));
    let content = CallContent::Status { id: "../a/b?c#d".into(), failed: None };
    sender.set_pending(vec![Arc::new(FrontEndCall { number: 1, content })]);
    let request = server.next().await;
    assert_eq!((request.line.as_str(), request.login), ("POST /job-status/..%2Fa%2Fb%3Fc%23d", None));
}

#[tokio::test]
async fn a_front_end_that_fails_or_refuses_is_called_again() {
    let answers = [500, 429, 503, 401].map(|number| code(StatusCode::from_u16(number).unwrap()));
    let mut server = Server::start(answers.into(), false).await;
    let (sender, mut delivered) = server.sender("", ("", ""));
    sender.set_pending(vec![status(1, None)]);
    let first = server.next().await;
    for _ in 0..4 {
        assert!(delivered.try_recv().is_err(), "nothing is delivered yet");
        assert_eq!(server.next().await, first);
    }
    assert_eq!(next_delivery(&mut delivered).await, 1);
    // The callback is still pending, but it was sent already. The same list does not send it again.
    sender.set_pending(vec![status(1, None), status(2, None)]);
    assert_eq!(server.next().await.line, "POST /job-status/job2");
}

#[tokio::test]
async fn an_evaluation_that_the_front_end_does_not_know_is_told_once() {
    let mut server = Server::start(vec![code(StatusCode::NOT_FOUND)], false).await;
    let target = CallbackTarget::new(&front_end("127.0.0.1", server.port, ("", ""))).unwrap();
    let log = logdb::diagnostics::shared_log();
    let (sender, mut delivered) = start_sender(target);
    sender.set_pending(vec![status(1, None)]);
    assert_eq!(
        (server.next().await.line.as_str(), next_delivery(&mut delivered).await),
        ("POST /job-status/job1", 1)
    );
    // If the first callback were sent again, that would happen before this one.
    sender.set_pending(vec![status(1, None), status(2, None)]);
    assert_eq!(
        (server.next().await.line.as_str(), next_delivery(&mut delivered).await),
        ("POST /job-status/job2", 2)
    );
    let lines = log.after(0, usize::MAX);
    assert!(
        lines.iter().any(|line| line.message.contains("404") && line.message.contains("job1")),
        "{lines:?}"
    );
}

#[tokio::test]
async fn a_redirect_is_followed_with_the_same_form() {
    let redirect = |code: StatusCode| (code, [(header::LOCATION, "/moved")]).into_response();
    for code in [StatusCode::MOVED_PERMANENTLY, StatusCode::FOUND, StatusCode::PERMANENT_REDIRECT] {
        let mut server = Server::start(vec![redirect(code)], false).await;
        let (sender, mut delivered) = server.sender("", ("", ""));
        sender.set_pending(vec![status(1, None)]);
        server.next().await;
        let moved = server.next().await;
        assert_eq!((moved.line.as_str(), moved.body.as_str()), ("POST /moved", "status=OK"), "{code}");
        assert_eq!(next_delivery(&mut delivered).await, 1);
    }
    let mut server = Server::start(vec![redirect(StatusCode::TEMPORARY_REDIRECT)], false).await;
    let (sender, mut delivered) = server.sender("", ("user", ""));
    sender.set_pending(vec![status(1, None)]);
    assert_eq!(server.next().await.line, "POST /job-status/job1");
    let moved = server.next().await;
    assert_eq!((moved.line.as_str(), moved.body.as_str()), ("POST /moved", "status=OK"));
    assert_eq!((moved.login.as_deref(), next_delivery(&mut delivered).await), (Some("Basic dXNlcjo="), 1));
}

#[tokio::test]
async fn a_password_stays_with_the_server_it_is_meant_for() {
    let mut other = Server::start(vec![], false).await;
    let location = format!("http://127.0.0.1:{}/moved", other.port);
    let answer = (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response();
    let mut server = Server::start(vec![answer], false).await;
    let (sender, _delivered) = callback_sender("http://us%40er:p+w@127.0.0.1", server.port, ("", ""));
    sender.set_pending(vec![status(1, None)]);
    assert_eq!(
        server.next().await.login.as_deref(),
        Some("Basic dXNAZXI6cCt3"),
        "as it stands in the address"
    );
    assert_eq!(other.next().await.login, None);
}

#[tokio::test]
async fn a_call_that_found_nobody_is_made_when_somebody_is_there() {
    let port = Server::start(vec![], false).await.port;
    // A port that is free at the moment. The first server still runs in its task, so its port is another one.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, taken) = (free.local_addr().unwrap(), port);
    drop(free);
    assert_ne!(address.port(), taken);
    let (sender, mut delivered) = callback_sender("127.0.0.1", address.port(), ("", ""));
    sender.set_pending(vec![status(1, None)]);
    tokio::time::sleep(4 * SHORT_PAUSE).await;
    let mut server = Server::at(&address.to_string(), vec![], false).await;
    assert_eq!(server.next().await.line, "POST /job-status/job1");
    assert_eq!(next_delivery(&mut delivered).await, 1);
}

#[tokio::test]
async fn at_most_eight_calls_are_under_way_and_the_others_come_in_their_order() {
    let mut server = Server::start(vec![], true).await;
    let (sender, mut delivered) = server.sender("", ("", ""));
    sender.set_pending((1..=10).map(|number| status(number, None)).collect());
    let mut first = BTreeSet::new();
    for _ in 0..8 {
        first.insert(server.next().await.line);
    }
    assert_eq!(first, (1..=8).map(|number| format!("POST /job-status/job{number}")).collect());
    assert!(server.received.try_recv().is_err(), "a ninth call is under way");
    for number in 9..=10 {
        server.script.release.notify_one();
        assert_eq!(server.next().await.line, format!("POST /job-status/job{number}"));
        next_delivery(&mut delivered).await;
    }
}

#[tokio::test]
async fn what_is_owed_no_longer_is_not_tried_again() {
    let mut server =
        Server::start(vec![code(StatusCode::BAD_GATEWAY), code(StatusCode::BAD_GATEWAY)], false).await;
    let (sender, mut delivered) = server.sender("", ("", ""));
    sender.set_pending(vec![status(1, None)]);
    server.next().await;
    sender.set_pending(Vec::new());
    sender.set_pending(vec![status(7, None)]);
    // Only the callback that is still pending may be delivered.
    assert_eq!(next_delivery(&mut delivered).await, 7);
    tokio::time::sleep(8 * SHORT_PAUSE).await;
    assert!(delivered.try_recv().is_err());
}

#[tokio::test]
async fn a_delivery_that_stays_owed_is_reported_again_and_not_made_again() {
    let mut server = Server::start(vec![], false).await;
    let (reports, mut delivered) = mpsc::channel(CAPACITY);
    let hook: DeliveryHook = Box::new(move |number| report(&reports, number));
    let target = CallbackTarget::new(&front_end("127.0.0.1", server.port, ("", ""))).unwrap();
    let limits = CallLimits { first: SHORT_PAUSE, longest: SHORT_PAUSE, ..CallLimits::CALLBACKS };
    let sender = CallbackSender::start_with(&Handle::current(), target, hook, limits, SHORT_PAUSE);
    sender.set_pending(vec![status(1, None)]);
    for _ in 0..3 {
        assert_eq!(next_delivery(&mut delivered).await, 1);
    }
    assert_eq!(server.next().await.line, "POST /job-status/job1");
    assert!(server.received.try_recv().is_err(), "it was made twice");
}

#[test]
fn an_address_may_have_a_scheme_and_a_path_and_nothing_else() {
    let at = |address: &str, port: u16| {
        let (username, password) = (String::new(), Secret::default());
        check(&FrontEndApi { address: address.into(), port, username, password })
    };
    for good in [
        "127.0.0.1",
        "front.end",
        "http://front.end/api/v1/",
        "https://front.end/v1",
        "[::1]",
        "front.end:81/x",
    ] {
        assert_eq!(at(good, 8080), Ok(()), "{good}");
    }
    for bad in ["", "https://", "http://", "front.end/?a=b", "a b", "ftp://front.end"] {
        assert!(at(bad, 0).is_err(), "{bad}");
    }
}
