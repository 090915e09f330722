use std::time::Duration;

use broker::SessionKey;
use bytes::Bytes;
use consensus::{Entry, Kind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener as Listener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::bulk::BulkResponse;
use crate::framing::{
    ConnectionEnd, HEARTBEAT, HEARTBEAT_INTERVAL, IDLE_TIMEOUT, PeerConnection, append_frame,
};
use crate::handshake::{self, Hello, HelloReply, LocalEnd};
use crate::peers::QUEUE_BYTES;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for what must happen at once, even on a busy machine. Far below the limit for silence.
const AT_ONCE: Duration = Duration::from_millis(500);

pub(super) fn identity(node: u64, boot: u64) -> LocalIdentity {
    LocalIdentity {
        cluster: ClusterId(1),
        node: NodeId(node),
        boot: Boot(boot),
        name: format!("node-{node}"),
        http: format!("n{node}:8080"),
        link: format!("n{node}:9991"),
        broker: format!("n{node}:9990"),
        pubsub: format!("n{node}:9997"),
    }
}

/// Refuses all requests for bulk data.
struct NoBulk;

impl BulkHandler for NoBulk {
    fn respond(&self, _from: NodeId, _question: Bytes) -> BulkResponse {
        Box::pin(async { Err("not kept here".to_owned()) })
    }
}

/// Services without bulk data that ignore keys.
pub(super) fn no_services() -> LinkServices {
    let bulk_runtime = tokio::runtime::Handle::current();
    LinkServices { bulk: Arc::new(NoBulk), keys: Arc::new(NoKeys), bulk_runtime }
}

pub(super) struct NoKeys;

impl SessionKeySink for NoKeys {
    fn key_received(&self, _key: SessionKey) {}
    fn key_confirmed(&self, _key: SessionKey) {}
    fn key_ended(&self, _tag: u64) {}
}

pub(super) struct TestNode {
    pub(super) link: ConsensusLink,
    pub(super) events: mpsc::Receiver<LinkEvent>,
}

impl TestNode {
    /// A node with or without a cluster key.
    pub(super) fn with_key(node: u64, key: Option<&ClusterKey>, services: LinkServices) -> TestNode {
        let (sender, events) = mpsc::channel(4096);
        let (listen, identity) = ("127.0.0.1:0", identity(node, 1));
        let link = ConsensusLink::start(&Handle::current(), listen, identity, sender, services, key.cloned())
            .unwrap();
        TestNode { link, events }
    }

    pub(super) fn with_identity(identity: LocalIdentity, listen: &str) -> TestNode {
        let (sender, events) = mpsc::channel(4096);
        let link =
            ConsensusLink::start(&Handle::current(), listen, identity, sender, no_services(), None).unwrap();
        TestNode { link, events }
    }

    fn new(node: u64) -> TestNode {
        Self::with_identity(identity(node, 1), "127.0.0.1:0")
    }

    pub(super) fn target(&self) -> String {
        self.link.address().to_string()
    }

    async fn next(&mut self) -> LinkEvent {
        timeout(TIMEOUT, self.events.recv()).await.expect("something is told").expect("the link lives")
    }

    /// Returns the next event that `pick` accepts. Skips others.
    pub(super) async fn until<T>(&mut self, pick: impl Fn(LinkEvent) -> Option<T>) -> T {
        loop {
            if let Some(found) = pick(self.next().await) {
                return found;
            }
        }
    }

    pub(super) async fn up(&mut self, node: u64) {
        self.until(|event| (event == LinkEvent::Up { peer: NodeId(node) }).then_some(())).await;
    }

    async fn closed(&mut self) -> (NodeId, bool) {
        self.until(|event| match event {
            LinkEvent::Closed { peer, refused } => Some((peer, refused)),
            _ => None,
        })
        .await
    }

    pub(super) async fn refused(&mut self) -> String {
        self.until(|event| match event {
            LinkEvent::Refused { text, .. } => Some(text),
            _ => None,
        })
        .await
    }

    pub(super) async fn message(&mut self) -> Message {
        self.until(|event| match event {
            LinkEvent::Message { message, .. } => Some(message),
            _ => None,
        })
        .await
    }
}

/// A consensus message, decoded from bytes because its fields are private to `consensus`.
pub(super) fn message(term: u64, data: Vec<u8>) -> Message {
    let entry: consensus::Entry = Entry { term, index: 2, kind: Kind::Normal, data: data.into() };
    let fields =
        (0_u32, (1_u64, 2_u64, term), (1_u64, 1_u64, 0_u64, 0_u64), false, 0_u64, Vec::<u8>::new(), [entry]);
    let (kind, who, numbers, reject, hint, context, [entry]) = fields;
    let bytes =
        protocol::codec::encode(&(kind, who, numbers, reject, hint, context, vec![entry], None::<()>));
    protocol::codec::decode(&bytes).expect("the fields of a message, in order")
}

async fn pair() -> (TestNode, TestNode) {
    let (mut one, two) = (TestNode::new(1), TestNode::new(2));
    one.link.dial(vec![(NodeId(2), two.target())]);
    one.up(2).await;
    (one, two)
}

/// Acts as node 2: accepts a connection and answers the hello.
async fn accept_as_peer(listener: &Listener) -> PeerConnection {
    let (stream, _) = listener.accept().await.unwrap();
    let mut connection =
        handshake::accept(stream, LocalEnd { name: "node-2", key: None }, HELLO_BYTES).await.unwrap();
    let hello: Hello = connection.reader.next().await.unwrap();
    let mut out = Vec::new();
    append_frame(
        &mut out,
        &HelloReply::Welcome(Hello::new(&identity(2, 1), hello.purpose, hello.node, 1, hello.session)),
    );
    connection.writer.send(&out).await.unwrap();
    connection
}

/// Acts as a peer: sends a hello and returns the reply.
pub(super) async fn send_hello(
    node: &TestNode,
    hello: &Hello,
) -> (PeerConnection, Result<HelloReply, ConnectionEnd>) {
    let stream = TcpStream::connect(node.link.address()).await.unwrap();
    let mut connection =
        handshake::dial(stream, LocalEnd { name: "node-2", key: None }, HELLO_BYTES).await.unwrap();
    let mut out = Vec::new();
    append_frame(&mut out, hello);
    connection.writer.send(&out).await.unwrap();
    let reply = connection.reader.next().await;
    (connection, reply)
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_arrive_whole_and_in_order_and_the_hello_tells_addresses() {
    let (one, mut two) = pair().await;
    let LinkEvent::Address { peer, boot, name, link, .. } = two.next().await else {
        panic!("first the address")
    };
    assert_eq!((peer, boot, name.as_str(), link.as_str()), (NodeId(1), Boot(1), "node-1", "n1:9991"));
    for batch in 0..50 {
        let messages = (0..20).map(|n| message(batch * 20 + n, vec![7; 10_000])).collect();
        assert!(one.link.send(NodeId(2), messages));
    }
    for term in 0..1000 {
        assert_eq!(two.message().await, message(term, vec![7; 10_000]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_goes_is_noticed_at_once_on_both_directions() {
    let (mut one, mut two) = pair().await;
    two.link.dial(vec![(NodeId(1), one.target())]);
    two.up(1).await;
    let gone = Instant::now();
    two.link.close().await;
    assert_eq!(one.closed().await, (NodeId(2), true));
    assert_eq!(one.closed().await, (NodeId(2), true));
    assert!(gone.elapsed() < AT_ONCE, "{:?}", gone.elapsed());
    assert!(!one.link.send(NodeId(2), vec![message(1, Vec::new())]), "there is no session any more");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_connection_stays_open() {
    let (mut one, mut two) = pair().await;
    sleep(IDLE_TIMEOUT + IDLE_TIMEOUT / 2).await;
    assert!(one.link.send(NodeId(2), vec![message(9, Vec::new())]));
    assert_eq!(two.message().await.term(), 9);
    assert!(one.events.try_iter_closed().is_none());
}

trait Closings {
    fn try_iter_closed(&mut self) -> Option<LinkEvent>;
}

impl Closings for mpsc::Receiver<LinkEvent> {
    fn try_iter_closed(&mut self) -> Option<LinkEvent> {
        std::iter::from_fn(|| self.try_recv().ok()).find(|event| matches!(event, LinkEvent::Closed { .. }))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn silence_closes_and_is_no_sign_of_death_but_a_refused_redial_is() {
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let mut one = TestNode::new(1);
    one.link.dial(vec![(NodeId(2), listener.local_addr().unwrap().to_string())]);
    let silent = accept_as_peer(&listener).await;
    one.up(2).await;
    let since = Instant::now();
    assert_eq!(one.closed().await, (NodeId(2), false));
    assert!(
        since.elapsed() >= IDLE_TIMEOUT / 2 && since.elapsed() < 5 * IDLE_TIMEOUT,
        "{:?}",
        since.elapsed()
    );
    drop((silent, listener));
    assert_eq!(one.closed().await, (NodeId(2), true));
}

#[tokio::test]
async fn reconnecting_drops_what_has_not_been_sent() {
    let (mut one, mut two) = pair().await;
    assert!(one.link.send(NodeId(2), vec![message(1, vec![0; 1 << 20])]));
    one.link.reconnect();
    one.up(2).await;
    assert!(one.link.send(NodeId(2), vec![message(2, Vec::new())]));
    assert_eq!(two.message().await.term(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_closes_the_connection() {
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let mut one = TestNode::new(1);
    one.link.dial(vec![(NodeId(2), listener.local_addr().unwrap().to_string())]);
    let PeerConnection { reader: _unread, mut writer } = accept_as_peer(&listener).await;
    one.up(2).await;
    // The peer sends heartbeats but reads nothing.
    let heartbeats = tokio::spawn(async move {
        while writer.send(&HEARTBEAT).await.is_ok() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
    });
    let large = message(1, vec![0; 4 << 20]);
    let most = usize::try_from(2 * QUEUE_BYTES / large.bytes()).unwrap();
    let accepted = (0..most).take_while(|_| one.link.send(NodeId(2), vec![large.clone()])).count();
    assert!((8..most).contains(&accepted), "{accepted} messages were taken");
    assert_eq!(one.closed().await, (NodeId(2), false));
    heartbeats.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_resolved_at_each_attempt_and_a_peer_may_come_late() {
    // The port is free now. A peer that listens there later is found without another call of `dial`.
    let port = Listener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
    let mut one = TestNode::new(1);
    one.link.dial(vec![(NodeId(2), format!("localhost:{port}"))]);
    sleep(Duration::from_millis(200)).await;
    let _two = TestNode::with_identity(identity(2, 1), &format!("127.0.0.1:{port}"));
    one.up(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_comes_back_is_dialled_again_and_its_new_boot_told() {
    let (mut one, two) = pair().await;
    let target = two.target();
    two.link.close().await;
    assert_eq!(one.closed().await, (NodeId(2), true));
    let mut back = TestNode::with_identity(identity(2, 2), &target);
    let boot = one
        .until(|event| match event {
            LinkEvent::Address { boot, .. } => Some(boot),
            _ => None,
        })
        .await;
    assert_eq!(boot, Boot(2));
    one.up(2).await;
    assert!(one.link.send(NodeId(2), vec![message(4, Vec::new())]));
    assert_eq!(back.message().await.term(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_and_another_node_are_refused_by_name() {
    let mut one = TestNode::new(1);
    let other_cluster =
        TestNode::with_identity(LocalIdentity { cluster: ClusterId(2), ..identity(2, 1) }, "127.0.0.1:0");
    one.link.dial(vec![(NodeId(2), other_cluster.target())]);
    let text = one.refused().await;
    assert!(text.contains("another cluster"), "{text}");

    let three = TestNode::new(3);
    one.link.dial(vec![(NodeId(2), three.target())]);
    let text = one.refused().await;
    assert!(text.contains(&NodeId(2).to_string()) && text.contains(&NodeId(3).to_string()), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_is_closed_and_disturbs_nobody() {
    let (one, mut two) = pair().await;
    for garbage in [b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".as_slice(), &[0xff; 100], &[0, 0, 0, 3, 1, 2, 3]] {
        let mut stream = TcpStream::connect(two.link.address()).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let end = timeout(TIMEOUT, stream.read(&mut [0; 8])).await;
        assert!(matches!(end.expect("it is closed"), Ok(0) | Err(_)));
    }
    assert!(one.link.send(NodeId(2), vec![message(5, Vec::new())]));
    assert_eq!(two.message().await.term(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_is_named_and_a_closed_link_leaves_its_port() {
    let (sender, _events) = mpsc::channel(8);
    let (one, _two) = pair().await;
    let target = one.target();
    let error = ConsensusLink::start(
        &Handle::current(),
        &target,
        identity(9, 1),
        sender.clone(),
        no_services(),
        None,
    )
    .err()
    .unwrap();
    assert!(error.to_string().contains(&target), "{error}");
    one.link.close().await;
    ConsensusLink::start(&Handle::current(), &target, identity(1, 2), sender, no_services(), None)
        .expect("the port is free again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_not_wanted_any_more_is_let_go() {
    let (one, mut two) = pair().await;
    one.link.dial(Vec::new());
    assert_eq!(two.closed().await, (NodeId(1), true));
    assert!(!one.link.send(NodeId(2), Vec::new()));
}
