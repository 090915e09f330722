//! A slow program: its peers wait, and nothing is lost.

use std::time::Duration;

use broker::{PortRules, Refusal};

use crate::harness::{Fixture, RawPeer, acknowledge, frame, permissive_rules};

const UNREAD: usize = 1 << 20;

fn limited_rules() -> PortRules {
    PortRules { unread_bytes: UNREAD, message_timeout: Duration::from_secs(1), ..permissive_rules() }
}

fn numbered(number: usize) -> Vec<u8> {
    let mut body = number.to_be_bytes().to_vec();
    body.resize(1_000 + number % 3_000, 7);
    body
}

#[test]
fn a_sender_waits_while_nothing_is_taken_and_then_all_arrives_in_order() {
    const MESSAGES: usize = 20_000;
    let rules = limited_rules();
    let fixture = Fixture::new(rules.clone());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let address = fixture.address();
    let sender = std::thread::spawn(move || {
        let mut raw = RawPeer::with_handshake(address, "DEALER");
        for number in 0..MESSAGES {
            raw.send(&frame(0, &numbered(number)));
        }
        raw
    });
    fixture.wait_for_stats("a quarter is held", |stats| stats.unread_bytes == UNREAD / 4);
    // Longer than the time for a message. The program causes the wait, so it does not count for the sender.
    std::thread::sleep(rules.message_timeout * 2);
    let held = fixture.guard().stats_reader().stats().unread_bytes;
    assert!(held <= UNREAD / 4 && !sender.is_finished(), "it grows no more: {held}");
    let read_ack = fixture.guard().read_ack();
    for number in 0..MESSAGES {
        let message = router.recv_multipart(0).expect("the next message");
        acknowledge(&read_ack, &message);
        assert!(message[1] == numbered(number), "message {number}");
        assert!(fixture.guard().stats_reader().stats().unread_bytes <= UNREAD / 4);
    }
    sender.join().unwrap();
    assert_eq!(fixture.refused(Refusal::SlowMessage), 0);
}

#[test]
fn all_senders_together_hold_what_is_allowed_and_each_gets_its_turn() {
    const MESSAGES: usize = 1_000;
    let fixture = Fixture::new(limited_rules());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let address = fixture.address();
    let senders: Vec<_> = (0..8)
        .map(|_| {
            std::thread::spawn(move || {
                let mut raw = RawPeer::with_handshake(address, "DEALER");
                for number in 0..MESSAGES {
                    raw.send(&frame(0, &numbered(number)));
                }
                raw
            })
        })
        .collect();
    fixture.wait_for_stats("all of it is held", |stats| stats.unread_bytes > UNREAD - 40_000);
    let read_ack = fixture.guard().read_ack();
    let mut next = std::collections::BTreeMap::new();
    for _ in 0..8 * MESSAGES {
        let message = router.recv_multipart(0).expect("the next message");
        let conn = acknowledge(&read_ack, &message);
        let number = next.entry(conn).or_insert(0);
        assert!(message[1] == numbered(*number), "message {number} of {conn:?}");
        *number += 1;
        assert!(fixture.guard().stats_reader().stats().unread_bytes <= UNREAD);
    }
    assert!(next.len() == 8 && next.values().all(|count| *count == MESSAGES), "{next:?}");
    for sender in senders {
        sender.join().unwrap();
    }
}

#[test]
fn one_sender_that_fills_its_share_leaves_room_for_others() {
    let fixture = Fixture::new(limited_rules());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let mut greedy = RawPeer::with_handshake(fixture.address(), "DEALER");
    let (greedy_conn, _) = fixture.record.opened(1);
    greedy.send_until_blocked(&frame(0, &[0; 60_000]).repeat(1_000), Duration::from_millis(300));
    let good = fixture.peer(zmq::REQ, "good");
    good.send("served?", 0).unwrap();
    let (good_conn, _) = fixture.record.opened(2);
    let read_ack = fixture.guard().read_ack();
    // The program receives only from the well-behaved peer.
    loop {
        let message = router.recv_multipart(0).expect("the good peer's message");
        if broker::ConnectionId::from_routing_id(&message[0]) == Some(good_conn) {
            acknowledge(&read_ack, &message);
            break;
        }
        assert_eq!(broker::ConnectionId::from_routing_id(&message[0]), Some(greedy_conn));
    }
}

