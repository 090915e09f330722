//! Compares the ledgers of all nodes. Each report contains the node's digest at its last checkpoint. A node that
//! differs from a majority of the voters has diverged and must stop. Without such a majority, an operator has to decide.

use alloc::collections::{BTreeMap, VecDeque};

use crate::leader::{Action, Master};
use crate::limits::CHECKPOINTS;
use protocol::{LedgerCheckpoint, NodeId, ToNode};

/// Recent checkpoints of the leader, and the result of the last comparison with each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct DigestComparison {
    own: VecDeque<LedgerCheckpoint>,
    /// Whether each node's digest was equal to the leader's. A node that has diverged once stays different.
    same: BTreeMap<NodeId, bool>,
}

impl DigestComparison {
    /// Returns whether the digests are equal, or `None` if the leader does not have this checkpoint.
    fn is_same(&self, theirs: LedgerCheckpoint) -> Option<bool> {
        let own = self.own.iter().find(|own| own.index == theirs.index)?;
        Some(own.digest == theirs.digest)
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.same.remove(&node);
    }
}

impl Master {
    /// Records a checkpoint of this node's own ledger.
    pub fn on_checkpoint(&mut self, checkpoint: LedgerCheckpoint) {
        let own = &mut self.digest_comparison.own;
        if own.len() >= CHECKPOINTS {
            own.pop_front();
        }
        own.push_back(checkpoint);
    }

    /// Compares a node's last checkpoint with the leader's. Reports a difference, and stops the side that the majority
    /// contradicts.
    pub(crate) fn compare_digest(&mut self, from: NodeId, theirs: LedgerCheckpoint) {
        let Some(is_same) = self.digest_comparison.is_same(theirs) else { return };
        let before = self.digest_comparison.same.insert(from, is_same);
        if is_same {
            return;
        }
        let index = theirs.index;
        if before != Some(false) {
            self.outputs.push(Action::Diverged { node: from, index });
        }
        let me = self.settings.me;
        let count = |wanted: bool| {
            let same = |node: &NodeId| self.digest_comparison.same.get(node) == Some(&wanted);
            self.voter_planner.voters().iter().filter(|node| same(node) || (wanted && **node == me)).count()
        };
        let majority = self.voter_planner.voters().len() / 2 + 1;
        if count(true) >= majority {
            self.send(from, ToNode::Diverged { index });
        } else if count(false) >= majority {
            self.outputs.push(Action::LeaderDiverged { index });
        }
    }
}
