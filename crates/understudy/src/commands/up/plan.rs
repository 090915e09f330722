//! Plans the processes of the cluster: their ports and command lines.

use std::fmt::Display;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use client_cli::exit::Failure;

use super::UpFlags;
use crate::settings::{SHARED_FLAG, SettingsFile};

/// Default for the first port, which serves the pages.
pub(super) const PORT: u16 = 3001;
/// Name and subcommand of the process that serves the pages.
const CLIENT_WEB: &str = "client-web";
/// Offset of the first worker's HTTP port from the first port. The log store's port lies between.
const WORKER_OFFSET: u16 = 3;
/// Ports for the links between nodes, events, and lab clients and workers.
const LINKS: [(&str, u16); 5] =
    [("broker", 9990), ("link", 9991), ("pub", 9997), ("clients", 9998), ("workers", 9999)];
/// The log store: its name, the offset of its HTTP port, and its usual port for log lines.
const LOGDB: &str = "logdb";
const LOGDB_OFFSET: u16 = 2;
const PULL_PORT: u16 = 9995;
/// Number of ports reserved for the links of one node if the first port is not the default.
const LINK_PORTS: u16 = 10;

/// Most nodes in `--join` and in the sources of the log store. A node that starts calls all of them.
const NAMED_NODES: usize = 8;
/// Most nodes that client-web takes.
const SERVERS: usize = 64;

/// With more workers than this, a burst of jobs can keep the leader from the processor for an election timeout. They get a timeout
/// of [`ELECTION_MS_A_WORKER`] for each, unless there is a settings file.
const MANY_WORKERS: u16 = 50;
const ELECTION_MS_A_WORKER: u16 = 10;

/// The whole cluster.
#[derive(Debug)]
pub(super) struct Plan {
    /// The nodes, the master first.
    pub(super) nodes: Vec<NodePlan>,
    /// The other processes, client-web first.
    pub(super) services: Vec<NodePlan>,
    /// The number of voters.
    pub(super) voters: usize,
    /// Whether the nodes run jobs.
    pub(super) has_slots: bool,
    /// Whether crashes may be simulated.
    pub(super) chaos: bool,
}

/// One process: a node or another service.
#[derive(Debug)]
pub(super) struct NodePlan {
    pub(super) name: String,
    /// The folder for `data` and `console.log`.
    pub(super) folder: PathBuf,
    pub(super) http_port: u16,
    /// Link ports by the name of their flag.
    links: Vec<(&'static str, u16)>,
    /// Arguments of the first start.
    pub(super) args: Vec<String>,
    /// Further arguments of a restart: the founder gets all other nodes in `--join`, in case its disk is lost.
    pub(super) restart_args: Vec<String>,
}

impl Plan {
    /// The plan for these flags and this folder.
    pub(super) fn of(flags: &UpFlags, dir: &Path) -> Result<Self, Failure> {
        let count = flags.workers + 1;
        // An even number of voters tolerates no more failures than the odd number below it.
        let voters = if count >= 3 { 3 } else { 1 };
        let too_high = || {
            let detail = format!("leaves no room for the ports of {count} nodes above it");
            Failure::usage(format!("--port {}: {detail}", flags.port))
        };
        let nodes: Option<Vec<NodePlan>> =
            (0..count).map(|k| NodePlan::node(flags.port, dir, k, count)).collect();
        let mut nodes = nodes.ok_or_else(too_high)?;
        let mut store = log_store(flags, dir, &nodes[0]).ok_or_else(too_high)?;
        let addresses: Vec<String> = nodes.iter().map(NodePlan::address).collect();
        // In a new cluster there is no node to ask, so the master founds the cluster at once.
        let is_new = nodes.iter().all(|node| !node.folder.join("data").exists());
        for (k, node) in nodes.iter_mut().enumerate() {
            node.add_node_flags(flags, dir, voters).add_access(flags).add_log_store(&store);
            let mut join = addresses[..addresses.len().min(NAMED_NODES)].to_vec();
            join.extend((k >= NAMED_NODES).then(|| node.address()));
            // New workers that find themselves in the list join in its order, and so get their numbers.
            if k == 0 || !is_new {
                join.remove(k.min(NAMED_NODES));
            }
            if !join.is_empty() {
                let args = if k == 0 && is_new { &mut node.restart_args } else { &mut node.args };
                args.extend(["--join".to_string(), join.join(",")]);
            }
        }
        let urls = |most| nodes.iter().take(most).map(NodePlan::url).collect::<Vec<_>>().join(",");
        let mut web = NodePlan::new(CLIENT_WEB, CLIENT_WEB, dir, flags.port, Vec::new());
        web.add("--listen", web.address()).add_log_store(&store).add("--servers", urls(SERVERS));
        web.add("--data", web.folder.join("data").display()).add_access(flags);
        store.add("--sources", format!("{},{}", urls(NAMED_NODES), web.url()));
        let services = vec![web, store];
        Ok(Self { nodes, services, voters, has_slots: has_slots(flags), chaos: !flags.no_chaos })
    }

