//! The first bytes of a connection. They show whether both ends use the same protocol, and whether they have the same key.
//!
//! ```text
//!   dialler ── UNDRLINK, version, plain or encrypted, its name [, Noise message 1] ─▶ listener
//!   dialler ◀─ UNDRLINK, version, accepted or reason, its name [, Noise message 2] ── listener
//! ```
//!
//! Encrypted connections use the Noise pattern `NNpsk0`. Both ends prove that they have the cluster key, and generate new keys
//! for this connection. So traffic that was recorded earlier stays secret if the cluster key becomes known later. Everything
//! after these bytes is encrypted, including the hello. The names are only shown to people, because they are not authenticated
//! yet.
//!
//! The first messages after these bytes decide whether the other node is accepted.
//!
//! ```text
//!   dialler ──Hello───────▶ listener       both within HANDSHAKE_TIMEOUT, at most HELLO_BYTES
//!   dialler ◀─HelloReply─── listener       Welcome(its own Hello), or Refused(reason)
//! ```

use std::io;

use protocol::copies::Process;
use protocol::{Boot, ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use snow::{Builder, HandshakeState};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster_key::{ClusterKey, KEY_BYTES};
use crate::encryption::{Decryptor, Encryptor, TAG_BYTES, split};
use crate::framing::{ConnectionEnd, ConnectionWriter, FrameReader, PeerConnection};
use crate::link::LocalIdentity;

const MAGIC: [u8; 8] = *b"UNDRLINK";
/// Rises with the level that the program knows ([`protocol::level`]), because the messages of the link are part of it.
const VERSION: u16 = 10 + protocol::LEVEL;
/// Programs before this version refuse all others.
const OLDEST_VERSION: u16 = 11;
/// Maximum length of a name. The rest is cut off.
const NAME_BYTES: usize = 200;
const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";
/// Magic bytes, version, kind and length of the name.
const HEADER_BYTES: usize = 12;
/// A public key of the handshake and an authentication tag.
const NOISE_BYTES: usize = 32 + TAG_BYTES;

/// The kind of a header: an offer, an acceptance or the reason of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum HeaderKind {
    Plain = 0,
    Encrypted = 1,
    /// Refused: the listener has a cluster key, the dialler has none.
    KeyRequired = 2,
    /// Refused: the dialler has a cluster key, the listener has none.
    NoKey = 3,
    /// Refused: the cluster keys differ.
    OtherKey = 4,
    /// Refused: the protocol versions differ.
    OtherVersion = 5,
}

impl HeaderKind {
    fn of(byte: u8) -> Option<HeaderKind> {
        let all = [
            Self::Plain,
            Self::Encrypted,
            Self::KeyRequired,
            Self::NoKey,
            Self::OtherKey,
            Self::OtherVersion,
        ];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Whether this program understands nodes with this version of the link: its own and its neighbours.
fn understands(version: u16) -> bool {
    version >= OLDEST_VERSION && version.abs_diff(VERSION) <= 1
}

/// What this node presents in the handshake.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalEnd<'a> {
    pub(super) name: &'a str,
    pub(super) key: Option<&'a ClusterKey>,
}

/// Why the handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HandshakeError {
    /// The two nodes do not fit.
    Refused(String),
    /// The connection ended, or the data does not belong to this protocol.
    Ended(ConnectionEnd),
}

struct HandshakeHeader {
    version: u16,
    kind: u8,
    name: String,
    /// The received bytes.
    bytes: Vec<u8>,
}

fn header(kind: HeaderKind, name: &str) -> Vec<u8> {
    let name = &name.as_bytes()[..name.len().min(NAME_BYTES)];
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.push(kind as u8);
    bytes.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
    bytes.extend_from_slice(name);
    bytes
}

