//! Measures evaluations over ReCodEx's ZeroMQ protocol: many workers that ping every second and finish at once, and front ends
//! with many open evaluations. Also measures the longest answer to a ping.

pub(crate) mod broker;
mod front_ends;
mod workers;

use std::time::{Duration, Instant};

use serde_json::json;
use zmq::{Context, Socket};

use crate::flags::RecodexFlags;
use crate::limits::{SETTLE_INTERVAL, TIMEOUT, UNDECIDED};
use crate::load::per_second;
use crate::zeromq::{self, Addresses, Round};
use crate::{Result, StepError, machine, report};
use front_ends::{EvaluationReply, FrontEnds};
use workers::Workers;

/// Result of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecodexResult {
    /// Number of completed evaluations, as counted by the broker.
    pub(crate) evaluations: usize,
    /// Number of evaluations that workers received more than once.
    pub(crate) repeated: usize,
    /// Milliseconds from the first request until the broker has counted all evaluations.
    pub(crate) elapsed_ms: u64,
    /// Evaluations per second.
    pub(crate) per_second: u64,
    /// Number of answered pings.
    pub(crate) pongs: u64,
    /// Longest time until a worker's thread read the answer to a ping, in microseconds.
    pub(crate) longest_pong_us: u64,
}

/// The workers' hardware group, which no other worker has.
const GROUP: &str = "bench";

/// Runs `bench recodex`.
pub(crate) fn run(flags: &RecodexFlags) -> Result<()> {
    let cluster = Addresses { clients: flags.clients.clone(), workers: flags.workers_at.clone() };
    let machine = machine::describe();
    let one_round = |Round { number, broker, durability, addresses }: Round<'_>| {
        let measured = measure(addresses, flags)?;
        let line = json!({
            "bench": "recodex", "broker": broker, "durability": durability, "machine": machine, "round": number,
            "nodes": addresses.workers.len(), "outstanding": flags.outstanding, "workers": flags.workers,
            "evaluations": measured.evaluations, "repeated": measured.repeated, "elapsed_ms": measured.elapsed_ms,
            "per_second": measured.per_second, "pongs": measured.pongs, "longest_pong_us": measured.longest_pong_us,
        });
        Ok((line, measured.per_second, measured.longest_pong_us / 1_000))
    };
    let columns = ["evaluations/s (median)", "longest answer to a ping, ms"];
    let ratio = zeromq::compare::<broker::Broker>(flags.rounds, &cluster, columns, u64::max, one_round)?;
    report::print(&format!("machine: {machine}; all of it, the peers too, on this one\n{ratio}"))
}

/// Starts workers, distributed evenly to the nodes, requests evaluations and measures them. Fails when one is rejected, or no
/// message arrives for [`TIMEOUT`].
pub(crate) fn measure(targets: &Addresses, load: &RecodexFlags) -> Result<RecodexResult> {
    let workers = Workers::start(&targets.workers, load.workers)?;
    let front_ends = FrontEnds::new(&targets.clients)?;
    wait(|| Ok(workers.known() >= load.workers), "waiting for the broker to know all workers")?;
    wait(
        || Ok(front_ends.counts("worker-count")? >= load.workers as u64),
        "waiting for all workers to be counted",
    )?;
    let before = front_ends.counts("evaluated-jobs")?;
    workers.take_pongs();
    let began = Instant::now();
    let repeated = run_all(&front_ends, &workers, load)?;
    let goal = before + load.evaluations as u64;
    wait(
        || Ok(front_ends.counts("evaluated-jobs")? >= goal),
        "waiting for the broker to count the last evaluation",
    )?;
    let elapsed = began.elapsed();
    let (pongs, longest_pong_us) = workers.take_pongs();
    Ok(RecodexResult {
        evaluations: load.evaluations,
        repeated,
        elapsed_ms: elapsed.as_millis() as u64,
        per_second: per_second(load.evaluations as u64, elapsed),
        pongs,
        longest_pong_us,
    })
}

/// Requests all evaluations, with a limited number open at once. Returns how many of them workers received again.
fn run_all(front_ends: &FrontEnds, workers: &Workers, load: &RecodexFlags) -> Result<usize> {
    let mut is_done = vec![false; load.evaluations];
    let (mut requested, mut accepted, mut done, mut repeated) = (0, 0, 0, 0);
    let mut last = Instant::now();
    // A unique prefix, because other measurements use the same numbers.
    let prefix = format!("bench-{}-{}-", std::process::id(), unique());
    while done < load.evaluations || accepted < load.evaluations {
        let has_room = |requested| requested - done < load.outstanding && requested - accepted < UNDECIDED;
        while requested < load.evaluations && has_room(requested) {
            front_ends.request(requested, &format!("{prefix}{requested}"))?;
            requested += 1;
        }
        for reply in front_ends.receive()? {
            match reply {
                EvaluationReply::Accepted => accepted += 1,
                EvaluationReply::Rejected(why) => {
                    return Err(StepError::new("asking for an evaluation", why));
                }
                EvaluationReply::Nothing | EvaluationReply::Counts(_) => {}
            }
            last = Instant::now();
        }
        for id in workers.done() {
            let number = id.strip_prefix(&prefix).and_then(|number| number.parse::<usize>().ok());
            let Some(entry) = number.and_then(|number| is_done.get_mut(number)) else {
                continue;
            };
            if std::mem::replace(entry, true) {
                repeated += 1
            } else {
                done += 1
            }
            last = Instant::now();
        }
        if last.elapsed() > TIMEOUT {
            let open = format!("nothing for {TIMEOUT:?}; {accepted} accepted and {done} done of {requested}");
            return Err(StepError::new("waiting for evaluations", open));
        }
    }
    Ok(repeated)
}

/// Returns a number that is unique in this process.
fn unique() -> usize {
    static NEXT: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
    NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
}

fn wait(mut condition: impl FnMut() -> Result<bool>, action: &'static str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let mut pause = Duration::from_millis(5);
    while !condition()? {
        if Instant::now() > deadline {
            return Err(StepError::new(action, format!("not so for {TIMEOUT:?}")));
        }
        std::thread::sleep(pause);
        pause = SETTLE_INTERVAL.min(pause * 2);
    }
    Ok(())
}

fn failed(error: zmq::Error) -> StepError {
    StepError::new("speaking ReCodEx's wire", error)
}

/// Creates a socket like those of front ends and workers, which set no identity.
fn dealer(context: &Context, url: &str) -> Result<Socket> {
    let dealer = zeromq::socket(context, zmq::DEALER).map_err(failed)?;
    dealer.connect(url).map_err(failed)?;
    Ok(dealer)
}
