//! `restart --pid`: asks a node on this machine directly, not over HTTP.

use std::io::ErrorKind;
use std::time::Duration;

use client_cli::client::Client;
use client_cli::cluster::restart::{not_back, print_restarted};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output::safe;
use node::lifecycle::restart::local::{self, LocalAnswer};

pub(crate) async fn run(client: &Client, pid: u32, timeout: Duration) -> Outcome {
    let name = format!("process {pid}");
    tokio::time::timeout(timeout, restart_process(pid)).await.map_err(|_| not_back(&name))??;
    print_restarted(client, &name).map(|()| Exit::Ok)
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
