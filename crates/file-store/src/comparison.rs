//! Compares the files of this node with the ledger and with the other nodes: replaces lost copies, and deletes what is not needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use file_policy::{Evidence, FileNodes, Holders, Purpose};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use protocol::{FileSum, NodeId};
use tokio::time::sleep;

use crate::limits::{NAMED_FILES, PLACEMENTS};
use crate::store::FileStore;

/// How often in a minute a node with files looks whether a comparison is due.
const LOOKS_A_MINUTE: u64 = 12;

#[derive(Debug, Default)]
pub(crate) struct ComparisonState {
    /// Files that a cleaning could not delete yet: their size, and their last use then. A later use saves a file.
    due: Mutex<BTreeMap<FileSum, (u64, u64)>>,
    short_files: AtomicU64,
    /// Held while room is made.
    eviction: tokio::sync::Mutex<()>,
    /// Held while a cleaning finds out which files are due.
    cleaning: tokio::sync::Mutex<()>,
}

impl ComparisonState {
    /// The size of the files that are due, and the number of those with too few copies.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.due.lock().values().map(|(bytes, _)| bytes).sum(), self.short_files.load(Ordering::Relaxed))
    }
}

/// Decides when the next comparison is due.
#[derive(Debug, Default)]
struct Schedule {
    next_ms: u64,
    /// The live file nodes and the number of copies at the last look.
    seen: (BTreeSet<NodeId>, usize),
    /// File nodes that have fallen silent or left, and since when. They may be restarting, so their files are not copied at once.
    lost: BTreeMap<NodeId, u64>,
}

impl Schedule {
    fn is_due(&mut self, nodes: &FileNodes, me: NodeId, now_ms: u64, patience_ms: u64) -> bool {
        let alive: BTreeSet<NodeId> =
            nodes.nodes.iter().filter(|node| node.is_alive).map(|node| node.id).collect();
        if self.seen != (alive.clone(), nodes.copies()) {
            let is_first = self.seen.1 == 0;
            let before = nodes
                .nodes
                .iter()
                .map(|node| node.id)
                .filter(|_| is_first)
                .chain(self.seen.0.iter().copied());
            self.lost.extend(before.map(|node| (node, now_ms)));
            self.lost.retain(|node, _| !alive.contains(node));
            (self.seen, self.next_ms) = ((alive, nodes.copies()), self.next_ms.min(now_ms));
        }
        self.lost.retain(|_, since_ms| now_ms < *since_ms + patience_ms);
        // Nobody finds the copies of a former file node until it passes them on.
        let may_wait =
            nodes.nodes.iter().any(|node| node.id == me) && now_ms < self.next_ms + 2 * patience_ms;
        now_ms >= self.next_ms && (self.lost.is_empty() || !may_wait)
    }
}

impl FileStore {
    pub(crate) async fn compare_repeatedly(self) {
        let folder = &self.0.folder;
        let (times, mut schedule) = (folder.settings.times, Schedule::default());
        loop {
            if folder.holdings.lock().totals().0 == 0 && folder.parts.lock().is_empty() {
                self.0.comparison.short_files.store(0, Ordering::Relaxed);
                folder.has_content.notified().await;
            }
            sleep(Duration::from_millis((times.minute_ms / LOOKS_A_MINUTE).max(100))).await;
            self.delete_due().await;
            let Some(nodes) = self.0.cluster.nodes().await else { continue };
            if schedule.is_due(&nodes, self.0.me.id, folder.now_ms(), times.promise_ms()) {
                self.with_folder(move |folder| folder.delete_parts(times.unused_ms())).await;
                let pause_ms = match self.compare().await {
                    Some(0) => times.comparison_ms(),
                    Some(_) => times.promise_ms(),
                    None => times.minute_ms / LOOKS_A_MINUTE,
                };
                schedule.next_ms = folder.now_ms() + pause_ms;
            }
        }
    }

    /// Returns the number of files with too few copies. `None` if it is not known which files are named.
    async fn compare(&self) -> Option<u64> {
        let sums: Vec<FileSum> = self.0.folder.holdings.lock().files().map(|(sum, ..)| sum).collect();
        let mut short_files = 0;
        for sums in sums.chunks(NAMED_FILES) {
            let named = self.delete_unnamed(sums, false).await?;
            let mut placed =
                stream::iter(named).map(|sum| self.complete_copies(sum, false)).buffer_unordered(PLACEMENTS);
            while let Some(has_copies) = placed.next().await {
                short_files += u64::from(!has_copies);
            }
        }
        if self.0.comparison.short_files.swap(short_files, Ordering::Relaxed) == 0 && short_files > 0 {
            tracing::warn!(name: "files", "{short_files} files have too few copies: other nodes are silent, or have no room");
        }
        Some(short_files)
    }

    /// Deletes those of these files that are not named, as far as the rules allow. Returns the named ones.
    async fn delete_unnamed(&self, sums: &[FileSum], needs_room: bool) -> Option<BTreeSet<FileSum>> {
        let evidence = Evidence::Unnamed { since_ms: self.0.folder.now_ms() };
        let named: BTreeSet<FileSum> = self.0.cluster.named(sums.to_vec()).await?.into_iter().collect();
        let unnamed: Vec<FileSum> = sums.iter().copied().filter(|sum| !named.contains(sum)).collect();
        self.with_folder(move |folder| {
            unnamed.into_iter().filter(|sum| folder.delete(*sum, evidence, needs_room)).count()
        })
        .await;
        Some(named)
    }

