//! State shared by the tasks of the link: this node's identity, and what is known about each peer, with the queue of messages
//! for it. The queue ends with its connection, and its messages are dropped then.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use broker::SessionKeySink;
use consensus::Message;
use parking_lot::Mutex;
use protocol::NodeId;
use protocol::copies::{Process, Reach};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::AbortHandle;

use super::bulk::{BulkConnections, BulkHandler};
use crate::admission::WaitingCaller;
use crate::cluster_key::ClusterKey;
use crate::framing::{HEARTBEAT_INTERVAL, SLOW_HEARTBEAT_INTERVAL, SLOW_TIMEOUT, until_heartbeat};
use crate::handshake::{Hello, LocalEnd, PeerAddresses};
use crate::link::{HANDSHAKE_TIMEOUT, LinkEvent, LinkServices, LocalIdentity};
use crate::refusal_log::RefusalLog;
use crate::session_keys::{SessionKeyMessage, WantedSession};

pub(super) struct PeerTable {
    pub(super) identity: LocalIdentity,
    /// Random, generated at the start of the link.
    pub(super) instance: u64,
    events: mpsc::Sender<LinkEvent>,
    /// Answers bulk requests.
    pub(super) bulk: Arc<dyn BulkHandler>,
    /// The bulk connections that this node opened.
    pub(super) bulk_connections: BulkConnections,
    /// Limits the incoming connections for files.
    pub(super) file_connections: tokio::sync::Semaphore,
    /// No code awaits while it holds this lock.
    pub(super) peers: Mutex<BTreeMap<NodeId, PeerState>>,
    /// The cluster key. `None` if links are not encrypted.
    pub(super) key: Option<ClusterKey>,
    /// Receives the keys for the broker link.
    pub(super) keys: Arc<dyn SessionKeySink>,
    /// Runtime that answers bulk requests.
    pub(super) bulk_runtime: Handle,
    /// Do not await or lock `peers` while holding this lock.
    pub(super) wanted: Mutex<Option<WantedSession>>,
    next_connection_id: AtomicU64,
    /// See [`crate::ConsensusLink::set_slow`].
    pub(super) is_slow: Arc<AtomicBool>,
    refusals: Mutex<RefusalLog>,
    /// Incoming handshakes that have timed out since the last complete one.
    pub(super) late_hellos: AtomicU64,
}

#[derive(Default)]
pub(super) struct PeerState {
    /// The task that connects to the peer. `None` if no connection is wanted.
    pub(super) dialer: Option<DialerState>,
    /// Queue of the connection that this node dialled, while it is established.
    pub(super) outgoing: Option<Arc<SendQueue>>,
    /// What the dialler has found.
    pub(super) reach: Reach,
    /// The dialler's last attempt did not even open a TCP connection.
    pub(super) is_unreachable: bool,
    pub(super) incoming: Option<IncomingConnection>,
    /// The last caller that was made to wait.
    pub(super) waiting: Option<WaitingCaller>,
    /// The incoming bulk connection: its session, and a sender that ends the connection when dropped.
    pub(super) bulk: Option<(u64, oneshot::Sender<()>)>,
    /// Process and addresses from the peer's last hello.
    last_hello: Option<(Process, PeerAddresses)>,
    /// The end of the peer's process was reported, and no hello has come since.
    exit_reported: bool,
    /// The refusal reported last.
    pub(super) reported_refusal: Option<String>,
}

pub(super) struct DialerState {
    pub(super) address: watch::Sender<String>,
    pub(super) task: AbortHandle,
    /// Ends a pause between two attempts.
    pub(super) retry_now: Arc<Notify>,
}

impl PeerState {
    /// Whether the peer is connected or a connection is wanted.
    pub(super) fn is_needed(&self) -> bool {
        self.dialer.is_some() || self.incoming.is_some() || self.bulk.is_some()
    }
}

pub(super) struct IncomingConnection {
    pub(super) process: Process,
    pub(super) source: IpAddr,
    pub(super) session: u64,
    /// Dropped when another connection replaces this one.
    pub(super) _guard: oneshot::Sender<()>,
}

impl PeerTable {
    pub(super) fn new(
        identity: LocalIdentity,
        instance: u64,
        events: mpsc::Sender<LinkEvent>,
        LinkServices { bulk, keys, bulk_runtime }: LinkServices,
        key: Option<ClusterKey>,
    ) -> Self {
        let (peers, wanted, refusals) = (Mutex::default(), Mutex::default(), Mutex::default());
        let (bulk_connections, next_connection_id) = (BulkConnections::default(), AtomicU64::new(0));
        Self {
            identity,
            instance,
            events,
            bulk,
            bulk_connections,
            file_connections: tokio::sync::Semaphore::new(crate::files::FILE_CONNECTIONS),
            peers,
            key,
            keys,
            bulk_runtime,
            wanted,
            next_connection_id,
            is_slow: Arc::default(),
            refusals,
            late_hellos: AtomicU64::new(0),
        }
    }

