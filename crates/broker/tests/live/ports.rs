//! The ROUTER ports with peers of the real libzmq.

use std::time::Duration;

use broker::{
    Decoded, OutgoingMessage, PORT_BATCHES, PortBatch, PortCodec, PortEvent, PortOptions, PortSide,
    RouterPorts, RoutingId,
};
use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use crate::harness::permissive_rules;

const PATIENCE: Duration = Duration::from_secs(60);

type Event = PortEvent<Vec<Bytes>>;

/// Passes messages on as they are.
struct Frames;

impl PortCodec for Frames {
    type Message = Vec<Bytes>;
    const NAME: &'static str = "test";
    const OWNER: &'static str = "the test's";

    fn decode(&mut self, _: PortSide, _: &RoutingId, frames: &[Bytes]) -> Decoded<Vec<Bytes>> {
        Decoded { message: Some(frames.to_vec()), reply: None }
    }
}

struct Ports {
    ports: RouterPorts,
    inbox: mpsc::Receiver<PortBatch<Vec<Bytes>>>,
    batch: std::vec::IntoIter<Event>,
    runtime: Runtime,
}

impl Ports {
    fn open() -> Self {
        let (runtime, any) = (Runtime::new().unwrap(), || "127.0.0.1:0".to_string());
        let (sender, inbox) = mpsc::channel(PORT_BATCHES);
        let options = PortOptions { clients: any(), workers: any(), rules: permissive_rules, outward: None };
        let ports = RouterPorts::open(runtime.handle(), options, Frames, sender).unwrap();
        Self { ports, inbox, batch: Vec::new().into_iter(), runtime }
    }

    /// Connects a peer. Returns it with the id that its first event names.
    fn connect(&mut self, kind: zmq::SocketType, prepare: impl Fn(&zmq::Socket)) -> (zmq::Socket, RoutingId) {
        let socket = zmq::Context::new().socket(kind).unwrap();
        socket.set_identity(b"C_1").unwrap();
        socket.set_rcvtimeo(60_000).unwrap();
        socket.set_linger(60_000).unwrap();
        prepare(&socket);
        socket.connect(&format!("tcp://{}", self.ports.address(PortSide::Clients))).unwrap();
        let Event::Opened { side: PortSide::Clients, peer, identity } = self.next() else {
            panic!("not opened")
        };
        assert_eq!(identity, "C_1");
        (socket, peer)
    }

    fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.batch.next() {
                return event;
            }
            let batch =
                self.runtime.block_on(async { tokio::time::timeout(PATIENCE, self.inbox.recv()).await });
            self.batch = batch.unwrap().unwrap().into_iter();
        }
    }

    fn message(&mut self, from: &RoutingId) -> Vec<Bytes> {
        match self.next() {
            Event::Message { peer, message } if peer == *from => message,
            other => panic!("{other:?}"),
        }
    }

    fn send(&self, to: &RoutingId, frames: Vec<Bytes>) {
        self.ports.send(OutgoingMessage { side: PortSide::Clients, to: to.clone(), frames });
    }
}

#[test]
fn two_peers_of_one_name_get_their_own_replies_with_frames_of_every_length() {
    let mut ports = Ports::open();
    let peers = [zmq::REQ, zmq::DEALER].map(|kind| ports.connect(kind, |_| {}));
    for bytes in [0, 1, 255, 256, 50_000] {
        for (fill, (socket, id)) in (1..).zip(&peers) {
            let frames = [vec![fill; bytes], Vec::new(), vec![9]];
            socket.send_multipart(&frames, 0).unwrap();
            let message = ports.message(id);
            ports.send(id, message);
            assert_eq!(socket.recv_multipart(0).unwrap(), frames);
        }
    }
}

#[test]
fn more_messages_than_may_wait_arrive_in_order_before_the_end_of_their_connection() {
    let mut ports = Ports::open();
    let (socket, id) = ports.connect(zmq::DEALER, |socket| socket.set_sndhwm(0).unwrap());
    let texts = || (0..3 * PORT_BATCHES).map(|number| number.to_string());
    texts().for_each(|text| socket.send(text.as_str(), 0).unwrap());
    let closing = std::thread::spawn(move || drop(socket));
    texts().for_each(|text| assert_eq!(ports.message(&id), [text]));
    assert!(matches!(ports.next(), Event::Closed { peer, .. } if peer == id));
    ports.send(&id, vec![Bytes::new()]);
    assert!(matches!(ports.next(), Event::Undelivered { peer, .. } if peer == id));
    closing.join().unwrap();
}

#[test]
fn a_burst_of_replies_reaches_a_peer_that_reads_later() {
    let mut ports = Ports::open();
    let (socket, id) = ports.connect(zmq::DEALER, |_| {});
    let texts = || (0..20_000).map(|number| format!("{number:1000}"));
    texts().for_each(|text| ports.send(&id, vec![text.into()]));
    texts().for_each(|text| assert_eq!(socket.recv_bytes(0).unwrap(), text.as_bytes()));
}

#[test]
fn a_heartbeat_is_answered_and_a_peer_that_then_falls_silent_is_closed() {
    use std::io::{Read as _, Write as _};
    let mut ports = Ports::open();
    let mut peer = std::net::TcpStream::connect(ports.ports.address(PortSide::Workers)).unwrap();
    peer.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut greeting = [0; 64];
    peer.read_exact(&mut greeting).unwrap();
    let ready = b"\x04\x1c\x05READY\x0bSocket-Type\0\0\0\x06DEALER";
    peer.write_all(&[&greeting[..], ready, b"\x04\x09\x04PING\0\x01ab"].concat()).unwrap();
    let mut answer = Vec::new();
    peer.read_to_end(&mut answer).unwrap();
    assert_eq!(
        answer,
        b"\x04\x29\x05READY\x0bSocket-Type\0\0\0\x06ROUTER\x08Identity\0\0\0\0\x04\x07\x04PONGab"
    );
    assert!(matches!([ports.next(), ports.next()], [Event::Opened { .. }, Event::Closed { .. }]));
}
