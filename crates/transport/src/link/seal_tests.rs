//! Tests of encrypted connections: single pieces, differing keys, and what can be read on the wire.

use std::sync::Mutex;

use broker::SessionKey;
use bytes::BytesMut;
use snow::{Builder, HandshakeState};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener as Listener, TcpStream};
use tokio::time::timeout;

use super::tests::{TestNode, message, no_services};
use super::*;
use crate::encryption::{DecryptError, Decryptor, Encryptor, PIECE_BYTES, TAG_BYTES, split};

const TIMEOUT: Duration = Duration::from_secs(30);
const MARK: &[u8] = b"the payload that nobody may see";

/// Both ends of a completed handshake, without a connection.
fn handshaken() -> (HandshakeState, HandshakeState) {
    let key = [5; 32];
    let end = || Builder::new("Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s".parse().unwrap()).psk(0, &key).unwrap();
    let (mut one, mut other) = (end().build_initiator().unwrap(), end().build_responder().unwrap());
    let mut wire = [0; 200];
    let bytes = one.write_message(&[], &mut wire).unwrap();
    other.read_message(&wire[..bytes], &mut []).unwrap();
    let bytes = other.write_message(&[], &mut wire).unwrap();
    one.read_message(&wire[..bytes], &mut []).unwrap();
    (one, other)
}

fn one_direction() -> (Encryptor, Decryptor) {
    let (one, other) = handshaken();
    (split(one).unwrap().0, split(other).unwrap().1)
}

fn decrypted(decryptor: &mut Decryptor, wire: &[u8]) -> Result<Vec<u8>, DecryptError> {
    let mut plain = BytesMut::new();
    decryptor.encrypted.extend_from_slice(wire);
    decryptor.decrypt(&mut plain).map(|()| plain.to_vec())
}

/// Releases up to 0.4.0 encrypt with the transport mode of `snow`.
#[test]
fn pieces_are_the_transport_messages_of_noise_at_both_ends() {
    let ((initiator, responder), (other_initiator, other_responder)) = (handshaken(), handshaken());
    for (ours, theirs) in [(initiator, responder), (other_responder, other_initiator)] {
        let (mut encryptor, mut decryptor) = split(ours).unwrap();
        let mut theirs = theirs.into_transport_mode().unwrap();
        let mut buffer = vec![0; PIECE_BYTES];
        // More than 256 pieces, so that the number has a second byte.
        for bytes in (1..300).chain([PIECE_BYTES - TAG_BYTES]) {
            let plain: Vec<u8> = (0..bytes).map(|n| u8::try_from(n % 251).unwrap()).collect();
            let length = u16::try_from(bytes + TAG_BYTES).unwrap().to_be_bytes();
            let mut wire = Vec::new();
            encryptor.encrypt(&plain, &mut wire).unwrap();
            assert_eq!(wire[..2], length);
            let count = theirs.read_message(&wire[2..], &mut buffer).unwrap();
            assert!(buffer[..count] == plain, "{bytes} bytes are sent");

            let count = theirs.write_message(&plain, &mut buffer).unwrap();
            let wire = [&length, &buffer[..count]].concat();
            assert!(decrypted(&mut decryptor, &wire) == Ok(plain), "{bytes} bytes are received");
        }
    }
}

#[test]
fn what_is_larger_than_a_piece_comes_out_whole_however_it_is_cut() {
    let most = PIECE_BYTES - TAG_BYTES;
    for bytes in [0, 1, most - 1, most, most + 1, 3 * most, 1_000_000] {
        let (mut encryptor, mut decryptor) = one_direction();
        let plain: Vec<u8> = (0..bytes).map(|n| u8::try_from(n % 251).unwrap()).collect();
        let mut wire = Vec::new();
        encryptor.encrypt(&plain, &mut wire).unwrap();
        assert_eq!(wire.len(), bytes + bytes.div_ceil(most) * (2 + TAG_BYTES));
        let mut out = Vec::new();
        for cut in wire.chunks(40_007) {
            out.extend(decrypted(&mut decryptor, cut).unwrap());
        }
        assert!(out == plain, "{bytes}");
    }
}