    /// What this node presents in handshakes.
    pub(super) fn local_end(&self) -> LocalEnd<'_> {
        LocalEnd { name: &self.identity.name, key: self.key.as_ref() }
    }

    /// Time until the next heartbeat of an idle connection.
    pub(super) fn until_heartbeat(&self) -> Duration {
        until_heartbeat(if self.is_slow.load(Ordering::Relaxed) {
            SLOW_HEARTBEAT_INTERVAL
        } else {
            HEARTBEAT_INTERVAL
        })
    }

    /// Time limit for a handshake.
    pub(super) fn handshake_timeout(&self) -> Duration {
        if self.is_slow.load(Ordering::Relaxed) { SLOW_TIMEOUT } else { HANDSHAKE_TIMEOUT }
    }

    /// A unique number for a connection.
    pub(super) fn next_connection_id(&self) -> u64 {
        self.next_connection_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Reports an event. If the receiver is gone, the event is not needed.
    pub(super) async fn notify(&self, event: LinkEvent) {
        let _ = self.events.send(event).await;
    }

    /// Reports that a long message is arriving, if this node can answer. A leader that hears no answers steps down, and the rest of
    /// its message must not delay the election.
    pub(super) fn notify_arriving(&self, from: NodeId) {
        if self.peers.lock().get(&from).is_some_and(|peer| peer.outgoing.is_some()) {
            // With a full queue, the next report is soon enough.
            let _ = self.events.try_send(LinkEvent::Arriving { from });
        }
    }

    /// See [`crate::ConsensusLink::send`].
    pub(super) fn send(&self, to: NodeId, messages: Vec<Message>) -> bool {
        let queue = self.peers.lock().get(&to).and_then(|peer| peer.outgoing.clone());
        queue.is_some_and(|queue| queue.put(messages))
    }

    /// Stores what a hello says about its sender. Returns an event if something is new.
    pub(super) fn record_hello(&self, hello: &Hello) -> Option<LinkEvent> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(hello.node).or_default();
        peer.exit_reported = false;
        peer.reported_refusal = None;
        let latest = (hello.process(), hello.addresses.clone());
        if peer.last_hello.as_ref() == Some(&latest) {
            return None;
        }
        let PeerAddresses { name, http, link, broker, pubsub } = latest.1.clone();
        peer.last_hello = Some(latest);
        Some(LinkEvent::Address { peer: hello.node, boot: hello.boot, name, http, link, broker, pubsub })
    }

    /// Removes an incoming bulk connection that ended.
    pub(super) fn remove_incoming_bulk(&self, node: NodeId, session: u64) {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&node) else { return };
        if peer.bulk.as_ref().is_some_and(|(current, _)| *current == session) {
            peer.bulk = None;
        }
        if !peer.is_needed() {
            peers.remove(&node);
        }
    }

    /// The `HOST:PORT` where a peer can be dialled. `None` if it is not known.
    pub(super) fn target(&self, node: NodeId) -> Option<String> {
        let peers = self.peers.lock();
        let peer = peers.get(&node)?;
        let dialled = peer.dialer.as_ref().map(|dialer| dialer.address.borrow().clone());
        dialled.or_else(|| peer.last_hello.as_ref().map(|(_, addresses)| addresses.link.clone()))
    }

    /// Removes an incoming connection that ended. Returns false if another one has replaced it already.
    pub(super) fn remove_incoming(&self, node: NodeId, session: u64) -> bool {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&node) else { return false };
        if peer.incoming.as_ref().is_none_or(|current| current.session != session) {
            return false;
        }
        peer.incoming = None;
        if !peer.is_needed() {
            peers.remove(&node);
        }
        true
    }

    /// Notes a failed attempt to dial. Reports it if the attempt before had another result.
    pub(super) async fn notify_silent(&self, peer: NodeId, is_unreachable: bool) {
        let before = {
            let mut peers = self.peers.lock();
            let Some(entry) = peers.get_mut(&peer) else { return };
            entry.is_unreachable = is_unreachable;
            std::mem::replace(&mut entry.reach, Reach::Silent)
        };
        if before != Reach::Silent {
            self.notify(LinkEvent::Silent { peer }).await;
        }
    }

    /// Reports that a connection ended.
    pub(super) async fn notify_closed(&self, peer: NodeId, refused: bool) {
        if refused && let Some(peer) = self.peers.lock().get_mut(&peer) {
            peer.exit_reported = true;
        }
        self.notify(LinkEvent::Closed { peer, refused }).await;
    }

    /// Called when the peer's operating system refuses a connection. Reports that as the end of the peer's process if the peer
    /// was known and the end has not been reported yet.
    pub(super) async fn log_not_listening(&self, peer: NodeId) {
        let is_new =
            self.peers.lock().get(&peer).is_some_and(|peer| peer.last_hello.is_some() && !peer.exit_reported);
        if is_new {
            self.notify_closed(peer, true).await;
        }
    }

    /// Reports that a peer refused this node or does not fit. The same reason is reported only once.
    pub(super) async fn notify_refused(&self, peer: NodeId, target: &str, text: String) {
        let text = format!("at {target}: {text}");
        {
            let mut peers = self.peers.lock();
            let Some(entry) = peers.get_mut(&peer) else { return };
            if entry.reported_refusal.as_ref() == Some(&text) {
                return;
            }
            entry.reported_refusal = Some(text.clone());
        }
        tracing::warn!(%peer, %text, "consensus link: refused");
        self.notify(LinkEvent::Refused { peer, text }).await;
    }

    /// Reports why an incoming connection was refused. Repetitions are reported only from time to time.
    pub(super) async fn log_refusal(&self, text: String) {
        let is_new = self.refusals.lock().should_log(&text, Instant::now());
        if is_new {
            self.notify(LinkEvent::ConnectionRefused { text }).await;
        } else {
            tracing::debug!(text, "consensus link: a connection was refused again");
        }
    }
}

