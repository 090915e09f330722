//! Makes sure that enough nodes have a file. It goes in rounds: the driver sends the questions of one, and passes on all answers.

use alloc::vec::Vec;

use protocol::{FileSum, NodeId};

use crate::message::{CopyState, FileNodes};

/// From this size on, a transfer costs much more than a further round of questions.
pub const LARGE_FILE_BYTES: u64 = 16 << 20;

/// Whose copies count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holders {
    /// Those of the nodes that rank first. All nodes agree on them, so the others can delete theirs.
    Ranked,
    /// For a large file, those of any file nodes, so that nobody waits for one copy more than is needed. The next comparison goes by rank.
    Any,
}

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
    /// So many of them, at the front, are alive.
    alive: usize,
    copies: usize,
    holders: Holders,
    /// A node that has the file or is receiving it, and the size. It counts as a copy only if it is a file node and says so.
    origin: Option<(NodeId, u64)>,
}

impl Placement {
    /// Nodes that the leader does not hear are asked last.
    #[must_use]
    pub fn new(sum: FileSum, nodes: &FileNodes, origin: Option<(NodeId, u64)>, holders: Holders) -> Self {
        let mut ranked = nodes.ranked(sum);
        ranked.sort_by_key(|node| !node.is_alive);
        Self {
            nodes: ranked.iter().map(|node| (node.id, None)).collect(),
            alive: ranked.iter().filter(|node| node.is_alive).count(),
            copies: nodes.copies(),
            holders,
            origin,
        }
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
        if !lacking.is_empty() && self.counts_any_copy() {
            let others = self.nodes[..self.alive].iter().filter(|(_, state)| state.is_none());
            let others: Vec<NodeId> = others.map(|(node, _)| *node).collect();
            if !others.is_empty() {
                return PlacementStep::Ask(others, PlacementQuestion::Have);
            }
        }
        if !lacking.is_empty() {
            PlacementStep::Ask(lacking, PlacementQuestion::Fetch { bytes })
        } else if self.candidates().count() == self.copies {
            PlacementStep::Placed { bytes }
        } else {
            PlacementStep::TooFew
        }
    }

    /// A single copy belongs on the single voter, because the cluster needs its disk in any case.
    fn counts_any_copy(&self) -> bool {
        let is_large = self.bytes().is_some_and(|bytes| bytes >= LARGE_FILE_BYTES);
        self.holders == Holders::Any && self.copies > 1 && is_large
    }

    /// The first nodes by rank that are not passed over. If any copy counts, those that have the file come first, and then the origin.
    fn candidates(&self) -> impl Iterator<Item = (NodeId, Option<CopyState>)> + '_ {
        let is_usable = |(_, state): &(NodeId, Option<CopyState>)| {
            !matches!(state, Some(CopyState::Silent | CopyState::NoRoom | CopyState::Failed))
        };
        let mut usable: Vec<_> = self.nodes.iter().copied().filter(is_usable).collect();
        if self.counts_any_copy() {
            let origin = self.origin.map(|(node, _)| node);
            usable.sort_by_key(|(node, state)| {
                (!matches!(state, Some(CopyState::Synced { .. })), Some(*node) != origin)
            });
        }
        usable.into_iter().take(self.copies)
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
        (
            Placement::new(SUM, &nodes, origin, Holders::Any),
            core::array::from_fn(|rank| nodes.ranked(SUM)[rank].id),
        )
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

    /// The ranks of the nodes that have to fetch a file, if the nodes with the ranks `have` hold it.
    fn fetchers(
        voters: u64,
        bytes: u64,
        holders: Holders,
        origin: Option<usize>,
        have: &[usize],
    ) -> Vec<usize> {
        let nodes = nodes(3, voters);
        let ranked: Vec<NodeId> = nodes.ranked(SUM).iter().map(|node| node.id).collect();
        let mut placement = Placement::new(SUM, &nodes, origin.map(|rank| (ranked[rank], bytes)), holders);
        let mut fetchers = Vec::new();
        while let Ask(asked, question) = placement.step() {
            for node in asked {
                let rank = ranked.iter().position(|other| *other == node).unwrap();
                if question != Have {
                    fetchers.push(rank);
                }
                let has_it = have.contains(&rank) || question != Have;
                placement.on_answer(node, if has_it { Synced { bytes } } else { NONE });
            }
        }
        assert_eq!(placement.step(), Placed { bytes });
        assert_eq!(placement.holders().count(), nodes.copies());
        fetchers
    }

    #[test]
    fn any_copy_of_a_large_file_counts_except_in_a_comparison() {
        let (large, any) = (LARGE_FILE_BYTES, Holders::Any);
        assert_eq!(fetchers(3, large, any, Some(2), &[]), [2, 0], "an upload that arrives at the third node");
        assert_eq!(fetchers(3, large, any, Some(2), &[2]), [0], "a result of the third node");
        assert_eq!(fetchers(3, large, any, None, &[0, 2]), [0; 0], "a submission at the second node");
        assert_eq!(fetchers(3, large, Holders::Ranked, Some(2), &[0, 2]), [1]);
        assert_eq!(fetchers(3, large - 1, any, Some(2), &[2]), [0, 1]);
        assert_eq!(fetchers(1, large, any, Some(2), &[2]), [0], "the only voter");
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
