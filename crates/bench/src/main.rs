//! `understudy-bench`: the load generator alone. It can measure another build of Understudy and, with the feature `peers`, other systems.

use std::path::PathBuf;
use std::process::ExitCode;

use bench::flags::BenchCommand;
use clap::{Parser, Subcommand};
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
    Peer(bench::peers::Peer),
}

fn main() -> ExitCode {
    system::name_lookup::use_built_in_sources();
    let Cli { program, command } = Cli::parse();
    let measured = match command {
        Command::Understudy(command) => bench::run(&command, &program.unwrap_or_else(default_program)),
        #[cfg(feature = "peers")]
        Command::Peer(peer) => peer.measure(),
    };
    let Err(error) = measured else { return ExitCode::SUCCESS };
    eprintln!("understudy: {error}");
    ExitCode::FAILURE
}

fn default_program() -> PathBuf {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name("understudy"));
    beside.filter(|file| file.is_file()).unwrap_or_else(|| "understudy".into())
}