#[test]
fn what_an_ended_peer_has_sent_counts_until_it_is_taken() {
    let fixture = Fixture::new(limited_rules());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
    let (conn, _) = fixture.record.opened(1);
    let whole = frame(0, &[1; 60_000]).repeat(3);
    raw.send(&[&whole[..], &frame(0, &[2; 60_000])[..30_000]].concat());
    fixture.wait_for_stats("all of it has come", |stats| stats.bytes == 3 * 60_000 + 29_991);
    drop(raw);
    fixture.record.closed(conn);
    fixture.wait_for_stats("the part is given back", |stats| stats.unread_bytes == 180_000);
    assert_eq!(
        fixture.guard().stats_reader().stats().connections,
        1,
        "its seat is taken as long as it holds something"
    );
    let read_ack = fixture.guard().read_ack();
    for left in [2, 1, 0] {
        let message = router.recv_multipart(0).expect("a whole message of the ended peer");
        assert!(message[1] == [1; 60_000]);
        acknowledge(&read_ack, &message);
        assert_eq!(fixture.guard().stats_reader().stats().unread_bytes, left * 60_000);
    }
    fixture.wait_for_stats("its seat is free", |stats| stats.connections == 0);
}

#[test]
fn a_message_as_large_as_a_share_is_completed_although_no_byte_more_may_be_held() {
    let rules = PortRules {
        unread_bytes: 4 * permissive_rules().message_bytes,
        message_timeout: Duration::from_secs(10),
        ..permissive_rules()
    };
    let fixture = Fixture::new(rules.clone());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
    let part = frame(1, &vec![3; rules.frame_bytes]);
    let ping = frame(4, b"\x04PING\0\0");
    raw.send(&part.repeat(rules.message_bytes / rules.frame_bytes));
    fixture.wait_for_stats("its share is full", |stats| stats.unread_bytes == rules.message_bytes);
    raw.send(&[ping, frame(1, b""), frame(0, b"")].concat());
    let message = router.recv_multipart(0).expect("the whole message");
    assert_eq!(message.len(), 1 + rules.message_bytes / rules.frame_bytes + 2);
    acknowledge(&fixture.guard().read_ack(), &message);
    fixture.wait_for_stats("all taken", |stats| stats.unread_bytes == 0);
}

#[test]
fn the_time_in_which_the_program_takes_nothing_does_not_count_for_a_message_that_has_begun() {
    let rules = PortRules { message_timeout: Duration::from_secs(2), ..limited_rules() };
    let fixture = Fixture::new(rules.clone());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
    let last = frame(0, &[2; 60_000]);
    raw.send(&frame(0, &[1; 60_000]).repeat(4));
    // Begins a message, and reaches its limit before all available input is read.
    raw.send(&last[..50_000]);
    fixture.wait_for_stats("its share is full", |stats| stats.unread_bytes == UNREAD / 4);
    std::thread::sleep(rules.message_timeout * 2);
    let read_ack = fixture.guard().read_ack();
    for _ in 0..4 {
        acknowledge(&read_ack, &router.recv_multipart(0).unwrap());
    }
    fixture.wait_for_stats("the rest is read", |stats| stats.bytes == 4 * 60_000 + 50_000 - 9);
    raw.send(&last[50_000..]);
    assert!(router.recv_multipart(0).expect("the message that had begun")[1] == [2; 60_000]);
}

#[test]
fn what_a_peer_has_sent_before_it_was_killed_arrives_although_it_cannot_be_answered() {
    let fixture = Fixture::new(limited_rules());
    let router = fixture.bind_upstream(zmq::ROUTER);
    let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
    raw.send(&frame(0, &[1; 60_000]).repeat(4));
    // Only a little more than the guard reads, so that the rest fits into the system's buffers.
    raw.send(&frame(0, &[2; 12_000]).repeat(2));
    fixture.wait_for_stats("its share is full", |stats| stats.unread_bytes == UNREAD / 4);
    raw.wait_until_sent();
    // The peer has unread input from libzmq. So closing it causes a reset, and the next answer cannot be written.
    drop(raw);
    let first = router.recv_multipart(0).unwrap();
    router.send_multipart([&first[0][..], b"for nobody"], 0).unwrap();
    // The answer fails within this time; there is no event to wait for.
    std::thread::sleep(Duration::from_millis(300));
    let read_ack = fixture.guard().read_ack();
    acknowledge(&read_ack, &first);
    assert!(first[1] == [1; 60_000]);
    for (byte, bytes) in [(1, 60_000), (1, 60_000), (1, 60_000), (2, 12_000), (2, 12_000)] {
        let next = router.recv_multipart(0).expect("the next of the killed peer's messages");
        acknowledge(&read_ack, &next);
        assert!(next[1] == vec![byte; bytes]);
    }
    fixture.wait_for_stats("all of it has come and was taken", |stats| {
        stats.bytes == 264_000 && stats.unread_bytes == 0 && stats.connections == 0
    });
}
