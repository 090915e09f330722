//! Measures round trips over the lab's ZeroMQ protocol: one client with many open requests, and workers that reply at once.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde::Serialize;
use zmq::{Context, Socket};

use crate::limits::{HIGH_WATER, POLL_MS, TIMEOUT};

/// The measurement has failed.
#[derive(Debug, thiserror::Error)]
#[error("{action}: {why}")]
pub struct BenchError {
    action: &'static str,
    why: String,
}

impl BenchError {
    /// Creates an error. `action` is the failed action, and `why` the reason.
    pub fn new(action: &'static str, why: impl Display) -> Self {
        Self { action, why: why.to_string() }
    }
}

/// Addresses of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerAddresses {
    /// `tcp://HOST:PORT` for clients.
    pub clients: String,
    /// `tcp://HOST:PORT` for workers.
    pub workers: String,
}

/// The load to generate.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Total number of requests.
    pub requests: usize,
    /// Maximum number of open requests.
    pub outstanding: usize,
    /// Number of workers. With none, the nodes run the requests as jobs of the class `echo`.
    pub workers: usize,
    /// Size of each request and reply in bytes.
    pub bytes: usize,
}

/// Result of a measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct LabResult {
    /// Number of replies. Each request has exactly one.
    pub answers: usize,
    /// Milliseconds from the first request to the last reply.
    pub elapsed_ms: u64,
    /// Replies per second.
    pub per_second: u64,
    /// Median time from request to reply, in microseconds.
    pub p50_us: u64,
    /// 99th percentile of the time from request to reply, in microseconds.
    pub p99_us: u64,
}

/// The workers' class, which no other worker has.
const CLASS: &str = "bench";
/// The class that the nodes run themselves.
const BUILT_IN_CLASS: &str = "echo";

/// Starts workers, sends the requests and measures the replies.
///
/// # Errors
/// [`BenchError`] when a socket fails, a reply matches no open request, or none arrives for [`TIMEOUT`].
pub fn measure(addresses: &BrokerAddresses, load: Load) -> Result<LabResult, BenchError> {
    let context = Context::new();
    let workers = Workers::start(&context, &addresses.workers, load)?;
    let client = socket(&context, zmq::DEALER, "C_bench", &addresses.clients)?;
    let timeout_ms = i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX);
    client.set_rcvtimeo(timeout_ms).map_err(failed)?;
    let text = vec![b'x'; load.bytes];
    let class = if load.workers == 0 { BUILT_IN_CLASS } else { CLASS };
    // A first reply shows that a worker is connected.
    send_request(&client, u64::MAX, &text, class)?;
    receive_reply(&client)?;
    let mut sent_at = Vec::with_capacity(load.requests);
    let (mut open, mut latencies) = (BTreeSet::new(), Vec::with_capacity(load.requests));
    let began = Instant::now();
    while latencies.len() < load.requests {
        while sent_at.len() < load.requests && open.len() < load.outstanding {
            let number = sent_at.len() as u64;
            sent_at.push(Instant::now());
            open.insert(number);
            send_request(&client, number, &text, class)?;
        }
        let number = receive_reply(&client)?;
        if !open.remove(&number) {
            return Err(BenchError::new(
                "asking over the lab's wire",
                format!("two answers to request {number}"),
            ));
        }
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        latencies.extend(sent_at.get(index).map(Instant::elapsed));
    }
    let elapsed = began.elapsed();
    drop(workers);
    Ok(summary(elapsed, latencies))
}

fn summary(elapsed: Duration, mut latencies: Vec<Duration>) -> LabResult {
    latencies.sort_unstable();
    let percentile = |percent: usize| {
        let index = (latencies.len() * percent / 100).min(latencies.len().saturating_sub(1));
        latencies.get(index).map_or(0, |latency| latency.as_micros() as u64)
    };
    let elapsed_us = elapsed.as_micros().max(1);
    LabResult {
        answers: latencies.len(),
        elapsed_ms: elapsed.as_millis() as u64,
        per_second: (latencies.len() as u128 * 1_000_000 / elapsed_us) as u64,
        p50_us: percentile(50),
        p99_us: percentile(99),
    }
}

fn failed(error: zmq::Error) -> BenchError {
    BenchError::new("speaking the lab's wire", error)
}

fn socket(context: &Context, kind: zmq::SocketType, name: &str, url: &str) -> Result<Socket, BenchError> {
    let socket = context.socket(kind).map_err(failed)?;
    let set = || {
        socket.set_linger(0)?;
        socket.set_rcvhwm(HIGH_WATER)?;
        socket.set_sndhwm(HIGH_WATER)?;
        socket.set_identity(format!("{name}_{}", std::process::id()).as_bytes())?;
        socket.connect(url)
    };
    set().map_err(failed)?;
    Ok(socket)
}

fn send_request(client: &Socket, number: u64, text: &[u8], class: &str) -> Result<(), BenchError> {
    let tag = number.to_string();
    client.send_multipart([tag.as_bytes(), b"", text, class.as_bytes()], 0).map_err(failed)
}

/// Receives a reply and returns the number of its request.
fn receive_reply(client: &Socket) -> Result<u64, BenchError> {
    let frames = client.recv_multipart(0).map_err(failed)?;
    let invalid = |why: &str| BenchError::new("hearing an answer over the lab's wire", why);
    let [tag, empty, text] = &frames[..] else { return Err(invalid("it has other frames than asked for")) };
    if !empty.is_empty() || text.starts_with(b"ERROR") {
        return Err(invalid(&String::from_utf8_lossy(text)));
    }
    let number = std::str::from_utf8(tag).ok().and_then(|tag| tag.parse().ok());
    number.ok_or_else(|| invalid("its tag is none of ours"))
}

/// Lab workers. Each has a thread and a REQ socket, like the lab's own programs.
struct Workers {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    fn start(context: &Context, url: &str, load: Load) -> Result<Self, BenchError> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut workers = Self { stop, threads: Vec::new() };
        for number in 0..load.workers {
            let socket = socket(context, zmq::REQ, &format!("W_bench{number}"), url)?;
            let stopped = Arc::clone(&workers.stop);
            let work = move || {
                // An error means that the measurement is over.
                let _ = serve(&socket, &stopped);
            };
            let thread = std::thread::Builder::new().name("worker".to_owned()).spawn(work);
            workers.threads.push(thread.map_err(|error| BenchError::new("starting a worker", error))?);
        }
        Ok(workers)
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // If the thread has panicked, the panic is already reported.
            let _ = thread.join();
        }
    }
}

fn serve(worker: &Socket, stop: &AtomicBool) -> zmq::Result<()> {
    worker.send_multipart([b"".as_slice(), CLASS.as_bytes()], 0)?;
    while !stop.load(Ordering::Relaxed) {
        if worker.poll(zmq::POLLIN, POLL_MS)? == 0 {
            continue;
        }
        let frames = worker.recv_multipart(0)?;
        if let [client, _, text] = &frames[..] {
            worker.send_multipart([client.as_slice(), b"", text, CLASS.as_bytes()], 0)?;
        }
    }
    Ok(())
}
