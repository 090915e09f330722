//! A container's own log: the newest lines in memory, numbered from the start of the process.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::JobId;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};

use crate::limits;
use crate::line::{Line, LineKind};
use crate::peers::{LeaderChange, SeenLeader};
use crate::record::{Level, Record, now_ms, safe_name};
use crate::writer::{Console, LogWriter, NO_NUMBER, files};

/// Folder of a node's log files, inside its data folder.
pub const LOG_FOLDER: &str = "logging";

/// Reasons why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder cannot be created or written.
    #[error("opening the log folder {}: {cause}", folder.display())]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The cause.
        cause: std::io::Error,
    },
    /// The thread that writes files and console cannot be started.
    #[error("starting the thread that writes the log: {0}")]
    Thread(std::io::Error),
}

/// A handle to the log; clones share it. Recording never waits for a disk, a console or a reader.
#[derive(Clone)]
pub struct Log {
    shared: Arc<LogShared>,
    writer: Option<LogWriter>,
}

pub(crate) struct LogShared {
    pub(crate) name: Arc<str>,
    incarnation: String,
    pub(crate) source: Arc<str>,
    number: AtomicU32,
    pub(crate) folder: Option<PathBuf>,
    ring: Mutex<RingBuffer>,
    new_lines: watch::Sender<NewLineSignal>,
    followers: Arc<Semaphore>,
    leaders: watch::Sender<VecDeque<SeenLeader>>,
    earlier_runs: OnceLock<Vec<EarlierRun>>,
}

/// An earlier run of the container whose lines are in the files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierRun {
    /// Identifies the run.
    pub incarnation: String,
    /// Number of its oldest line there.
    pub first: u64,
    /// Number of its newest line.
    pub last: u64,
}

#[derive(Default)]
struct RingBuffer {
    lines: VecDeque<Line>,
    bytes: usize,
    last: u64,
    /// Number of the last line that was taken to be written. `None` without a writer.
    taken: Option<u64>,
    /// Lines that have left memory before they were written. Very many lines about jobs must not hide these.
    unwritten: VecDeque<Line>,
}

#[derive(Clone, Copy)]
struct NewLineSignal {
    last: u64,
    closed: bool,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("source", &self.shared.source).field("last", &self.last()).finish()
    }
}

impl Log {
    /// Creates a log that exists only in memory.
    #[must_use]
    pub fn in_memory(name: &str) -> Self {
        Self { shared: Arc::new(LogShared::new(name, None)), writer: None }
    }

    /// Opens a log that also writes its lines to rotating files in `folder`, and as `i,message` to `console`.
    ///
    /// # Errors
    /// [`OpenError`] when the folder cannot be written or no thread can be started.
    pub fn open(name: &str, folder: Option<&Path>, console: Option<Console>) -> Result<Self, OpenError> {
        if let Some(folder) = folder {
            let failed = |cause| OpenError::Folder { folder: folder.to_path_buf(), cause };
            files::check(folder).map_err(failed)?;
        }
        let shared = Arc::new(LogShared::new(name, folder.map(Path::to_path_buf)));
        shared.ring.lock().taken = Some(0);
        let writer = LogWriter::start(&shared, console).map_err(OpenError::Thread)?;
        Ok(Self { shared, writer: Some(writer) })
    }

