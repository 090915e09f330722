//! A cluster of real processes on loopback in a temporary folder. Dropping it removes everything.

use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use reqwest::StatusCode;
use serde_json::Value;
use tempfile::TempDir;

use crate::client::{Client, answer, http};
use crate::ports::{self, Ports};
use crate::process::Node;
use crate::wait::{PATIENCE, eventually};

/// A key or token for a test cluster: 32 bytes in Base64.
#[must_use]
pub fn random_key() -> String {
    let digits: String = std::iter::repeat_with(fastrand::alphanumeric).take(42).collect();
    digits + "A="
}

/// The configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of nodes. Node 1 founds the cluster.
    pub nodes: usize,
    /// Jobs that each node runs at once.
    pub slots: u32,
    /// Further flags for all nodes.
    pub flags: Vec<String>,
    /// Further environment variables of single nodes: (node, name, value).
    pub environment: Vec<(usize, String, String)>,
    /// Contents of the settings file for all nodes. `None`: no file.
    pub settings: Option<String>,
    /// The loopback address that all nodes listen on.
    pub host: String,
}

impl Plan {
    /// This number of nodes with four slots each. `sh`, `python` and `/stop` are enabled.
    #[must_use]
    pub fn of(nodes: usize) -> Self {
        let flags = vec!["--allow=sh,python".to_string(), "--chaos".to_string()];
        Self {
            nodes,
            slots: 4,
            flags,
            environment: Vec::new(),
            settings: None,
            host: "127.0.0.1".to_string(),
        }
    }

    /// Sets the slots of each node.
    #[must_use]
    pub fn slots(mut self, slots: u32) -> Self {
        self.slots = slots;
        self
    }

    /// Disables `/stop`.
    #[must_use]
    pub fn without_chaos(mut self) -> Self {
        self.flags.retain(|f| f != "--chaos");
        self
    }

    /// Adds a flag for all nodes.
    #[must_use]
    pub fn flag(mut self, flag: impl Into<String>) -> Self {
        self.flags.push(flag.into());
        self
    }

    /// Sets the settings file (TOML) for all nodes.
    #[must_use]
    pub fn settings(mut self, toml: &str) -> Self {
        self.settings = Some(toml.to_string());
        self
    }

    /// Listens on one loopback address and advertises another, so that a proxy can run between the nodes.
    #[must_use]
    pub fn behind(mut self, listen: &str, advertise: &str) -> Self {
        self.host = listen.to_string();
        self.flag(format!("--advertise={advertise}"))
    }

    /// Adds an environment variable for node `k`.
    #[must_use]
    pub fn environment_of(mut self, k: usize, name: &str, value: &str) -> Self {
        self.environment.push((k, name.to_string(), value.to_string()));
        self
    }

    /// Number of voters: 1 or 3.
    #[must_use]
    pub fn voters(&self) -> usize {
        if self.nodes < 3 { 1 } else { 3 }
    }
}

/// A running cluster. Nodes are numbered from 1, and node 1 founds the cluster.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    ports: Ports,
    plan: Plan,
    http: reqwest::Client,
    folder: TempDir,
}

impl Cluster {
    /// Starts all nodes and waits until each is ready, all know each other and the voters are complete.
    pub async fn start(plan: Plan) -> Self {
        let mut cluster = Self::laid_out(plan);
        for node in &mut cluster.nodes {
            node.start();
        }
        cluster.whole().await;
        cluster
    }

    /// Creates the nodes with their ports and folders, without starting them.
    #[must_use]
    pub fn laid_out(plan: Plan) -> Self {
        let folder = TempDir::with_prefix("understudy-test-").expect("a temporary folder");
        let ports = Ports::take();
        let mut cluster = Self { nodes: Vec::new(), ports, http: http(), folder, plan };
        for k in 1..=cluster.plan.nodes {
            let node = cluster.node_of(k);
            cluster.nodes.push(node);
        }
        cluster
    }

