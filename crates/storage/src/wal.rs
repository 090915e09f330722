//! The node's persistent state on disk: its identity, its boot number and the log.
//!
//! ```text
//!   DataDir::open ─▶ Empty ─found─▶ (DataDir, Boot, Recovered) ─▶ WalWriter::start ─close─▶ ClosingWal ─▶ DataDir ─reopen─▶ …
//!                 └▶ Member ────────────────────┘                         │ ▲
//!                                                  DiskEvent::Synced ◀────┘ └── write (never blocks)
//! ```
//!
//! One thread takes all waiting writes, combines them into one batch, and syncs once (group commit). The thread only writes,
//! reads and syncs: the package `consensus` makes and checks the bytes.
//!
//! After a failed write or sync, nothing more is written or reported as durable. [`DataDir::reopen`] then reads what the disk
//! itself holds and leaves out what was never confirmed. The log continues in a new segment.
//!
//! A disk that hangs does not count as failed. [`WalWriter::pending_write`] shows the write that hangs, and [`ClosingWal`] lets a
//! caller wait for the end of the thread without blocking.

pub(crate) mod closing;
mod segment_pool;
pub(crate) mod segments;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use consensus::{FileWrite, LogEncoder, LogPosition, LogWrite};
use system::threads::{self, ThreadEnd};
use tokio::sync::{oneshot, watch};

use crate::data_dir::DataDir;
use crate::error::DiskError;
use closing::ClosingWal;
use segments::SegmentFiles;

/// How long the syncs of the log have taken in this process.
pub static LOG_SYNCS: system::Histogram = system::Histogram::short();

/// Maximum bytes of queued writes. (Their commands are shared with the log in memory, not copied.)
pub(crate) const DISK_QUEUE_BYTES: usize = 128 << 20;
/// Fixed cost of a write and of each of its entries, counted towards [`DISK_QUEUE_BYTES`].
const WRITE_OVERHEAD_BYTES: usize = 64;
/// After this time without writes, the thread frees the buffer of large batches and prepares missing spare segments.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// The buffer is also freed after this many batches in a row that needed less than a quarter of it.
const SMALL_BATCHES: u32 = 64;
/// Buffers up to this size are kept.
const KEPT_BYTES: usize = 256 << 10;
/// Buffers larger than this are freed after each batch.
const KEPT_MOST_BYTES: usize = 8 << 20;
/// Minimum time between a failed preparation of a spare segment and the next attempt.
const SPARE_RETRY: Duration = Duration::from_secs(1);

/// The write queue is full. None of the rejected writes has been confirmed to anyone. The node must give up leadership, report
/// this and start again from its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("queueing a write: {waiting_bytes} bytes wait for the disk already, the limit is {DISK_QUEUE_BYTES}")]
pub struct WriteQueueFull {
    /// Bytes that are queued already.
    pub waiting_bytes: usize,
}

/// What the writer thread reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskEvent {
    /// All writes up to this number are durable.
    Synced {
        /// Number of the newest durable write.
        number: u64,
    },
    /// A write or sync failed, and nothing is written any more. Reported once.
    Failed {
        /// The failed operation, the file and the error.
        text: String,
    },
}

/// Handle of the thread that writes and syncs the log. Dropping the handle stops the thread without waiting for its end.
#[derive(Debug)]
pub struct WalWriter {
    data_dir: DataDir,
    shared: StopOnDrop,
    thread: JoinHandle<Option<LogPosition>>,
    ended: watch::Receiver<()>,
}

/// The state shared with the thread. Dropping this value tells the thread to end.
#[derive(Debug)]
struct StopOnDrop(Arc<WalShared>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[derive(Debug, Default)]
struct WalShared {
    queue: Mutex<WriteQueue>,
    changed: Condvar,
    syncs: AtomicU64,
}

#[derive(Debug, Default)]
struct WriteQueue {
    writes: VecDeque<LogWrite>,
    bytes: usize,
    /// The segments of entries up to this index may be recycled, because snapshots hold these entries.
    forget: Option<u64>,
    /// The spare files are to be deleted, and who is told afterwards.
    delete_spares: Option<Option<oneshot::Sender<()>>>,
    /// Number of the first write of the current batch.
    writing: Option<u64>,
    closing: bool,
    failed: bool,
}

impl WriteQueue {
    fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.forget.is_none() && self.delete_spares.is_none() && !self.closing
    }
}

impl WalShared {
    /// Locks the queue. Ignores a poisoned lock: no code panics while it holds the lock, so the data is always consistent.
    fn queue(&self) -> MutexGuard<'_, WriteQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the queue has work or `pause` is over, and returns the locked queue. `None` waits without a limit.
    fn wait(&self, pause: Option<Duration>) -> MutexGuard<'_, WriteQueue> {
        let queue = self.queue();
        let Some(pause) = pause else {
            let waited = self.changed.wait_while(queue, |queue| queue.is_idle());
            return waited.unwrap_or_else(PoisonError::into_inner);
        };
        if pause.is_zero() {
            return queue;
        }
        let waited = self.changed.wait_timeout_while(queue, pause, |queue| queue.is_idle());
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn end(&self) {
        {
            let mut queue = self.queue();
            queue.closing = true;
            queue.writes.clear();
        }
        self.changed.notify_one();
    }
}

