//! Supervisor processes of the node. Each runs one attempt at a time, and waits here between two attempts.
//!
//! ```text
//! start(message) ── the supervisor used last, or a new one ──▶ attempt ──▶ give_back ──▶ idle for IDLE_TIMEOUT ──▶ end
//! ```
//! A supervisor leads the session of its programs, and a subreaper inherits what leaves that session. So with one attempt at a time,
//! all processes of an attempt are known.

use std::collections::VecDeque;
use std::fs::DirBuilder;
use std::io::{self, PipeReader, PipeWriter};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixStream as StdStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use system::folders;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf, pipe};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};

use crate::control::{self, AttemptReport, POOLED, WORK};
use crate::descriptors;
use crate::orphans::{self, OrphanSessions};
use crate::supervisor::SWEEP_TIMEOUT;

/// Longest time for a supervisor to accept a start request.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a supervisor to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// An unused supervisor ends after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Supervisors of a node. There are as many as attempts have run at the same time within the last minute.
#[derive(Debug)]
pub(crate) struct SupervisorPool {
    /// This program's executable.
    executable: PathBuf,
    /// Contains one folder for each supervisor.
    folders: PathBuf,
    /// Contains one record for each supervisor.
    records: PathBuf,
    next_folder: AtomicU64,
    state: Mutex<PoolState>,
}

/// The state behind the pool's lock.
#[derive(Debug, Default)]
struct PoolState {
    /// Idle supervisors and the time since when they are idle. The one used last is at the end.
    idle: VecDeque<(Instant, Supervisor)>,
    is_expiring: bool,
    closed: bool,
}

/// Node's ends of the pipes to which a program prints.
pub(crate) struct OutputPipes {
    pub(crate) stdout: pipe::Receiver,
    pub(crate) stderr: pipe::Receiver,
}

impl SupervisorPool {
    pub(crate) fn new(executable: PathBuf, folders: PathBuf, records: PathBuf) -> Self {
        Self { executable, folders, records, next_folder: AtomicU64::new(0), state: Mutex::default() }
    }

    /// Starts a program under a supervisor. `message` is its encoded start request.
    pub(crate) async fn start(&self, message: &[u8]) -> io::Result<(Supervisor, OutputPipes)> {
        let ((stdout, stdout_writer), (stderr, stderr_writer)) = (io::pipe()?, io::pipe()?);
        let writers = [stdout_writer, stderr_writer];
        let receiver = |pipe: PipeReader| pipe::Receiver::from_owned_fd(OwnedFd::from(pipe));
        let pipes = OutputPipes { stdout: receiver(stdout)?, stderr: receiver(stderr)? };
        // A supervisor may have been killed while it was idle.
        while let Some(mut supervisor) = self.take_idle() {
            if supervisor.send_start(message, &writers).await.is_ok() {
                return Ok((supervisor, pipes));
            }
            supervisor.end().await;
        }
        let mut supervisor = self.start_supervisor().await?;
        match supervisor.send_start(message, &writers).await {
            Ok(()) => Ok((supervisor, pipes)),
            Err(error) => {
                supervisor.end().await;
                Err(error)
            }
        }
    }

    fn take_idle(&self) -> Option<Supervisor> {
        self.state.lock().idle.pop_back().map(|(_, supervisor)| supervisor)
    }

    /// Starts a supervisor, which then waits for a start request.
    pub(crate) async fn start_supervisor(&self) -> io::Result<Supervisor> {
        let folder = self.folders.join(self.next_folder.fetch_add(1, Ordering::Relaxed).to_string());
        let (executable, records) = (self.executable.clone(), self.records.clone());
        // Blocks for some milliseconds.
        let started = spawn_blocking(move || Supervisor::start(&executable, &records, folder)).await;
        started.unwrap_or_else(|error| Err(io::Error::other(error)))
    }