    fn node_of(&self, k: usize) -> Node {
        let name = if k == 1 { "master".to_string() } else { format!("worker{}", k - 1) };
        let address = |k: usize| format!("{}:{}", self.plan.host, self.ports.http(k));
        let word = if k == 1 { "master" } else { "worker" };
        let mut words = vec![word.to_string(), format!("--name={name}"), format!("--listen={}", address(k))];
        words.extend(self.ports.flags(k));
        words.push(format!("--slots={}", self.plan.slots));
        words.push(format!("--expect={}", self.plan.voters()));
        if k > 1 {
            let others: Vec<String> = (1..=self.plan.nodes.max(k)).filter(|o| *o != k).map(address).collect();
            words.push(format!("--join={}", others.join(",")));
        }
        words.extend(self.plan.flags.iter().cloned());
        if let Some(toml) = &self.plan.settings {
            let file = self.folder.path().join("understudy.toml");
            std::fs::write(&file, toml).expect("a settings file");
            words.push(format!("--config={}", file.display()));
        }
        let mut node = Node::new(&name, &address(k), self.folder.path(), words);
        let environment = self.plan.environment.iter().filter(|(of, _, _)| *of == k);
        node.environment = environment.map(|(_, name, value)| (name.clone(), value.clone())).collect();
        node
    }

    /// Adds a node without starting it. Returns its number.
    pub fn add(&mut self) -> usize {
        let k = self.nodes.len() + 1;
        let node = self.node_of(k);
        self.nodes.push(node);
        k
    }

    /// A client-web process for all nodes, not started yet.
    #[must_use]
    pub fn client_web(&self, words: &[&str]) -> Node {
        let mut all = vec![format!("--servers={}", self.urls())];
        all.extend(words.iter().map(ToString::to_string));
        let address = format!("127.0.0.1:{}", self.ports.http(usize::from(ports::NODES)));
        Node::service("client-web", &address, self.folder.path(), all)
    }

    /// The HTTP addresses of all nodes, as `--server` takes them.
    #[must_use]
    pub fn urls(&self) -> String {
        self.nodes.iter().map(Node::url).collect::<Vec<_>>().join(",")
    }

    /// Node `k`.
    #[must_use]
    pub fn node(&self, k: usize) -> &Node {
        &self.nodes[k - 1]
    }

    /// Node `k`, to kill or change it.
    pub fn node_mut(&mut self, k: usize) -> &mut Node {
        &mut self.nodes[k - 1]
    }

    /// A port of node `k` by its name: `http`, or one of [`Ports::zeromq`].
    #[must_use]
    pub fn port(&self, k: usize, name: &str) -> u16 {
        if name == "http" { self.ports.http(k) } else { self.ports.zeromq(k, name) }
    }

    /// Address for lab clients of node `k`.
    #[must_use]
    pub fn clients_url(&self, k: usize) -> String {
        format!("tcp://127.0.0.1:{}", self.ports.zeromq(k, "clients"))
    }

    /// Address for lab workers of node `k`.
    #[must_use]
    pub fn workers_url(&self, k: usize) -> String {
        format!("tcp://127.0.0.1:{}", self.ports.zeromq(k, "workers"))
    }

    /// Address where node `k` publishes events.
    #[must_use]
    pub fn events_url(&self, k: usize) -> String {
        format!("tcp://127.0.0.1:{}", self.ports.zeromq(k, "pub"))
    }

