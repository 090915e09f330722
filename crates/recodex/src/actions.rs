//! What clients and workers of ReCodEx's ports see of the cluster, and what they want done.

use broker::{OutgoingMessage, PortSide, RoutingId};
use bytes::Bytes;
use master::Ledger;
use node_core::Input;
use protocol::{JobId, NodeLoad, Outcome, Request};

use crate::commands::PendingCommand;

/// Writes log lines about ReCodEx.
#[derive(Clone, Debug)]
pub(crate) struct RecodexLog(pub(super) logdb::Log);

impl RecodexLog {
    pub(crate) fn info(&self, job: Option<JobId>, text: &str) {
        self.0.record(logdb::Level::Info, "recodex", job, text);
    }

    pub(crate) fn warn(&self, job: Option<JobId>, text: &str) {
        self.0.record(logdb::Level::Warn, "recodex", job, text);
    }
}

/// Actions that result from an event or a deadline.
#[derive(Debug, Default)]
pub(crate) struct PortActions {
    pub(crate) messages: Vec<OutgoingMessage>,
    /// Messages for the monitor: the front end's id of a job, and its state.
    pub(crate) monitor_messages: Vec<Vec<Bytes>>,
    pub(crate) inputs: Vec<Input>,
    pub(crate) commands: Vec<PendingCommand>,
    /// Outcomes of evaluations that the cluster does not know, by the front end's id.
    pub(crate) earlier_results: Vec<(String, Outcome)>,
    pub(crate) last_request_id: u64,
}

impl PortActions {
    /// Adds an input with a new request id, and returns that id.
    pub(crate) fn ask(&mut self, input: impl FnOnce(u64) -> Input) -> u64 {
        self.last_request_id += 1;
        self.inputs.push(input(self.last_request_id));
        self.last_request_id
    }

    pub(crate) fn request(&mut self, request: Request) -> u64 {
        self.ask(|request_id| Input::Request { request_id, request })
    }

    pub(crate) fn tell_client(&mut self, to: RoutingId, frames: Vec<Bytes>) {
        self.messages.push(OutgoingMessage { side: PortSide::Clients, to, frames });
    }
}

/// State of the cluster as this node knows it.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSnapshot<'a> {
    /// The ledger.
    pub ledger: &'a Ledger,
    /// The newest roster.
    pub roster: &'a [NodeLoad],
}
