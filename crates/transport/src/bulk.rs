//! Requests bulk data from peers: parts of snapshots and pages of the job history. Bulk data has its own connections, so that it
//! does not delay consensus messages.
//!
//! ```text
//!   request(peer, …) ─ waits for the peer's connection ─▶ one request ══▶ one response, or the reason why there is none
//! ```
//!
//! The connection is opened for the first request, kept for further ones, and carries one request at a time. If a kept
//! connection turns out to be closed, the request is sent once more over a new one. There are no other retries: the caller
//! decides whether to ask again.
//! The answering end closes a connection when no request comes for some time.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use protocol::NodeId;
use protocol::limits::{BULK_REPLY_BYTES, BULK_REQUEST_BYTES};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::dialer::connect;
use crate::files::{FILE_IDLE_TIMEOUT, FILE_MESSAGE_BYTES, FILE_TIMEOUT, IdleConnections};
use crate::framing::{ConnectionEnd, ConnectionWriter, FrameReader, PeerConnection, frame_header};
use crate::handshake::ConnectionPurpose;
use crate::peers::PeerTable;

/// Time limit for an answer after the request was sent, at both ends.
pub(crate) const BULK_TIMEOUT: Duration = Duration::from_secs(10);

/// First byte of a request. Without it, an empty request would look like a heartbeat.
pub(super) const REQUEST: u8 = 0;
/// First byte of a successful answer.
pub(super) const SUCCESS: u8 = 0;
/// First byte of an answer that only holds the reason of a failure.
pub(super) const FAILURE: u8 = 1;

/// A future answer. The error is a text for people.
pub type BulkResponse = Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send + 'static>>;

/// Answers bulk requests. Called for one request of each peer at a time.
pub trait BulkHandler: Send + Sync + 'static {
    /// Answers a request of a peer with at most [`BULK_REPLY_BYTES`], within [`BULK_TIMEOUT`].
    fn respond(&self, from: NodeId, request: Bytes) -> BulkResponse;

    /// Answers a request that came over a connection for files. Called for several requests of a peer at once.
    fn respond_about_files(&self, _request: Bytes) -> BulkResponse {
        Box::pin(async { Err("no files are kept here".to_owned()) })
    }
}

/// Why a bulk request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BulkError {
    /// The address of the node is not known.
    #[error("asking node {0} for bulk: its address is not known")]
    Unknown(NodeId),
    /// The request exceeds the size limit.
    #[error("asking for bulk: the question has {bytes} bytes, the limit is {BULK_REQUEST_BYTES}")]
    TooLarge {
        /// Size of the request.
        bytes: usize,
    },
    /// The peer could not be reached, or refused this node.
    #[error("asking node {peer} for bulk: dialling {address}: {text}")]
    Dial {
        /// The peer.
        peer: NodeId,
        /// The dialled `HOST:PORT`.
        address: String,
        /// The error.
        text: String,
    },
    /// The connection ended before the answer was complete.
    #[error("asking node {peer} for bulk: the connection ended: {text}")]
    Broken {
        /// The peer.
        peer: NodeId,
        /// The error.
        text: String,
    },
    /// No answer came within [`BULK_TIMEOUT`].
    #[error("asking node {0} for bulk: no answer came in time")]
    Late(NodeId),
    /// The peer answered with an error.
    #[error("asking node {peer} for bulk: it says: {text}")]
    Refused {
        /// The peer.
        peer: NodeId,
        /// The reason that the peer gave.
        text: String,
    },
    /// This node's link is closed.
    #[error("asking for bulk: this node's link is closed")]
    Closed,
}

/// Client for bulk requests to peers. Cheap to clone.
#[derive(Clone)]
pub struct BulkClient {
    pub(super) table: Arc<PeerTable>,
}

impl BulkClient {
    /// Sends a request to a peer, after earlier requests to the same peer. The request may have at most
    /// [`BULK_REQUEST_BYTES`], the answer at most [`BULK_REPLY_BYTES`]. Dropping the future cancels the request.
    ///
    /// # Errors
    /// [`BulkError`].
    pub async fn request(&self, peer: NodeId, request: Bytes) -> Result<Bytes, BulkError> {
        if request.len() > BULK_REQUEST_BYTES {
            return Err(BulkError::TooLarge { bytes: request.len() });
        }
        let mut closed = self.table.bulk_connections.closed.subscribe();
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => Err(BulkError::Closed),
            response = self.exchange_in_order(peer, &request) => response,
        }
    }

    async fn exchange_in_order(&self, peer: NodeId, request: &[u8]) -> Result<Bytes, BulkError> {
        let slot = self.table.bulk_connections.slot(peer);
        let mut slot = slot.lock().await;
        // The connection is taken out while it is in use. If the request is cancelled, the connection is dropped, so that the
        // next request cannot read the wrong answer.
        if let Some(mut idle) = slot.take() {
            match timeout(BULK_TIMEOUT, exchange(&mut idle, request)).await {
                Ok(Ok(response)) => {
                    *slot = Some(idle);
                    return response.map_err(|text| BulkError::Refused { peer, text });
                }
                Ok(Err(end)) => tracing::debug!(%peer, ?end, "bulk: a kept connection is dead"),
                Err(_) => return Err(BulkError::Late(peer)),
            }
        }
        let mut connection = self.dial(peer).await?;
        match timeout(BULK_TIMEOUT, exchange(&mut connection, request)).await {
            Ok(Ok(response)) => {
                *slot = Some(connection);
                response.map_err(|text| BulkError::Refused { peer, text })
            }
            Ok(Err(ConnectionEnd::Gone)) => {
                Err(BulkError::Broken { peer, text: "the peer closed it".to_owned() })
            }
            Ok(Err(ConnectionEnd::Ours(text))) => Err(BulkError::Broken { peer, text }),
            Err(_) => Err(BulkError::Late(peer)),
        }
    }

    async fn dial(&self, peer: NodeId) -> Result<PeerConnection, BulkError> {
        let address = self.table.target(peer).ok_or(BulkError::Unknown(peer))?;
        let mut connection = connect(&self.table, peer, &address, ConnectionPurpose::Bulk)
            .await
            .map_err(|error| BulkError::Dial { peer, address, text: error.into_text() })?;
        connection.reader.max_bytes = 1 + BULK_REPLY_BYTES;
        connection.reader.read_timeout = BULK_TIMEOUT;
        Ok(connection)
    }
}

