//! Makes sure that enough nodes have a file. It goes in rounds: the driver sends the questions of one, and passes on all answers.

use alloc::vec::Vec;

use protocol::{FileSum, NodeId};

use crate::message::{CopyState, FileNodes};

/// What a node is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementQuestion {
    /// Whether it has the file.
    Have,
    /// To fetch it from [`Placement::sources`].
    Fetch {
        /// The size of the file.
        bytes: u64,
    },
}

/// What comes next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementStep {
    /// Ask these nodes, and call [`Placement::on_answer`] for each.
    Ask(Vec<NodeId>, PlacementQuestion),
    /// Enough nodes have promised to keep the file: [`Placement::holders`].
    Placed {
        /// The size of the file.
        bytes: u64,
    },
    /// No node that has answered has the file.
    Missing,
    /// Too few nodes can take it now. Those that can have it.
    TooFew,
}

/// The search for the copies of one file.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The file nodes by rank, each with its last answer.
    nodes: Vec<(NodeId, Option<CopyState>)>,
    copies: usize,
    /// A node that has the file or is receiving it, and the size. It counts as a copy only if it is a file node and says so.
    origin: Option<(NodeId, u64)>,
}

impl Placement {
    /// Nodes that the leader does not hear are asked last.
    #[must_use]
    pub fn new(sum: FileSum, nodes: &FileNodes, origin: Option<(NodeId, u64)>) -> Self {
        let mut ranked = nodes.ranked(sum);
        ranked.sort_by_key(|node| !node.is_alive);
        Self { nodes: ranked.iter().map(|node| (node.id, None)).collect(), copies: nodes.copies(), origin }
    }

    /// Takes the answer of a node, or [`CopyState::Silent`].
    pub fn on_answer(&mut self, from: NodeId, answer: CopyState) {
        if let Some((_, state)) = self.nodes.iter_mut().find(|(node, _)| *node == from) {
            *state = Some(answer);
        }
    }

    /// Decides the next round.
    #[must_use]
    pub fn step(&self) -> PlacementStep {
        let with = |fits: fn(Option<CopyState>) -> bool| -> Vec<NodeId> {
            self.candidates().filter(|(_, state)| fits(*state)).map(|(node, _)| node).collect()
        };
        let unasked = with(|state| state.is_none());
        if !unasked.is_empty() {
            return PlacementStep::Ask(unasked, PlacementQuestion::Have);
        }
        let Some(bytes) = self.bytes() else {
            let others = self.nodes.iter().filter(|(_, state)| state.is_none());
            let others: Vec<NodeId> = others.map(|(node, _)| *node).collect();
            if others.is_empty() {
                return PlacementStep::Missing;
            }
            return PlacementStep::Ask(others, PlacementQuestion::Have);
        };
        let lacking = with(|state| !matches!(state, Some(CopyState::Synced { .. })));
        if !lacking.is_empty() {
            PlacementStep::Ask(lacking, PlacementQuestion::Fetch { bytes })
        } else if self.candidates().count() == self.copies {
            PlacementStep::Placed { bytes }
        } else {
            PlacementStep::TooFew
        }
    }

    /// The first nodes by rank that are not passed over.
    fn candidates(&self) -> impl Iterator<Item = (NodeId, Option<CopyState>)> + '_ {
        let is_usable = |(_, state): &(NodeId, Option<CopyState>)| {
            !matches!(state, Some(CopyState::Silent | CopyState::NoRoom | CopyState::Failed))
        };
        self.nodes.iter().copied().filter(is_usable).take(self.copies)
    }

    fn synced(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.answers().filter_map(|(node, state)| match state {
            CopyState::Synced { bytes } => Some((node, bytes)),
            _ => None,
        })
    }

    fn bytes(&self) -> Option<u64> {
        self.synced().chain(self.origin).next().map(|(_, bytes)| bytes)
    }

    /// The nodes from which the file can be read.
    pub fn sources(&self) -> impl Iterator<Item = NodeId> + '_ {
        let origin = self.origin.filter(|(origin, _)| self.synced().all(|(node, _)| node != *origin));
        self.synced().chain(origin).map(|(node, _)| node)
    }

    /// After [`PlacementStep::Placed`], the nodes that keep the file.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.candidates().map(|(node, _)| node)
    }

    /// The last answer of each node that was asked.
    pub fn answers(&self) -> impl Iterator<Item = (NodeId, CopyState)> + '_ {
        self.nodes.iter().filter_map(|(node, state)| Some((*node, (*state)?)))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::CopyState::{Lacking, NoRoom, Silent, Synced};
    use super::PlacementQuestion::{Fetch, Have};
    use super::PlacementStep::{Ask, Missing, Placed, TooFew};
    use super::*;
    use crate::message::tests::nodes;

    const SUM: FileSum = FileSum([3; 32]);
    const NONE: CopyState = Lacking { part_bytes: 0 };
    const WHOLE: CopyState = Synced { bytes: 9 };

    fn begin(origin: Option<(NodeId, u64)>) -> (Placement, [NodeId; 3]) {
        let nodes = nodes(3, 3);
        (Placement::new(SUM, &nodes, origin), core::array::from_fn(|rank| nodes.ranked(SUM)[rank].id))
    }

    #[test]
    fn a_silent_node_is_passed_over_and_the_next_one_fetches() {
        let (mut placement, [first, second, third]) = begin(None);
        assert_eq!(placement.step(), Ask(vec![first, second], Have));
        placement.on_answer(first, Silent);
        placement.on_answer(second, WHOLE);
        assert_eq!(placement.step(), Ask(vec![third], Have));
        placement.on_answer(third, NONE);
        assert_eq!(placement.step(), Ask(vec![third], Fetch { bytes: 9 }));
        assert!(placement.sources().eq([second]));
        placement.on_answer(third, WHOLE);
        assert_eq!(placement.step(), Placed { bytes: 9 });
        assert!(placement.holders().eq([second, third]));
    }

    #[test]
    fn a_file_is_missing_only_after_all_were_asked() {
        let (mut placement, [first, second, third]) = begin(None);
        [first, second].into_iter().for_each(|node| placement.on_answer(node, NONE));
        assert_eq!(placement.step(), Ask(vec![third], Have));
        placement.on_answer(third, NONE);
        assert_eq!(placement.step(), Missing);
    }

    #[test]
    fn the_copy_of_a_worker_does_not_count() {
        let (mut placement, [first, second, third]) = begin(Some((NodeId(77), 9)));
        [(first, NoRoom), (second, NoRoom), (third, NONE)]
            .into_iter()
            .for_each(|(node, state)| placement.on_answer(node, state));
        assert_eq!(placement.step(), Ask(vec![third], Fetch { bytes: 9 }));
        placement.on_answer(third, WHOLE);
        assert_eq!(placement.step(), TooFew);
    }
}
