//! The supervisor process (`understudy keeper`): runs one program after another and kills all processes of each at its end.
//!
//! ```text
//! node ◀──socket (fd 0)──▶ supervisor (session leader, subreaper) ──starts──▶ program (group leader) ──▶ …
//!                              ├── the program's end: KILL all its remaining processes, report, wait for the next start
//!                              └── end of file: KILL all processes, exit
//! ```
//! It is a separate process so that it survives a `kill -9` of the node. A parent-death signal would not be enough, because
//! grandchildren do not inherit it. It has one thread. The node decides about time limits, so the only timers here are the
//! grace period, the memory measurement and short waits at a program's end.

pub mod channel;
mod channels;
pub mod chunk;
mod connection;
mod containers;
mod direct;
pub(crate) mod docker;
mod folder;
mod fork_server;
mod inherited;
mod isolated;
mod memory;
mod script_memory;
pub(crate) mod start;
mod watch;

use std::env;
use std::fs;
use std::io::Result;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use nix::poll::PollTimeout;
use nix::sys::signal::Signal;
use nix::unistd::{close, setsid};

use self::channels::Channels;
use self::connection::{NodeConnection, NodeMessage, ProgramStart};
use self::folder::AttemptFolder;
use self::fork_server::ForkServer;
use self::inherited::{InheritedLimits, TASKS};
use self::memory::{MemoryMeter, OomKillCounter};
use self::script_memory::ScriptMemory;
use self::start::Started;
use self::watch::WatchedProgram;
use crate::os::attempt_cgroup::AttemptCgroup;
use crate::os::shortage::lacking;
use crate::plan::control::{AttemptReport, ExitReport, MemoryKill, NOT_LAUNCHED};
use crate::plan::{Limits, PayloadKind, Variables};
use crate::supervisor::docker::job::JobFile;

/// Longest start request after which a supervisor is used again. Memory of the supervisor counts for the programs it starts, and a
/// longer request may leave some behind.
const REUSE_BYTES: usize = 256 << 10;
/// Nice value of programs. It gives them a lower priority than the node.
const NICE: i32 = 10;

/// Runs the supervisor.
pub fn main() -> ExitCode {
    // Nobody reads its standard error.
    let Ok(mut supervisor) = Supervisor::new() else { return ExitCode::FAILURE };
    supervisor.run();
    drop(supervisor.server);
    supervisor.limits.end();
    ExitCode::SUCCESS
}

/// Lowers the priority of the calling thread, and of what it starts, below the node's.
pub(crate) fn lower_priority() {
    lower_thread_priority(NICE);
}

/// Sets the nice value of the calling thread.
pub fn lower_thread_priority(nice: i32) {
    // On Linux this affects only the calling thread. It fails only if the thread's nice value is already higher.
    let _ = rustix::process::setpriority_process(None, nice);
}

/// Closes descriptors inherited from the node. A program gets only descriptors 0 to 2.
fn close_inherited() {
    let Ok(open) = fs::read_dir("/proc/self/fd") else { return };
    let open: Vec<i32> = open
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|fd| *fd > 2)
        .collect();
    for descriptor in open {
        // The descriptor of the listing itself is closed already.
        let _ = close(descriptor);
    }
}

struct Supervisor {
    node: NodeConnection,
    folder: AttemptFolder,
    oom_kills: OomKillCounter,
    limits: InheritedLimits,
    server: ForkServer,
    docker: JobFile,
    /// Number of programs started so far.
    starts: u32,
}

impl Supervisor {
    fn new() -> Result<Self> {
        close_inherited();
        setsid()?;
        let folder = AttemptFolder::new(env::current_dir()?);
        let oom_kills = OomKillCounter::new(Path::new("/"));
        let limits = InheritedLimits::new();
        let (node, server) = (NodeConnection::open()?, ForkServer::default());
        Ok(Self { node, folder, oom_kills, limits, server, docker: JobFile::default(), starts: 0 })
    }

    /// Runs programs until the node closes the socket or asks the supervisor to stop.
    fn run(&mut self) {
        while let Ok(message) = self.node.wait(None, PollTimeout::NONE) {
            // A program may have ended before the node asked for its end.
            let Some(NodeMessage::Start(start)) = message else { continue };
            let report = self.run_program(*start);
            if self.node.send(&report).is_err() || !report.is_reusable {
                return;
            }
        }
    }