#[test]
fn a_piece_that_is_changed_repeated_moved_or_left_out_is_refused() {
    let (mut encryptor, mut decryptor) = one_direction();
    let mut pieces = Vec::new();
    for text in ["one", "two", "three"] {
        let mut wire = Vec::new();
        encryptor.encrypt(text.as_bytes(), &mut wire).unwrap();
        pieces.push(wire);
    }
    assert_eq!(decrypted(&mut decryptor, &pieces[0]), Ok(b"one".to_vec()));
    for at in 2..pieces[1].len() {
        let (mut changed, (mut encryptor, mut decryptor)) = (Vec::new(), one_direction());
        encryptor.encrypt(b"two", &mut changed).unwrap();
        changed[at] ^= 0x10;
        assert_eq!(decrypted(&mut decryptor, &changed), Err(DecryptError));
    }
    for wrong in [&pieces[0], &pieces[2]] {
        assert_eq!(decrypted(&mut decryptor, wrong), Err(DecryptError), "repeated or moved");
        decryptor.encrypted.clear();
    }
    assert_eq!(decrypted(&mut decryptor, &[0, 3, 1, 2, 3]), Err(DecryptError), "shorter than a proof");
    decryptor.encrypted.clear();
    let (start, end) = pieces[1].split_at(7);
    assert_eq!(decrypted(&mut decryptor, start), Ok(Vec::new()), "not all of it has come");
    assert_eq!(decrypted(&mut decryptor, end), Ok(b"two".to_vec()));
}

#[test]
fn small_and_large_writes_are_sealed_and_opened() {
    let (mut encryptor, mut decryptor) = one_direction();
    for bytes in [100, 10_000, 1_000_000] {
        let (plain, mut wire, mut out) = (vec![7; bytes], Vec::new(), BytesMut::new());
        encryptor.encrypt(&plain, &mut wire).unwrap();
        decryptor.encrypted.extend_from_slice(&wire);
        decryptor.decrypt(&mut out).unwrap();
        assert!(out == plain, "{bytes} bytes");
    }
}

/// Two links, and a proxy between them that records all bytes.
async fn recorded(key: Option<&ClusterKey>) -> (TestNode, TestNode, Arc<Mutex<Vec<u8>>>) {
    let (one, two) = (TestNode::with_key(1, key, no_services()), TestNode::with_key(2, key, no_services()));
    let (listener, target) = (Listener::bind("127.0.0.1:0").await.unwrap(), two.target());
    one.link.dial(vec![(NodeId(2), listener.local_addr().unwrap().to_string())]);
    let recorded_bytes = Arc::new(Mutex::new(Vec::new()));
    let writes = Arc::clone(&recorded_bytes);
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(&target).await.unwrap();
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::spawn(pass(near_in, far_out, Arc::clone(&writes)));
            tokio::spawn(pass(far_in, near_out, Arc::clone(&writes)));
        }
    });
    (one, two, recorded_bytes)
}

