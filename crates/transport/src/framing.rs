//! A connection after its handshake. It carries frames in both directions, encrypted or not.
//!
//! A frame is four bytes of length (big endian), then that many bytes. An empty frame is a heartbeat.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::{Buf, BytesMut};
use protocol::flow::ARRIVING_MS;
use protocol::limits::MESSAGE_BYTES;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, timeout};

use crate::encryption::{DecryptError, Decryptor, Encryptor};

/// Maximum time between two frames. Without messages, a heartbeat is sent.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// The same in a cluster with workers, where most connections are idle all the time.
pub(super) const SLOW_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(333);

/// Time until an idle connection sends its next heartbeat. All do that at the same moments of the wall clock, so that a node with
/// many connections wakes once for them.
pub(super) fn until_heartbeat(interval: Duration) -> Duration {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis() as u64);
    interval - Duration::from_millis(now_ms % interval.as_millis() as u64)
}

/// Default time without received data after which a connection is closed.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// The same in a cluster with workers, and the time limit of its handshakes. A leader that is late for a moment would otherwise lose
/// hundreds of connections, and be later still from opening them again.
pub(super) const SLOW_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum buffer space for one read.
const READ_BYTES: usize = 64 << 10;
/// Maximum buffer space reserved for frames that have not begun to arrive.
const READ_AHEAD_BYTES: usize = 2 << 20;
const LENGTH_BYTES: usize = 4;

/// The heartbeat frame.
pub(super) const HEARTBEAT: [u8; LENGTH_BYTES] = [0; LENGTH_BYTES];

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ConnectionEnd {
    /// The peer's operating system closed the connection, so its process has probably ended.
    Gone,
    /// Nothing arrived in time, or this node ended the connection.
    Ours(String),
}

impl From<io::Error> for ConnectionEnd {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{
            BrokenPipe, ConnectionAborted, ConnectionRefused, ConnectionReset, UnexpectedEof,
        };
        match error.kind() {
            BrokenPipe | ConnectionAborted | ConnectionRefused | ConnectionReset | UnexpectedEof => {
                ConnectionEnd::Gone
            }
            _ => ConnectionEnd::Ours(error.to_string()),
        }
    }
}

impl From<DecryptError> for ConnectionEnd {
    fn from(error: DecryptError) -> Self {
        Self::Ours(error.to_string())
    }
}

/// Appends one frame. Returns false and appends nothing if the message exceeds the size limit.
pub(super) fn append_frame(out: &mut Vec<u8>, message: &impl Serialize) -> bool {
    let start = out.len();
    out.extend_from_slice(&frame_header(0));
    *out = protocol::codec::append(message, std::mem::take(out));
    let body_bytes = out.len() - start - LENGTH_BYTES;
    if body_bytes > MESSAGE_BYTES {
        out.truncate(start);
        return false;
    }
    out[start..start + LENGTH_BYTES].copy_from_slice(&frame_header(body_bytes));
    true
}

/// The length field of a frame with a body of this size.
pub(super) fn frame_header(body_bytes: usize) -> [u8; LENGTH_BYTES] {
    u32::try_from(body_bytes).unwrap_or(u32::MAX).to_be_bytes()
}

/// Size of a whole frame, including its length field.
fn frame_bytes(header: [u8; LENGTH_BYTES]) -> usize {
    // Fits: `usize` has at least 32 bits on all supported systems.
    u32::from_be_bytes(header) as usize + LENGTH_BYTES
}

/// Reads frames of limited size.
pub(super) struct FrameReader<R> {
    from: R,
    buffer: BytesMut,
    /// Capacity of the buffer when it was allocated. Frames that were split off still use their part of it.
    allocated_bytes: usize,
    /// Size of the largest recent frame.
    largest_recent: usize,
    pub(super) max_bytes: usize,
    /// Time without data after which the connection ends.
    pub(super) read_timeout: Duration,
    /// While this is set, [`SLOW_TIMEOUT`] applies instead.
    pub(super) is_slow: Option<Arc<AtomicBool>>,
    /// Decrypts the bytes. `None` if the connection is not encrypted.
    decryptor: Option<Decryptor>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    #[cfg(test)]
    pub(super) fn new(from: R, max_bytes: usize) -> Self {
        Self::with_decryptor(from, None, max_bytes)
    }

    /// Reads encrypted frames if `decryptor` is set, otherwise plain ones.
    pub(super) fn with_decryptor(from: R, decryptor: Option<Decryptor>, max_bytes: usize) -> Self {
        Self {
            from,
            buffer: BytesMut::new(),
            allocated_bytes: 0,
            largest_recent: 0,
            max_bytes,
            read_timeout: IDLE_TIMEOUT,
            is_slow: None,
            decryptor,
        }
    }

