//! Finds a file on any node, and reads it in pieces.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use file_policy::{CopyState, FileNode, Question, Reply};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{Stream, StreamExt as _};
use protocol::FileSum;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::folder::FileFolder;
use crate::limits::{FIND_PATIENCE, POLL, RETRY_PAUSE};
use crate::pieces::{Pieces, piece_end};
use crate::place::{PlaceError, missing};
use crate::store::FileStore;

/// A file that a node has.
#[derive(Clone, Debug)]
pub struct FoundFile {
    pub(crate) sum: FileSum,
    /// Its size.
    pub bytes: u64,
    pub(crate) source: FileNode,
}

impl FileStore {
    /// Finds a whole copy: the own one, or that of the first file node that answers and has not been slow.
    ///
    /// # Errors
    /// [`PlaceError::Missing`], or [`PlaceError::NoCluster`].
    pub async fn find(&self, sum: FileSum) -> Result<FoundFile, PlaceError> {
        if let CopyState::Synced { bytes } = self.have(sum).await {
            return Ok(FoundFile { sum, bytes, source: self.0.me.clone() });
        }
        let nodes = self.0.cluster.nodes().await.ok_or(PlaceError::NoCluster)?;
        let ask = async |node: FileNode| {
            let state = self.ask_copy(&node, Question::Have(sum)).await;
            if let CopyState::Synced { bytes } = state {
                self.wait_for_faster(node.id, bytes).await;
            }
            (state, node)
        };
        let mut asked: FuturesUnordered<_> = nodes.nodes.iter().cloned().map(ask).collect();
        let mut answers = Vec::new();
        while let Some((state, source)) = asked.next().await {
            if let CopyState::Synced { bytes } = state {
                return Ok(FoundFile { sum, bytes, source });
            }
            answers.push((source.id, state));
        }
        Err(missing(&nodes, &answers))
    }

    /// Reads a range of a file. If its node is lost, another one goes on. An error ends the stream.
    pub fn read(
        &self,
        found: FoundFile,
        range: Range<u64>,
    ) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static + use<> {
        let (pieces, receiver) = mpsc::channel(1);
        let (store, left_bytes) = (self.clone(), range.end - range.start);
        self.spawn(async move {
            let _permit = Arc::clone(&store.0.downloads).acquire_owned().await;
            let fastest = store.fastest_holder(found.sum, left_bytes, &found.source).await;
            let mut reader = Pieces::new(&store, &fastest.unwrap_or(found.source), found.sum, range.clone());
            let mut offset = range.start;
            while offset < range.end
                && let Ok(place) = pieces.reserve().await
                && let Some(piece) = store.piece_of_any(&mut reader, found.sum, offset..range.end).await
            {
                offset += piece.len() as u64;
                place.send(piece);
            }
        });
        stream::try_unfold(
            (receiver, left_bytes),
            |(mut receiver, left_bytes): (mpsc::Receiver<Bytes>, u64)| async move {
                if left_bytes == 0 {
                    return Ok(None);
                }
                let piece = receiver
                    .recv()
                    .await
                    .ok_or_else(|| io::Error::other("no node that answers has the file"))?;
                let left_bytes = left_bytes - piece.len() as u64;
                Ok(Some((piece, (receiver, left_bytes))))
            },
        )
    }

    /// The first piece of `rest`. If `reader` fails, it is replaced.
    async fn piece_of_any(&self, reader: &mut Pieces, sum: FileSum, rest: Range<u64>) -> Option<Bytes> {
        if let Ok(piece) = reader.next().await {
            return Some(piece);
        }
        let failed_at = Instant::now();
        loop {
            if let Ok(other) = self.find(sum).await {
                *reader = Pieces::new(self, &other.source, sum, rest.clone());
                if let Ok(piece) = reader.next().await {
                    return Some(piece);
                }
            }
            if failed_at.elapsed() >= FIND_PATIENCE {
                return None;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Answers [`Question::Read`].
    pub(crate) async fn read_piece(&self, sum: FileSum, offset: u64) -> Reply {
        let arrival = self.arrival(sum);
        if let Some(mut written) = arrival.clone() {
            // Whatever ends the wait, what is there is read next.
            let _ = timeout(POLL, written.wait_for(|written| *written > offset)).await;
        }
        let offered = self
            .0
            .offered
            .lock()
            .iter()
            .find(|(offered, _)| *offered == sum)
            .map(|(_, file)| Arc::clone(file));
        let read = move |folder: &FileFolder| match offered {
            Some(file) => {
                let mut piece = vec![0; (piece_end(offset) - offset) as usize];
                let count = file.read_at(&mut piece, offset).ok()?;
                piece.truncate(count);
                Some(piece)
            }
            None => read_stored(folder, sum, offset).ok(),
        };
        match self.with_folder(read).await {
            Some(piece) if !piece.is_empty() || arrival.is_some() => Reply::Piece(piece.into()),
            _ => Reply::Copy(CopyState::Failed),
        }
    }
}

fn read_stored(folder: &FileFolder, sum: FileSum, offset: u64) -> io::Result<Vec<u8>> {
    // The part may become the file between two of these.
    let whole = || File::open(folder.path(sum));
    let mut file = whole().or_else(|_| File::open(folder.part_path(sum))).or_else(|_| whole())?;
    // A long download keeps its file.
    folder.holdings.lock().promise(sum, folder.now_ms());
    let most_bytes = piece_end(offset) - offset;
    let mut piece =
        Vec::with_capacity(file.metadata()?.len().saturating_sub(offset).min(most_bytes) as usize);
    file.seek(SeekFrom::Start(offset))?;
    file.take(most_bytes).read_to_end(&mut piece)?;
    Ok(piece)
}
