//! `bench lab`: round trips per second over the lab's ZeroMQ protocol, compared with a minimal broker in the same run. `bench
//! recodex`: the same for evaluations over ReCodEx's protocol. `bench http`: operations of three nodes over HTTP.

mod recodex;

use std::path::PathBuf;
use std::time::Duration;

use bench::BaselineBroker;
use bench::lab::{BrokerAddresses, LabResult, Load, measure};
use bench::limits::{HTTP_OUTSTANDING, OUTSTANDING, QUEUED, REQUESTS, WORKERS};
use bench::workloads::{self, ClusterTarget, Http, MeasurementPlan, Workload};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Subcommands of `bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure a cluster over HTTP: one of three new nodes, or a running one
    Http(HttpFlags),
    /// Measure the ZeroMQ ports, compared with a broker that stores nothing
    Lab(LabFlags),
    /// Measure the ReCodEx ports, compared with a broker that stores nothing
    Recodex(recodex::RecodexFlags),
}

/// The measurements over HTTP.
#[derive(Debug, Args)]
pub(crate) struct HttpFlags {
    /// Nodes of a running cluster, for submit, submit-brief, batch and round-trip [default: start three nodes]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    at: Vec<String>,
    /// Measurements: idle, submit, submit-brief, batch, round-trip, drain, programs, failover, comeback, memory [default: all]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = workload)]
    works: Vec<Workload>,
    /// Length of one run
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    run: Duration,
    /// Runs of each measurement, of which the median is printed
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded(100))]
    runs: usize,
    /// Requests at the same time, with a measurement for each number
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [1, 16, 256, 1_024], value_parser = bounded(HTTP_OUTSTANDING))]
    outstanding: Vec<usize>,
    /// Versions of HTTP, with a measurement for each
    #[arg(long, value_name = "VERSION,…", value_delimiter = ',', default_values = Http::ALL.map(Http::name), value_parser = version)]
    http: Vec<Http>,
    /// Bytes of a payload, with a measurement for each number
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [100, 10_240], value_parser = bounded(protocol::limits::PAYLOAD_BYTES))]
    bytes: Vec<usize>,
    /// Queued jobs for the measurement `drain`
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = bounded(QUEUED))]
    drained: usize,
    /// Jobs that a follower misses in the measurement `comeback`
    #[arg(long, value_name = "N", default_value_t = 500_000, value_parser = bounded(QUEUED))]
    missed: usize,
    /// Queued jobs for the measurement `memory`, in rising order
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [100_000, 1_000_000], value_parser = bounded(QUEUED))]
    queued: Vec<usize>,
    /// Folder for the data of the nodes, on the disk to measure [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

fn workload(text: &str) -> Result<Workload, String> {
    let names: Vec<&str> = Workload::ALL.iter().map(|work| work.name()).collect();
    let found = Workload::ALL.into_iter().find(|work| work.name() == text);
    found.ok_or_else(|| format!("must be of {}", names.join(", ")))
}

fn version(text: &str) -> Result<Http, String> {
    let found = Http::ALL.into_iter().find(|http| http.name() == text);
    found.ok_or_else(|| format!("must be of {}", Http::ALL.map(Http::name).join(", ")))
}

fn duration(text: &str) -> Result<Duration, String> {
    protocol::parse_ms(text).map(Duration::from_millis).map_err(|error| error.to_string())
}

/// The measurements over ZeroMQ.
#[derive(Debug, Args)]
pub(crate) struct LabFlags {
    /// Port for clients of a node
    #[arg(long, value_name = "URL", default_value = "tcp://127.0.0.1:9998")]
    clients: String,
    /// Port for workers of a node
    #[arg(long, value_name = "URL", default_value = "tcp://127.0.0.1:9999")]
    workers_at: String,
    /// Requests at the same time
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = bounded(OUTSTANDING))]
    outstanding: usize,
    /// Requests in a round
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = bounded(REQUESTS))]
    requests: usize,
    /// Workers, which all answer at once
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = bounded(WORKERS))]
    workers: usize,
    /// Let the nodes run the requests as jobs of the class echo, as `bench http` does; only the bare broker gets workers
    #[arg(long)]
    echo: bool,
    /// Bytes of a request and of a reply
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = bounded(protocol::limits::PAYLOAD_BYTES))]
    bytes: usize,
    /// Rounds, of which the medians are compared
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded(100))]
    rounds: usize,
}

fn bounded(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| (1..=max).contains(number));
        number.ok_or_else(|| format!("must be a whole number from 1 to {max}"))
    }
}

/// Runs the measurements. Prints a JSON line for each one, then a table.
pub(crate) fn run(command: &BenchCommand) -> Outcome {
    match command {
        BenchCommand::Lab(flags) => lab(flags),
        BenchCommand::Recodex(flags) => recodex::run(flags),
        BenchCommand::Http(flags) => http(flags),
    }
}

fn http(flags: &HttpFlags) -> Outcome {
    let failed = |error: &dyn std::fmt::Display| Failure::error(format!("bench http: {error}"));
    let target = if flags.at.is_empty() {
        let program = std::env::current_exe().map_err(|error| failed(&error))?;
        let default = || std::env::temp_dir().join(format!("understudy-bench-{}", std::process::id()));
        ClusterTarget::Temporary { program, scratch: flags.scratch.clone().unwrap_or_else(default) }
    } else {
        ClusterTarget::Running(flags.at.clone())
    };
    let possible = |work: &Workload| flags.at.is_empty() || !work.needs_own_cluster();
    let works = if flags.works.is_empty() {
        Workload::ALL.into_iter().filter(possible).collect()
    } else {
        flags.works.clone()
    };
    let plan = MeasurementPlan {
        workloads: works,
        run: flags.run,
        runs: flags.runs,
        outstanding: flags.outstanding.clone(),
        http: flags.http.clone(),
        bytes: flags.bytes.clone(),
        drained: flags.drained as u64,
        missed: flags.missed as u64,
        queued: flags.queued.iter().map(|queued| *queued as u64).collect(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let report = runtime.map_err(|error| failed(&error))?.block_on(workloads::all(&plan, &target));
    output::table(&report.map_err(|error| failed(&error))?.table())?;
    Ok(Exit::Ok)
}

/// Measures both brokers in each round, so that changes of the machine's load affect both.
fn lab(flags: &LabFlags) -> Outcome {
    let load = Load {
        requests: flags.requests,
        outstanding: flags.outstanding,
        workers: flags.workers,
        bytes: flags.bytes,
    };
    let cluster = BrokerAddresses { clients: flags.clients.clone(), workers: flags.workers_at.clone() };
    let (mut cluster_results, mut baseline_results) = (Vec::new(), Vec::new());
    for round in 1..=flags.rounds {
        // Each round needs a new one, because the minimal broker does not notice when workers disconnect.
        let baseline = BaselineBroker::start().map_err(|error| Failure::error(error.to_string()))?;
        baseline_results.push(run_round("bare", round, baseline.addresses(), load)?);
        let workers = if flags.echo { 0 } else { load.workers };
        cluster_results.push(run_round("understudy", round, &cluster, Load { workers, ..load })?);
    }
    let per_second =
        |results: &[LabResult]| median(results.iter().map(|measured| measured.per_second).collect());
    let (cluster_rate, baseline_rate) = (per_second(&cluster_results), per_second(&baseline_results));
    let cells = |name: &str, results: &[LabResult], per_second: u64| {
        let p50 = results.iter().map(|measured| measured.p50_us).min().unwrap_or(0);
        vec![name.to_string(), per_second.to_string(), p50.to_string()]
    };
    output::table(&[
        ["broker", "round trips/s (median)", "p50 us (best)"].map(String::from).to_vec(),
        cells("bare libzmq, keeps nothing", &baseline_results, baseline_rate),
        cells("understudy, fdatasync on a majority", &cluster_results, cluster_rate),
    ])?;
    ratio(cluster_rate, baseline_rate)?;
    Ok(Exit::Ok)
}

fn ratio(cluster_rate: u64, baseline_rate: u64) -> Result<(), Failure> {
    let percent = cluster_rate.saturating_mul(100).checked_div(baseline_rate).unwrap_or(0);
    output::line(&format!("ratio: {}.{:02} of the bare broker", percent / 100, percent % 100))
}

fn run_round(
    broker: &str,
    round: usize,
    addresses: &BrokerAddresses,
    load: Load,
) -> Result<LabResult, Failure> {
    let measured = measure(addresses, load).map_err(|error| Failure::error(format!("{broker}: {error}")))?;
    let Load { requests, outstanding, workers, bytes } = load;
    let line = json!({
        "bench": "lab", "broker": broker, "round": round, "requests": requests, "outstanding": outstanding,
        "workers": workers, "bytes": bytes, "per_second": measured.per_second, "elapsed_ms": measured.elapsed_ms,
        "p50_us": measured.p50_us, "p99_us": measured.p99_us,
    });
    output::line(&line.to_string())?;
    Ok(measured)
}

fn median(mut figures: Vec<u64>) -> u64 {
    figures.sort_unstable();
    figures.get(figures.len() / 2).copied().unwrap_or(0)
}
