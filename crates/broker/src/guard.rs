//! Guard for public ZeroMQ ports: refuses connections and messages that libzmq cannot refuse.
//!
//! ```text
//!                         ┌───────────────── guard ──────────────────┐
//!   peer ══tcp══▶ listener│ slots ─▶ relay ─▶ zmtp: greeting, READY, │══unix socket══▶ libzmq ROUTER,
//!   peer ◀════════════════│          │        frames; rewritten READY│◀══════════════  PULL or XPUB
//!                         └──────────│───────────────────────────────┘                    │
//!                                    └─ GuardEvent: Opened, Closed, Refused ────────────▶ program
//!                                       budget ◀────── acknowledge(conn, bytes) ──────────┘
//! ```
//!
//! libzmq limits only single frames. One message of many frames can fill the memory, peers of old protocols and
//! browsers stay connected forever, and of two peers with the same identity the second is ignored. So the guard reads
//! each peer first. It gives libzmq a separate routing id for each connection ([`ConnectionId`]), so that the program
//! can distinguish connections, and it reports the end of each connection.
//!
//! The ROUTER ports for clients and workers need nothing more of libzmq, so they take each peer over after its handshake
//! ([`Upstream::Service`]).
//!
//! **Decides:** who may connect, how large and how slow a message may be, how many bytes may be unread.
//! **May not touch:** the content of messages. They are passed on unchanged, and never held as a whole.
//! **Driven by:** connections to its port; [`ReadAck::acknowledge`].
//! **Leaves out:** encryption and passwords (mechanism NULL only), protocols before ZMTP 3.0, and checks of what
//! libzmq sends to peers.

mod budget;
pub(crate) mod connections;
pub(crate) mod events;
pub(crate) mod limits;
pub(crate) mod port;
pub(crate) mod private_socket;
pub(crate) mod probe;
pub(crate) mod reader;
mod relay;
pub(crate) mod rules;
pub(crate) mod zmtp;

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use nix::sys::socket::{Backlog, listen};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};

use budget::ByteBudget;
use connections::{ConnectionId, ConnectionSlots, PROCESS_SLOTS, process_slots};
use events::{GuardCounters, GuardEvent, GuardStats, RefusalLog};
use port::{GuardedPort, Upstream};
use private_socket::PrivateSocket;
use relay::relay;
use rules::{GuardError, PortRules, Refusal};

/// An open guard. Dropping it closes the port and all connections at once, without waiting, and then the address is free. Each
/// connection that was reported as opened is reported as closed.
#[derive(Debug)]
pub struct Guard {
    address: SocketAddr,
    port: Arc<GuardedPort>,
    listener: SharedListener,
    task: AbortHandle,
}

/// Reports to a guard what the program has received. Cheap to clone, for use on any thread.
#[derive(Clone, Debug)]
pub struct ReadAck {
    budget: Option<Arc<ByteBudget>>,
}

impl ReadAck {
    /// The program has received this many bytes of message bodies from that connection.
    pub fn acknowledge(&self, conn: ConnectionId, bytes: usize) {
        if let Some(budget) = &self.budget {
            budget.acknowledge(conn, bytes);
        }
    }
}

/// Reads the metrics of a guard that another thread owns. Cheap to clone. Still works after the guard is closed.
#[derive(Clone, Debug)]
pub struct StatsReader {
    port: Arc<GuardedPort>,
}

impl StatsReader {
    /// Current metrics.
    #[must_use]
    pub fn stats(&self) -> GuardStats {
        let GuardedPort { slots, budget, counters, .. } = &*self.port;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        GuardStats {
            connections: slots.taken(),
            opened: read(&counters.opened),
            bytes: read(&counters.bytes),
            unread_bytes: budget.as_ref().map_or(0, |budget| budget.held_bytes()),
            given_up_bytes: read(&counters.given_up_bytes),
            refused: Refusal::ALL.iter().copied().zip(counters.refused.iter().map(read)).collect(),
        }
    }
}

impl Guard {
    /// Binds `address` now and serves it on `handle`. The format is `HOST:PORT`, optionally after `tcp://`. The host
    /// may be `*`, and the port 0 or `*`. libzmq may bind the socket behind the guard before or after this call.
    ///
    /// `on_event` receives the events of connections. It is called from the tasks that serve them, so it must not block.
    /// The events of one connection come in order: [`GuardEvent::Opened`] before any byte of a message can reach
    /// libzmq.
    ///
    /// # Errors
    /// [`GuardError`], naming the address or the rule.
    pub fn open(
        handle: &Handle,
        address: &str,
        upstream: &PrivateSocket,
        rules: PortRules,
        on_event: impl Fn(GuardEvent) + Send + Sync + 'static,
    ) -> Result<Self, GuardError> {
        let upstream = Upstream::Socket { socket: upstream.clone(), property: None };
        Self::open_before(handle, address, upstream, rules, on_event)
    }