/// Maximum size of the queue for one peer. More closes the connection.
pub(super) const QUEUE_BYTES: u64 = 64 << 20;
/// Approximate maximum size of the messages that are combined into one write.
const WRITE_BYTES: u64 = 1 << 20;

pub(super) struct SendQueue {
    /// Unique number of the connection.
    pub(super) connection_id: u64,
    state: Mutex<SendQueueState>,
    changed: Notify,
    /// Notified once when the queue overflows, because the sending task may be blocked in a write that never ends.
    overflow: Notify,
}

#[derive(Default)]
struct SendQueueState {
    /// Sent before all messages. A newer key replaces it.
    key: Option<SessionKeyMessage>,
    messages: std::collections::VecDeque<Message>,
    bytes: u64,
    has_overflowed: bool,
}

impl SendQueue {
    pub(super) fn new(connection_id: u64) -> Self {
        Self { connection_id, state: Mutex::default(), changed: Notify::new(), overflow: Notify::new() }
    }

    /// Queues messages. After an overflow, this and every later call returns false.
    pub(super) fn put(&self, messages: Vec<Message>) -> bool {
        let mut state = self.state.lock();
        let bytes: u64 = messages.iter().map(Message::bytes).sum();
        if state.has_overflowed || (state.bytes > 0 && state.bytes + bytes > QUEUE_BYTES) {
            drop(state);
            self.abandon();
            return false;
        }
        state.bytes += bytes;
        state.messages.extend(messages);
        drop(state);
        self.changed.notify_one();
        true
    }

    /// Drops all messages and ends the connection, as an overflow does.
    pub(super) fn abandon(&self) {
        *self.state.lock() = SendQueueState { has_overflowed: true, ..SendQueueState::default() };
        self.overflow.notify_one();
    }

    /// Queues a session key. It is sent before the waiting messages.
    pub(super) fn put_key(&self, key: SessionKeyMessage) {
        self.state.lock().key = Some(key);
        self.changed.notify_one();
    }

    /// Returns when the queue has overflowed.
    pub(super) async fn overflowed(&self) {
        self.overflow.notified().await;
    }

    /// Waits for a key or messages, and takes enough for one write.
    pub(super) async fn take(&self) -> (Option<SessionKeyMessage>, Vec<Message>) {
        loop {
            {
                let mut state = self.state.lock();
                let mut bytes = 0;
                let mut messages = Vec::new();
                while bytes < WRITE_BYTES
                    && let Some(message) = state.messages.pop_front()
                {
                    bytes += message.bytes();
                    messages.push(message);
                }
                let key = state.key.take();
                if key.is_some() || !messages.is_empty() {
                    state.bytes = state.bytes.saturating_sub(bytes);
                    return (key, messages);
                }
            }
            self.changed.notified().await;
        }
    }
}
