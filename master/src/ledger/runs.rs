//! The newest run of each node, which shows when a node starts from an old disk ([`protocol::runs`]).

use protocol::runs::RunId;
use protocol::{Boot, NodeId};

use super::Ledger;
use crate::limits::RUNS;

impl Ledger {
    /// Whether the node has had another run with this boot number, or with a higher one.
    #[must_use]
    pub fn is_superseded(&self, node: NodeId, run: RunId) -> bool {
        self.highest_boot(node) > run.boot || self.runs.get(&node).is_some_and(|known| known.supersedes(run))
    }

    /// The highest boot number that the node is known to have used.
    #[must_use]
    pub fn highest_boot(&self, node: NodeId) -> Boot {
        let as_member = self.member(node).map(|member| member.boot);
        let recorded = self.runs.get(&node).map(|run| run.boot);
        as_member.max(recorded).max(self.gateways.boot_of(node)).unwrap_or_default()
    }

    /// The highest request number that has a recorded answer for this boot number of the node.
    #[must_use]
    pub fn last_answered(&self, node: NodeId, boot: Boot) -> Option<u64> {
        self.gateways.last_answered(node, boot)
    }

    /// Whether this is the member's boot number, and no run is recorded for it.
    pub(crate) fn lacks_run(&self, node: NodeId, boot: Boot) -> bool {
        let is_member = self.member(node).is_some_and(|member| member.boot == boot);
        is_member && self.runs.get(&node).is_none_or(|known| known.boot < boot)
    }

    /// Records the first run with a boot number. It stays when the member is removed, because that may return from an old disk.
    pub(super) fn record_run(&mut self, node: NodeId, run: RunId) {
        if !self.lacks_run(node, run.boot) {
            return;
        }
        if self.runs.len() >= RUNS {
            self.runs.retain(|node, _| self.members.get(*node).is_some());
        }
        self.runs.insert(node, run);
    }
}
