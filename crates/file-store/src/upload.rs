//! Receives a file from a client. The nodes that are to keep it read it while it arrives.

use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use file_policy::{FileNode, Holders, Purpose, Question, Reply, Room};
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt as _};
use protocol::FileSum;
use protocol::limits::FILE_PIECE_BYTES;
use text::text_of_bytes;
use tokio::time::{sleep, timeout};

use crate::limits::{FIND_PATIENCE, POLL, RETRY_PAUSE, STALL};
use crate::part::Part;
use crate::place::PlaceError;
use crate::store::FileStore;

/// What a client says about the body that it sends.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upload {
    /// The sum of the whole file. Without it, a transfer that is cut cannot go on.
    pub sum: Option<FileSum>,
    /// Where in the file the body begins.
    pub offset: u64,
    /// The size of the whole file.
    pub bytes: Option<u64>,
}

/// Why a file was not taken.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// No cleaning would make room for it.
    #[error("{}; the disks here can take files of {} at most", text_of_bytes(*.bytes), text_of_bytes(*.most_bytes))]
    TooLarge {
        /// Its size.
        bytes: u64,
        /// The limit.
        most_bytes: u64,
    },
    /// There is no room now. The text says how much is left, and who takes most.
    #[error("{0}. understudy disk shows what takes it, and until when")]
    NoRoom(String),
    /// The file is arriving already.
    #[error("somebody else is sending this file; it can go on when that transfer has ended")]
    Busy,
    /// The body does not follow what is there, or ends before the file does.
    #[error("the first {0} bytes of the file are here; go on from there")]
    Offset(u64),
    /// The content has another sum, and was deleted.
    #[error("{0}, not the checksum in the path; nothing of it is kept")]
    WrongSum(io::Error),
    /// The body could not be read.
    #[error("reading the body: {0}")]
    Body(io::Error),
    /// The disk has failed.
    #[error("writing the file: {0}")]
    Disk(io::Error),
    /// Too few nodes have it.
    #[error(transparent)]
    Copies(#[from] PlaceError),
    /// The run of the node has ended.
    #[error("this node was stopped")]
    Closed,
}

impl FileStore {
    /// Checks that this node, and enough file nodes, have room for so many more bytes. Returns the most that they have.
    ///
    /// # Errors
    /// [`UploadError`] if not.
    pub async fn check_room(&self, bytes: u64) -> Result<u64, UploadError> {
        let (me, nodes) = (&self.0.me, self.0.cluster.nodes().await.ok_or(PlaceError::NoCluster)?);
        let own = self.room_for(bytes, Purpose::Upload).await;
        let ask = async |node: FileNode| match self.ask(&node, Question::Room(bytes)).await {
            Some(Reply::Room(room)) => Some((node.name, room)),
            _ => None,
        };
        let alive = nodes.nodes.iter().filter(|node| node.is_alive).cloned();
        let rooms: Vec<(String, Room)> = join_all(alive.map(ask)).await.into_iter().flatten().collect();
        let of_enough = |size: fn(&Room) -> u64| {
            let mut sizes: Vec<u64> = rooms.iter().map(|(_, room)| size(room)).collect();
            sizes.sort_unstable();
            sizes.into_iter().nth_back(nodes.copies() - 1)
        };
        let Some((left_bytes, most_bytes)) =
            of_enough(|room| room.left_bytes).zip(of_enough(|room| room.most_bytes))
        else {
            let states = format!("{} of {} nodes answer", rooms.len(), nodes.nodes.len());
            return Err(PlaceError::TooFew { lacks_room: false, states }.into());
        };
        if left_bytes.min(own.left_bytes) >= bytes {
            return Ok(left_bytes.min(own.left_bytes));
        }
        let owner = self.owners().await.and_then(|owners| owners.into_iter().next());
        if most_bytes < bytes && rooms.len() == nodes.nodes.len() && left_bytes > 0 {
            return Err(UploadError::TooLarge { bytes, most_bytes });
        }
        let amount = |room: &Room| {
            if room.left_bytes == 0 { "nothing".to_string() } else { text_of_bytes(room.left_bytes) }
        };
        let left: Vec<String> =
            rooms.iter().map(|(name, room)| format!("{name} has {}", amount(room))).collect();
        let left = match left_bytes >= bytes {
            true => {
                format!(" on {}, which has {} left for files; send it to another node", me.name, amount(&own))
            }
            false => format!(" on {}: {} left for files", counted_nodes(nodes.copies()), left.join(", ")),
        };
        let owner = owner.map(|owner| {
            let who = if owner.who.is_empty() { String::new() } else { format!(" of {}", owner.who) };
            format!(". Most is taken by {}{who}, {}", owner.what, text_of_bytes(owner.bytes))
        });
        Err(UploadError::NoRoom(format!(
            "no room for {}{left}{}",
            text_of_bytes(bytes),
            owner.unwrap_or_default()
        )))
    }