    fn run_program(&mut self, start: ProgramStart) -> AttemptReport {
        self.starts = self.starts.wrapping_add(1);
        let is_small = start.bytes <= REUSE_BYTES;
        let Limits { memory_bytes: limit_bytes, kill_grace, kill_after, is_ephemeral, .. } =
            start.plan.limits;
        let cgroup = start.plan.limits.cgroup.as_ref();
        self.limits.limit_tasks(cgroup.map(|(jobs, _)| jobs.as_path()), &mut self.oom_kills);
        self.oom_kills.restart();
        self.server.keep_only(start.plan.preload);
        // If the cgroup cannot be created, the supervisor measures the memory itself.
        let cgroup = cgroup
            .filter(|_| limit_bytes > 0)
            .and_then(|(jobs, name)| AttemptCgroup::create(jobs, name, limit_bytes, TASKS).ok());
        let mut added = Variables::new();
        let script_memory =
            ScriptMemory::prepare(&start.plan, &mut added, cgroup.as_ref(), self.folder.work());
        let peak = cgroup.as_ref().or(self.limits.cgroup.as_ref()).and_then(AttemptCgroup::measure_peak);
        let Started { pid, launch, main_channel } = match self.start(&start, cgroup.as_ref(), &added) {
            Ok(started) => started,
            Err(error) => {
                cgroup.iter().for_each(AttemptCgroup::remove);
                let exit = not_started(&start, &error);
                let is_folder_clean = self.folder.is_reusable();
                return AttemptReport { exit, is_folder_clean, is_reusable: is_small, killed: None };
            }
        };
        let is_sbatch = start.plan.kind == PayloadKind::Sbatch;
        // The pipes stay open until the report, so that the node wakes up once for their ends and for that.
        drop(start.plan);
        let measured_bytes = if cgroup.is_some() { 0 } else { limit_bytes };
        let meter = MemoryMeter::new(measured_bytes, Instant::now());
        let channels = Channels::new(self.folder.work(), cgroup.as_ref(), pid, main_channel);
        let mut program =
            WatchedProgram::new(pid, self.starts, meter, kill_grace, &mut self.server, &self.node, channels);
        program.launch = launch;
        program.script_memory = script_memory;
        program.cgroup_peak = peak;
        program.kill_after = kill_after;
        program.limit_file = is_sbatch.then(|| self.folder.work().join(protocol::sbatch::TIME_LIMIT_FILE));
        let has_ended = program.watch().is_ok();
        program.note_usage();
        let signal_wait = is_ephemeral.then(|| program.signal_wait());
        let killed = if has_ended { program.left_running() } else { None };
        cgroup.iter().for_each(AttemptCgroup::kill);
        // Runs even after an error of `watch`, so that no process remains.
        let left = program.kill_remaining();
        let killed_in_cgroup =
            cgroup.as_ref().is_some_and(|cgroup| end_cgroup(cgroup, &mut program, limit_bytes));
        if let Some(wait) = signal_wait {
            program.doubt_success(wait);
        }
        let left = containers::end(&self.docker, &mut program, has_ended, killed.is_some()) || left;
        let kernel_killed = || killed_in_cgroup || self.oom_kills.has_killed();
        let is_reusable = is_small && !left && has_ended && !self.node.signals.is_stopped();
        AttemptReport {
            exit: exit_report(&mut program, left, limit_bytes, kernel_killed),
            // Without its node, the supervisor changes nothing on disk.
            is_folder_clean: is_reusable && self.folder.is_reusable(),
            is_reusable,
            killed,
        }
    }
}

/// Removes the cgroup of an ended program, and notes if that has reached its limit. Returns true if the kernel has killed a process in it.
fn end_cgroup(cgroup: &AttemptCgroup, program: &mut WatchedProgram<'_>, limit_bytes: u64) -> bool {
    if cgroup.has_reached_limit() {
        program.memory = Some(MemoryKill::Limit { bytes: limit_bytes });
    }
    let has_killed = cgroup.has_killed();
    if has_killed && program.script_memory.is_some() {
        // The script has outlived the kill, so its exit code does not show it.
        program.memory.get_or_insert(MemoryKill::Kernel);
    }
    cgroup.remove();
    has_killed
}

fn not_started(start: &ProgramStart, error: &std::io::Error) -> ExitReport {
    match lacking(error) {
        Some(what) => ExitReport::Lacks { what: what.to_owned() },
        None if start.plan.sandbox.is_some() => {
            ExitReport::NotStarted { error: format!("{NOT_LAUNCHED}: {error}") }
        }
        None => ExitReport::NotStarted {
            error: format!("cannot start `{}`: {error}", start.plan.command.program),
        },
    }
}

fn exit_report(
    program: &mut WatchedProgram<'_>,
    left: bool,
    limit_bytes: u64,
    kernel_killed: impl Fn() -> bool,
) -> ExitReport {
    if let Some(launch) = program.launch.take() {
        program.status = program.status.map(isolated::program_status);
        let has_exited = program.status.is_some_and(|status| status.code().is_some());
        if has_exited && !program.term_sent && program.memory.is_none() && !launch.has_started_program() {
            return ExitReport::NotStarted { error: format!("{NOT_LAUNCHED}; its output says why") };
        }
    }
    let exit_code = program.status.and_then(|status| status.code());
    let signal = program.status.and_then(|status| status.signal());
    // A shell exits with 128 + 9 if its command was killed. After a TERM request, the KILL may have come from the supervisor.
    let killed = !program.term_sent && (signal == Some(Signal::SIGKILL as i32) || exit_code == Some(137));
    let peak_bytes = program.usage.memory_peak_bytes;
    let by_kernel = || match limit_bytes {
        // The kernel killed the program before the next measurement.
        1.. if peak_bytes >= limit_bytes => MemoryKill::Limit { bytes: limit_bytes },
        _ => MemoryKill::Kernel,
    };
    // If the program exits with code 0 although the kernel killed one of its processes, its success counts. Not so in Slurm.
    let memory = program.memory.or_else(|| (killed && kernel_killed()).then(by_kernel));
    ExitReport::Ended {
        exit_code,
        signal,
        term_sent: program.term_sent,
        cpu_ms: program.usage.cpu_ms().max(program.seen_cpu_us / 1_000),
        memory_peak_bytes: peak_bytes,
        memory: memory.filter(|_| exit_code != Some(0) || program.script_memory.is_some()),
        left,
    }
}
