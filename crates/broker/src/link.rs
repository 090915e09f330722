//! The broker link (port 9990): sends requests, reports and results to the leader, and attempts and answers back. Uses ZeroMQ.
//!
//! ```text
//! this node ─ to_master ──────▶ DEALER ════ tcp ════▶ ROUTER of the leader ─▶ LinkMessage::ToMaster
//! LinkMessage::ToNode ◀──────── DEALER ◀═══ tcp ════  ROUTER ◀─ to_node(peer, session)
//! ```
//!
//! Every node binds a ROUTER. A node that is not the leader drops what arrives there (outside this module). Each session with
//! a leader has its own DEALER and its own key, which the consensus link transfers (`transport`). Messages are numbered
//! and encrypted with this key. Messages of ended sessions, repeated messages and messages without the right key are dropped
//! and counted. One thread owns the sockets.
//!
//! A message may be lost (full queue, broken connection, lost leader), but is never delivered twice. A sender that needs an
//! answer must repeat its message. A leader does not use this link to talk to itself.
//!
//! **Leaves out:** who gets a key (the consensus link), and whether a message has the right term (the node core).

mod mailbox;
mod parts;
pub(crate) mod session_key;
mod sessions;
mod thread;

use std::net::ToSocketAddrs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use protocol::limits::MESSAGE_BYTES;
use protocol::{Envelope, NodeId, ToMaster, ToNode};
use system::threads;
use zmq::Context;

use mailbox::{LinkMailbox, Recipient};
use session_key::SessionKeySink;
use thread::{IO_THREADS, LinkThread, ROUTER_THREAD, configure};

use crate::DialingContext;

/// Time limit for closing the sockets. The port is free long before, whatever a name lookup takes.
const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// The leader to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderEndpoint {
    /// Node id of the leader.
    pub node: NodeId,
    /// `HOST:PORT` of its broker link. A name is resolved at each attempt to connect, to IPv4. IPv6 is given as `[ADDRESS]:PORT`.
    pub address: String,
    /// Random number of the session on this connection.
    pub session: u64,
}

/// Message received from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkMessage {
    /// Message of a node that considers this node the leader.
    ToMaster {
        /// Content.
        envelope: Envelope<ToMaster>,
    },
    /// Message of the leader, in the current session.
    ToNode {
        /// Content.
        envelope: Envelope<ToNode>,
    },
    /// Much data is arriving, in either direction. Other messages may wait behind it.
    Arriving {
        /// The sender.
        from: NodeId,
        /// The session.
        session: u64,
    },
}

/// The queue for this peer was full, and all its messages were dropped. Later messages can be queued again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("queueing a broker message: the peer's queue was full and is dropped")]
pub struct RecipientFull;

/// The broker link could not be started.
#[derive(Debug, thiserror::Error)]
#[error("binding the broker link to {address}: {why}")]
pub struct BrokerLinkError {
    /// Address.
    pub address: String,
    /// Reason.
    pub why: String,
}

/// The running broker link. Dropping it closes the link.
#[derive(Debug)]
pub struct BrokerLink {
    address: String,
    mailbox: Arc<LinkMailbox>,
    thread: Option<JoinHandle<()>>,
    /// Whether all nodes can join [`parts`].
    may_split: AtomicBool,
    split_messages: AtomicU64,
}

impl BrokerLink {
    /// Binds `bind` (`tcp://HOST:PORT`). `on_messages` is called on the link's own thread and must not block. It takes the
    /// batch, or returns it if the inbox is full (`tx.try_send(batch).map_err(|e| e.into_inner())`). Then the batch is offered
    /// again, and nothing is read in the meantime. `stats` counts dropped messages.
    ///
    /// # Errors
    /// [`BrokerLinkError`], which names the address.
    pub fn start(
        bind: &str,
        on_messages: impl Fn(Vec<LinkMessage>) -> Result<(), Vec<LinkMessage>> + Send + 'static,
        stats: BrokerLinkStats,
    ) -> Result<BrokerLink, BrokerLinkError> {
        let failed = |why: String| BrokerLinkError { address: bind.to_owned(), why };
        let context = DialingContext::new(CLOSE_TIMEOUT);
        context.set_io_threads(IO_THREADS).map_err(|error| failed(error.to_string()))?;
        let router = bind_router(&context, bind).map_err(failed)?;
        let address = match router.get_last_endpoint() {
            Ok(Ok(address)) => address,
            Ok(Err(_)) => return Err(failed("its address is not valid UTF-8".to_owned())),
            Err(error) => return Err(failed(error.to_string())),
        };
        let mailbox = Arc::new(LinkMailbox::new().map_err(|error| failed(error.to_string()))?);
        let link_thread = LinkThread::new(context, router, Arc::clone(&mailbox), on_messages, stats);
        let thread = threads::spawn("broker-link", move || link_thread.run());
        let thread = thread.map_err(|error| failed(error.to_string()))?;
        Ok(BrokerLink {
            address,
            mailbox,
            thread: Some(thread),
            may_split: AtomicBool::new(false),
            split_messages: AtomicU64::new(0),
        })
    }

