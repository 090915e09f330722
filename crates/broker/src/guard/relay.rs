//! Relay of one connection between a peer and libzmq.
//!
//! ```text
//!   peer ──▶ PeerReader: reads, checks, limits ──▶ libzmq      first future
//!   peer ◀─────────── unchanged bytes ◀─────────── libzmq      second future
//! ```
//! The connection to libzmq is opened only after a valid greeting of the peer. If one side ends, the other is closed
//! too. But libzmq may first read what was already passed on: the guard only shuts down its sending direction,
//! because closing the socket while libzmq's queue is full would lose the rest.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::tcp::WriteHalf;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::guard::ReadAck;
use crate::guard::connections::{ConnectionId, ConnectionSlot};
use crate::guard::events::GuardEvent;
use crate::guard::limits;
use crate::guard::port::{GuardedPort, IdentifiedPeer, PeerService, Upstream, prepare, read_some};
use crate::guard::reader::{CloseReason, PeerReader};
use crate::guard::rules::Refusal;
use crate::guard::zmtp::{GREETING_BYTES, OWN_GREETING, PeerMetadata, ready_with};

/// Reports the end of a connection that was reported as opened, however it ends.
struct CloseNotice {
    port: Arc<GuardedPort>,
    conn: ConnectionId,
    opened: AtomicBool,
}

impl CloseNotice {
    /// Reports that the peer has identified itself. Returns false if it was evicted just before.
    fn open(&self, slot: &mut ConnectionSlot, metadata: PeerMetadata, address: SocketAddr) -> bool {
        if !slot.mark_identified() {
            return false;
        }
        self.opened.store(true, Ordering::Relaxed);
        self.port.counters.opened.fetch_add(1, Ordering::Relaxed);
        let PeerMetadata { identity, kind } = metadata;
        self.port.notify(GuardEvent::Opened { conn: self.conn, identity, address, kind });
        true
    }
}

impl Drop for CloseNotice {
    fn drop(&mut self) {
        if self.opened.load(Ordering::Relaxed) {
            self.port.notify(GuardEvent::Closed { conn: self.conn });
        }
    }
}

/// Serves a peer until one side ends.
pub(crate) async fn relay(
    port: Arc<GuardedPort>,
    mut slot: ConnectionSlot,
    mut peer: TcpStream,
    address: SocketAddr,
    conn: ConnectionId,
) {
    let close_notice = CloseNotice { port: Arc::clone(&port), conn, opened: AtomicBool::new(false) };
    let mut libzmq = None;
    let evicted = slot.evicted();
    let reason = tokio::select! {
        reason = serve(&port, &close_notice, &mut slot, &mut peer, address, &mut libzmq) => reason,
        () = evicted.notified() => CloseReason::Refused(Refusal::Evicted),
    };
    if let CloseReason::Refused(why) = reason {
        port.refuse(address, why);
    }
    drop(peer);
    let opened = close_notice.opened.load(Ordering::Relaxed);
    drop(close_notice);
    if opened && let Some(libzmq) = libzmq {
        drain(libzmq).await;
    }
    if let Some(budget) = &port.budget {
        budget.discard_unfinished(conn);
        // If the peer was not reported as opened, libzmq has received nothing from it.
        let linger = if opened { limits::LINGER } else { Duration::ZERO };
        let given_up = budget.drained(conn, linger).await;
        port.counters.given_up_bytes.fetch_add(given_up as u64, Ordering::Relaxed);
    }
    drop(slot);
}

