//! Stopping a container over HTTP: `GET /stop`, which toggles, and the API's stop and resume calls.
//!
//! The stop switch: HTTP requests a stop or resume, and the owner of the sockets carries it out and confirms it.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::access::{AccessRules, is_prefetch};
use crate::page;
use crate::problem::{Problem, ProblemKind};

/// How long a stop or resume request waits until the sockets have followed.
const STOP_PATIENCE: Duration = Duration::from_secs(10);

impl AccessRules {
    /// Routes `POST /api/v1/nodes/self/stop` and `/resume` for containers that are not nodes.
    pub fn stop_routes(&self) -> Router {
        Router::new().route("/api/v1/nodes/self/{turn}", post(stop_or_resume)).with_state(self.clone())
    }

    /// Stops or resumes the container. Waits until the owner of the sockets has followed, at most ten seconds.
    ///
    /// # Errors
    /// [`Problem`] `chaos-off` when stopping is not enabled here.
    pub async fn set_stopped(&self, stopped: bool) -> Result<(), Problem> {
        self.check_enabled()?;
        self.state.stop_switch.set(stopped);
        self.wait_reached(stopped).await;
        Ok(())
    }

    /// Waits until the sockets have followed. A timeout is no error, because HTTP already answers in the new state.
    async fn wait_reached(&self, stopped: bool) {
        let _ = timeout(STOP_PATIENCE, self.state.stop_switch.wait_confirmed(stopped)).await;
    }

    fn check_enabled(&self) -> Result<(), Problem> {
        if self.state.chaos {
            return Ok(());
        }
        let detail = format!("start this {} with --chaos to allow this", self.state.word);
        Err(Problem::new(ProblemKind::ChaosOff, detail))
    }
}

/// Routes `GET /stop`. Part of [`AccessRules::guard`].
pub(crate) fn route(access: &AccessRules) -> Router {
    Router::new().route("/stop", get(toggle)).with_state(access.clone())
}

/// Answers exactly `True` (now stopped) or `False`. Browsers get a page.
async fn toggle(
    State(access): State<AccessRules>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    if method == Method::HEAD {
        let detail = "HEAD must not stop anything: use GET";
        let refused = Problem::new(ProblemKind::MethodNotAllowed, detail);
        return Ok(([(header::ALLOW, "GET")], refused).into_response());
    }
    access.check_enabled()?;
    if is_prefetch(&headers) {
        return Err(Problem::new(ProblemKind::CrossSite, "a prefetch must not stop anything"));
    }
    let stopped = access.state.stop_switch.toggle();
    access.wait_reached(stopped).await;
    let word = if stopped { "True" } else { "False" };
    if !crate::page::wants_html(&headers) {
        return Ok(word.into_response());
    }
    let (state, action) = if stopped { ("stopped", "Resume it") } else { ("running", "Stop it") };
    let body = format!(
        "<p>This {}, {}, is {state}. Each time this page is loaded, that changes.</p>\
         <form action=\"/stop\" class=\"row\"><button>{action}</button> <a href=\"/logging\">Its log</a></form>",
        access.state.word,
        page::escape(&access.state.name),
    );
    Ok(page::page(word, &body).into_response())
}

async fn stop_or_resume(
    State(access): State<AccessRules>,
    Path(action): Path<String>,
) -> Result<Response, Problem> {
    let stopped = match action.as_str() {
        "stop" => true,
        "resume" => false,
        _ => {
            return Err(Problem::new(ProblemKind::NotFound, "the calls for a process are stop and resume"));
        }
    };
    access.set_stopped(stopped).await?;
    Ok(Json(json!({"node": access.state.name, "stopped": stopped})).into_response())
}

/// Holds whether the container should be stopped, and whether its sockets have followed.
#[derive(Debug)]
pub struct StopSwitch {
    requested: watch::Sender<bool>,
    reached: watch::Sender<bool>,
}

impl Default for StopSwitch {
    fn default() -> Self {
        Self { requested: watch::Sender::new(false), reached: watch::Sender::new(false) }
    }
}

impl StopSwitch {
    /// Creates a switch for a container that has not opened its sockets yet.
    #[must_use]
    pub fn unopened() -> Self {
        Self { reached: watch::Sender::new(true), ..Self::default() }
    }

    /// Returns true if the container is stopped or about to stop.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        *self.requested.borrow()
    }

    /// Requests a stop (`true`) or a resume (`false`). HTTP follows at once; the sockets follow later.
    pub fn set(&self, stopped: bool) {
        // A repeated request does not notify the owner again.
        self.requested.send_if_modified(|now| std::mem::replace(now, stopped) != stopped);
    }

    /// Toggles the requested state and returns it. `true` means stopped.
    pub fn toggle(&self) -> bool {
        let mut now = false;
        self.requested.send_modify(|stopped| {
            *stopped = !*stopped;
            now = *stopped;
        });
        now
    }

    /// Subscribes the owner of the sockets to the requested state.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.requested.subscribe()
    }

    /// Confirms, as the owner of the sockets, that they are closed (`true`) or open (`false`).
    pub fn confirm(&self, stopped: bool) {
        self.reached.send_replace(stopped);
    }

    /// Waits until the owner has confirmed `stopped`: sockets closed and child processes ended, or everything open again.
    pub async fn wait_confirmed(&self, stopped: bool) {
        let mut reached = self.reached.subscribe();
        // `wait_for` fails only after the sender is dropped, and `self` holds the sender.
        let _ = reached.wait_for(|now| *now == stopped).await;
    }
}
