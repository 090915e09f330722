//! Transfers that are cut on purpose. curl ends with 0 whatever the status and the body say, but not if the transfer is incomplete.

use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use protocol::limits::PAYLOAD_BYTES;
use tokio::sync::mpsc;

use crate::Problem;

/// How long the client may take to read what comes before the cut.
pub(crate) const SEND_PATIENCE: Duration = Duration::from_secs(600);
/// Time for the buffers of TLS and HTTP/2, which do not report that they are empty.
const FLUSH_TIME: Duration = Duration::from_millis(20);
/// How long the body of a repeated request may take.
const BODY_PATIENCE: Duration = Duration::from_secs(30);

type Chunks = stream::BoxStream<'static, io::Result<Bytes>>;

/// A chunk whose drop is noticed.
struct UnsentChunk {
    bytes: Bytes,
    _unsent: mpsc::Sender<()>,
}

impl AsRef<[u8]> for UnsentChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body that is cut at the first error, after all chunks before it are sent. The server alone would discard those that it still has.
pub fn body(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    let next = async |state: Option<(Chunks, mpsc::Sender<()>, mpsc::Receiver<()>)>| {
        let (mut chunks, unsent, mut all_sent) = state?;
        match chunks.next().await? {
            Ok(bytes) => {
                let chunk = Bytes::from_owner(UnsentChunk { bytes, _unsent: unsent.clone() });
                Some((Ok(chunk), Some((chunks, unsent, all_sent))))
            }
            Err(error) => {
                drop((chunks, unsent));
                // Ends when the last chunk has dropped its sender.
                let _ = tokio::time::timeout(SEND_PATIENCE, all_sent.recv()).await;
                tokio::time::sleep(FLUSH_TIME).await;
                Some((Err(error), None))
            }
        }
    };
    let (unsent, all_sent) = mpsc::channel(1);
    Body::from_stream(stream::unfold(Some((chunks.boxed(), unsent, all_sent)), next))
}

pub(crate) fn is_curl(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"curl/"))
}

/// Returns true if wget repeats a request whose answer was cut. It does so up to 20 times, and asks for the rest.
pub(crate) fn is_repeated_by_wget(headers: &HeaderMap) -> bool {
    headers.contains_key(header::RANGE)
        && headers
            .get(header::USER_AGENT)
            .is_some_and(|agent| agent.as_bytes().to_ascii_lowercase().starts_with(b"wget"))
}

/// The answer that makes wget give up and fail. Status 416 would not do: wget takes it for a complete download.
pub(crate) async fn refuse_repeat(body: Body) -> Problem {
    // wget reads the answer only after it has sent the whole body.
    let _ = tokio::time::timeout(BODY_PATIENCE, axum::body::to_bytes(body, PAYLOAD_BYTES)).await;
    Problem::invalid("Range", "cannot continue an answer that was cut; the job is not run again")
        .not_accepted()
}

/// Sends an error whole, and then cuts the transfer.
pub(crate) fn refusal(mut response: Response) -> Response {
    response.headers_mut().remove(header::CONTENT_LENGTH);
    // nginx drops what it has buffered of a transfer that is cut.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    let end = stream::iter([Ok(Bytes::from_static(b"\n")), Err(io::Error::other("the request is refused"))]);
    response.map(|whole| body(whole.into_data_stream().map_err(io::Error::other).chain(end)))
}