impl WalWriter {
    /// Starts the writer thread. The thread calls `on_event` for each event; `on_event` must not block.
    ///
    /// # Errors
    /// [`DiskError`] if the thread cannot be started.
    pub fn start(
        mut data_dir: DataDir,
        encoder: LogEncoder,
        on_event: impl Fn(DiskEvent) + Send + 'static,
    ) -> Result<WalWriter, DiskError> {
        let shared = Arc::new(WalShared::default());
        let segments = SegmentFiles::new(data_dir.path(), data_dir.boot_record());
        let (alive, ended) = watch::channel(());
        let wal_thread = WalThread {
            shared: Arc::clone(&shared),
            segments,
            encoder,
            buffer: Vec::new(),
            small_batches: 0,
            // From here on only the thread knows which part of the log is durable. It returns that position when it ends.
            invalid_after: data_dir.take_invalid_after(),
            idle_work: IdleWork::Sleeps,
            next_prepare: Instant::now(),
            _alive: alive,
        };
        let thread = std::thread::Builder::new()
            .name("disk".to_owned())
            .spawn(move || threads::run_supervised("disk", || (ThreadEnd::Closed, wal_thread.run(on_event))))
            .map_err(DiskError::system("starting the thread for", data_dir.path()))?;
        Ok(WalWriter { data_dir, shared: StopOnDrop(shared), thread, ended })
    }

    /// Queues writes in order. Never blocks. After [`DiskEvent::Failed`], writes are dropped.
    ///
    /// # Errors
    /// [`WriteQueueFull`]: none of the writes was queued.
    pub fn write(&self, writes: Vec<LogWrite>) -> Result<(), WriteQueueFull> {
        let bytes: usize = writes.iter().map(write_bytes).sum();
        let mut queue = self.shared.0.queue();
        if queue.failed || writes.is_empty() {
            return Ok(());
        }
        // An empty queue accepts writes of any size.
        if queue.bytes > 0 && queue.bytes + bytes > DISK_QUEUE_BYTES {
            return Err(WriteQueueFull { waiting_bytes: queue.bytes });
        }
        queue.bytes += bytes;
        queue.writes.extend(writes);
        drop(queue);
        self.shared.0.changed.notify_one();
        Ok(())
    }

    /// Allows recycling of segments that only hold entries up to this index, which durable snapshots must cover. Never blocks.
    pub fn forget(&self, upto: u64) {
        self.shared.0.queue().forget = Some(upto);
        self.shared.0.changed.notify_one();
    }

    /// Deletes the files that are kept for later segments, after what [`Self::forget`] has allowed. Never blocks.
    pub fn delete_spares(&self, done: Option<oneshot::Sender<()>>) {
        self.shared.0.queue().delete_spares = Some(done);
        self.shared.0.changed.notify_one();
    }

    /// Number of the oldest write that is queued but not yet durable. `None` if there is none, or after a failure.
    #[must_use]
    pub fn pending_write(&self) -> Option<u64> {
        let queue = self.shared.0.queue();
        if queue.failed {
            return None;
        }
        queue.writing.or_else(|| queue.writes.front().map(|write| write.number))
    }

    /// Number of syncs done for writes.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.shared.0.syncs.load(Ordering::Relaxed)
    }

    /// Stops the thread and drops all writes that it has not begun. [`ClosingWal`] returns the directory, still locked.
    #[must_use]
    pub fn close(self) -> ClosingWal {
        self.shared.0.end();
        ClosingWal::new(self)
    }
}

/// Size of a write as counted towards [`DISK_QUEUE_BYTES`].
fn write_bytes(write: &LogWrite) -> usize {
    let entries = write.entries.iter().map(|entry| entry.data.len() + WRITE_OVERHEAD_BYTES);
    entries.sum::<usize>() + WRITE_OVERHEAD_BYTES
}

/// State of the writer thread.
struct WalThread {
    shared: Arc<WalShared>,
    segments: SegmentFiles,
    encoder: LogEncoder,
    /// Buffer of the last batch, reused for the next one.
    buffer: Vec<u8>,
    /// Number of batches in a row that needed only a small part of the buffer.
    small_batches: u32,
    /// An earlier thread failed behind this position: everything behind it in the files must be ignored. `None` as soon as the
    /// log has continued in a new segment.
    invalid_after: Option<LogPosition>,
    idle_work: IdleWork,
    next_prepare: Instant,
    /// Dropped when the thread ends, also by a panic.
    _alive: watch::Sender<()>,
}

/// What the thread does while no write is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdleWork {
    /// Prepares the next segment in small steps without a pause, because a batch may need it soon.
    Prepares,
    /// Waits for further writes.
    Waits,
    /// Prepares spare segments for the next burst. Pauses after each step for as long as it took, to leave time for others.
    Restocks { pause: Duration },
    /// Waits for work without a time limit.
    Sleeps,
}

