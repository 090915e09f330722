//! Guard of the pub/sub port: admits only subscribers and counts them.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker::{Guard, GuardError, GuardEvent, PortRules, PrivateSocket, SocketType};
use parking_lot::{Condvar, Mutex};
use system::open_files::guard_connections;
use tokio::runtime::Handle;

use super::limits::{
    CONNECTIONS, CONNECTIONS_AN_ADDRESS, HANDSHAKE, SUBSCRIPTION, SUBSCRIPTION_BYTES, SUBSCRIPTIONS,
};

/// Name of the private socket behind the guard.
const SOCKET: &str = "news";

/// Open guard of a private socket that is bound later. Dropping it closes the public port.
#[derive(Debug)]
pub(super) struct GuardedSocket {
    guard: Guard,
    upstream: PrivateSocket,
    subscribers: Arc<SubscriberCount>,
}

impl GuardedSocket {
    /// Opens the public port at `endpoint` (`tcp://HOST:PORT`). The private socket's file will be in `folder`.
    ///
    /// # Errors
    /// A text with the reason, without the address.
    pub(super) fn open(handle: &Handle, folder: &Path, endpoint: &str) -> Result<Self, String> {
        let address = resolved(endpoint)?;
        let upstream = PrivateSocket::in_folder(folder, SOCKET).map_err(|error| error.to_string())?;
        let subscribers = Arc::new(SubscriberCount::default());
        let counted = Arc::clone(&subscribers);
        let guard = Guard::open(handle, &address.to_string(), &upstream, rules(), move |event| match event {
            GuardEvent::Opened { .. } => counted.add(1),
            GuardEvent::Closed { .. } => counted.add(-1),
            GuardEvent::Refused { address, why } => {
                tracing::warn!(%address, %why, "news: a connection was refused");
            }
        });
        let guard = guard.map_err(|error| match error {
            // The caller adds the address.
            GuardError::Bind { cause, .. } => cause.to_string(),
            error => error.to_string(),
        })?;
        Ok(Self { guard, upstream, subscribers })
    }

    /// Returns the address of the public port, with the actual port if the system chose it.
    pub(super) fn address(&self) -> String {
        format!("tcp://{}", self.guard.address())
    }

    /// Returns the endpoint at which the private socket must be bound.
    pub(super) fn private_endpoint(&self) -> String {
        self.upstream.endpoint()
    }

    /// Waits, after the private socket is closed, until all connections have ended. Each one ends when its subscriber has
    /// received everything that had left the socket. Waits no longer than `timeout`.
    pub(super) fn wait_until_empty(&self, timeout: Duration) {
        self.subscribers.wait_until_empty(timeout);
    }
}

/// Number of connected subscribers.
#[derive(Debug, Default)]
struct SubscriberCount {
    count: Mutex<usize>,
    changed: Condvar,
}

impl SubscriberCount {
    fn add(&self, change: isize) {
        let mut count = self.count.lock();
        *count = count.saturating_add_signed(change);
        self.changed.notify_all();
    }

    fn wait_until_empty(&self, timeout: Duration) {
        let mut count = self.count.lock();
        if self.changed.wait_while_for(&mut count, |count| *count > 0, timeout).timed_out() {
            tracing::debug!(subscribers = *count, "news: some were slow and may have missed the last");
        }
    }
}

fn rules() -> PortRules {
    PortRules {
        socket_types: &[SocketType::Sub, SocketType::Xsub],
        frame_bytes: SUBSCRIPTION_BYTES,
        message_bytes: SUBSCRIPTION_BYTES,
        message_frames: 1,
        connections: guard_connections(CONNECTIONS, 10),
        connections_per_address: guard_connections(CONNECTIONS_AN_ADDRESS, 10),
        // The socket behind the guard does not tell which connection a subscription came from, so unread bytes cannot be counted.
        unread_bytes: usize::MAX,
        handshake_timeout: HANDSHAKE,
        message_timeout: SUBSCRIPTION,
        subscriptions: SUBSCRIPTIONS,
    }
}

/// Resolves a name to its first address, IPv4 before IPv6. Subscribers with the same name try the same address.
fn resolved(endpoint: &str) -> Result<SocketAddr, String> {
    let host_port = endpoint.strip_prefix("tcp://").ok_or("it is not tcp://HOST:PORT")?;
    let addresses = host_port.to_socket_addrs().map_err(|error| error.to_string())?;
    addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| "the name has no address".to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn waiting_ends_with_the_last_one_and_at_the_latest_with_patience() {
        let subscribers = Arc::new(SubscriberCount::default());
        subscribers.wait_until_empty(Duration::MAX);
        subscribers.add(1);
        subscribers.add(1);
        let start = Instant::now();
        subscribers.wait_until_empty(Duration::from_millis(20));
        assert!(start.elapsed() >= Duration::from_millis(20), "two are inside");
        let other = Arc::clone(&subscribers);
        let leaving = std::thread::spawn(move || {
            other.add(-1);
            other.add(-1);
        });
        subscribers.wait_until_empty(Duration::from_secs(3_600));
        assert_eq!(*subscribers.count.lock(), 0);
        leaving.join().unwrap();
    }
}
