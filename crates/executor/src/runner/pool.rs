//! Supervisor processes of the node. Each runs one attempt at a time, and waits here between two attempts.
//!
//! ```text
//! start(message) ── the supervisor used last for its key, or a new one ──▶ attempt ──▶ give_back ──▶ idle for IDLE_TIMEOUT ──▶ end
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

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use system::folders;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};

use crate::os::descriptors::{self, Descriptor};
use crate::os::orphans::{self, OrphanSessions};
use crate::os::remaining::SWEEP_TIMEOUT;
use crate::os::stuck::StuckProcesses;
use crate::plan::control::{self, AttemptReport, ExitReport, WORK};
use crate::plan::preload::PreloadKey;
use crate::supervisor::docker::leftovers::{self, RECORDS_FOLDER};

/// Longest time for a supervisor to accept a start request.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough for a usual report, so that one read gets it.
const REPORT_BYTES: usize = 256;
/// Time for a supervisor to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two checks whether a supervisor of an earlier executor has exited.
const EXIT_PAUSE: Duration = Duration::from_millis(5);
/// An unused supervisor ends after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Most idle supervisors that are passed over because they have another key. Each may have a fork server with its modules.
const SPARE_SUPERVISORS: usize = 8;

/// Supervisors of a node. There are as many as attempts have run at the same time within the last minute, and the spare ones.
#[derive(Debug)]
pub(crate) struct SupervisorPool {
    /// This program's executable.
    executable: PathBuf,
    /// Contains one folder for each supervisor.
    folders: PathBuf,
    /// Contains one record for each supervisor.
    records: PathBuf,
    pub(crate) next_folder: AtomicU64,
    pub(crate) stuck: StuckProcesses,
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
        Self {
            executable,
            folders,
            records,
            next_folder: AtomicU64::new(0),
            stuck: StuckProcesses::default(),
            state: Mutex::default(),
        }
    }

    /// Starts a program under a supervisor. `message` is its encoded start request, and `key` its `preload`.
    pub(crate) async fn start(
        &self,
        message: &[u8],
        key: Option<PreloadKey>,
    ) -> io::Result<(Supervisor, OutputPipes)> {
        let ((stdout, stdout_writer), (stderr, stderr_writer)) = (io::pipe()?, io::pipe()?);
        let writers = [stdout_writer, stderr_writer];
        let receiver = |pipe: PipeReader| pipe::Receiver::from_owned_fd(OwnedFd::from(pipe));
        let pipes = OutputPipes { stdout: receiver(stdout)?, stderr: receiver(stderr)? };
        // A supervisor may have been killed while it was idle.
        while let Some(mut supervisor) = self.take_idle(key) {
            supervisor.key = key;
            if supervisor.send_start(message, &writers).await.is_ok() {
                return Ok((supervisor, pipes));
            }
            supervisor.end().await;
        }
        let mut supervisor = self.start_supervisor().await?;
        supervisor.key = key;
        match supervisor.send_start(message, &writers).await {
            Ok(()) => Ok((supervisor, pipes)),
            Err(error) => {
                supervisor.end().await;
                Err(error)
            }
        }
    }

    /// Prefers a supervisor whose fork server fits, then one that has none to lose.
    fn take_idle(&self, key: Option<PreloadKey>) -> Option<Supervisor> {
        let idle = &mut self.state.lock().idle;
        let last_with = |key| idle.iter().rposition(|(_, supervisor)| supervisor.key == key);
        let oldest = (idle.len() > SPARE_SUPERVISORS).then_some(0);
        let chosen = last_with(key).or_else(|| last_with(None)).or(oldest)?;
        idle.remove(chosen).map(|(_, supervisor)| supervisor)
    }

    /// Starts a supervisor, which then waits for a start request.
    pub(crate) async fn start_supervisor(&self) -> io::Result<Supervisor> {
        let folder = self.folders.join(self.next_folder.fetch_add(1, Ordering::Relaxed).to_string());
        let (executable, records) = (self.executable.clone(), self.records.clone());
        // Blocks for some milliseconds.
        let start = move || {
            Supervisor::start(&executable, &records, folder.clone()).inspect_err(|_| remove(&folder, None))
        };
        spawn_blocking(start).await?
    }

    /// Keeps a supervisor for later attempts. Its last attempt must have ended and left nothing behind.
    pub(crate) async fn give_back(self: &Arc<Self>, supervisor: Supervisor) {
        let refused = {
            let mut state = self.state.lock();
            // One that was taken over runs an earlier version of this program.
            if state.closed || supervisor.child.is_none() {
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

    /// Ends the containers that a supervisor has left behind. The processes of its attempt must be gone.
    pub(crate) async fn end_left_containers(&self, supervisor: &Supervisor) {
        let all_records = self.records.with_file_name(RECORDS_FOLDER);
        let pid = supervisor.state.pid;
        let _ = spawn_blocking(move || leftovers::end_of_supervisor(&all_records, pid)).await;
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
            remove(&supervisor.state.folder, Some(&supervisor.state.record));
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Ends the idle supervisors and waits for them.
    pub(crate) async fn end_idle(&self) {
        let idle = std::mem::take(&mut self.state.lock().idle);
        futures_util::future::join_all(idle.into_iter().map(|(_, supervisor)| supervisor.end())).await;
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
    /// `None` if an earlier executor in this process has started it.
    child: Option<Child>,
    socket: UnixStream,
    /// The same socket, through which a stop reaches the supervisor without the async runtime.
    stop_socket: Arc<StdStream>,
    state: SupervisorState,
    /// That of its last program.
    key: Option<PreloadKey>,
}

/// What a handover keeps of a supervisor beside its socket.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SupervisorState {
    pid: i32,
    start_ticks: u64,
    record: PathBuf,
    /// Contains the program's folder.
    pub(crate) folder: PathBuf,
    /// Number of programs started so far.
    starts: u32,
    /// What has arrived of its report.
    received: Vec<u8>,
}

impl Supervisor {
    pub(crate) fn new(socket: StdStream, state: SupervisorState, child: Option<Child>) -> io::Result<Self> {
        let stop_socket = Arc::new(socket.try_clone()?);
        Ok(Self { child, socket: UnixStream::from_std(socket)?, stop_socket, state, key: None })
    }

    pub(crate) fn hand_over(self) -> io::Result<(Descriptor, SupervisorState)> {
        // The runtime would reap it, and then its pid could name another process.
        std::mem::forget(self.child);
        Ok((Descriptor::new(self.socket.into_std()?), self.state))
    }

    /// Starts a supervisor and records it on disk. After an error it reads end of file, and exits.
    fn start(executable: &Path, records: &Path, folder: PathBuf) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let (ours, theirs) = StdStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut command = Command::new(executable);
        command.arg("keeper").env_clear().current_dir(&folder).stdin(OwnedFd::from(theirs));
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let pid = child.id().ok_or_else(|| io::Error::other("it has no pid"))?.cast_signed();
        let (record, start_ticks) = orphans::record_supervisor(records, pid)?;
        let state = SupervisorState {
            pid,
            start_ticks,
            record: record.clone(),
            folder,
            starts: 0,
            received: Vec::new(),
        };
        Self::new(ours, state, Some(child)).inspect_err(|_| drop(std::fs::remove_file(record)))
    }

    /// Sends a start request with the pipes to which the program prints.
    async fn send_start(&mut self, message: &[u8], outputs: &[PipeWriter; 2]) -> io::Result<()> {
        self.state.starts = self.state.starts.wrapping_add(1);
        let [stdout, stderr] = outputs;
        let sending = async {
            let send = || descriptors::send(self.socket.as_fd(), message, &[stdout.as_fd(), stderr.as_fd()]);
            let sent = self.socket.async_io(Interest::WRITABLE, send).await?;
            self.socket.write_all(&message[sent..]).await
        };
        timeout(START_TIMEOUT, sending).await?
    }

    /// Waits until the report on the program that was started last has arrived, or cannot arrive any more. May be cancelled.
    pub(crate) async fn wait_for_report(&mut self) {
        while matches!(control::framed(&self.state.received), Ok(None)) {
            self.state.received.reserve(REPORT_BYTES);
            if !self.socket.read_buf(&mut self.state.received).await.is_ok_and(|read| read > 0) {
                return;
            }
        }
    }

    /// Returns the report, if it has arrived.
    pub(crate) fn take_report(&mut self) -> Option<AttemptReport> {
        let report = self.report();
        self.state.received = Vec::new();
        report
    }

    fn report(&self) -> Option<AttemptReport> {
        control::parse_report(control::framed(&self.state.received).ok()??).ok()
    }

    /// Whether the report has arrived, and tells of a success.
    pub(crate) fn has_succeeded(&self) -> bool {
        let exit = self.report().map(|report| report.exit);
        matches!(exit, Some(ExitReport::Ended { exit_code: Some(0), term_sent: false, .. }))
    }

    /// Asks the supervisor to send TERM, and KILL after the grace period.
    pub(crate) async fn terminate(&mut self) {
        // This fails if the supervisor has exited, or is stopped and has its socket full of entries. Then its report fails too.
        let _ =
            timeout(SWEEP_TIMEOUT, self.socket.write_all(&control::term_message(self.state.starts))).await;
    }

    /// Tells the supervisor of a changed limit. The runner still says when the time is over.
    pub(crate) async fn set_limit(&mut self, limit: protocol::TimeLimit) {
        if let Ok(message) = control::limit_message(limit) {
            // This fails for the same reasons as `terminate`.
            let _ = timeout(SWEEP_TIMEOUT, self.socket.write_all(&message)).await;
        }
    }

    pub(crate) fn stop_socket(&self) -> Arc<StdStream> {
        Arc::clone(&self.stop_socket)
    }

    pub(crate) fn pid(&self) -> i32 {
        self.state.pid
    }

    /// Returns the program's folder.
    pub(crate) fn work(&self) -> PathBuf {
        self.state.folder.join(WORK)
    }

    /// Removes what the last program left in its folder. Returns false if that fails.
    pub(crate) async fn remove_left_files(&self) -> bool {
        let folder = self.state.folder.clone();
        let removed = spawn_blocking(move || folders::remove(&folder)).await;
        matches!(removed, Ok(Ok(())))
    }

    /// Kills all processes of an attempt that the supervisor has left behind. Adds those that survive to `stuck`.
    pub(crate) async fn kill_left_processes(&self, stuck: &StuckProcesses) {
        // Must run before the supervisor is reaped: until then, its pid cannot name another session.
        let sessions = OrphanSessions::from([(self.state.pid, self.state.start_ticks)]);
        let folder = self.state.folder.clone();
        let killed = spawn_blocking(move || orphans::kill_all(&sessions, &folder, SWEEP_TIMEOUT)).await;
        let left = killed.unwrap_or_default();
        if !left.is_empty() {
            tracing::warn!(
                keeper = self.state.pid,
                left = left.len(),
                "processes of an attempt could not be killed"
            );
            stuck.add(left);
        }
    }

    /// Ends the supervisor and removes its folder and record. Its program must have ended.
    pub(crate) async fn end(mut self) {
        self.close_socket();
        if timeout(EXIT_TIMEOUT, self.reap()).await.is_err() {
            // It is not reaped, so the pid is still its own.
            let _ = kill(Pid::from_raw(self.state.pid), Signal::SIGKILL);
            let _ = timeout(EXIT_TIMEOUT, self.reap()).await;
        }
        let _ = spawn_blocking(move || remove(&self.state.folder, Some(&self.state.record))).await;
    }

    async fn reap(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.wait().await;
            return;
        }
        while waitpid(Pid::from_raw(self.state.pid), Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive)
        {
            tokio::time::sleep(EXIT_PAUSE).await;
        }
    }

    /// Closes the socket for writing. The supervisor reads end of file and exits.
    fn close_socket(&self) {
        // An error means that the supervisor has already exited.
        let _ = self.stop_socket.shutdown(Shutdown::Write);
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
