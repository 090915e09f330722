//! Start and end of connections.

use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::{ConnectionId, Guard, GuardError, GuardEvent, PortRules, PrivateSocket, Refusal, SocketType};

use crate::harness::{Fixture, RawPeer, ask, frame, permissive_rules};

#[test]
fn a_connection_is_told_open_before_a_message_of_it_can_arrive() {
    let fixture = Fixture::new(permissive_rules());
    let router = fixture.bind_upstream(zmq::ROUTER);
    for number in 1..=100 {
        let mut raw = RawPeer::with_handshake(fixture.address(), "DEALER");
        raw.send(&frame(0, b"hello"));
        let message = router.recv_multipart(0).unwrap();
        let conn = ConnectionId::from_routing_id(&message[0]).unwrap();
        let events = fixture.record.all();
        let opened = events.iter().any(
            |event| matches!(event, GuardEvent::Opened { conn: opened_conn, .. } if *opened_conn == conn),
        );
        assert!(opened, "message {number} of {conn:?} came before it was told open");
    }
}

#[test]
fn every_end_of_an_opened_connection_is_told_once() {
    let mut fixture = Fixture::new(permissive_rules());
    let _echo = fixture.echo();
    let peer = fixture.peer(zmq::REQ, "closes");
    ask(&peer, "1");
    drop(peer);
    fixture.record.closed(fixture.record.opened(1).0);

    let killed = RawPeer::with_handshake(fixture.address(), "DEALER");
    let (conn, _) = fixture.record.opened(2);
    drop(killed);
    fixture.record.closed(conn);

    let mut refused = RawPeer::with_handshake(fixture.address(), "DEALER");
    let (conn, _) = fixture.record.opened(3);
    refused.send(b"\xff\xff");
    refused.read_until_closed();
    fixture.record.closed(conn);

    let open = RawPeer::with_handshake(fixture.address(), "DEALER");
    let silent = RawPeer::connect(fixture.address());
    let (conn, _) = fixture.record.opened(4);
    drop(fixture.guard.take().unwrap());
    fixture.record.closed(conn);
    open.read_until_closed();
    silent.read_until_closed();

    let events = fixture.record.all();
    for nth in 1..=4 {
        let (conn, _) = fixture.record.opened(nth);
        let closed = events.iter().filter(|event| **event == GuardEvent::Closed { conn }).count();
        assert_eq!(closed, 1, "connection {nth}");
    }
    let closed = events.iter().filter(|event| matches!(event, GuardEvent::Closed { .. })).count();
    assert_eq!(closed, 4, "{events:?}");
}

#[test]
fn when_the_program_closes_its_socket_its_peers_are_closed() {
    let fixture = Fixture::new(permissive_rules());
    let echo = fixture.echo();
    let raw = RawPeer::with_handshake(fixture.address(), "DEALER");
    let (conn, _) = fixture.record.opened(1);
    ask(&fixture.peer(zmq::DEALER, ""), "served");
    drop(echo);
    fixture.record.closed(conn);
    raw.read_until_closed();
    fixture.wait_for_stats("nobody left", |stats| stats.connections == 0);
}

#[test]
fn peers_come_back_by_themselves_when_a_gate_opens_again_on_its_port() {
    let mut fixture = Fixture::new(permissive_rules());
    let _echo = fixture.echo();
    let peer = fixture.peer(zmq::DEALER, "stays");
    let address = fixture.address();
    for round in 1..=5 {
        let (conn, name) = fixture.record.opened(round);
        assert_eq!(name, b"stays");
        drop(fixture.guard.take().unwrap());
        assert!(TcpListener::bind(address).is_ok(), "the address is free at once");
        fixture.record.closed(conn);
        fixture.open(&address.to_string());
    }
    let (_, name) = fixture.record.opened(6);
    assert_eq!(name, b"stays");
    // The echo server reports to the first guard. The unreported bytes are far below the limit.
    ask(&peer, "served again");
}