    /// The size of the longest beginning of a file that a transfer through this node can go on from.
    #[must_use]
    pub fn upload_offset(&self, sum: FileSum, missing: &PlaceError) -> u64 {
        let elsewhere =
            if let PlaceError::Missing { part: Some((_, bytes)), .. } = missing { *bytes } else { 0 };
        self.part_bytes(sum).max(elsewhere)
    }

    /// Receives a file, and returns sum and size when enough nodes have it, and whether it is new. The body of a known file, and of
    /// one without room, is not read.
    ///
    /// # Errors
    /// [`UploadError`]. What has arrived of a file with a sum stays.
    pub async fn upload(
        &self,
        upload: Upload,
        body: impl Stream<Item = io::Result<Bytes>> + Unpin,
    ) -> Result<(FileSum, u64, bool), UploadError> {
        let work = async {
            let (sum, is_new) = match upload.sum {
                Some(sum) => match self.find(sum).await {
                    Ok(_) => (sum, false),
                    Err(missing) => (self.receive(upload, Some(missing), body).await?, true),
                },
                None => (self.receive(upload, None, body).await?, true),
            };
            Ok((sum, self.place_upload(sum).await?, is_new))
        };
        self.while_open(work).await.unwrap_or(Err(UploadError::Closed))
    }

    async fn receive(
        &self,
        upload: Upload,
        missing: Option<PlaceError>,
        body: impl Stream<Item = io::Result<Bytes>> + Unpin,
    ) -> Result<FileSum, UploadError> {
        let kept_bytes = upload.sum.map_or(0, |sum| self.part_bytes(sum));
        let known_bytes =
            upload.sum.zip(missing.as_ref()).map_or(0, |(sum, missing)| self.upload_offset(sum, missing));
        if upload.offset > known_bytes {
            return Err(UploadError::Offset(known_bytes));
        }
        self.check_room(upload.bytes.unwrap_or(0).saturating_sub(kept_bytes)).await?;
        let _permit = self.0.uploads.acquire().await;
        let received = async {
            let mut part = self.open_upload(upload).await?;
            if let (Some(sum), Some(PlaceError::Missing { part: Some((source, _)), .. })) =
                (upload.sum, &missing)
            {
                part = self.read_into(part, source, sum, upload.offset).await?;
            }
            if part.bytes() < upload.offset {
                return Ok(Err(UploadError::Offset(part.bytes())));
            }
            let copies = async {
                if let Some((sum, bytes)) = upload.sum.zip(upload.bytes) {
                    // Only a head start: the copies are counted when the file is whole.
                    let _ = self.place_from(sum, Some(bytes), Purpose::Upload, Holders::Any, &|_| ()).await;
                }
                std::future::pending().await
            };
            tokio::select! {
                written = self.write_body(part, upload.bytes, body) => written,
                never = copies => never,
            }
        };
        match received.await.map_err(|error: io::Error| (error.kind(), error)) {
            Ok(received) => received,
            Err((ErrorKind::WouldBlock, _)) => Err(UploadError::Busy),
            Err((ErrorKind::NotConnected, _)) => {
                Err(UploadError::Offset(upload.sum.map_or(0, |sum| self.part_bytes(sum))))
            }
            Err((ErrorKind::InvalidData, error)) => Err(UploadError::WrongSum(error)),
            Err((ErrorKind::StorageFull | ErrorKind::QuotaExceeded, _)) => {
                Err(UploadError::NoRoom(format!("{} has no more room for files", self.0.me.name)))
            }
            Err((_, error)) => Err(UploadError::Disk(error)),
        }
    }

