//! The command line of `understudy bench` and `understudy-bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use protocol::limits::PAYLOAD_BYTES;

/// Maximum number of requests of a measurement.
const REQUESTS: usize = 10_000_000;
/// Maximum number of open requests.
pub const OUTSTANDING: usize = 65_536;
/// Maximum number of lab workers.
const WORKERS: usize = 256;
/// Maximum number of ReCodEx workers.
const RECODEX_WORKERS: usize = 4_000;
/// Maximum number of open HTTP requests. A node accepts 1,024 connections per address, or as many requests on shared connections.
const HTTP_OUTSTANDING: usize = 3_000;
/// Maximum number of queued jobs, which is also the limit of a cluster.
const QUEUED: usize = 2_000_000;

/// Subcommands of `bench`.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure a cluster over HTTP: one of three new nodes, or a running one
    Http(HttpFlags),
    /// Measure the ZeroMQ ports, compared with a broker that stores nothing
    Lab(LabFlags),
    /// Measure the ReCodEx ports, compared with a broker that stores nothing
    Recodex(RecodexFlags),
}

/// The measurements over HTTP.
#[derive(Debug, Args)]
pub struct HttpFlags {
    /// Nodes of a running cluster, for submit, submit-brief, batch and round-trip [default: start three nodes]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub at: Vec<String>,
    /// Measurements: idle, submit, submit-brief, batch, round-trip, drain, programs, failover, comeback, memory [default: all]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = one_of(Workload::ALL, Workload::name))]
    pub works: Vec<Workload>,
    /// Length of one run
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    pub run: Duration,
    /// Runs of each measurement, of which the median is printed
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded(100))]
    pub runs: usize,
    /// Requests at the same time, with a measurement for each number
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [1, 16, 256, 1_024], value_parser = bounded(HTTP_OUTSTANDING))]
    pub outstanding: Vec<usize>,
    /// Versions of HTTP, with a measurement for each
    #[arg(long, value_name = "VERSION,…", value_delimiter = ',', default_values = Http::ALL.map(Http::name), value_parser = one_of(Http::ALL, Http::name))]
    pub http: Vec<Http>,
    /// Bytes of a payload, with a measurement for each number
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [100, 10_240], value_parser = bounded(PAYLOAD_BYTES))]
    pub bytes: Vec<usize>,
    /// Queued jobs for the measurement `drain`
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = bounded(QUEUED))]
    pub drained: usize,
    /// Jobs that a follower misses in the measurement `comeback`
    #[arg(long, value_name = "N", default_value_t = 500_000, value_parser = bounded(QUEUED))]
    pub missed: usize,
    /// Queued jobs for the measurement `memory`, in rising order
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [100_000, 1_000_000], value_parser = bounded(QUEUED))]
    pub queued: Vec<usize>,
    /// Folder for the data of the nodes, on the disk to measure [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    pub scratch: Option<PathBuf>,
}

/// The measurements over ZeroMQ.
#[derive(Debug, Args)]
pub struct LabFlags {
    /// Port for clients of a node
    #[arg(long, value_name = "URL", default_value = "tcp://127.0.0.1:9998")]
    pub clients: String,
    /// Port for workers of a node
    #[arg(long, value_name = "URL", default_value = "tcp://127.0.0.1:9999")]
    pub workers_at: String,
    /// Requests at the same time
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = bounded(OUTSTANDING))]
    pub outstanding: usize,
    /// Requests in a round
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = bounded(REQUESTS))]
    pub requests: usize,
    /// Workers, which all answer at once
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = bounded(WORKERS))]
    pub workers: usize,
    /// Let the nodes run the requests as jobs of the class echo, as `bench http` does; only the bare broker gets workers
    #[arg(long)]
    pub echo: bool,
    /// Bytes of a request and of a reply
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = bounded(PAYLOAD_BYTES))]
    pub bytes: usize,
    /// Rounds, of which the medians are compared
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded(100))]
    pub rounds: usize,
}

/// The measurements over the ReCodEx ports.
#[derive(Debug, Args)]
pub struct RecodexFlags {
    /// Ports for front ends of the nodes to ask
    #[arg(long, value_name = "URL,…", value_delimiter = ',', default_value = "tcp://127.0.0.1:9658")]
    pub clients: Vec<String>,
    /// Ports for workers of the nodes; no other workers may be connected
    #[arg(long, value_name = "URL,…", value_delimiter = ',', default_value = "tcp://127.0.0.1:9657")]
    pub workers_at: Vec<String>,
    /// Evaluations at the same time
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = bounded(OUTSTANDING))]
    pub outstanding: usize,
    /// Evaluations in a round
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = bounded(REQUESTS))]
    pub evaluations: usize,
    /// Workers, which all answer at once and send a ping each second
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = bounded(RECODEX_WORKERS))]
    pub workers: usize,
    /// Rounds, of which the medians are compared
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded(100))]
    pub rounds: usize,
}

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Memory and processor time of three idle nodes.
    Idle,
    /// Submissions with one job per request.
    Submit,
    /// Submissions with one job per request, without the job in the response.
    SubmitBrief,
    /// Submissions with a thousand jobs per request.
    Batch,
    /// One job per request, from submission to the job's end.
    RoundTrip,
    /// One worker empties a full queue.
    Drain,
    /// One worker runs small programs.
    Programs,
    /// Longest gap between two confirmations when the leader is killed.
    Failover,
    /// Submissions while a follower that has missed many jobs catches up.
    Comeback,
    /// Memory usage of queued jobs, and their effect on submissions.
    Memory,
}

impl Workload {
    /// All workloads, in the order of their execution.
    pub const ALL: [Self; 10] = [
        Self::Idle,
        Self::Submit,
        Self::SubmitBrief,
        Self::Batch,
        Self::RoundTrip,
        Self::Drain,
        Self::Programs,
        Self::Failover,
        Self::Comeback,
        Self::Memory,
    ];

    /// Returns the name for command line and results.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Submit => "submit",
            Self::SubmitBrief => "submit-brief",
            Self::Batch => "batch",
            Self::RoundTrip => "round-trip",
            Self::Drain => "drain",
            Self::Programs => "programs",
            Self::Failover => "failover",
            Self::Comeback => "comeback",
            Self::Memory => "memory",
        }
    }

    /// Returns true if the workload kills, inspects or adds nodes, and so needs a temporary cluster.
    #[must_use]
    pub fn needs_own_cluster(self) -> bool {
        matches!(
            self,
            Self::Idle | Self::Drain | Self::Programs | Self::Failover | Self::Comeback | Self::Memory
        )
    }
}

/// Version of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http {
    /// HTTP/1.1, with one connection per open request.
    One,
    /// HTTP/2, with one shared connection per node for every 512 open requests.
    Two,
}

impl Http {
    /// Both versions, in the order in which they are measured.
    pub const ALL: [Self; 2] = [Self::One, Self::Two];

    /// Returns the version number.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "1.1",
            Self::Two => "2",
        }
    }
}

fn one_of<T: Copy, const N: usize>(
    all: [T; N],
    name: fn(T) -> &'static str,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let found = all.into_iter().find(|one| name(*one) == text);
        found.ok_or_else(|| format!("must be of {}", all.map(name).join(", ")))
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    text::parse_ms(text).map(Duration::from_millis).map_err(|error| error.to_string())
}

fn bounded(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| (1..=max).contains(number));
        number.ok_or_else(|| format!("must be a whole number from 1 to {max}"))
    }
}
