//! A server on loopback that stands in for Slack, Teams and Discord. It refuses what their documentation says that they refuse.
//!
//! | path | takes |
//! | --- | --- |
//! | `/slack…` | texts of 1 to 3,000 characters, and links that have an address |
//! | `/teams…` | 28 KB, and links that have an address |
//! | `/discord…` | content of 1 to 2,000 characters |
//! | any other | any JSON |

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

/// How an address answers calls that are valid.
#[derive(Clone, Copy, Debug)]
pub enum Behaviour {
    /// With this status and no body.
    Status(u16),
    /// As Discord does for a deleted webhook.
    Deleted,
    /// With 429 for this time after its next call. `Retry-After` has seconds.
    Limited(Duration),
    /// The same with a date, of a clock that is decades behind. At most 59 s.
    LimitedUntilDate(Duration),
}

/// A call and its answer.
#[derive(Clone, Debug)]
pub struct ChatCall {
    /// Its body.
    pub body: Value,
    /// The status of the answer.
    pub status: u16,
}

#[derive(Debug, Default)]
struct Address {
    behaviour: Option<Behaviour>,
    limited_since: Option<Instant>,
    calls: Vec<ChatCall>,
}

type Addresses = Arc<Mutex<BTreeMap<String, Address>>>;

/// The server. It runs until it is dropped.
#[derive(Debug)]
pub struct Chats {
    port: u16,
    socket: std::net::TcpListener,
    addresses: Addresses,
    task: JoinHandle<()>,
}

impl Chats {
    /// Listens on a free port.
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        Self::serve(listener.into_std().expect("a socket"))
    }

    /// Starts anew on the same port. Calls on earlier connections are not recorded, even if they are still unread.
    pub async fn restart(mut self) -> Self {
        self.task.abort();
        let _ = (&mut self.task).await;
        while self.socket.accept().is_ok() {}
        Self::serve(self.socket.try_clone().expect("a socket"))
    }

    fn serve(socket: std::net::TcpListener) -> Self {
        let listener = socket.try_clone().and_then(tokio::net::TcpListener::from_std).expect("a listener");
        let (port, addresses) = (listener.local_addr().expect("an address").port(), Addresses::default());
        let app = Router::new().fallback(answer).with_state(Arc::clone(&addresses));
        let task = tokio::spawn(async move { axum::serve(listener, app).await.expect("it serves") });
        Self { port, socket, addresses, task }
    }

    /// The address with this path.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    /// Changes how an address answers. At first it answers 200.
    pub fn set(&self, path: &str, behaviour: Behaviour) {
        lock(&self.addresses).entry(path.to_string()).or_default().behaviour = Some(behaviour);
    }

    /// All calls to an address so far.
    #[must_use]
    pub fn calls(&self, path: &str) -> Vec<ChatCall> {
        lock(&self.addresses).get(path).map(|address| address.calls.clone()).unwrap_or_default()
    }

    /// The bodies of the calls that an address has taken.
    #[must_use]
    pub fn messages(&self, path: &str) -> Vec<Value> {
        self.calls(path).into_iter().filter(|call| call.status == 200).map(|call| call.body).collect()
    }
}

impl Drop for Chats {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(addresses: &Addresses) -> MutexGuard<'_, BTreeMap<String, Address>> {
    addresses.lock().expect("no thread panicked inside")
}

async fn answer(State(addresses): State<Addresses>, uri: Uri, Json(body): Json<Value>) -> Response {
    let mut addresses = lock(&addresses);
    let (address, at) = (addresses.entry(uri.path().to_string()).or_default(), Instant::now());
    let mut is_within = |pause| at < *address.limited_since.get_or_insert(at) + pause;
    let response = match address.behaviour {
        _ if !is_valid(uri.path(), &body) => StatusCode::BAD_REQUEST.into_response(),
        Some(Behaviour::Status(status)) => StatusCode::from_u16(status).expect("a status").into_response(),
        Some(Behaviour::Deleted) => {
            (StatusCode::NOT_FOUND, Json(json!({"message": "Unknown Webhook", "code": 10015})))
                .into_response()
        }
        Some(Behaviour::Limited(pause)) if is_within(pause) => {
            (StatusCode::TOO_MANY_REQUESTS, [("retry-after", pause.as_secs().to_string())]).into_response()
        }
        Some(Behaviour::LimitedUntilDate(pause)) if is_within(pause) => {
            let date = |second: u64| format!("Sun, 06 Nov 1994 08:00:{second:02} GMT");
            let headers = [("date", date(0)), ("retry-after", date(pause.as_secs()))];
            (StatusCode::TOO_MANY_REQUESTS, headers).into_response()
        }
        _ => StatusCode::OK.into_response(),
    };
    address.calls.push(ChatCall { body, status: response.status().as_u16() });
    response
}

fn is_valid(path: &str, body: &Value) -> bool {
    let fits = |text: &str, most: usize| (1..=most).contains(&text.chars().count());
    if path.starts_with("/slack") {
        texts(body, "text").iter().all(|text| fits(text, 3_000) && !text.contains("<|"))
    } else if path.starts_with("/teams") {
        body.to_string().len() <= 28_000 && texts(body, "url").iter().all(|url| url.starts_with("http"))
    } else {
        !path.starts_with("/discord") || body["content"].as_str().is_some_and(|text| fits(text, 2_000))
    }
}

/// The texts of all members with this name, at any depth.
fn texts<'a>(value: &'a Value, name: &str) -> Vec<&'a str> {
    let below: Vec<&Value> = match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(members) => members.values().collect(),
        _ => Vec::new(),
    };
    value[name].as_str().into_iter().chain(below.into_iter().flat_map(|part| texts(part, name))).collect()
}
