//! The consensus link between nodes (port 9991). It uses TCP, encrypted with the cluster key if there is one. Each direction of
//! a pair of nodes has its own connection. Bulk data uses a further one, opened on demand.
//!
//! ```text
//!   dial(peers) ─▶ one dialler per peer ══ messages ══▶ the peer's listener ─▶ LinkEvent::Message
//!   send ─▶ queue ──┘         ◀── heartbeats ──
//!   BulkClient ─────────────────── request ─────▶ BulkHandler
//!                ◀──────────────── response ────
//! ```
//!
//! A connection is a session: its queued messages are dropped when it ends, and no message is ever sent twice. Both ends send a
//! heartbeat every 200 ms. One second of silence, a full queue or invalid data closes the connection. A cluster with workers has
//! [longer times](ConsensusLink::set_slow).
//!
//! The end of a connection is reported at once, and whether the peer's operating system closed it. So a leader whose process
//! has died is noticed long before an election timeout. Host names are resolved again for each attempt.
//!
//! If only one node has a cluster key, or the keys differ, both ends refuse the connection and report that. Over this link the
//! nodes also exchange the keys of the broker link ([`SessionKeySink`]).
//!
//! **Does not contain:** the meaning of bulk requests, and the checks of messages (`consensus`).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use broker::SessionKeySink;
use consensus::Message;
use protocol::copies::Reach;
use protocol::{Boot, ClusterId, NodeId};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;

use crate::bulk::{BulkClient, BulkHandler};
use crate::cluster_key::ClusterKey;
use crate::peers::{DialerState, PeerState, PeerTable};

/// Time limit for connecting, and for each half of a handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a hello and of its reply.
pub(crate) const HELLO_BYTES: usize = 8 << 10;

/// Held by every task. All sockets are closed when no task holds it any more.
pub(crate) type TaskGuard = mpsc::Sender<()>;

/// What this node sends about itself in a hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalIdentity {
    /// The cluster. Nodes of other clusters are refused.
    pub cluster: ClusterId,
    /// Id of the node.
    pub node: NodeId,
    /// Boot number of the current run.
    pub boot: Boot,
    /// Name of the node.
    pub name: String,
    /// `HOST:PORT` where others reach its HTTP server.
    pub http: String,
    /// `HOST:PORT` where others reach its consensus link.
    pub link: String,
    /// `HOST:PORT` where others reach its broker link.
    pub broker: String,
    /// `HOST:PORT` where others subscribe to its pub/sub messages.
    pub pubsub: String,
}

/// What the link reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// A message from a peer arrived.
    Message {
        /// The sender.
        from: NodeId,
        /// The message. Not checked yet: `Consensus::step` does that.
        message: Message,
    },
    /// Further bytes of a long message arrived.
    Arriving {
        /// The sender.
        from: NodeId,
    },
    /// Messages to the peer can be sent from now on.
    Up {
        /// The peer.
        peer: NodeId,
    },
    /// The peer does not answer at its address. Reported once until that changes.
    Silent {
        /// The peer.
        peer: NodeId,
    },
    /// A connection with the peer ended. Reported for each direction, so possibly twice.
    Closed {
        /// The peer.
        peer: NodeId,
        /// Whether the peer's operating system closed or refused the connection, so that its process has probably ended. False
        /// after silence, a full queue or a decision of this node.
        refused: bool,
    },
    /// A hello contained new addresses, or came from a new run of the peer.
    Address {
        /// The peer.
        peer: NodeId,
        /// Boot number of its current run.
        boot: Boot,
        /// Name of the peer.
        name: String,
        /// `HOST:PORT` of its HTTP server.
        http: String,
        /// `HOST:PORT` of its consensus link.
        link: String,
        /// `HOST:PORT` of its broker link.
        broker: String,
        /// `HOST:PORT` of its pub/sub messages.
        pubsub: String,
    },
    /// An incoming connection was refused. The same text is reported at most once a minute.
    ConnectionRefused {
        /// The address of the other end and the reason.
        text: String,
    },
    /// A peer refused this node, or is not the expected node. Reported once until the reason changes.
    Refused {
        /// The peer.
        peer: NodeId,
        /// The dialled address and the reason.
        text: String,
    },
}

