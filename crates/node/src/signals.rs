//! What the event loop gets from outside during a run: requests, and the signals that end the run.

use tokio::sync::{mpsc, watch};

use crate::requests::NodeRequest;

/// Whether the process must exit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Shutdown {
    /// The process stays.
    #[default]
    No,
    /// The process exits after it has handed over leadership and its attempts have ended.
    InOrder,
    /// The process exits at once.
    AtOnce,
}

/// Receiving ends of the requests and signals. They outlive a run.
pub(crate) struct NodeSignals {
    pub(crate) requests: mpsc::Receiver<NodeRequest>,
    /// Whether the process must exit.
    pub(crate) shutdown: watch::Receiver<Shutdown>,
    /// Whether the node must stop.
    pub(crate) stopping: watch::Receiver<bool>,
}

impl NodeSignals {
    /// Returns true if the process must exit. Outside a run there is nothing to drain first.
    pub(crate) fn is_exiting(&self) -> bool {
        *self.shutdown.borrow() != Shutdown::No
    }

    /// Returns true if the node must stop.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }
}
