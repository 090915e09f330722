//! What a process knows of the others without asking them. The page of its log shows that beside the lines.

use std::sync::Arc;

/// A process with a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its name. `None`: it has never answered.
    pub name: Option<String>,
    /// Its number in log lines.
    pub number: Option<u32>,
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub url: String,
}

/// Returns the known processes at once, in the order in which they are shown.
pub type PeerSource = Arc<dyn Fn() -> Vec<Peer> + Send + Sync>;

impl Peer {
    pub(crate) fn port(&self) -> Option<u16> {
        self.url.rsplit(':').next()?.parse().ok()
    }
}

/// The moment from which a node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderChange {
    pub(crate) name: Arc<str>,
    /// Wall time in milliseconds since 1970.
    pub(crate) time_ms: u64,
}

/// A change of the leader that a process has seen itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SeenLeader {
    pub(crate) change: LeaderChange,
    pub(crate) term: u64,
    /// Counts the changes, from 1.
    pub(crate) number: u64,
    /// The number of the newest line at that moment.
    pub(crate) after_seq: u64,
}
