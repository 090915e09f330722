//! A temporary cluster: three nodes as child processes on loopback, with a scratch folder.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use hyper::Method;
use serde::Deserialize;
use tokio::time::sleep;

use crate::http1::HttpConnection;
use crate::limits::{NODES, POLL_INTERVAL, SLOTS, TIMEOUT};
use crate::{Result, StepError};

/// The nodes. Dropping this value kills them and removes their folder.
#[derive(Debug)]
pub(crate) struct Cluster {
    program: PathBuf,
    folder: PathBuf,
    nodes: Vec<Node>,
}

#[derive(Debug)]
struct Node {
    /// The arguments for a restart.
    args: Vec<String>,
    http: String,
    process: Child,
}

/// The part of a node's `/api/v1/status` that is used here.
#[derive(Debug, Deserialize)]
pub(crate) struct Status {
    leader: Option<String>,
    nodes: Vec<NodeStatus>,
    pub(crate) jobs: std::collections::BTreeMap<String, u64>,
}

#[derive(Debug, Deserialize)]
struct NodeStatus {
    name: String,
    url: String,
    alive: bool,
    voter: bool,
}

impl Cluster {
    /// Starts a cluster with this program and waits until it has three voters.
    pub(crate) async fn start(program: &Path, folder: &Path) -> Result<Self> {
        let failed = |error: std::io::Error| StepError::new("starting nodes", error);
        let _ = fs::remove_dir_all(folder);
        fs::create_dir_all(folder).map_err(failed)?;
        let ports = free_ports(NODES * PORTS_PER_NODE)?;
        let mut cluster = Self { program: program.to_owned(), folder: folder.to_owned(), nodes: Vec::new() };
        let http_addresses: Vec<String> =
            ports.chunks(PORTS_PER_NODE).map(|node_ports| format!("127.0.0.1:{}", node_ports[0])).collect();
        for (index, node_ports) in ports.chunks(PORTS_PER_NODE).enumerate() {
            let role = if index == 0 { "master" } else { "worker" };
            let mut others = http_addresses.clone();
            let http = others.remove(index);
            let mut args = node_args(role, index, node_ports, folder);
            args.extend([
                "--expect=3".to_owned(),
                format!("--slots={SLOTS}"),
                format!("--join={}", others.join(",")),
            ]);
            // The first node starts without `--join`, because no other node runs yet.
            let process = spawn(program, folder, index, &args[..args.len() - usize::from(index == 0)])?;
            cluster.nodes.push(Node { args, http, process });
        }
        cluster.wait_until_complete().await?;
        Ok(cluster)
    }

    /// Returns the number of the node with this HTTP address.
    fn index(&self, address: &str) -> Result<usize> {
        let index = self.nodes.iter().position(|node| node.http == address);
        index.ok_or_else(|| StepError::new("looking for a node", format!("{address} is none of ours")))
    }

    /// Returns the path of a file in the folder of a node.
    fn file(&self, index: usize, name: &str) -> PathBuf {
        self.folder.join(format!("n{index}/{name}"))
    }