    /// Places a file, and deletes the own copy if it is one too many and the rules allow it. Returns false if copies are lacking.
    async fn complete_copies(&self, sum: FileSum, needs_room: bool) -> bool {
        // Placing a file counts as a use on the other nodes, which would undo their cleaning.
        if self.is_deleted_or_due(sum).await {
            return true;
        }
        let evidence = Evidence::Surplus { since_ms: self.0.folder.now_ms() };
        let Ok(placed) = self.place_from(sum, None, Purpose::Accepted, Holders::Ranked, &|_| ()).await else {
            return false;
        };
        if !placed.is_holder {
            self.with_folder(move |folder| folder.delete(sum, evidence, needs_room)).await;
        }
        true
    }

    async fn is_deleted_or_due(&self, sum: FileSum) -> bool {
        let _cleaning = self.0.comparison.cleaning.lock().await;
        let is_due = self.0.comparison.due.lock().contains_key(&sum);
        is_due || self.0.folder.holdings.lock().size(sum).is_none()
    }

    /// Deletes old parts, due files, and copies that this node has only as a cache, least recently used first, until so many bytes are gone.
    pub(crate) async fn make_room(&self, bytes: u64) {
        // The copy of a file that goes may need room on a node that is making room itself, and asks this one.
        let Ok(_only_one) = self.0.comparison.eviction.try_lock() else { return };
        let folder = &self.0.folder;
        let goal_bytes = folder.used_bytes().saturating_sub(bytes);
        self.with_folder(|folder| folder.delete_parts(folder.settings.times.promise_ms())).await;
        self.delete_due().await;
        let Some(nodes) = self.0.cluster.nodes().await else { return };
        let mut cached: Vec<(u64, FileSum)> = {
            let (holdings, now_ms) = (folder.holdings.lock(), folder.now_ms());
            let is_free =
                |sum| holdings.may_delete(sum, Evidence::Surplus { since_ms: now_ms }, true, now_ms);
            holdings.files().filter(|(sum, ..)| is_free(*sum)).map(|(sum, _, used)| (used, sum)).collect()
        };
        cached.retain(|(_, sum)| {
            nodes.ranked(*sum).iter().take(nodes.copies()).all(|node| node.id != self.0.me.id)
        });
        cached.sort_unstable();
        for (_, sum) in cached {
            if folder.used_bytes() <= goal_bytes {
                break;
            }
            self.complete_copies(sum, true).await;
        }
    }

    /// Deletes all files that are not named, without their day. Those that are promised follow when the promise ends.
    ///
    /// # Errors
    /// It is not known which files are named.
    pub async fn clean(&self) -> Result<(), &'static str> {
        let _cleaning = self.0.comparison.cleaning.lock().await;
        self.with_folder(|folder| folder.delete_parts(folder.settings.times.promise_ms())).await;
        let all =
            self.0.folder.holdings.lock().files().map(|(sum, bytes, used)| (sum, (bytes, used))).collect();
        self.delete_early(all).await.ok_or("no majority confirms which files are needed")
    }

    async fn delete_due(&self) {
        let due = {
            let (mut due, holdings) = (self.0.comparison.due.lock(), self.0.folder.holdings.lock());
            if due.is_empty() {
                return;
            }
            let unused = holdings.files().filter(|(sum, bytes, used)| due.get(sum) == Some(&(*bytes, *used)));
            *due = unused.map(|(sum, bytes, used)| (sum, (bytes, used))).collect();
            let now_ms = self.0.folder.now_ms();
            let is_free =
                |sum: FileSum| holdings.may_delete(sum, Evidence::Unnamed { since_ms: now_ms }, true, now_ms);
            due.iter().filter(|(sum, _)| is_free(**sum)).map(|(sum, file)| (*sum, *file)).collect()
        };
        // Without a majority they stay due.
        let _ = self.delete_early(due).await;
    }

    async fn delete_early(&self, files: Vec<(FileSum, (u64, u64))>) -> Option<()> {
        for files in files.chunks(NAMED_FILES) {
            let named =
                self.delete_unnamed(&files.iter().map(|(sum, _)| *sum).collect::<Vec<_>>(), true).await?;
            let (mut due, holdings) = (self.0.comparison.due.lock(), self.0.folder.holdings.lock());
            for (sum, file) in files {
                match named.contains(sum) || holdings.size(*sum).is_none() {
                    true => due.remove(sum),
                    false => due.insert(*sum, *file),
                };
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod cleaning_tests;

#[cfg(test)]
mod tests {
    use file_policy::FileNode;

    use super::*;

    /// Nodes 1 to 3, of which these are alive.
    fn nodes(alive: &[u64]) -> FileNodes {
        let node = |id| FileNode {
            id: NodeId(id),
            name: String::new(),
            link: String::new(),
            is_alive: alive.contains(&id),
        };
        FileNodes { nodes: (1..=3).map(node).collect(), voters: (1..=3).map(NodeId).collect() }
    }

    #[test]
    fn a_node_that_restarts_causes_no_copies_and_one_that_stays_away_does() {
        let mut schedule = Schedule::default();
        let mut is_due = |alive: &[u64], now_ms| {
            let is_due = schedule.is_due(&nodes(alive), NodeId(1), now_ms, 10);
            schedule.next_ms = if is_due { now_ms + 60 } else { schedule.next_ms };
            is_due
        };
        assert!(!is_due(&[1, 2], 0), "the third one is still starting");
        assert!(is_due(&[1, 2, 3], 5) && !is_due(&[1, 2, 3], 6));
        assert!(!is_due(&[1, 3], 20) && !is_due(&[1, 3], 29));
        assert!(is_due(&[1, 3], 30) && !is_due(&[1, 3], 89) && is_due(&[1, 3], 90));
        assert!(Schedule::default().is_due(&nodes(&[1, 2]), NodeId(4), 0, 10), "a worker does not wait");
    }
}
