//! The connections of one port, and log lines about them with the texts of the lab's original broker.

use std::collections::{BTreeMap, BTreeSet};

use broker::RoutingId;
use bytes::Bytes;
use logdb::{LAB_EVENT, Level, Log};
use protocol::JobId;

#[derive(Debug)]
pub(crate) struct Peers {
    log: Log,
    /// Identity that each connection has sent.
    identities: BTreeMap<RoutingId, Bytes>,
    warned: BTreeSet<RoutingId>,
}

impl Peers {
    pub(crate) fn new(log: &Log) -> Self {
        Self { log: log.clone(), identities: BTreeMap::new(), warned: BTreeSet::new() }
    }

    pub(crate) fn opened(&mut self, peer: RoutingId, identity: Bytes) {
        self.identities.insert(peer, identity);
    }

    pub(crate) fn closed(&mut self, peer: &RoutingId) {
        self.identities.remove(peer);
        self.warned.remove(peer);
    }

    /// Empty if the connection has sent none, or has ended.
    pub(crate) fn identity(&self, peer: &RoutingId) -> Bytes {
        self.identities.get(peer).cloned().unwrap_or_default()
    }

    pub(crate) fn info(&self, job: Option<JobId>, prefix: &str, id: &[u8], class: &str) {
        let id = String::from_utf8_lossy(id);
        self.log.record(Level::Info, LAB_EVENT, job, format!("{prefix} {id} (class \"{class}\")"));
    }

    pub(crate) fn warn(&self, text: &str) {
        self.log.record(Level::Warn, LAB_EVENT, None, text);
    }

    /// Logs the first problem of a connection. `text` gets its name.
    pub(crate) fn warn_once(&mut self, peer: &RoutingId, text: impl FnOnce(String) -> String) {
        if self.warned.insert(peer.clone()) {
            self.warn(&text(display_name(&self.identity(peer))));
        }
    }
}

/// Returns an identity as readable text, or as hexadecimal digits if it is not printable.
pub(crate) fn display_name(identity: &[u8]) -> String {
    match std::str::from_utf8(identity) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => identity.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}