async fn read_header(stream: &mut TcpStream) -> Result<HandshakeHeader, HandshakeError> {
    let mut bytes = vec![0; HEADER_BYTES];
    stream.read_exact(&mut bytes).await?;
    let (magic, rest) = bytes.split_at(MAGIC.len());
    let &[high, low, kind, name_bytes] = rest else { return Err(not_a_link()) };
    if magic != MAGIC {
        return Err(not_a_link());
    }
    let mut name = vec![0; usize::from(name_bytes)];
    stream.read_exact(&mut name).await?;
    bytes.extend_from_slice(&name);
    // The name is unauthenticated text that is shown to people, so special characters are escaped.
    let name = String::from_utf8_lossy(&name).escape_debug().collect();
    Ok(HandshakeHeader { version: u16::from_be_bytes([high, low]), kind, name, bytes })
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::Ended(error.into())
    }
}

fn not_a_link() -> HandshakeError {
    HandshakeError::Ended(ConnectionEnd::Ours("this is no consensus link".to_owned()))
}

impl From<snow::Error> for HandshakeError {
    fn from(error: snow::Error) -> Self {
        Self::Ended(ConnectionEnd::Ours(format!("the handshake failed: {error}")))
    }
}

/// Starts the Noise handshake. It also authenticates the dialler's plain header, so that changes in transit are detected.
fn noise_builder<'a>(key: &'a [u8; KEY_BYTES], prologue: &'a [u8]) -> Result<Builder<'a>, snow::Error> {
    Builder::new(PATTERN.parse()?).psk(0, key)?.prologue(prologue)
}

/// Does the handshake on a connection that this node dialled.
pub(super) async fn dial(
    mut stream: TcpStream,
    local: LocalEnd<'_>,
    max_bytes: usize,
) -> Result<PeerConnection, HandshakeError> {
    let mut out =
        header(if local.key.is_some() { HeaderKind::Encrypted } else { HeaderKind::Plain }, local.name);
    let prologue = out.clone();
    let initiator = |key: &ClusterKey| noise_builder(key.bytes(), &prologue)?.build_initiator();
    let mut handshake = local.key.map(initiator).transpose()?;
    if let Some(handshake) = &mut handshake {
        let mut first = [0; NOISE_BYTES];
        let bytes = handshake.write_message(&[], &mut first)?;
        out.extend_from_slice(&first[..bytes]);
    }
    stream.write_all(&out).await?;
    let reply = read_header(&mut stream).await?;
    let refused = |why: &str| HandshakeError::Refused(format!("node {:?} answered: {why}", reply.name));
    match (HeaderKind::of(reply.kind), handshake) {
        (Some(HeaderKind::OtherVersion), _) => Err(refused(&other_version(reply.version))),
        (Some(HeaderKind::Plain), None) => Ok(connection(stream, None, max_bytes)),
        (Some(HeaderKind::KeyRequired), None) => {
            Err(refused("its links are sealed, and this node has no cluster key"))
        }
        (Some(HeaderKind::NoKey), Some(_)) => {
            Err(refused("it has no cluster key, and links are sealed here"))
        }
        (Some(HeaderKind::OtherKey), Some(_)) => Err(refused("its cluster key is another one")),
        (Some(HeaderKind::Encrypted), Some(mut handshake)) => {
            let mut second = [0; NOISE_BYTES];
            stream.read_exact(&mut second).await?;
            handshake
                .read_message(&second, &mut [])
                .map_err(|_| refused("its cluster key is another one"))?;
            Ok(connection(stream, Some(split(handshake)?), max_bytes))
        }
        _ => Err(refused("it does not say whether its links are sealed")),
    }
}

