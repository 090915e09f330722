//! Subcommands for nodes: `nodes`, `stop`, `resume`, `undrain`, `forget`, `transfer`, `health`.

use api_types::{Answer, NewLeader, Node, NodeChange, Nodes, TransferFields};
use clap::Args;
use http_service::{ApiError, ApiRequest, FAILED_CHECK};

use crate::requests::client::{self, Client, encoded};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, cell, row, safe};

/// The next leader.
#[derive(Debug, Args)]
pub struct TransferFlags {
    /// Node that becomes the leader [default: any suitable one]
    #[arg(value_name = "NODE")]
    to: Option<String>,
}

/// Runs `nodes`.
pub(crate) async fn list(client: &Client) -> Outcome {
    client.print(&client.get("/api/v1/nodes").await?, |nodes: &Nodes| print(&nodes.items))
}

/// Prints a table of nodes.
pub(crate) fn print(nodes: &[Node]) -> Result<(), Failure> {
    let mut rows =
        vec![row!["NODE", "ROLE", "VOTER", "STATE", "CPU %", "MEMORY", "RUNNING", "URL", "CONTAINER"]];
    // Where every node is a replica, the column would say nothing.
    let has_workers = nodes.iter().any(|node| node.replica == Some(false));
    for node in nodes {
        let voter = if node.voter { "yes" } else { "no" };
        let memory = format!("{}/{} MiB", node.memory_used_bytes >> 20, node.memory_total_bytes >> 20);
        let running = format!("{}/{}", node.running, node.slots);
        // The leader has no figures of such a node.
        let known = |text: String| cell((!node.unconfirmed).then_some(text));
        rows.push(row![
            node.name,
            if node.ephemeral { "ephemeral" } else { &node.role },
            voter,
            state(node),
            known(node.cpu_percent.to_string()),
            known(memory),
            known(running),
            node.url,
            cell(node.number)
        ]);
    }
    if has_workers {
        let cells = nodes.iter().map(|node| if node.replica == Some(false) { "no" } else { "yes" });
        rows.iter_mut()
            .zip(["REPLICA"].into_iter().chain(cells))
            .for_each(|(row, cell)| row.push(cell.into()));
    }
    if nodes.iter().any(|node| !node.resources_free.is_empty()) {
        rows[0].push("RESOURCES".into());
        for (row, node) in rows[1..].iter_mut().zip(nodes) {
            let texts = node.resource_texts();
            row.push(cell((!texts.is_empty()).then(|| texts.join("; "))));
        }
    }
    output::table_with_states(&rows, 3)
}

/// The state of a node in words.
pub(crate) fn state(node: &Node) -> String {
    match node {
        Node { stopped: true, .. } => "stopped".into(),
        Node { alive: false, silent_since: Some(since), .. } => format!("silent since {since}"),
        Node { alive: false, .. } => "silent".into(),
        Node { unconfirmed: true, .. } => "unconfirmed".into(),
        Node { drained: Some(true), .. } => "draining (no jobs left)".into(),
        Node { draining: true, lacks: Some(lacks), .. } => format!("lacks {lacks}"),
        Node { draining: true, .. } => "draining".into(),
        _ => "alive".into(),
    }
}

/// Runs `stop`, `resume`, `drain` or `undrain`, and prints `message` after the name.
pub(crate) async fn change(
    client: &Client,
    node: &str,
    verb: &str,
    message: &str,
) -> Result<NodeChange, Failure> {
    let path = format!("{}/{verb}", node_path(node));
    let answer: Answer<NodeChange> = client.api.json(ApiRequest::post(&path, &client::new_key()?)).await?;
    client.print(&answer, |_| output::line(&format!("{} {message}", safe(node))))?;
    Ok(answer.value)
}

/// Runs `forget NODE`.
pub(crate) async fn forget(client: &Client, node: &str) -> Outcome {
    // A node counts as lost some seconds after it was last heard, or after a new leader began.
    let answer: Answer<NodeChange> =
        client.api.json(ApiRequest::delete(&node_path(node)).with_patience(client::PATIENCE)).await?;
    client.print(&answer, |_| output::line(&format!("{} is removed from the cluster", safe(node))))?;
    crate::terminal::warnings::print(&answer.warnings);
    Ok(Exit::Ok)
}

pub fn node_path(node: &str) -> String {
    format!("/api/v1/nodes/{}", encoded(node))
}

/// Runs `transfer [NODE]`.
pub(crate) async fn transfer(client: &Client, flags: &TransferFlags) -> Outcome {
    let (key, body) = (client::new_key()?, api_types::to_json(&TransferFields { to: flags.to.clone() }));
    let answer = client.api.json(ApiRequest::post("/api/v1/leader/transfer", &key).body(&body)).await?;
    client.print(&answer, |NewLeader { leader, term }| {
        output::line(&format!("{} is the leader in term {term}", cell(leader.as_ref())))
    })
}

/// Runs `health`. Asks only the first of the given servers.
pub(crate) async fn health(client: &Client) -> Outcome {
    let server = client.api.server().to_string();
    let first_server = client::without_token(vec![server.clone()])?;
    let why = match first_server.send(ApiRequest::get("/readyz?verbose")).await {
        Ok(_) => return Ok(Exit::Ok),
        Err(ApiError::Refused(problem)) if problem.detail.starts_with(FAILED_CHECK) => {
            let checks = problem.detail.split(FAILED_CHECK).skip(1);
            let mut checks: Vec<&str> = checks.map(str::trim_end).collect();
            // Outside a cluster all later checks fail too, and say nothing.
            if let Some(at) = checks.iter().position(|check| *check == "cluster") {
                checks.truncate(at + 1);
            }
            checks.into_iter().map(explained).collect::<Vec<_>>().join("; ")
        }
        Err(error) => Failure::from(error).message,
    };
    Err(Failure::error(format!("{server} is not ready: {why}")))
}

/// A failed check with its meaning. Some checks come with their reason.
fn explained(check: &str) -> String {
    let meaning = match check {
        "cluster" => "the node does not take part in a cluster",
        "leader" => "no contact with a leader that has a majority",
        "staying" => "the node is shutting down",
        "open" => "no jobs are accepted until enough voters have been in sync",
        _ => return output::safe(check),
    };
    format!("{check}: {meaning}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_name_cannot_leave_its_place_in_the_path() {
        assert_eq!(node_path("worker-1"), "/api/v1/nodes/worker-1");
        assert_eq!(node_path("a/b?c"), "/api/v1/nodes/a%2Fb%3Fc");
    }
}
