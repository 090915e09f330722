//! The load generator: measures a cluster, minimal brokers that store nothing, and other systems.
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
//! - The entry point is [`run`].
//! - Only public interfaces are used.
//! - Figures depend on the machine. Quote ratios between measurements made together, never a single figure.
//! - Clients for other systems need the feature `peers`, which the released program does not have.

mod cluster;
mod failover;
pub mod flags;
mod http1;
mod http2;
mod lab;
mod limits;
mod load;
mod machine;
#[cfg(feature = "peers")]
pub mod peers;
mod recodex;
mod report;
mod steal_time;
mod workloads;
mod zeromq;

use std::path::Path;

use system::StepError;

use crate::flags::BenchCommand;

type Result<T, E = StepError> = std::result::Result<T, E>;

/// Measures, and prints the figures. Temporary nodes are started with `program`.
///
/// # Errors
/// The step that failed, and why.
pub fn run(command: &BenchCommand, program: &Path) -> Result<()> {
    if cfg!(debug_assertions) {
        eprintln!(
            "warning: this is a development build, so its figures are far too low; \
             measure with the program from `cargo build --release`"
        );
    }
    match command {
        BenchCommand::Lab(flags) => lab::run(flags),
        BenchCommand::Recodex(flags) => recodex::run(flags),
        BenchCommand::Http(flags) => {
            block_on(workloads::run_all(flags, program)).map_err(|error| StepError::new("bench http", error))
        }
    }
}

/// Runs a measurement on this thread alone.
fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| StepError::new("starting", error))?.block_on(work)
}

#[cfg(test)]
mod tests;
