//! The socket of a connection, which can end with a reset.
//!
//! HTTP/1.0, which nginx speaks to its servers by default, has no chunks: a streamed body ends when the connection closes, so a part
//! looks like the whole. A reset tells them apart, and nginx passes it on as an incomplete transfer.

use std::io::{self, IoSlice};
use std::os::fd::AsRawFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use nix::libc;
use parking_lot::Mutex;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::cut::SEND_PATIENCE;

/// Pause between checks whether the peer has received everything. The kernel has no event for that.
const DRAIN_PAUSE: Duration = Duration::from_millis(20);
/// The fatal TLS alert `internal_error`. rustls cannot be asked to send one, so it is not encrypted, which is an error to the peer too.
const FATAL_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];

/// Clones share the socket, which closes with the last of them.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<SocketState>>);

struct SocketState {
    stream: TcpStream,
    resets: bool,
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(Arc::new(Mutex::new(SocketState { stream, resets: false })))
    }

    /// Makes the connection end with a reset unless it is shut down in order. The kernel sends it even if this process is killed.
    pub(super) fn reset_unless_complete(&self) {
        let mut state = self.0.lock();
        state.resets = state.resets || set_socket_linger(&state.stream, Some(Duration::ZERO)).is_ok();
    }

    /// Ends TLS with an error if a reset is due. Over TLS, nginx takes the reset alone for a normal end.
    pub(super) async fn alert_if_incomplete(&self) {
        let resets = self.0.lock().resets;
        if resets {
            // An error means that the peer has gone.
            let _ = timeout(SEND_PATIENCE, self.clone().write_all(&FATAL_ALERT)).await;
        }
    }

    /// Waits until a reset would discard nothing that was written.
    pub(super) async fn drain(&self) {
        let deadline = Instant::now() + SEND_PATIENCE;
        while self.would_lose_bytes() && Instant::now() < deadline {
            sleep(DRAIN_PAUSE).await;
        }
    }

    fn would_lose_bytes(&self) -> bool {
        let state = self.0.lock();
        // The count stays as it is once the peer has gone.
        state.resets && state.stream.peer_addr().is_ok() && has_unconfirmed_bytes(&state.stream)
    }
}

#[expect(unsafe_code, reason = "no library that the program has wraps this call")]
fn has_unconfirmed_bytes(stream: &TcpStream) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the socket is open, and the call writes one `int`.
    let status = unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    status == 0 && bytes > 0
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// hyper calls this after a complete response, and not after a body that has failed.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if std::mem::take(&mut state.resets) {
            set_socket_linger(&state.stream, None)?;
        }
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}
