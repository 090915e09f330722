//! Incoming connections: the handshake, the admission and the received messages.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker::SessionKey;
use protocol::NodeId;
use protocol::limits::MESSAGE_BYTES;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::admission::NotAdmitted;
use crate::bulk;
use crate::framing::{ConnectionEnd, ConnectionWriter, FrameReader, HEARTBEAT, PeerConnection, append_frame};
use crate::handshake::{self, ConnectionPurpose, HandshakeError, Hello, HelloReply};
use crate::link::{HANDSHAKE_TIMEOUT, HELLO_BYTES, LinkEvent};
use crate::peers::PeerTable;
use crate::session_keys::{ListenerMessage, ReceivedMessage, SessionKeyMessage};

/// Maximum number of concurrent handshakes. Further connections are closed unread. All workers dial a new leader at once.
const MAX_HANDSHAKES: usize = 256;
/// Maximum number of received keys that are not confirmed yet. A peer that exceeds it is disconnected.
const MAX_UNCONFIRMED_KEYS: usize = 8;
/// So many handshakes in a row may time out unreported, as they do while either node is busy or paused.
const QUIET_TIMEOUTS: u64 = 3;
/// Pause after the operating system could not provide a socket.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until the task is aborted. Its connections end with it.
pub(super) async fn run(table: Arc<PeerTable>, listener: TcpListener, task_guard: crate::link::TaskGuard) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "consensus link: accepting failed");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&handshakes).try_acquire_owned() else {
            table.log_refusal("too many connections at once are in their handshake".to_owned()).await;
            continue;
        };
        let (table, task_guard) = (Arc::clone(&table), task_guard.clone());
        connections.spawn(async move {
            let _guard = task_guard;
            if let Err(text) = serve(&table, stream, from.ip(), permit).await {
                table.log_refusal(format!("a connection from {}: {text}", from.ip())).await;
            }
        });
    }
}

/// Answers bulk requests of `peer` until either side ends the connection or a newer one replaces it. Runs on the runtime for
/// bulk data, so that large answers do not delay the event loop.
async fn serve_bulk(
    table: &Arc<PeerTable>,
    (peer, purpose): (NodeId, ConnectionPurpose),
    mut reader: FrameReader<OwnedReadHalf>,
    mut writer: ConnectionWriter<OwnedWriteHalf>,
    mut replaced: oneshot::Receiver<()>,
) {
    let task_table = Arc::clone(table);
    let task = async move {
        let end = tokio::select! {
            end = bulk::serve(&task_table, (peer, purpose), &mut reader, &mut writer) => end,
            _ = &mut replaced => ConnectionEnd::Ours("a newer connection took its place".to_owned()),
        };
        tracing::debug!(%peer, ?end, "consensus link: a bulk connection that came in ended");
    };
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task, &table.bulk_runtime);
    // The task returns nothing. Dropping the set aborts it.
    let _ = tasks.join_next().await;
}

/// Answers questions about files. Such a connection replaces none, and makes no node a peer.
async fn serve_files(
    table: &Arc<PeerTable>,
    connection: PeerConnection,
    hello: &Hello,
) -> Result<(), String> {
    let _permit =
        table.file_connections.try_acquire().map_err(|_| "too many connections for files are open")?;
    let (PeerConnection { reader, mut writer }, mut out) = (connection, Vec::new());
    let reply = Hello::new(&table.identity, hello.purpose, hello.node, table.instance, hello.session);
    append_frame(&mut out, &HelloReply::Welcome(reply));
    if let Ok(Ok(())) = timeout(HANDSHAKE_TIMEOUT, writer.send(&out)).await {
        let (_never, replaced) = oneshot::channel();
        serve_bulk(table, (hello.node, hello.purpose), reader, writer, replaced).await;
    }
    Ok(())
}

/// What a machine sends that only checks whether it reaches the port, before it joins. No refusal is logged for that.
pub const PORT_CHECK: &[u8; 10] = b"port check";

