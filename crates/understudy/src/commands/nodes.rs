//! Subcommands for nodes: `nodes`, `stop`, `resume`, `drain`, `undrain`, `forget`, `transfer`, `health`.

use clap::Args;
use http_service::{ApiError, ApiRequest, FAILED_CHECK};
use serde_json::{Value, json};

use crate::commands::Client;
use crate::exit::{Exit, Failure, Outcome};
use crate::{client, output};

/// The next leader.
#[derive(Debug, Args)]
pub(crate) struct TransferFlags {
    /// Node that becomes the leader [default: any suitable one]
    #[arg(value_name = "NODE")]
    to: Option<String>,
}

/// Runs `nodes`.
pub(crate) async fn list(client: &Client) -> Outcome {
    let response = client.api.json(ApiRequest::get("/api/v1/nodes")).await?;
    if client.json {
        output::json(&response)?;
    } else {
        print(response.get("nodes").or(response.get("items")).unwrap_or(&response))?;
    }
    Ok(Exit::Ok)
}

/// Prints a table of nodes.
pub(crate) fn print(nodes: &Value) -> Result<(), Failure> {
    let header = ["NODE", "ROLE", "VOTER", "STATE", "CPU %", "MEMORY", "RUNNING", "URL", "CONTAINER"];
    let mut rows = vec![header.map(String::from).to_vec()];
    for node in nodes.as_array().into_iter().flatten() {
        let cell = |pointer| output::cell(node, pointer);
        rows.push(vec![
            cell("/name"),
            cell("/role"),
            cell("/voter"),
            state(node),
            cell("/cpu_percent"),
            memory(node),
            format!("{}/{}", cell("/running"), cell("/slots")),
            cell("/url"),
            cell("/number"),
        ]);
    }
    output::table_with_states(&rows, 3)
}

fn state(node: &Value) -> String {
    let word = match (node["stopped"] == true, node["alive"] == true, node["draining"] == true) {
        (true, _, _) => "stopped",
        (_, false, _) => match node["silent_since"].as_str() {
            Some(since) => return format!("silent since {}", output::safe(since)),
            None => "silent",
        },
        (_, _, true) => match node["lacks"].as_str() {
            Some(lacks) => return format!("lacks {}", output::safe(lacks)),
            None => "draining",
        },
        _ => "alive",
    };
    word.to_string()
}

fn memory(node: &Value) -> String {
    let mib = |pointer: &str| node[pointer].as_u64().map(|bytes| bytes >> 20);
    match (mib("memory_used_bytes"), mib("memory_total_bytes")) {
        (Some(used), Some(total)) => format!("{used}/{total} MiB"),
        _ => "-".to_string(),
    }
}

/// Runs `stop NODE`.
pub(crate) async fn stop(client: &Client, node: &str) -> Outcome {
    change_node(client, node, "stop", "stopped").await
}

/// Runs `resume NODE`.
pub(crate) async fn resume(client: &Client, node: &str) -> Outcome {
    change_node(client, node, "resume", "resumed").await
}

/// Runs `drain NODE`.
pub(crate) async fn drain(client: &Client, node: &str) -> Outcome {
    change_node(client, node, "drain", "is drained: it gets no new jobs").await
}

/// Runs `undrain NODE`.
pub(crate) async fn undrain(client: &Client, node: &str) -> Outcome {
    change_node(client, node, "undrain", "gets jobs again").await
}

/// Runs `forget NODE`.
pub(crate) async fn forget(client: &Client, node: &str) -> Outcome {
    let path = node_path(node, None)?;
    // A node counts as lost some seconds after it was last heard, or after a new leader began.
    let request = ApiRequest::delete(&path).with_patience(client::PATIENCE);
    send_request(client, node, request, "is removed from the cluster").await
}

async fn change_node(client: &Client, node: &str, verb: &str, message: &str) -> Outcome {
    let (key, path) = (client::new_key()?, node_path(node, Some(verb))?);
    send_request(client, node, ApiRequest::post(&path, &key), message).await
}

async fn send_request(client: &Client, node: &str, request: ApiRequest<'_>, message: &str) -> Outcome {
    let response = client.api.send(request).await?;
    let text = response.text().await.unwrap_or_default();
    match serde_json::from_str::<Value>(&text) {
        Ok(value) if client.json => output::json(&value)?,
        _ => output::line(&format!("{} {message}", output::safe(node)))?,
    }
    Ok(Exit::Ok)
}

pub(super) fn node_path(node: &str, verb: Option<&str>) -> Result<String, Failure> {
    path_below("/api/v1/nodes", node, verb)
}

/// The path of a named thing, or of what is done with it.
pub(super) fn path_below(parent: &str, name: &str, verb: Option<&str>) -> Result<String, Failure> {
    let mut url = reqwest::Url::parse(&format!("http://node{parent}"))
        .map_err(|cause| Failure::error(format!("building the request: {cause}")))?;
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().push(name).extend(verb);
    }
    Ok(url.path().to_string())
}

/// Runs `transfer [NODE]`.
pub(crate) async fn transfer(client: &Client, flags: &TransferFlags) -> Outcome {
    let key = client::new_key()?;
    let body = flags.to.as_ref().map_or_else(|| json!({}), |to| json!({ "to": to }));
    let response = client.api.send(ApiRequest::post("/api/v1/leader/transfer", &key).body(&body)).await?;
    let text = response.text().await.unwrap_or_default();
    match serde_json::from_str::<Value>(&text) {
        Ok(value) if client.json => output::json(&value)?,
        Ok(value) => {
            let cell = |pointer| output::cell(&value, pointer);
            output::line(&format!("{} is the leader in term {}", cell("/leader"), cell("/term")))?;
        }
        Err(_) => output::print_notice("leadership is being transferred"),
    }
    Ok(Exit::Ok)
}

/// Runs `health`. Asks only the first of the given servers.
pub(crate) async fn health(client: &Client) -> Outcome {
    let server = client.api.server().to_string();
    let first_server = client::ApiClient::new(vec![server.clone()])?;
    let why = match first_server.send(ApiRequest::get("/readyz?verbose")).await {
        Ok(_) => return Ok(Exit::Ok),
        Err(ApiError::Refused(problem)) if problem.detail().starts_with(FAILED_CHECK) => {
            let checks = problem.detail().split(FAILED_CHECK).skip(1);
            let mut checks: Vec<&str> = checks.map(str::trim_end).collect();
            // Outside a cluster all later checks fail too, and say nothing.
            if let Some(at) = checks.iter().position(|check| *check == "cluster") {
                checks.truncate(at + 1);
            }
            checks.into_iter().map(explained).collect::<Vec<_>>().join("; ")
        }
        Err(error) => error.to_string(),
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
        assert_eq!(node_path("worker-1", Some("stop")).unwrap(), "/api/v1/nodes/worker-1/stop");
        assert_eq!(node_path("a/b?c", Some("resume")).unwrap(), "/api/v1/nodes/a%2Fb%3Fc/resume");
    }
}
