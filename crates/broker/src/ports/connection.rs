//! The task of one connection: its messages go to the event loop, and those of its queue to the peer.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::net::tcp::WriteHalf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use super::send_queue::{OpenQueue, SendQueues};
use super::{PortBatch, PortCodec, PortEvent, PortSide, RoutingId};
use crate::guard::ReadAck;
use crate::guard::connections::ConnectionId;
use crate::guard::port::{IdentifiedPeer, PeerService};
use crate::guard::reader::CloseReason;
use crate::guard::rules::Refusal;
use crate::guard::zmtp::{MessageReader, PeerInput, ready};

/// Most messages in a batch.
const BATCH_MESSAGES: usize = 256;

/// Serves the connections of one port.
pub(super) struct PortService<W: PortCodec> {
    pub(super) side: PortSide,
    pub(super) codec: Arc<Mutex<W>>,
    pub(super) inbox: mpsc::Sender<PortBatch<W::Message>>,
    /// A permit for each event that may wait for the event loop.
    pub(super) room: Arc<Semaphore>,
    pub(super) queues: Arc<SendQueues>,
}

/// What a batch holds of its port's limits.
#[derive(Debug)]
pub(super) struct Unread {
    _room: OwnedSemaphorePermit,
    read_ack: ReadAck,
    conn: ConnectionId,
    bytes: usize,
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.read_ack.acknowledge(self.conn, self.bytes);
    }
}

impl<W: PortCodec> PeerService for PortService<W> {
    fn serve<'a>(
        &'a self,
        mut peer: IdentifiedPeer<'a>,
        writer: WriteHalf<'a>,
    ) -> Pin<Box<dyn Future<Output = CloseReason> + Send + 'a>> {
        Box::pin(async move {
            let side = self.side;
            let id = RoutingId(Bytes::copy_from_slice(&peer.conn.routing_id()));
            let queue = self.queues.open(peer.conn);
            self.queues.push_command(peer.conn, ready("ROUTER", b""));
            let opened = PortEvent::Opened { side, peer: id.clone(), identity: peer.identity.clone() };
            let read = async {
                self.deliver(&peer, 1, 0, || vec![opened]).await;
                self.read(&mut peer, &id).await
            };
            let reason = tokio::select! {
                biased;
                never = write(queue, writer) => match never {},
                reason = read => reason,
            };
            self.deliver(&peer, 1, 0, || vec![PortEvent::Closed { side, peer: id }]).await;
            reason
        })
    }
}

impl<W: PortCodec> PortService<W> {
    /// Passes messages on until the connection ends.
    async fn read(&self, peer: &mut IdentifiedPeer<'_>, id: &RoutingId) -> CloseReason {
        let (mut messages, mut is_first, mut is_refused) = (MessageReader::default(), true, false);
        loop {
            let (input, began) = (std::mem::take(&mut peer.input), Instant::now());
            let (mut rest, mut batch) = (&input[..], Vec::new());
            let mut patience: Option<Duration> = None;
            while let Some(read) = messages.next(&mut rest) {
                match read {
                    PeerInput::Message(frames) => {
                        // With `ZMQ_PROBE_ROUTER`, libzmq begins with an empty message of which its program knows nothing.
                        let is_probe = std::mem::take(&mut is_first) && frames == [Bytes::new()];
                        is_refused |= W::is_too_large(self.side, &frames);
                        batch.extend((!is_probe).then_some(frames));
                    }
                    PeerInput::Ping { pong, time_to_live } => {
                        self.queues.push_command(peer.conn, pong);
                        patience = time_to_live.filter(|_| rest.is_empty());
                    }
                }
                if batch.len() == BATCH_MESSAGES {
                    self.deliver_messages(peer, id, std::mem::take(&mut batch)).await;
                }
            }
            drop(input);
            self.deliver_messages(peer, id, batch).await;
            if is_refused {
                return CloseReason::Refused(Refusal::MessageBytes);
            }
            peer.reader.exclude_wait_since(began);
            if let Some(patience) = patience
                && timeout(patience, peer.reader.peer.peek(&mut [0])).await.is_err()
            {
                return CloseReason::Gone;
            }
            if let Err(reason) = peer.reader.next(&mut peer.input).await {
                return reason;
            }
            // A peer that always has more must not keep this thread, nor its own replies from being written.
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn deliver_messages(&self, peer: &IdentifiedPeer<'_>, id: &RoutingId, messages: Vec<Vec<Bytes>>) {
        if messages.is_empty() {
            return;
        }
        let (count, bytes) = (messages.len(), messages.iter().flatten().map(Bytes::len).sum());
        let decode = || {
            let mut codec = self.codec.lock();
            let events = messages.into_iter().filter_map(|frames| {
                let decoded = codec.decode(self.side, id, &frames);
                if let Some(reply) = decoded.reply {
                    self.queues.push(peer.conn, reply);
                }
                Some(PortEvent::Message { peer: id.clone(), message: decoded.message? })
            });
            events.collect()
        };
        self.deliver(peer, count, bytes, decode).await;
    }

    /// Waits until there is room for `count` events with these `bytes`, then makes them and sends them to the event loop.
    async fn deliver(
        &self,
        peer: &IdentifiedPeer<'_>,
        count: usize,
        bytes: usize,
        events: impl FnOnce() -> Vec<PortEvent<W::Message>>,
    ) {
        let room = Arc::clone(&self.room).acquire_many_owned(u32::try_from(count).unwrap_or(u32::MAX));
        // The semaphore is never closed.
        let Ok(room) = room.await else { return };
        let unread = Unread { _room: room, read_ack: peer.read_ack.clone(), conn: peer.conn, bytes };
        // An error means that the event loop has ended, and with it the port.
        let _ = self.inbox.send(PortBatch { events: events(), _unread: Some(unread) }).await;
    }
}

/// Writes what waits for the peer. If that fails, what the peer has sent before is still read.
async fn write(queue: OpenQueue<'_>, mut writer: WriteHalf<'_>) -> Infallible {
    while writer.write_all(&queue.next().await).await.is_ok() {}
    drop(queue);
    std::future::pending().await
}
