//! `restart --pid`: asks a node on this machine directly, not over HTTP.

use std::io::ErrorKind;
use std::time::Duration;

use api_types::NodeChange;
use client_cli::client::Client;
use client_cli::commands::cluster::restart::{not_back, print_restarted};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output::safe;
use node::lifecycle::restart::local::{self, LocalAnswer};

pub(crate) async fn run(client: &Client, pid: u32, timeout: Duration) -> Outcome {
    restart_within(pid, timeout).await?;
    let mut change = NodeChange { node: format!("process {pid}"), ..NodeChange::default() };
    if let Ok(program) = std::fs::read_link(format!("/proc/{pid}/exe")) {
        // Another file is not asked for its version, because root would then run a program that a user has chosen.
        if std::env::current_exe().is_ok_and(|own| own == program) {
            change.version = Some(env!("CARGO_PKG_VERSION").into());
        }
        change.program = Some(program.display().to_string());
    }
    print_restarted(client, &change).map(|()| Exit::Ok)
}

pub(crate) async fn restart_within(pid: u32, timeout: Duration) -> Outcome {
    tokio::time::timeout(timeout, restart_process(pid))
        .await
        .map_err(|_| not_back(&format!("process {pid}")))??;
    Ok(Exit::Ok)
}

async fn restart_process(pid: u32) -> Result<(), Failure> {
    let not_restarted = |why: &str| format!("process {pid} is not restarted: {}", safe(why));
    match local::request(pid).await {
        Ok(LocalAnswer::Restarted) => Ok(()),
        Ok(LocalAnswer::Invalid(why)) => Err(Failure::usage(not_restarted(&why))),
        Ok(LocalAnswer::Unable(why)) => Err(Failure::error(not_restarted(&why))),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
            Err(Failure::error(not_restarted("it is not a running node of version 0.4.0 or later")))
        }
        Err(error) => {
            Err(Failure::error(format!("process {pid} did not finish the restart: {error}; see its log")))
        }
    }
}
