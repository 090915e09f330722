//! The processes of one item. None of them lives when the next item starts.

use std::io::{self, PipeReader, PipeWriter, Read as _, Result};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use nix::poll::PollTimeout;
use nix::sys::signal::{SigSet, Signal, killpg, raise};
use nix::unistd::Pid;
use protocol::limits::{OUTPUT_HEAD_BYTES, OUTPUT_TAIL_BYTES, STDERR_TAIL_BYTES};

use crate::os::reaping::{Reaped, reap};
use crate::os::remaining::{KilledProcesses, Remaining, descendants};
use crate::os::signals::Signals;
use crate::output::head_and_tail::{HeadAndTail, Output};
use crate::output::mask::SecretMask;
use crate::plan::StartPlan;
use crate::supervisor::start::{new_process, start_here, stdin};

/// Most bytes read from a pipe at once.
const PIECE_BYTES: usize = 16 << 10;
/// Most reads after the end of all processes. They empty the largest pipe, but end although a process outside may hold it.
const LAST_READS: usize = 128;

/// Sleeps while no item runs. SIGTERM ends the process at once, also if it came earlier: by that signal, the node tells that a job was
/// stopped and has not failed.
pub(super) fn pause(signals: &Signals, duration: Duration) -> Result<()> {
    let term = SigSet::from(Signal::SIGTERM);
    term.thread_unblock()?;
    if signals.is_stopped() {
        raise(Signal::SIGTERM)?;
        return Err(io::Error::other("it was stopped"));
    }
    std::thread::sleep(duration);
    Ok(term.thread_block()?)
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

    /// Waits for output or a signal, and handles it. Returns whether there was output.
    fn poll(&mut self, timeout: PollTimeout) -> Result<bool> {
        let was_stopped = self.signals.is_stopped();
        let ready = self.signals.wait(&self.streams.each_ref().map(|stream| stream.pipe.as_fd()), timeout)?;
        for (stream, is_ready) in self.streams.iter_mut().zip(&ready) {
            if *is_ready {
                stream.read()?;
            }
        }
        if self.signals.is_stopped() && !was_stopped && self.status.is_none() {
            let _ = killpg(self.pid, Signal::SIGTERM);
            let _ = killpg(self.pid, Signal::SIGCONT);
        }
        Ok(ready.contains(&true))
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
