//! The lines that every job goes through.

use std::collections::BTreeMap;

use logdb::LineKind;
use protocol::{Member, NodeId};

/// Present and former members.
pub(super) type Members = BTreeMap<NodeId, Member>;

/// A routine line about a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// A node has made a job of a user's request, and sends it to this leader.
    Created,
    Forwarded(NodeId),
    /// A node that does not lead has got a job of client-web, and sends it to this leader.
    RelayReceived,
    Relayed(NodeId),
    /// The leader has recorded the job, and sends it to this worker.
    Received,
    Dispatched(NodeId),
    /// The worker begins, and sends the result to this leader.
    Started,
    Finished(Option<NodeId>),
    /// The leader has recorded the result, and the client gets it from this node, or is a client-web with this port.
    Result,
    Answered(Option<NodeId>),
    AnsweredClient(u16),
}

impl Step {
    /// The event of the line in a node's own log.
    pub(super) fn event(self) -> &'static str {
        match self {
            Self::Created => "accepted",
            Self::Forwarded(_) => "forwarded",
            Self::RelayReceived | Self::Relayed(_) => "relayed",
            Self::Received => "received",
            Self::Dispatched(_) => "dispatched",
            Self::Started => "started",
            Self::Finished(_) => "finished",
            Self::Result => "result",
            Self::Answered(_) | Self::AnsweredClient(_) => "answered",
        }
    }

    /// The text before and after the id of the job.
    pub(super) fn text(self, members: &Members) -> (&'static str, String) {
        let to = |whom: &str, node| format!(" for {whom} to port: {}", port_text(node, members));
        match self {
            Self::Created => ("Created payload: ", String::new()),
            Self::Forwarded(node) | Self::Relayed(node) | Self::Dispatched(node) => {
                ("Sent payload: ", to("execution", Some(node)))
            }
            Self::RelayReceived | Self::Received | Self::Started => ("Received payload: ", String::new()),
            Self::Finished(leader) => ("Sent result: ", to("leader", leader)),
            Self::Result => ("Received result: ", String::new()),
            Self::Answered(gateway) => ("Sent result: ", to("client", gateway)),
            Self::AnsweredClient(port) => ("Sent result: ", format!(" for client to port: {port}")),
        }
    }

    /// The kind of this step's lines, as those of the node `name`.
    pub(super) fn kind(self, event: &'static str, name: &str, members: &Members) -> LineKind {
        let (before_job, after_job) = self.text(members);
        LineKind::step(event, name, before_job, &after_job)
    }
}

/// The HTTP port of a node, with its name if another one has the same port. `?` if the node is unknown.
fn port_text(node: Option<NodeId>, members: &Members) -> String {
    let member = node.and_then(|node| members.get(&node));
    let Some((member, port)) = member.and_then(|member| Some((member, member.http_port()?))) else {
        return "?".to_string();
    };
    let is_shared =
        members.values().any(|other| other.name != member.name && other.http_port() == Some(port));
    if is_shared { format!("{port} ({})", member.name) } else { port.to_string() }
}
