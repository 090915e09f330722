//! The ends of child processes and the requests to stop, for the parent of a job or an item.

use std::cell::Cell;
use std::io::Result;
use std::os::fd::{AsFd as _, BorrowedFd};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

pub(crate) struct Signals {
    file: SignalFd,
    is_stopped: Cell<bool>,
}

impl Signals {
    /// Blocks the signals. Also makes this process the parent of all orphans below it, so that it knows what a program leaves running.
    pub(crate) fn new(to_stop: SigSet) -> Result<Self> {
        set_child_subreaper(true)?;
        let signals = to_stop | Signal::SIGCHLD;
        signals.thread_block()?;
        let file = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        Ok(Self { file, is_stopped: Cell::new(false) })
    }

    /// Whether a wait has seen a signal to stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    /// Waits for a signal, or for something to read. Returns which of `files` are readable.
    pub(crate) fn wait(&self, files: &[BorrowedFd<'_>], timeout: PollTimeout) -> Result<Vec<bool>> {
        let all = files.iter().copied().chain([self.file.as_fd()]);
        let mut polled = Vec::from_iter(all.map(|file| PollFd::new(file, PollFlags::POLLIN)));
        poll(&mut polled, timeout).or_else(|error| if error == Errno::EINTR { Ok(0) } else { Err(error) })?;
        let mut ready = Vec::from_iter(polled.iter().map(|file| file.any().unwrap_or(true)));
        let has_signal = ready.pop() == Some(true);
        while has_signal && let Some(signal) = self.file.read_signal()? {
            self.is_stopped.set(self.is_stopped() || signal.ssi_signo != Signal::SIGCHLD as u32);
        }
        Ok(ready)
    }
}
