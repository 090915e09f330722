//! Watches a running program, and kills all processes that remain at its end.

use std::io::{Error, Result};
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::poll::PollTimeout;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::{Pid, getpid};
use protocol::TimeLimit;
use system::processes::{PROC, catches_signal, stat};

use super::channels::{Channels, EnterRequest};
use super::connection::{NodeConnection, NodeMessage};
use super::folder::replace_file;
use super::fork_server::ForkServer;
use super::isolated;
use super::memory::MemoryMeter;
use super::script_memory::ScriptMemory;
use crate::os::cgroup_peak::CgroupPeak;
use crate::os::reaping::{ProcessUsage, Reaped, reap};
use crate::os::remaining::{KilledProcesses, Remaining, descendants};
use crate::plan::channel::{Action, Verdict};
use crate::plan::control::MemoryKill;
use crate::plan::launcher::Launch;
use crate::plan::surroundings::GRACE_PERIOD;

/// How long the success of a program that catches TERM waits for that signal to reach the supervisor too.
const SIGNAL_WAIT: Duration = Duration::from_millis(500);
/// The longest such wait, for a program that has run long.
const LONGEST_SIGNAL_WAIT: Duration = Duration::from_secs(1);

/// A running program, and what is known of it.
pub(super) struct WatchedProgram<'a> {
    pid: Pid,
    /// If it has a process, that is the program's parent, or the program itself if it is reused.
    server: &'a mut ForkServer,
    node: &'a NodeConnection,
    /// Number of this start, by which the node names it.
    start_number: u32,
    /// The grace period, if the job has named one.
    kill_grace: Option<Duration>,
    /// The running time at which the grace period ends in any case.
    pub(super) kill_after: Option<Duration>,
    /// Set for a script of `sbatch`: where its runner looks for a changed time limit.
    pub(super) limit_file: Option<PathBuf>,
    kill_at: Option<Instant>,
    began: Instant,
    /// The program and all its processes are reaped.
    is_gone: bool,
    meter: Option<MemoryMeter>,
    pub(super) cgroup_peak: Option<CgroupPeak>,
    /// Set for a script of `sbatch` with a memory limit.
    pub(super) script_memory: Option<ScriptMemory>,
    pub(super) term_sent: bool,
    /// Set if the program exceeded its memory limit.
    pub(super) memory: Option<MemoryKill>,
    pub(super) status: Option<ExitStatus>,
    pub(super) usage: ProcessUsage,
    /// Set if the program is isolated. `pid` is then that of its launcher.
    pub(super) launch: Option<Launch>,
    /// Processor time before the sandbox was killed.
    pub(super) seen_cpu_us: u64,
    channels: Channels<'a>,
    /// Process 1 of the program's sandbox. It is noted before a channel gets a second one.
    first_process: Option<Pid>,
}

impl<'a> WatchedProgram<'a> {
    pub(super) fn new(
        pid: Pid,
        start_number: u32,
        meter: Option<MemoryMeter>,
        kill_grace: Option<Duration>,
        server: &'a mut ForkServer,
        node: &'a NodeConnection,
        channels: Channels<'a>,
    ) -> Self {
        Self {
            pid,
            server,
            node,
            start_number,
            kill_grace,
            kill_after: None,
            limit_file: None,
            kill_at: None,
            began: Instant::now(),
            is_gone: false,
            meter,
            cgroup_peak: None,
            script_memory: None,
            term_sent: false,
            memory: None,
            status: None,
            usage: ProcessUsage::default(),
            launch: None,
            seen_cpu_us: 0,
            channels,
            first_process: None,
        }
    }

    /// Waits until the program has ended or exceeded its memory limit, and passes on the node's request to end it. It is not reaped, so
    /// that its pid still names its process group. Fails if the node is gone or has asked to kill everything.
    pub(super) fn watch(&mut self) -> Result<()> {
        loop {
            if self.reap_orphans()? && !self.is_group_ending() {
                return Ok(());
            }
            let now = Instant::now();
            if self.kill_at.is_some_and(|at| at <= now) {
                if self.launch.is_some() {
                    return Ok(());
                }
                self.kill_at = None;
                let _ = killpg(self.pid, Signal::SIGKILL);
                continue;
            }
            if let Some(peak) = self.cgroup_peak.as_mut().filter(|peak| peak.next <= now) {
                peak.measure();
            }
            self.limit_memory(now);
            if self.memory.is_some() && self.script_memory.is_none() {
                // `kill_remaining` kills the program at once. During a grace period it could take more memory.
                return Ok(());
            }
            match self.node.wait(self.server.socket(), self.timeout(now)?)? {
                Some(NodeMessage::Term(number)) if number == self.start_number => self.terminate(),
                Some(NodeMessage::Term(_)) | None => {}
                Some(NodeMessage::Enter(request)) => self.enter(request),
                Some(NodeMessage::Limit(limit)) => self.set_limit(limit),
                Some(NodeMessage::Start(_)) => return Err(Error::other("a start before the report")),
            }
        }
    }