    async fn open_upload(&self, upload: Upload) -> io::Result<Part> {
        // A transfer that was cut just now takes a moment to notice that.
        if let Some(mut written) = upload.sum.and_then(|sum| self.arrival(sum)) {
            let _ = timeout(2 * POLL, async { while written.changed().await.is_ok() {} }).await;
        }
        Part::open(&self.0.folder, upload.sum, upload.offset, upload.bytes, Purpose::Upload).await
    }

    /// The outer error is one of this node, the inner one of the client.
    async fn write_body(
        &self,
        mut part: Part,
        bytes: Option<u64>,
        mut body: impl Stream<Item = io::Result<Bytes>> + Unpin,
    ) -> io::Result<Result<FileSum, UploadError>> {
        let (mut piece, mut end) = next_piece(&mut body).await;
        loop {
            self.0.uploaded_bytes.fetch_add(piece.len() as u64, Ordering::Relaxed);
            if bytes.is_some_and(|bytes| part.bytes() + piece.len() as u64 > bytes) {
                return Ok(Err(UploadError::Body(io::Error::other("it is longer than the file"))));
            }
            let Some(ended) = end.take() else {
                let (written, next) = tokio::join!(part.append(piece), next_piece(&mut body));
                (part, (piece, end)) = (written?, next);
                continue;
            };
            let part = part.append(piece).await?;
            return Ok(match ended {
                Err(error) => Err(UploadError::Body(error)),
                Ok(()) if bytes.is_some_and(|bytes| part.bytes() < bytes) => {
                    Err(UploadError::Offset(part.bytes()))
                }
                Ok(()) => Ok(part.finish().await?),
            });
        }
    }

    async fn place_upload(&self, sum: FileSum) -> Result<u64, UploadError> {
        let mut failed_at = None;
        loop {
            match self.place_from(sum, None, Purpose::Upload, Holders::Any, &|_| ()).await {
                Ok(placed) => return Ok(placed.bytes),
                Err(PlaceError::TooFew { lacks_room: true, states }) => {
                    return Err(UploadError::NoRoom(format!("no room for its copies: {states}")));
                }
                Err(error) if failed_at.get_or_insert_with(Instant::now).elapsed() >= FIND_PATIENCE => {
                    return Err(error.into());
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

fn counted_nodes(count: usize) -> String {
    if count == 1 { "a node".to_string() } else { format!("{count} nodes") }
}

/// Collects a piece of a body, and says how the body has ended if it has. Of a slow one, it returns what has come for a while.
async fn next_piece(
    body: &mut (impl Stream<Item = io::Result<Bytes>> + Unpin),
) -> (Bytes, Option<io::Result<()>>) {
    let (mut piece, began) = (BytesMut::with_capacity(FILE_PIECE_BYTES), Instant::now());
    // Chunks are small, so the buffer seldom has to grow for the last one.
    while piece.len() < FILE_PIECE_BYTES - FILE_PIECE_BYTES / 16 {
        let patience = if piece.is_empty() { STALL } else { POLL.saturating_sub(began.elapsed()) };
        match timeout(patience, body.next()).await {
            Ok(Some(Ok(chunk))) => piece.extend_from_slice(&chunk),
            Ok(Some(Err(error))) => return (piece.freeze(), Some(Err(error))),
            Ok(None) => return (piece.freeze(), Some(Ok(()))),
            Err(_) if !piece.is_empty() => break,
            Err(_) => {
                return (
                    Bytes::new(),
                    Some(Err(io::Error::other(format!("nothing came for {} s", STALL.as_secs())))),
                );
            }
        }
    }
    (piece.freeze(), None)
}
