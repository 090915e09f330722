//! `master` and `worker`: run one node until it is told to stop.

use std::io::Read as _;
use std::time::Duration;

use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use nix::sys::signal::{Signal, kill};
use nix::unistd::getpid;
use node::own_address::MissingAddress;
use node::settings::Settings;
use node_services::{NodeClient, resolver};

use crate::commands::setup::{first_start, founding};
use crate::local_disk;
use crate::settings::{self, NodeFlags, Role};

/// Time between the SIGTERM and the SIGKILL after the parent has ended.
const KILL_DELAY: Duration = Duration::from_secs(5);

/// Runs the node.
pub(crate) fn run(flags: &NodeFlags, role: Role) -> Outcome {
    node::lifecycle::restart::memory_keys::adopt();
    if flags.checks_restart() {
        let settings = settings::read(flags, role)?;
        settings::probe_isolation(&settings)?;
        let plan = node::lifecycle::restart::StartPlan::new(&settings);
        return output::json(&plan.map_err(|error| Failure::usage(error.to_string()))?).map(|()| Exit::Ok);
    }
    let mut settings = settings::read_to_start(flags, role)?;
    founding::prevent_second_cluster(flags, &mut settings)?;
    settings::probe_isolation(&settings)?;
    settings::limit_gpus(&mut settings);
    for missing in settings.missing_beyond_loopback() {
        output::print_notice(&format!("understudy: --insecure: {missing}"));
    }
    local_disk::warn_if_remote("the data folder", &settings.data);
    if flags.leash() {
        end_with_parent("the node")?;
    }
    let _folder = first_start::begin(flags, &settings);
    let serve = |context| {
        let client = NodeClient::new(context);
        resolver::start(client.clone());
        api::service(client, client_web::router)
    };
    let advice = listening_advice(&settings);
    node::run(settings, serve).map_err(|error| Failure::error(format!("{error}{advice}")))?;
    Ok(Exit::Ok)
}

/// Explains why the node cannot listen, if the machine has lost the address. Otherwise empty.
fn listening_advice(settings: &Settings) -> String {
    if settings.listen_host != settings.advertise {
        return String::new();
    }
    let missing = MissingAddress::find(&settings.listen_host);
    missing.map(|missing| format!("\n{}", missing.describe(settings))).unwrap_or_default()
}

/// Ends this process when its parent ends. The parent holds the other end of standard input and never writes, so the end of the
/// input means that the parent has ended, for whatever reason. `program` names this one in an error.
pub(crate) fn end_with_parent(program: &str) -> Result<(), Failure> {
    let watch = move || {
        // Input is ignored, and a read error counts as the end.
        let _ = std::io::copy(&mut std::io::stdin().lock().take(u64::MAX), &mut std::io::sink());
        let _ = kill(getpid(), Signal::SIGTERM);
        std::thread::sleep(KILL_DELAY);
        let _ = kill(getpid(), Signal::SIGKILL);
    };
    let thread = std::thread::Builder::new().name("parent-watch".to_string()).spawn(watch);
    thread.map(drop).map_err(|cause| Failure::error(format!("starting {program}: {cause}")))
}
