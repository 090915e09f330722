//! A cleaning on two nodes with the same file, in paused time. One node must hold the file, and the other has it as a cache.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use file_policy::{FileNode, FileOwner, Question, Reply};
use futures_util::future::BoxFuture;
use tempfile::TempDir;
use tokio::runtime::Handle;

use super::*;
use crate::part::Part;
use crate::{Cluster, StoreSettings};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The size of the file, and all the room of a node.
const BYTES: u64 = 100;

/// A cluster whose only file node is the holder.
#[derive(Default)]
struct OneHolder {
    holder: OnceLock<FileStore>,
    has_expired: AtomicBool,
}

fn node(id: u64) -> FileNode {
    FileNode { id: NodeId(id), name: format!("n{id}"), link: String::new(), is_alive: true }
}

impl Cluster for OneHolder {
    fn ask<'a>(&'a self, _: &'a FileNode, question: Question, _: Duration) -> BoxFuture<'a, Option<Reply>> {
        self.holder.get().unwrap().answer(question)
    }

    fn nodes(&self) -> BoxFuture<'_, Option<FileNodes>> {
        Box::pin(async { Some(FileNodes { nodes: vec![node(1)], voters: vec![NodeId(1)] }) })
    }

    fn named(&self, mut sums: Vec<FileSum>) -> BoxFuture<'_, Option<Vec<FileSum>>> {
        Box::pin(async move {
            sleep(SECOND / 100).await;
            if self.has_expired.load(Ordering::Relaxed) {
                sums.clear();
            }
            Some(sums)
        })
    }

    fn owners(&self) -> BoxFuture<'_, Option<Vec<FileOwner>>> {
        Box::pin(async { None })
    }
}

struct Nodes {
    holder: FileStore,
    cache: FileStore,
    sum: FileSum,
    _folder: TempDir,
}

impl Nodes {
    /// No job names the file any more. The cache promises it for nine more minutes, and the holder for ten.
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Arc::new(OneHolder::default());
        let open = |id: u64| {
            let folder = folder.path().join(id.to_string());
            let settings = StoreSettings { folder, limit_bytes: Some(BYTES), ..StoreSettings::default() };
            FileStore::open(&Handle::current(), settings, node(id), Arc::clone(&cluster) as _).unwrap()
        };
        let holder = open(1);
        let cache = open(2);
        cluster.holder.set(holder.clone()).unwrap();
        let part = Part::open(&holder.0.folder, None, 0, Some(BYTES), Purpose::Accepted).await.unwrap();
        let part = part.append(vec![7; BYTES as usize].into()).await.unwrap();
        let sum = part.finish().await.unwrap();
        cache.obtain(sum, |_| ()).await.unwrap();
        // The promises end between two of the looks that a node takes every five seconds.
        sleep(2 * SECOND).await;
        cache.have(sum).await;
        sleep(MINUTE).await;
        holder.have(sum).await;
        cluster.has_expired.store(true, Ordering::Relaxed);
        Self { holder, cache, sum, _folder: folder }
    }

    async fn clean(&self) {
        self.holder.clean().await.unwrap();
        self.cache.clean().await.unwrap();
    }

    async fn evict(&self) {
        assert_eq!(self.cache.room_for(BYTES, Purpose::Accepted).await.left_bytes, BYTES);
    }

    async fn holder_keeps_the_file(&self) -> bool {
        sleep(11 * MINUTE).await;
        self.holder.0.folder.path(self.sum).exists()
    }
}

#[tokio::test(start_paused = true)]
async fn making_room_after_a_cleaning_does_not_undo_it() {
    let nodes = Nodes::start().await;
    nodes.clean().await;
    sleep(9 * MINUTE).await;
    nodes.evict().await;
    assert!(!nodes.holder_keeps_the_file().await);
}

#[tokio::test(start_paused = true)]
async fn making_room_during_a_cleaning_does_not_undo_it() {
    let nodes = Nodes::start().await;
    sleep(9 * MINUTE).await;
    nodes.holder.clean().await.unwrap();
    let (cleaned, ()) = tokio::join!(nodes.cache.clean(), nodes.evict());
    cleaned.unwrap();
    assert!(!nodes.holder_keeps_the_file().await);
}

#[tokio::test(start_paused = true)]
async fn a_comparison_that_began_before_a_cleaning_does_not_undo_it() {
    let nodes = Nodes::start().await;
    nodes.clean().await;
    assert!(nodes.cache.complete_copies(nodes.sum, false).await);
    assert!(!nodes.holder_keeps_the_file().await);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_is_submitted_again_after_a_cleaning_stays() {
    let nodes = Nodes::start().await;
    nodes.clean().await;
    nodes.cache.place(nodes.sum, &|_| ()).await.unwrap();
    assert!(nodes.holder_keeps_the_file().await);
}

#[tokio::test(start_paused = true)]
async fn without_a_cleaning_only_the_cached_copy_makes_room() {
    let nodes = Nodes::start().await;
    sleep(11 * MINUTE).await;
    nodes.evict().await;
    assert!(nodes.holder_keeps_the_file().await);
}