    /// Adds a line about this container. `event` is a one-word category.
    pub fn record<'m>(
        &self,
        level: Level,
        event: &'static str,
        job: Option<JobId>,
        message: impl Into<Cow<'m, str>>,
    ) {
        self.record_at(now_ms(), level, event, job, message);
    }

    /// Adds a routine line about a job. There are very many of them, so they share their `kind`.
    pub fn record_step(&self, time_ms: u64, kind: &Arc<LineKind>, job: JobId) {
        self.push(time_ms, Some(job), Arc::clone(kind));
    }

    /// Adds a line that says nothing but what a fact of the ledger says.
    pub fn record_fact(&self, level: Level, event: &'static str, job: Option<JobId>, message: &str) {
        let kind = LineKind::of_text(level, event.into(), Arc::clone(&self.shared.name), job, message.into());
        self.push(now_ms(), job, Arc::new(kind.redundant()));
    }

    /// Adds a line about another node, which logs the same itself.
    pub fn record_of(&self, node: &str, level: Level, event: &'static str, message: &str) {
        let kind = LineKind::of_text(level, event.into(), safe_name(node), None, message.into());
        self.push(now_ms(), None, Arc::new(kind.redundant()));
    }

    /// Adds a line about this container with an earlier time, in milliseconds since 1970.
    pub fn record_at<'m>(
        &self,
        time_ms: u64,
        level: Level,
        event: &'static str,
        job: Option<JobId>,
        message: impl Into<Cow<'m, str>>,
    ) {
        let kind = LineKind::of_text(level, event.into(), Arc::clone(&self.shared.name), job, message.into());
        self.push(time_ms, job, Arc::new(kind));
    }

    fn push(&self, time_ms: u64, job: Option<JobId>, kind: Arc<LineKind>) {
        self.shared.push(time_ms, job, kind);
        if let Some(writer) = &self.writer {
            writer.wake();
        }
    }

    /// Notes who leads in this term, for a mark on the log's page. That makes no line. A leader that is known already is ignored,
    /// because a node that is behind may name it again.
    pub fn note_leader(&self, name: &str, term: u64) {
        self.shared.leaders.send_if_modified(|leaders| {
            if leaders.iter().rev().any(|seen| seen.term == term && &*seen.change.name == name) {
                return false;
            }
            let number = leaders.back().map_or(0, |seen| seen.number) + 1;
            let change = LeaderChange { name: safe_name(name), time_ms: now_ms() };
            leaders.push_back(SeenLeader { change, term, number, after_seq: self.last() });
            if leaders.len() > limits::PAGE_LEADERS {
                leaders.pop_front();
            }
            true
        });
    }

    /// The newest leaders that were noted, oldest first.
    pub(crate) fn leaders(&self) -> watch::Receiver<VecDeque<SeenLeader>> {
        self.shared.leaders.subscribe()
    }

    /// Sets the container's number on consoles. The founding node has 1 and client-web 0.
    pub fn set_number(&self, number: u32) {
        self.shared.number.store(number, Ordering::Relaxed);
    }

    /// Returns the container's number on consoles, or `None` if it is not a member yet.
    #[must_use]
    pub fn number(&self) -> Option<u32> {
        Some(self.shared.number()).filter(|number| *number != NO_NUMBER)
    }

    /// Waits for a line with a number above `seq`.
    pub(crate) async fn newer(&self, seq: u64) {
        let mut new_lines = self.shared.subscribe();
        // `wait_for` fails only after the sender is dropped, and `self` holds the sender.
        let _ = new_lines.wait_for(|signal| signal.last > seq).await;
    }

    /// Returns the container's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// Identifies the run of the process. Each run numbers its lines from 1.
    #[must_use]
    pub fn incarnation(&self) -> &str {
        &self.shared.incarnation
    }

    /// Number of the oldest line in memory, or 0 if there is none.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.shared.ring.lock().lines.front().map_or(0, |line| line.seq)
    }

    /// Number of the newest line, or 0 if there is none.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.shared.ring.lock().last
    }

    /// Returns the oldest `limit` lines with numbers above `seq`, in order.
    #[must_use]
    pub fn after(&self, seq: u64, limit: usize) -> Vec<Arc<Record>> {
        self.records(&self.lines_after(seq, limit))
    }

    /// Like [`Log::after`], without formatting the lines.
    pub(crate) fn lines_after(&self, seq: u64, limit: usize) -> Vec<Line> {
        self.shared.lines(limit, |lines| lines.partition_point(|line| line.seq <= seq))
    }

    /// The source of the lines: `NAME/INCARNATION`.
    pub(crate) fn source(&self) -> &Arc<str> {
        &self.shared.source
    }

    /// Returns the lines about this job that are in memory, in order.
    #[must_use]
    pub fn of_job(&self, job: JobId) -> Vec<Arc<Record>> {
        let lines: Vec<Line> =
            self.shared.ring.lock().lines.iter().filter(|line| line.job == Some(job)).cloned().collect();
        self.records(&lines)
    }

    /// Formats lines. Called after the lock is released, so that recording does not wait.
    fn records(&self, lines: &[Line]) -> Vec<Arc<Record>> {
        lines.iter().map(|line| Arc::new(line.record(self.source()))).collect()
    }

    /// Returns the newest `limit` lines, in order.
    #[must_use]
    pub fn newest(&self, limit: usize) -> Vec<Arc<Record>> {
        self.records(&self.shared.lines(limit, |lines| lines.len().saturating_sub(limit)))
    }

    /// Reads the remaining lines of an earlier run from the files. Blocks on the disk.
    #[must_use]
    pub fn earlier(&self, incarnation: &str) -> Vec<Arc<Record>> {
        let source = format!("{}/{incarnation}", self.shared.name);
        self.shared.folder.as_deref().map(|folder| files::read(folder, &source)).unwrap_or_default()
    }

    /// Returns the oldest `limit` lines of a run above `seq`, also those that are only in the files. Blocks on the disk.
    #[must_use]
    pub fn run_after(&self, incarnation: &str, seq: u64, limit: usize) -> Vec<Arc<Record>> {
        let is_current = incarnation == self.incarnation();
        let first = self.first();
        if is_current && (first == 0 || seq.saturating_add(1) >= first) {
            return self.after(seq, limit);
        }
        let source = format!("{}/{incarnation}", self.shared.name);
        let folder = self.shared.folder.as_deref();
        let mut lines =
            folder.map(|folder| files::read_after(folder, &source, seq, limit)).unwrap_or_default();
        if is_current && lines.len() < limit {
            let upto = lines.last().map_or(seq, |line| line.seq);
            lines.extend(self.after(upto, limit - lines.len()));
        }
        lines
    }

    /// Returns the earlier runs whose lines are in the files, or `None` if the files are not read yet.
    #[must_use]
    pub fn earlier_runs(&self) -> Option<&[EarlierRun]> {
        self.shared.earlier_runs.get().map(Vec::as_slice)
    }

    /// Follows the log from the line after `seq`. Returns `None` if too many readers do already.
    #[must_use]
    pub fn follow(&self, seq: u64) -> Option<LogFollower> {
        let permit = Arc::clone(&self.shared.followers).try_acquire_owned().ok()?;
        Some(LogFollower {
            log: self.clone(),
            new_lines: self.shared.subscribe(),
            seen: seq,
            _permit: permit,
        })
    }

    /// Waits until files and console have all lines recorded so far, at most for `patience`.
    pub fn flush(&self, patience: Duration) {
        if let Some(writer) = &self.writer {
            writer.flush(patience);
        }
    }

    /// Ends all followers, so that a server can shut down. Recording still works.
    pub fn close(&self) {
        self.shared.new_lines.send_modify(|signal| signal.closed = true);
    }
}

