//! `understudy-bench`, the load generator: measures a cluster, minimal brokers that store nothing, and other systems.
//!
//! ```text
//!   one DEALER, N open requests ══▶ broker ══▶ workers (REQ, reply at once) ══▶ broker ══▶ DEALER
//!                                   Understudy and a minimal libzmq broker in turn
//!
//!   a DEALER per node, N open evaluations ══▶ broker ══▶ 1,000 workers that ping (few threads) ══▶ broker
//!                                             Understudy and a minimal broker in turn
//!
//!   N slots, one request each ──HTTP/1.1 or 2──▶ three nodes, as child processes or already running
//! ```
//! - Entry points: [`lab::run`], [`recodex::run`] and [`workloads::run_all`].
//! - Only public interfaces are used.
//! - Figures depend on the machine. Quote ratios between measurements made together, never a single figure.
//! - Clients for other systems need the feature `peers`, which the released program does not have.

mod cluster;
mod failover;
mod http1;
mod http2;
mod lab;
mod limits;
mod load;
mod machine;
#[cfg(feature = "peers")]
mod peers;
mod recodex;
mod report;
mod steal_time;
mod workloads;
mod zeromq;

use std::path::PathBuf;
use std::process::ExitCode;

use bench_flags::BenchCommand;
use clap::{Parser, Subcommand};
use system::StepError;
// The allocator of the nodes. The load generator shares their processors, so its time counts too.
use mimalloc as _;

/// Measure the speed of an Understudy cluster
#[derive(Parser)]
#[command(name = "understudy-bench", version)]
struct Cli {
    /// Program to start nodes with [default: understudy beside this program, or in PATH]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Understudy(BenchCommand),
    /// Measure another system that is running
    #[cfg(feature = "peers")]
    Peer(peers::Peer),
}

type Result<T, E = StepError> = std::result::Result<T, E>;

fn main() -> ExitCode {
    system::name_lookup::use_built_in_sources();
    let Cli { program, command } = Cli::parse();
    let program = program.unwrap_or_else(|| bench_flags::find_program("understudy"));
    let measured = match command {
        Command::Understudy(BenchCommand::Lab(flags)) => lab::run(&flags),
        Command::Understudy(BenchCommand::Recodex(flags)) => recodex::run(&flags),
        Command::Understudy(BenchCommand::Http(flags)) => block_on(workloads::run_all(&flags, &program))
            .map_err(|error| StepError::new("bench http", error)),
        #[cfg(feature = "peers")]
        Command::Peer(peer) => block_on(peers::run_all(&peer)),
    };
    let Err(error) = measured else { return ExitCode::SUCCESS };
    eprintln!("understudy: {error}");
    ExitCode::FAILURE
}

/// Runs a measurement on this thread alone.
fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| StepError::new("starting", error))?.block_on(work)
}

#[cfg(test)]
mod tests;
