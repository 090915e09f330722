//! Compares the ledgers of all nodes. Each report contains the node's digest at some index. A node that differs from a majority of
//! the voters has diverged and must stop. Without such a majority, an operator has to decide.

use alloc::collections::BTreeMap;

use crate::leader::{Action, Master};
use protocol::{NodeId, ToNode};

/// The results of comparing each node's ledger with the leader's.
#[derive(Clone, Debug, Default)]
pub(crate) struct DigestComparison {
    /// The last index at which the ledgers were equal.
    equal_at: BTreeMap<NodeId, u64>,
    /// The first index at which they were found to differ.
    differs_at: BTreeMap<NodeId, u64>,
}

impl DigestComparison {
    pub(crate) fn differs(&self, node: NodeId) -> bool {
        self.differs_at.contains_key(&node)
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.equal_at.remove(&node);
        self.differs_at.remove(&node);
    }
}

impl Master {
    /// Notes that a member's ledger equals the leader's at this index.
    pub fn on_equal_ledger(&mut self, node: NodeId, index: u64) {
        let comparison = &mut self.digest_comparison;
        // A node that applies its log again passes the entries before the difference first.
        if comparison.differs_at.get(&node).is_none_or(|first| *first <= index) {
            comparison.differs_at.remove(&node);
            comparison.equal_at.insert(node, index);
        }
    }

    /// Reports that a member's ledger differs from the leader's at this index, and stops the side that the majority contradicts.
    /// Returns true if that is the member.
    pub fn on_other_ledger(&mut self, node: NodeId, index: u64) -> bool {
        let comparison = &mut self.digest_comparison;
        if !comparison.differs(node) {
            self.outputs.push(Action::Diverged { node, index });
        }
        let index = *comparison.differs_at.entry(node).or_insert(index);
        let voters = self.voter_planner.voters();
        let mut equal = 0;
        let mut different = 0;
        for voter in voters {
            if comparison.differs(*voter) {
                different += 1;
            } else if *voter == self.settings.me || comparison.equal_at.get(voter) >= Some(&index) {
                equal += 1;
            }
        }
        let majority = voters.len() / 2 + 1;
        if equal >= majority {
            self.send(node, ToNode::Diverged { index });
        } else if different >= majority {
            self.outputs.push(Action::LeaderDiverged { index });
        }
        equal >= majority
    }
}
