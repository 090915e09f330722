//! Connections for stored files. They carry requests as those for [bulk data](crate::bulk) do, but any node may ask any other one, and
//! each open request has a connection of its own, so that a transfer delays no question.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::NodeId;
use protocol::limits::FILE_PIECE_BYTES;

use crate::bulk::{BulkError, exchange};
use crate::dialer::connect;
use crate::framing::{ConnectionEnd, PeerConnection};
use crate::handshake::ConnectionPurpose;
use crate::peers::PeerTable;

/// Maximum size of a question or an answer: a piece of a file, and what describes it.
pub(crate) const FILE_MESSAGE_BYTES: usize = FILE_PIECE_BYTES + 1_024;
/// Maximum number of incoming connections for files.
pub(crate) const FILE_CONNECTIONS: usize = 512;
/// Time limit for an answer at the answering end. The asking end has its own, mostly a shorter one.
pub(crate) const FILE_TIMEOUT: Duration = Duration::from_secs(60);
/// The answering end closes an unused connection after this time, and so frees its buffers.
pub(crate) const FILE_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unused connections that are kept.
const IDLE_CONNECTIONS: usize = 32;

/// Unused connections, the one used last at the end.
pub(crate) type IdleConnections = Vec<(NodeId, Instant, PeerConnection)>;

/// Client for questions about files. Cheap to clone.
#[derive(Clone)]
pub struct FilesClient {
    pub(crate) table: Arc<PeerTable>,
}

impl FilesClient {
    /// Sends a request to the peer at `HOST:PORT`. Fails if no byte of the answer arrives for `idle_timeout`. Dropping the future cancels
    /// the request.
    ///
    /// # Errors
    /// [`BulkError`].
    pub async fn request(
        &self,
        peer: NodeId,
        address: &str,
        request: &[u8],
        idle_timeout: Duration,
    ) -> Result<Bytes, BulkError> {
        let mut closed = self.table.bulk_connections.closed.subscribe();
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => Err(BulkError::Closed),
            response = self.exchange(peer, address, request, idle_timeout) => response,
        }
    }

    async fn exchange(
        &self,
        peer: NodeId,
        address: &str,
        request: &[u8],
        idle_timeout: Duration,
    ) -> Result<Bytes, BulkError> {
        let mut kept = self.take_idle(peer);
        loop {
            let is_kept = kept.is_some();
            let mut connection = match kept.take() {
                Some(connection) => connection,
                None => {
                    connect(&self.table, peer, address, ConnectionPurpose::Files).await.map_err(|error| {
                        BulkError::Dial { peer, address: address.to_owned(), text: error.into_text() }
                    })?
                }
            };
            (connection.reader.max_bytes, connection.reader.read_timeout) =
                (1 + FILE_MESSAGE_BYTES, idle_timeout);
            let began = Instant::now();
            match exchange(&mut connection, request).await {
                Ok(response) => {
                    let mut idle = self.table.bulk_connections.for_files.lock();
                    if idle.len() == IDLE_CONNECTIONS {
                        idle.remove(0);
                    }
                    idle.push((peer, Instant::now(), connection));
                    return response.map_err(|text| BulkError::Refused { peer, text });
                }
                Err(_) if is_kept && began.elapsed() < idle_timeout => {}
                Err(ConnectionEnd::Gone) => {
                    return Err(BulkError::Broken { peer, text: "the peer closed it".to_owned() });
                }
                Err(ConnectionEnd::Ours(text)) => return Err(BulkError::Broken { peer, text }),
            }
        }
    }

    fn take_idle(&self, peer: NodeId) -> Option<PeerConnection> {
        let mut idle = self.table.bulk_connections.for_files.lock();
        idle.retain(|(_, since, _)| since.elapsed() < FILE_IDLE_TIMEOUT);
        let position = idle.iter().rposition(|(to, ..)| *to == peer)?;
        Some(idle.remove(position).2)
    }
}
