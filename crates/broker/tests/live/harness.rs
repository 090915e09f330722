//! A guard with a libzmq socket behind it, a record of its events, and peers that use libzmq or raw bytes.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use broker::{ConnectionId, Guard, GuardEvent, PortRules, PrivateSocket, ReadAck, Refusal, SocketType};
use tokio::runtime::Runtime;

/// Time limit for steps that are immediate on an idle machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Rules that refuse nothing from ordinary peers.
pub(crate) fn permissive_rules() -> PortRules {
    PortRules {
        socket_types: &[SocketType::Req, SocketType::Dealer],
        frame_bytes: 64 << 10,
        message_bytes: 256 << 10,
        message_frames: 64,
        connections: 4_000,
        connections_per_address: 4_000,
        unread_bytes: 64 << 20,
        handshake_timeout: Duration::from_secs(20),
        message_timeout: Duration::from_secs(20),
        subscriptions: 16,
    }
}

/// The events of a guard, in order.
#[derive(Clone, Default)]
pub(crate) struct Record {
    events: Arc<(Mutex<Vec<GuardEvent>>, Condvar)>,
}

impl Record {
    fn add(&self, event: GuardEvent) {
        self.events.0.lock().unwrap().push(event);
        self.events.1.notify_all();
    }

    pub(crate) fn all(&self) -> Vec<GuardEvent> {
        self.events.0.lock().unwrap().clone()
    }

    /// Waits for the `nth` event (from 1) that `want` accepts.
    pub(crate) fn wait<T>(&self, what: &str, nth: usize, want: impl Fn(&GuardEvent) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        let mut events = self.events.0.lock().unwrap();
        loop {
            if let Some(found) = events.iter().filter_map(&want).nth(nth - 1) {
                return found;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            assert!(!remaining.is_zero(), "never told: {what}; but {events:?}");
            events = self.events.1.wait_timeout(events, remaining).unwrap().0;
        }
    }

    /// The `nth` opened connection, with the peer's identity.
    pub(crate) fn opened(&self, nth: usize) -> (ConnectionId, Vec<u8>) {
        self.wait("opened", nth, |event| match event {
            GuardEvent::Opened { conn, identity, .. } => Some((*conn, identity.to_vec())),
            _ => None,
        })
    }

    pub(crate) fn closed(&self, conn: ConnectionId) {
        self.wait("closed", 1, |event| (*event == GuardEvent::Closed { conn }).then_some(()));
    }

    pub(crate) fn refused(&self, why: Refusal) {
        self.wait(why.as_str(), 1, |event| {
            matches!(event, GuardEvent::Refused { why: reason, .. } if *reason == why).then_some(())
        });
    }
}

/// A guard, and the sockets behind it.
pub(crate) struct Fixture {
    pub(crate) guard: Option<Guard>,
    pub(crate) record: Record,
    pub(crate) context: zmq::Context,
    pub(crate) upstream: PrivateSocket,
    pub(crate) rules: PortRules,
    runtime: Option<Runtime>,
    _folder: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new(rules: PortRules) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let upstream = PrivateSocket::in_folder(&folder.path().join("f".repeat(150)), "port.sock").unwrap();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let mut fixture = Self {
            guard: None,
            record: Record::default(),
            context: zmq::Context::new(),
            upstream,
            rules,
            runtime: Some(runtime),
            _folder: folder,
        };
        fixture.open("127.0.0.1:0");
        fixture
    }

    pub(crate) fn open(&mut self, address: &str) {
        let record = self.record.clone();
        let handle = self.runtime.as_ref().unwrap().handle();
        let on_event = move |event| record.add(event);
        self.guard =
            Some(Guard::open(handle, address, &self.upstream, self.rules.clone(), on_event).unwrap());
    }

    pub(crate) fn guard(&self) -> &Guard {
        self.guard.as_ref().unwrap()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.guard().address()
    }

    /// Binds the socket behind the guard. It is not read yet, and has no limits of its own.
    pub(crate) fn bind_upstream(&self, kind: zmq::SocketType) -> zmq::Socket {
        let socket = self.context.socket(kind).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_rcvtimeo(i32::try_from(TIMEOUT.as_millis()).unwrap()).unwrap();
        socket.set_rcvhwm(0).unwrap();
        socket.bind(&self.upstream.endpoint()).unwrap();
        socket
    }

    /// A peer that is connected through the guard.
    pub(crate) fn peer(&self, kind: zmq::SocketType, identity: &str) -> zmq::Socket {
        let socket = self.context.socket(kind).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_rcvtimeo(i32::try_from(TIMEOUT.as_millis()).unwrap()).unwrap();
        if !identity.is_empty() {
            socket.set_identity(identity.as_bytes()).unwrap();
        }
        socket.connect(&format!("tcp://{}", self.address())).unwrap();
        socket
    }

    /// A ROUTER behind the guard that returns each message.
    pub(crate) fn echo(&self) -> Echo {
        Echo::start(self.bind_upstream(zmq::ROUTER), self.guard().read_ack())
    }