    /// Keeps a supervisor for later attempts. Its last attempt must have ended and left nothing behind.
    pub(crate) async fn give_back(self: &Arc<Self>, supervisor: Supervisor) {
        let refused = {
            let mut state = self.state.lock();
            if state.closed {
                Some(supervisor)
            } else {
                state.idle.push_back((Instant::now(), supervisor));
                if !std::mem::replace(&mut state.is_expiring, true) {
                    tokio::spawn(end_unused(Arc::downgrade(self)));
                }
                None
            }
        };
        if let Some(supervisor) = refused {
            supervisor.end().await;
        }
    }

    /// Ends the idle supervisors without waiting. Later ones are not kept.
    pub(crate) fn close(&self) {
        let idle = {
            let mut state = self.state.lock();
            state.closed = true;
            std::mem::take(&mut state.idle)
        };
        for (_, supervisor) in idle {
            supervisor.close_socket();
            remove(&supervisor.folder, Some(&supervisor.record));
        }
    }

    /// Takes the supervisors that are unused for too long. Returns the time of the next check, if there are idle ones.
    pub(crate) fn expire(&self, now: Instant) -> (Vec<Supervisor>, Option<Instant>) {
        let mut state = self.state.lock();
        let mut expired = Vec::new();
        while state.idle.front().is_some_and(|(since, _)| *since + IDLE_TIMEOUT <= now) {
            expired.extend(state.idle.pop_front().map(|(_, supervisor)| supervisor));
        }
        let next = state.idle.front().map(|(since, _)| *since + IDLE_TIMEOUT);
        state.is_expiring = next.is_some();
        (expired, next)
    }
}

/// Ends supervisors that are unused for [`IDLE_TIMEOUT`], until none is idle.
async fn end_unused(pool: Weak<SupervisorPool>) {
    let mut next_check = Some(Instant::now() + IDLE_TIMEOUT);
    while let Some(at) = next_check {
        sleep_until(at).await;
        let Some((expired, next)) = pool.upgrade().map(|pool| pool.expire(Instant::now())) else { return };
        for supervisor in expired {
            supervisor.end().await;
        }
        next_check = next;
    }
}

/// A supervisor process that waits for a start request or runs an attempt.
#[derive(Debug)]
pub(crate) struct Supervisor {
    child: Child,
    socket: UnixStream,
    /// The same socket, through which a stop reaches the supervisor without the async runtime.
    stop_socket: Arc<StdStream>,
    pid: i32,
    start_ticks: u64,
    record: PathBuf,
    /// Contains the program's folder.
    folder: PathBuf,
    /// Number of programs started so far.
    starts: u32,
}