    /// Checks that all ports are free before any process starts. An error names the port and the flag.
    pub(super) fn check_ports(&self) -> Result<(), Failure> {
        for node in self.all() {
            for (purpose, port) in [("HTTP", node.http_port)].iter().chain(&node.links) {
                TcpListener::bind(("127.0.0.1", *port)).map_err(|cause| {
                    let name = &node.name;
                    Failure::error(format!(
                        "port {port} ({purpose} of {name}) cannot be had: {cause}; choose others with --port"
                    ))
                })?;
            }
        }
        Ok(())
    }

    /// All processes in their start order.
    pub(super) fn all(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().chain(&self.services)
    }

    /// The address for users, served by client-web.
    pub(super) fn user_url(&self) -> String {
        self.services[0].url()
    }

    /// The log store.
    pub(super) fn store(&self) -> &NodePlan {
        &self.services[1]
    }

    /// HTTP addresses of the nodes, the master first.
    pub(super) fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(NodePlan::url).collect()
    }
}

impl NodePlan {
    /// A process that runs `command`, so far with no flag but its name.
    fn new(command: &str, name: &str, dir: &Path, http_port: u16, links: Vec<(&'static str, u16)>) -> Self {
        let args = [command, "--name", name].map(String::from).to_vec();
        Self {
            name: name.to_string(),
            folder: dir.join(name),
            http_port,
            links,
            args,
            restart_args: Vec::new(),
        }
    }

    /// Node `k` of `count`, where 0 is the master. Returns `None` if its ports do not fit below 65536. With the default first
    /// port, nodes have the usual link ports, 100 apart. With another first port, the link ports follow the last HTTP port, so
    /// that two clusters do not collide.
    fn node(first: u16, dir: &Path, k: u16, count: u16) -> Option<Self> {
        let link = |default_port: u16| match first {
            PORT => default_port.checked_add(100 * k),
            _ => {
                let offset = (WORKER_OFFSET + count).next_multiple_of(LINK_PORTS).max(2 * LINK_PORTS);
                first.checked_add(offset)?.checked_add(k * LINK_PORTS)?.checked_add(default_port - LINKS[0].1)
            }
        };
        let links = LINKS.iter().map(|(name, port)| Some((*name, link(*port)?))).collect::<Option<_>>()?;
        Some(match k {
            0 => Self::new("master", "master", dir, first.checked_add(1)?, links),
            _ => Self::new(
                "worker",
                &format!("worker{k}"),
                dir,
                first.checked_add(WORKER_OFFSET + k - 1)?,
                links,
            ),
        })
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.http_port)
    }

    /// Address of the HTTP server.
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// The ZeroMQ address with this name: `clients`, `workers`, `pub` or `pull`.
    pub(super) fn zeromq(&self, name: &str) -> Option<String> {
        self.links.iter().find(|(link, _)| *link == name).map(|(_, port)| format!("tcp://127.0.0.1:{port}"))
    }

    /// The file with the process's console output.
    pub(super) fn console(&self) -> PathBuf {
        self.folder.join("console.log")
    }

    fn add(&mut self, flag: &str, value: impl Display) -> &mut Self {
        self.add_some(flag, Some(value))
    }

    /// Adds a flag if there is a value for it.
    fn add_some(&mut self, flag: &str, value: Option<impl Display>) -> &mut Self {
        self.args.extend(value.into_iter().flat_map(|value| [flag.to_string(), value.to_string()]));
        self
    }

