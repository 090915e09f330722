//! Plans the processes of the cluster: their ports and command lines.

use std::net::TcpListener;
use std::path::{Path, PathBuf};

use super::UpFlags;
use crate::exit::Failure;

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

/// The whole cluster.
#[derive(Debug)]
pub(super) struct Plan {
    /// The nodes, the master first.
    pub(super) nodes: Vec<NodePlan>,
    /// The other processes, client-web first.
    pub(super) services: Vec<NodePlan>,
    /// The number of voters.
    pub(super) voters: usize,
}

/// One process: a node or another service.
#[derive(Debug)]
pub(super) struct NodePlan {
    pub(super) name: String,
    /// The folder for `data` and `console.log`.
    pub(super) folder: PathBuf,
    pub(super) http_port: u16,
    /// Link ports by the name of their flag.
    links: Vec<(String, u16)>,
    /// Arguments of the first start.
    pub(super) args: Vec<String>,
    /// Arguments of a restart: with all other nodes in `--join`, in case the disk is lost.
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
        let ports: Vec<Ports> = (0..count)
            .map(|k| Ports::of(flags.port, k, count))
            .collect::<Option<_>>()
            .ok_or_else(too_high)?;
        let names: Vec<String> =
            (0..count).map(|k| if k == 0 { "master".to_string() } else { format!("worker{k}") }).collect();
        let store = log_store(flags, dir, &ports[0]).ok_or_else(too_high)?;
        let logger = logger(&store);
        // In a new cluster there is no node to ask, so the master founds the cluster at once.
        let is_new = names.iter().all(|name| !dir.join(name).join("data").exists());
        let nodes = ports.iter().zip(&names).enumerate().map(|(k, (node_ports, name))| {
            // New workers that find themselves in the list join in its order, and so get their numbers.
            let others = ports.iter().enumerate().filter(|(other, _)| *other != k || (is_new && k > 0));
            let join: Vec<String> = others.map(|(_, ports)| format!("127.0.0.1:{}", ports.http)).collect();
            let folder = dir.join(name);
            let mut args = node_args(flags, name, node_ports, dir, voters);
            args.extend(logger.clone());
            let mut restart_args = args.clone();
            if !join.is_empty() {
                restart_args.extend(["--join".to_string(), join.join(",")]);
            }
            NodePlan {
                name: name.clone(),
                folder,
                http_port: node_ports.http,
                links: node_ports.links.clone(),
                args: if k == 0 && is_new { args } else { restart_args.clone() },
                restart_args,
            }
        });
        let nodes: Vec<NodePlan> = nodes.collect();
        let client_web = client_web(flags, dir, &nodes, &logger);
        let sources: Vec<String> = nodes.iter().chain([&client_web]).map(NodePlan::url).collect();
        let services = vec![client_web, store.with_args(["--sources".to_string(), sources.join(",")])];
        Ok(Self { nodes, services, voters })
    }

    /// Checks that all ports are free before any process starts. An error names the port and the flag.
    pub(super) fn check_ports(&self) -> Result<(), Failure> {
        for node in self.all() {
            let http = ("HTTP".to_string(), node.http_port);
            for (purpose, port) in std::iter::once(&http).chain(&node.links) {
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
        let client_web = self.services.iter().find(|service| service.name == CLIENT_WEB);
        client_web.map_or_else(|| self.nodes[0].url(), NodePlan::url)
    }

    /// HTTP addresses of the nodes, the master first.
    pub(super) fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(NodePlan::url).collect()
    }
}

impl NodePlan {
    /// Address of the HTTP server.
    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.http_port)
    }

    /// The ZeroMQ address with this name: `clients`, `workers`, `pub` or `pull`.
    pub(super) fn zeromq(&self, name: &str) -> Option<String> {
        self.links.iter().find(|(link, _)| link == name).map(|(_, port)| format!("tcp://127.0.0.1:{port}"))
    }

    /// Adds arguments to every start.
    fn with_args<const N: usize>(mut self, args: [String; N]) -> Self {
        self.args.extend(args.clone());
        self.restart_args.extend(args);
        self
    }

    /// The file with the process's console output.
    pub(super) fn console(&self) -> PathBuf {
        self.folder.join("console.log")
    }
}

struct Ports {
    http: u16,
    links: Vec<(String, u16)>,
}

impl Ports {
    /// Ports of node `k` of `count`, where 0 is the master. Returns `None` if they do not fit below 65536. With the default first
    /// port, nodes have the usual link ports, 100 apart. With another first port, the link ports follow the last HTTP port, so
    /// that two clusters do not collide.
    fn of(first: u16, k: u16, count: u16) -> Option<Self> {
        let http = if k == 0 { first.checked_add(1)? } else { first.checked_add(WORKER_OFFSET + k - 1)? };
        let link = |default_port: u16| match first {
            PORT => default_port.checked_add(100 * k),
            _ => {
                let offset = (WORKER_OFFSET + count).next_multiple_of(LINK_PORTS).max(2 * LINK_PORTS);
                first.checked_add(offset)?.checked_add(k * LINK_PORTS)?.checked_add(default_port - LINKS[0].1)
            }
        };
        let links =
            LINKS.iter().map(|(name, default_port)| Some(((*name).to_string(), link(*default_port)?)));
        Some(Self { http, links: links.collect::<Option<_>>()? })
    }
}

/// The file with the cluster key.
pub(super) fn key_file(dir: &Path) -> PathBuf {
    dir.join("cluster.key")
}

