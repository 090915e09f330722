use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use broker::{PortRules, Refusal};

use crate::harness::{Fixture, GREETING, RawPeer, TIMEOUT, acknowledge, ask, frame, permissive_rules};

/// Maximum memory growth by an attack.
const GROWTH: usize = 64 << 20;

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Measures how much this process has grown.
struct Measure {
    before: usize,
    _alone: MutexGuard<'static, ()>,
}

fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

impl Measure {
    fn begin() -> Self {
        let alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        Self { before: resident_bytes(), _alone: alone }
    }

    fn check(&self) {
        let growth = resident_bytes().saturating_sub(self.before);
        assert!(growth < GROWTH, "it has grown by {growth} bytes");
    }
}

#[test]
fn one_message_of_five_thousand_frames_is_cut_off_and_costs_little() {
    let measure = Measure::begin();
    let fixture = Fixture::new(permissive_rules());
    let _echo = fixture.echo();
    let part = frame(1, &vec![0; 60_000]);
    for _ in 0..10 {
        let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
        let mut sent = 0;
        while sent < 5_000 && raw.send_until_blocked(&part, TIMEOUT) == part.len() {
            sent += 1;
        }
        assert!(sent < 5_000, "all was taken");
        measure.check();
    }
    assert_eq!(fixture.refused(Refusal::MessageBytes), 10);
    let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
    raw.send_until_blocked(&frame(1, b"").repeat(1_000_000), TIMEOUT);
    raw.read_until_closed();
    assert_eq!(fixture.refused(Refusal::MessageFrames), 1);
    ask(&fixture.peer(zmq::REQ, "good"), "served?");
    measure.check();
}

#[test]
fn a_frame_announced_with_two_gib_is_cut_off_before_any_of_it_is_read() {
    let measure = Measure::begin();
    let fixture = Fixture::new(permissive_rules());
    let _echo = fixture.echo();
    for _ in 0..50 {
        let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
        raw.send(&[2, 0, 0, 0, 0, 0x80, 0, 0, 0]);
        raw.read_until_closed();
    }
    assert_eq!(fixture.refused(Refusal::FrameBytes), 50);
    ask(&fixture.peer(zmq::REQ, "good"), "served?");
    measure.check();
}

#[test]
fn a_program_that_takes_nothing_keeps_its_memory_whatever_is_sent() {
    let measure = Measure::begin();
    let fixture = Fixture::new(PortRules { unread_bytes: 8 << 20, ..permissive_rules() });
    let router = fixture.bind_upstream(zmq::ROUTER);
    let message = frame(0, &vec![1; 50_000]);
    let wave = message.repeat(400);
    let mut senders = Vec::new();
    let mut unreceived = BTreeMap::new();
    for number in 1..=24 {
        let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
        let (conn, _) = fixture.record.opened(number);
        unreceived.insert(conn, raw.send_until_blocked(&wave, Duration::from_millis(100)) / message.len());
        senders.push((conn, raw));
        if number == 16 {
            fixture.wait_for_stats("it is full", |stats| stats.unread_bytes > (8 << 20) - 50_000 * 16);
            // Peers that reconnect find the guard still full. Their bytes that the guard had not read are lost.
            for (conn, _) in senders.drain(8..) {
                unreceived.remove(&conn);
            }
        }
    }
    assert!(fixture.guard().stats_reader().stats().unread_bytes <= 8 << 20);
    measure.check();
    // The guard is full but works: everything from the remaining peers arrives.
    let read_ack = fixture.guard().read_ack();
    while unreceived.values().any(|left| *left > 0) {
        let conn = acknowledge(&read_ack, &router.recv_multipart(0).expect("one of the messages"));
        if let Some(left) = unreceived.get_mut(&conn) {
            *left = left.saturating_sub(1);
        }
    }
}

#[test]
fn a_peer_that_never_reads_costs_what_libzmq_may_queue_for_it() {
    let measure = Measure::begin();
    let fixture = Fixture::new(permissive_rules());
    let router = fixture.context.socket(zmq::ROUTER).unwrap();
    router.set_linger(0).unwrap();
    router.set_rcvtimeo(20_000).unwrap();
    router.set_sndhwm(10).unwrap();
    router.set_router_mandatory(true).unwrap();
    router.bind(&fixture.upstream.endpoint()).unwrap();
    let mut silent_reader = RawPeer::with_handshake(fixture.address(), "DEALER");
    silent_reader.send(&frame(0, b"talk to me"));
    let id = router.recv_multipart(0).unwrap().swap_remove(0);
    let answer = vec![0; 100_000];
    let start = Instant::now();
    let mut sent = 0;
    // Waits until the guard has been full for a while.
    let mut full = 0;
    while full < 100 {
        match router.send_multipart([&id, &answer], zmq::DONTWAIT) {
            Ok(()) => (sent, full) = (sent + 1, 0),
            Err(zmq::Error::EAGAIN) => {
                full += 1;
                std::thread::sleep(Duration::from_millis(5));
            }
            Err(error) => panic!("{error}"),
        }
        assert!(start.elapsed() < TIMEOUT, "{sent} answers were taken");
    }
    measure.check();
    let peer = fixture.peer(zmq::REQ, "reads");
    peer.send("hello", 0).unwrap();
    let message = router.recv_multipart(0).unwrap();
    router.send_multipart(&message, 0).unwrap();
    assert_eq!(peer.recv_string(0).unwrap().unwrap(), "hello");
}

#[test]
fn three_thousand_silent_connections_cost_little() {
    let measure = Measure::begin();
    let fixture = Fixture::new(permissive_rules());
    let _echo = fixture.echo();
    let connections: Vec<RawPeer> = (0..3_000)
        .map(|_| {
            let mut raw = RawPeer::connect(fixture.address());
            raw.send(&GREETING[..30]);
            raw
        })
        .collect();
    fixture.wait_for_stats("all are there", |stats| stats.connections >= 2_900);
    measure.check();
    ask(&fixture.peer(zmq::REQ, "good"), "served?");
    drop(connections);
}
