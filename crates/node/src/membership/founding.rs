//! When a new node that has found no cluster founds one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::NodeId;

/// Header of a refused `GET /internal/v1/cluster`: the node has an empty data folder and has found no cluster. Its value is the
/// id that the node will have, in hexadecimal.
pub const NEW_NODE: &str = "x-understudy-new-node";

/// Whether this node is looking for its first cluster. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Search(Arc<AtomicU64>);

impl Search {
    /// The id that the node will have, while it looks.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        Some(self.0.load(Ordering::SeqCst)).filter(|id| *id != 0).map(NodeId)
    }

    /// The search lasts until the result is dropped.
    pub(super) fn begin(&self, node: NodeId) -> Searching<'_> {
        self.0.store(node.0, Ordering::SeqCst);
        Searching(self)
    }
}

pub(super) struct Searching<'a>(&'a Search);

impl Drop for Searching<'_> {
    fn drop(&mut self) {
        self.0.0.store(0, Ordering::SeqCst);
    }
}

/// The rule of `cluster.wait_for_all`. `new_nodes` are those of the `asked` addresses that have no cluster, in the order of the list.
/// Silence proves nothing, and neither does one node that answers twice: an outdated DNS record can lead to it.
pub(super) fn is_first_of_all(own: NodeId, new_nodes: &[NodeId], asked: usize) -> bool {
    new_nodes.first() == Some(&own) && new_nodes.iter().collect::<BTreeSet<_>>().len() == asked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_of_the_list_founds_and_only_if_each_of_the_others_has_no_cluster() {
        let founds = |own, answers: &[u64]| {
            is_first_of_all(NodeId(own), &answers.iter().copied().map(NodeId).collect::<Vec<_>>(), 3)
        };
        assert!(founds(7, &[7, 2, 9]));
        assert!(!founds(2, &[7, 2, 9]), "it is the second");
        assert!(!founds(5, &[7, 2, 9]), "it is not in the list");
        assert!(!founds(7, &[7, 2]), "the third may have a cluster");
        assert!(!founds(7, &[7, 2, 2]), "two names lead to one node");
    }

    #[test]
    fn a_node_says_that_it_is_new_only_while_it_looks() {
        let search = Search::default();
        assert_eq!(search.node(), None);
        let searching = search.begin(NodeId(7));
        assert_eq!(search.node(), Some(NodeId(7)));
        drop(searching);
        assert_eq!(search.node(), None);
    }
}