async fn serve(
    port: &Arc<GuardedPort>,
    close_notice: &CloseNotice,
    slot: &mut ConnectionSlot,
    peer: &mut TcpStream,
    address: SocketAddr,
    libzmq: &mut Option<UnixStream>,
) -> CloseReason {
    let handshake_deadline = Instant::now() + port.rules.handshake_timeout;
    let (from_peer, mut to_peer) = peer.split();
    let mut reader =
        PeerReader::new(from_peer.as_ref(), close_notice.conn, Arc::clone(port), handshake_deadline);
    let mut out = Vec::new();
    if let Err(reason) = exchange_greetings(&mut reader, slot, &mut to_peer, &mut out).await {
        return reason;
    }
    let (socket, property) = match &port.upstream {
        Upstream::Socket { socket, property } => (socket, *property),
        Upstream::Service(service) => {
            return hand_over(&**service, close_notice, slot, (to_peer, address), reader, out).await;
        }
    };
    let (from_libzmq, mut to_libzmq) = match socket.connect(handshake_deadline).await {
        Ok(stream) => libzmq.insert(stream).split(),
        Err(error) => {
            tracing::warn!(%address, %error, "no connection to the socket behind the gate");
            return CloseReason::Refused(Refusal::Upstream);
        }
    };
    let ready = Notify::new();
    let forward_to_libzmq = async {
        loop {
            let mut begin = 0;
            if let Some((metadata, end)) = reader.parser.take_metadata() {
                if !close_notice.open(slot, metadata, address) {
                    return CloseReason::Refused(Refusal::Evicted);
                }
                let (handshake, _) = out.split_at_checked(end).unwrap_or_default();
                if to_libzmq.write_all(handshake).await.is_err() {
                    return CloseReason::Gone;
                }
                // libzmq rejects messages that arrive before it has sent its own READY command.
                ready.notified().await;
                begin = end;
            }
            let start = Instant::now();
            if to_libzmq.write_all(out.get(begin..).unwrap_or_default()).await.is_err() {
                return CloseReason::Gone;
            }
            reader.exclude_wait_since(start);
            out = Vec::new();
            if let Err(reason) = reader.next(&mut out).await {
                return reason;
            }
        }
    };
    tokio::select! {
        reason = forward_to_libzmq => reason,
        reason = forward_to_peer(from_libzmq.as_ref(), to_peer, property, &ready) => reason,
    }
}

/// Reads up to the peer's READY command, and leaves the rest to the service.
async fn hand_over<'a>(
    service: &'a dyn PeerService,
    close_notice: &CloseNotice,
    slot: &mut ConnectionSlot,
    (writer, address): (WriteHalf<'a>, SocketAddr),
    mut reader: PeerReader<'a>,
    mut input: Vec<u8>,
) -> CloseReason {
    let (metadata, end) = loop {
        if let Some(identified) = reader.parser.take_metadata() {
            break identified;
        }
        if let Err(reason) = reader.next(&mut input).await {
            return reason;
        }
    };
    let identity = metadata.identity.clone();
    if !close_notice.open(slot, metadata, address) {
        return CloseReason::Refused(Refusal::Evicted);
    }
    let input = input.split_off(end.min(input.len()));
    let (conn, read_ack) = (close_notice.conn, ReadAck { budget: close_notice.port.budget.clone() });
    service.serve(IdentifiedPeer { conn, identity, reader, input, read_ack }, writer).await
}

/// Exchanges greetings. Both sides send theirs at once; the guard sends the same as libzmq.
async fn exchange_greetings(
    reader: &mut PeerReader<'_>,
    slot: &mut ConnectionSlot,
    peer: &mut WriteHalf<'_>,
    out: &mut Vec<u8>,
) -> Result<(), CloseReason> {
    prepare(reader.peer).map_err(|_| CloseReason::Gone)?;
    // 64 bytes always fit into the send buffer of a new connection.
    peer.write_all(&OWN_GREETING).await.map_err(|_| CloseReason::Gone)?;
    while !reader.parser.greeting_done() {
        reader.next(out).await?;
        if reader.parser.speaks_zeromq() {
            slot.mark_speaking();
        }
    }
    Ok(())
}

/// Forwards from libzmq to the peer. If the peer can no longer be written to, this waits forever, so that earlier
/// messages of the peer are still read. Notifies `ready` when libzmq has sent its READY command.
async fn forward_to_peer(
    libzmq: &UnixStream,
    mut peer: WriteHalf<'_>,
    property: Option<&str>,
    ready: &Notify,
) -> CloseReason {
    let mut handshake = Some(Vec::new());
    loop {
        let Ok(mut bytes) = read_some(libzmq).await else { return CloseReason::Gone };
        if bytes.is_empty() {
            return CloseReason::Gone;
        }
        if let Some(begun) = &mut handshake {
            begun.append(&mut bytes);
            // The guard has already sent a greeting to the peer.
            let after_greeting = begun.get(GREETING_BYTES..).unwrap_or_default();
            let Some(complete) = ready_with(after_greeting, property) else { continue };
            (bytes, handshake) = (complete, None);
            ready.notify_one();
        }
        if peer.write_all(&bytes).await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Ends the input of libzmq and waits until it has read everything and closes. Drops its remaining output.
async fn drain(mut libzmq: UnixStream) {
    if libzmq.shutdown().await.is_err() {
        return;
    }
    // libzmq does not read while the program is behind, so the wait is limited.
    let _ = timeout(limits::LINGER, async {
        while read_some(&libzmq).await.is_ok_and(|bytes| !bytes.is_empty()) {}
    })
    .await;
}