    /// The next message. Skips heartbeats.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Result<T, ConnectionEnd> {
        let frame = self.next_bytes().await?;
        protocol::codec::decode(&frame).map_err(|error| ConnectionEnd::Ours(error.to_string()))
    }

    /// The bytes of the next frame. Skips heartbeats.
    pub(super) async fn next_bytes(&mut self) -> Result<BytesMut, ConnectionEnd> {
        self.next_bytes_with(|| {}).await
    }

    /// The same. Calls `on_arriving` from time to time while the bytes of a long frame arrive.
    pub(super) async fn next_bytes_with(
        &mut self,
        mut on_arriving: impl FnMut(),
    ) -> Result<BytesMut, ConnectionEnd> {
        let mut reported_at = None;
        loop {
            while let Some(length) = self.whole_frame()? {
                self.largest_recent = length.max(self.largest_recent - self.largest_recent / 4);
                self.buffer.advance(LENGTH_BYTES);
                if length > 0 {
                    let frame = self.buffer.split_to(length);
                    // A small frame is copied, because it would keep the whole large buffer in memory.
                    let is_small = self.allocated_bytes > READ_BYTES && length < self.allocated_bytes / 4;
                    return Ok(if is_small { BytesMut::from(&frame[..]) } else { frame });
                }
            }
            let has_begun =
                !self.buffer.is_empty() || self.decryptor.as_ref().is_some_and(|of| !of.encrypted.is_empty());
            if has_begun
                && reported_at.get_or_insert_with(Instant::now).elapsed()
                    >= Duration::from_millis(ARRIVING_MS)
            {
                reported_at = Some(Instant::now());
                on_arriving();
            }
            self.fill().await?;
        }
    }

    /// Length of the first frame in the buffer if it is complete.
    fn whole_frame(&self) -> Result<Option<usize>, ConnectionEnd> {
        let Some(header) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = frame_bytes(*header) - LENGTH_BYTES;
        if length > self.max_bytes {
            return Err(ConnectionEnd::Ours(format!(
                "a frame of {length} bytes came, the limit is {}",
                self.max_bytes
            )));
        }
        Ok((self.buffer.len() - LENGTH_BYTES >= length).then_some(length))
    }

    /// Reserves buffer space for the next read.
    fn make_room(&mut self) {
        let usual = self.largest_recent.next_power_of_two().clamp(READ_BYTES, READ_AHEAD_BYTES);
        if self.buffer.is_empty() && self.allocated_bytes > 4 * usual {
            self.buffer = BytesMut::new();
        }
        // For a large frame that has begun, the whole missing space is reserved at once. Otherwise the frame would be copied
        // each time the buffer grows. No more than that is reserved, except for data that may be decrypted behind the frame.
        let current_bytes =
            self.buffer.first_chunk::<LENGTH_BYTES>().map_or(0, |header| frame_bytes(*header));
        let extra = if self.decryptor.is_some() { READ_BYTES } else { 0 };
        let missing = current_bytes.saturating_sub(self.buffer.len()) + extra;
        let wanted = if current_bytes > READ_BYTES { missing } else { usual };
        if self.buffer.capacity() - self.buffer.len() < wanted {
            self.buffer.reserve(wanted);
            self.allocated_bytes = self.buffer.capacity();
        }
    }

    async fn fill(&mut self) -> Result<(), ConnectionEnd> {
        self.make_room();
        let buffer = match &mut self.decryptor {
            Some(decryptor) => {
                decryptor.encrypted.reserve(READ_BYTES);
                &mut decryptor.encrypted
            }
            None => &mut self.buffer,
        };
        let is_slow = self.is_slow.as_ref().is_some_and(|is_slow| is_slow.load(Ordering::Relaxed));
        let patience = if is_slow { SLOW_TIMEOUT } else { self.read_timeout };
        let silent = |_| ConnectionEnd::Ours(format!("nothing came for {} ms", patience.as_millis()));
        if timeout(patience, self.from.read_buf(buffer)).await.map_err(silent)?? == 0 {
            return Err(ConnectionEnd::Gone);
        }
        if let Some(decryptor) = &mut self.decryptor {
            decryptor.decrypt(&mut self.buffer)?;
        }
        Ok(())
    }
}

/// A buffer larger than this is freed after its use.
const KEPT_BYTES: usize = 2 * protocol::limits::ENTRY_BYTES;

/// Both directions of a connection. It closes when both are dropped.
pub(super) struct PeerConnection {
    pub(super) reader: FrameReader<OwnedReadHalf>,
    pub(super) writer: ConnectionWriter<OwnedWriteHalf>,
}

/// The outgoing direction.
pub(super) struct ConnectionWriter<W> {
    to: W,
    encryptor: Option<Encryptor>,
    encrypted: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> ConnectionWriter<W> {
    pub(super) fn new(to: W, encryptor: Option<Encryptor>) -> Self {
        Self { to, encryptor, encrypted: Vec::new() }
    }

    /// Whether the connection is encrypted.
    pub(super) fn is_encrypted(&self) -> bool {
        self.encryptor.is_some()
    }

    /// Sends these bytes. If the future is dropped, the connection is unusable and must be closed.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), ConnectionEnd> {
        self.send_both(bytes, &[]).await
    }