fn node_args(flags: &UpFlags, name: &str, ports: &Ports, dir: &Path, voters: usize) -> Vec<String> {
    let folder = dir.join(name);
    let role = if name == "master" { "master" } else { "worker" };
    let mut args: Vec<String> = [role, "--name", name, "--data"].map(String::from).to_vec();
    args.push(folder.join("data").to_string_lossy().into_owned());
    args.extend(["--listen".to_string(), format!("127.0.0.1:{}", ports.http)]);
    for (link, port) in &ports.links {
        args.extend([format!("--{link}-port"), port.to_string()]);
    }
    args.extend(["--cluster-key-file".to_string(), key_file(dir).to_string_lossy().into_owned()]);
    args.extend(["--allow", "sh,python", "--expect", &voters.to_string()].map(String::from));
    // All nodes run on one machine, so one of them offers what jobs can reserve there.
    let offers_machine = if flags.workers == 0 { "master" } else { "worker1" };
    if name != offers_machine {
        args.extend(["--header".to_string(), format!("{}=none", protocol::RESERVES_HEADER)]);
    }
    if let Some(slots) = flags.slots {
        args.extend(["--slots".to_string(), slots.to_string()]);
    }
    args.extend(webhooks(flags));
    if let Some(file) = &flags.config {
        args.extend(["--config".to_string(), file.to_string_lossy().into_owned()]);
    }
    // A machine has the ports of a ReCodEx broker only once, so only the master may use them, if the settings file says so.
    if role == "worker" || flags.config.is_none() {
        args.extend(["--recodex-config", "none"].map(String::from));
    }
    if !flags.no_chaos {
        args.push("--chaos".to_string());
    }
    args.extend(token(flags));
    args
}

/// Arguments for webhooks, with the address of the pages for links.
fn webhooks(flags: &UpFlags) -> Vec<String> {
    let mut args = vec!["--webhook-pages".to_string(), format!("http://127.0.0.1:{}", flags.port)];
    if let Some(hosts) = &flags.webhook_allow {
        args.extend(["--webhook-allow".to_string(), hosts.clone()]);
    }
    if let Some(file) = &flags.webhook_secret_file {
        args.extend(["--webhook-secret-file".to_string(), file.to_string_lossy().into_owned()]);
    }
    args
}

/// client-web on the first port, with all nodes as servers.
fn client_web(flags: &UpFlags, dir: &Path, nodes: &[NodePlan], logger: &[String]) -> NodePlan {
    let mut args: Vec<String> = [CLIENT_WEB, "--name", CLIENT_WEB, "--listen"].map(String::from).to_vec();
    args.push(format!("127.0.0.1:{}", flags.port));
    args.extend(logger.to_vec());
    args.extend(["--servers".to_string(), nodes.iter().map(NodePlan::url).collect::<Vec<_>>().join(",")]);
    args.extend(["--data".to_string(), dir.join(CLIENT_WEB).join("data").to_string_lossy().into_owned()]);
    if !flags.no_chaos {
        args.push("--chaos".to_string());
    }
    args.extend(token(flags));
    NodePlan {
        name: CLIENT_WEB.to_string(),
        folder: dir.join(CLIENT_WEB),
        http_port: flags.port,
        links: Vec::new(),
        restart_args: args.clone(),
        args,
    }
}

/// The log store: its HTTP port follows the master's, and its port for log lines lies among the master's link ports. Returns
/// `None` if a port does not fit below 65536.
fn log_store(flags: &UpFlags, dir: &Path, master: &Ports) -> Option<NodePlan> {
    let (name, folder) = (LOGDB, dir.join(LOGDB));
    let http_port = flags.port.checked_add(LOGDB_OFFSET)?;
    let (_, broker) = master.links.first()?;
    let pull = broker.checked_add(PULL_PORT - LINKS[0].1)?;
    let mut args: Vec<String> = [name, "--name", name, "--listen"].map(String::from).to_vec();
    args.push(format!("127.0.0.1:{http_port}"));
    args.extend(["--pull".to_string(), format!("tcp://127.0.0.1:{pull}"), "--database".to_string()]);
    args.push(format!("sqlite:{}", folder.join("logs.sqlite").display()));
    if !flags.no_chaos {
        args.push("--chaos".to_string());
    }
    args.extend(token(flags));
    let links = vec![("pull".to_string(), pull)];
    Some(NodePlan { name: name.to_string(), folder, http_port, links, restart_args: args.clone(), args })
}

/// Arguments that pass on the token file of `up`, if there is one.
fn token(flags: &UpFlags) -> Vec<String> {
    let file = flags.token_file.iter();
    file.flat_map(|file| ["--token-file".to_string(), file.to_string_lossy().into_owned()]).collect()
}

/// Arguments that make a process send its log lines to the log store and read those of all from there.
fn logger(store: &NodePlan) -> Vec<String> {
    let logger_args = |(_, port): &(String, u16)| ["--logger".to_string(), format!("tcp://127.0.0.1:{port}")];
    let logdb_args = ["--logdb".to_string(), store.url()];
    store.links.iter().flat_map(logger_args).chain(logdb_args).collect()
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
        transport::ClusterKey::create_file(&key_file(folder.path())).unwrap();
        let new = plan(&["--slots", "5", "--webhook-allow", "a.test,10.0.0.0/8"], folder.path()).unwrap();
        for (k, node) in new.nodes.iter().enumerate() {
            let role = if k == 0 { Role::Master } else { Role::Worker };
            let settings = settings::read(&Node::parse_from(&node.args).flags, role).unwrap();
            assert_eq!(
                (settings.name.as_str(), settings.slots, settings.expect, settings.chaos),
                (node.name.as_str(), 5, 3, true)
            );
            assert!(settings.cluster_key.is_some());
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
