//! Many ReCodEx workers on a few threads, each with one poll loop. They ping every second and finish evaluations at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use zmq::{Context, Socket};

use super::{GROUP, dealer, failed};
use crate::limits::{CONTEXT_WORKERS, DONE_UNREAD, WORKER_THREADS};
use crate::zeromq::{Threads, waiting};
use crate::{Result, StepError};

/// Interval of a ReCodEx worker's pings.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long a thread waits for messages before it checks which pings are due.
const POLL_MS: i64 = 10;

#[derive(Debug, Default)]
struct Counts {
    known: AtomicUsize,
    pongs: AtomicU64,
    longest_pong_us: AtomicU64,
}

/// All workers. Dropping this value stops them.
pub(super) struct Workers {
    counts: Arc<Counts>,
    done: Receiver<String>,
    threads: Threads,
}

impl Workers {
    pub(super) fn start(urls: &[String], count: usize) -> Result<Self> {
        let threads = WORKER_THREADS.max(count.div_ceil(CONTEXT_WORKERS)).min(count.max(1));
        let (done_sender, done) = sync_channel(DONE_UNREAD);
        let mut workers = Self { counts: Arc::default(), done, threads: Threads::default() };
        for thread in 0..threads {
            // One context per thread, because libzmq limits the sockets of a context.
            let context = Context::new();
            let numbers = (thread..count).step_by(threads);
            let sockets = numbers.filter_map(|number| urls.get(number % urls.len().max(1)));
            let sockets = sockets.map(|url| dealer(&context, url)).collect::<Result<Vec<_>, _>>()?;
            sockets.iter().try_for_each(init).map_err(failed)?;
            let mut thread = WorkerThread::new(sockets, Arc::clone(&workers.counts), done_sender.clone());
            let started = workers.threads.repeat("workers", move || thread.step());
            started.map_err(|error| StepError::new("starting workers", error))?;
        }
        Ok(workers)
    }

    /// Number of workers whose first ping was answered.
    pub(super) fn known(&self) -> usize {
        self.counts.known.load(Ordering::Relaxed)
    }

    /// Returns the ids of the evaluations completed since the last call.
    pub(super) fn done(&self) -> impl Iterator<Item = String> {
        self.done.try_iter()
    }

    /// Returns the number of pings answered since the last call, and the longest answer time in microseconds.
    pub(super) fn take_pongs(&self) -> (u64, u64) {
        let Counts { pongs, longest_pong_us, .. } = &*self.counts;
        (pongs.swap(0, Ordering::Relaxed), longest_pong_us.swap(0, Ordering::Relaxed))
    }
}

struct SimulatedWorker {
    socket: Socket,
    ping_at: Instant,
    /// Time of the oldest unanswered ping.
    pinged_at: Option<Instant>,
    is_known: bool,
}

/// The workers of one thread.
struct WorkerThread {
    workers: Vec<SimulatedWorker>,
    counts: Arc<Counts>,
    done: SyncSender<String>,
}

impl WorkerThread {
    fn new(sockets: Vec<Socket>, counts: Arc<Counts>, done: SyncSender<String>) -> Self {
        let (now, count) = (Instant::now(), sockets.len().max(1) as u32);
        // Distributes the workers' pings evenly over the interval.
        let worker = |(socket, index)| {
            let ping_at = now + PING_INTERVAL * index / count;
            SimulatedWorker { socket, ping_at, pinged_at: None, is_known: false }
        };
        Self { workers: sockets.into_iter().zip(0_u32..).map(worker).collect(), counts, done }
    }

    fn step(&mut self) -> zmq::Result<()> {
        for index in self.ready()? {
            self.receive(index)?;
        }
        let now = Instant::now();
        for worker in self.workers.iter_mut().filter(|worker| worker.ping_at <= now) {
            worker.socket.send("ping", 0)?;
            worker.pinged_at.get_or_insert(now);
            worker.ping_at = now + PING_INTERVAL;
        }
        Ok(())
    }

    /// Returns the indexes of the workers with waiting messages.
    fn ready(&self) -> zmq::Result<Vec<usize>> {
        let mut items: Vec<_> =
            self.workers.iter().map(|worker| worker.socket.as_poll_item(zmq::POLLIN)).collect();
        zmq::poll(&mut items, POLL_MS)?;
        Ok((0..items.len()).filter(|index| items[*index].is_readable()).collect())
    }

    fn receive(&mut self, index: usize) -> zmq::Result<()> {
        let worker = &mut self.workers[index];
        for frames in waiting(&worker.socket) {
            match &frames[..] {
                [kind] if kind == b"pong" => {
                    if let Some(pinged_at) = worker.pinged_at.take() {
                        self.counts.pongs.fetch_add(1, Ordering::Relaxed);
                        let took_us = pinged_at.elapsed().as_micros() as u64;
                        self.counts.longest_pong_us.fetch_max(took_us, Ordering::Relaxed);
                    }
                    if !std::mem::replace(&mut worker.is_known, true) {
                        self.counts.known.fetch_add(1, Ordering::Relaxed);
                    }
                }
                [kind] if kind == b"intro" => {
                    worker.pinged_at = None;
                    init(&worker.socket)?;
                }
                [kind, id, _, _] if kind == b"eval" => {
                    let id = String::from_utf8_lossy(id).into_owned();
                    worker.socket.send_multipart(["done", &id, "OK", ""], 0)?;
                    // Fails only when the measurement is over.
                    let _ = self.done.try_send(id);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn init(socket: &Socket) -> zmq::Result<()> {
    let frames = ["init", GROUP, "env=c", "threads=8", "", "description="];
    socket.send_multipart(frames, 0)
}
