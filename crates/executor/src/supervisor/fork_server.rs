//! Keeps one Python interpreter that has imported a script's modules, and lets it fork for each attempt.
//!
//! ```text
//! supervisor ──starts──▶ server (`fork_server.py`, in the supervisor's process group) ──forks──▶ program (group leader)
//!            ◀── READY ─────────────────────────────
//!            ─── request, with the three streams ──▶        nice, `cgroup.procs`, number of variables, variables, arguments
//!            ◀── STARTED, pid ───────────────────────────────────────────────────────────────────
//!            ◀── EXITED, status, processor time, peak
//! ```
//! The words of a request are separated by NUL. An answer is four numbers of 8 bytes. In place of STARTED the server may exit, for
//! example because a package was installed. The server reaps the program: a second fork, after which the supervisor
//! would, costs as much as the rest of a short call. Whenever a server cannot serve, the program gets an interpreter of its own.
//!
//! A *reused* server leads its own group and is the program itself. With STARTED it sends its processor time so far. It says EXITED
//! only after a success that has left nothing behind; otherwise it exits as any program does.

use std::fs;
use std::io::{ErrorKind, Result};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, recv, socketpair};
use system::processes::PROC;

use super::folder::AttemptFolder;
use super::memory::MemoryMeter;
use super::start::start_with_args;
use crate::os::attempt_cgroup::AttemptCgroup;
use crate::os::descriptors;
use crate::os::reaping::ProcessUsage;
use crate::os::spawn::NewProcess;
use crate::plan::StartPlan;
use crate::plan::preload::{ATTEMPT_VARIABLES, PreloadKey};

const SERVER: &str = include_str!("fork_server.py");
/// Longest request. `fork_server.py` has the same number.
const REQUEST_BYTES: usize = 64 << 10;
/// Longest time for the imports.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest time for a fork.
const FORK_TIMEOUT_MS: u16 = 10_000;
/// Pause between two checks of the memory that the imports take.
const READY_PAUSE_MS: u16 = 20;
/// Longest wait for a killed server. One that is stuck on a share must not hold up the next job of the supervisor.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two checks whether it has ended.
const EXIT_PAUSE: Duration = Duration::from_micros(500);

/// A message of the server or its child.
enum Answer {
    Ready,
    Started { pid: Pid, earlier_cpu_us: u64 },
    Exited(ExitStatus, ProcessUsage),
}

/// The fork server of a supervisor, if it has one.
#[derive(Default)]
pub(super) struct ForkServer {
    process: Option<ServerProcess>,
    /// That of the last attempt. Without a process, a server has failed for it and is not tried again.
    key: Option<PreloadKey>,
}

struct ServerProcess {
    /// `None` once it is reaped.
    pid: Option<Pid>,
    /// `None` once it has closed its end.
    socket: Option<OwnedFd>,
    /// Processor time of a reused server before its current program.
    earlier_cpu_us: u64,
}

impl ForkServer {
    /// Forks the program, whose script is written, in the current folder. Returns `None` if it needs an interpreter of its own.
    /// A message on `node` ends the wait for a new server.
    pub(super) fn fork(
        &mut self,
        plan: &StartPlan,
        process: &NewProcess<'_>,
        folder: &AttemptFolder,
        node: BorrowedFd<'_>,
    ) -> Option<Pid> {
        let key = plan.preload;
        let has_failed = std::mem::replace(&mut self.key, key) == key && self.process.is_none();
        if key.is_none() || has_failed {
            return None;
        }
        let Some(request) = request(plan, process.cgroup) else {
            *self = Self::default();
            return None;
        };
        // One that was idle may be stale, or killed.
        let forked = self.process.as_mut().and_then(|server| server.fork(&request, process).ok());
        forked.or_else(|| {
            self.process = None;
            let mut server = ServerProcess::start(plan, folder, process).ok()?;
            if let Err(error) = server.wait_until_ready(plan.limits.memory_bytes, node) {
                // The end of this attempt says nothing about the next.
                self.key = key.filter(|_| error.kind() != ErrorKind::Interrupted);
                return None;
            }
            let pid = server.fork(&request, process).ok()?;
            self.process = Some(server);
            Some(pid)
        })
    }

    /// Ends a server that is not for this key.
    pub(super) fn keep_only(&mut self, key: Option<PreloadKey>) {
        if self.key != key {
            *self = Self::default();
        }
    }

    /// The pid of the server, while it lives.
    pub(super) fn pid(&self) -> Option<Pid> {
        self.process.as_ref()?.pid
    }

    /// Notes that this process is reaped. Returns true if it is the server, whose program then is a child of the supervisor.
    pub(super) fn note_reaped(&mut self, pid: Pid) -> bool {
        self.process.as_mut().and_then(|server| server.pid.take_if(|own| *own == pid)).is_some()
    }

    /// The part of a reused server's processor time that is not that of its last program.
    pub(super) fn earlier_cpu_us(&self) -> u64 {
        self.process.as_ref().map_or(0, |server| server.earlier_cpu_us)
    }

    /// Becomes readable when the program has exited.
    pub(super) fn socket(&self) -> Option<BorrowedFd<'_>> {
        Some(self.process.as_ref()?.socket.as_ref()?.as_fd())
    }

    /// Returns how the program has ended, once the server has reaped it.
    pub(super) fn take_exit(&mut self) -> Option<(ExitStatus, ProcessUsage)> {
        match self.process.as_mut()?.receive(PollTimeout::ZERO) {
            Ok(Answer::Exited(status, usage)) => Some((status, usage)),
            _ => None,
        }
    }
}

