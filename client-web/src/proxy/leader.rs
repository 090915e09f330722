//! Finds out which of the servers leads, so that requests go there at once and log lines name the port of the master.

use std::sync::atomic::Ordering;

use axum::http::HeaderMap;
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::ApiProxy;
use super::limits::{LEADER_INTERVAL, LEADER_PATIENCE};

/// What the answers of the servers have said.
#[derive(Debug)]
pub(super) struct ServerNames {
    /// The name of each server whose last call was answered.
    names: Mutex<Vec<Option<String>>>,
    /// Notified when requests go to another server.
    pub(super) moved: Notify,
}

impl ServerNames {
    pub(super) fn new(servers: usize) -> Self {
        Self { names: Mutex::new(vec![None; servers]), moved: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<String>>> {
        self.names.lock()
    }
}

impl ApiProxy {
    /// Notes that a server has answered. The next request goes to the leader that it names if that one answers too, else to itself.
    /// Returns true if that is the leader.
    pub(super) fn on_answer(&self, at: usize, headers: &HeaderMap) -> bool {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let mut names = self.0.names.lock();
        names[at] = text("x-understudy-node").map(str::to_string);
        let leader = text("x-understudy-leader");
        let term = text("x-understudy-term").and_then(|term| term.parse().ok());
        if let (Some(leader), Some(term)) = (leader.filter(|name| !name.is_empty()), term) {
            self.0.log.note_leader(leader, term);
        }
        let leader = names.iter().position(|name| name.is_some() && name.as_deref() == leader);
        let next = leader.unwrap_or(at);
        if self.0.preferred.swap(next, Ordering::Relaxed) != next {
            self.0.names.moved.notify_waiters();
        }
        leader.is_some()
    }

    /// Notes that a server has not answered.
    pub(super) fn on_failure(&self, at: usize) {
        self.0.names.lock()[at] = None;
    }

    /// Keeps asking who leads, for as long as the process runs.
    pub(crate) async fn follow_leader(self) {
        loop {
            let at = self.0.preferred.load(Ordering::Relaxed);
            if !self.0.stop_switch.is_stopped() && !self.ask_leader(at).await {
                join_all(self.server_order().skip(1).map(|at| self.ask_leader(at))).await;
            }
            sleep(LEADER_INTERVAL).await;
        }
    }

    /// Returns true if this server names a leader that is known among the servers.
    async fn ask_leader(&self, at: usize) -> bool {
        // Every answer of the API names the leader, also in 0.1.0, and a 404 costs the node least.
        let request = self
            .0
            .client
            .request(axum::http::Method::HEAD, format!("{}/api/v1/leader", self.0.servers[at].base))
            .send();
        match timeout(LEADER_PATIENCE, request).await {
            Ok(Ok(answer)) if !answer.status().is_server_error() => self.on_answer(at, answer.headers()),
            _ => {
                self.on_failure(at);
                false
            }
        }
    }
}
