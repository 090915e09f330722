//! ROUTER ports for programs that do not know this cluster: clients connect to one port, workers to the other.
//!
//! ```text
//! program ══tcp══▶ guard ─▶ a task for each connection ─ PortCodec ─ PortBatch ──────▶ event loop
//! program ◀══tcp═══════════              └──────────── its queue ◀── OutgoingMessage ─
//! ```
//! A guard protects each port: it checks handshake and frames, and limits incoming messages. As with HTTP, one task reads and writes
//! each connection, and nothing else stands between it and the event loop. A [`PortCodec`] decodes the messages.
//!
//! **Decides:** nothing. It only transports messages.

mod connection;
mod send_queue;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use zmq::{Context, DONTWAIT, Socket};

use crate::guard::Guard;
use crate::guard::connections::ConnectionId;
use crate::guard::events::GuardEvent;
use crate::guard::port::Upstream;
use crate::guard::rules::PortRules;
use connection::{PortService, Unread};
use send_queue::SendQueues;

/// Most events of connections that wait for the event loop. Then nothing more is read.
const WAITING_EVENTS: usize = 8_192;
/// The size that the channel to the event loop needs: for those events, and for as many about undelivered messages.
pub const PORT_BATCHES: usize = 2 * WAITING_EVENTS;
/// Most messages that libzmq holds for the external program.
const HIGH_WATER: i32 = 1_000;
/// Longest pause between two attempts to connect to the external program.
const RECONNECT_LAST_MS: i32 = 1_000;

/// One of the two ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortSide {
    /// Port for clients.
    Clients,
    /// Port for workers.
    Workers,
}

/// Identifies a connection. The port assigns each routing id only once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoutingId(pub Bytes);

/// Message for a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingMessage {
    /// Port of the connection.
    pub side: PortSide,
    /// The connection.
    pub to: RoutingId,
    /// The frames, without the routing id.
    pub frames: Vec<Bytes>,
}

/// Event of a port.
#[derive(Clone, Debug)]
pub enum PortEvent<S> {
    /// A new connection, with the identity that it has sent.
    Opened {
        /// Port of the connection.
        side: PortSide,
        /// The connection.
        peer: RoutingId,
        /// The identity. May be empty.
        identity: Bytes,
    },
    /// The connection has ended.
    Closed {
        /// Port of the connection.
        side: PortSide,
        /// The connection.
        peer: RoutingId,
    },
    /// A message could not be delivered.
    Undelivered {
        /// Port of the connection.
        side: PortSide,
        /// The connection.
        peer: RoutingId,
    },
    /// A message has arrived.
    Message {
        /// The connection.
        peer: RoutingId,
        /// The decoded message.
        message: S,
    },
}

/// Events of one connection. Until the batch is dropped, they count for the limits of their port.
#[derive(Debug)]
pub struct PortBatch<S> {
    events: Vec<PortEvent<S>>,
    _unread: Option<Unread>,
}

impl<S> IntoIterator for PortBatch<S> {
    type Item = PortEvent<S>;
    type IntoIter = std::vec::IntoIter<PortEvent<S>>;

    fn into_iter(self) -> Self::IntoIter {
        self.events.into_iter()
    }
}

/// Result of decoding a message.
#[derive(Debug)]
pub struct Decoded<S> {
    /// The event for the event loop, if there is one.
    pub message: Option<S>,
    /// A reply that can be sent at once.
    pub reply: Option<Vec<Bytes>>,
}

/// Decodes the messages of both ports, in the tasks of their connections.
pub trait PortCodec: Send + 'static {
    /// Decoded message for the event loop.
    type Message: Send + 'static;
    /// Name of the ports in log lines.
    const NAME: &'static str;
    /// Owner of the ports, for error texts.
    const OWNER: &'static str;

    /// Decodes a message. `frames` do not include the routing id.
    fn decode(&mut self, side: PortSide, peer: &RoutingId, frames: &[Bytes]) -> Decoded<Self::Message>;

    /// Whether a message breaks a limit and cannot be answered. Its connection is closed after it has been decoded.
    fn is_too_large(_side: PortSide, _frames: &[Bytes]) -> bool {
        false
    }
}

/// A port could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("opening {whose} port for {side} at {address}: {why}")]
pub struct PortError {
    whose: &'static str,
    side: &'static str,
    address: String,
    why: String,
}

/// Settings for opening the ports.
pub struct PortOptions {
    /// `HOST:PORT` for clients.
    pub clients: String,
    /// `HOST:PORT` for workers.
    pub workers: String,
    /// Returns the limits of each port.
    pub rules: fn() -> PortRules,
    /// Endpoint of an external program's ROUTER socket, to which this side connects. That program only receives messages.
    pub outward: Option<String>,
}