/// Returns `None` after a [`PORT_CHECK`], and if the caller hangs up or is late for once.
async fn read_hello(
    table: &Arc<PeerTable>,
    stream: TcpStream,
) -> Result<Option<(PeerConnection, Hello)>, String> {
    let read = async {
        let mut first = [0; PORT_CHECK.len()];
        let is_check = stream.peek(&mut first).await.is_ok() && first == *PORT_CHECK;
        if is_check { Ok(None) } else { read_handshake(table, stream).await.map(Some) }
    };
    match timeout(table.handshake_timeout(), read).await {
        Err(_) if table.late_hellos.fetch_add(1, Ordering::Relaxed) < QUIET_TIMEOUTS => Ok(None),
        Err(_) => Err("no hello came in time".to_owned()),
        Ok(Err(HandshakeError::Ended(ConnectionEnd::Gone))) => {
            // Nothing was refused: a node hangs up when it stops, when its peers change, or when this one is slow.
            tracing::debug!("consensus link: a connection was closed before its hello");
            Ok(None)
        }
        Ok(Err(HandshakeError::Refused(text) | HandshakeError::Ended(ConnectionEnd::Ours(text)))) => {
            Err(text)
        }
        Ok(Ok(accepted)) => Ok(accepted),
    }
}

/// Serves one connection from its first byte to its last. Returns an error with the reason if the connection was refused.
async fn serve(
    table: &Arc<PeerTable>,
    stream: TcpStream,
    source: IpAddr,
    permit: tokio::sync::OwnedSemaphorePermit,
) -> Result<(), String> {
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let Some((connection, hello)) = read_hello(table, stream).await? else { return Ok(()) };
    table.late_hellos.store(0, Ordering::Relaxed);
    let admission = match (hello.rejection_reason(&table.identity, None), hello.purpose) {
        (Some(text), _) => Err(NotAdmitted::Refused(text)),
        (None, ConnectionPurpose::Messages) => table.admit(&hello, source),
        (None, ConnectionPurpose::Bulk) => table.admit_bulk(&hello),
        (None, ConnectionPurpose::Files) => match table.admit_files(&hello) {
            Ok(()) => {
                drop(permit);
                return serve_files(table, connection, &hello).await;
            }
            Err(not_admitted) => Err(not_admitted),
        },
    };
    let PeerConnection { mut reader, mut writer } = connection;
    let mut replaced = match admission {
        Ok(replaced) => replaced,
        Err(NotAdmitted::NotYet) => return Ok(()),
        Err(NotAdmitted::Refused(text)) => return Err(refuse(&mut writer, text).await),
    };
    let mut out = Vec::new();
    let reply = Hello::new(&table.identity, hello.purpose, hello.node, table.instance, hello.session);
    append_frame(&mut out, &HelloReply::Welcome(reply));
    let written = timeout(HANDSHAKE_TIMEOUT, writer.send(&out)).await;
    drop(permit);
    if let Some(event) = table.record_hello(&hello) {
        table.notify(event).await;
    }
    if hello.purpose == ConnectionPurpose::Bulk {
        if let Ok(Ok(())) = written {
            serve_bulk(table, (hello.node, hello.purpose), reader, writer, replaced).await;
        }
        table.remove_incoming_bulk(hello.node, hello.session);
        return Ok(());
    }
    reader.max_bytes = MESSAGE_BYTES;
    reader.is_slow = Some(Arc::clone(&table.is_slow));
    let end = match written {
        Err(_) => ConnectionEnd::Ours("the handshake took too long".to_owned()),
        Ok(Err(end)) => end,
        Ok(Ok(())) => {
            let is_encrypted = writer.is_encrypted();
            let (confirm, confirmations) = mpsc::channel(MAX_UNCONFIRMED_KEYS);
            tokio::select! {
                end = receive_messages(table, hello.node, &mut reader, is_encrypted, confirm) => end,
                end = send_heartbeats(table, &mut writer, confirmations) => end,
                _ = &mut replaced => ConnectionEnd::Ours("a newer connection took its place".to_owned()),
            }
        }
    };
    drop((reader, writer));
    tracing::debug!(peer = %hello.node, ?end, "consensus link: a connection that came in ended");
    if table.remove_incoming(hello.node, hello.session) {
        table.notify_closed(hello.node, end == ConnectionEnd::Gone).await;
    }
    Ok(())
}