    fn add_node_flags(&mut self, flags: &UpFlags, dir: &Path, voters: usize) -> &mut Self {
        self.add("--data", self.folder.join("data").display());
        self.add("--listen", self.address());
        for (link, port) in self.links.clone() {
            self.add(&format!("--{link}-port"), port);
        }
        self.args.extend(flags.isolate.then(|| "--isolate".to_string()));
        self.args.push(format!("--{SHARED_FLAG}"));
        // All nodes run on one machine, so one of them offers what jobs can reserve there.
        let offers_machine = self.name == if flags.workers == 0 { "master" } else { "worker1" };
        // A machine has the ports of a ReCodEx broker only once, so only the master may use them, if the settings file says so.
        let may_serve_recodex = self.name == "master" && flags.config.is_some();
        let has_many = flags.workers > MANY_WORKERS && flags.config.is_none();
        let [cluster_key, secrets_key] = key_files(dir);
        self.add("--cluster-key-file", cluster_key.display())
            .add("--secrets-key-file", secrets_key.display())
            .add("--allow", "sh,python")
            .add("--expect", voters)
            .add_some("--header", (!offers_machine).then(|| format!("{}=none", protocol::RESERVES_HEADER)))
            .add_some("--slots", flags.slots)
            .add_some("--election-ms", has_many.then(|| flags.workers * ELECTION_MS_A_WORKER))
            .add("--webhook-pages", format!("http://127.0.0.1:{}", flags.port))
            .add_some("--webhook-allow", flags.webhook_allow.as_ref())
            .add_some("--webhook-secret-file", flags.webhook_secret_file.as_deref().map(Path::display))
            .add_some("--config", flags.config.as_deref().map(Path::display))
            .add_some("--recodex-config", (!may_serve_recodex).then_some("none"))
    }

    /// Passes on whether crashes may be simulated, and the token file of `up`.
    fn add_access(&mut self, flags: &UpFlags) -> &mut Self {
        self.args.extend((!flags.no_chaos).then(|| "--chaos".to_string()));
        self.add_some("--token-file", flags.token_file.as_deref().map(Path::display))
    }

    /// Makes the process send its log lines to the log store and read those of all from there.
    fn add_log_store(&mut self, store: &Self) -> &mut Self {
        self.add_some("--logger", store.zeromq("pull")).add("--logdb", store.url())
    }
}

fn has_slots(flags: &UpFlags) -> bool {
    if let Some(slots) = flags.slots {
        return slots > 0;
    }
    settings_file(flags).get("worker.slots").and_then(toml::Value::as_integer) != Some(0)
}

/// Whether the nodes ask for a token.
pub(super) fn has_token(flags: &UpFlags) -> bool {
    flags.token_file.is_some() || settings_file(flags).get("http.token_file").is_some()
}

fn settings_file(flags: &UpFlags) -> SettingsFile {
    // The nodes report a file that cannot be read.
    flags.config.as_deref().and_then(|file| SettingsFile::read(file).ok()).unwrap_or_default()
}

/// The files with the cluster key and with the key of secrets.
pub(super) fn key_files(dir: &Path) -> [PathBuf; 2] {
    ["cluster.key", "secrets.key"].map(|name| dir.join(name))
}

