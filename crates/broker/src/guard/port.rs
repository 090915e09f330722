//! State shared by all connections of one guard, and functions for the sockets of a connection.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use std::{fmt, io};

use bytes::Bytes;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::tcp::WriteHalf;
use tokio::net::{TcpStream, UnixStream};

use crate::guard::ReadAck;
use crate::guard::budget::ByteBudget;
use crate::guard::connections::{ConnectionId, ConnectionSlots};
use crate::guard::events::{GuardCounters, GuardEvent, RefusalLog};
use crate::guard::limits;
use crate::guard::private_socket::PrivateSocket;
use crate::guard::reader::{CloseReason, PeerReader};
use crate::guard::rules::{PortRules, Refusal};

/// What gets the messages of a guard's peers.
pub(crate) enum Upstream {
    /// A socket of libzmq. Its READY command gets the `property`.
    Socket { socket: PrivateSocket, property: Option<&'static str> },
    /// Code of this package.
    Service(Arc<dyn PeerService>),
}

/// Serves peers that have identified themselves.
pub(crate) trait PeerService: Send + Sync {
    /// Answers the peer's READY command and serves it until its connection ends.
    fn serve<'a>(
        &'a self,
        peer: IdentifiedPeer<'a>,
        writer: WriteHalf<'a>,
    ) -> Pin<Box<dyn Future<Output = CloseReason> + Send + 'a>>;
}

/// A peer after its READY command.
pub(crate) struct IdentifiedPeer<'a> {
    pub(crate) conn: ConnectionId,
    pub(crate) identity: Bytes,
    pub(crate) reader: PeerReader<'a>,
    /// Checked input that has arrived together with the READY command.
    pub(crate) input: Vec<u8>,
    pub(crate) read_ack: ReadAck,
}

pub(crate) struct GuardedPort {
    pub(crate) rules: Arc<PortRules>,
    pub(crate) upstream: Upstream,
    pub(crate) slots: Arc<ConnectionSlots>,
    /// `None`: unread bytes are not counted.
    pub(crate) budget: Option<Arc<ByteBudget>>,
    pub(crate) counters: GuardCounters,
    pub(crate) refusal_log: RefusalLog,
    pub(crate) on_event: Box<dyn Fn(GuardEvent) + Send + Sync>,
}

impl GuardedPort {
    pub(crate) fn notify(&self, event: GuardEvent) {
        (self.on_event)(event);
    }

    /// Counts a refusal, and reports it unless the same was reported recently.
    pub(crate) fn refuse(&self, address: SocketAddr, why: Refusal) {
        self.counters.refused[why as usize].fetch_add(1, Ordering::Relaxed);
        if self.refusal_log.should_report(address.ip(), why, Instant::now()) {
            self.notify(GuardEvent::Refused { address, why });
        }
    }
}

impl fmt::Debug for GuardedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuardedPort").field("rules", &self.rules).finish_non_exhaustive()
    }
}

/// Reads available bytes. Empty if the other side has closed. Holds no buffer while it waits.
pub(crate) async fn read_some(stream: &UnixStream) -> io::Result<Vec<u8>> {
    loop {
        stream.readable().await?;
        let mut buffer = vec![0; limits::READ_BYTES];
        match stream.try_read(&mut buffer) {
            Ok(read) => {
                buffer.truncate(read);
                return Ok(buffer);
            }
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Whether the same call may succeed if it is repeated.
pub(crate) fn is_temporary(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Sends small messages at once, and detects peers that are dead or do not read.
pub(crate) fn prepare(peer: &TcpStream) -> io::Result<()> {
    peer.set_nodelay(true)?;
    setsockopt(peer, sockopt::KeepAlive, &true)?;
    setsockopt(peer, sockopt::TcpKeepIdle, &limits::KEEPALIVE_IDLE_S)?;
    setsockopt(peer, sockopt::TcpKeepInterval, &limits::KEEPALIVE_INTERVAL_S)?;
    setsockopt(peer, sockopt::TcpKeepCount, &limits::KEEPALIVE_PROBES)?;
    setsockopt(peer, sockopt::TcpUserTimeout, &limits::USER_TIMEOUT_MS)?;
    Ok(())
}

#[cfg(test)]
mod stream_tests {
    use nix::sys::socket::getsockopt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn dead_hosts_and_hosts_that_do_not_read_are_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        prepare(&peer).unwrap();
        assert!(peer.nodelay().unwrap());
        assert!(getsockopt(&peer, sockopt::KeepAlive).unwrap());
        assert_eq!(getsockopt(&peer, sockopt::TcpKeepIdle).unwrap(), limits::KEEPALIVE_IDLE_S);
        assert_eq!(getsockopt(&peer, sockopt::TcpKeepInterval).unwrap(), limits::KEEPALIVE_INTERVAL_S);
        assert_eq!(getsockopt(&peer, sockopt::TcpKeepCount).unwrap(), limits::KEEPALIVE_PROBES);
        assert_eq!(getsockopt(&peer, sockopt::TcpUserTimeout).unwrap(), limits::USER_TIMEOUT_MS);
    }
}
