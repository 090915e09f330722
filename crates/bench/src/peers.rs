//! Clients for other systems, with the same load generator: a replicated key-value store (`etcd`) and a queue (`rabbitmq`). Both
//! confirm a request after a majority of three nodes has synced it, like Understudy.

mod etcd;
mod rabbitmq;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use crate::failover::longest_gap_ms;
use crate::load::{LoadSlot, StopRule, run};
use crate::machine::{self, Processors};
use crate::report::{Report, Row};
use crate::steal_time::QuietRuns;
use crate::workloads::measure;
use crate::{Result, StepError};
use etcd::PutSlot;
use rabbitmq::RabbitMq;

/// The amounts are those of `understudy bench http`.
const OUTSTANDING: [usize; 4] = [1, 16, 256, 1_024];
const BYTES: [usize; 2] = [100, 10_240];
const WORKERS: usize = 4;

/// A running system, and how long it is measured. `scripts/measure/compare` starts and stops it.
#[derive(Debug, clap::Args)]
pub struct Peer {
    #[arg(value_parser = ["etcd", "rabbitmq"])]
    system: String,
    /// Address of each node
    #[arg(long = "at", value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    addresses: Vec<String>,
    /// Process id of each node, in the same order; that of the leader is killed
    #[arg(long, value_delimiter = ',', required = true)]
    processes: Vec<u32>,
    /// Folder on the disk of the nodes
    #[arg(long)]
    scratch: PathBuf,
    /// Length of one run
    #[arg(long, env = "BENCH_RUN_MS", default_value_t = 1_000)]
    run_ms: u64,
    /// Runs of each measurement
    #[arg(long, env = "BENCH_RUNS", default_value_t = 3)]
    runs: usize,
    /// Jobs in the queue that is drained
    #[arg(long, env = "BENCH_DRAINED", default_value_t = 100_000)]
    drained: u64,
}

impl Peer {
    /// Runs all measurements of the system, and prints the figures.
    ///
    /// # Errors
    /// The step that failed, and why.
    pub fn measure(&self) -> Result<()> {
        crate::block_on(run_all(self))
    }

    fn run(&self) -> Duration {
        Duration::from_millis(self.run_ms)
    }
}

async fn run_all(peer: &Peer) -> Result<()> {
    let report = &mut Report::new(&peer.system, "fsync on a majority", peer.addresses.len(), &peer.scratch)?;
    report.add(Row::of("idle", "MiB, three nodes", vec![machine::memory_kib(&peer.processes) / 1_024]));
    let gap_ms = if peer.system == "etcd" {
        measure_etcd(peer, report).await?;
        let connect = async |address: &[String]| PutSlot::connect(address, 1, 100).await;
        failover(peer, etcd::leader(peer).await?, connect).await?
    } else {
        measure_rabbitmq(peer, report).await?;
        let connect = async |address: &[String]| RabbitMq::connect(address).await?.publishers(1, 100).await;
        // The leader of a queue is the node on which it was declared.
        failover(peer, 0, connect).await?
    };
    report.add(Row::of("failover", "ms, longest gap", vec![gap_ms]));
    Ok(())
}

async fn failover<S: LoadSlot>(
    peer: &Peer,
    leader: usize,
    connect: impl AsyncFn(&[String]) -> Result<Vec<S>>,
) -> Result<u64> {
    let process = peer.processes.get(leader);
    let process = process.ok_or_else(|| StepError::new("killing a leader", "its process is not known"))?;
    let mut addresses = peer.addresses.clone();
    addresses.rotate_left(leader);
    let kill = async {
        let killed = tokio::process::Command::new("kill").args(["-9", &process.to_string()]).status().await;
        killed.map(drop).map_err(|error| StepError::new("killing a leader", error))
    };
    longest_gap_ms(&addresses, peer.run() * 9, connect, kill).await
}

async fn measure_etcd(peer: &Peer, report: &mut Report) -> Result<()> {
    for bytes in BYTES {
        for outstanding in OUTSTANDING {
            etcd::clear(peer).await?;
            let slots = PutSlot::connect(&peer.addresses, outstanding, bytes).await?;
            report.add(measure(peer.run(), peer.runs, slots, "submit", bytes).await?);
        }
    }
    Ok(())
}

async fn measure_rabbitmq(peer: &Peer, report: &mut Report) -> Result<()> {
    let rabbit = RabbitMq::connect(&peer.addresses).await?;
    for bytes in BYTES {
        for outstanding in OUTSTANDING {
            rabbit.clear().await?;
            let slots = rabbit.publishers(outstanding, bytes).await?;
            report.add(measure(peer.run(), peer.runs, slots, "submit", bytes).await?);
        }
    }
    rabbit.clear().await?;
    let workers = rabbit.workers(WORKERS, &Arc::new(AtomicU64::new(0))).await?;
    for outstanding in OUTSTANDING {
        let slots = rabbit.requesters(outstanding).await?;
        report.add(measure(peer.run(), peer.runs, slots, "round-trip", 100).await?);
    }
    workers.iter().for_each(tokio::task::JoinHandle::abort);
    let mut quiet_runs = QuietRuns::new(peer.runs);
    while quiet_runs.needs_more() {
        // A new connection, because the earlier run's workers end only with their connection.
        let rabbit = RabbitMq::connect_empty(&peer.addresses).await?;
        let slots = rabbit.publishers(256, 100).await?;
        let filled = StopRule { time: Duration::MAX, jobs: peer.drained };
        run(slots, filled).await?;
        let processors = Processors::now();
        quiet_runs.add(processors, rabbit.drain_rate(peer.drained, WORKERS).await?);
    }
    let (runs, lost_permille) = quiet_runs.selected();
    let note = format!("{} queued, {WORKERS} workers", peer.drained);
    report.add(Row { note, bytes: 100, lost_permille, ..Row::of("drain", "jobs/s", runs) });
    RabbitMq::connect_empty(&peer.addresses).await.map(drop)
}
