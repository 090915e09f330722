//! ZeroMQ addresses and connection events of a bridge's sockets. A socket binds if the host is `*`, and connects otherwise. The
//! events tell when a reply can no longer arrive.

use std::sync::atomic::{AtomicU64, Ordering};

use system::StepError;
use zmq::{Context, DONTWAIT, Socket, SocketEvent};

/// A ZeroMQ address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZmqAddress {
    url: String,
    binds: bool,
}

impl ZmqAddress {
    /// Reads `tcp://HOST:PORT`. If the host is `*`, the port may be `*` too, which means any free port.
    ///
    /// # Errors
    /// [`StepError`] with the text and the reason.
    pub fn read(text: &str) -> Result<Self, StepError> {
        let fault = |why| StepError::new(format!("address {text:?}"), why);
        let rest = text.strip_prefix("tcp://").ok_or(fault("must be tcp://HOST:PORT"))?;
        let (host, port) = rest.rsplit_once(':').ok_or(fault("must be tcp://HOST:PORT"))?;
        let binds = host == "*";
        let is_ipv6 = host.starts_with('[') && host.ends_with(']');
        if host.is_empty() || (!is_ipv6 && host.contains(['/', ':', '[', ']'])) {
            return Err(fault("its host makes no sense (an IPv6 address stands in brackets)"));
        }
        let any = binds && port == "*";
        if !any && port.parse::<u16>().map_or(true, |port| port == 0) {
            return Err(fault("its port must be 1 to 65535"));
        }
        Ok(Self { url: text.to_string(), binds })
    }

    /// The address as ZeroMQ expects it.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns true if the bridge binds this address, false if it connects to it.
    #[must_use]
    pub fn binds(&self) -> bool {
        self.binds
    }

    /// Returns true if the host is an IPv6 address, for which the socket needs IPv6 switched on.
    #[must_use]
    pub fn is_ipv6(&self) -> bool {
        self.url.contains('[')
    }

    /// The address for binding again at `endpoint`, so that a port chosen by the system stays the same.
    pub(crate) fn bound_to(&self, endpoint: &str) -> Self {
        Self { url: endpoint.to_string(), binds: self.binds }
    }

    /// Binds or connects the socket. Returns the endpoint.
    pub(crate) fn attach(&self, socket: &zmq::Socket) -> zmq::Result<String> {
        socket.set_ipv6(self.is_ipv6())?;
        if !self.binds {
            socket.connect(&self.url)?;
            return Ok(self.url.clone());
        }
        socket.bind(&self.url)?;
        // Contains the real number of a port that was `*`. An endpoint that is not text is replaced by the given address.
        Ok(socket.get_last_endpoint()?.unwrap_or_else(|_| self.url.clone()))
    }
}

impl std::fmt::Display for ZmqAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

/// An event of a connection. Accepted and ended connections have a number, the file descriptor, which is reused later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A peer has connected.
    Accepted(u32),
    /// The handshake succeeded, so messages can be exchanged.
    Up,
    /// The handshake failed. [`Event::Ended`] of the same connection follows.
    Failed,
    /// The connection ended.
    Ended(u32),
}

/// Reads the connection events of one socket in order.
pub(crate) struct Monitor {
    socket: Socket,
}

impl Monitor {
    /// Monitors `socket`. Must be called before the socket binds or connects.
    pub(crate) fn of(context: &Context, socket: &Socket) -> zmq::Result<Self> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let endpoint = format!("inproc://monitor-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let events = [
            SocketEvent::ACCEPTED,
            SocketEvent::HANDSHAKE_SUCCEEDED,
            SocketEvent::HANDSHAKE_FAILED_NO_DETAIL,
            SocketEvent::HANDSHAKE_FAILED_PROTOCOL,
            SocketEvent::HANDSHAKE_FAILED_AUTH,
            SocketEvent::DISCONNECTED,
        ];
        socket.monitor(&endpoint, events.iter().map(|event| i32::from(event.to_raw())).sum())?;
        let monitor = context.socket(zmq::PAIR)?;
        monitor.set_linger(0)?;
        monitor.connect(&endpoint)?;
        Ok(Self { socket: monitor })
    }

    /// The next event. Returns `None` if there is none.
    pub(crate) fn next(&self) -> Option<Event> {
        // Two frames: first the kind (16 bits) and the value (32 bits), then the address.
        let frames = self.socket.recv_multipart(DONTWAIT).ok()?;
        read(frames.first()?)
    }

    /// Poll item that becomes readable with the next event.
    pub(crate) fn poll_item(&self) -> zmq::PollItem<'_> {
        self.socket.as_poll_item(zmq::POLLIN)
    }
}

fn read(frame: &[u8]) -> Option<Event> {
    let kind = u16::from_ne_bytes(frame.get(0..2)?.try_into().ok()?);
    let value = u32::from_ne_bytes(frame.get(2..6)?.try_into().ok()?);
    if kind == SocketEvent::ACCEPTED.to_raw() {
        Some(Event::Accepted(value))
    } else if kind == SocketEvent::HANDSHAKE_SUCCEEDED.to_raw() {
        Some(Event::Up)
    } else if kind == SocketEvent::DISCONNECTED.to_raw() {
        Some(Event::Ended(value))
    } else {
        Some(Event::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_binds_and_any_other_host_is_connected_to() {
        for (text, binds) in [
            ("tcp://*:5560", true),
            ("tcp://*:*", true),
            ("tcp://10.0.0.1:5557", false),
            ("tcp://sink:5558", false),
            ("tcp://[::1]:5558", false),
        ] {
            assert_eq!(ZmqAddress::read(text).map(|address| address.binds()), Ok(binds), "{text}");
        }
    }

    #[test]
    fn what_is_no_address_is_named() {
        for text in ["", "sink:5558", "tcp://sink", "tcp://sink:0", "tcp://sink:*", "tcp://:1", "tcp://a/b:1"]
        {
            let error = ZmqAddress::read(text).unwrap_err();
            assert!(error.to_string().contains(&format!("{text:?}")), "{error}");
        }
        assert!(ZmqAddress::read("tcp://::1:5558").is_err(), "which colon is which?");
        assert!(ZmqAddress::read("http://sink:80").is_err());
    }

    #[test]
    fn a_connection_is_seen_to_begin_and_to_end() {
        let context = Context::new();
        let server = context.socket(zmq::PULL).unwrap();
        let monitor = Monitor::of(&context, &server).unwrap();
        server.bind("tcp://127.0.0.1:*").unwrap();
        let endpoint = server.get_last_endpoint().unwrap().unwrap();
        let client = context.socket(zmq::PUSH).unwrap();
        client.set_linger(0).unwrap();
        client.connect(&endpoint).unwrap();
        let next = || {
            let mut items = [monitor.poll_item()];
            assert_eq!(zmq::poll(&mut items, 30_000).unwrap(), 1, "an event comes");
            monitor.next().unwrap()
        };
        let Event::Accepted(number) = next() else { panic!("first it is accepted") };
        assert_eq!(next(), Event::Up);
        drop(client);
        assert_eq!(next(), Event::Ended(number));
    }
}
