//! A persistent HTTP/1.1 connection with one request at a time.
//!
//! The client runs on the measured machine, so it does as little as possible. It sends each request from one buffer and evaluates
//! only the status and length of the response. Responses without a length are not supported.

use std::io::Write as _;

use bytes::{Bytes, BytesMut};
use hyper::{Method, StatusCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::TIMEOUT;
use crate::{Result, StepError};

/// Maximum number of response headers.
const HEADERS: usize = 64;
/// Initial size of the response buffer.
const BUFFER_BYTES: usize = 4 << 10;

/// The connection. Dropping it closes it.
#[derive(Debug)]
pub(crate) struct HttpConnection {
    address: String,
    stream: TcpStream,
    preference: Option<&'static str>,
    request: Vec<u8>,
    response: BytesMut,
}

/// Status of a response and position of its body in the buffer.
struct ResponseHead {
    status: StatusCode,
    body_start: usize,
    body_end: usize,
}

fn failed(why: impl std::fmt::Display) -> StepError {
    StepError::new("asking over HTTP", why)
}

impl HttpConnection {
    /// Connects to `HOST:PORT`.
    pub(crate) async fn connect(address: &str) -> Result<Self> {
        let failed = |why: String| StepError::new("connecting", format!("{address}: {why}"));
        let stream = timeout(TIMEOUT, TcpStream::connect(address)).await;
        let stream =
            stream.map_err(|_| failed("no answer".to_owned()))?.map_err(|e| failed(e.to_string()))?;
        stream.set_nodelay(true).map_err(|error| failed(error.to_string()))?;
        let (request, response) = (Vec::new(), BytesMut::with_capacity(BUFFER_BYTES));
        Ok(Self { address: address.to_owned(), stream, preference: None, request, response })
    }

    /// Sets a preference (`Prefer`, RFC 7240) for all requests.
    pub(crate) fn with_preference(self, preference: Option<&'static str>) -> Self {
        Self { preference, ..self }
    }

    /// Sends a request and reads the complete response. After an error the connection can no longer be used.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&'static str, Bytes)>,
    ) -> Result<(StatusCode, Bytes)> {
        let (content_type, body) = body.unwrap_or_default();
        let (address, length) = (&self.address, body.len());
        self.request.clear();
        let mut written = write!(self.request, "{method} {path} HTTP/1.1\r\nhost: {address}\r\n");
        if !content_type.is_empty() {
            written = written.and(write!(self.request, "content-type: {content_type}\r\n"));
        }
        if let Some(preference) = self.preference {
            written = written.and(write!(self.request, "prefer: {preference}\r\n"));
        }
        written.and(write!(self.request, "content-length: {length}\r\n\r\n")).map_err(failed)?;
        self.request.extend_from_slice(&body);
        match timeout(TIMEOUT, self.exchange()).await {
            Ok(response) => response,
            Err(_) => Err(failed(format!("{}: silence for {} s", self.address, TIMEOUT.as_secs()))),
        }
    }

    async fn exchange(&mut self) -> Result<(StatusCode, Bytes)> {
        self.stream.write_all(&self.request).await.map_err(failed)?;
        self.response.clear();
        let mut head = None;
        loop {
            if self.stream.read_buf(&mut self.response).await.map_err(failed)? == 0 {
                return Err(failed(format!("{}: it closed the connection", self.address)));
            }
            if head.is_none() {
                head = read_head(&self.response)?;
            }
            if let Some(ResponseHead { status, body_start, body_end }) = head
                && let Some(body) = self.response.get(body_start..body_end)
            {
                return Ok((status, Bytes::copy_from_slice(body)));
            }
        }
    }
}

/// Parses the head of a response. Returns `None` if the head is incomplete.
fn read_head(response: &[u8]) -> Result<Option<ResponseHead>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut read = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(body_start) = read.parse(response).map_err(failed)? else {
        return Ok(None);
    };
    let status = StatusCode::from_u16(read.code.unwrap_or(0)).map_err(failed)?;
    let length = read.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length =
        length.and_then(|header| std::str::from_utf8(header.value).ok()?.trim().parse::<usize>().ok());
    let length = length.ok_or_else(|| failed("an answer does not say how long it is"))?;
    Ok(Some(ResponseHead { status, body_start, body_end: body_start.saturating_add(length) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_read_once_it_is_whole_and_its_body_must_have_a_length() {
        let response = b"HTTP/1.1 201 Created\r\nContent-Length: 5\r\n\r\nhello";
        assert!(read_head(&response[..30]).unwrap().is_none());
        let ResponseHead { status, body_start, body_end } = read_head(response).unwrap().unwrap();
        assert_eq!((status, &response[body_start..body_end]), (StatusCode::CREATED, &b"hello"[..]));
        assert!(read_head(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").is_err());
    }
}
