//! Reads a range of a file from one node. Several pieces are asked for at once, so that a link with delay does not idle between them.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use file_policy::{FileNode, Question, Reply};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use protocol::FileSum;
use protocol::limits::FILE_PIECE_BYTES;
use tokio::time::Instant;

use crate::limits::{PIECES_AHEAD, QUICK_PIECE, STALL};
use crate::store::FileStore;

/// The end of the piece that has this offset. Pieces have fixed ends, so that one can be asked for before the earlier ones are there.
pub(crate) fn piece_end(offset: u64) -> u64 {
    (offset - offset % FILE_PIECE_BYTES as u64).saturating_add(FILE_PIECE_BYTES as u64)
}

struct Answer {
    offset: u64,
    reply: Option<Reply>,
    /// Its share of the time of the pieces that travelled together.
    took: Duration,
}

/// The pieces of a range, in order.
pub(crate) struct Pieces {
    store: FileStore,
    source: FileNode,
    sum: FileSum,
    /// What has not been asked for yet.
    unasked: Range<u64>,
    asked: FuturesOrdered<BoxFuture<'static, Answer>>,
    /// Number of pieces to ask for at once.
    window: usize,
}

impl Pieces {
    pub(crate) fn new(store: &FileStore, source: &FileNode, sum: FileSum, range: Range<u64>) -> Self {
        // The last piece may have been the first on its connection, which takes longer.
        let was_quick = store.last_piece_time(source.id).is_some_and(|took| took < 2 * QUICK_PIECE);
        let is_long = range.end.saturating_sub(range.start) >= (PIECES_AHEAD * FILE_PIECE_BYTES) as u64;
        let window = if was_quick && is_long && source.id != store.0.me.id { PIECES_AHEAD } else { 1 };
        Self {
            store: store.clone(),
            source: source.clone(),
            sum,
            unasked: range,
            asked: FuturesOrdered::new(),
            window,
        }
    }

    /// The next piece. Empty at the end. Fails with `NotConnected` if the source has no more, and must not be called again then.
    pub(crate) async fn next(&mut self) -> io::Result<Bytes> {
        while self.asked.len() < self.window && !self.unasked.is_empty() {
            self.asked.push_back(self.ask(self.unasked.start));
            self.unasked.start = piece_end(self.unasked.start);
        }
        let began = Instant::now();
        while let Some(Answer { offset, reply, took }) = self.asked.next().await {
            let mut piece = match reply {
                Some(Reply::Piece(piece)) if !piece.is_empty() || began.elapsed() < STALL => piece,
                // Further connections can fail where one works.
                None if self.window > 1 || !self.asked.is_empty() => {
                    self.window = 1;
                    self.asked = FuturesOrdered::from_iter([self.ask(offset)]);
                    self.unasked.start = piece_end(offset);
                    continue;
                }
                _ => {
                    return Err(io::Error::new(
                        ErrorKind::NotConnected,
                        format!("{} sends no more", self.source.name),
                    ));
                }
            };
            let wanted = (piece_end(offset).min(self.unasked.end) - offset) as usize;
            piece.truncate(wanted);
            if piece.len() < wanted {
                // The file is still arriving at the source.
                self.asked.push_front(self.ask(offset + piece.len() as u64));
            } else {
                self.store.note_speed(self.source.id, wanted, took);
            }
            // On a link that is full already, further connections would only crowd out the others.
            let is_quick = took < QUICK_PIECE && self.source.id != self.store.0.me.id;
            self.window = if is_quick { PIECES_AHEAD } else { 1 };
            if !piece.is_empty() {
                return Ok(piece);
            }
        }
        Ok(Bytes::new())
    }

    fn ask(&self, offset: u64) -> BoxFuture<'static, Answer> {
        let (store, source, sum) = (self.store.clone(), self.source.clone(), self.sum);
        let together = self.window as u32;
        Box::pin(async move {
            let began = Instant::now();
            let reply = store.ask(&source, Question::Read { sum, offset }).await;
            Answer { offset, reply, took: began.elapsed() / together }
        })
    }
}
