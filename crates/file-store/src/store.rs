//! The store of one run of a node, and its answers to other nodes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use file_policy::{CopyState, FileNode, FileNodes, FileOwner, Purpose, Question, Reply, Room, Times};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::FileSum;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

use crate::comparison::ComparisonState;
use crate::content::{CancelFlag, sum_of};
use crate::folder::FileFolder;
use crate::limits::{ANSWER_PATIENCE, DISK_PATIENCE, DOWNLOADS, TRANSFERS};

/// What the store needs of its node. Each answer is `None` if it cannot be had now.
pub trait Cluster: Send + Sync {
    /// Asks another node.
    fn ask<'a>(
        &'a self,
        node: &'a FileNode,
        question: Question,
        patience: Duration,
    ) -> BoxFuture<'a, Option<Reply>>;
    /// The file nodes.
    fn nodes(&self) -> BoxFuture<'_, Option<FileNodes>>;
    /// Those of these files that a job or schedule names, by a ledger that a majority confirms after this call.
    fn named(&self, sums: Vec<FileSum>) -> BoxFuture<'_, Option<Vec<FileSum>>>;
    /// Who keeps most files, first.
    fn owners(&self) -> BoxFuture<'_, Option<Vec<FileOwner>>>;
}

/// Where files lie, and how much they may take.
#[derive(Clone, Debug, Default)]
pub struct StoreSettings {
    /// The folder. No other node may use it.
    pub folder: PathBuf,
    /// Most bytes in it. `None`: what its disk has.
    pub limit_bytes: Option<u64>,
    /// The times of the rules for deleting.
    pub times: Times,
}

/// Numbers about the store of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// Whole files.
    pub files: u64,
    /// What they take, with those that arrive.
    pub used_bytes: u64,
    /// Room for uploads.
    pub left_bytes: u64,
    /// Size of the files that a cleaning deletes as soon as their promises have ended.
    pub due_bytes: u64,
    /// Named files that had too few copies at the last comparison.
    pub short_files: u64,
    /// Bytes that clients have sent in this run.
    pub uploaded_bytes: u64,
    /// Bytes that were read from other nodes into the store in this run.
    pub fetched_bytes: u64,
}

/// The file store of one run of a node. Cheap to clone.
#[derive(Clone)]
pub struct FileStore(pub(crate) Arc<StoreState>);

pub(crate) struct StoreState {
    pub(crate) me: FileNode,
    pub(crate) folder: Arc<FileFolder>,
    pub(crate) cluster: Arc<dyn Cluster>,
    runtime: Handle,
    closed: watch::Sender<bool>,
    is_enabled: AtomicBool,
    /// Fetches under way, each with its result.
    pub(crate) fetches: Mutex<BTreeMap<FileSum, watch::Receiver<Option<CopyState>>>>,
    /// Results that can be read here although they are not in the store.
    pub(crate) offered: Mutex<Vec<(FileSum, Arc<File>)>>,
    pub(crate) speeds: Mutex<crate::source::Speeds>,
    pub(crate) comparison: ComparisonState,
    pub(crate) uploads: Semaphore,
    pub(crate) whole_fetches: Semaphore,
    /// These are as slow as their uploads, and must not hold up the inputs of jobs.
    pub(crate) following_fetches: Semaphore,
    pub(crate) downloads: Arc<Semaphore>,
    pub(crate) uploaded_bytes: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
}

impl std::fmt::Debug for FileStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileStore").finish_non_exhaustive()
    }
}

