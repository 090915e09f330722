//! Starts the cluster and runs its first job.

use std::path::Path;
use std::time::{Duration, Instant};

use api_types::{Answer, Job, JobFields, Status};
use client_cli::client::{self, Client};
use client_cli::exit::Failure;
use client_cli::output;
use client_cli::requests::routes;
use client_cli::selection::lookup::parse_id;
use http_service::ApiRequest;
use serde::Serialize;
use serde_json::{Value, json};
use text::counted;

use super::ClusterDir;
use super::plan::{NodePlan, Plan};

/// Time limit for the voters to form a cluster.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two checks for disk errors. Only an error that is found twice in a row counts.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long further nodes wait for those before them. In a cluster that exists, the voters may be among the further ones.
const GROUP_PATIENCE: Duration = Duration::from_secs(3);
/// Interval between two checks for readiness.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The ZeroMQ ports of a node for other programs, and what they are called for people.
const NODE_PORTS: [(&str, &str); 3] = [("clients", "clients"), ("workers", "workers"), ("pub", "events")];

/// Waits until the cluster is ready, prints its addresses, and runs one job if there are slots.
pub(super) async fn run_first_job(
    plan: &Plan,
    cluster_dir: &ClusterDir,
    token_file: Option<&Path>,
    json: bool,
) -> Result<(), Failure> {
    let client = wait_until_ready(plan, token_file, json).await?;
    if !json {
        let status = client.get::<Status>("/api/v1/status").await.ok();
        print_addresses(plan, cluster_dir, status.as_ref().and_then(|status| status.leader.as_deref()))?;
    }
    let first = if plan.has_slots { run_job(&client).await? } else { None };
    if json {
        let described = |node: &NodePlan| {
            let zeromq: Value = NODE_PORTS.iter().map(|(link, word)| (*word, node.zeromq(link))).collect();
            json!({"name": node.name, "url": node.url(), "zeromq": zeromq})
        };
        let nodes: Vec<Value> = plan.nodes.iter().map(described).collect();
        return output::line(
            &json!({"url": plan.user_url(), "dir": cluster_dir.path(), "nodes": nodes, "job": first})
                .to_string(),
        );
    }
    match first {
        Some(FirstJob { id, node, output }) => {
            output::line(&format!("First job {id} ran on {node}; its output:"))?;
            output::line(output.trim_end())?;
        }
        None if plan.has_slots => output::line("The first job waits behind other jobs.")?,
        None => output::line("The nodes have no slots, so no job runs.")?,
    }
    output::line("Ctrl-C ends everything.")
}

#[derive(Serialize)]
struct FirstJob {
    id: String,
    node: String,
    output: String,
}

/// Returns `None` if other jobs keep it waiting, as those of a backup or of an earlier start can.
async fn run_job(client: &Client) -> Result<Option<FirstJob>, Failure> {
    let key = client::new_key()?;
    let hello = api_types::to_json(&JobFields::new("echo", api_types::UP_PAYLOAD));
    let submitted: Answer<Job> = client
        .api
        .json(ApiRequest::post("/api/v1/jobs", &key).body(&hello).with_patience(client::PATIENCE))
        .await?;
    let id = parse_id(&submitted.id)?;
    let ended = client.api.wait_for_end(id, Some(START_TIMEOUT)).await?.unwrap_or(submitted);
    if !ended.has_ended() {
        let status = client.get::<Status>("/api/v1/status").await?;
        if status.jobs.get("running").is_some_and(|running| *running > 0) {
            return Ok(None);
        }
    }
    if !ended.has_succeeded() {
        return Err(Failure::error(format!("the first job did not succeed: {}", output::safe(&ended.state))));
    }
    let output = String::from_utf8_lossy(&ended.output().unwrap_or_default()).into_owned();
    let node = output::cell(ended.attempts.first().map(|attempt| &attempt.node));
    Ok(Some(FirstJob { id: id.to_string(), node, output }))
}

/// Waits until the cluster accepts jobs. Returns a client that goes through client-web, as a user's requests would.
pub(super) async fn wait_until_ready(
    plan: &Plan,
    token_file: Option<&Path>,
    json: bool,
) -> Result<Client, Failure> {
    let client_for = |servers| {
        let client = Client::new(servers, token_file.map(Path::to_path_buf), json);
        // Nodes that start are expected to answer late, so that is no news.
        client.map(|client| Client { api: client.api.with_notice(|_| {}), ..client })
    };
    wait_for_voters(&client_for(plan.urls())?, plan).await?;
    let client = client_for(vec![plan.user_url()])?;
    wait_for_client_web(&client).await?;
    Ok(client)
}