    /// Number of connections refused for this reason.
    pub(crate) fn refused(&self, why: Refusal) -> u64 {
        let stats = self.guard().stats_reader().stats();
        stats.refused.iter().find(|(other, _)| *other == why).unwrap().1
    }

    /// Waits until the metrics of the guard satisfy `want`.
    pub(crate) fn wait_for_stats(&self, what: &str, want: impl Fn(&broker::GuardStats) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let stats = self.guard().stats_reader().stats();
            if want(&stats) {
                return;
            }
            assert!(Instant::now() < deadline, "never came: {what}; {stats:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        drop(self.guard.take());
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Answers until it is dropped.
pub(crate) struct Echo {
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Echo {
    fn start(router: zmq::Socket, read_ack: ReadAck) -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&ended);
        let thread = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                if router.poll(zmq::POLLIN, 10).unwrap() == 0 {
                    continue;
                }
                let message = router.recv_multipart(0).unwrap();
                acknowledge(&read_ack, &message);
                router.send_multipart(&message, 0).unwrap();
            }
        });
        Self { ended, thread: Some(thread) }
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
        let thread = self.thread.take().unwrap().join();
        assert!(thread.is_ok() || std::thread::panicking());
    }
}

/// Reports that a message from a ROUTER was received.
pub(crate) fn acknowledge(read_ack: &ReadAck, message: &[Vec<u8>]) -> ConnectionId {
    let conn = ConnectionId::from_routing_id(&message[0]).expect("a routing id of the gate");
    read_ack.acknowledge(conn, message[1..].iter().map(Vec::len).sum());
    conn
}

/// Sends one request and checks its answer.
pub(crate) fn ask(peer: &zmq::Socket, what: &str) {
    peer.send(what, 0).unwrap();
    assert_eq!(peer.recv_string(0).expect("an answer").unwrap(), what);
}

/// A peer that sends raw bytes.
pub(crate) struct RawPeer {
    pub(crate) stream: TcpStream,
}

pub(crate) const GREETING: [u8; 64] = {
    let mut bytes = [0; 64];
    (bytes[0], bytes[9], bytes[10], bytes[11]) = (0xff, 0x7f, 3, 1);
    (bytes[12], bytes[13], bytes[14], bytes[15]) = (b'N', b'U', b'L', b'L');
    bytes
};

pub(crate) fn ready(kind: &str) -> Vec<u8> {
    let length = u8::try_from(kind.len()).unwrap();
    let body = [b"\x05READY\x0bSocket-Type\0\0\0", &[length][..], kind.as_bytes()].concat();
    frame(4, &body)
}

pub(crate) fn frame(flags: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![flags | 2];
    bytes.extend_from_slice(&u64::try_from(body.len()).unwrap().to_be_bytes());
    bytes.extend_from_slice(body);
    bytes
}

impl RawPeer {
    /// Connects without sending anything.
    pub(crate) fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream }
    }

    /// Connects and completes the handshake.
    pub(crate) fn with_handshake(address: SocketAddr, kind: &str) -> Self {
        let mut raw = Self::connect(address);
        raw.send(&[&GREETING[..], &ready(kind)].concat());
        raw
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// Writes until the other side has accepted nothing for `pause`. Returns the number of written bytes.
    pub(crate) fn send_until_blocked(&mut self, bytes: &[u8], pause: Duration) -> usize {
        self.stream.set_write_timeout(Some(pause)).unwrap();
        let mut sent = 0;
        while sent < bytes.len() {
            match self.stream.write(&bytes[sent..]) {
                Ok(0) | Err(_) => break,
                Ok(written) => sent += written,
            }
        }
        sent
    }

    /// Waits until the system has transferred all written bytes.
    pub(crate) fn wait_until_sent(&self) {
        let port = |address: SocketAddr| format!(":{:04X}", address.port());
        let ends = [port(self.stream.local_addr().unwrap()), port(self.stream.peer_addr().unwrap())];
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Columns: number, own address, other address, state, bytes to send and to read.
            let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
            let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
            let own = rows.filter(|row| row[1].ends_with(&ends[0]) && row[2].ends_with(&ends[1]));
            let waiting: Vec<String> = own.map(|row| row[4].split(':').next().unwrap().to_string()).collect();
            if waiting == ["00000000"] {
                return;
            }
            assert!(Instant::now() < deadline, "never handed over: {waiting:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Reads until the other side closes. Returns what it sent.
    pub(crate) fn read_until_closed(mut self) -> Vec<u8> {
        let mut received = Vec::new();
        let mut buffer = [0; 4_096];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return received,
                Ok(read) => received.extend_from_slice(&buffer[..read]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return received,
                Err(error) => panic!("it was not closed: {error}"),
            }
        }
    }

    /// Reads the bodies of `frames` short frames from libzmq.
    pub(crate) fn read_frames(&mut self, frames: usize) -> VecDeque<Vec<u8>> {
        let mut bodies = VecDeque::new();
        for _ in 0..frames {
            let mut header = [0; 2];
            self.stream.read_exact(&mut header).unwrap();
            let mut body = vec![0; usize::from(header[1])];
            self.stream.read_exact(&mut body).unwrap();
            bodies.push_back(body);
        }
        bodies
    }
}