    fn set_limit(&mut self, limit: TimeLimit) {
        self.kill_after = limit.kill_after_ms.map(Duration::from_millis);
        if let Some(path) = &self.limit_file {
            replace_file(path, &limit.timeout_ms.map(|ms| ms.to_string()).unwrap_or_default());
        }
    }

    fn enter(&mut self, request: EnterRequest) {
        if request.enter.entry.action == Action::Open && request.start.is_some() {
            let (socket, is_isolated) = (request.socket.as_fd(), self.launch.is_some());
            if self.term_sent {
                return Verdict::Ended.send(socket);
            }
            if request.enter.is_isolated != is_isolated {
                return Verdict::refuse(socket, "its node has turned isolation on or off since it began");
            }
            if is_isolated && self.first_process.is_none() {
                self.first_process = isolated::first_process(&self.processes());
                if self.first_process.is_none() {
                    return Verdict::NotRunning.send(socket);
                }
            }
        }
        self.channels.serve(request);
    }

    /// The processes in the program's sandbox, each with its group.
    fn members(&self) -> Vec<(Pid, Pid)> {
        let all = self.processes();
        let first = self.first_process.or_else(|| isolated::first_process(&all));
        first.filter(|first| all.contains(first)).map(isolated::members).unwrap_or_default()
    }

    /// Measures the memory if it is time to. A script of `sbatch` that takes too much loses its largest processes, and later gets TERM.
    fn limit_memory(&mut self, now: Instant) {
        let others = (getpid().as_raw(), self.server.pid().map(Pid::as_raw));
        if let Some(over) = self.meter.as_mut().and_then(|meter| meter.measure(Path::new(PROC), others, now))
        {
            self.memory = Some(over);
            self.kill_largest(now);
        }
        if self.script_memory.as_mut().is_some_and(|script| script.is_overdue(now)) {
            self.terminate();
        }
    }

    fn kill_largest(&mut self, now: Instant) {
        let (Some(meter), Some(_)) = (&self.meter, &self.script_memory) else { return };
        // The runner must report the kill, so it stays, and with it the processes of a launcher above it.
        let runner =
            if self.launch.is_some() { self.own_processes().first().copied() } else { Some(self.pid) };
        let mut spared = vec![self.pid.as_raw()];
        let mut next = runner.map(Pid::as_raw);
        while let Some(pid) = next.filter(|pid| !spared.contains(pid)) {
            spared.push(pid);
            next = stat(Path::new(PROC), pid).map(|stat| stat.parent);
        }
        let mut processes = meter.processes().to_vec();
        processes.retain(|process| !spared.contains(&process.pid));
        let Some(script) = &mut self.script_memory else { return };
        for pid in script.choose(processes, meter.excess_bytes(), now) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }

    /// To be called before the remaining processes are killed.
    pub(super) fn note_usage(&mut self) {
        if let Some(peak) = &mut self.cgroup_peak {
            self.usage.memory_peak_bytes = self.usage.memory_peak_bytes.max(peak.measure());
        }
        if self.launch.is_some() {
            self.seen_cpu_us = self.usage.cpu_us + isolated::cpu_us(&self.processes());
        }
    }

    /// How long a success waits for the signal that ends an ephemeral node. To be called before the program is reaped.
    pub(super) fn signal_wait(&self) -> Duration {
        // A handler does not always show: Python removes its own before it exits. So long programs wait in any case.
        let ran = self.began.elapsed();
        let wait = if ran < LONGEST_SIGNAL_WAIT { Duration::ZERO } else { LONGEST_SIGNAL_WAIT.min(ran / 10) };
        // A fork server has reaped its program already.
        if self.status.is_none() && catches_signal(Path::new(PROC), self.pid.as_raw(), Signal::SIGTERM as i32)
        {
            return wait.max(SIGNAL_WAIT);
        }
        wait
    }

    /// Lets a success count as an end by TERM if the supervisor gets a signal to stop within `wait`. All processes get it when an
    /// allocation ends, in no fixed order, so the program has probably saved half of its work.
    pub(super) fn doubt_success(&mut self, wait: Duration) {
        let has_succeeded = !self.term_sent && self.status.is_some_and(|status| status.success());
        if has_succeeded && self.node.is_signalled_within(wait) {
            self.status = Some(ExitStatus::from_raw(Signal::SIGTERM as i32));
        }
    }

    /// Returns what a program that has exited by itself leaves running. Waits briefly for processes that are ending anyway.
    pub(super) fn left_running(&mut self) -> Option<KilledProcesses> {
        // What people have started in a channel is meant to end with the job.
        if self.term_sent || self.memory.is_some() || self.channels.was_entered {
            return None;
        }
        self.is_gone = self.reap_all();
        if self.is_gone || self.status.is_none_or(|status| status.code().is_none()) {
            return None;
        }
        self.wait_for_helpers(Self::own_processes)
    }

    /// The processes of the program, without those of its launcher.
    fn own_processes(&self) -> Vec<Pid> {
        if self.launch.is_none() {
            return self.processes();
        }
        self.members().into_iter().map(|(pid, _)| pid).collect()
    }

