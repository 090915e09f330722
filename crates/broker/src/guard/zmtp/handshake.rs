//! The handshake: the first 64 bytes of a connection, in either direction, and the READY command.
//!
//! ```text
//!   0  ff | 8 bytes of padding | 7f   signature
//!   10 major, minor                   3, 0 or 1
//!   12 mechanism, 20 bytes            "NULL", zeros
//!   32 as-server, 31 bytes of padding
//! ```
//!
//! With READY a peer identifies itself. The command consists of properties with a name and a value.

use bytes::Bytes;

use crate::guard::connections::ConnectionId;
use crate::guard::limits;
use crate::guard::rules::{Refusal, SocketType};

/// Size of a greeting.
pub(crate) const GREETING_BYTES: usize = 64;
/// The greeting of a guard. libzmq sends the same.
pub(crate) const OWN_GREETING: [u8; GREETING_BYTES] = greeting(1);

const SIGNATURE_BYTES: usize = 10;
const SIGNATURE_FIRST: u8 = 0xff;
const SIGNATURE_LAST: u8 = 0x7f;
const MAJOR: u8 = 3;
const MECHANISM: &[u8; 20] = b"NULL\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
/// First byte of a TLS record that begins a handshake.
const TLS_HANDSHAKE: u8 = 0x16;

const fn greeting(minor: u8) -> [u8; GREETING_BYTES] {
    let mut bytes = [0; GREETING_BYTES];
    bytes[0] = SIGNATURE_FIRST;
    bytes[8] = 1;
    bytes[9] = SIGNATURE_LAST;
    bytes[10] = MAJOR;
    bytes[11] = minor;
    bytes[12] = b'N';
    bytes[13] = b'U';
    bytes[14] = b'L';
    bytes[15] = b'L';
    bytes
}

/// Parses a greeting byte by byte, so that an invalid one is detected at its first wrong byte.
#[derive(Debug, Default)]
pub(crate) struct Greeting {
    read: usize,
    minor: u8,
}

impl Greeting {
    /// Whether the signature is complete.
    pub(crate) fn has_signature(&self) -> bool {
        self.read >= SIGNATURE_BYTES
    }

    /// Number of missing bytes.
    pub(crate) fn left(&self) -> usize {
        GREETING_BYTES - self.read
    }

    /// Adds the next byte. After the last one, returns the greeting for libzmq. The only part taken from the peer is
    /// whether it speaks 3.0 or a later version.
    ///
    /// # Errors
    /// The protocol that the peer speaks instead, as far as this byte shows.
    pub(crate) fn push(&mut self, byte: u8) -> Result<Option<[u8; GREETING_BYTES]>, Refusal> {
        let at = self.read;
        self.read += 1;
        match at {
            0 if byte != SIGNATURE_FIRST => return Err(guess_protocol(byte)),
            // A clear bit means the long form of an identity's length in ZMTP 1.0.
            9 if byte & 1 == 0 => return Err(Refusal::Version),
            10 if byte < MAJOR => return Err(Refusal::Version),
            11 => self.minor = byte.min(1),
            12..32 if MECHANISM.get(at - 12) != Some(&byte) => return Err(Refusal::Mechanism),
            _ => {}
        }
        Ok((self.read == GREETING_BYTES).then(|| greeting(self.minor)))
    }
}

/// Guesses the protocol from an invalid first byte.
fn guess_protocol(byte: u8) -> Refusal {
    match byte {
        TLS_HANDSHAKE => Refusal::Tls,
        b'A'..=b'Z' => Refusal::Http,
        // The length of a short identity in ZMTP 1.0.
        1..=0x3f => Refusal::Version,
        _ => Refusal::Garbage,
    }
}

const READY_NAME: &[u8] = b"\x05READY";
const SOCKET_TYPE: &[u8] = b"Socket-Type";
const IDENTITY: &[u8] = b"Identity";
const COMMAND_FLAG: u8 = 4;

/// Metadata of a peer from its READY command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerMetadata {
    /// The socket type.
    pub(crate) kind: SocketType,
    /// The identity; may be empty.
    pub(crate) identity: Bytes,
}