/// Does the handshake on an incoming connection.
pub(super) async fn accept(
    mut stream: TcpStream,
    local: LocalEnd<'_>,
    max_bytes: usize,
) -> Result<PeerConnection, HandshakeError> {
    let offer = read_header(&mut stream).await?;
    let is_encrypted = offer.kind == HeaderKind::Encrypted as u8;
    let refusal = match local.key {
        _ if !understands(offer.version) => Some((HeaderKind::OtherVersion, other_version(offer.version))),
        None if is_encrypted => {
            Some((HeaderKind::NoKey, "its links are sealed, and this node has no cluster key".to_owned()))
        }
        Some(_) if !is_encrypted => {
            Some((HeaderKind::KeyRequired, "it has no cluster key, and links are sealed here".to_owned()))
        }
        _ => None,
    };
    if let Some((kind, why)) = refusal {
        return Err(refuse(&mut stream, local, kind, &offer.name, &why).await);
    }
    let Some(key) = local.key else {
        stream.write_all(&header(HeaderKind::Plain, local.name)).await?;
        return Ok(connection(stream, None, max_bytes));
    };
    let mut first = [0; NOISE_BYTES];
    stream.read_exact(&mut first).await?;
    let Some(mut handshake) = responder(key, &offer.bytes, &first)? else {
        let why = "its cluster key is another one";
        return Err(refuse(&mut stream, local, HeaderKind::OtherKey, &offer.name, why).await);
    };
    let mut out = header(HeaderKind::Encrypted, local.name);
    let mut second = [0; NOISE_BYTES];
    let bytes = handshake.write_message(&[], &mut second)?;
    out.extend_from_slice(&second[..bytes]);
    stream.write_all(&out).await?;
    Ok(connection(stream, Some(split(handshake)?), max_bytes))
}

/// Reads the dialler's first message with each accepted key. Returns `None` if it was made with none of them.
fn responder(key: &ClusterKey, prologue: &[u8], first: &[u8]) -> Result<Option<HandshakeState>, snow::Error> {
    for key in key.accepted() {
        let mut handshake = noise_builder(key, prologue)?.build_responder()?;
        if handshake.read_message(first, &mut []).is_ok() {
            return Ok(Some(handshake));
        }
    }
    Ok(None)
}

fn other_version(theirs: u16) -> String {
    format!("the link has version {theirs} there and {VERSION} here")
}

/// Sends the refusal. An error does not matter, because the connection is closed anyway.
async fn refuse(
    stream: &mut TcpStream,
    local: LocalEnd<'_>,
    kind: HeaderKind,
    name: &str,
    why: &str,
) -> HandshakeError {
    let _ = stream.write_all(&header(kind, local.name)).await;
    HandshakeError::Refused(format!("a node that calls itself {name:?} was refused: {why}"))
}

fn connection(
    stream: TcpStream,
    ciphers: Option<(Encryptor, Decryptor)>,
    max_bytes: usize,
) -> PeerConnection {
    let (read, to) = stream.into_split();
    let (encryptor, decryptor) = ciphers.unzip();
    PeerConnection {
        reader: FrameReader::with_decryptor(read, decryptor, max_bytes),
        writer: ConnectionWriter::new(to, encryptor),
    }
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ConnectionPurpose {
    /// The dialler sends consensus messages to the listener.
    Messages,
    /// The dialler sends bulk requests, one at a time.
    Bulk,
    /// The dialler asks about stored files, one question at a time. It may have several such connections. From level 2 on.
    Files,
}

/// Introduces a node. Its size is limited by that of the frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) purpose: ConnectionPurpose,
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) boot: Boot,
    /// The node that the sender expects at the other end.
    pub(super) to: NodeId,
    /// Random, generated at each start of a link. Tells a process that dials again from one with a copied data directory.
    pub(super) instance: u64,
    /// Random, generated for each connection.
    pub(super) session: u64,
    pub(super) addresses: PeerAddresses,
}

/// Name and addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PeerAddresses {
    pub(super) name: String,
    pub(super) http: String,
    pub(super) link: String,
    pub(super) broker: String,
    pub(super) pubsub: String,
}

/// The reply to a hello.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HelloReply {
    Welcome(Hello),
    Refused(String),
}