#[test]
fn a_socket_that_is_bound_late_is_waited_for_and_one_that_never_is_is_named() {
    let fixture = Fixture::new(PortRules { handshake_timeout: Duration::from_secs(2), ..permissive_rules() });
    RawPeer::with_handshake(fixture.address(), "DEALER").read_until_closed();
    fixture.record.refused(Refusal::Upstream);
    let peer = fixture.peer(zmq::REQ, "patient");
    peer.send("hello", 0).unwrap();
    fixture.wait_for_stats("it is connected", |stats| stats.connections > 0);
    let _echo = fixture.echo();
    assert_eq!(peer.recv_string(0).unwrap().unwrap(), "hello");
}

/// Variable with the folder for the process that the test below starts. That process runs this same program.
const FOLDER: &str = "GATE_TEST_FOLDER";

#[test]
fn a_private_socket_of_another_process_is_left_alone_and_gets_no_peers() {
    if let Some(folder) = std::env::var_os(FOLDER) {
        // Binds a socket without checking for an existing one.
        let socket = std::path::Path::new(&folder).join("port.sock");
        let _ = std::fs::remove_file(&socket);
        let _bound = std::os::unix::net::UnixListener::bind(socket).unwrap();
        println!("bound");
        // Ends when its standard input closes.
        let _ = std::io::Read::read(&mut std::io::stdin(), &mut [0]);
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let upstream = PrivateSocket::in_folder(folder.path(), "port.sock").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let record = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&record);
    let on_event = move |event| sink.lock().unwrap().push(event);
    let guard =
        Guard::open(runtime.handle(), "127.0.0.1:0", &upstream, permissive_rules(), on_event).unwrap();
    let name = "connections::a_private_socket_of_another_process_is_left_alone_and_gets_no_peers";
    let mut other = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name, "--nocapture"])
        .env(FOLDER, folder.path())
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(other.stdout.take().unwrap()));
    assert!(lines.any(|line| line.unwrap().contains("bound")));
    RawPeer::with_handshake(guard.address(), "DEALER").read_until_closed();
    let events = record.lock().unwrap().clone();
    assert!(matches!(events[..], [GuardEvent::Refused { why: Refusal::Upstream, .. }]), "{events:?}");
    let error = PrivateSocket::in_folder(folder.path(), "port.sock").unwrap_err().to_string();
    assert!(error.contains(&format!("process {}", other.id())), "{error}");
    assert!(folder.path().join("port.sock").exists());
    drop(other.stdin.take());
    assert!(other.wait().unwrap().success());
    PrivateSocket::in_folder(folder.path(), "port.sock").expect("what it left behind does no harm");
}

#[test]
fn a_peer_that_keeps_the_rules_stays_however_long_it_is_silent() {
    let short = Duration::from_millis(200);
    let fixture = Fixture::new(PortRules {
        handshake_timeout: Duration::from_secs(5),
        message_timeout: short,
        ..permissive_rules()
    });
    let _echo = fixture.echo();
    let peer = fixture.peer(zmq::REQ, "quiet");
    ask(&peer, "before");
    // Nothing must happen in this time, so there is no event to wait for.
    std::thread::sleep(short * 5);
    ask(&peer, "after");
    let opened =
        fixture.record.all().into_iter().filter(|event| matches!(event, GuardEvent::Opened { .. })).count();
    assert_eq!(opened, 1, "it was connected once");
}

#[test]
fn a_refusal_is_told_once_an_address_and_reason_and_counted_each_time() {
    let fixture = Fixture::new(PortRules { socket_types: &[SocketType::Push], ..permissive_rules() });
    let _upstream = fixture.bind_upstream(zmq::PULL);
    for _ in 0..5 {
        RawPeer::with_handshake(fixture.address(), "PAIR").read_until_closed();
    }
    RawPeer::with_handshake(fixture.address(), "DEALER").read_until_closed();
    let mut http = RawPeer::connect(fixture.address());
    http.send(b"GET / HTTP/1.1\r\n\r\n");
    http.read_until_closed();
    fixture.record.refused(Refusal::Http);
    assert_eq!((fixture.refused(Refusal::Kind), fixture.refused(Refusal::Http)), (6, 1));
    let events = fixture.record.all();
    let refusals: Vec<Refusal> = events.iter().filter_map(why).collect();
    assert_eq!(refusals, [Refusal::Kind, Refusal::Http]);
}