impl FileStore {
    /// Reads the folder, and begins to compare it with those of the other nodes from time to time.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn open(
        runtime: &Handle,
        settings: StoreSettings,
        me: FileNode,
        cluster: Arc<dyn Cluster>,
    ) -> io::Result<Self> {
        let store = Self(Arc::new(StoreState {
            me,
            folder: Arc::new(FileFolder::open(settings)?),
            cluster,
            runtime: runtime.clone(),
            closed: watch::Sender::new(false),
            is_enabled: AtomicBool::new(false),
            fetches: Mutex::default(),
            offered: Mutex::default(),
            speeds: Mutex::default(),
            comparison: ComparisonState::default(),
            uploads: Semaphore::new(TRANSFERS),
            whole_fetches: Semaphore::new(TRANSFERS),
            following_fetches: Semaphore::new(TRANSFERS),
            downloads: Arc::new(Semaphore::new(DOWNLOADS)),
            uploaded_bytes: AtomicU64::new(0),
            fetched_bytes: AtomicU64::new(0),
        }));
        store.spawn(store.clone().compare_repeatedly());
        Ok(store)
    }

    /// Ends all transfers.
    pub fn close(&self) {
        self.0.closed.send_replace(true);
    }

    /// Says which level the cluster has.
    pub fn set_level(&self, level: u16) {
        self.0.is_enabled.fetch_or(level >= protocol::stored_file::LEVEL, Ordering::Relaxed);
    }

    /// Whether all nodes know stored files.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.0.is_enabled.load(Ordering::Relaxed)
    }

    /// Runs `work` until it is done or the store is closed.
    pub(crate) async fn while_open<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut closed = self.0.closed.subscribe();
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => None,
            done = work => Some(done),
        }
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let store = self.clone();
        self.0.runtime.spawn(async move { store.while_open(work).await });
    }

    /// Runs blocking work on the folder. The default if the runtime ends.
    pub(crate) async fn with_folder<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&FileFolder) -> T + Send + 'static,
    ) -> T {
        let folder = Arc::clone(&self.0.folder);
        tokio::task::spawn_blocking(move || work(&folder)).await.unwrap_or_default()
    }

    /// The numbers of this node.
    pub async fn usage(&self) -> StoreUsage {
        let folder = &self.0.folder;
        let left_bytes = self.with_folder(|folder| folder.room(Purpose::Upload, 0).left_bytes).await;
        let files = folder.holdings.lock().totals().0 as u64;
        let (due_bytes, short_files) = self.0.comparison.counts();
        StoreUsage {
            files,
            used_bytes: folder.used_bytes(),
            left_bytes,
            due_bytes,
            short_files,
            uploaded_bytes: self.0.uploaded_bytes.load(Ordering::Relaxed),
            fetched_bytes: self.0.fetched_bytes.load(Ordering::Relaxed),
        }
    }

    /// The large files that arrive now, then those that were used last. Never waits: `None` while the folder is busy.
    #[must_use]
    pub fn large_files(&self) -> Option<Vec<FileSum>> {
        let mut sums = Vec::new();
        // A job that is submitted right after its upload must find the nodes that have taken part in it.
        for (sum, part) in self.0.folder.parts.try_lock()?.iter() {
            if part.is_arriving() && part.reserved_bytes >= protocol::placement_hints::LARGE_FILE_BYTES {
                sums.push(*sum);
            }
        }
        sums.extend(self.0.folder.holdings.try_lock()?.recent_large());
        Some(sums)
    }

    /// Who keeps most files, first.
    pub async fn owners(&self) -> Option<Vec<FileOwner>> {
        self.0.cluster.owners().await
    }

    /// Answers a question of a node. `None` if that is not possible now.
    pub fn answer(&self, question: Question) -> BoxFuture<'_, Option<Reply>> {
        Box::pin(async move {
            Some(match question {
                Question::Have(sum) => Reply::Copy(self.have(sum).await),
                Question::Fetch { sum, bytes, from, purpose } => {
                    Reply::Copy(self.fetch(sum, bytes, from, purpose).await)
                }
                Question::Read { sum, offset } => self.read_piece(sum, offset).await,
                Question::Check(sum) => Reply::Copy(self.check(sum).await),
                Question::Room(bytes) => Reply::Room(self.room_for(bytes, Purpose::Upload).await),
                Question::Nodes => Reply::Nodes(self.0.cluster.nodes().await?),
                Question::Named(sums) => Reply::Named(self.0.cluster.named(sums).await?),
                Question::Owners => Reply::Owners(self.0.cluster.owners().await?),
            })
        })
    }

    /// Asks a node, which may be this one.
    pub(crate) async fn ask(&self, node: &FileNode, question: Question) -> Option<Reply> {
        let patience = if matches!(question, Question::Have(_)) { ANSWER_PATIENCE } else { DISK_PATIENCE };
        if node.id == self.0.me.id {
            return tokio::time::timeout(patience, self.answer(question)).await.ok()?;
        }
        self.0.cluster.ask(node, question, patience).await
    }

    /// Asks a node about its copy.
    pub(crate) async fn ask_copy(&self, node: &FileNode, question: Question) -> CopyState {
        match self.ask(node, question).await {
            Some(Reply::Copy(state)) => state,
            _ => CopyState::Silent,
        }
    }

    pub(crate) async fn have(&self, sum: FileSum) -> CopyState {
        match self.with_folder(move |folder| folder.promise(sum)).await {
            Some(bytes) => CopyState::Synced { bytes },
            None => CopyState::Lacking { part_bytes: self.part_bytes(sum) },
        }
    }

    pub(crate) fn part_bytes(&self, sum: FileSum) -> u64 {
        self.0.folder.parts.lock().get(&sum).map_or(0, |part| *part.written.borrow())
    }

    /// The size of a part, while it is written.
    pub(crate) fn arrival(&self, sum: FileSum) -> Option<watch::Receiver<u64>> {
        self.0
            .folder
            .parts
            .lock()
            .get(&sum)
            .filter(|part| part.is_arriving())
            .map(|part| part.written.clone())
    }

    /// Reads the own copy again, and deletes it if it has another sum. That goes on if the asker does not wait.
    async fn check(&self, sum: FileSum) -> CopyState {
        let folder = Arc::clone(&self.0.folder);
        let check = move |_: &CancelFlag| {
            if sum_of(&File::open(folder.path(sum))?, |_| Ok(()))?.0 != sum {
                folder.remove_damaged(sum, "is damaged, and was deleted");
            }
            Ok(())
        };
        // The answer says whether there is a copy.
        let _ = CancelFlag::run(check).await;
        self.have(sum).await
    }

    /// The room, after copies that are not needed have made place for so many bytes.
    pub(crate) async fn room_for(&self, bytes: u64, purpose: Purpose) -> Room {
        let room = self.with_folder(move |folder| folder.room(purpose, 0)).await;
        if room.left_bytes >= bytes || room.most_bytes < bytes {
            return room;
        }
        self.make_room(bytes - room.left_bytes).await;
        self.with_folder(move |folder| folder.room(purpose, 0)).await
    }
}