    /// Sends two byte strings one after the other, without copying them into one.
    pub(super) async fn send_both(&mut self, one: &[u8], other: &[u8]) -> Result<(), ConnectionEnd> {
        let Some(encryptor) = &mut self.encryptor else {
            self.to.write_all(one).await?;
            return Ok(self.to.write_all(other).await?);
        };
        self.encrypted.clear();
        for part in [one, other] {
            encryptor.encrypt(part, &mut self.encrypted)?;
        }
        self.to.write_all(&self.encrypted).await?;
        if self.encrypted.capacity() > KEPT_BYTES {
            self.encrypted = Vec::new();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::ReadBuf;

    use super::*;

    #[tokio::test]
    async fn frames_come_out_as_they_went_in_however_they_are_cut() {
        let mut wire = Vec::new();
        assert!(append_frame(&mut wire, &"one"));
        wire.extend_from_slice(&HEARTBEAT);
        assert!(append_frame(&mut wire, &"x".repeat(200_000)));
        for cut in [1, 3, 4, 5, 9, 70_000] {
            let (near, far) = tokio::io::duplex(cut);
            let mut reader = FrameReader::new(far, MESSAGE_BYTES);
            let wire = wire.clone();
            let writer = tokio::spawn(async move {
                let mut near = near;
                tokio::io::AsyncWriteExt::write_all(&mut near, &wire).await.unwrap();
            });
            assert_eq!(reader.next::<String>().await, Ok("one".to_owned()));
            assert_eq!(reader.next::<String>().await.map(|text| text.len()), Ok(200_000));
            assert_eq!(reader.next::<String>().await, Err(ConnectionEnd::Gone));
            writer.await.unwrap();
        }
    }

    /// A reader that records how much buffer space it is offered.
    struct RecordingReader<'a> {
        wire: &'a [u8],
        capacities: Vec<usize>,
    }

    impl AsyncRead for RecordingReader<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            into: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.capacities.push(into.remaining());
            Pin::new(&mut self.wire).poll_read(context, into)
        }
    }

    #[tokio::test]
    async fn a_buffer_has_room_for_frames_like_the_last_ones_and_shrinks_when_they_get_small() {
        let large = [300_000, 290_000, 310_000];
        let mut wire = Vec::new();
        large.iter().for_each(|bytes| assert!(append_frame(&mut wire, &"x".repeat(*bytes))));
        (0..40_000).for_each(|_| assert!(append_frame(&mut wire, &"small")));
        let mut reader =
            FrameReader::new(RecordingReader { wire: &wire, capacities: Vec::new() }, MESSAGE_BYTES);
        for bytes in large {
            assert_eq!(reader.next::<String>().await.map(|text| text.len()), Ok(bytes));
        }
        // The length of the first frame is only known after the first read. The later ones are read at once.
        assert_eq!(reader.from.capacities[0], READ_BYTES);
        assert!(
            reader.from.capacities[2..].iter().all(|capacity| *capacity > 300_000),
            "{:?}",
            reader.from.capacities
        );
        for _ in 0..40_000 {
            assert_eq!(reader.next::<String>().await.as_deref(), Ok("small"));
        }
        assert_eq!(reader.next::<String>().await, Err(ConnectionEnd::Gone));
        assert!(
            reader.largest_recent < 100 && reader.allocated_bytes < 2 * READ_BYTES,
            "{}",
            reader.allocated_bytes
        );
    }

    #[tokio::test]
    async fn a_small_frame_does_not_keep_the_buffer_of_a_large_one() {
        let mut wire = Vec::new();
        for bytes in [600_000, 30_000, 600_000, 30_000] {
            assert!(append_frame(&mut wire, &"x".repeat(bytes)));
        }
        let mut reader = FrameReader::new(wire.as_slice(), MESSAGE_BYTES);
        for bytes in [600_000, 30_000, 600_000, 30_000] {
            let frame = reader.next_bytes().await.unwrap();
            // A frame that was split off the buffer ends where the buffer continues.
            let is_part = frame.as_ptr().wrapping_add(frame.len()) == reader.buffer.as_ptr();
            assert_eq!(is_part, bytes > 100_000, "{bytes}");
        }
    }

    #[tokio::test]
    async fn a_length_over_the_bound_ends_the_connection_before_it_is_read() {
        let wire = [0xff_u8; 64];
        let mut reader = FrameReader::new(wire.as_slice(), 1000);
        assert!(
            matches!(reader.next::<String>().await, Err(ConnectionEnd::Ours(text)) if text.contains("1000"))
        );
        assert!(reader.buffer.capacity() <= 2 * READ_BYTES);
    }

    #[tokio::test]
    async fn bytes_that_are_no_message_end_the_connection() {
        let wire = [0, 0, 0, 2, 0xff, 0xff];
        assert!(matches!(
            FrameReader::new(wire.as_slice(), 1000).next::<String>().await,
            Err(ConnectionEnd::Ours(_))
        ));
    }
}