    /// Waits until three nodes each report a leader and three live voters.
    async fn wait_until_complete(&mut self) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            for index in 0..self.nodes.len() {
                if let Ok(Some(status)) = self.nodes[index].process.try_wait() {
                    let why =
                        format!("n{index} ended ({status}): {}", self.console(&self.nodes[index].http)?);
                    return Err(StepError::new("starting nodes", why));
                }
            }
            let mut ready = 0;
            for node in &self.nodes {
                let status = status(&node.http).await;
                let voters = status.ok().filter(|status| status.leader.is_some()).map_or(0, |status| {
                    status.nodes.iter().filter(|member| member.alive && member.voter).count()
                });
                ready += usize::from(voters >= NODES);
            }
            if ready >= self.nodes.len().min(NODES) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(StepError::new("starting nodes", format!("no {NODES} voters within {} s", TIMEOUT.as_secs())))
    }

    /// Returns the HTTP addresses, starting with the leader's.
    pub(crate) async fn addresses(&self) -> Result<Vec<String>> {
        leader_first(&self.nodes.iter().map(|node| node.http.clone()).collect::<Vec<_>>()).await
    }

    /// Returns the process id of each node.
    pub(crate) fn processes(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.process.id()).collect()
    }

    /// Returns the process id of the node with this HTTP address.
    pub(crate) fn process(&self, address: &str) -> Result<u32> {
        Ok(self.nodes[self.index(address)?].process.id())
    }

    /// Kills the node with this HTTP address without warning.
    pub(crate) fn kill(&mut self, address: &str) -> Result<()> {
        let index = self.index(address)?;
        let process = &mut self.nodes[index].process;
        // `kill` sends SIGKILL, and `wait` reaps the process.
        process.kill().and_then(|()| process.wait()).map_err(|e| StepError::new("killing a node", e))?;
        Ok(())
    }

    /// Restarts a killed node and waits until the cluster is complete.
    pub(crate) async fn restart(&mut self, address: &str) -> Result<()> {
        let index = self.index(address)?;
        self.nodes[index].process = spawn(&self.program, &self.folder, index, &self.nodes[index].args)?;
        self.wait_until_complete().await
    }

    /// Returns true if one of these nodes is writing a snapshot. Until the snapshot is complete, the node deletes nothing of its
    /// log.
    pub(crate) fn makes_snapshot(&self, addresses: &[String]) -> bool {
        let indexes = addresses.iter().flat_map(|address| self.index(address));
        let mut files =
            indexes.flat_map(|index| fs::read_dir(self.file(index, "data/snap"))).flatten().flatten();
        files.any(|file| file.path().extension().is_some_and(|extension| extension == "part"))
    }

    /// Returns the node's console output so far.
    pub(crate) fn console(&self, address: &str) -> Result<String> {
        Ok(fs::read_to_string(self.file(self.index(address)?, "console.log")).unwrap_or_default())
    }

    /// Adds a worker, the only node with the header `bench=1` and the classes `sh` and `fixed`, which runs `true`.
    pub(crate) fn add_worker(&mut self, slots: usize) -> Result<()> {
        let index = self.nodes.len();
        let node_ports = free_ports(PORTS_PER_NODE)?;
        let join: Vec<&str> = self.nodes.iter().map(|node| node.http.as_str()).collect();
        let mut args = node_args("worker", index, &node_ports, &self.folder);
        let settings = self.folder.join("worker.toml");
        fs::write(&settings, "[class.fixed]\ncommand = ['true']\n")
            .map_err(|error| StepError::new("writing settings", error))?;
        args.extend([
            format!("--config={}", settings.display()),
            format!("--slots={slots}"),
            "--header=bench=1".to_owned(),
            "--allow=sh".to_owned(),
            format!("--join={}", join.join(",")),
        ]);
        let process = spawn(&self.program, &self.folder, index, &args)?;
        self.nodes.push(Node { args, http: format!("127.0.0.1:{}", node_ports[0]), process });
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // Fails if the process has already ended, which needs no action.
            let _ = node.process.kill();
            let _ = node.process.wait();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Ports per node: HTTP, broker, consensus link, pub/sub, lab clients and lab workers.
const PORTS_PER_NODE: usize = 6;

fn node_args(role: &str, index: usize, ports: &[u16], folder: &Path) -> Vec<String> {
    let mut args = vec![
        role.to_owned(),
        format!("--name=n{index}"),
        format!("--data={}", folder.join(format!("n{index}")).join("data").display()),
        format!("--listen=127.0.0.1:{}", ports[0]),
        "--leash".to_owned(),
    ];
    let flags = ["broker", "link", "pub", "clients", "workers"];
    args.extend(flags.iter().zip(&ports[1..]).map(|(flag, port)| format!("--{flag}-port={port}")));
    args
}

fn spawn(program: &Path, folder: &Path, index: usize, args: &[String]) -> Result<Child> {
    let failed = |error: std::io::Error| StepError::new("starting a node", error);
    let folder = folder.join(format!("n{index}"));
    fs::create_dir_all(&folder).map_err(failed)?;
    let console =
        File::options().create(true).append(true).open(folder.join("console.log")).map_err(failed)?;
    let mut command = Command::new(program);
    command.args(args);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("UNDERSTUDY_"))
    {
        command.env_remove(name);
    }
    // With `--leash`, a node exits when this pipe closes, so no node outlives this process.
    command.stdin(Stdio::piped()).stdout(console.try_clone().map_err(failed)?).stderr(console);
    command.spawn().map_err(failed)
}

/// Returns ports that are free now.
fn free_ports(count: usize) -> Result<Vec<u16>> {
    let failed = |error: std::io::Error| StepError::new("looking for free ports", error);
    // Holds all ports until the last one is found, so that none is returned twice.
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").map_err(failed));
    let listeners = listeners.collect::<Result<Vec<_>>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr().map_err(failed)?.port())).collect()
}

/// Returns these addresses, starting with the leader's.
pub(crate) async fn leader_first(addresses: &[String]) -> Result<Vec<String>> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        for address in addresses {
            let Ok(status) = status(address).await else { continue };
            let url = status
                .nodes
                .iter()
                .find(|node| Some(&node.name) == status.leader.as_ref())
                .map(|node| node.url.trim_start_matches("http://").to_owned());
            let Some(index) = url.and_then(|url| addresses.iter().position(|other| *other == url)) else {
                continue;
            };
            let mut ordered = addresses.to_vec();
            ordered.swap(0, index);
            return Ok(ordered);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(StepError::new("looking for the leader", "nobody leads"))
}

pub(crate) async fn status(address: &str) -> Result<Status> {
    let request = async {
        let mut connection = HttpConnection::connect(address).await?;
        connection.send(Method::GET, "/api/v1/status", None).await
    };
    let timed_out = |_| StepError::new("asking for the status", format!("{address}: no answer"));
    let (_, body) = tokio::time::timeout(STATUS_TIMEOUT, request).await.map_err(timed_out)??;
    serde_json::from_slice(&body).map_err(|error| StepError::new("reading the status", error))
}

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
