//! What nodes ask each other about files. In postcard encoding, so new variants go last and need a level of the cluster.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use protocol::{FileSum, NodeId};
use serde::{Deserialize, Serialize};

use crate::room::{Purpose, Room};

/// A node that can be asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileNode {
    /// Its id.
    pub id: NodeId,
    /// Its name, for messages.
    pub name: String,
    /// `HOST:PORT` of its consensus link.
    pub link: String,
    /// Whether the leader hears it.
    pub is_alive: bool,
}

/// The nodes that keep files for others, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileNodes {
    /// The replicas.
    pub nodes: Vec<FileNode>,
    /// The voters. A file has as many copies as a majority of them has members.
    pub voters: Vec<NodeId>,
}

impl FileNodes {
    /// Copies that each file needs.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// The nodes in the order in which they get this file. Another node changes the order of no two others. A single voter comes
    /// first, because the cluster needs its disk in any case.
    #[must_use]
    pub fn ranked(&self, sum: FileSum) -> Vec<&FileNode> {
        let mut nodes: Vec<&FileNode> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| (self.voters != [node.id], mixed(sum.short() ^ mixed(node.id.0)), node.id));
        nodes
    }
}

/// Spreads each bit over the whole word.
fn mixed(word: u64) -> u64 {
    (0..3).fold(word, |word, _| (word ^ (word >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// What a node says about its copy of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// It is synced, and the node promises to keep it for [`crate::Times::promise_ms`].
    Synced {
        /// The size of the file.
        bytes: u64,
    },
    /// The node has no whole copy.
    Lacking {
        /// The size of the beginning that it has.
        part_bytes: u64,
    },
    /// The node is fetching it.
    Fetching {
        /// How far it has come.
        part_bytes: u64,
    },
    /// The node has no room for it.
    NoRoom,
    /// The node could not read or write it.
    Failed,
    /// The node has not answered.
    Silent,
}

/// A batch, job or schedule that keeps files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileOwner {
    /// Such as `batch shot7`.
    pub what: String,
    /// The submitter or user. May be empty.
    pub who: String,
    /// Number of its files. A file that several have counts for the one that keeps it longest.
    pub files: u64,
    /// Their size, without further copies.
    pub bytes: u64,
    /// When the last of them is no longer kept, in milliseconds since 1970. `None` for open jobs and schedules.
    pub until_ms: Option<u64>,
}

/// A question of one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Answered by [`Reply::Copy`].
    Have(FileSum),
    /// Begins to fetch a file unless that is done or under way. Answered by [`Reply::Copy`] at the end, or after a short time.
    Fetch {
        /// The file.
        sum: FileSum,
        /// Its size.
        bytes: u64,
        /// Nodes that have it, or at which it arrives.
        from: Vec<FileNode>,
        /// How much room it may take.
        purpose: Purpose,
    },
    /// Reads a piece of a file, also while it arrives. Answered by [`Reply::Piece`].
    Read {
        /// The file.
        sum: FileSum,
        /// Where the piece begins.
        offset: u64,
    },
    /// What was read has another sum: the node checks its copy, and deletes a damaged one. Answered by [`Reply::Copy`].
    Check(FileSum),
    /// The node makes room for so many bytes if it can. Answered by [`Reply::Room`].
    Room(u64),
    /// A worker asks a replica. Answered by [`Reply::Nodes`].
    Nodes,
    /// A worker asks a replica which of these files are named. Answered by [`Reply::Named`].
    Named(Vec<FileSum>),
    /// A worker asks a replica. Answered by [`Reply::Owners`].
    Owners,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The state of the node's copy.
    Copy(CopyState),
    /// Empty while the file arrives and has not come so far.
    Piece(Bytes),
    /// The room for uploads.
    Room(Room),
    /// The file nodes.
    Nodes(FileNodes),
    /// The files that are named, by a ledger that a majority has confirmed after the question came.
    Named(Vec<FileSum>),
    /// Who keeps most, first.
    Owners(Vec<FileOwner>),
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn nodes(count: u64, voters: u64) -> FileNodes {
        let node = |id| FileNode { id: NodeId(id), name: String::new(), link: String::new(), is_alive: true };
        FileNodes { nodes: (1..=count).map(node).collect(), voters: (1..=voters).map(NodeId).collect() }
    }

    #[test]
    fn files_are_spread_evenly_and_a_further_node_keeps_the_order_of_the_others() {
        let mut firsts = [0; 5];
        for number in 0..1_000_u32 {
            let mut sum = FileSum([0; 32]);
            sum.0[4..8].copy_from_slice(&number.to_be_bytes());
            let order = |count| nodes(count, 3).ranked(sum).iter().map(|node| node.id.0).collect::<Vec<_>>();
            firsts[order(5)[0] as usize - 1] += 1;
            assert!(order(5).into_iter().filter(|id| *id != 5).eq(order(4)));
            assert_eq!(nodes(5, 1).ranked(sum)[0].id, NodeId(1), "the only voter");
        }
        assert!(firsts.iter().all(|count| (150..250).contains(count)), "{firsts:?}");
    }
}
