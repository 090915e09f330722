//! Copies a file from other nodes into this store, once however many want it.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Instant;

use file_policy::{CopyState, FileNode, Purpose, Question};
use protocol::{FileLack, FileSum};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::content::CancelFlag;
use crate::limits::{FIND_PATIENCE, POLL, RETRY_PAUSE};
use crate::pacing;
use crate::part::Part;
use crate::pieces::Pieces;
use crate::store::FileStore;

impl FileStore {
    /// Begins a fetch unless one is under way. Returns at its end, or after [`POLL`].
    pub(crate) async fn fetch(
        &self,
        sum: FileSum,
        bytes: u64,
        from: Vec<FileNode>,
        purpose: Purpose,
    ) -> CopyState {
        let begin = || {
            let ((report, result), store) = (watch::channel(None), self.clone());
            self.spawn(async move {
                let state = store.fetch_whole(sum, bytes, from, purpose).await;
                store.0.fetches.lock().remove(&sum);
                report.send_replace(Some(state));
            });
            result
        };
        let mut result = self.0.fetches.lock().entry(sum).or_insert_with(begin).clone();
        match timeout(POLL, result.wait_for(Option::is_some)).await {
            Ok(state) => state.ok().and_then(|state| *state).unwrap_or(CopyState::Failed),
            Err(_) => CopyState::Fetching { part_bytes: self.part_bytes(sum) },
        }
    }

    async fn fetch_whole(
        &self,
        sum: FileSum,
        bytes: u64,
        mut from: Vec<FileNode>,
        purpose: Purpose,
    ) -> CopyState {
        let is_offered = self.0.offered.lock().iter().any(|(offered, _)| *offered == sum);
        from.retain(|node| node.id != self.0.me.id || is_offered);
        // An upload has only one source.
        let mut may_choose = purpose != Purpose::Upload;
        loop {
            // A client may be sending it here.
            if let Some(mut written) = self.arrival(sum) {
                while written.changed().await.is_ok() {}
            }
            if let synced @ CopyState::Synced { .. } = self.have(sum).await {
                return synced;
            }
            if std::mem::take(&mut may_choose)
                && let Some(known) = from.first()
            {
                let _permit = self.0.whole_fetches.acquire().await;
                if let Some(fastest) = self.fastest_holder(sum, bytes, known).await {
                    from.retain(|node| node.id != fastest.id);
                    from.insert(0, fastest);
                }
            }
            let Some(source) = from.first().cloned() else { return CopyState::Failed };
            let kept_bytes = self.part_bytes(sum);
            match self.copy_from(&source, sum, bytes, purpose).await.map_err(|error| (error.kind(), error)) {
                Ok(()) => {}
                Err((ErrorKind::StorageFull | ErrorKind::QuotaExceeded, _)) => return CopyState::NoRoom,
                Err((ErrorKind::WouldBlock, _)) => sleep(POLL / 10).await,
                // The beginning from an earlier transfer may have been the wrong part.
                Err((ErrorKind::InvalidData, _)) if kept_bytes > 0 => {}
                Err((ErrorKind::InvalidData, _)) => {
                    drop(self.ask(&from.remove(0), Question::Check(sum)).await)
                }
                Err((ErrorKind::NotConnected, _)) => drop(from.remove(0)),
                Err((_, error)) => {
                    tracing::warn!(name: "files", "writing {sum:?} to {}: {error}", self.0.folder.settings.folder.display());
                    return CopyState::Failed;
                }
            }
        }
    }

    async fn copy_from(
        &self,
        source: &FileNode,
        sum: FileSum,
        bytes: u64,
        purpose: Purpose,
    ) -> io::Result<()> {
        let transfers =
            if purpose == Purpose::Upload { &self.0.following_fetches } else { &self.0.whole_fetches };
        let _permit = transfers.acquire().await;
        self.room_for(bytes.saturating_sub(self.part_bytes(sum)), purpose).await;
        let part = Part::open(&self.0.folder, Some(sum), bytes, Some(bytes), purpose).await?;
        self.read_into(part, source, sum, bytes).await?.finish().await.map(drop)
    }