/// The running ports. Dropping this value closes them and their connections, and then the addresses are free.
pub struct RouterPorts {
    name: &'static str,
    queues: Arc<SendQueues>,
    guards: [Guard; 2],
    /// Reports a message that could not be delivered.
    report: Box<dyn Fn(PortSide, RoutingId) + Send + Sync>,
    /// Socket to the external program. Nothing is read from it.
    outward: Option<Mutex<Socket>>,
}

impl RouterPorts {
    /// Binds both ports and sends their events to `inbox`, which has room for [`PORT_BATCHES`].
    ///
    /// # Errors
    /// [`PortError`], naming the port.
    pub fn open<W: PortCodec>(
        handle: &Handle,
        options: PortOptions,
        codec: W,
        inbox: mpsc::Sender<PortBatch<W::Message>>,
    ) -> Result<Self, PortError> {
        let PortOptions { clients, workers, rules, outward } = options;
        let failed = |side: &'static str, address: &str, why: &dyn std::fmt::Display| PortError {
            whose: W::OWNER,
            side,
            address: address.to_owned(),
            why: why.to_string(),
        };
        let (queues, codec) = (Arc::<SendQueues>::default(), Arc::new(Mutex::new(codec)));
        let open = |side: PortSide, side_name: &'static str, address: &str| {
            let service = PortService {
                side,
                codec: Arc::clone(&codec),
                inbox: inbox.clone(),
                // Each port has its own share, so that many requests do not keep results out.
                room: Arc::new(Semaphore::new(WAITING_EVENTS / 2)),
                queues: Arc::clone(&queues),
            };
            let on_event = move |event| {
                if let GuardEvent::Refused { address, why } = event {
                    tracing::warn!(%address, %why, ?side, "{}: a connection was refused", W::NAME);
                }
            };
            let guard =
                Guard::open_before(handle, address, Upstream::Service(Arc::new(service)), rules(), on_event);
            guard.map_err(|error| failed(side_name, address, &error))
        };
        let guards =
            [open(PortSide::Clients, "clients", &clients)?, open(PortSide::Workers, "workers", &workers)?];
        let connect =
            |endpoint: &String| outward_socket(endpoint).map_err(|error| failed("monitor", endpoint, &error));
        let outward = outward.as_ref().map(connect).transpose()?.map(Mutex::new);
        let report = Box::new(move |side, peer| {
            // If there is no room, the end of the connection is reported nevertheless.
            let _ = inbox
                .try_send(PortBatch { events: vec![PortEvent::Undelivered { side, peer }], _unread: None });
        });
        Ok(Self { name: W::NAME, queues, guards, report, outward })
    }

    /// The bound address of a port.
    #[must_use]
    pub fn address(&self, side: PortSide) -> std::net::SocketAddr {
        self.guards[side as usize].address()
    }

    /// Sends a message. Drops it if the peer is gone or too many messages wait for it.
    pub fn send(&self, OutgoingMessage { side, to, frames }: OutgoingMessage) {
        if !ConnectionId::from_routing_id(&to.0).is_some_and(|conn| self.queues.push(conn, frames)) {
            (self.report)(side, to);
        }
    }

    /// Sends a message to the external program. The first frame is the program's name. The message
    /// is lost if the program is not connected.
    pub fn send_outward(&self, frames: Vec<Bytes>) {
        let Some(socket) = &self.outward else { return };
        let socket = socket.lock();
        if let Err(error) = socket.send_multipart(frames.iter().map(|frame| &frame[..]), DONTWAIT) {
            tracing::debug!(%error, "{}: a message outward was lost", self.name);
        }
    }

    /// Closes ports and connections. When this returns, the ports are free.
    pub fn close(self) {
        drop(self);
    }
}

impl Drop for RouterPorts {
    fn drop(&mut self) {
        if let Some(outward) = self.outward.take() {
            // Closing its context may take long. If no thread can be started, it is dropped here.
            let _ = std::thread::Builder::new().spawn(move || drop(outward));
        }
        if self.queues.dropped() > 0 {
            tracing::warn!(dropped = self.queues.dropped(), "{}: letters found no room", self.name);
        }
    }
}

/// Creates a socket that connects to `endpoint`. It has its own context, so that a slow name lookup does not delay other sockets.
fn outward_socket(endpoint: &str) -> zmq::Result<Socket> {
    let socket = Context::new().socket(zmq::ROUTER)?;
    socket.set_linger(0)?;
    socket.set_rcvhwm(HIGH_WATER)?;
    socket.set_sndhwm(HIGH_WATER)?;
    socket.set_reconnect_ivl_max(RECONNECT_LAST_MS)?;
    socket.connect(endpoint)?;
    Ok(socket)
}
