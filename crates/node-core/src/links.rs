//! Which nodes this one needs a consensus link to. Without workers, that is every member. With workers, links between all would cost
//! more than the jobs do:
//!
//! | this node | dials |
//! | --- | --- |
//! | the leader | every member |
//! | another replica, and a former voter without a leader | the nodes of its own configuration |
//! | every node | those that have sent to it recently, to answer them |

use std::collections::{BTreeMap, BTreeSet};

use protocol::NodeId;
use protocol::limits::LIVENESS_MS;

use crate::Output;
use crate::core::NodeCore;

/// How long a link is kept for answers after the last message of its node.
const SENDER_KEPT_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Links {
    wanted: BTreeSet<NodeId>,
    /// Recent senders, with the time since their last message.
    senders: BTreeMap<NodeId, u64>,
    is_current: bool,
}

impl Links {
    pub(crate) fn mark_changed(&mut self) {
        self.is_current = false;
    }

    pub(crate) fn on_message(&mut self, from: NodeId) {
        self.is_current &= self.senders.insert(from, 0).is_some();
    }

    /// Whether another node has sent a message within [`LIVENESS_MS`].
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.senders.get(&node).is_some_and(|silent_ms| *silent_ms < LIVENESS_MS)
    }

    pub(crate) fn tick(&mut self, passed_ms: u64) {
        let before = self.senders.len();
        self.senders.retain(|_, silent_ms| {
            *silent_ms += passed_ms;
            *silent_ms < SENDER_KEPT_MS
        });
        self.is_current &= self.senders.len() == before;
    }
}

impl NodeCore {
    /// All other nodes that this node needs a consensus link to, with their addresses. `None`: the ledger does not
    /// know the address.
    #[must_use]
    pub fn peers(&self) -> Vec<(NodeId, Option<String>)> {
        let address = |id: &NodeId| self.ledger.member(*id).map(|member| member.link.clone());
        self.links.wanted.iter().map(|id| (*id, address(id))).collect()
    }

    /// Brings [`NodeCore::peers`] up to date, and reports a change.
    pub(crate) fn update_links(&mut self) {
        if std::mem::replace(&mut self.links.is_current, true) {
            return;
        }
        let status = self.consensus.status();
        let mut wanted: BTreeSet<NodeId> = self.links.senders.keys().copied().collect();
        if !self.is_worker() {
            wanted.extend(status.voters.iter().chain(&status.learners).map(|peer| NodeId(peer.0)));
        }
        if self.is_master() || !self.has_workers() {
            wanted.extend(self.ledger.members().map(|member| member.id));
        }
        wanted.remove(&self.me());
        if wanted != self.links.wanted {
            self.links.wanted = wanted;
            self.outputs.push(Output::Links);
        }
    }
}