    /// Like [`Guard::open`], without events. The port's READY command has a further `property`, which
    /// [`probe_pull_port`](crate::probe_pull_port) finds.
    ///
    /// # Errors
    /// [`GuardError`], naming the address or the rule.
    pub fn open_with_property(
        handle: &Handle,
        address: &str,
        upstream: &PrivateSocket,
        rules: PortRules,
        property: &'static str,
    ) -> Result<Self, GuardError> {
        let upstream = Upstream::Socket { socket: upstream.clone(), property: Some(property) };
        Self::open_before(handle, address, upstream, rules, |_| {})
    }

    pub(crate) fn open_before(
        handle: &Handle,
        address: &str,
        upstream: Upstream,
        rules: PortRules,
        on_event: impl Fn(GuardEvent) + Send + Sync + 'static,
    ) -> Result<Self, GuardError> {
        rules.check()?;
        let failed = |cause| GuardError::Bind { address: address.to_string(), cause };
        let listener = bind(address).map_err(failed)?;
        let bound_address = listener.local_addr().map_err(failed)?;
        let listener = {
            let _runtime = handle.enter();
            TcpListener::from_std(listener).map_err(failed)?
        };
        let slots = process_slots();
        if slots < rules.connections {
            let wanted = rules.connections;
            tracing::info!(%address, wanted, seats = slots, "the limit of open files leaves fewer connections than wanted");
        }
        let port = Arc::new(GuardedPort {
            upstream,
            slots: Arc::new(ConnectionSlots::new(
                rules.connections,
                rules.connections_per_address,
                slots,
                &PROCESS_SLOTS,
            )),
            budget: rules.counts_unread().then(|| Arc::new(ByteBudget::new(rules.unread_bytes))),
            counters: GuardCounters::default(),
            refusal_log: RefusalLog::default(),
            on_event: Box::new(on_event),
            rules: Arc::new(rules),
        });
        let shared_listener = Arc::new(Mutex::new(Some(listener)));
        let task = handle.spawn(serve(Arc::clone(&port), Arc::clone(&shared_listener))).abort_handle();
        Ok(Self { address: bound_address, port, listener: shared_listener, task })
    }

    /// The bound address, with the actual port if the system chose it.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// For a thread that receives messages while another thread owns the guard.
    #[must_use]
    pub fn read_ack(&self) -> ReadAck {
        ReadAck { budget: self.port.budget.clone() }
    }

    /// For reading the metrics, also while another thread owns the guard.
    #[must_use]
    pub fn stats_reader(&self) -> StatsReader {
        StatsReader { port: Arc::clone(&self.port) }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        *self.listener.lock() = None;
        self.task.abort();
    }
}

/// The listening socket. It can be closed while a task waits for connections.
type SharedListener = Arc<Mutex<Option<TcpListener>>>;

/// Accepts the next connection. `None` if the socket was closed.
async fn accept(listener: &SharedListener) -> Option<io::Result<(TcpStream, SocketAddr)>> {
    std::future::poll_fn(|context| match &*listener.lock() {
        Some(listener) => listener.poll_accept(context).map(Some),
        None => Poll::Ready(None),
    })
    .await
}

fn bind(address: &str) -> io::Result<StdListener> {
    let address = address.strip_prefix("tcp://").unwrap_or(address);
    let (host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    // ZeroMQ addresses use `*` for "any".
    let host = if host == "*" { "0.0.0.0" } else { host };
    let port = if port == "*" { "0" } else { port };
    let listener = StdListener::bind(format!("{host}:{port}"))?;
    listener.set_nonblocking(true)?;
    listen(&listener, Backlog::new(limits::BACKLOG)?)?;
    Ok(listener)
}

/// Accepts connections until the socket is closed. Dropping this future ends all relays.
async fn serve(port: Arc<GuardedPort>, listener: SharedListener) {
    let mut relays = JoinSet::new();
    loop {
        tokio::select! {
            accepted = accept(&listener) => match accepted {
                None => return,
                Some(Ok((peer, address))) => {
                    admit(&port, &mut relays, peer, address);
                    // The new peer is served before the next connection can evict it.
                    tokio::task::yield_now().await;
                }
                // Accepting failed, or there was no file descriptor for the connection.
                Some(Err(_)) => tokio::time::sleep(limits::ACCEPT_PAUSE).await,
            },
            _ = relays.join_next(), if !relays.is_empty() => {}
        }
    }
}

fn admit(port: &Arc<GuardedPort>, relays: &mut JoinSet<()>, peer: TcpStream, address: SocketAddr) {
    let conn = ConnectionId::next();
    match port.slots.take(conn, address.ip()) {
        Ok(slot) => {
            relays.spawn(relay(Arc::clone(port), slot, peer, address, conn));
        }
        Err(why) => port.refuse(address, why),
    }
}
