//! A socket between the node and a runner.
//!
//! A runner can attach open files to its bytes. The kernel closes them in the thread that reads past them or closes the socket, and that
//! can block for as long as the sender likes, as with `SO_LINGER`. So the node never reads past one, and closes such a socket apart.

use std::io::{self, ErrorKind, IoSliceMut};
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::net::{RecvAncillaryBuffer, RecvFlags, ReturnFlags, Shutdown, recvmsg, shutdown};
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;

/// Most threads that close such sockets. Beyond them a socket stays open.
static CLOSING_THREADS: Semaphore = Semaphore::const_new(256);

#[derive(Debug)]
pub(crate) struct Socket {
    /// `None` only while it is dropped.
    inner: Option<UnixStream>,
    /// Whether dropping it is the node's last close.
    is_guarded: AtomicBool,
}

impl Socket {
    /// Must be called within the runtime.
    pub(crate) fn in_node(file: impl Into<OwnedFd>) -> io::Result<Arc<Self>> {
        Self::new(file.into(), true)
    }

    pub(crate) fn in_runner(file: OwnedFd) -> io::Result<Arc<Self>> {
        Self::new(file, false)
    }

    /// A new socket for the node, and its other end.
    pub(crate) fn pair() -> io::Result<(Arc<Self>, OwnedFd)> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        Ok((Self::in_node(ours)?, theirs.into()))
    }

    fn new(file: OwnedFd, is_guarded: bool) -> io::Result<Arc<Self>> {
        rustix::io::ioctl_fionbio(&file, true)?;
        Ok(Arc::new(Self {
            inner: Some(UnixStream::from_std(file.into())?),
            is_guarded: AtomicBool::new(is_guarded),
        }))
    }

    fn inner(&self) -> io::Result<&UnixStream> {
        self.inner.as_ref().ok_or_else(|| ErrorKind::NotConnected.into())
    }

    /// Calls `call` whenever the socket is ready, until it does not block. May be cancelled.
    pub(crate) async fn when_ready<T>(
        &self,
        interest: Interest,
        mut call: impl FnMut(BorrowedFd<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let socket = self.inner()?;
        socket.async_io(interest, || call(socket.as_fd())).await
    }

    /// Calls `call` once, without waiting.
    pub(crate) fn now<T>(&self, call: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>) -> io::Result<T> {
        call(self.inner()?.as_fd())
    }

    /// Reads some bytes, and fails if a file is attached to them. May be cancelled.
    pub(crate) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.when_ready(Interest::READABLE, |socket| read_without_files(socket, buffer)).await
    }

    /// The other side reads end of file, and can still write.
    pub(crate) fn hang_up(&self) {
        // An error means that it is gone.
        let _ = self.now(|socket| Ok(shutdown(socket, Shutdown::Write)?));
    }

    /// A copy that keeps the socket open through a restart.
    pub(crate) fn hand_over(&self) -> io::Result<OwnedFd> {
        let copy = self.now(|socket| socket.try_clone_to_owned())?;
        self.is_guarded.store(false, Ordering::Relaxed);
        Ok(copy)
    }
}

pub(super) fn read_without_files(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    let mut no_files = RecvAncillaryBuffer::default();
    let seen = recvmsg(socket, &mut [IoSliceMut::new(buffer)], &mut no_files, RecvFlags::PEEK)?;
    if seen.flags.contains(ReturnFlags::CTRUNC) {
        return Err(io::Error::other("it has sent an open file"));
    }
    if seen.bytes == 0 {
        return Ok(0);
    }
    Ok(rustix::io::read(socket, &mut buffer[..seen.bytes])?)
}

impl Drop for Socket {
    fn drop(&mut self) {
        let Some(Ok(socket)) = self.inner.take().map(UnixStream::into_std) else { return };
        if !*self.is_guarded.get_mut() {
            return;
        }
        // Nothing can arrive after this, and a file needs a byte to travel with.
        let _ = shutdown(&socket, Shutdown::Both);
        if rustix::io::ioctl_fionread(&socket) == Ok(0) {
            return;
        }
        let socket = ManuallyDrop::new(socket);
        if let Ok(permit) = CLOSING_THREADS.try_acquire() {
            let close = move || drop((ManuallyDrop::into_inner(socket), permit));
            let _ = std::thread::Builder::new().name("close-socket".into()).spawn(close);
        }
    }
}
