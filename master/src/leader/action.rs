//! What the leader asks its driver to do.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{JobId, Load, NodeId, OwedCall, ToNode};

#[cfg(doc)]
use crate::{Ledger, Master};

/// An output of the leader, for its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a message to a node, in the latest session of that node.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        body: ToNode,
    },
    /// Change the consensus configuration to exactly these nodes, in one joint change. Repeated every second until done.
    Members {
        /// All voters.
        voters: Vec<NodeId>,
        /// All learners.
        learners: Vec<NodeId>,
    },
    /// Send a heartbeat of consensus to members outside its configuration.
    Heartbeats {
        /// The members.
        to: Vec<NodeId>,
    },
    /// Transfer leadership.
    Transfer {
        /// The candidates. The one with the most complete log is chosen.
        to: Vec<NodeId>,
    },
    /// A node's ledger digest differs from the leader's. Reported once.
    Diverged {
        /// The diverged node.
        node: NodeId,
        /// The checkpoint at which the digests differ.
        index: u64,
    },
    /// A majority of the voters agrees on a digest that differs from this leader's. This node must stop.
    LeaderDiverged {
        /// The checkpoint at which the digests differ.
        index: u64,
    },
    /// These members keep the level of the cluster from rising, because their program is older or they are silent.
    /// Reported after each change.
    Outdated {
        /// The members, at least one.
        nodes: Vec<NodeId>,
    },
    /// Call a webhook. [`Master::on_calls_settled`] reports what became of it.
    Call(Arc<OwedCall>),
    /// Resolve jobs with [`protocol::Request::Resolve`], until [`Ledger::resolvable`] finds none or this node stops leading.
    Resolve {
        /// A batch, or a job without one.
        group: JobId,
        /// The calendar time up to which jobs are due.
        wall_ms: u64,
    },
    /// The loads that a placement decision compared. Reported at most once a second.
    Loads {
        /// Each candidate with its last reported load.
        loads: Vec<(NodeId, Load)>,
    },
}