impl LogShared {
    fn new(name: &str, folder: Option<PathBuf>) -> Self {
        let name: Arc<str> = Arc::from(crate::record::escape(name, limits::NAME_BYTES));
        // Two runs could collide only with the same process id in the same millisecond.
        let incarnation = format!("{:x}-{}", now_ms(), std::process::id());
        let earlier_runs = OnceLock::new();
        if folder.is_none() {
            let _ = earlier_runs.set(Vec::new());
        }
        Self {
            source: Arc::from(format!("{name}/{incarnation}")),
            name,
            incarnation,
            number: AtomicU32::new(NO_NUMBER),
            folder,
            ring: Mutex::default(),
            new_lines: watch::Sender::new(NewLineSignal { last: 0, closed: false }),
            followers: Arc::new(Semaphore::new(limits::FOLLOWERS)),
            leaders: watch::Sender::default(),
            earlier_runs,
        }
    }

    /// Finds out which earlier runs the files have. Blocks on the disk.
    pub(crate) fn find_earlier_runs(&self) {
        self.earlier_runs.get_or_init(|| {
            let runs = self.folder.as_deref().map(|folder| files::runs(folder, &self.name));
            runs.unwrap_or_default().into_iter().filter(|run| run.incarnation != self.incarnation).collect()
        });
    }

