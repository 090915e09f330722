//! What the runner and `srun` share: output files, and the wait for signals.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;

use super::about;
use crate::terminal::exit::Failure;

/// A clock that all processes of a job share, and that nobody sets.
pub(super) fn clock() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default()
}

/// Opens an output file. Each write goes to its end, because streams and tasks may share it.
pub(super) fn open_output(path: &Path, appends: bool) -> Result<File, Failure> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let open = || {
        File::options()
            .create(true)
            .append(true)
            .custom_flags(if appends { 0 } else { libc::O_TRUNC })
            .open(path)
    };
    open()
        .or_else(|error| {
            path.parent()
                .filter(|folder| !folder.exists())
                .map_or(Err(error), fs::create_dir_all)
                .and_then(|()| open())
        })
        .map_err(about(path))
}

/// A process that has ended meanwhile needs no signal.
pub(super) fn send(pid: i32, signal: i32) {
    let _ = Signal::try_from(signal).and_then(|signal| kill(Pid::from_raw(pid), signal));
}

/// The signals of a process that waits for its children.
pub(super) struct Signals(SignalFd);

impl Signals {
    /// Children and threads inherit the mask, so start children before this, and threads after it.
    pub(super) fn catch() -> Result<Self, Failure> {
        use Signal::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
        let set = SigSet::from_iter([SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2]);
        let open = |()| SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC);
        set.thread_block().and_then(open).map(Self).map_err(about("signals"))
    }

    /// Returns the next signal and its sender. `None` if a child has ended, or the [`clock`] has reached `until`.
    pub(super) fn next(&self, until: Option<Duration>) -> Option<(i32, u32)> {
        let left = |until: Duration| until.checked_sub(clock()).map_or(0, |left| left.as_millis() + 1);
        let timeout =
            until.map_or(PollTimeout::NONE, |until| left(until).try_into().unwrap_or(PollTimeout::MAX));
        poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)], timeout).ok()?;
        let caught = self.0.read_signal().ok()??;
        Some((caught.ssi_signo.cast_signed(), caught.ssi_pid)).filter(|(signal, _)| *signal != libc::SIGCHLD)
    }
}
