//! The outgoing connection to one peer: dials, does the handshake, sends the queue, and connects again after the end.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use protocol::NodeId;
use protocol::copies::Reach;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::framing::{ConnectionEnd, ConnectionWriter, FrameReader, HEARTBEAT, PeerConnection, append_frame};
use crate::handshake::{self, ConnectionPurpose, HandshakeError, Hello, HelloReply};
use crate::link::{HANDSHAKE_TIMEOUT, HELLO_BYTES, LinkEvent};
use crate::peers::{PeerTable, SendQueue};
use crate::session_keys::{ListenerMessage, SentMessage};

/// Pauses between attempts double from the first to the last.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Time limit for resolving a host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) enum DialError {
    /// The peer's operating system refused the connection: no process listens there.
    NobodyListens,
    /// No TCP connection came about for another reason.
    Unreachable(String),
    /// The peer answered, but the two nodes do not fit.
    Refused(String),
    /// Any other error. Another attempt follows.
    Other(String),
}

impl DialError {
    pub(super) fn into_text(self) -> String {
        match self {
            Self::NobodyListens => "nobody listens there".to_owned(),
            Self::Unreachable(text) | Self::Refused(text) | Self::Other(text) => text,
        }
    }
}

/// Connects again and again until the task is aborted.
pub(super) async fn run(
    table: Arc<PeerTable>,
    peer: NodeId,
    mut address: watch::Receiver<String>,
    retry_now: Arc<Notify>,
) {
    let mut pause = FIRST_PAUSE;
    loop {
        let target = address.borrow_and_update().clone();
        let attempt = tokio::select! {
            biased;
            // What answers at the old address must not count for the new one.
            Ok(()) = address.changed() => continue,
            attempt = greet(&table, peer, &target, ConnectionPurpose::Messages) => attempt,
        };
        if let Err(error) = &attempt {
            table
                .notify_silent(peer, matches!(error, DialError::NobodyListens | DialError::Unreachable(_)))
                .await;
        }
        match attempt {
            Ok((connection, hello)) => {
                pause = FIRST_PAUSE;
                run_session(&table, &hello, connection).await;
            }
            Err(DialError::NobodyListens) => table.log_not_listening(peer).await,
            Err(DialError::Refused(text)) => {
                pause = LONGEST_PAUSE;
                table.notify_refused(peer, &target, text).await;
            }
            Err(DialError::Unreachable(text) | DialError::Other(text)) => {
                tracing::debug!(%peer, %target, %text, "consensus link: dialling failed")
            }
        }
        tokio::select! {
            () = sleep(jittered(pause)) => pause = (pause * 2).min(LONGEST_PAUSE),
            () = retry_now.notified() => pause = FIRST_PAUSE,
            changed = address.changed() => {
                if changed.is_err() {
                    return;
                }
                pause = FIRST_PAUSE;
            }
        }
    }
}

/// A random time between half and all of a pause, so that peers that lost each other together do not dial at the same time.
fn jittered(pause: Duration) -> Duration {
    let half = pause / 2;
    let span = u64::try_from(half.as_millis()).unwrap_or(u64::MAX).max(1);
    // Without random numbers there is no jitter, which is no reason to fail.
    half + Duration::from_millis(getrandom::u64().unwrap_or(0) % span)
}

/// Opens a connection for bulk data or files.
pub(super) async fn connect(
    table: &PeerTable,
    peer: NodeId,
    target: &str,
    purpose: ConnectionPurpose,
) -> Result<PeerConnection, DialError> {
    let (connection, hello) = greet(table, peer, target, purpose).await?;
    // A connection for files makes no node a peer.
    if purpose != ConnectionPurpose::Files
        && let Some(event) = table.record_hello(&hello)
    {
        table.notify(event).await;
    }
    Ok(connection)
}

/// Dials a peer and does the handshake.
async fn greet(
    table: &PeerTable,
    peer: NodeId,
    target: &str,
    purpose: ConnectionPurpose,
) -> Result<(PeerConnection, Hello), DialError> {
    let stream = open(target).await?;
    let handshake = timeout(table.handshake_timeout(), send_handshake(table, peer, purpose, stream)).await;
    handshake.map_err(|_| DialError::Other("the handshake took too long".to_owned()))?
}

/// Resolves the host name and tries its addresses in turn.
async fn open(target: &str) -> Result<TcpStream, DialError> {
    let addresses = match timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(target)).await {
        Ok(Ok(addresses)) => addresses,
        Ok(Err(error)) => return Err(DialError::Other(format!("resolving {target}: {error}"))),
        Err(_) => return Err(DialError::Other(format!("resolving {target} took too long"))),
    };
    let mut last_error = DialError::Other(format!("{target} has no address"));
    for address in addresses {
        last_error = match timeout(HANDSHAKE_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => match stream.set_nodelay(true) {
                Ok(()) => return Ok(stream),
                Err(error) => DialError::Other(error.to_string()),
            },
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => DialError::NobodyListens,
            Ok(Err(error)) => DialError::Unreachable(error.to_string()),
            Err(_) => DialError::Unreachable(format!("connecting to {address} took too long")),
        };
    }
    Err(last_error)
}

