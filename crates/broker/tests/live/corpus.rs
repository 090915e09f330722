//! Sends every invalid input of the corpus to an open guard, all at once.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use broker::{PortRules, Refusal, SocketType};

use crate::harness::{Fixture, RawPeer, ask, permissive_rules};

/// Returns name without ending and content, either for subscribers or for all others.
fn corpus(of_subscribers: bool) -> BTreeMap<String, Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|end| end == "bin"));
    let named = files.map(|path| (path.file_stem().unwrap().to_str().unwrap().to_string(), path));
    let named = named.filter(|(name, _)| name.contains("--sub-") == of_subscribers);
    named.map(|(name, path)| (name, std::fs::read(path).unwrap())).collect()
}

/// Sends each input, waits until its connection is closed, and compares the reason with the name.
fn attack(fixture: &Fixture, corpus: BTreeMap<String, Vec<u8>>) {
    let mut expected: BTreeMap<&str, u64> = BTreeMap::new();
    for name in corpus.keys() {
        let word = name.split("--").next().unwrap();
        let why = Refusal::ALL.iter().find(|why| why.as_str() == word).unwrap();
        *expected.entry(why.as_str()).or_default() += 1;
    }
    let address = fixture.address();
    let attackers: Vec<_> = corpus
        .into_iter()
        .map(|(name, bytes)| {
            std::thread::spawn(move || {
                let mut raw = RawPeer::connect(address);
                // The guard may close the connection before everything is sent.
                raw.send_until_blocked(&bytes, crate::harness::TIMEOUT);
                let received = raw.read_until_closed();
                assert!(received.len() < 1_000, "{name} was told {} bytes", received.len());
            })
        })
        .collect();
    for attacker in attackers {
        attacker.join().unwrap();
    }
    fixture.wait_for_stats("all gone", |stats| stats.connections == 0);
    let refused = fixture.guard().stats_reader().stats().refused.into_iter();
    let refused: BTreeMap<&str, u64> =
        refused.filter(|(_, count)| *count > 0).map(|(why, count)| (why.as_str(), count)).collect();
    assert_eq!(refused, expected);
}

fn quick(socket_types: &'static [SocketType]) -> PortRules {
    PortRules {
        socket_types,
        handshake_timeout: Duration::from_secs(3),
        message_timeout: Duration::from_secs(3),
        ..permissive_rules()
    }
}

#[test]
fn a_router_serves_on_whatever_is_sent_to_its_gate() {
    let fixture = Fixture::new(quick(&[SocketType::Req, SocketType::Dealer]));
    let echo = fixture.echo();
    attack(&fixture, corpus(false));
    ask(&fixture.peer(zmq::REQ, "good"), "after all that");
    drop(echo);
}

#[test]
fn a_publisher_serves_on_whatever_is_sent_to_its_gate() {
    let fixture = Fixture::new(quick(&[SocketType::Sub, SocketType::Xsub]));
    let publisher = fixture.bind_upstream(zmq::XPUB);
    attack(&fixture, corpus(true));
    // Refused peers may have subscribed before.
    while publisher.poll(zmq::POLLIN, 100).unwrap() > 0 {
        publisher.recv_bytes(0).unwrap();
    }
    let subscriber = fixture.peer(zmq::SUB, "");
    subscriber.set_subscribe(b"good").unwrap();
    assert_eq!(publisher.recv_bytes(0).unwrap(), b"\x01good");
    publisher.send("good news", 0).unwrap();
    assert_eq!(subscriber.recv_string(0).unwrap().unwrap(), "good news");
}
