//! The relay: subscribes to nodes or other relays, serves what it receives over HTTP, and publishes it again.
//!
//! ```text
//! nodes, relays ══▶ SUB ─▶ PubSubState ─▶ GET /api/v1/views
//!                             └─ new messages ─▶ XPUB ─ guard ══▶ subscribers
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::fs::{File, Permissions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http_service::{AccessRules, GuardedService, Problem, ProblemKind, StopSwitch, shutdown_signal};
use system::StepError;
use system::threads;
use tempfile::TempDir;
use tokio::runtime::Handle;

use super::limits::RELAYED;
use super::publisher::Publisher;
use super::queue::PublishQueue;
use super::topics;
use crate::cache::UpdateResult;
use crate::state::PubSubState;
use crate::subscriber::Subscriber;

/// Settings of a relay. The program creates them from its arguments and checks them.
#[derive(Clone, Debug)]
pub struct RelaySettings {
    /// Publishers to subscribe to, as `tcp://HOST:PORT`.
    pub urls: Vec<String>,
    /// `HOST:PORT` for HTTP.
    pub listen: String,
    /// `tcp://HOST:PORT` where received messages are published again. `None` means nowhere.
    pub publish: Option<String>,
    /// Allowed `Host` names, in addition to IP literals and `localhost`.
    pub allowed_hosts: Vec<String>,
}

/// Runs the relay until SIGTERM or SIGINT.
///
/// # Errors
/// [`StepError`], which names the address.
pub fn run(settings: RelaySettings) -> Result<(), StepError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|cause| StepError::new("starting the listener", cause))?;
    runtime.block_on(async {
        let listener = http_service::listen(&settings.listen).await?;
        let relay = EventRelay::open(&Handle::current(), &settings)?;
        tracing::info!(publish = relay.address(), "news: listening");
        let failed_thread = Arc::new(OnceLock::new());
        let ended_by = Arc::clone(&failed_thread);
        let end = async move {
            tokio::select! {
                () = shutdown_signal() => {}
                name = threads::failed() => { ended_by.get_or_init(|| name); }
            }
        };
        http_service::serve(listener, relay.router(settings.allowed_hosts), Box::pin(end)).await;
        let fault = |name| StepError::new("listening", format!("the thread \"{name}\" ended by a fault"));
        failed_thread.get().map_or(Ok(()), |name| Err(fault(name)))
    })
}

/// A running relay without its HTTP port.
pub(crate) struct EventRelay {
    state: PubSubState,
    // Fields are dropped in this order.
    #[cfg_attr(not(test), expect(dead_code, reason = "held until the end"))]
    subscriber: Subscriber,
    output: Option<RelayOutput>,
}

/// Publishes received messages again.
struct RelayOutput {
    // Fields are dropped in this order.
    publisher: Publisher,
    #[cfg_attr(not(test), expect(dead_code, reason = "held until the end"))]
    folder: TempDir,
    /// Programs that clean the system's temporary folder skip locked folders.
    _lock: File,
}

impl EventRelay {
    /// Starts the relay. `handle` serves its sockets and should have its own threads, because dropping the
    /// relay waits until the last messages are sent.
    pub(crate) fn open(handle: &Handle, settings: &RelaySettings) -> Result<Self, StepError> {
        let state = PubSubState::default();
        let output =
            settings.publish.as_deref().map(|endpoint| open_output(handle, endpoint, &state)).transpose()?;
        let (queue, output) = output.unzip();
        let mut handler = RelayHandler { state: state.clone(), queue, relayed: RecentlyRelayed::default() };
        // Always subscribes to this prefix explicitly, because publishers repeat agents' messages only for such subscriptions.
        let prefixes: &[&str] = match output {
            Some(_) => &["", topics::REPEATED],
            None => &[topics::INFO, topics::MESSAGE, topics::REPEATED],
        };
        let subscriber = Subscriber::start(prefixes, move |topic, body| handler.receive(topic, body))?;
        subscriber.commands().subscribe_to(settings.urls.iter().cloned().collect::<BTreeSet<_>>());
        Ok(Self { state, subscriber, output })
    }

    /// Returns the address where the relay publishes, with the actual port if the system chose it. `None` if it does not publish.
    pub(crate) fn address(&self) -> Option<String> {
        self.output.as_ref().map(|output| output.publisher.address())
    }

    pub(crate) fn router(&self, hosts: Vec<String>) -> GuardedService {
        let routes = Router::new()
            .route("/api/v1/views", get(all))
            .route("/api/v1/views/{node}/{*kind}", get(one))
            .with_state(self.state.clone());
        AccessRules::new("listener", hosts, false, Arc::new(StopSwitch::default())).guard(routes)
    }
}

fn open_output(
    handle: &Handle,
    endpoint: &str,
    state: &PubSubState,
) -> Result<(Arc<PublishQueue>, RelayOutput), StepError> {
    let queue = Arc::new(PublishQueue::new()?);
    let failed = |error| StepError::new("making a folder for a private socket", error);
    let private = Permissions::from_mode(0o700);
    let folder =
        tempfile::Builder::new().prefix("understudy-").permissions(private).tempdir().map_err(failed)?;
    let lock = File::open(&folder).and_then(|lock| lock.lock_shared().map(|()| lock)).map_err(failed)?;
    let repeats = state.clone();
    let repeats = move |messages| repeats.repeats(messages);
    let publisher = Publisher::start(handle, folder.path(), endpoint, Arc::clone(&queue), repeats)?;
    Ok((queue, RelayOutput { publisher, folder, _lock: lock }))
}

/// Handles received messages. Publishes each new message once, even if it arrives by several routes.
struct RelayHandler {
    state: PubSubState,
    queue: Option<Arc<PublishQueue>>,
    relayed: RecentlyRelayed,
}

impl RelayHandler {
    fn receive(&mut self, topic: &str, body: &str) {
        let is_new = match self.state.receive(topic, body) {
            UpdateResult::New => true,
            UpdateResult::Event => self.relayed.is_new(topic, body),
            UpdateResult::Old | UpdateResult::Refused => false,
        };
        if let Some(queue) = self.queue.as_ref().filter(|_| is_new) {
            // If the queue is full, it drops and counts the message.
            let _ = queue.put(topic.to_string(), body.into());
        }
    }
}

/// Recently relayed jobs and leader changes. Every node publishes them with the same text.
#[derive(Default)]
struct RecentlyRelayed {
    known: BTreeSet<u64>,
    order: VecDeque<u64>,
}

impl RecentlyRelayed {
    fn is_new(&mut self, topic: &str, body: &str) -> bool {
        let mut hasher = DefaultHasher::new();
        (topic, body).hash(&mut hasher);
        let hash = hasher.finish();
        if !self.known.insert(hash) {
            return false;
        }
        self.order.push_back(hash);
        if self.order.len() > RELAYED
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

async fn all(State(state): State<PubSubState>) -> Response {
    json(state.page())
}

async fn one(State(state): State<PubSubState>, Path((node, kind)): Path<(String, String)>) -> Response {
    let Some(shown) = state.one(&node, &kind) else {
        let (node, kind): (String, String) =
            (node.chars().take(200).collect(), kind.chars().take(200).collect());
        return Problem::new(ProblemKind::NotFound, format!("there is no {kind:?} of a node {node:?} here"))
            .into_response();
    };
    let mut response = json(shown.value().to_string());
    response.headers_mut().insert("x-understudy-age", shown.age.as_secs().into());
    response
}

fn json(text: String) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}

#[cfg(test)]
mod tests;