async fn send_handshake(
    table: &PeerTable,
    peer: NodeId,
    purpose: ConnectionPurpose,
    stream: TcpStream,
) -> Result<(PeerConnection, Hello), DialError> {
    let mut connection =
        handshake::dial(stream, table.local_end(), HELLO_BYTES).await.map_err(|error| match error {
            HandshakeError::Refused(text) => DialError::Refused(text),
            HandshakeError::Ended(end) => end.into(),
        })?;
    let session = getrandom::u64().map_err(|error| DialError::Other(error.to_string()))?;
    let mut out = Vec::new();
    append_frame(&mut out, &Hello::new(&table.identity, purpose, peer, table.instance, session));
    connection.writer.send(&out).await?;
    match connection.reader.next::<HelloReply>().await? {
        HelloReply::Welcome(hello) => match hello.rejection_reason(&table.identity, Some(peer)) {
            None => Ok((connection, hello)),
            Some(text) => Err(DialError::Refused(text)),
        },
        HelloReply::Refused(text) => Err(DialError::Refused(text)),
    }
}

impl From<ConnectionEnd> for DialError {
    fn from(end: ConnectionEnd) -> Self {
        match end {
            ConnectionEnd::Gone => DialError::Other("it was closed during the handshake".to_owned()),
            ConnectionEnd::Ours(text) => DialError::Other(text),
        }
    }
}

/// Invalidates the session key that was sent over a connection when that connection ends for any reason.
struct SessionCloser<'a> {
    table: &'a PeerTable,
    peer: NodeId,
    connection_id: u64,
}

impl Drop for SessionCloser<'_> {
    fn drop(&mut self) {
        self.table.end_session_key(self.peer, self.connection_id);
    }
}

async fn run_session(table: &PeerTable, hello: &Hello, connection: PeerConnection) {
    let peer = hello.node;
    let connection_id = table.next_connection_id();
    let queue = Arc::new(SendQueue::new(connection_id));
    if !table.set_answering(peer, hello.process(), Arc::clone(&queue)) {
        return;
    }
    if let Some(event) = table.record_hello(hello) {
        table.notify(event).await;
    }
    let session_closer = SessionCloser { table, peer, connection_id };
    if let Some(key) = table.offer_key(peer, connection_id) {
        queue.put_key(key);
    }
    table.notify(LinkEvent::Up { peer }).await;
    let PeerConnection { mut reader, mut writer } = connection;
    reader.is_slow = Some(Arc::clone(&table.is_slow));
    let end = tokio::select! {
        end = write_queue(table, &mut writer, &queue) => end,
        () = queue.overflowed() => ConnectionEnd::Ours("its queue was full".to_owned()),
        end = read_replies(table, peer, &mut reader) => end,
    };
    drop(session_closer);
    if let Some(entry) = table.peers.lock().get_mut(&peer) {
        entry.outgoing = None;
        entry.set_reach(Reach::Untried);
    }
    // The socket is closed before the end is reported.
    drop((reader, writer));
    tracing::debug!(%peer, ?end, "consensus link: a connection we dialled ended");
    table.notify_closed(peer, end == ConnectionEnd::Gone).await;
}

/// Reads heartbeats and confirmations of session keys.
async fn read_replies(
    table: &PeerTable,
    peer: NodeId,
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
) -> ConnectionEnd {
    loop {
        match reader.next::<ListenerMessage>().await {
            Ok(ListenerMessage::KeyConfirmed { tag }) => table.confirm_key(peer, tag),
            Err(end) => return end,
        }
    }
}

/// Sends queued messages, and a heartbeat when there are none.
async fn write_queue(
    table: &PeerTable,
    writer: &mut ConnectionWriter<impl AsyncWrite + Unpin>,
    queue: &SendQueue,
) -> ConnectionEnd {
    let mut out = Vec::new();
    loop {
        out.clear();
        match timeout(table.until_heartbeat(), queue.take()).await {
            Err(_) => out.extend_from_slice(&HEARTBEAT),
            Ok((key, messages)) => {
                if let Some(key) = key {
                    append_frame(&mut out, &SentMessage::Key(key));
                }
                for message in &messages {
                    if !append_frame(&mut out, &SentMessage::Message(message)) {
                        tracing::error!(
                            bytes = message.bytes(),
                            "consensus link: a message is larger than any may be"
                        );
                    }
                }
            }
        }
        if let Err(end) = writer.send(&out).await {
            return end;
        }
        if out.capacity() > 2 * protocol::limits::ENTRY_BYTES {
            out = Vec::new();
        }
    }
}