/// The state of the connections with a peer that this node dials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerLink {
    /// The dialled `HOST:PORT`.
    pub address: String,
    /// What was found there. Each change comes with [`LinkEvent::Up`], [`LinkEvent::Closed`] or [`LinkEvent::Silent`].
    pub reach: Reach,
    /// The last attempt did not even open a TCP connection.
    pub is_unreachable: bool,
    /// Where the peer's own connection comes from, while it is open.
    pub caller: Option<IpAddr>,
    /// Why the peer has refused this node, unless it has been heard since.
    pub refusal: Option<String>,
}

/// Handlers for everything on the link except consensus messages.
#[derive(Clone)]
pub struct LinkServices {
    /// Answers bulk requests.
    pub bulk: Arc<dyn BulkHandler>,
    /// Receives the keys for the broker link.
    pub keys: Arc<dyn SessionKeySink>,
    /// Runtime that answers bulk requests, so that they do not delay messages.
    pub bulk_runtime: Handle,
}

/// The running link. Dropping it closes all connections soon. [`ConsensusLink::close`] waits for that.
pub struct ConsensusLink {
    handle: Handle,
    address: SocketAddr,
    table: Arc<PeerTable>,
    listener: JoinHandle<()>,
    task_guard: TaskGuard,
    ended: mpsc::Receiver<()>,
}

impl ConsensusLink {
    /// Listens at `HOST:PORT` and runs on the runtime of `handle`. Events go to `events`. While that channel is full, no more
    /// messages are read from the peers. With a `key` every connection is encrypted, without one none is.
    ///
    /// # Errors
    /// The node cannot listen at the address. The text names it.
    pub fn start(
        handle: &Handle,
        listen: &str,
        identity: LocalIdentity,
        events: mpsc::Sender<LinkEvent>,
        services: LinkServices,
        key: Option<ClusterKey>,
    ) -> io::Result<ConsensusLink> {
        let explain = |error: io::Error| {
            io::Error::new(error.kind(), format!("listening at {listen} for the consensus link: {error}"))
        };
        let socket = TcpListener::bind(listen).map_err(explain)?;
        socket.set_nonblocking(true).map_err(explain)?;
        let address = socket.local_addr().map_err(explain)?;
        let instance = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let socket = {
            let _guard = handle.enter();
            tokio::net::TcpListener::from_std(socket).map_err(explain)?
        };
        let table = Arc::new(PeerTable::new(identity, instance, events, services, key));
        let (task_guard, ended) = mpsc::channel(1);
        let listener = handle.spawn(crate::listener::run(Arc::clone(&table), socket, task_guard.clone()));
        Ok(ConsensusLink { handle: handle.clone(), address, table, listener, task_guard, ended })
    }

    /// The address of the listener, which shows the chosen port if port 0 was requested.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the peers to connect to, each with `HOST:PORT`. Closes those that this node dialled to other peers. A changed
    /// address also closes the connection, unless the process at its end has announced that address.
    pub fn dial(&self, peers: Vec<(NodeId, String)>) {
        let own_id = self.table.identity.node;
        let wanted: BTreeMap<NodeId, String> =
            peers.into_iter().filter(|(peer, _)| *peer != own_id).collect();
        let mut states = self.table.peers.lock();
        states.retain(|node, peer| {
            if !wanted.contains_key(node) {
                peer.stop_dialing();
            }
            peer.is_needed()
        });
        for (node, address) in wanted {
            let peer = states.entry(node).or_default();
            match &peer.dialer {
                Some(dialer) if *dialer.address.borrow() == address => {}
                Some(_) => peer.change_address(address),
                None => peer.dialer = Some(self.start_dialer(node, address)),
            }
        }
    }

