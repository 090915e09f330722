//! Measures round trips over the lab's ZeroMQ protocol: one client with many open requests, and workers that reply at once.

pub(crate) mod broker;

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::json;
use zmq::{Context, Socket};

use crate::flags::LabFlags;
use crate::limits::{POLL_MS, TIMEOUT};
use crate::load::RunResult;
use crate::zeromq::{self, Addresses, Round, Threads};
use crate::{Result, StepError, report};

/// The load to generate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// Total number of requests.
    pub(crate) requests: usize,
    /// Maximum number of open requests.
    pub(crate) outstanding: usize,
    /// Number of workers. With none, the nodes run the requests as jobs of the class `echo`.
    pub(crate) workers: usize,
    /// Size of each request and reply in bytes.
    pub(crate) bytes: usize,
}

/// The workers' class, which no other worker has.
const CLASS: &str = "bench";
/// The class that the nodes run themselves.
const BUILT_IN_CLASS: &str = "echo";

/// Runs `bench lab`.
pub(crate) fn run(flags: &LabFlags) -> Result<()> {
    let LabFlags { requests, outstanding, bytes, .. } = *flags;
    let cluster = Addresses { clients: vec![flags.clients.clone()], workers: vec![flags.workers_at.clone()] };
    let one_round = |Round { number, broker, addresses, .. }: Round<'_>| {
        let workers = if flags.echo && broker != "bare" { 0 } else { flags.workers };
        let run = measure(addresses, Load { requests, outstanding, workers, bytes })?;
        let line = json!({
            "bench": "lab", "broker": broker, "round": number, "requests": requests, "outstanding": outstanding,
            "workers": workers, "bytes": bytes, "per_second": run.per_second(), "elapsed_ms": run.elapsed.as_millis(),
            "p50_us": run.p50_us, "p99_us": run.p99_us,
        });
        Ok((line, run.per_second(), run.p50_us))
    };
    let columns = ["round trips/s (median)", "p50 us (best)"];
    report::print(&zeromq::compare::<broker::Broker>(flags.rounds, &cluster, columns, u64::min, one_round)?)
}

/// Starts workers, sends the requests and measures the replies. Fails when a reply matches no open request, or none arrives for
/// [`TIMEOUT`].
pub(crate) fn measure(addresses: &Addresses, load: Load) -> Result<RunResult> {
    let context = Context::new();
    let _workers = start_workers(&context, &addresses.workers[0], load.workers)?;
    let client = socket(&context, zmq::DEALER, "C_bench", &addresses.clients[0]).map_err(failed)?;
    let timeout_ms = i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX);
    client.set_rcvtimeo(timeout_ms).map_err(failed)?;
    let text = vec![b'x'; load.bytes];
    let class = if load.workers == 0 { BUILT_IN_CLASS } else { CLASS };
    // A first reply shows that a worker is connected.
    send_request(&client, u64::MAX, &text, class)?;
    receive_reply(&client)?;
    let (mut open, mut latencies_us) = (BTreeMap::new(), Vec::with_capacity(load.requests));
    let (began, mut numbers) = (Instant::now(), 0..load.requests as u64);
    while latencies_us.len() < load.requests {
        for number in numbers.by_ref().take(load.outstanding - open.len()) {
            open.insert(number, Instant::now());
            send_request(&client, number, &text, class)?;
        }
        let number = receive_reply(&client)?;
        let twice =
            || StepError::new("asking over the lab's wire", format!("two answers to request {number}"));
        latencies_us.push(open.remove(&number).ok_or_else(twice)?.elapsed().as_micros() as u64);
    }
    Ok(RunResult::new(began.elapsed(), latencies_us, 1))
}

fn failed(error: zmq::Error) -> StepError {
    StepError::new("speaking the lab's wire", error)
}

fn socket(context: &Context, kind: zmq::SocketType, name: &str, url: &str) -> zmq::Result<Socket> {
    let socket = zeromq::socket(context, kind)?;
    socket.set_identity(format!("{name}_{}", std::process::id()).as_bytes())?;
    socket.connect(url)?;
    Ok(socket)
}

fn send_request(client: &Socket, number: u64, text: &[u8], class: &str) -> Result<()> {
    let tag = number.to_string();
    client.send_multipart([tag.as_bytes(), b"", text, class.as_bytes()], 0).map_err(failed)
}

/// Receives a reply and returns the number of its request.
fn receive_reply(client: &Socket) -> Result<u64> {
    let frames = client.recv_multipart(0).map_err(failed)?;
    let invalid = |why: &str| StepError::new("hearing an answer over the lab's wire", why);
    let [tag, empty, text] = &frames[..] else { return Err(invalid("it has other frames than asked for")) };
    if !empty.is_empty() || text.starts_with(b"ERROR") {
        return Err(invalid(&String::from_utf8_lossy(text)));
    }
    let number = std::str::from_utf8(tag).ok().and_then(|tag| tag.parse().ok());
    number.ok_or_else(|| invalid("its tag is none of ours"))
}

/// Starts lab workers. Each has a thread and a REQ socket, like the lab's own programs.
fn start_workers(context: &Context, url: &str, count: usize) -> Result<Threads> {
    let mut threads = Threads::default();
    for number in 0..count {
        let worker = socket(context, zmq::REQ, &format!("W_bench{number}"), url).map_err(failed)?;
        worker.send_multipart(["", CLASS], 0).map_err(failed)?;
        let answer = move || {
            if worker.poll(zmq::POLLIN, POLL_MS)? > 0
                && let [client, _, text] = &worker.recv_multipart(0)?[..]
            {
                worker.send_multipart([client.as_slice(), b"", text, CLASS.as_bytes()], 0)?;
            }
            Ok(())
        };
        threads.repeat("worker", answer).map_err(|error| StepError::new("starting a worker", error))?;
    }
    Ok(threads)
}
