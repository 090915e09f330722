//! The processes of one item. None of them lives when the next item starts.

use std::cell::Cell;
use std::io::{self, PipeReader, PipeWriter, Read as _, Result};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigSet, Signal, killpg, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use protocol::limits::{OUTPUT_HEAD_BYTES, OUTPUT_TAIL_BYTES, STDERR_TAIL_BYTES};

use crate::os::reaping::{Reaped, reap};
use crate::os::remaining::{KilledProcesses, Remaining, descendants};
use crate::output::head_and_tail::{HeadAndTail, Output};
use crate::output::mask::SecretMask;
use crate::plan::StartPlan;
use crate::supervisor::start::{new_process, start_here, stdin};

/// Most bytes read from a pipe at once.
const PIECE_BYTES: usize = 16 << 10;
/// Most reads after the end of all processes. They empty the largest pipe, but end although a process outside may hold it.
const LAST_READS: usize = 128;

/// The ends of child processes, and the request to stop.
pub(super) struct Signals {
    file: SignalFd,
    is_stopped: Cell<bool>,
}

impl Signals {
    /// Also makes this process the parent of all orphans below it, so that it knows what an item leaves running.
    pub(super) fn new() -> Result<Self> {
        set_child_subreaper(true)?;
        let signals: SigSet = [Signal::SIGCHLD, Signal::SIGTERM].into_iter().collect();
        signals.thread_block()?;
        let file = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        Ok(Self { file, is_stopped: Cell::new(false) })
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    fn read(&self) -> Result<()> {
        while let Some(signal) = self.file.read_signal()? {
            self.is_stopped.set(self.is_stopped() || signal.ssi_signo == Signal::SIGTERM as u32);
        }
        Ok(())
    }

    /// After SIGTERM, ends this process by that signal. The node tells by it that a job was stopped and has not failed.
    pub(super) fn exit_if_stopped(&self) -> Result<()> {
        if self.is_stopped() {
            SigSet::empty().thread_set_mask()?;
            raise(Signal::SIGTERM)?;
            return Err(io::Error::other("it was stopped"));
        }
        Ok(())
    }

    /// Sleeps while no item runs. SIGTERM ends the process at once.
    pub(super) fn pause(&self, duration: Duration) -> Result<()> {
        let term = SigSet::from(Signal::SIGTERM);
        term.thread_unblock()?;
        std::thread::sleep(duration);
        Ok(term.thread_block()?)
    }
}

/// One stream of an item, kept as a node keeps that of a job.
struct Stream {
    pipe: PipeReader,
    /// Keeps the end of the stream from waking the runner.
    writer: PipeWriter,
    mask: SecretMask,
    kept: HeadAndTail,
}

impl Stream {
    fn new(mask: &SecretMask, head_bytes: usize, tail_bytes: usize) -> Result<Self> {
        let (pipe, writer) = io::pipe()?;
        Ok(Self { pipe, writer, mask: mask.clone(), kept: HeadAndTail::new(head_bytes, tail_bytes, false) })
    }

    fn read(&mut self) -> Result<()> {
        let mut piece = [0; PIECE_BYTES];
        let bytes = self.pipe.read(&mut piece)?;
        self.kept.push(&self.mask.push(&piece[..bytes]));
        Ok(())
    }

    fn end(mut self) -> Output {
        self.kept.push(&self.mask.end());
        self.kept.end();
        self.kept.read()
    }
}

/// How an item has ended.
pub(super) struct ItemExit {
    pub(super) status: ExitStatus,
    pub(super) stdout: Output,
    pub(super) stderr: Output,
    pub(super) killed: Option<KilledProcesses>,
}

/// An item that has been started.
pub(super) struct ItemProcess<'a> {
    signals: &'a Signals,
    pid: Pid,
    status: Option<ExitStatus>,
    /// Standard output and standard error.
    streams: [Stream; 2],
}

impl<'a> ItemProcess<'a> {
    pub(super) fn start(
        plan: &StartPlan,
        script: &Path,
        mask: &SecretMask,
        signals: &'a Signals,
    ) -> Result<Self> {
        let stdout = Stream::new(mask, OUTPUT_HEAD_BYTES, OUTPUT_TAIL_BYTES)?;
        let stderr = Stream::new(mask, 0, STDERR_TAIL_BYTES)?;
        let input = stdin(plan)?;
        let process = new_process(plan, [input.as_fd(), stdout.writer.as_fd(), stderr.writer.as_fd()], None);
        let pid = start_here(plan, &process, script, || None)?;
        Ok(Self { signals, pid, status: None, streams: [stdout, stderr] })
    }

    /// Reads the output until all processes of the item are gone.
    pub(super) fn wait(mut self) -> Result<ItemExit> {
        let mut has_processes = true;
        // After SIGTERM all processes may use the grace period. The supervisor ends it.
        while has_processes && (self.status.is_none() || self.signals.is_stopped()) {
            self.poll(PollTimeout::NONE)?;
            has_processes = !self.reap_all();
        }
        let status = self.status.ok_or_else(|| io::Error::other("its process is gone"))?;
        let mut killed = None;
        if has_processes {
            if status.code().is_some() {
                killed = self.wait_for_helpers(|_| descendants());
            }
            // What survives is left to the supervisor.
            self.kill_all(|_| descendants());
        }
        for _ in 0..LAST_READS {
            if !self.poll(PollTimeout::ZERO)? {
                break;
            }
        }
        let [stdout, stderr] = self.streams.map(Stream::end);
        Ok(ItemExit { status, stdout, stderr, killed })
    }

    /// Waits for output or a signal, and handles it. Returns false if there was neither.
    fn poll(&mut self, timeout: PollTimeout) -> Result<bool> {
        let files = [self.streams[0].pipe.as_fd(), self.streams[1].pipe.as_fd(), self.signals.file.as_fd()];
        let mut files = files.map(|file| PollFd::new(file, PollFlags::POLLIN));
        match poll(&mut files, timeout) {
            Ok(0) => return Ok(false),
            Err(Errno::EINTR) => return Ok(true),
            polled => polled?,
        };
        let ready = files.map(|file| file.any().unwrap_or(true));
        for (stream, is_ready) in self.streams.iter_mut().zip(&ready) {
            if *is_ready {
                stream.read()?;
            }
        }
        if ready.last() == Some(&true) {
            let was_stopped = self.signals.is_stopped();
            self.signals.read()?;
            if self.signals.is_stopped() && !was_stopped && self.status.is_none() {
                let _ = killpg(self.pid, Signal::SIGTERM);
                let _ = killpg(self.pid, Signal::SIGCONT);
            }
        }
        Ok(true)
    }
}

impl Remaining for ItemProcess<'_> {
    fn pause(&mut self, timeout_ms: u16) {
        // A lasting error shows again in the last reads.
        let _ = self.poll(timeout_ms.into());
    }

    fn reap_all(&mut self) -> bool {
        loop {
            match reap(None) {
                Reaped::Process(pid, status, _) if pid == self.pid => self.status = Some(status),
                Reaped::Process(..) => {}
                Reaped::NoneExited => return false,
                Reaped::NoneLeft => return true,
            }
        }
    }
}
