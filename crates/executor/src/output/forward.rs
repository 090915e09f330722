//! Output on its way from the runner of an account to the node, which shows it.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

/// With so much waiting, the program's pipes are not read, and it waits for the node.
const ROOM_BYTES: usize = 256 << 10;
/// The same after the program has ended. It is more than its pipes can hold, so their rest is read however late the node is.
const LAST_ROOM_BYTES: usize = 8 << 20;
/// How long less than [`BATCH_BYTES`] waits for more. So the output of a short program travels with its end.
const BATCH_TIME: Duration = Duration::from_millis(10);
const BATCH_BYTES: usize = 64 << 10;

/// The masked output that has not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct ForwardQueue(watch::Sender<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    pieces: Vec<ForwardedPiece>,
    bytes: usize,
    has_program_ended: bool,
}

#[derive(Debug)]
pub(crate) struct ForwardedPiece {
    pub(crate) is_stderr: bool,
    pub(crate) bytes: Bytes,
}

impl Waiting {
    fn is_full(&self) -> bool {
        self.bytes >= if self.has_program_ended { LAST_ROOM_BYTES } else { ROOM_BYTES }
    }
}

impl ForwardQueue {
    pub(super) fn push(&self, piece: &[u8], is_stderr: bool) {
        if piece.is_empty() {
            return;
        }
        self.0.send_modify(|waiting| {
            waiting.bytes += piece.len();
            waiting.pieces.push(ForwardedPiece { is_stderr, bytes: Bytes::copy_from_slice(piece) });
        });
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.borrow().is_full()
    }

    pub(super) async fn wait_for_room(&self) {
        let _ = self.0.subscribe().wait_for(|waiting| !waiting.is_full()).await;
    }

    pub(super) fn note_end_of_program(&self) {
        self.0.send_modify(|waiting| waiting.has_program_ended = true);
    }

    /// Waits until it is time to send. May be cancelled.
    pub(super) async fn wait_for_batch(&self) {
        let mut changes = self.0.subscribe();
        let _ = changes.wait_for(|waiting| waiting.bytes > 0).await;
        let enough = changes.wait_for(|waiting| waiting.bytes >= BATCH_BYTES);
        let _ = tokio::time::timeout(BATCH_TIME, enough).await;
    }

    pub(super) fn take(&self) -> Vec<ForwardedPiece> {
        let mut pieces = Vec::new();
        self.0.send_modify(|waiting| {
            pieces = std::mem::take(&mut waiting.pieces);
            waiting.bytes = 0;
        });
        pieces
    }
}

impl super::OutputCapture {
    /// Waits until more output may be added. Only a capture that forwards ever waits. May be cancelled.
    pub(crate) async fn wait_for_room(&self) {
        if let Some(queue) = &self.forward {
            queue.wait_for_room().await;
        }
    }

    /// Makes room for what the pipes of an ended program still hold.
    pub(crate) fn note_end_of_program(&self) {
        if let Some(queue) = &self.forward {
            queue.note_end_of_program();
        }
    }

    /// Waits until it is time for [`Self::take_forwarded`]. May be cancelled.
    pub(crate) async fn wait_for_batch(&self) {
        match &self.forward {
            Some(queue) => queue.wait_for_batch().await,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn take_forwarded(&self) -> Vec<ForwardedPiece> {
        let Some(queue) = &self.forward else { return Vec::new() };
        // A program that had to wait has not been silent.
        let last_output = self.last_output();
        *self.last_output.lock() = last_output;
        queue.take()
    }
}