/// Tells the peer why it is refused, and returns the reason.
async fn refuse(writer: &mut ConnectionWriter<OwnedWriteHalf>, text: String) -> String {
    let mut out = Vec::new();
    append_frame(&mut out, &HelloReply::Refused(text.clone()));
    // The peer may be gone already. That does not matter, because it is refused anyway.
    let _ = timeout(HANDSHAKE_TIMEOUT, writer.send(&out)).await;
    text
}

/// Does the handshake and reads the hello, which may be encrypted.
async fn read_handshake(
    table: &PeerTable,
    stream: TcpStream,
) -> Result<(PeerConnection, Hello), HandshakeError> {
    let mut connection = handshake::accept(stream, table.local_end(), HELLO_BYTES).await?;
    let hello = connection.reader.next().await.map_err(HandshakeError::Ended)?;
    Ok((connection, hello))
}

/// A key received from a peer. It becomes invalid when the connection over which it came ends.
struct ReceivedKey<'a> {
    table: &'a PeerTable,
    tag: u64,
}

impl Drop for ReceivedKey<'_> {
    fn drop(&mut self) {
        self.table.keys.key_ended(self.tag);
    }
}

async fn receive_messages(
    table: &PeerTable,
    from: NodeId,
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    is_encrypted: bool,
    confirm: mpsc::Sender<u64>,
) -> ConnectionEnd {
    let mut _received_key: Option<ReceivedKey<'_>> = None;
    loop {
        let frame = match reader.next_bytes_with(|| table.notify_arriving(from)).await {
            Ok(frame) => frame.freeze(),
            Err(end) => return end,
        };
        match protocol::codec::decode::<ReceivedMessage<'_>>(&frame) {
            Ok(ReceivedMessage::Message(message)) => {
                let message = message.share(&frame);
                table.notify(LinkEvent::Message { from, message }).await;
            }
            Ok(ReceivedMessage::Key(SessionKeyMessage { session, tag, key })) => {
                if key.is_some() != is_encrypted {
                    return ConnectionEnd::Ours(
                        "its key for the broker link does not fit this link".to_owned(),
                    );
                }
                table.keys.key_received(SessionKey { peer: from, session, tag, key });
                _received_key = Some(ReceivedKey { table, tag });
                if confirm.try_send(tag).is_err() {
                    return ConnectionEnd::Ours("it gave too many keys at once".to_owned());
                }
            }
            Err(error) => return ConnectionEnd::Ours(error.to_string()),
        }
    }
}

/// Sends heartbeats and confirms received keys. Returns when that fails.
async fn send_heartbeats(
    table: &PeerTable,
    writer: &mut ConnectionWriter<impl AsyncWrite + Unpin>,
    mut confirmations: mpsc::Receiver<u64>,
) -> ConnectionEnd {
    let mut out = Vec::new();
    loop {
        out.clear();
        match timeout(table.until_heartbeat(), confirmations.recv()).await {
            Ok(Some(tag)) => drop(append_frame(&mut out, &ListenerMessage::KeyConfirmed { tag })),
            Ok(None) => return ConnectionEnd::Ours("nobody listens to it any more".to_owned()),
            Err(_) => out.extend_from_slice(&HEARTBEAT),
        }
        if let Err(end) = writer.send(&out).await {
            return end;
        }
    }
}