/// The log store: its HTTP port follows the master's, and its port for log lines lies among the master's link ports. Returns
/// `None` if a port does not fit below 65536.
fn log_store(flags: &UpFlags, dir: &Path, master: &NodePlan) -> Option<NodePlan> {
    let (_, broker) = master.links.first()?;
    let links = vec![("pull", broker.checked_add(PULL_PORT - LINKS[0].1)?)];
    let mut store = NodePlan::new(LOGDB, LOGDB, dir, flags.port.checked_add(LOGDB_OFFSET)?, links);
    store.add("--listen", store.address());
    store.add_some("--pull", store.zeromq("pull"));
    store
        .add("--database", format!("sqlite:{}", store.folder.join("logs.sqlite").display()))
        .add_access(flags);
    Some(store)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::settings::{self, Role};

    #[derive(clap::Parser)]
    struct Up {
        #[command(flatten)]
        flags: UpFlags,
    }

    #[derive(clap::Parser)]
    struct Node {
        #[command(flatten)]
        flags: settings::NodeFlags,
    }

    fn plan(args: &[&str], dir: &Path) -> Result<Plan, Failure> {
        Plan::of(&Up::parse_from(["up"].iter().chain(args)).flags, dir)
    }

    fn ports(plan: &Plan) -> Vec<u16> {
        plan.all()
            .flat_map(|node| std::iter::once(node.http_port).chain(node.links.iter().map(|l| l.1)))
            .collect()
    }

    #[test]
    fn the_usual_ports_are_those_of_the_contract() {
        let folder = tempfile::tempdir().unwrap();
        let plan = plan(&[], folder.path()).unwrap();
        assert_eq!(plan.urls(), [3002, 3004, 3005, 3006].map(|port| format!("http://127.0.0.1:{port}")));
        let links: Vec<u16> = plan.nodes[1].links.iter().map(|link| link.1).collect();
        assert_eq!(links, [10090, 10091, 10097, 10098, 10099]);
        let store = plan.all().find(|process| process.name == "logdb").unwrap();
        assert_eq!((store.http_port, store.links[0].1), (3003, 9995));
        let sources = [3002, 3004, 3005, 3006, 3001].map(|port| format!("http://127.0.0.1:{port}")).join(",");
        assert!(store.args.ends_with(&["--sources".to_string(), sources]), "{:?}", store.args);
        for process in plan.all().filter(|process| process.name != "logdb") {
            let index = process.args.iter().position(|word| word == "--logger").unwrap();
            assert_eq!(process.args[index + 1], "tcp://127.0.0.1:9995", "{}", process.name);
            assert!(process.args.contains(&"http://127.0.0.1:3003".to_string()));
        }
        assert_eq!(plan.voters, 3);
    }

    #[test]
    fn under_another_first_port_all_ports_differ_and_lie_close_behind_it() {
        let folder = tempfile::tempdir().unwrap();
        for workers in ["0", "1", "3", "17", "50"] {
            let mut all = ports(&plan(&["--port", "12000", "--workers", workers], folder.path()).unwrap());
            let count = all.len();
            all.sort_unstable();
            all.dedup();
            assert_eq!(all.len(), count, "{workers} workers share a port");
            assert!(all.iter().all(|port| (12_000..12_600).contains(port)));
        }
        let four = ports(&plan(&["--port", "12000"], folder.path()).unwrap());
        assert!(four.iter().all(|port| *port < 12_080));
        let failure = plan(&["--port", "65530"], folder.path()).unwrap_err();
        assert!(failure.message.contains("--port 65530"), "{}", failure.message);
    }

    #[test]
    fn every_node_understands_its_words_and_only_a_new_master_asks_nobody() {
        let folder = tempfile::tempdir().unwrap();
        for file in key_files(folder.path()) {
            transport::ClusterKey::create_file(&file).unwrap();
        }
        let new = plan(&["--slots", "5", "--webhook-allow", "a.test,10.0.0.0/8"], folder.path()).unwrap();
        for (k, node) in new.nodes.iter().enumerate() {
            let role = if k == 0 { Role::Master } else { Role::Worker };
            let settings = settings::read(&Node::parse_from(&node.args).flags, role).unwrap();
            assert_eq!(
                (settings.name.as_str(), settings.slots, settings.expect, settings.chaos),
                (node.name.as_str(), 5, 3, true)
            );
            assert!(settings.cluster_key.is_some());
            assert!(settings.allocation.is_shared);
            assert!(settings.webhooks.allow.check("http://10.1.2.3/").is_ok());
            assert_eq!(settings.webhooks.pages.as_deref(), Some("http://127.0.0.1:3001"));
            assert_eq!(settings.join.len(), if k == 0 { 0 } else { 4 });
            let own = format!("{}:{}", settings.advertise, node.http_port);
            assert_eq!(settings.join.get(k), (k > 0).then_some(&own), "its place gives it its number");
        }
        std::fs::create_dir_all(folder.path().join("worker2/data")).unwrap();
        let old = plan(&["--no-chaos"], folder.path()).unwrap();
        let master = settings::read(&Node::parse_from(&old.nodes[0].args).flags, Role::Master).unwrap();
        assert_eq!((master.join.len(), master.chaos), (3, false));
    }

    #[test]
    fn a_port_in_use_is_named_before_anything_is_started() {
        let folder = tempfile::tempdir().unwrap();
        let mut plan = plan(&["--workers", "0"], folder.path()).unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        plan.nodes[0].http_port = port;
        let failure = plan.check_ports().unwrap_err();
        assert!(failure.message.contains(&format!("port {port} (HTTP of master)")), "{}", failure.message);
    }
}
