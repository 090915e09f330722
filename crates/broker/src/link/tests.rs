use std::sync::mpsc::{Receiver, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use protocol::message::WorkerReport;
use protocol::{AttemptRef, Boot, JobId, Load, Offer, ResultVerdict, codec};

use super::*;
use crate::link::session_key::SessionKey;
use crate::link::sessions::{Direction, SessionCipher};

const TIMEOUT: Duration = Duration::from_secs(30);
const QUIET: Duration = Duration::from_millis(300);

/// Key of all sessions in these tests.
const KEY: [u8; 32] = [42; 32];

struct TestNode {
    broker: BrokerLink,
    stats: BrokerLinkStats,
    batches: Receiver<Vec<LinkMessage>>,
    ready: std::collections::VecDeque<LinkMessage>,
}

impl TestNode {
    fn new() -> TestNode {
        Self::at("tcp://127.0.0.1:0")
    }

    fn at(bind: &str) -> TestNode {
        let (sender, batches) = sync_channel(1024);
        let stats = BrokerLinkStats::default();
        let on_messages = move |batch| {
            sender.try_send(batch).map_err(|error| match error {
                TrySendError::Full(batch) | TrySendError::Disconnected(batch) => batch,
            })
        };
        let broker = BrokerLink::start(bind, on_messages, stats.clone());
        TestNode { broker: broker.unwrap(), stats, batches, ready: std::collections::VecDeque::new() }
    }

    fn endpoint(&self, session: u64) -> Option<LeaderEndpoint> {
        let address = self.broker.address().strip_prefix("tcp://").unwrap().to_owned();
        Some(LeaderEndpoint { node: NodeId(1), address, session })
    }

    /// Connects to a leader with a session whose key both sides have.
    fn follow(&self, leader: &TestNode, session: u64) {
        self.follow_with_key(leader, session, Some(KEY));
    }

    fn follow_with_key(&self, leader: &TestNode, session: u64, key: Option<[u8; 32]>) {
        self.broker.follow(leader.endpoint(session));
        transfer_key(&self.broker, &leader.broker, session, key);
    }

    /// Waits until `count` messages were dropped for this reason.
    fn until_dropped(&self, why: DropReason, count: u64) {
        let end = Instant::now() + TIMEOUT;
        while self.stats.dropped(why) < count {
            assert!(Instant::now() < end, "{why:?}: {} of {count}", self.stats.dropped(why));
            std::thread::yield_now();
        }
        assert_eq!(self.stats.dropped(why), count, "{why:?}");
    }

    fn next_within(&mut self, timeout: Duration) -> Option<LinkMessage> {
        while self.ready.is_empty() {
            self.ready.extend(self.batches.recv_timeout(timeout).ok()?);
            self.ready.retain(|message| !matches!(message, LinkMessage::Arriving { .. }));
        }
        self.ready.pop_front()
    }

    fn report(&mut self) -> (u64, u64) {
        match self.next_within(TIMEOUT) {
            Some(LinkMessage::ToMaster {
                envelope: Envelope { session, body: ToMaster::Report(report), .. },
            }) => (session, report.number),
            other => panic!("a report was due, {other:?} came"),
        }
    }

    fn settled(&mut self) -> (u64, u32) {
        match self.next_within(TIMEOUT) {
            Some(LinkMessage::ToNode {
                envelope: Envelope { session, body: ToNode::Settled { attempt, .. }, .. },
            }) => (session, attempt.attempt),
            other => panic!("a settled result was due, {other:?} came"),
        }
    }
}

/// Transfers a session's key, as the consensus link does. The tag of a session is its number.
fn transfer_key(node: &BrokerLink, leader: &BrokerLink, session: u64, key: Option<[u8; 32]>) {
    let key = |peer| SessionKey { peer: NodeId(peer), session, tag: session, key };
    leader.keys().key_received(key(2));
    node.keys().key_confirmed(key(1));
}

/// Returns the encrypted frames of a report.
fn encrypted_frames(cipher: &mut SessionCipher, session: u64, number: u64) -> [Vec<u8>; 2] {
    let (header, mut body) = (cipher.header().to_vec(), report(session, number));
    assert!(cipher.encrypt(&mut body));
    [header, body]
}

fn unknown_client(context: &Context, leader: &TestNode) -> zmq::Socket {
    let client = context.socket(zmq::DEALER).unwrap();
    client.set_linger(0).unwrap();
    client.connect(leader.broker.address()).unwrap();
    client
}

fn report(session: u64, number: u64) -> Vec<u8> {
    let (held, unsettled, offer, load) = (Vec::new(), Vec::new(), Offer::default(), Load::default());
    let (waiting, returned, checkpoint, progress, pools) =
        (Vec::new(), Vec::new(), None, Vec::new(), Vec::new());
    let report = WorkerReport {
        number,
        last_answer: 0,
        held,
        waiting,
        unsettled,
        returned,
        offer,
        load,
        checkpoint,
        progress,
        pools,
        level: 0,
        wall_ms: 0,
    };
    let body = ToMaster::Report(report.into());
    codec::encode(&Envelope { from: NodeId(2), boot: Boot(1), session, term: 1, body })
}

fn settled(session: u64, attempt: u32) -> Vec<u8> {
    let attempt = AttemptRef { job: JobId(1), attempt };
    let body = ToNode::Settled { attempt, verdict: ResultVerdict::Recorded };
    codec::encode(&Envelope { from: NodeId(1), boot: Boot(1), session, term: 1, body })
}

#[test]
fn messages_go_to_the_leader_and_back_in_order() {
    let (mut leader, mut node) = (TestNode::new(), TestNode::new());
    node.follow(&leader, 77);
    for number in 1..=500 {
        node.broker.send_to_master(report(77, number)).unwrap();
    }
    for number in 1..=500 {
        assert_eq!(leader.report(), (77, number));
    }
    for attempt in 1..=500 {
        leader.broker.send_to_node(NodeId(2), 77, settled(77, attempt)).unwrap();
    }
    for attempt in 1..=500 {
        assert_eq!(node.settled(), (77, attempt));
    }
}

#[test]
fn a_new_session_is_heard_and_an_ended_one_gets_nothing() {
    let (mut leader, mut node) = (TestNode::new(), TestNode::new());
    node.follow(&leader, 1);
    node.broker.send_to_master(report(1, 1)).unwrap();
    assert_eq!(leader.report(), (1, 1));
    node.follow(&leader, 2);
    node.broker.send_to_master(report(2, 2)).unwrap();
    assert_eq!(leader.report(), (2, 2));
    leader.broker.send_to_node(NodeId(2), 1, settled(1, 1)).unwrap();
    leader.broker.send_to_node(NodeId(2), 3, settled(3, 3)).unwrap();
    leader.broker.send_to_node(NodeId(2), 2, settled(2, 2)).unwrap();
    assert_eq!(node.settled(), (2, 2));
    assert_eq!(node.next_within(QUIET), None);
}

#[test]
fn a_node_that_restarts_is_heard_each_time() {
    let mut leader = TestNode::new();
    for session in 1..=20 {
        let mut node = TestNode::new();
        node.follow(&leader, session);
        node.broker.send_to_master(report(session, 1)).unwrap();
        assert_eq!(leader.report(), (session, 1));
        leader.broker.send_to_node(NodeId(2), session, settled(session, 1)).unwrap();
        assert_eq!(node.settled(), (session, 1));
    }
}

#[test]
fn what_is_said_before_the_leader_listens_arrives_when_it_does() {
    let reserved = TestNode::new();
    let endpoint = reserved.endpoint(5);
    let bind = reserved.broker.address().to_owned();
    reserved.broker.close();
    let node = TestNode::new();
    node.broker.follow(endpoint);
    node.broker.send_to_master(report(5, 1)).unwrap();
    let mut leader = TestNode::at(&bind);
    transfer_key(&node.broker, &leader.broker, 5, Some(KEY));
    assert_eq!(leader.report(), (5, 1));
}

#[test]
fn what_waits_for_a_leader_left_behind_is_dropped() {
    let reserved = TestNode::new();
    let unreachable = reserved.endpoint(5);
    reserved.broker.close();
    let (mut leader, node) = (TestNode::new(), TestNode::new());
    node.broker.follow(unreachable);
    node.broker.send_to_master(report(5, 1)).unwrap();
    node.follow(&leader, 6);
    node.broker.send_to_master(report(6, 2)).unwrap();
    assert_eq!(leader.report(), (6, 2));
    node.broker.follow(None);
    node.broker.send_to_master(report(6, 3)).unwrap();
    assert_eq!(leader.next_within(QUIET), None);
}

#[test]
fn nothing_leaves_before_the_leader_has_the_key_and_then_all_does() {
    let (mut leader, node) = (TestNode::new(), TestNode::new());
    node.broker.follow(leader.endpoint(1));
    node.broker.send_to_master(report(1, 1)).unwrap();
    // Keys for another leader or another session do not fit this connection.
    for (peer, session) in [(9, 1), (1, 9)] {
        let key = SessionKey { peer: NodeId(peer), session, tag: 7, key: Some(KEY) };
        node.broker.keys().key_confirmed(key);
    }
    assert_eq!(leader.next_within(QUIET), None);
    transfer_key(&node.broker, &leader.broker, 1, Some(KEY));
    assert_eq!(leader.report(), (1, 1));
    // The connection that transferred the key has ended. The message waits for the next key.
    node.broker.keys().key_ended(1);
    node.broker.send_to_master(report(1, 2)).unwrap();
    assert_eq!(leader.next_within(QUIET), None);
    let key = |peer| SessionKey { peer: NodeId(peer), session: 1, tag: 2, key: Some(KEY) };
    leader.broker.keys().key_received(key(2));
    node.broker.keys().key_confirmed(key(1));
    assert_eq!(leader.report(), (1, 2));
}

#[test]
fn a_leader_at_another_address_hears_the_session_go_on() {
    let (mut leader, node) = (TestNode::new(), TestNode::new());
    node.follow(&leader, 1);
    for number in 1..=3 {
        node.broker.send_to_master(report(1, number)).unwrap();
        assert_eq!(leader.report(), (1, number));
    }
    let LeaderEndpoint { address, .. } = leader.endpoint(1).unwrap();
    let address = address.replace("127.0.0.1", "localhost");
    node.broker.follow(Some(LeaderEndpoint { node: NodeId(1), address, session: 1 }));
    node.broker.send_to_master(report(1, 4)).unwrap();
    assert_eq!(leader.report(), (1, 4), "its numbers do not begin again under the same key");
}

#[test]
fn garbage_is_dropped_and_others_go_on() {
    let (mut leader, node) = (TestNode::new(), TestNode::new());
    let context = Context::new();
    let client = unknown_client(&context, &leader);
    client.send("no message of ours", 0).unwrap();
    client.send_multipart([report(9, 1)], 0).unwrap();
    client.send_multipart([vec![1], report(9, 1)], 0).unwrap();
    client.send_multipart(std::iter::repeat_n("x", 1000), 0).unwrap();
    client.send("", 0).unwrap();
    leader.until_dropped(DropReason::Unreadable, 5);
    // These messages are correctly encrypted but contain no valid report.
    let key = SessionKey { peer: NodeId(2), session: 9, tag: 9, key: Some(KEY) };
    leader.broker.keys().key_received(key);
    let mut cipher = SessionCipher::new(9, Some(&KEY), Direction::ToMaster);
    for body in [b"nonsense".to_vec(), report(8, 1)] {
        let (header, mut body) = (cipher.header().to_vec(), body);
        assert!(cipher.encrypt(&mut body));
        client.send_multipart([header, body], 0).unwrap();
    }
    leader.until_dropped(DropReason::Unreadable, 7);
    client.send_multipart(encrypted_frames(&mut cipher, 9, 2), 0).unwrap();
    assert_eq!(leader.report(), (9, 2));
    node.follow(&leader, 1);
    node.broker.send_to_master(report(1, 1)).unwrap();
    assert_eq!(leader.report(), (1, 1));
}

#[test]
fn a_stranger_that_names_a_live_session_gets_nothing_and_disturbs_nobody() {
    let (mut leader, mut node) = (TestNode::new(), TestNode::new());
    node.follow(&leader, 1);
    node.broker.send_to_master(report(1, 1)).unwrap();
    assert_eq!(leader.report(), (1, 1));
    let context = Context::new();
    let client = unknown_client(&context, &leader);
    let mut cipher = SessionCipher::new(1, Some(&[0; 32]), Direction::ToMaster);
    for number in 0..3 {
        client.send_multipart(encrypted_frames(&mut cipher, 1, number), 0).unwrap();
    }
    // The number of the first one was already used.
    leader.until_dropped(DropReason::Forged, 2);
    assert_eq!(leader.stats.dropped(DropReason::Repeated), 1);
    assert_eq!(leader.next_within(QUIET), None);
    leader.broker.send_to_node(NodeId(2), 1, settled(1, 1)).unwrap();
    assert_eq!(node.settled(), (1, 1));
    assert_eq!(client.poll(zmq::POLLIN, 100).unwrap(), 0);
}

#[test]
fn a_replayed_frame_is_dropped_and_so_is_one_of_an_ended_session() {
    let mut leader = TestNode::new();
    leader.broker.keys().key_received(SessionKey { peer: NodeId(2), session: 1, tag: 1, key: Some(KEY) });
    let (context, mut cipher) = (Context::new(), SessionCipher::new(1, Some(&KEY), Direction::ToMaster));
    let (node, attacker) = (unknown_client(&context, &leader), unknown_client(&context, &leader));
    let frames = encrypted_frames(&mut cipher, 1, 1);
    node.send_multipart(frames.clone(), 0).unwrap();
    assert_eq!(leader.report(), (1, 1));
    // An exact copy, from the same connection and from another one.
    for socket in [&node, &attacker] {
        socket.send_multipart(frames.clone(), 0).unwrap();
    }
    leader.until_dropped(DropReason::Repeated, 2);
    assert_eq!(leader.next_within(QUIET), None);
    // The session ends. Messages that arrive later are dropped.
    leader.broker.keys().key_ended(1);
    node.send_multipart(encrypted_frames(&mut cipher, 1, 2), 0).unwrap();
    leader.until_dropped(DropReason::Ended, 1);
    assert_eq!(leader.next_within(QUIET), None);
}

#[test]
fn without_keys_messages_go_in_clear_and_repetitions_are_dropped_all_the_same() {
    let (mut leader, mut node) = (TestNode::new(), TestNode::new());
    node.follow_with_key(&leader, 1, None);
    node.broker.send_to_master(report(1, 1)).unwrap();
    assert_eq!(leader.report(), (1, 1));
    leader.broker.send_to_node(NodeId(2), 1, settled(1, 1)).unwrap();
    assert_eq!(node.settled(), (1, 1));
    let context = Context::new();
    let client = unknown_client(&context, &leader);
    let mut cipher = SessionCipher::new(1, None, Direction::ToMaster);
    client.send_multipart(encrypted_frames(&mut cipher, 1, 1), 0).unwrap();
    leader.until_dropped(DropReason::Repeated, 1);
}

#[test]
fn a_full_inbox_loses_nothing_and_blocks_nothing() {
    let (sender, batches) = sync_channel(1);
    let on_messages = move |batch| {
        sender.try_send(batch).map_err(|error| match error {
            TrySendError::Full(batch) | TrySendError::Disconnected(batch) => batch,
        })
    };
    let leader = BrokerLink::start("tcp://127.0.0.1:0", on_messages, BrokerLinkStats::default()).unwrap();
    let node = TestNode::new();
    let address = leader.address().strip_prefix("tcp://").unwrap().to_owned();
    node.broker.follow(Some(LeaderEndpoint { node: NodeId(1), address, session: 1 }));
    transfer_key(&node.broker, &leader, 1, Some(KEY));
    for number in 1..=5_000 {
        node.broker.send_to_master(report(1, number)).unwrap();
    }
    std::thread::sleep(QUIET);
    let mut numbers = Vec::new();
    while numbers.len() < 5_000 {
        for message in batches.recv_timeout(TIMEOUT).expect("the backlog comes") {
            match message {
                LinkMessage::ToMaster { envelope: Envelope { body: ToMaster::Report(report), .. } } => {
                    numbers.push(report.number)
                }
                other => assert_eq!(other, LinkMessage::Arriving { from: NodeId(2), session: 1 }),
            }
        }
    }
    assert!(numbers.iter().copied().eq(1..=5_000), "in order, none missing, none twice");
    let closing = Instant::now();
    leader.close();
    assert!(closing.elapsed() < TIMEOUT);
}

#[test]
fn a_taken_port_is_named_and_a_closed_link_leaves_its_port() {
    let one = TestNode::new();
    let bind = one.broker.address().to_owned();
    let error = BrokerLink::start(&bind, |_| Ok(()), BrokerLinkStats::default()).unwrap_err().to_string();
    assert!(error.contains(&bind), "{error}");
    one.broker.close();
    for _ in 0..20 {
        TestNode::at(&bind).broker.close();
    }
}

#[tokio::test]
async fn a_link_whose_thread_ends_by_a_panic_is_reported() {
    let leader = BrokerLink::start("tcp://127.0.0.1:0", |_| panic!("on purpose"), BrokerLinkStats::default());
    let leader = leader.unwrap();
    let node = TestNode::new();
    let address = leader.address().strip_prefix("tcp://").unwrap().to_owned();
    node.broker.follow(Some(LeaderEndpoint { node: NodeId(1), address, session: 1 }));
    transfer_key(&node.broker, &leader, 1, Some(KEY));
    node.broker.send_to_master(report(1, 1)).unwrap();
    tokio::time::timeout(TIMEOUT, system::threads::failed_is("broker-link")).await.unwrap();
}

#[test]
fn a_long_message_travels_in_parts_only_when_all_nodes_can_join_them() {
    let long: Vec<u8> = (1..=2_000).flat_map(|number| report(1, number)).collect();
    let router = Context::new().socket(zmq::ROUTER).unwrap();
    router.set_rcvtimeo(TIMEOUT.as_millis() as i32).unwrap();
    router.bind("tcp://127.0.0.1:*").unwrap();
    let address = router.get_last_endpoint().unwrap().unwrap().replace("tcp://", "");
    let (node, mut leader) = (TestNode::new(), TestNode::new());
    node.broker.follow(Some(LeaderEndpoint { node: NodeId(1), address, session: 1 }));
    transfer_key(&node.broker, &leader.broker, 1, None);
    for level in [protocol::flow::LEVEL - 1, protocol::flow::LEVEL] {
        node.broker.set_level(level);
        node.broker.send_to_master(long.clone()).unwrap();
        assert_eq!(router.recv_multipart(0).unwrap()[2] == long, level < protocol::flow::LEVEL);
    }

    node.follow(&leader, 2);
    node.broker.send_to_master((1..=2_000).flat_map(|number| report(2, number)).collect()).unwrap();
    for number in 1..=2_000 {
        assert_eq!(leader.report(), (2, number));
    }
}