impl PeerMetadata {
    /// Parses the body of a READY command. Ignores all properties except socket type and identity.
    ///
    /// # Errors
    /// [`Refusal::Ready`], or [`Refusal::Kind`] for a socket type that no guard serves.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Refusal> {
        let mut rest = body.strip_prefix(READY_NAME).ok_or(Refusal::Ready)?;
        let (mut socket_type, mut identity) = (None, None);
        while !rest.is_empty() {
            let (name, value);
            (name, value, rest) = property(rest).ok_or(Refusal::Ready)?;
            let known = if name.eq_ignore_ascii_case(SOCKET_TYPE) {
                &mut socket_type
            } else if name.eq_ignore_ascii_case(IDENTITY) {
                &mut identity
            } else {
                continue;
            };
            if known.replace(value).is_some() {
                return Err(Refusal::Ready);
            }
        }
        let identity = identity.unwrap_or_default();
        if identity.len() > limits::IDENTITY_BYTES {
            return Err(Refusal::Ready);
        }
        let kind = SocketType::parse(socket_type.ok_or(Refusal::Ready)?).ok_or(Refusal::Kind)?;
        Ok(Self { kind, identity: Bytes::copy_from_slice(identity) })
    }

    /// Creates the READY command for libzmq as a whole frame: with the same socket type, and the connection's routing
    /// id as identity.
    pub(crate) fn for_libzmq(&self, conn: ConnectionId) -> Vec<u8> {
        ready(self.kind.as_str(), &conn.routing_id())
    }
}

/// Creates a READY command as a whole frame.
pub(crate) fn ready(socket_type: &str, identity: &[u8]) -> Vec<u8> {
    let mut body = READY_NAME.to_vec();
    append_property(&mut body, SOCKET_TYPE, socket_type.as_bytes());
    append_property(&mut body, IDENTITY, identity);
    short_command(&body)
}

/// Returns these bytes once they begin with a whole READY command of libzmq, which gets a further property without a value.
pub(crate) fn ready_with(bytes: &[u8], property: Option<&str>) -> Option<Vec<u8>> {
    let [_, length, rest @ ..] = bytes else { return None };
    let Some(property) = property else { return Some(bytes.to_vec()) };
    let (body, rest) = rest.split_at_checked(usize::from(*length))?;
    let mut body = body.to_vec();
    append_property(&mut body, property.as_bytes(), b"");
    Some([&short_command(&body), rest].concat())
}

/// Returns the names of the properties in the body of a READY command, or `None` if it is none.
pub(crate) fn property_names(body: &[u8]) -> Option<Vec<String>> {
    let (mut rest, mut names) = (body.strip_prefix(READY_NAME)?, Vec::new());
    while !rest.is_empty() {
        let name;
        (name, _, rest) = property(rest)?;
        names.push(String::from_utf8_lossy(name).into_owned());
    }
    Some(names)
}

fn append_property(body: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    // Our names are far shorter than 255 bytes.
    body.push(u8::try_from(name.len()).unwrap_or_default());
    body.extend_from_slice(name);
    body.extend_from_slice(&u32::try_from(value.len()).unwrap_or_default().to_be_bytes());
    body.extend_from_slice(value);
}

/// Creates the frame of one of our commands, which all have fewer than 256 bytes.
pub(super) fn short_command(body: &[u8]) -> Vec<u8> {
    [&[COMMAND_FLAG, u8::try_from(body.len()).unwrap_or_default()], body].concat()
}