    /// Whether processes that got TERM still use the job's own grace period. A script's shell ends at once, while its command
    /// may be writing a checkpoint.
    fn is_group_ending(&self) -> bool {
        if self.kill_grace.is_none() || self.kill_at.is_none() {
            return false;
        }
        if self.channels.has_main && self.launch.is_none() {
            // The command of a channel has a session of its own.
            let mut stats =
                self.processes().into_iter().filter_map(|pid| stat(Path::new(PROC), pid.as_raw()));
            return stats.any(|stat| !stat.zombie);
        }
        self.has_group()
    }

    /// Whether a process of the program's group lives.
    fn has_group(&self) -> bool {
        if self.launch.is_some() {
            return !self.members().is_empty();
        }
        let mut stats = self.processes().into_iter().filter_map(|pid| stat(Path::new(PROC), pid.as_raw()));
        stats.any(|stat| stat.group == self.pid.as_raw() && !stat.zombie)
    }

    /// Returns the time until the next timer.
    fn timeout(&self, now: Instant) -> Result<PollTimeout> {
        let measure_at = self.meter.as_ref().map(MemoryMeter::next);
        let script_at = self.script_memory.as_ref().and_then(ScriptMemory::next);
        let peak_at = self.cgroup_peak.as_ref().map(|peak| peak.next);
        match self.kill_at.into_iter().chain(measure_at).chain(script_at).chain(peak_at).min() {
            // One more millisecond, because waking up too early would cause a busy loop.
            Some(at) => {
                PollTimeout::try_from(at.saturating_duration_since(now).as_millis() + 1).map_err(Error::other)
            }
            None => Ok(PollTimeout::NONE),
        }
    }

    fn terminate(&mut self) {
        if !std::mem::replace(&mut self.term_sent, true) {
            let mut grace = self.kill_grace.unwrap_or(GRACE_PERIOD);
            if let Some(kill_after) = self.kill_after {
                grace = grace.min(kill_after.saturating_sub(self.began.elapsed()));
            }
            self.kill_at = Some(Instant::now() + grace);
            self.channels.terminate();
            if self.channels.has_main {
                return;
            }
            if self.launch.is_some() {
                return self.terminate_isolated();
            }
            // A stopped program must continue to receive the signal.
            let _ = killpg(self.pid, Signal::SIGTERM);
            let _ = killpg(self.pid, Signal::SIGCONT);
        }
    }

    fn terminate_isolated(&mut self) {
        let members = self.members();
        if members.is_empty() {
            // The program has not begun, and would miss the signal.
            self.kill_at = Some(Instant::now());
        }
        isolated::signal(&members, self.pid, Signal::SIGTERM);
        isolated::signal(&members, self.pid, Signal::SIGCONT);
    }

    /// Reaps exited processes that this subreaper inherited. Returns true if the program itself has exited, and does not reap it.
    fn reap_orphans(&mut self) -> Result<bool> {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        loop {
            self.take_server_report();
            match waitid(Id::All, flags)?.pid() {
                None => return Ok(self.status.is_some()),
                Some(pid) if pid == self.pid => return Ok(true),
                Some(pid) => {
                    self.channels.note_reaped(pid);
                    if let Reaped::Process(_, _, usage) = reap(Some(pid))
                        && !self.server.note_reaped(pid)
                    {
                        self.usage.add(usage);
                    }
                }
            }
        }
    }

    fn take_server_report(&mut self) {
        if let Some((status, usage)) = self.server.take_exit() {
            self.status = Some(status);
            self.usage.add(usage);
        }
    }

    /// Returns the descendants of the supervisor, without its fork server.
    fn processes(&self) -> Vec<Pid> {
        descendants().into_iter().filter(|pid| Some(*pid) != self.server.pid()).collect()
    }

    /// Kills the process group and all descendants. Returns true if some processes could not be killed.
    pub(super) fn kill_remaining(&mut self) -> bool {
        if self.is_gone {
            return false;
        }
        // After the program is reaped, only the members of its group keep the number from being used again.
        if self.status.is_none() || self.has_group() {
            let _ = killpg(self.pid, Signal::SIGKILL);
        }
        self.kill_all(Self::processes)
    }
}

impl Remaining for WatchedProgram<'_> {
    fn pause(&mut self, timeout_ms: u16) {
        let _ = self.node.signals.wait(&[], timeout_ms.into());
    }

    /// A fork server stays.
    fn reap_all(&mut self) -> bool {
        loop {
            self.take_server_report();
            match reap(None) {
                Reaped::Process(pid, status, usage) if self.server.note_reaped(pid) => {
                    // A reused server has ended with its program.
                    if pid == self.pid && self.status.is_none() {
                        let cpu_us = usage.cpu_us.saturating_sub(self.server.earlier_cpu_us());
                        self.usage.add(ProcessUsage { cpu_us, ..usage });
                        self.status = Some(status);
                    }
                }
                Reaped::Process(pid, status, usage) => {
                    self.usage.add(usage);
                    if pid == self.pid {
                        self.status = Some(status);
                    }
                }
                Reaped::NoneExited => {
                    return self.server.pid().is_some()
                        && self.status.is_some()
                        && self.processes().is_empty();
                }
                Reaped::NoneLeft => return true,
            }
        }
    }
}
