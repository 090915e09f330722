//! The part of a long stream that memory does not hold, in a file without a name: it is gone with the process.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::os::descriptors::Descriptor;

/// Least free space that a stream leaves on the disk: with less, the node would take no more jobs.
const LEAST_FREE_BYTES: u64 = 2 * protocol::limits::DISK_LOW_BYTES;
/// The free space is looked at each time that so much was written.
const CHECK_BYTES: u64 = 16 << 20;

/// Numbers the files, whose names exist for a moment.
static FILES: AtomicU64 = AtomicU64::new(0);

/// The end of a stream, from its first byte in the file on.
#[derive(Debug)]
pub(crate) struct StreamFile {
    folder: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
enum State {
    /// Nothing was written: memory holds the stream.
    #[default]
    Empty,
    Open {
        file: Arc<File>,
        first: u64,
        end: u64,
    },
    /// There was no room for it.
    Lost,
}

/// A [`StreamFile`] in a handover.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HandedFile {
    Empty,
    Open { file: Descriptor, first: u64, end: u64 },
    Lost,
}

impl StreamFile {
    pub(crate) fn hand_over(&self) -> HandedFile {
        match &*self.state.lock() {
            State::Empty => HandedFile::Empty,
            State::Open { file, first, end } => file.try_clone().map_or(HandedFile::Lost, |file| {
                HandedFile::Open { file: Descriptor::new(file), first: *first, end: *end }
            }),
            State::Lost => HandedFile::Lost,
        }
    }

    pub(crate) fn adopt(handed: HandedFile, folder: PathBuf) -> Self {
        let state = match handed {
            HandedFile::Empty => State::Empty,
            HandedFile::Open { file, first, end } => {
                file.take().map_or(State::Lost, |file| State::Open { file: Arc::new(file), first, end })
            }
            HandedFile::Lost => State::Lost,
        };
        Self { folder, state: Mutex::new(state) }
    }

    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, state: Mutex::default() }
    }

    /// Appends bytes that stand at offset `at` of the stream. Blocks. Without room, gives up the whole file.
    pub(crate) fn append(&self, at: u64, bytes: &[u8]) {
        let opened = match &*self.state.lock() {
            State::Lost => return,
            State::Open { file, first, .. } => Ok((Arc::clone(file), *first)),
            State::Empty => create(&self.folder).map(|file| (Arc::new(file), at)),
        };
        let written = opened.and_then(|(file, first)| {
            let position = at - first;
            if position / CHECK_BYTES != (position + bytes.len() as u64) / CHECK_BYTES {
                check_room(&self.folder)?;
            }
            file.write_all_at(bytes, position)?;
            Ok(State::Open { file, first, end: at + bytes.len() as u64 })
        });
        *self.state.lock() = written.unwrap_or_else(|error| {
            tracing::warn!(%error, "the whole output of an attempt cannot be kept");
            State::Lost
        });
    }

    /// Reads at most `max_bytes` from offset `at` on. Blocks. Empty if they are not written yet.
    ///
    /// # Errors
    /// When the file was given up or cannot be read.
    pub(crate) fn read(&self, at: u64, max_bytes: usize) -> io::Result<Bytes> {
        let (file, first, end) = match &*self.state.lock() {
            State::Empty => return Ok(Bytes::new()),
            State::Open { file, first, end } => (Arc::clone(file), *first, *end),
            State::Lost => return Err(io::Error::from(io::ErrorKind::StorageFull)),
        };
        let length = end.saturating_sub(at).min(max_bytes as u64) as usize;
        let mut piece = vec![0; length];
        file.read_exact_at(&mut piece, at - first.min(at))?;
        Ok(Bytes::from(piece))
    }

    /// Returns true if the file has a part of the stream.
    pub(crate) fn is_used(&self) -> bool {
        matches!(*self.state.lock(), State::Open { .. })
    }
}

fn create(folder: &Path) -> io::Result<File> {
    check_room(folder)?;
    let path = folder.join(format!("stream-{}", FILES.fetch_add(1, Ordering::Relaxed)));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

fn check_room(folder: &Path) -> io::Result<()> {
    match system::free_space(folder) {
        Some(space) if space.free_bytes < LEAST_FREE_BYTES => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_read_from_any_offset_and_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let stream = StreamFile::new(folder.path().to_path_buf());
        assert_eq!((stream.read(100, 5).unwrap(), stream.is_used()), (Bytes::new(), false));
        stream.append(100, b"0123456");
        stream.append(107, b"789");
        assert_eq!(stream.read(103, 5).unwrap(), "34567");
        assert_eq!(
            (stream.read(108, 9).unwrap(), stream.read(110, 9).unwrap()),
            (Bytes::from("89"), Bytes::new())
        );
        assert_eq!((fs::read_dir(folder.path()).unwrap().count(), stream.is_used()), (0, true));
    }

    #[test]
    fn without_a_folder_the_stream_is_said_to_be_lost() {
        let stream = StreamFile::new(PathBuf::from("/nonexistent"));
        stream.append(0, b"x");
        stream.append(1, b"y");
        assert!(stream.read(0, 1).is_err());
    }
}