    /// Returns the bound address (`tcp://HOST:PORT`), with the actual port if the system chose it.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the receiver for session keys from the consensus link. Without a key, nothing is sent or accepted.
    #[must_use]
    pub fn keys(&self) -> Arc<dyn SessionKeySink> {
        Arc::clone(&self.mailbox) as Arc<dyn SessionKeySink>
    }

    /// Says which level the cluster has.
    pub fn set_level(&self, level: u16) {
        self.may_split.store(level >= protocol::flow::LEVEL, Ordering::Relaxed);
    }

    /// Connects to a leader with a new session, or to none. Drops messages that wait for the previous leader.
    pub fn follow(&self, leader: Option<LeaderEndpoint>) {
        self.mailbox.follow(leader);
    }

    /// Queues `native::encode(&Envelope<ToMaster>)` for the current leader. The message is dropped if there is none, and waits
    /// until the leader has this node's key. Never blocks.
    ///
    /// # Errors
    /// [`RecipientFull`].
    pub fn send_to_master(&self, envelope: Vec<u8>) -> Result<(), RecipientFull> {
        self.put(Recipient::Master, envelope)
    }

    /// Queues `native::encode(&Envelope<ToNode>)` for a node that has sent a message in this
    /// session, and drops it otherwise. Never blocks.
    ///
    /// # Errors
    /// [`RecipientFull`].
    pub fn send_to_node(&self, peer: NodeId, session: u64, envelope: Vec<u8>) -> Result<(), RecipientFull> {
        self.put(Recipient::Node(peer, session), envelope)
    }

    fn put(&self, to: Recipient, envelope: Vec<u8>) -> Result<(), RecipientFull> {
        if envelope.len() > MESSAGE_BYTES {
            // ZeroMQ would drop the message silently and close the connection.
            tracing::error!(
                ?to,
                bytes = envelope.len(),
                "broker link: a message is larger than any may be, it is dropped"
            );
            return Ok(());
        }
        if envelope.len() <= parts::PART_BYTES || !self.may_split.load(Ordering::Relaxed) {
            return self.mailbox.put(to, envelope);
        }
        let number = self.split_messages.fetch_add(1, Ordering::Relaxed);
        for part in parts::split(number, &envelope) {
            self.mailbox.put(to, part)?;
        }
        Ok(())
    }

    /// Closes the sockets and ends the thread. When this returns, the port is free.
    pub fn close(self) {
        drop(self);
    }
}

impl Drop for BrokerLink {
    fn drop(&mut self) {
        self.mailbox.close();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("broker link: its thread ended by a panic");
        }
    }
}

/// Resolves the name and binds a ROUTER, because ZeroMQ does not resolve names when it binds.
fn bind_router(context: &Context, bind: &str) -> Result<zmq::Socket, String> {
    let host_port = bind.strip_prefix("tcp://").ok_or("expected a tcp:// address")?;
    let mut addresses: Vec<_> = host_port.to_socket_addrs().map_err(|error| error.to_string())?.collect();
    addresses.sort_by_key(std::net::SocketAddr::is_ipv6);
    let address = addresses.first().ok_or("the name has no address")?;
    let make = || {
        let router = context.socket(zmq::ROUTER)?;
        configure(&router, address.is_ipv6())?;
        router.set_affinity(ROUTER_THREAD)?;
        router.set_router_mandatory(true)?;
        router.bind(&format!("tcp://{address}"))?;
        Ok(router)
    };
    make().map_err(|error: zmq::Error| error.to_string())
}

/// Why a message was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// Its session has ended or never existed, or an earlier part of it was lost with a connection.
    Ended,
    /// Its number is not higher than that of an accepted message: it was repeated or overtaken.
    Repeated,
    /// It was not encrypted with the key of its session.
    Forged,
    /// It does not follow the protocol.
    Unreadable,
    /// Its receiver cannot be reached.
    Unsent,
}

impl DropReason {
    /// All reasons.
    pub const ALL: [DropReason; 5] = [
        DropReason::Ended,
        DropReason::Repeated,
        DropReason::Forged,
        DropReason::Unreadable,
        DropReason::Unsent,
    ];

    /// Returns the word for this reason in metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            DropReason::Ended => "ended",
            DropReason::Repeated => "repeated",
            DropReason::Forged => "forged",
            DropReason::Unreadable => "unreadable",
            DropReason::Unsent => "unsent",
        }
    }
}

/// Messages that the broker link dropped since the process started.
#[derive(Clone, Debug, Default)]
pub struct BrokerLinkStats(Arc<[AtomicU64; DropReason::ALL.len()]>);

impl BrokerLinkStats {
    fn count(&self, why: DropReason) {
        self.0[why as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many messages were dropped for this reason.
    #[must_use]
    pub fn dropped(&self, why: DropReason) -> u64 {
        self.0[why as usize].load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests;
