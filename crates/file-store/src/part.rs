//! A file while it arrives. What has arrived stays when the transfer is cut, so that the next one goes on from there.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use bytes::Bytes;
use file_policy::Purpose;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use protocol::FileSum;
use tokio::sync::watch;

use crate::content::{CancelFlag, Hasher};
use crate::folder::{FileFolder, PartState};
use crate::limits::RESERVE_BYTES;
use crate::pacing::PacedWriter;

/// The only writer of a part.
pub(crate) struct Part {
    folder: Arc<FileFolder>,
    /// The expected sum, or a random one.
    name: FileSum,
    is_resumable: bool,
    purpose: Purpose,
    writer: PacedWriter,
    hasher: Hasher,
    reserved_bytes: u64,
    written: watch::Sender<u64>,
}

impl Part {
    /// Opens the part of a file, of which at most `keep_bytes` stay, and reserves room for the whole size. Fails with `WouldBlock` if
    /// the part is being written, and with `StorageFull` without room.
    pub(crate) async fn open(
        folder: &Arc<FileFolder>,
        sum: Option<FileSum>,
        keep_bytes: u64,
        bytes: Option<u64>,
        purpose: Purpose,
    ) -> io::Result<Self> {
        let folder = Arc::clone(folder);
        CancelFlag::run(move |cancel| {
            let mut part = Self::claim(folder, sum, keep_bytes, purpose)?;
            part.reserve(bytes.unwrap_or(0))?;
            part.hasher.read(part.writer.file(), part.bytes(), |_| cancel.check())?;
            Ok(part)
        })
        .await
    }

    fn claim(
        folder: Arc<FileFolder>,
        sum: Option<FileSum>,
        keep_bytes: u64,
        purpose: Purpose,
    ) -> io::Result<Self> {
        let mut random = Hasher::default();
        random.update(&system::random_u128()?.to_be_bytes());
        let name = sum.unwrap_or_else(|| random.sum());
        folder.create()?;
        let change = folder.change.lock();
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(folder.part_path(name))?;
        // The lock also keeps out a write of an earlier run that has not returned yet.
        file.try_lock()?;
        let bytes = file.metadata()?.len().min(keep_bytes);
        file.set_len(bytes)?;
        let (written, receiver) = watch::channel(bytes);
        folder
            .parts
            .lock()
            .insert(name, PartState { reserved_bytes: bytes, written: receiver, used_ms: folder.now_ms() });
        drop(change);
        let (writer, hasher) = (PacedWriter::new(file, bytes), Hasher::default());
        Ok(Self {
            folder,
            name,
            is_resumable: sum.is_some(),
            purpose,
            writer,
            hasher,
            reserved_bytes: bytes,
            written,
        })
    }

    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        let Some(more) = bytes.checked_sub(self.reserved_bytes).filter(|more| *more > 0) else {
            return Ok(());
        };
        let _change = self.folder.change.lock();
        if self.folder.room(self.purpose, 0).left_bytes < more {
            return Err(ErrorKind::StorageFull.into());
        }
        // The length stays that of the content. Where this is not supported, a write may find the disk full.
        let flags = FallocateFlags::FALLOC_FL_KEEP_SIZE;
        if let Err(Errno::ENOSPC | Errno::EDQUOT) =
            fallocate(self.writer.file(), flags, self.reserved_bytes as _, more as _)
        {
            return Err(ErrorKind::StorageFull.into());
        }
        self.reserved_bytes = bytes;
        self.folder.parts.lock().entry(self.name).and_modify(|part| part.reserved_bytes = bytes);
        Ok(())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.writer.bytes()
    }

    pub(crate) async fn append(mut self, piece: Bytes) -> io::Result<Self> {
        CancelFlag::run(move |_| {
            let end = self.bytes() + piece.len() as u64;
            if end > self.reserved_bytes {
                self.reserve(end + RESERVE_BYTES).or_else(|_| self.reserve(end))?;
            }
            self.writer.write_all(&piece)?;
            self.written.send_replace(end);
            self.hasher.update(&piece);
            Ok(self)
        })
        .await
    }

    /// Makes the part a file of the store, and returns its sum. Content with another sum than the expected one is deleted, and the
    /// error is `InvalidData`.
    pub(crate) async fn finish(mut self) -> io::Result<FileSum> {
        CancelFlag::run(move |_| {
            let sum = self.hasher.sum();
            // After a failed sync the content proves nothing either.
            if std::mem::take(&mut self.is_resumable) && sum != self.name {
                return Err(io::Error::new(ErrorKind::InvalidData, format!("the content has {sum}")));
            }
            self.writer.flush()?;
            let file = self.writer.file();
            file.set_len(self.bytes())?;
            file.sync_data()?;
            self.folder.adopt(&self.folder.part_path(self.name), file, sum, self.bytes())?;
            Ok(sum)
        })
        .await
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let (folder, bytes) = (&self.folder, self.bytes());
        if self.is_resumable && bytes > 0 {
            // Gives the reserved room back. A part that is longer than it was written fails the check of its sum.
            let _ = self.writer.file().set_len(bytes);
            let used_ms = folder.now_ms();
            folder
                .parts
                .lock()
                .entry(self.name)
                .and_modify(|part| (part.reserved_bytes, part.used_ms) = (bytes, used_ms));
            return;
        }
        // After a success it has another name, and the next writer may have this one.
        let _change = folder.change.lock();
        let mut parts = folder.parts.lock();
        if parts.get(&self.name).is_some_and(|part| part.written.same_channel(&self.written.subscribe())) {
            parts.remove(&self.name);
            drop(parts);
            let _ = fs::remove_file(folder.part_path(self.name));
        }
    }
}