impl IdleWork {
    /// How long to wait for writes before the next step. `None`: no limit.
    fn pause(self) -> Option<Duration> {
        match self {
            Self::Prepares => Some(Duration::ZERO),
            Self::Waits => Some(IDLE_AFTER),
            Self::Restocks { pause } => Some(pause),
            Self::Sleeps => None,
        }
    }
}

impl WalThread {
    /// Runs until the handle is closed or a write fails. Returns the position behind which the files must be ignored, if any.
    fn run(mut self, on_event: impl Fn(DiskEvent)) -> Option<LogPosition> {
        while let Some(writes) = self.next_batch() {
            let Some(number) = writes.last().map(|write| write.number) else { continue };
            let file_writes = self.encoder.batch_in(std::mem::take(&mut self.buffer), &writes);
            if let Err(error) = self.segments.write(&file_writes) {
                let mut queue = self.shared.queue();
                queue.failed = true;
                queue.writes.clear();
                queue.bytes = 0;
                drop(queue);
                on_event(DiskEvent::Failed { text: error.to_string() });
                return Some(self.encoder.durable_end());
            }
            self.encoder.synced();
            self.keep_buffer(file_writes);
            self.invalid_after = None;
            self.shared.queue().writing = None;
            self.shared.syncs.store(self.segments.syncs(), Ordering::Relaxed);
            on_event(DiskEvent::Synced { number });
        }
        self.invalid_after
    }

    /// Keeps the buffer of a batch for the next one, unless it is too large or recent batches were small.
    fn keep_buffer(&mut self, file_writes: Vec<FileWrite>) {
        self.buffer =
            file_writes.into_iter().next_back().map(|file_write| file_write.bytes).unwrap_or_default();
        let size = self.buffer.capacity();
        let is_small = size > KEPT_BYTES && self.buffer.len() < size / 4;
        self.small_batches = if is_small { self.small_batches + 1 } else { 0 };
        if size > KEPT_MOST_BYTES || self.small_batches >= SMALL_BATCHES {
            self.free_buffer();
        }
    }

    fn free_buffer(&mut self) {
        (self.buffer, self.small_batches) = (Vec::new(), 0);
    }

    /// Recycles the segments whose entries are all in snapshots.
    fn forget(&mut self, upto: u64) {
        let freed = self.encoder.forget(upto);
        if let Err(error) = self.segments.recycle(&freed) {
            tracing::warn!(%error, "an old part of the log could not be recycled; it takes room until the next start");
        }
    }

    /// Returns all queued writes. Without writes, does the idle work and then waits. Returns `None` when the thread must end.
    fn next_batch(&mut self) -> Option<Vec<LogWrite>> {
        let shared = Arc::clone(&self.shared);
        loop {
            let mut queue = shared.wait(self.idle_work.pause());
            if queue.closing {
                return None;
            }
            // Done before writing: under constant load the queue may never be empty.
            if let Some(upto) = queue.forget.take() {
                drop(queue);
                self.forget(upto);
                continue;
            }
            if let Some(done) = queue.delete_spares.take() {
                drop(queue);
                match self.segments.pool_mut().clear() {
                    // An error means that nobody waits any more.
                    Ok(()) => _ = done.map(|done| done.send(())),
                    Err(error) => tracing::warn!(%error, "a spare file of the log could not be deleted"),
                }
                continue;
            }
            if let Some(first) = queue.writes.front() {
                queue.writing = Some(first.number);
                queue.bytes = 0;
                // The batch may use up the spare segment.
                let prepares = Instant::now() >= self.next_prepare;
                // A worker writes only its term, so it needs no further segment.
                if queue.writes.iter().any(|write| !write.entries.is_empty()) {
                    self.idle_work = if prepares { IdleWork::Prepares } else { IdleWork::Waits };
                }
                return Some(queue.writes.drain(..).collect());
            }
            drop(queue);
            self.idle_work = self.do_idle_work().unwrap_or_else(|error| {
                tracing::warn!(%error, "no spare log segment could be prepared; it is tried again when more is written");
                self.next_prepare = Instant::now() + SPARE_RETRY;
                self.free_buffer();
                IdleWork::Sleeps
            });
        }
    }

    /// Does one step of idle work and returns the next one.
    fn do_idle_work(&mut self) -> Result<IdleWork, DiskError> {
        let began = Instant::now();
        let idle_work = self.idle_work;
        Ok(match idle_work {
            IdleWork::Prepares if self.segments.prepare()? => IdleWork::Prepares,
            IdleWork::Prepares
                if self.buffer.capacity() > KEPT_BYTES || self.segments.pool().is_lacking() =>
            {
                IdleWork::Waits
            }
            IdleWork::Waits | IdleWork::Restocks { .. } => {
                self.free_buffer();
                if began >= self.next_prepare && self.segments.pool_mut().restock()? {
                    IdleWork::Restocks { pause: began.elapsed() }
                } else {
                    IdleWork::Sleeps
                }
            }
            IdleWork::Prepares | IdleWork::Sleeps => IdleWork::Sleeps,
        })
    }
}

#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod thread_tests;
