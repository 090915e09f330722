//! Chooses the node from which a file is read. One behind a slow link answers a short question as quickly as any other.

use std::collections::BTreeMap;
use std::time::Duration;

use file_policy::{CopyState, FileNode, Question};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::limits::FILE_PIECE_BYTES;
use protocol::{FileSum, NodeId};
use tokio::time::{Instant, sleep};

use crate::pieces::Pieces;
use crate::store::FileStore;

/// From this size on, it is worth a piece from each holder to find the fastest.
const RACE_BYTES: u64 = 8 << 20;
/// The time of a smaller piece says little about the link.
const MEASURED_BYTES: usize = 128 << 10;
/// How long a measured speed is used.
const SPEED_KEPT: Duration = Duration::from_secs(60);
/// A faster holder is waited for this long at most, and for at most a tenth of the transfer's time.
const MAX_WAIT: Duration = Duration::from_millis(200);
/// Shorter waits are left out.
const MIN_WAIT: Duration = Duration::from_millis(2);

/// The last piece from each node.
pub(crate) type Speeds = BTreeMap<NodeId, MeasuredPiece>;

#[derive(Clone, Copy)]
pub(crate) struct MeasuredPiece {
    bytes: u32,
    took: Duration,
    at: Instant,
}

impl FileStore {
    pub(crate) fn note_speed(&self, node: NodeId, bytes: usize, took: Duration) {
        if bytes >= MEASURED_BYTES {
            let mut speeds = self.0.speeds.lock();
            speeds.retain(|_, piece| piece.at.elapsed() < SPEED_KEPT);
            speeds.insert(node, MeasuredPiece { bytes: bytes as u32, took, at: Instant::now() });
        }
    }

    /// The time for a whole piece from this node, if it was measured recently.
    pub(crate) fn last_piece_time(&self, node: NodeId) -> Option<Duration> {
        let last =
            self.0.speeds.lock().get(&node).copied().filter(|piece| piece.at.elapsed() < SPEED_KEPT)?;
        Some(last.took * FILE_PIECE_BYTES as u32 / last.bytes)
    }

    /// Holds back the answer of a node that has been slow, so that a faster holder of a file of this size comes first.
    pub(crate) async fn wait_for_faster(&self, node: NodeId, bytes: u64) {
        let Some(piece_time) = self.last_piece_time(node) else { return };
        let wait = piece_time * bytes.min(FILE_PIECE_BYTES as u64) as u32 / FILE_PIECE_BYTES as u32 / 10;
        if wait >= MIN_WAIT {
            sleep(wait.min(MAX_WAIT)).await;
        }
    }

    /// The holder that is the first to send a piece, if `bytes` are so many that it matters. `known` has the file or is receiving it.
    pub(crate) async fn fastest_holder(
        &self,
        sum: FileSum,
        bytes: u64,
        known: &FileNode,
    ) -> Option<FileNode> {
        if bytes < RACE_BYTES || known.id == self.0.me.id {
            return None;
        }
        let mut nodes = self.0.cluster.nodes().await?.nodes;
        nodes.retain(|node| node.id != known.id && node.is_alive);
        nodes.push(known.clone());
        let mut race = FuturesUnordered::new();
        for node in nodes {
            race.push(async move {
                if node.id != known.id
                    && !matches!(self.ask_copy(&node, Question::Have(sum)).await, CopyState::Synced { .. })
                {
                    return None;
                }
                Pieces::new(self, &node, sum, 0..FILE_PIECE_BYTES as u64).next().await.ok()?;
                Some(node)
            });
        }
        loop {
            if let Some(winner) = race.next().await? {
                return Some(winner);
            }
        }
    }
}

#[cfg(test)]
mod tests;