/// Splits off the first property. Returns its name, its value, and the remaining bytes.
fn property(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*length))?;
    let (length, rest) = rest.split_first_chunk::<4>()?;
    let (value, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    (!name.is_empty()).then_some((name, value, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<Option<[u8; GREETING_BYTES]>, (usize, Refusal)> {
        let mut reader = Greeting::default();
        let mut last = None;
        for (at, byte) in bytes.iter().enumerate() {
            last = reader.push(*byte).map_err(|why| (at, why))?;
        }
        Ok(last)
    }

    fn with(at: usize, byte: u8) -> [u8; GREETING_BYTES] {
        let mut bytes = OWN_GREETING;
        bytes[at] = byte;
        bytes
    }

    #[test]
    fn a_greeting_is_complete_at_its_64th_byte() {
        assert_eq!(parse(&OWN_GREETING[..63]), Ok(None));
        assert_eq!(parse(&OWN_GREETING), Ok(Some(OWN_GREETING)));
    }

    #[test]
    fn only_the_version_of_a_peers_greeting_goes_on() {
        assert_eq!(parse(&with(11, 0)), Ok(Some(with(11, 0))));
        for changed in [with(11, 9), with(10, 7), with(5, 0xaa), with(32, 1), with(63, 0xff)] {
            assert_eq!(parse(&changed), Ok(Some(OWN_GREETING)));
        }
    }

    #[test]
    fn whoever_speaks_otherwise_is_named_at_the_first_wrong_byte() {
        assert_eq!(parse(b"GET / HTTP/1.1\r\n"), Err((0, Refusal::Http)));
        assert_eq!(parse(&[0x16, 3, 1]), Err((0, Refusal::Tls)));
        assert_eq!(parse(&[1, 0]), Err((0, Refusal::Version)));
        assert_eq!(parse(&[0]), Err((0, Refusal::Garbage)));
        assert_eq!(parse(&with(9, 0x7e)), Err((9, Refusal::Version)));
        assert_eq!(parse(&with(10, 1)), Err((10, Refusal::Version)));
        assert_eq!(parse(&with(12, b'C')), Err((12, Refusal::Mechanism)));
        assert_eq!(parse(&with(16, b'X')), Err((16, Refusal::Mechanism)));
        assert_eq!(parse(&with(31, 1)), Err((31, Refusal::Mechanism)));
    }

    fn body(properties: &[(&str, &[u8])]) -> Vec<u8> {
        let mut body = READY_NAME.to_vec();
        for (name, value) in properties {
            body.push(u8::try_from(name.len()).unwrap());
            body.extend_from_slice(name.as_bytes());
            body.extend_from_slice(&u32::try_from(value.len()).unwrap().to_be_bytes());
            body.extend_from_slice(value);
        }
        body
    }

    #[test]
    fn kind_and_identity_are_read_whatever_else_is_said_and_however_names_are_written() {
        let command = body(&[("X-Mine", b"z"), ("identity", b"C_host"), ("SOCKET-TYPE", b"DEALER")]);
        let expected = PeerMetadata { kind: SocketType::Dealer, identity: Bytes::from_static(b"C_host") };
        assert_eq!(PeerMetadata::parse(&command), Ok(expected));
        let nameless = PeerMetadata::parse(&body(&[("Socket-Type", b"PUSH")])).unwrap();
        assert_eq!((nameless.kind, nameless.identity.len()), (SocketType::Push, 0));
    }

    #[test]
    fn libzmq_gets_the_kind_and_the_connections_name_and_nothing_else() {
        let metadata = PeerMetadata { kind: SocketType::Req, identity: Bytes::from_static(b"Worker1") };
        let frame = metadata.for_libzmq(ConnectionId(7));
        assert_eq!(frame[..2], [4, u8::try_from(frame.len() - 2).unwrap()]);
        let expected = body(&[("Socket-Type", b"REQ"), ("Identity", b"c\0\0\0\0\0\0\0\x07")]);
        assert_eq!(frame[2..], expected);
    }

    #[test]
    fn broken_introductions_are_refused() {
        let long = [b'i'; limits::IDENTITY_BYTES + 1];
        let of = |properties: &[(&str, &[u8])]| PeerMetadata::parse(&body(properties)).unwrap_err();
        assert_eq!(of(&[]), Refusal::Ready, "no kind");
        assert_eq!(of(&[("Identity", b"a")]), Refusal::Ready, "no kind");
        assert_eq!(of(&[("Socket-Type", b"REQ"), ("", b"a")]), Refusal::Ready, "a property without name");
        assert_eq!(of(&[("Socket-Type", b"REQ"), ("Socket-Type", b"SUB")]), Refusal::Ready, "two kinds");
        assert_eq!(of(&[("Identity", b"a"), ("identity", b"b"), ("Socket-Type", b"REQ")]), Refusal::Ready);
        assert_eq!(
            of(&[("Socket-Type", b"REQ"), ("Identity", &long)]),
            Refusal::Ready,
            "256 bytes of identity"
        );
        assert_eq!(of(&[("Socket-Type", b"PUB")]), Refusal::Kind);
        assert_eq!(of(&[("Socket-Type", b"")]), Refusal::Kind);
        for other in [&b""[..], b"\x05ERROR\x00", b"\x05READ", b"\x06READYX"] {
            assert_eq!(PeerMetadata::parse(other), Err(Refusal::Ready));
        }
        let whole = body(&[("Socket-Type", b"REQ"), ("Identity", b"abc")]);
        let ends = [READY_NAME.len() + 1 + SOCKET_TYPE.len() + 4 + 3, whole.len()];
        for end in (READY_NAME.len()..whole.len()).filter(|end| !ends.contains(end)) {
            assert_eq!(PeerMetadata::parse(&whole[..end]), Err(Refusal::Ready), "cut at {end}");
        }
    }
}