    pub(crate) fn number(&self) -> u32 {
        self.number.load(Ordering::Relaxed)
    }

    /// Subscribes to new lines and sets the current last number.
    fn subscribe(&self) -> watch::Receiver<NewLineSignal> {
        // Holds the lock, so that no line is added between the subscription and the update of the last number.
        let ring = self.ring.lock();
        let new_lines = self.new_lines.subscribe();
        self.new_lines.send_if_modified(|signal| std::mem::replace(&mut signal.last, ring.last) != ring.last);
        new_lines
    }

    /// Adds a warning about files or console, without waking their thread.
    pub(crate) fn warn(&self, message: String) {
        let kind = LineKind::of_text(Level::Warn, "log".into(), Arc::clone(&self.name), None, message.into());
        self.push(now_ms(), None, Arc::new(kind));
    }

    /// Numbers a line and adds it.
    fn push(&self, time_ms: u64, job: Option<JobId>, kind: Arc<LineKind>) {
        let mut ring = self.ring.lock();
        ring.last += 1;
        let seq = ring.last;
        ring.push(Line { seq, time_ms, job, kind });
        // Notifies under the lock, so that followers see the numbers in order. Sending does not block. Without followers it is
        // skipped.
        if self.new_lines.receiver_count() > 0 {
            self.new_lines.send_modify(|signal| signal.last = ring.last);
        }
    }

    /// Takes the next lines to be written, after number `seq`. Of those that have left memory, only the important ones are there.
    pub(crate) fn take_unwritten(&self, seq: u64, limit: usize) -> Vec<Line> {
        let mut ring = self.ring.lock();
        let waiting = ring.unwritten.len().min(limit);
        let mut lines: Vec<Line> = ring.unwritten.drain(..waiting).collect();
        let start = ring.lines.partition_point(|line| line.seq <= seq);
        lines.extend(ring.lines.iter().skip(start).take(limit - waiting).cloned());
        ring.taken = Some(lines.last().map_or(seq, |line| line.seq));
        lines
    }

    fn lines(&self, limit: usize, start: impl FnOnce(&VecDeque<Line>) -> usize) -> Vec<Line> {
        let ring = self.ring.lock();
        ring.lines.iter().skip(start(&ring.lines)).take(limit).cloned().collect()
    }
}

impl RingBuffer {
    fn push(&mut self, line: Line) {
        self.bytes += line.weight_bytes();
        self.lines.push_back(line);
        while self.lines.len() > limits::RING_LINES || self.bytes > limits::RING_BYTES {
            let Some(oldest) = self.lines.pop_front() else { break };
            self.bytes -= oldest.weight_bytes();
            let is_unwritten = self.taken.is_some_and(|taken| oldest.seq > taken);
            if is_unwritten && !oldest.is_common() && self.unwritten.len() < limits::UNWRITTEN_LINES {
                self.unwritten.push_back(oldest);
            }
        }
    }
}

/// Reads a log as it grows. A slow reader misses only lines that have left memory.
pub struct LogFollower {
    log: Log,
    new_lines: watch::Receiver<NewLineSignal>,
    seen: u64,
    _permit: tokio::sync::OwnedSemaphorePermit,
}