    /// Fills a part up to `end`. The next piece is read while one is written. Fails with `NotConnected` if the source has no more.
    pub(crate) async fn read_into(
        &self,
        mut part: Part,
        source: &FileNode,
        sum: FileSum,
        end: u64,
    ) -> io::Result<Part> {
        let mut pieces = Pieces::new(self, source, sum, part.bytes()..end);
        let mut piece = pieces.next().await?;
        while !piece.is_empty() {
            let count = piece.len() as u64;
            let (written, next) = tokio::join!(part.append(piece), pieces.next());
            self.0.fetched_bytes.fetch_add(count, Ordering::Relaxed);
            (part, piece) = (written?, next?);
        }
        Ok(part)
    }

    /// Opens a file for a job, after fetching it if this node lacks it. `on_progress` gets the bytes so far.
    ///
    /// # Errors
    /// Why this node cannot get it now.
    pub async fn obtain(&self, sum: FileSum, on_progress: impl Fn(u64)) -> Result<File, FileLack> {
        let mut give_up_at = Instant::now() + FIND_PATIENCE;
        loop {
            if let Some(file) = self
                .with_folder(move |folder| File::open(folder.path(sum)).ok().zip(folder.promise(sum)))
                .await
            {
                return Ok(file.0);
            }
            let mut state = CopyState::Silent;
            if let Ok(found) = self.find(sum).await {
                let fetch = || self.fetch(sum, found.bytes, vec![found.source.clone()], Purpose::Accepted);
                state = fetch().await;
                while let CopyState::Fetching { part_bytes } = state {
                    on_progress(part_bytes);
                    if part_bytes > 0 && part_bytes < found.bytes {
                        give_up_at = Instant::now() + FIND_PATIENCE;
                    }
                    state = fetch().await;
                }
            }
            match state {
                CopyState::NoRoom => return Err(FileLack::NoRoom),
                _ if Instant::now() >= give_up_at => return Err(FileLack::Missing),
                CopyState::Synced { .. } => {}
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Promises to keep these files at [`FileStore::path_of`] for [`FileStore::promise_time`]. Returns those
    /// that this node does not have, or cannot link there.
    pub async fn keep_here(&self, mut sums: Vec<FileSum>) -> Vec<FileSum> {
        self.with_folder(move |folder| {
            sums.retain(|sum| folder.promise(*sum).is_none() || !folder.link(*sum));
            sums
        })
        .await
    }

    /// How long a file stays after [`FileStore::keep_here`] or [`FileStore::obtain`], even if its room is needed.
    #[must_use]
    pub fn promise_time(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0.folder.settings.times.promise_ms())
    }

    /// Where programs read a file after [`FileStore::keep_here`]. Nothing may write to it.
    #[must_use]
    pub fn path_of(&self, sum: FileSum) -> PathBuf {
        let path = self.0.folder.link_path(sum);
        std::path::absolute(&path).unwrap_or(path)
    }

    /// Why [`FileStore::obtain`] would fail now. `None` if it would not.
    pub async fn lack(&self, sum: FileSum) -> Option<FileLack> {
        match self.find(sum).await {
            Err(_) => Some(FileLack::Missing),
            Ok(found) if found.source.id == self.0.me.id => None,
            Ok(found) => {
                let bytes = found.bytes.saturating_sub(self.part_bytes(sum));
                (self.room_for(bytes, Purpose::Accepted).await.left_bytes < bytes).then_some(FileLack::NoRoom)
            }
        }
    }

    /// Makes a private copy of a file from [`FileStore::obtain`], which a program may change. One that begins with `#!` is executable.
    ///
    /// # Errors
    /// It cannot be written.
    pub async fn private_copy(file: File, to: PathBuf, is_executable: bool) -> io::Result<()> {
        CancelFlag::run(move |cancel| {
            let mut first = [0; 2];
            let is_script =
                std::os::unix::fs::FileExt::read_exact_at(&file, &mut first, 0).is_ok() && first == *b"#!";
            to.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            let mode = if is_executable || is_script { 0o700 } else { 0o600 };
            pacing::copy(
                &file,
                &OpenOptions::new().write(true).create_new(true).mode(mode).open(&to)?,
                cancel,
            )
        })
        .await
    }
}