impl Supervisor {
    /// Starts a supervisor and records it on disk.
    fn start(executable: &Path, records: &Path, folder: PathBuf) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let started = Self::start_in(executable, records, &folder);
        if started.is_err() {
            remove(&folder, None);
        }
        started
    }

    fn start_in(executable: &Path, records: &Path, folder: &Path) -> io::Result<Self> {
        let (ours, theirs) = StdStream::pair()?;
        let stop_socket = Arc::new(ours.try_clone()?);
        ours.set_nonblocking(true)?;
        let socket = UnixStream::from_std(ours)?;
        let mut child = Command::new(executable)
            .args(["keeper", POOLED])
            .env_clear()
            .current_dir(folder)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let pid = child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .ok_or_else(|| io::Error::other("it has no pid"))?;
        match orphans::record_supervisor(records, pid) {
            Ok((record, start_ticks)) => {
                let folder = folder.to_path_buf();
                Ok(Self { child, socket, stop_socket, pid, start_ticks, record, folder, starts: 0 })
            }
            Err(error) => {
                // Without a record the supervisor must not start a program. It has no child processes yet.
                child.start_kill()?;
                Err(error)
            }
        }
    }

    /// Sends a start request with the pipes to which the program prints.
    async fn send_start(&mut self, message: &[u8], outputs: &[PipeWriter; 2]) -> io::Result<()> {
        self.starts = self.starts.wrapping_add(1);
        let [stdout, stderr] = outputs;
        let sending = async {
            let send = || descriptors::send(self.socket.as_fd(), message, &[stdout.as_fd(), stderr.as_fd()]);
            let sent = self.socket.async_io(Interest::WRITABLE, send).await?;
            self.socket.write_all(&message[sent..]).await
        };
        timeout(START_TIMEOUT, sending).await?
    }

    /// Returns the future report on the program that was started last, and the means to end that program.
    pub(crate) fn attempt(
        &mut self,
    ) -> (impl Future<Output = io::Result<AttemptReport>>, ProgramTerminator<'_>) {
        let (read, write) = self.socket.split();
        (receive_report(read), ProgramTerminator { write, start_number: self.starts })
    }

    pub(crate) fn stop_socket(&self) -> Arc<StdStream> {
        Arc::clone(&self.stop_socket)
    }

    /// Returns the program's folder.
    pub(crate) fn work(&self) -> PathBuf {
        self.folder.join(WORK)
    }

    /// Removes what the last program left in its folder. Returns false if that fails.
    pub(crate) async fn remove_left_files(&self) -> bool {
        let folder = self.folder.clone();
        let removed = spawn_blocking(move || folders::remove(&folder)).await;
        matches!(removed, Ok(Ok(())))
    }

    /// Kills all processes of an attempt that the supervisor has left behind.
    pub(crate) async fn kill_left_processes(&self) {
        // Must run before the supervisor is reaped: until then, its pid cannot name another session.
        let sessions = OrphanSessions::from([(self.pid, self.start_ticks)]);
        let folder = self.folder.clone();
        let killed = spawn_blocking(move || orphans::kill_all(&sessions, &folder, SWEEP_TIMEOUT)).await;
        if !matches!(killed, Ok(0)) {
            tracing::warn!(keeper = self.pid, ?killed, "processes of an attempt could not be killed");
        }
    }

    /// Ends the supervisor and removes its folder and record. Its program must have ended.
    pub(crate) async fn end(mut self) {
        self.close_socket();
        if timeout(EXIT_TIMEOUT, self.child.wait()).await.is_err() {
            let _ = self.child.start_kill();
            let _ = timeout(EXIT_TIMEOUT, self.child.wait()).await;
        }
        let _ = spawn_blocking(move || remove(&self.folder, Some(&self.record))).await;
    }

    /// Closes the socket for writing. The supervisor reads end of file and exits.
    fn close_socket(&self) {
        // An error means that the supervisor has already exited.
        let _ = self.stop_socket.shutdown(Shutdown::Write);
    }
}

async fn receive_report(mut from: ReadHalf<'_>) -> io::Result<AttemptReport> {
    let mut length = [0; 4];
    from.read_exact(&mut length).await?;
    let mut body = vec![0; control::body_bytes(length)?];
    from.read_exact(&mut body).await?;
    control::parse(&body)
}

/// Ends the program of a supervisor.
pub(crate) struct ProgramTerminator<'a> {
    write: WriteHalf<'a>,
    start_number: u32,
}

impl ProgramTerminator<'_> {
    /// Asks the supervisor to send TERM, and KILL after the grace period.
    pub(crate) async fn terminate(&mut self) {
        // A write fails only if the supervisor has exited. Then its report fails too.
        let _ = self.write.write_all(&control::term_message(self.start_number)).await;
    }
}

/// Removes a supervisor's folder and record. What cannot be removed is left for the next run of the node.
fn remove(folder: &Path, record: Option<&Path>) {
    if let Some(Err(error)) = record.map(std::fs::remove_file)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot remove a supervisor's record");
    }
    if let Err(error) = folders::remove(folder) {
        tracing::warn!(%error, "cannot remove an attempt's scratch folder");
    }
}