impl Hello {
    pub(super) fn new(
        identity: &LocalIdentity,
        purpose: ConnectionPurpose,
        to: NodeId,
        instance: u64,
        session: u64,
    ) -> Self {
        Self {
            purpose,
            cluster: identity.cluster,
            node: identity.node,
            boot: identity.boot,
            to,
            instance,
            session,
            addresses: PeerAddresses {
                name: identity.name.clone(),
                http: identity.http.clone(),
                link: identity.link.clone(),
                broker: identity.broker.clone(),
                pubsub: identity.pubsub.clone(),
            },
        }
    }

    /// The process that has sent this hello.
    pub(super) fn process(&self) -> Process {
        let PeerAddresses { name, link, .. } = &self.addresses;
        Process { boot: self.boot, instance: self.instance, name: name.clone(), link: link.clone() }
    }

    /// Why the sender of this hello must be refused, or `None` if it fits. `wanted` is the dialled node, if this node dialled.
    pub(super) fn rejection_reason(
        &self,
        identity: &LocalIdentity,
        wanted: Option<NodeId>,
    ) -> Option<String> {
        if self.cluster != identity.cluster {
            return Some(format!(
                "node {} belongs to another cluster, {}; if one of the two was recovered by hand from the other, `understudy repair` \
                 sets the folder of the one left behind aside, and with --join it joins as a new node",
                self.node, self.cluster
            ));
        }
        if self.to != identity.node {
            return Some(format!("node {} was wanted, this is node {}", self.to, identity.node));
        }
        if self.node == identity.node {
            return Some(format!("two nodes have the id {}: one data folder is a copy", identity.node));
        }
        match wanted {
            Some(wanted) if wanted != self.node => {
                Some(format!("node {wanted} was wanted, node {} answered", self.node))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod version_tests {
    use tokio::net::TcpListener;

    use super::*;

    const LOCAL: LocalEnd<'_> = LocalEnd { name: "n1", key: None };

    /// The header of a program with another version of the link.
    fn header_of(version: u16, kind: HeaderKind) -> Vec<u8> {
        let mut bytes = header(kind, "n2");
        bytes[MAGIC.len()..MAGIC.len() + 2].copy_from_slice(&version.to_be_bytes());
        bytes
    }

    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (dialled, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        (dialled.unwrap(), accepted.unwrap().0)
    }

    /// What a listener answers a dialler with this version.
    async fn answer_to(version: u16) -> (bool, HandshakeHeader) {
        let (mut dialler, listener) = connection().await;
        dialler.write_all(&header_of(version, HeaderKind::Plain)).await.ok().unwrap();
        let accepted = accept(listener, LOCAL, 100).await.is_ok();
        (accepted, read_header(&mut dialler).await.ok().unwrap())
    }

    #[tokio::test]
    async fn a_listener_accepts_its_neighbours_from_version_11_on() {
        for (version, fits) in [(VERSION, true), (VERSION + 1, true), (VERSION + 2, false), (10, false)] {
            let (accepted, reply) = answer_to(version).await;
            let kind = if fits { HeaderKind::Plain } else { HeaderKind::OtherVersion };
            assert_eq!((accepted, reply.kind, reply.version), (fits, kind as u8, VERSION), "{version}");
        }
    }

    #[tokio::test]
    async fn a_dialler_accepts_the_answer_of_its_neighbour_and_tells_both_versions_after_a_refusal() {
        for (version, kind) in [(VERSION + 1, HeaderKind::Plain), (10, HeaderKind::OtherVersion)] {
            let (dialler, mut listener) = connection().await;
            listener.write_all(&header_of(version, kind)).await.ok().unwrap();
            match dial(dialler, LOCAL, 100).await {
                Ok(_) => assert_eq!(kind, HeaderKind::Plain),
                Err(HandshakeError::Refused(why)) => {
                    let versions = format!("the link has version 10 there and {VERSION} here");
                    assert!(kind == HeaderKind::OtherVersion && why.ends_with(&versions), "{why}");
                }
                Err(HandshakeError::Ended(end)) => panic!("{end:?}"),
            }
        }
    }
}