    /// The peers that this node dials.
    #[must_use]
    pub fn peers(&self) -> BTreeMap<NodeId, PeerLink> {
        let mut links = BTreeMap::new();
        for (node, peer) in self.table.peers.lock().iter() {
            let Some(dialer) = &peer.dialer else { continue };
            let link = PeerLink {
                address: dialer.address.borrow().clone(),
                reach: peer.reach.clone(),
                is_unreachable: peer.is_unreachable,
                refusal: peer.reported_refusal.clone(),
                caller: peer.incoming.as_ref().map(|open| open.source),
            };
            links.insert(*node, link);
        }
        links
    }

    fn start_dialer(&self, node: NodeId, address: String) -> DialerState {
        let (address, address_changes) = watch::channel(address);
        let retry_now = Arc::new(Notify::new());
        let (table, task_guard, retry) =
            (Arc::clone(&self.table), self.task_guard.clone(), Arc::clone(&retry_now));
        let task = self.handle.spawn(async move {
            let _guard = task_guard;
            crate::dialer::run(table, node, address_changes, retry).await;
        });
        DialerState { address, task: task.abort_handle(), retry_now }
    }

    /// Queues messages for a peer, in order. Returns false and drops them if the peer is not connected, or if its queue is
    /// full, which also closes the connection. The caller must then report the peer to the engine as `unreachable`.
    #[must_use]
    pub fn send(&self, to: NodeId, messages: Vec<Message>) -> bool {
        self.table.send(to, messages)
    }

    /// Returns a function that sends messages whose loss does not matter, while another thread has the link.
    pub fn sender(&self) -> impl Fn(Message) + use<> {
        let table = Arc::clone(&self.table);
        move |message| {
            table.send(NodeId(message.to().0), vec![message]);
        }
    }

    /// Closes the connections that this node has dialled, with all that is still on its way. They are opened again.
    pub fn reconnect(&self) {
        for queue in self.table.peers.lock().values().filter_map(|peer| peer.outgoing.as_ref()) {
            queue.abandon();
        }
    }

    /// Sets the wanted session of the broker link. Its key is sent to that peer now, and a new one over each new connection.
    pub fn open_session(&self, with: Option<(NodeId, u64)>) {
        self.table.want_session(with);
    }

    /// Sets whether idle connections send fewer heartbeats, and are closed later. The ends of a connection need not agree.
    pub fn set_slow(&self, is_slow: bool) {
        self.table.is_slow.store(is_slow, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns a client for bulk requests to peers. It fails once the link is closed.
    #[must_use]
    pub fn bulk(&self) -> BulkClient {
        BulkClient { table: Arc::clone(&self.table) }
    }

    /// Returns a client for questions about files. It fails once the link is closed.
    #[must_use]
    pub fn files(&self) -> crate::FilesClient {
        crate::FilesClient { table: Arc::clone(&self.table) }
    }

    /// Closes all sockets. The port is free on return. Reports no events for that.
    pub async fn close(mut self) {
        self.end();
        // The task was aborted, so its error is expected. When it has ended, the listening socket is closed.
        let _ = (&mut self.listener).await;
        let (closed, _) = mpsc::channel(1);
        // This guard must not keep the channel open while the other guards are awaited.
        self.task_guard = closed;
        while self.ended.recv().await.is_some() {}
    }

    fn end(&self) {
        self.listener.abort();
        self.table.bulk_connections.close();
        std::mem::take(&mut *self.table.peers.lock()).values_mut().for_each(PeerState::stop_dialing);
    }
}

impl Drop for ConsensusLink {
    fn drop(&mut self) {
        self.end();
    }
}

impl PeerState {
    fn change_address(&mut self, address: String) {
        if !matches!(&self.reach, Reach::Answers(process) if process.link == address) {
            self.set_reach(Reach::Untried);
            if let Some(queue) = &self.outgoing {
                queue.abandon();
            }
        }
        if let Some(dialer) = &self.dialer {
            dialer.address.send_replace(address);
        }
    }

    fn stop_dialing(&mut self) {
        self.outgoing = None;
        self.set_reach(Reach::Untried);
        if let Some(dialer) = self.dialer.take() {
            dialer.task.abort();
        }
    }
}

#[cfg(test)]
mod bulk_tests;
#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod released_tests;
#[cfg(test)]
mod seal_tests;
#[cfg(test)]
mod tests;