    /// The numbers of all nodes.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = usize> + use<> {
        1..=self.nodes.len()
    }

    /// The number of the node with this name.
    #[must_use]
    pub fn numbered(&self, name: &str) -> usize {
        let found = self.nodes.iter().position(|n| n.name == name);
        found.unwrap_or_else(|| panic!("no node is called {name}")) + 1
    }

    /// The folder with all files of the cluster.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A client that tries all nodes, beginning with node `k`.
    #[must_use]
    pub fn client(&self, k: usize) -> Client {
        let count = self.nodes.len();
        self.client_of((0..count).map(|step| (k - 1 + step) % count + 1))
    }

    /// A client for these nodes.
    #[must_use]
    pub fn client_of(&self, nodes: impl IntoIterator<Item = usize>) -> Client {
        Client::new(nodes.into_iter().map(|k| self.node(k).url()).collect())
    }

    /// Sends a GET request to node `k`. Returns `None` if there is no answer.
    pub async fn get(&self, k: usize, path: &str) -> Option<(StatusCode, Value)> {
        answer(self.http.get(format!("{}{path}", self.node(k).url()))).await.ok()
    }

    /// Posts JSON to node `k`. Returns `None` if there is no answer.
    pub async fn post(&self, k: usize, path: &str, body: &Value) -> Option<(StatusCode, Value)> {
        answer(self.http.post(format!("{}{path}", self.node(k).url())).json(body)).await.ok()
    }

    /// A request to node `k`, for the test to complete.
    pub fn request(&self, method: reqwest::Method, k: usize, path: &str) -> reqwest::RequestBuilder {
        self.http.request(method, format!("{}{path}", self.node(k).url()))
    }

    /// The cluster status from node `k`. Returns `None` if the node does not answer or is stopped.
    pub async fn status(&self, k: usize) -> Option<Value> {
        let (status, body) = self.get(k, "/api/v1/status").await?;
        status.is_success().then_some(body)
    }

    /// The current leader: the node that reports itself as leader in the highest term that any node reports.
    pub async fn leader(&self) -> usize {
        eventually("a node leads", async || self.leader_now().await).await
    }

    async fn leader_now(&self) -> Option<usize> {
        let mut found: Option<(u64, Option<usize>)> = None;
        for k in self.all() {
            let Some(status) = self.status(k).await else { continue };
            let term = status["term"].as_u64().unwrap_or(0);
            let leads = (status["role"] == "leader").then_some(k);
            if found.is_none_or(|(best, by)| term > best || (term == best && by.is_none())) {
                found = Some((term, leads));
            }
        }
        found.and_then(|(_, by)| by)
    }

    /// Waits until all running nodes see each other as alive and the voters are complete.
    pub async fn whole(&mut self) {
        let running: Vec<usize> = self.all().filter(|k| self.node_mut(*k).runs()).collect();
        let deadline = Instant::now() + PATIENCE;
        while let Some(missing) = self.missing(&running).await {
            assert!(Instant::now() < deadline, "the cluster is not whole after {PATIENCE:?}: {missing}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// What keeps these nodes from being a complete cluster. Returns `None` if nothing is missing.
    async fn missing(&self, running: &[usize]) -> Option<String> {
        let voters = self.plan.voters().min(running.len());
        for k in running {
            let of = |what: &str| Some(format!("{}: {what}", self.node(*k).name));
            let Some(status) = self.status(*k).await else { return of("no status") };
            if status["leader"].is_null() {
                return of("no leader");
            }
            let Some((ready, why)) = self.get(*k, "/readyz?verbose").await else { return of("no /readyz") };
            if !ready.is_success() {
                return of(&format!("not ready: {why}"));
            }
            let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
            let alive =
                |k: &usize| nodes.iter().any(|n| n["name"] == self.node(*k).name && n["alive"] == true);
            if let Some(other) = running.iter().find(|k| !alive(k)) {
                return of(&format!("{} is not alive in {}", self.node(*other).name, status["nodes"]));
            }
            if nodes.iter().filter(|n| n["voter"] == true && n["alive"] == true).count() < voters {
                return of(&format!("fewer than {voters} voters in {}", status["nodes"]));
            }
        }
        None
    }

    /// Starts the simulated crash of `/stop`.
    pub async fn stop(&self, k: usize) {
        self.toggle(k, "True").await;
    }

    /// Ends the simulated crash.
    pub async fn resume(&self, k: usize) {
        self.toggle(k, "False").await;
    }

    async fn toggle(&self, k: usize, expected: &str) {
        let response = self.request(reqwest::Method::GET, k, "/stop").send().await.expect("/stop answers");
        let body = response.text().await.expect("a body");
        assert_eq!(body.trim_end(), expected, "/stop on {}", self.node(k).name);
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self, k: usize) {
        self.node_mut(k).kill();
    }

    /// Starts the process (again) on its disk.
    pub fn restart(&mut self, k: usize) {
        self.node_mut(k).start();
    }

    /// Pauses the process with SIGSTOP. Its connections stay open.
    pub fn pause(&self, k: usize) {
        self.node(k).signal(Signal::SIGSTOP);
    }

    /// Continues the process with SIGCONT.
    pub fn unpause(&self, k: usize) {
        self.node(k).signal(Signal::SIGCONT);
    }

    /// Waits until an attempt of this job with at least this number runs. Returns its node and its number.
    pub async fn runner(&self, client: &Client, id: &str, at_least: u64) -> (usize, u64) {
        let what = format!("attempt {at_least} of job {id} runs");
        eventually(&what, async || {
            let job = client.get_job(id).await;
            let last = job["attempts"].as_array()?.last()?.clone();
            let number = last["number"].as_u64()?;
            let runs = number >= at_least && last["state"] == "running";
            runs.then(|| (self.numbered(last["node"].as_str().unwrap_or_default()), number))
        })
        .await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                eprintln!("--- the end of {}'s log\n{}", node.name, node.last_lines(40));
            }
        }
    }
}
