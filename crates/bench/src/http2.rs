//! An HTTP/2 connection that many slots share, each with one request at a time. gRPC requests use it too.
//!
//! Like [`http1`](crate::http1), it does as little as possible: one task drives the connection, and requests need no further
//! tasks or channels.

use std::sync::Arc;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use hyper::{Request, Response};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{TIMEOUT, WINDOW_BYTES};
use crate::{Result, StepError};

/// A handle to the connection. Dropping the last handle closes it.
#[derive(Clone, Debug)]
pub(crate) struct Http2Connection {
    requests: SendRequest<Bytes>,
    address: Arc<str>,
}

fn failed(why: impl std::fmt::Display) -> StepError {
    StepError::new("asking over HTTP/2", why)
}

impl Http2Connection {
    /// Connects to `HOST:PORT` with HTTP/2 from the first byte and without TLS.
    pub(crate) async fn connect(address: &str) -> Result<Self> {
        let failed = |why: String| StepError::new("connecting", format!("{address}: {why}"));
        let connecting = async {
            let stream = TcpStream::connect(address).await.map_err(|error| failed(error.to_string()))?;
            stream.set_nodelay(true).map_err(|error| failed(error.to_string()))?;
            let mut builder = Builder::new();
            builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
            builder.enable_push(false).handshake(stream).await.map_err(|error| failed(error.to_string()))
        };
        let connected = timeout(TIMEOUT, connecting).await.map_err(|_| failed("no answer".to_owned()))?;
        let (requests, driver) = connected?;
        tokio::spawn(async move {
            // Errors are reported by the affected requests.
            let _ = driver.await;
        });
        Ok(Self { requests, address: Arc::from(address) })
    }

    /// Sends a request and reads the complete response. Its trailers are added to its headers. The request's target must contain
    /// the host. After an error the connection can no longer be used.
    pub(crate) async fn send(&mut self, request: Request<()>, body: Bytes) -> Result<Response<Bytes>> {
        match timeout(TIMEOUT, self.exchange(request, body)).await {
            Ok(response) => response.map_err(|error| failed(format!("{}: {error}", self.address))),
            Err(_) => Err(failed(format!("{}: silence for {} s", self.address, TIMEOUT.as_secs()))),
        }
    }

    async fn exchange(&mut self, request: Request<()>, body: Bytes) -> Result<Response<Bytes>, h2::Error> {
        std::future::poll_fn(|context| self.requests.poll_ready(context)).await?;
        let (response, mut body_stream) = self.requests.send_request(request, body.is_empty())?;
        if !body.is_empty() {
            body_stream.send_data(body, true)?;
        }
        let (mut head, mut response_body) = response.await?.into_parts();
        let mut body = Bytes::new();
        while let Some(chunk) = response_body.data().await.transpose()? {
            response_body.flow_control().release_capacity(chunk.len())?;
            body = if body.is_empty() { chunk } else { Bytes::from([body, chunk].concat()) };
        }
        head.headers.extend(response_body.trailers().await?.unwrap_or_default());
        Ok(Response::from_parts(head, body))
    }
}
