//! `drain`: a node gets no new jobs. With `--wait`, the command ends when it has none left.

use std::time::Duration;

use api_types::{Node, NodeChange};
use clap::Args;
use http_service::ApiRequest;
use text::counted;
use tokio::time::{sleep, timeout};

use super::nodes::{self, node_path};
use crate::requests::client::{Client, PATIENCE};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::notes;
use crate::terminal::output::{self, safe};

/// Pause between two looks at the node.
const POLL_PAUSE: Duration = Duration::from_millis(250);

/// The node to drain.
#[derive(Debug, Args)]
pub struct DrainFlags {
    /// Name of the node, or `self` for the node that is asked
    node: String,
    /// Wait until the node has no jobs left
    #[arg(long)]
    wait: bool,
    /// Give up waiting after this time, with exit code 4; the node stays drained [default: no limit]
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = crate::terminal::parse_duration)]
    timeout: Option<Duration>,
}

/// Runs `drain`.
pub(crate) async fn run(client: &Client, flags: &DrainFlags) -> Outcome {
    // `self` would be another node after a failover, so the name in the answer counts.
    let NodeChange { node, .. } =
        nodes::change(client, &flags.node, "drain", "is drained: it gets no new jobs").await?;
    if !flags.wait {
        return Ok(Exit::Ok);
    }
    let limit = flags.timeout.unwrap_or(Duration::MAX);
    let Ok(waited) = timeout(limit, wait_for_jobs(client, &node)).await else {
        let node = safe(&node);
        let message = format!(
            "{node} still has jobs, and stays drained; to run them elsewhere: understudy requeue --node {node}"
        );
        return Err(Failure { exit: Exit::TimeOver, message });
    };
    waited?;
    if !client.json {
        output::line(&format!("{} has no jobs left", safe(&node)))?;
    }
    Ok(Exit::Ok)
}

async fn wait_for_jobs(client: &Client, name: &str) -> Result<(), Failure> {
    let path = node_path(name);
    let (mut was_draining, mut has_told) = (false, false);
    loop {
        let node: Node = client.api.json(ApiRequest::get(&path).with_patience(PATIENCE)).await?;
        let Some(is_drained) = node.drained else {
            return Err(Failure::error(
                "--wait needs version 0.5.0 on the node that is asked; the drain itself holds",
            ));
        };
        if is_drained {
            return Ok(());
        }
        // The first answers may be older than the drain.
        if was_draining && !node.draining {
            return Err(Failure::error(format!(
                "{} gets jobs again: somebody has ended the drain",
                safe(name)
            )));
        }
        was_draining = node.draining;
        if node.running > 0 && !has_told {
            has_told = true;
            notes::print(&format!("waiting for {}", counted(u64::from(node.running), "job")));
        }
        sleep(POLL_PAUSE).await;
    }
}
