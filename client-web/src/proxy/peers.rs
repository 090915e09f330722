//! Learns the names of the servers, for the page of this process's log.

use futures_util::future::join_all;
use http_service::{Origin, read_body};
use logdb::{LogHead, Peer};
use tokio::time::{sleep, timeout};

use super::ApiProxy;
use super::limits::{LEADER_PATIENCE, LOG_HEAD_BYTES, NAMES_INTERVAL, UNNAMED_INTERVAL};

/// A server that has not answered yet.
pub(super) fn unnamed(server: &Origin) -> Peer {
    Peer { name: None, number: None, url: server.base.clone() }
}

impl ApiProxy {
    /// The servers with their names.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.0.peers.lock().clone()
    }

    /// Keeps asking the servers for their names, for as long as the process runs.
    pub(crate) async fn follow_names(self) {
        loop {
            if !self.0.stop_switch.is_stopped() {
                join_all(self.server_order().map(|at| timeout(LEADER_PATIENCE, self.ask_name(at)))).await;
            }
            let is_complete = self.peers().iter().all(|peer| peer.number.is_some());
            sleep(if is_complete { NAMES_INTERVAL } else { UNNAMED_INTERVAL }).await;
        }
    }

    /// The head of a node's log has its name and number, also while the node is stopped.
    async fn ask_name(&self, at: usize) -> Option<()> {
        let url = format!("{}/logging?format=jsonl&after={}", self.0.servers[at].base, i64::MAX);
        let answer = self.0.client.get(url).send().await.ok()?;
        let body = read_body(answer, LOG_HEAD_BYTES).await.ok()??;
        let head: LogHead = serde_json::from_slice(&body).ok()?;
        let (name, _) = head.source.as_deref()?.split_once('/')?;
        let peer = &mut self.0.peers.lock()[at];
        peer.name = Some(name.to_string());
        peer.number = head.number;
        Some(())
    }
}
