//! Messages that wait to be written, in a queue for each connection.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::guard::connections::ConnectionId;
use crate::guard::zmtp::append_message;

/// Most bytes that wait for all connections. Beyond it a connection gets a message only if few wait for it, so that peers that do
/// not read take nothing from the others.
const ALL_BYTES: usize = 256 << 20;
/// A connection gets a further message in any case while fewer bytes wait for it.
const FEW_BYTES: usize = 16 << 10;
/// Most bytes that wait for one connection.
const CONNECTION_BYTES: usize = ALL_BYTES / 2;
/// Counted for each message in these limits, in addition to its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 256;
/// Approximate number of bytes per write.
const WRITE_BYTES: usize = 64 << 10;

#[derive(Debug)]
enum Waiting {
    Message(Vec<Bytes>),
    /// The whole frame of a command.
    Command(Vec<u8>),
}

impl Waiting {
    fn weight_bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES
            + match self {
                Self::Message(frames) => frames.iter().map(Bytes::len).sum(),
                Self::Command(frame) => frame.len(),
            }
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    bytes: usize,
    has_more: Arc<Notify>,
}

#[derive(Debug, Default)]
struct AllQueues {
    queues: HashMap<ConnectionId, Queue>,
    bytes: usize,
    dropped: u64,
}

/// The queues of both ports.
#[derive(Debug, Default)]
pub(super) struct SendQueues(Mutex<AllQueues>);

impl SendQueues {
    /// Adds the queue of a connection. It exists until the result is dropped.
    pub(super) fn open(&self, conn: ConnectionId) -> OpenQueue<'_> {
        let has_more = Arc::clone(&self.0.lock().queues.entry(conn).or_default().has_more);
        OpenQueue { all: self, conn, has_more }
    }

    /// Adds a message. Returns false if the connection has ended or too much waits.
    pub(super) fn push(&self, conn: ConnectionId, frames: Vec<Bytes>) -> bool {
        self.add(conn, Waiting::Message(frames))
    }

    /// Adds the frame of a command.
    pub(super) fn push_command(&self, conn: ConnectionId, frame: Vec<u8>) {
        self.add(conn, Waiting::Command(frame));
    }

    fn add(&self, conn: ConnectionId, waiting: Waiting) -> bool {
        let mut guard = self.0.lock();
        let all = &mut *guard;
        let Some(queue) = all.queues.get_mut(&conn) else { return false };
        if queue.bytes >= CONNECTION_BYTES || (all.bytes >= ALL_BYTES && queue.bytes >= FEW_BYTES) {
            all.dropped += 1;
            return false;
        }
        let bytes = waiting.weight_bytes();
        (queue.bytes, all.bytes) = (queue.bytes + bytes, all.bytes + bytes);
        queue.waiting.push_back(waiting);
        // The task that the first message wakes writes until the queue is empty.
        let has_more = (queue.waiting.len() == 1).then(|| Arc::clone(&queue.has_more));
        drop(guard);
        if let Some(has_more) = has_more {
            has_more.notify_one();
        }
        true
    }

    /// Returns how many messages were dropped because too much waited.
    pub(super) fn dropped(&self) -> u64 {
        self.0.lock().dropped
    }
}

/// The reading end of a connection's queue.
pub(super) struct OpenQueue<'a> {
    all: &'a SendQueues,
    conn: ConnectionId,
    has_more: Arc<Notify>,
}

impl OpenQueue<'_> {
    /// Waits for messages, and returns the bytes of the oldest ones.
    pub(super) async fn next(&self) -> Vec<u8> {
        loop {
            let (taken, bytes) = self.take();
            if taken.is_empty() {
                self.has_more.notified().await;
                continue;
            }
            let mut encoded = Vec::with_capacity(bytes);
            for waiting in taken {
                match waiting {
                    Waiting::Message(frames) => append_message(&mut encoded, &frames),
                    Waiting::Command(frame) => encoded.extend(frame),
                }
            }
            return encoded;
        }
    }

    fn take(&self) -> (Vec<Waiting>, usize) {
        let all = &mut *self.all.0.lock();
        let (mut taken, mut bytes) = (Vec::new(), 0);
        if let Some(queue) = all.queues.get_mut(&self.conn) {
            while bytes < WRITE_BYTES
                && let Some(waiting) = queue.waiting.pop_front()
            {
                bytes += waiting.weight_bytes();
                taken.push(waiting);
            }
            (queue.bytes, all.bytes) = (queue.bytes - bytes, all.bytes - bytes);
        }
        (taken, bytes)
    }
}

impl Drop for OpenQueue<'_> {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        all.bytes -= all.queues.remove(&self.conn).map_or(0, |queue| queue.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_that_do_not_read_take_nothing_from_the_others() {
        let (queues, large) = (SendQueues::default(), Bytes::from(vec![0; 1 << 20]));
        let open = [0, 1, 2].map(|number| queues.open(ConnectionId(number)));
        let fill =
            |number| (0..1_000).filter(|_| queues.push(ConnectionId(number), vec![large.clone()])).count();
        assert_eq!([0, 1, 2].map(fill), [128, 128, 1]);
        assert_eq!(open[2].take().0.len(), 1);
        assert_eq!((fill(2), fill(3)), (1, 0), "one that reads gets more, one that is gone nothing");
        drop(open);
        assert_eq!(queues.0.lock().bytes, 0);
    }
}