impl LogFollower {
    /// Waits for the next lines and returns at least one, in order. Returns `None` after the log was closed.
    pub async fn next(&mut self) -> Option<Vec<Arc<Record>>> {
        let seen = self.seen;
        self.new_lines.wait_for(|signal| signal.closed || signal.last > seen).await.ok()?;
        let lines = self.log.after(seen, limits::PAGE_LINES);
        self.seen = lines.last()?.seq;
        Some(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seqs(lines: &[Arc<Record>]) -> Vec<u64> {
        lines.iter().map(|record| record.seq).collect()
    }

    #[test]
    fn lines_are_numbered_from_one_and_read_from_either_end() {
        let log = Log::in_memory("n1");
        assert_eq!((log.first(), log.last()), (0, 0));
        for i in 1..=5 {
            log.record(Level::Info, "test", None, format!("line {i}"));
        }
        assert_eq!((log.first(), log.last()), (1, 5));
        assert_eq!(seqs(&log.after(2, 2)), [3, 4]);
        assert_eq!(seqs(&log.newest(2)), [4, 5]);
        assert!(log.after(5, 9).is_empty() && log.after(u64::MAX, 9).is_empty());
        assert_eq!(&*log.newest(1)[0].source, format!("n1/{}", log.incarnation()));
    }

    #[test]
    fn steps_of_jobs_are_numbered_with_the_others_and_read_as_they_are() {
        let log = Log::in_memory("n1");
        log.record(Level::Info, "test", None, "before");
        let job = JobId(7);
        log.record_step(now_ms(), &Arc::new(LineKind::step("sent", "n1", "", " to Some(3002)\n")), job);
        log.record(Level::Info, "sent", Some(job), format!("{job} to Some(3002)\n"));
        let [step, recorded] = &log.after(1, 9)[..] else { unreachable!("there are two more") };
        assert_eq!((step.seq, recorded.seq), (2, 3));
        assert!(step.time_ms <= recorded.time_ms);
        let time_ms = recorded.time_ms;
        assert_eq!(Record { seq: 3, time_ms, ..(**step).clone() }, **recorded);
    }

    #[test]
    fn memory_is_bounded_in_lines_and_in_bytes() {
        let log = Log::in_memory("n1");
        for _ in 0..limits::RING_LINES + 10 {
            log.record(Level::Info, "test", None, "short");
        }
        assert_eq!(log.first(), 11);
        let long = "x".repeat(limits::MESSAGE_BYTES);
        for _ in 0..2_000 {
            log.record(Level::Info, "test", None, &long);
        }
        let ring = log.shared.ring.lock();
        assert!(ring.bytes <= limits::RING_BYTES && ring.lines.len() < 1_100);
        assert_eq!(ring.bytes, ring.lines.iter().map(|r| r.weight_bytes()).sum::<usize>());
    }

    #[tokio::test]
    async fn a_follower_hears_each_line_once_and_ends_when_the_log_is_closed() {
        let log = Log::in_memory("n1");
        log.record(Level::Info, "test", None, "before");
        let mut follower = log.follow(0).unwrap();
        assert_eq!(seqs(&follower.next().await.unwrap()), [1]);
        let writer = log.clone();
        let task = tokio::spawn(async move { writer.record(Level::Info, "test", None, "later") });
        assert_eq!(seqs(&follower.next().await.unwrap()), [2]);
        task.await.unwrap();
        log.close();
        assert!(follower.next().await.is_none());
    }

    #[test]
    fn only_so_many_may_follow_and_a_seat_comes_back() {
        let log = Log::in_memory("n1");
        let mut all: Vec<LogFollower> = (0..limits::FOLLOWERS).map_while(|_| log.follow(0)).collect();
        assert_eq!(all.len(), limits::FOLLOWERS);
        assert!(log.follow(0).is_none());
        all.pop();
        assert!(log.follow(0).is_some());
    }
}
