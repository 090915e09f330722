//! `restart`: nodes start the installed program with their current settings, one at a time, and running programs go on.

use std::time::Duration;

use api_types::{Node, NodeChange, Nodes, Status};
use clap::Args;
use http_service::ApiRequest;
use protocol::{WarningCode, shared_settings};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::nodes::{node_path, state};
use crate::requests::client::{self, Client};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, safe};
use crate::terminal::warnings;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Pause between two looks at a node that restarts.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long nodes get to report their level and settings after the last restart.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes to restart.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("nodes").required(true).args(["node", "all", "pid"]))]
pub struct RestartFlags {
    /// Name of the node, or `self` for the node that is asked
    node: Option<String>,
    /// Restart all nodes, one at a time and the leader last
    #[arg(long)]
    all: bool,
    /// Restart the node with this process id on this machine; needs no token
    #[arg(long, value_name = "PID")]
    pub pid: Option<u32>,
    /// How long to wait for each node
    #[arg(long, value_name = "DURATION", default_value = "80s", value_parser = crate::terminal::parse_duration)]
    pub timeout: Duration,
}

/// Runs `restart` without `--pid`.
pub(crate) async fn run(client: &Client, flags: &RestartFlags) -> Outcome {
    let limit = flags.timeout;
    let mut nodes = match &flags.node {
        Some(name) => vec![get_node(client, name).await?],
        None => client.get::<Nodes>("/api/v1/nodes").await?.items,
    };
    // So the leader changes once.
    nodes.sort_by_key(|node| node.role == "leader");
    let mut exit = Exit::Ok;
    let mut has_other_version = false;
    let mut without_version = Vec::new();
    for Node { name, .. } in nodes {
        let before = get_node(client, &name).await?;
        if !before.alive || before.stopped {
            let text =
                format!("understudy: {} is not restarted: it is {}", safe(&name), safe(&state(&before)));
            output::print_notice(&text);
            exit = Exit::Error;
            continue;
        }
        let mut change = begin(client, &before).await.map_err(|failure| Failure {
            message: format!("{} is not restarted: {}", safe(&name), failure.message),
            ..failure
        })?;
        let after = timeout(limit, wait_until_back(client, &before)).await.map_err(|_| not_back(&name))?;
        // Releases before 0.7.0 say their version only if they are the node that is asked.
        change.version = change.version.or(after.version);
        print_restarted(client, &change)?;
        match change.version {
            Some(version) => has_other_version |= version != VERSION,
            None => without_version.push(name),
        }
    }
    if !client.json && (has_other_version || !are_updated(client, &without_version).await) {
        output::print_notice(&format!(
            "note: this command has version {VERSION}, but a restarted node runs another. Each node starts the program at its own \
             path. With --service that is a copy, /usr/local/bin/understudy; to update it, run \
             `sudo /path/to/new/understudy join --service` on its machine"
        ));
    }
    warn_of_differences(client).await;
    Ok(exit)
}

/// Whether these nodes know the level of this program.
async fn are_updated(client: &Client, names: &[String]) -> bool {
    if names.is_empty() {
        return true;
    }
    let deadline = Instant::now() + REPORT_TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(Status { level, outdated, .. }) = client.status().await {
            // No node counts as outdated while all are old.
            let waits_for_others = !outdated.is_empty() && !names.iter().any(|name| outdated.contains(name));
            if level >= protocol::LEVEL || waits_for_others {
                return true;
            }
        }
        sleep(POLL_PAUSE).await;
    }
    false
}

/// Names the settings that now differ between nodes. The restart has succeeded whether or not they can be compared.
async fn warn_of_differences(client: &Client) {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let is_awaited = |node: &Node| node.alive && !node.ephemeral && node.other_settings.is_none();
    while let Ok(status) = client.status().await {
        let is_complete = status.level < shared_settings::LEVEL || !status.nodes.iter().any(is_awaited);
        if is_complete || Instant::now() >= deadline {
            for problem in status.differing_settings() {
                warnings::warn(WarningCode::SettingsDiffer, problem.text);
            }
            return;
        }
        sleep(POLL_PAUSE).await;
    }
}

async fn get_node(client: &Client, name: &str) -> Result<Node, Failure> {
    Ok(client.api.json(ApiRequest::get(&node_path(name)).with_patience(client::PATIENCE)).await?)
}

async fn begin(client: &Client, node: &Node) -> Result<NodeChange, Failure> {
    if node.starts.is_none() {
        return Err(Failure::usage(protocol::level::RESTART_TOO_EARLY));
    }
    client.post::<NodeChange>(&format!("{}/restart", node_path(&node.name))).await
}

/// Waits until the node has started again, and takes jobs if it did so before.
async fn wait_until_back(client: &Client, before: &Node) -> Node {
    let is_back = |node: &Node| {
        let takes_jobs = !node.draining || before.draining || node.lacks.is_some();
        node.starts > before.starts && node.answers() && takes_jobs
    };
    // The node that is asked may be the one that restarts, so errors are expected.
    loop {
        match client.get(&node_path(&before.name)).await {
            Ok(node) if is_back(&node) => return node,
            _ => sleep(POLL_PAUSE).await,
        }
    }
}

/// The error for a node whose time is over.
pub fn not_back(name: &str) -> Failure {
    let message = format!(
        "{} has not finished its restart in time. It waits for jobs that are storing their results, and for a majority of the \
         voters; its log says whether it has started",
        safe(name)
    );
    Failure { exit: Exit::TimeOver, message }
}

/// Says that a node is back, and what it runs. That goes to standard error, because scripts read the first line as it is.
pub fn print_restarted(client: &Client, change: &NodeChange) -> Result<(), Failure> {
    let NodeChange { node, program, version, .. } = change;
    if client.json {
        return output::json(
            &json!({"node": node, "restarted": true, "program": program, "version": version}),
        );
    }
    output::line(&format!("{} restarted", safe(node)))?;
    let running = match (program, version) {
        (Some(program), Some(version)) => format!("{program}, version {version}"),
        (Some(program), None) => program.clone(),
        (None, Some(version)) => format!("version {version}"),
        (None, None) => return Ok(()),
    };
    output::print_notice(&format!("{} runs {}", safe(node), safe(&running)));
    Ok(())
}
