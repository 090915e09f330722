//! Reads from nodes whose links are simulated in paused time.

use std::sync::Arc;

use bytes::Bytes;
use file_policy::{FileNodes, FileOwner, Reply};
use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;

use super::*;
use crate::{Cluster, StoreSettings};

const MS: Duration = Duration::from_millis(1);
const SUM: FileSum = FileSum([1; 32]);

/// Nodes 1, 2 and so on, which all have one file. They answer short questions in this order.
struct Holders {
    content: Bytes,
    piece_times: Vec<Duration>,
    /// Most bytes in an answer.
    answer_bytes: usize,
}

fn node(id: u64) -> FileNode {
    FileNode { id: NodeId(id), name: format!("n{id}"), link: String::new(), is_alive: true }
}

impl Cluster for Holders {
    fn ask<'a>(
        &'a self,
        node: &'a FileNode,
        question: Question,
        _: Duration,
    ) -> BoxFuture<'a, Option<Reply>> {
        Box::pin(async move {
            let Question::Read { offset, .. } = question else {
                sleep(node.id.0 as u32 * MS).await;
                return Some(Reply::Copy(CopyState::Synced { bytes: self.content.len() as u64 }));
            };
            sleep(self.piece_times[node.id.0 as usize - 1]).await;
            let mut piece = self.content.slice(offset as usize..);
            piece.truncate(self.answer_bytes);
            Some(Reply::Piece(piece))
        })
    }

    fn nodes(&self) -> BoxFuture<'_, Option<FileNodes>> {
        let nodes = (1..=self.piece_times.len() as u64).map(node).collect();
        Box::pin(async { Some(FileNodes { nodes, voters: vec![NodeId(1)] }) })
    }

    fn named(&self, _: Vec<FileSum>) -> BoxFuture<'_, Option<Vec<FileSum>>> {
        Box::pin(async { None })
    }

    fn owners(&self) -> BoxFuture<'_, Option<Vec<FileOwner>>> {
        Box::pin(async { None })
    }
}

/// Reads most of a file twice, checks the content, and returns both times.
async fn read_twice(pieces: usize, piece_times: &[Duration], answer_bytes: usize) -> Vec<Duration> {
    let pattern: Vec<u8> = (0..251).collect();
    let content = Bytes::from(pattern.repeat(pieces * FILE_PIECE_BYTES / pattern.len()));
    let holders = Holders { content: content.clone(), piece_times: piece_times.to_vec(), answer_bytes };
    let folder = tempfile::tempdir().unwrap();
    let settings = StoreSettings { folder: folder.path().into(), ..StoreSettings::default() };
    let store =
        FileStore::open(&tokio::runtime::Handle::current(), settings, node(9), Arc::new(holders)).unwrap();
    let mut times = Vec::new();
    for _ in 0..2 {
        let began = Instant::now();
        let found = store.find(SUM).await.unwrap();
        let read: Vec<Bytes> = store.read(found, 7..content.len() as u64 - 7).try_collect().await.unwrap();
        assert!(read.concat() == content[7..content.len() - 7]);
        times.push(began.elapsed());
    }
    times
}

#[tokio::test(start_paused = true)]
async fn a_large_file_comes_from_the_fast_holder_although_the_slow_one_answers_first() {
    let times = read_twice(10, &[400 * MS, 10 * MS], FILE_PIECE_BYTES).await;
    assert!(times[0] < 400 * MS, "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn a_small_file_avoids_the_holder_that_was_slow_before() {
    let times = read_twice(1, &[400 * MS, 10 * MS], FILE_PIECE_BYTES).await;
    assert!(times[0] >= 400 * MS && times[1] < 40 * MS, "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn pieces_share_their_round_trips() {
    let times = read_twice(30, &[40 * MS], FILE_PIECE_BYTES).await;
    assert!(times[0] < 12 * 40 * MS, "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn the_short_pieces_of_a_file_that_still_arrives_leave_no_gap() {
    read_twice(6, &[MS], 300_000).await;
}