/// The bulk connections that this node opened.
#[derive(Default)]
pub(super) struct BulkConnections {
    /// One slot for each peer. The task that holds its lock may send a request.
    slots: Mutex<BTreeMap<NodeId, IdleConnection>>,
    pub(super) for_files: Mutex<IdleConnections>,
    pub(super) closed: watch::Sender<bool>,
}

/// The connection kept for a peer, if there is one.
type IdleConnection = Arc<tokio::sync::Mutex<Option<PeerConnection>>>;

impl BulkConnections {
    fn slot(&self, peer: NodeId) -> IdleConnection {
        Arc::clone(self.slots.lock().entry(peer).or_default())
    }

    /// Cancels all requests and closes the kept connections.
    pub(super) fn close(&self) {
        self.closed.send_replace(true);
        self.slots.lock().clear();
        self.for_files.lock().clear();
    }
}

pub(super) async fn exchange(
    connection: &mut PeerConnection,
    request: &[u8],
) -> Result<Result<Bytes, String>, ConnectionEnd> {
    let mut out = Vec::with_capacity(request.len() + 8);
    out.extend_from_slice(&frame_header(1 + request.len()));
    out.push(REQUEST);
    out.extend_from_slice(request);
    connection.writer.send(&out).await?;
    let mut response = connection.reader.next_bytes().await?;
    let kind = response.first().copied();
    response.advance(1);
    match kind {
        Some(SUCCESS) => Ok(Ok(response.freeze())),
        Some(FAILURE) => Ok(Err(String::from_utf8_lossy(&response).into_owned())),
        _ => Err(ConnectionEnd::Ours("an answer of no known kind came".to_owned())),
    }
}

/// An idle connection is closed after this time.
const BULK_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Answers requests until the connection ends.
pub(super) async fn serve(
    table: &PeerTable,
    (from, purpose): (NodeId, ConnectionPurpose),
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    writer: &mut ConnectionWriter<impl AsyncWrite + Unpin>,
) -> ConnectionEnd {
    let is_for_files = purpose == ConnectionPurpose::Files;
    let (request_bytes, reply_bytes, idle, patience) = match is_for_files {
        true => (FILE_MESSAGE_BYTES, FILE_MESSAGE_BYTES, FILE_IDLE_TIMEOUT, FILE_TIMEOUT),
        false => (BULK_REQUEST_BYTES, BULK_REPLY_BYTES, BULK_IDLE_TIMEOUT, BULK_TIMEOUT),
    };
    (reader.max_bytes, reader.read_timeout) = (1 + request_bytes, idle);
    loop {
        let mut request = match reader.next_bytes().await {
            Ok(request) if request.first() == Some(&REQUEST) => request.freeze(),
            Ok(_) => return ConnectionEnd::Ours("a question of no known kind came".to_owned()),
            Err(end) => return end,
        };
        request.advance(1);
        let response = if is_for_files {
            table.bulk.respond_about_files(request)
        } else {
            table.bulk.respond(from, request)
        };
        let response = match timeout(patience, response).await {
            Ok(Ok(response)) if response.len() > reply_bytes => {
                tracing::error!(bytes = response.len(), "bulk: an answer is larger than any may be");
                Err(format!("the answer has {} bytes, the limit is {reply_bytes}", response.len()))
            }
            Ok(response) => response,
            Err(_) => Err("the answer took too long".to_owned()),
        };
        match timeout(patience, send_response(writer, response)).await {
            Ok(Ok(())) => {}
            Ok(Err(end)) => return end,
            Err(_) => return ConnectionEnd::Ours("its answer was not taken in time".to_owned()),
        }
    }
}

async fn send_response(
    writer: &mut ConnectionWriter<impl AsyncWrite + Unpin>,
    response: Result<Bytes, String>,
) -> Result<(), ConnectionEnd> {
    let (kind, body) = match response {
        Ok(body) => (SUCCESS, body),
        Err(text) => (FAILURE, Bytes::copy_from_slice(&text.as_bytes()[..text.len().min(BULK_REPLY_BYTES)])),
    };
    let mut header = frame_header(1 + body.len()).to_vec();
    header.push(kind);
    writer.send_both(&header, &body).await
}
