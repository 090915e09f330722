//! Basic types of the log.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Id of one node of the cluster. Never 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerId(pub u64);

impl PeerId {
    /// `None` for 0, by which the engine means no node.
    pub(crate) fn some(id: u64) -> Option<PeerId> {
        (id != 0).then_some(PeerId(id))
    }
}

impl std::fmt::Display for PeerId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// State that must survive a crash, besides the entries. A node that forgot its vote could help to elect two leaders of one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// Highest known term.
    pub term: u64,
    /// The candidate that this node voted for in that term. `None`: no vote.
    pub vote: Option<PeerId>,
    /// Highest index known to be committed. May lag behind, because a node learns it again.
    pub commit: u64,
}

/// Type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// A command of the driver. Empty data marks the first entry of a leader's term.
    Normal,
    /// A change of the members, encoded by this crate.
    Members,
}

/// An entry of the log. (During decoding, the command borrows from the input.)
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry<Data = Bytes> {
    /// Term of the leader that created it.
    pub term: u64,
    /// Its index: 2, 3, 4 … (index 1 is a virtual snapshot from which every node of a cluster starts).
    pub index: u64,
    /// Command or change of members.
    pub kind: Kind,
    /// The command. Cloning shares the bytes.
    pub data: Data,
}