fn why(event: &GuardEvent) -> Option<Refusal> {
    match event {
        GuardEvent::Refused { why, .. } => Some(*why),
        _ => None,
    }
}

#[test]
fn peers_that_have_introduced_themselves_fill_a_port_and_the_next_is_refused() {
    let fixture =
        Fixture::new(PortRules { connections: 10, connections_per_address: 3, ..permissive_rules() });
    let _upstream = fixture.bind_upstream(zmq::ROUTER);
    let mut connections: Vec<RawPeer> =
        (0..3).map(|_| RawPeer::with_handshake(fixture.address(), "DEALER")).collect();
    fixture.record.opened(3);
    RawPeer::connect(fixture.address()).read_until_closed();
    fixture.record.refused(Refusal::ConnectionsAnAddress);
    connections.clear();
    fixture.wait_for_stats("all gone", |stats| stats.connections == 0);
    let _next = RawPeer::with_handshake(fixture.address(), "DEALER");
    fixture.record.opened(4);
}

#[test]
fn an_address_that_cannot_be_bound_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let upstream = PrivateSocket::in_folder(folder.path(), "port.sock").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("tcp://{}", taken.local_addr().unwrap());
    for address in [taken.as_str(), "127.0.0.1", "nowhere.invalid:1", "127.0.0.1:notaport"] {
        let error =
            Guard::open(runtime.handle(), address, &upstream, permissive_rules(), |_| {}).unwrap_err();
        assert!(matches!(error, GuardError::Bind { .. }) && error.to_string().contains(address), "{error}");
    }
    for address in ["tcp://127.0.0.1:*", "*:0", "tcp://*:*", "[::1]:0", "localhost:0"] {
        let guard = Guard::open(runtime.handle(), address, &upstream, permissive_rules(), |_| {}).unwrap();
        assert_ne!(guard.address().port(), 0, "{address}");
    }
}

#[test]
fn rules_that_no_message_could_keep_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let upstream = PrivateSocket::in_folder(folder.path(), "port.sock").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let broken = [
        ("frame_bytes", PortRules { frame_bytes: 0, ..permissive_rules() }),
        ("kinds", PortRules { socket_types: &[], ..permissive_rules() }),
        (
            "message_bytes",
            PortRules { message_bytes: 1 << 20, unread_bytes: (4 << 20) - 1, ..permissive_rules() },
        ),
    ];
    for (field, rules) in broken {
        let error = Guard::open(runtime.handle(), "127.0.0.1:0", &upstream, rules, |_| {}).unwrap_err();
        assert!(
            matches!(error, GuardError::Rules { field: named_field, .. } if named_field == field),
            "{error}"
        );
    }
}

#[test]
fn a_flood_of_silent_connections_does_not_shut_out_who_speaks() {
    let rules = PortRules { connections: 200, connections_per_address: 100, ..permissive_rules() };
    let fixture = Fixture::new(rules);
    let _echo = fixture.echo();
    let ended = Arc::new(AtomicBool::new(false));
    let (stop, address) = (Arc::clone(&ended), fixture.address());
    let flood = std::thread::spawn(move || {
        let mut silent = std::collections::VecDeque::new();
        while !stop.load(Ordering::Relaxed) {
            // The guard may close when the test fails.
            let Ok(stream) = TcpStream::connect(address) else { return };
            silent.push_back(stream);
            if silent.len() > 300 {
                silent.pop_front();
            }
        }
    });
    fixture.record.refused(Refusal::Evicted);
    for round in 0..20 {
        ask(&fixture.peer(zmq::REQ, ""), &format!("round {round}"));
    }
    ended.store(true, Ordering::Relaxed);
    flood.join().unwrap();
    assert!(fixture.refused(Refusal::Evicted) > 0 && fixture.refused(Refusal::ConnectionsAnAddress) == 0);
}