/// Returns what differs between the attempts of a server. `None` if it cannot be sent.
fn request(plan: &StartPlan, cgroup: Option<&AttemptCgroup>) -> Option<Vec<u8>> {
    let (env, args) = (&plan.env, &plan.command.args);
    let variables: Vec<String> =
        ATTEMPT_VARIABLES.iter().filter_map(|name| Some(format!("{name}={}", env.get(*name)?))).collect();
    let procs_file = cgroup.map(AttemptCgroup::procs_file).unwrap_or_default();
    let (nice, count) = (plan.limits.nice.to_string(), variables.len().to_string());
    let mut words = vec![nice.as_bytes(), procs_file.as_os_str().as_bytes(), count.as_bytes()];
    words.extend(variables.iter().chain(args).map(String::as_bytes));
    let request = words.join(&0);
    (request.len() <= REQUEST_BYTES && !words.iter().any(|word| word.contains(&0))).then_some(request)
}

impl ServerProcess {
    /// What the imports print belongs to this attempt.
    fn start(plan: &StartPlan, folder: &AttemptFolder, process: &NewProcess<'_>) -> Result<Self> {
        let (ours, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        // The node removes it with the folder, after this attempt.
        let path = folder.path().join("fork_server.py");
        fs::write(&path, SERVER)?;
        let streams = [theirs.as_fd(), process.streams[1], process.streams[2]];
        // No program is in the supervisor's group. By that, measurements tell the server from them.
        let server = NewProcess {
            group: getpid().as_raw(),
            env: process.env.clone(),
            streams,
            nice: 0,
            shell: process.shell,
            cgroup: None,
            forks: false,
        };
        let mode = if plan.is_reused { "reuse" } else { "fork" };
        let pid = start_with_args(plan, &server, &[path.as_ref(), folder.script().as_ref(), mode.as_ref()])?;
        Ok(Self { pid: Some(pid), socket: Some(ours), earlier_cpu_us: 0 })
    }

    fn wait_until_ready(&mut self, memory_bytes: u64, node: BorrowedFd<'_>) -> Result<()> {
        let began = Instant::now();
        let mut meter = MemoryMeter::new(memory_bytes, began);
        loop {
            match self.receive(READY_PAUSE_MS.into()) {
                Ok(Answer::Ready) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::WouldBlock && began.elapsed() < READY_TIMEOUT => {}
                _ => return Err(ErrorKind::InvalidData.into()),
            }
            let is_over = meter.as_mut().is_some_and(|meter| {
                meter.measure(Path::new(PROC), (getpid().as_raw(), None), Instant::now()).is_some()
            });
            if is_over || is_readable(node, PollTimeout::ZERO) {
                return Err(ErrorKind::Interrupted.into());
            }
        }
    }

    /// The child says STARTED before it runs the script. So after an error the script has not run, and cannot once `self` is dropped.
    fn fork(&mut self, request: &[u8], process: &NewProcess<'_>) -> Result<Pid> {
        let socket = self.socket.as_ref().ok_or(ErrorKind::BrokenPipe)?;
        descriptors::send(socket.as_fd(), request, &process.streams)?;
        match self.receive(FORK_TIMEOUT_MS.into())? {
            Answer::Started { pid, earlier_cpu_us } => {
                self.earlier_cpu_us = earlier_cpu_us;
                Ok(pid)
            }
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    /// Fails with `WouldBlock` if nothing has arrived in time.
    fn receive(&mut self, timeout: PollTimeout) -> Result<Answer> {
        let socket = self.socket.as_ref().ok_or(ErrorKind::BrokenPipe)?;
        if timeout != PollTimeout::ZERO && !is_readable(socket.as_fd(), timeout) {
            return Err(ErrorKind::WouldBlock.into());
        }
        let mut numbers = [[0; 8]; 4];
        let answer = match recv(socket, numbers.as_flattened_mut(), RecvFlags::DONTWAIT) {
            Err(rustix::io::Errno::AGAIN) => return Err(ErrorKind::WouldBlock.into()),
            Ok((32, _)) => parse(numbers.map(u64::from_le_bytes)),
            _ => None,
        };
        answer.ok_or_else(|| {
            self.socket = None;
            ErrorKind::BrokenPipe.into()
        })
    }
}

fn parse([kind, first, cpu_us, memory_peak_bytes]: [u64; 4]) -> Option<Answer> {
    let first = i32::try_from(first).ok()?;
    Some(match kind {
        0 => Answer::Ready,
        // Signals to 0 or 1 would reach other processes.
        1 if first > 1 => Answer::Started { pid: Pid::from_raw(first), earlier_cpu_us: cpu_us },
        2 => Answer::Exited(ExitStatus::from_raw(first), ProcessUsage { cpu_us, memory_peak_bytes }),
        _ => return None,
    })
}

fn is_readable(socket: BorrowedFd<'_>, timeout: PollTimeout) -> bool {
    poll(&mut [PollFd::new(socket, PollFlags::POLLIN)], timeout).is_ok_and(|ready| ready > 0)
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // Reaped here, so that its time and memory count for no attempt.
        let Some(pid) = self.pid else { return };
        let _ = kill(pid, Signal::SIGKILL);
        let began = Instant::now();
        while waitpid(pid, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive)
            && began.elapsed() < EXIT_TIMEOUT
        {
            std::thread::sleep(EXIT_PAUSE);
        }
    }
}