/// Waits until these nodes are ready, for at most [`GROUP_PATIENCE`].
pub(super) async fn wait_a_while_for(nodes: &[NodePlan], token_file: Option<&Path>) -> Result<(), Failure> {
    let deadline = Instant::now() + GROUP_PATIENCE;
    for node in nodes {
        let api =
            Client::new(vec![node.url()], token_file.map(Path::to_path_buf), true)?.api.with_notice(|_| {});
        while Instant::now() < deadline && api.send(ApiRequest::get("/readyz")).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Waits until all nodes are members, the voters are there and a node accepts writes.
async fn wait_for_voters(client: &Client, plan: &Plan) -> Result<(), Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    let (mut next_disk_check, mut had_disk_error) = (Instant::now() + DISK_CHECK_INTERVAL, false);
    loop {
        let (is_complete, why) = match client.get::<Status>("/api/v1/status").await {
            Ok(status) => {
                let (voters, members) = (status.voters_answering(), status.nodes.len());
                let why =
                    format!("{voters} of {} voters, {members} of {} nodes", plan.voters, plan.nodes.len());
                (voters >= plan.voters && members >= plan.nodes.len(), why)
            }
            Err(error) => (false, error.to_string()),
        };
        if is_complete && client.api.send(ApiRequest::get("/readyz")).await.is_ok() {
            // The status may be from before the election, when no node counts as unconfirmed.
            routes::reported(client).await?;
            return Ok(());
        }
        let now = Instant::now();
        if now >= deadline {
            let seconds = START_TIMEOUT.as_secs();
            return Err(Failure::error(format!("the cluster is not up after {seconds} s: {why}")));
        }
        if now >= next_disk_check {
            next_disk_check = now + DISK_CHECK_INTERVAL;
            let disk_error = find_disk_error(plan).await?;
            if let Some(why) = disk_error.as_ref().filter(|_| had_disk_error) {
                return Err(Failure::error(format!("the cluster cannot start: {why}")));
            }
            had_disk_error = disk_error.is_some();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The first disk error that a node reports. Returns `None` if no node reports one, or none answers yet.
async fn find_disk_error(plan: &Plan) -> Result<Option<String>, Failure> {
    for node in &plan.nodes {
        let api = client::ApiClient::new(vec![node.url()])?;
        let Err(error) = api.send(ApiRequest::get("/readyz?verbose")).await else { continue };
        let text = error.to_string();
        if let Some(why) = text.lines().find_map(|line| line.split_once("[-] disk: ")) {
            return Ok(Some(format!("disk of {}: {}", node.name, why.1)));
        }
    }
    Ok(None)
}

/// Waits until client-web has found a ready node.
async fn wait_for_client_web(client: &Client) -> Result<(), Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    while let Err(error) = client.api.send(ApiRequest::get("/readyz")).await {
        if Instant::now() >= deadline {
            return Err(Failure::error(format!("client-web is not up: {error}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn is_up(nodes: u64, voters: u64) -> String {
    format!("A cluster of {} is up, with {}.", counted(nodes, "node"), counted(voters, "voter"))
}

fn print_addresses(plan: &Plan, cluster_dir: &ClusterDir, leader: Option<&str>) -> Result<(), Failure> {
    let lifetime = match cluster_dir {
        ClusterDir::Kept(_) => "kept",
        ClusterDir::Temporary(_) => "removed at the end; --dir DIR keeps the data",
    };
    output::line(&is_up(plan.nodes.len() as u64, plan.voters as u64))?;
    let pages = plan.user_url();
    output::line(&format!("Open {pages}"))?;
    output::line(&format!(
        "Submit a job:      there, or understudy --server {pages} run sh 'echo $((6*7))'"
    ))?;
    let master = &plan.nodes[0];
    if plan.chaos {
        let leader = plan.nodes.iter().find(|node| Some(node.name.as_str()) == leader).unwrap_or(master);
        output::line(&format!("Crash the leader:  curl {}/stop  (again to resume it)", leader.url()))?;
    }
    output::line(&format!(
        "Read the logs:     {}/logging  (of all; each address below has its own)",
        plan.store().url()
    ))?;
    for node in plan.all() {
        output::line(&format!("  {:<10} {}  log {}", node.name, node.url(), node.console().display()))?;
    }
    let mut ports = Vec::new();
    for (link, word) in NODE_PORTS {
        ports.extend(master.zeromq(link).map(|address| format!("{word} {address}")));
    }
    ports.extend(plan.store().zeromq("pull").map(|address| format!("log lines {address}")));
    output::line(&format!("ZeroMQ: {}", ports.join("  ")))?;
    output::line(&format!("Folder {} ({lifetime})", cluster_dir.path().display()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_node_is_singular() {
        assert_eq!(super::is_up(1, 1), "A cluster of 1 node is up, with 1 voter.");
    }
}
