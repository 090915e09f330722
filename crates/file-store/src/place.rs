//! Drives a [`Placement`], and puts into words what it waits for.

use file_policy::{
    CopyState, FileNode, FileNodes, Holders, Placement, PlacementQuestion, PlacementStep, Purpose, Question,
};
use futures_util::future::join_all;
use protocol::{FileSum, NodeId};

use crate::store::FileStore;

/// Why a file has too few copies.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    /// This node does not know whom to ask.
    #[error("this node has no contact with its cluster")]
    NoCluster,
    /// No node that answers has the file.
    #[error("no node has it{}", if .silent.is_empty() { String::new() } else { format!(" that answers; silent: {}", .silent.join(", ")) })]
    Missing {
        /// Names of the nodes that have not answered.
        silent: Vec<String>,
        /// Whether they are so many that they may have all copies.
        may_exist: bool,
        /// The node with the longest beginning of it, and the size of that.
        part: Option<(FileNode, u64)>,
    },
    /// Too few nodes can take it.
    #[error("{states}")]
    TooFew {
        /// Whether room is lacking even if all nodes answer.
        lacks_room: bool,
        /// What the nodes without a copy say.
        states: String,
    },
}

/// A file with enough copies.
pub(crate) struct Placed {
    pub(crate) bytes: u64,
    /// Whether the copy of this node is one of them.
    pub(crate) is_holder: bool,
}

impl FileStore {
    /// Makes sure that enough nodes have a file and keep it for some minutes. Returns its size. While it is copied, `on_wait` is told
    /// what the nodes say.
    ///
    /// # Errors
    /// [`PlaceError`].
    pub async fn place(&self, sum: FileSum, on_wait: &(dyn Fn(String) + Sync)) -> Result<u64, PlaceError> {
        let placed = self.place_from(sum, None, Purpose::Accepted, Holders::Any, on_wait).await?;
        Ok(placed.bytes)
    }

    /// With `own_bytes`, the file can be read here even if it is not in the store.
    pub(crate) async fn place_from(
        &self,
        sum: FileSum,
        own_bytes: Option<u64>,
        purpose: Purpose,
        holders: Holders,
        on_wait: &(dyn Fn(String) + Sync),
    ) -> Result<Placed, PlaceError> {
        let (me, nodes) = (&self.0.me, self.0.cluster.nodes().await.ok_or(PlaceError::NoCluster)?);
        let own_bytes = own_bytes.or_else(|| self.0.folder.holdings.lock().size(sum));
        let mut placement = Placement::new(sum, &nodes, own_bytes.map(|bytes| (me.id, bytes)), holders);
        let node = |id: NodeId| nodes.nodes.iter().find(|node| node.id == id).unwrap_or(me);
        loop {
            let (asked, question) = match placement.step() {
                PlacementStep::Placed { bytes } => {
                    return Ok(Placed {
                        bytes,
                        is_holder: placement.holders().any(|holder| holder == me.id),
                    });
                }
                PlacementStep::Missing => {
                    return Err(missing(&nodes, &placement.answers().collect::<Vec<_>>()));
                }
                PlacementStep::TooFew => {
                    let full = placement.answers().filter(|(_, state)| *state == CopyState::NoRoom).count();
                    let lacks_room = full > 0 && nodes.nodes.len() - full < nodes.copies();
                    return Err(PlaceError::TooFew { lacks_room, states: states(&placement, &nodes, 0) });
                }
                PlacementStep::Ask(asked, PlacementQuestion::Have) => (asked, Question::Have(sum)),
                PlacementStep::Ask(asked, PlacementQuestion::Fetch { bytes }) => {
                    if placement.answers().any(|(_, state)| matches!(state, CopyState::Fetching { .. })) {
                        on_wait(states(&placement, &nodes, bytes));
                    }
                    let from = placement.sources().map(|source| node(source).clone()).collect();
                    (asked, Question::Fetch { sum, bytes, from, purpose })
                }
            };
            let questions: Vec<_> =
                asked.iter().map(|id| self.ask_copy(node(*id), question.clone())).collect();
            for (id, answer) in asked.into_iter().zip(join_all(questions).await) {
                placement.on_answer(id, answer);
            }
        }
    }
}

pub(crate) fn missing(nodes: &FileNodes, answers: &[(NodeId, CopyState)]) -> PlaceError {
    let state = |node: &FileNode| answers.iter().find(|(id, _)| *id == node.id).map(|(_, state)| *state);
    let silent = nodes.nodes.iter().filter(|node| state(node) == Some(CopyState::Silent));
    let silent: Vec<String> = silent.map(|node| node.name.clone()).collect();
    let parts = nodes.nodes.iter().filter_map(|node| match state(node)? {
        CopyState::Lacking { part_bytes: part_bytes @ 1.. } => Some((node.clone(), part_bytes)),
        _ => None,
    });
    PlaceError::Missing {
        may_exist: silent.len() >= nodes.copies(),
        silent,
        part: parts.max_by_key(|(_, bytes)| *bytes),
    }
}

/// Such as `n2 is silent, n3 is fetching it (41 %)`.
fn states(placement: &Placement, nodes: &FileNodes, bytes: u64) -> String {
    let text = |node: &FileNode| {
        let state = match placement.answers().find(|(id, _)| *id == node.id)?.1 {
            CopyState::Synced { .. } | CopyState::Lacking { .. } => return None,
            CopyState::Fetching { part_bytes } => {
                format!("is fetching it ({} %)", part_bytes * 100 / bytes.max(1))
            }
            CopyState::NoRoom => "has no room".to_string(),
            CopyState::Failed => "could not copy it".to_string(),
            CopyState::Silent => "is silent".to_string(),
        };
        Some(format!("{} {state}", node.name))
    };
    nodes.nodes.iter().filter_map(text).collect::<Vec<_>>().join(", ")
}