async fn pass(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    recorded_bytes: Arc<Mutex<Vec<u8>>>,
) {
    let mut buffer = [0; 4096];
    while let Ok(bytes @ 1..) = from.read(&mut buffer).await {
        recorded_bytes.lock().unwrap().extend_from_slice(&buffer[..bytes]);
        if to.write_all(&buffer[..bytes]).await.is_err() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_key_nothing_said_is_seen_on_the_wire_and_without_one_all_is() {
    let key = ClusterKey::generate().unwrap();
    for (key, is_seen) in [(Some(&key), false), (None, true)] {
        let (mut one, mut two, recorded_bytes) = recorded(key).await;
        one.up(2).await;
        assert!(one.link.send(NodeId(2), vec![message(1, MARK.repeat(10_000))]));
        assert_eq!(two.message().await, message(1, MARK.repeat(10_000)));
        let recorded_bytes = recorded_bytes.lock().unwrap();
        assert!(recorded_bytes.len() > 10_000 * MARK.len());
        assert_eq!(recorded_bytes.windows(MARK.len()).any(|part| part == MARK), is_seen);
        // The addresses in the hello must be encrypted too.
        assert_eq!(recorded_bytes.windows(7).any(|part| part == b"n1:9991"), is_seen);
    }
}

async fn refusal(node: &mut TestNode) -> String {
    node.until(|event| match event {
        LinkEvent::ConnectionRefused { text } => Some(text),
        _ => None,
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_differs_or_is_missing_is_refused_and_named_at_both_ends() {
    let (ours, theirs) = (ClusterKey::generate().unwrap(), ClusterKey::generate().unwrap());
    for (one, two, here, there) in [
        (Some(&ours), Some(&theirs), "its cluster key is another one", "its cluster key is another one"),
        (Some(&ours), None, "it has no cluster key", "this node has no cluster key"),
        (None, Some(&ours), "this node has no cluster key", "it has no cluster key"),
    ] {
        let (mut one, mut two) =
            (TestNode::with_key(1, one, no_services()), TestNode::with_key(2, two, no_services()));
        let target = two.target();
        one.link.dial(vec![(NodeId(2), target.clone())]);
        let (text, refusal) = (one.refused().await, refusal(&mut two).await);
        assert!(text.contains(here) && text.contains("node-2") && text.contains(&target), "{text}");
        assert!(refusal.contains(there) && refusal.contains("node-1"), "{refusal}");
        assert!(!one.link.send(NodeId(2), vec![message(1, Vec::new())]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_hangs_up_or_is_late_for_once_is_not_reported_as_refused() {
    let mut node = TestNode::with_key(1, None, no_services());
    let mut silent = TcpStream::connect(node.link.address()).await.unwrap();
    assert_eq!(silent.read(&mut [0; 8]).await.unwrap(), 0, "the handshake has timed out");
    for sent in [b"".as_slice(), b"UNDRLINK", b"GET / HTTP/1"] {
        let mut stream = TcpStream::connect(node.link.address()).await.unwrap();
        stream.write_all(sent).await.unwrap();
        stream.shutdown().await.unwrap();
        assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0, "the listener has closed it too");
    }
    let first = refusal(&mut node).await;
    assert!(first.ends_with("this is no consensus link"), "{first}");
    let mut silent = Vec::new();
    for _ in 0..3 {
        silent.push(TcpStream::connect(node.link.address()).await.unwrap());
    }
    let second = refusal(&mut node).await;
    assert!(second.ends_with("no hello came in time"), "{second}");
}

/// Records which keys are reported.
#[derive(Default)]
struct KeyRecorder(Mutex<Vec<(&'static str, u64)>>, Mutex<Vec<SessionKey>>);

impl KeyRecorder {
    fn record(&self, event: &'static str, tag: u64, key: Option<SessionKey>) {
        self.0.lock().unwrap().push((event, tag));
        self.1.lock().unwrap().extend(key);
    }

    /// Waits for this many records.
    async fn events(&self, count: usize) -> Vec<(&'static str, u64)> {
        let enough = async {
            while self.0.lock().unwrap().len() < count {
                tokio::task::yield_now().await;
            }
        };
        timeout(TIMEOUT, enough).await.expect("it is noted");
        self.0.lock().unwrap().clone()
    }
}

impl SessionKeySink for KeyRecorder {
    fn key_received(&self, key: SessionKey) {
        self.record("received", key.tag, Some(key));
    }

    fn key_confirmed(&self, key: SessionKey) {
        self.record("confirmed", key.tag, Some(key));
    }

    fn key_ended(&self, tag: u64) {
        self.record("ended", tag, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_has_one_key_at_both_ends_and_ends_at_both_with_its_connection() {
    let key = ClusterKey::generate().unwrap();
    let (here, there) = (Arc::new(KeyRecorder::default()), Arc::new(KeyRecorder::default()));
    let services = |recorder: &Arc<KeyRecorder>| LinkServices {
        keys: Arc::<KeyRecorder>::clone(recorder),
        ..no_services()
    };
    let one = TestNode::with_key(1, Some(&key), services(&here));
    let two = TestNode::with_key(2, Some(&key), services(&there));
    one.link.open_session(Some((NodeId(2), 77)));
    one.link.dial(vec![(NodeId(2), two.target())]);
    let tag = here.events(1).await[0].1;
    assert_eq!(there.events(1).await, [("received", tag)]);
    {
        let (confirmed, received) = (here.1.lock().unwrap()[0].clone(), there.1.lock().unwrap()[0].clone());
        assert_eq!((confirmed.peer, received.peer), (NodeId(2), NodeId(1)));
        assert!(confirmed.key.is_some() && confirmed.key == received.key && received.session == 77);
    }
    // A new session ends the previous key at both nodes.
    one.link.open_session(Some((NodeId(2), 78)));
    let events = here.events(3).await;
    let later = events[2].1;
    assert_eq!(events, [("confirmed", tag), ("ended", tag), ("confirmed", later)]);
    assert_eq!(there.events(3).await, [("received", tag), ("received", later), ("ended", tag)]);
    // The end of the connection ends the key at both nodes.
    one.link.dial(Vec::new());
    assert_eq!(here.events(4).await[3], ("ended", later));
    assert_eq!(there.events(4).await[3], ("ended", later));
}
