//! Settings of a node. The program reads and checks them from flags, environment and file.

mod shared;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use executor::ProgramClass;
pub use executor::{GpuSettings, IsolationSettings};
pub use file_policy::Times;
pub use file_store::StoreSettings;
pub use http_callbacks::Secret;
pub use master::{Policy, ResourceUse, Retention, RunsJobs};
pub use node_core::AnswerTimeouts;
use protocol::limits;
pub use recodex::settings::{BrokerLogFile, FrontEndApi, RecodexSettings};
pub use webhooks::{WebhookProxy, WebhookSettings};

/// Header by which a node reports that it runs the log store.
pub const LOG_STORE_HEADER: &str = "understudy.logs";
/// Where the starter of accounts listens.
pub const STARTER_SOCKET: &str = "/run/understudy-starter";

/// All settings of one node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Name of the node, for people.
    pub name: String,
    /// The data folder: everything that the node keeps is in it.
    pub data: PathBuf,
    /// Host that the HTTP, ZeroMQ and link ports bind.
    pub listen_host: String,
    /// Port of the HTTP interface.
    pub http_port: u16,
    /// Host at which other nodes reach this one.
    pub advertise: String,
    /// Whether `init` or `join` has guessed that host, so that the node may replace it. One from the operator never is.
    pub advertise_is_guessed: bool,
    /// Whether the node may found a cluster (`master`) or only join one (`worker`).
    pub founds: bool,
    /// Whether the node only runs jobs: it is never a replica, and is removed from the members when it leaves or is lost.
    pub ephemeral: bool,
    /// An ephemeral node leaves after so long without an attempt.
    pub idle_timeout_ms: Option<u64>,
    /// An ephemeral node leaves so long after its start.
    pub time_limit_ms: Option<u64>,
    /// What Slurm has given to an ephemeral node, and whether other nodes share the machine.
    pub allocation: executor::Allocation,
    /// HTTP addresses (`HOST:PORT`) of nodes to ask for the cluster.
    pub join: Vec<String>,
    /// Whether a cluster is founded only by the first node in `join`, once all of them say that they have none.
    pub waits_for_all: bool,
    /// Voters that must have been in sync once before the first write.
    pub expect: usize,
    /// Number of voters that the cluster aims at: 1, 3 or 5.
    pub voters: usize,
    /// Number of members that keep log, ledger and history. At least `voters`.
    pub replicas: usize,
    /// Silence after which a voter is replaced by a learner that has caught up.
    pub replace_after_ms: u64,
    /// For how long a problem must last, or be over, before an alert says so.
    pub alert_delay_ms: u64,
    /// Port of the broker link.
    pub broker_port: u16,
    /// Port of the consensus link.
    pub link_port: u16,
    /// Port for clients that speak the lab's protocol.
    pub clients_port: u16,
    /// Port for workers that speak the lab's protocol.
    pub workers_port: u16,
    /// How programs at these two ports are served.
    pub lab: LabSettings,
    /// How programs of ReCodEx are served. `None` opens no ports for them.
    pub recodex: Option<RecodexSettings>,
    /// Why the file of a ReCodEx broker on this machine, which no setting names, is not used: a sentence for the log.
    pub unused_recodex_file: Option<String>,
    /// Port on which the node publishes information.
    pub pub_port: u16,
    /// Kinds of information that the node publishes.
    pub share: pubsub::SharedKinds,
    /// Time between two heartbeats of the leader.
    pub heartbeat_ms: u64,
    /// Shortest election timeout. The longest is twice as long.
    pub election_ms: u64,
    /// When the disk counts as hanging or nearly full.
    pub disk: DiskSettings,
    /// Number of jobs that the node runs at once.
    pub slots: u32,
    /// Time that running attempts get to end when the process must exit.
    pub drain_deadline_ms: u64,
    /// Capability headers of the node.
    pub headers: BTreeMap<String, BTreeSet<String>>,
    /// Countable resources of the node, in thousandths.
    pub resources: BTreeMap<String, u64>,
    /// The GPUs that programs may use.
    pub gpus: GpuSettings,
    /// Script classes that the node may run: `sh`, `python`.
    pub allow: BTreeSet<String>,
    /// Environment variables that programs inherit: names, or prefixes followed by `*`.
    pub inherit_env: Vec<String>,
    /// The Unix group whose members' jobs run under their own accounts. `None`: all run under the node's.
    pub accounts_group: Option<String>,
    /// Disk space for the environments of jobs with packages.
    pub packages_disk_bytes: u64,
    /// Whether and how programs are isolated.
    pub isolation: IsolationSettings,
    /// Job classes from the configuration, and settings for the script classes.
    pub classes: BTreeMap<String, ProgramClass>,
    /// Whether a leader runs jobs itself.
    pub runs_jobs: RunsJobs,
    /// How a leader hands jobs to workers.
    pub policy: Policy,
    /// How long a leader waits for attempts of a silent node, unless their job says so itself.
    pub lost_after: Option<protocol::LostAfter>,
    /// The limits of submitters, which hold while this node leads.
    pub quotas: std::sync::Arc<protocol::Quotas>,
    /// Key that encrypts and authenticates the links between nodes. `None` leaves them unprotected.
    pub cluster_key: Option<transport::ClusterKey>,
    /// File with the keys that encrypt secrets. `None`: this node can neither store nor use any.
    pub secrets_key_file: Option<PathBuf>,
    /// Tokens and TLS of the HTTP interface, and of calls to others.
    pub security: http_service::HttpSecurity,
    /// The settings that a node gets when it joins with an invitation, in TOML.
    pub shared_toml: String,
    /// Whether addresses beyond loopback are allowed although a cluster key or a token is missing.
    pub insecure: bool,
    /// Whether `/stop` is enabled.
    pub chaos: bool,
    /// Allowed `Host` names, besides IP addresses, `localhost`, and the names of this node and its peers.
    pub allowed_hosts: Vec<String>,
    /// Log store that receives this node's log lines: `tcp://HOST:PORT`.
    pub logger: Option<String>,
    /// Log store that is queried for log lines: `http://HOST:PORT`.
    pub logdb: Option<String>,
    /// Whether this node runs the log store of the cluster. Never together with `logdb`.
    pub keeps_logs: bool,
    /// A snapshot is due after this many bytes of commands.
    pub snapshot_bytes: u64,
    /// Which webhooks the node calls as a leader, and how.
    pub webhooks: WebhookSettings,
    /// How much history the node keeps as a leader.
    pub retention: Retention,
    /// Where stored files lie, and how much they may take.
    pub files: StoreSettings,
    /// Number of ended jobs that the ledger holds. Test hook: all nodes of a cluster need the same value.
    pub ended_jobs: u64,
    /// Test hook: as a leader, the node records assignments but does not send them.
    pub hold_dispatch: bool,
}

impl Settings {
    /// Returns what addresses beyond loopback need and these settings lack, as texts. Empty if all are on loopback.
    #[must_use]
    pub fn missing_beyond_loopback(&self) -> Vec<&'static str> {
        match self.beyond_loopback() {
            None => Vec::new(),
            Some(("node.listen", _)) => {
                let key = "links between nodes are not encrypted, so whoever reaches their ports can join as a node \
                           (--cluster-key-file)";
                let token = "its HTTP requires no token, so whoever reaches it can control the cluster (--token-file)";
                let missing = [
                    self.cluster_key.is_none().then_some(key),
                    self.security.tokens.is_none().then_some(token),
                ];
                missing.into_iter().flatten().collect()
            }
            // Only ReCodEx's ports are beyond loopback. If the node's own ports are too, there is no separate warning for these.
            Some(_) => {
                vec!["the ReCodEx ports have no access control, so whoever reaches them can use them"]
            }
        }
    }

    /// The host at which programs on this machine reach the node. It is loopback if possible, which no change of address affects.
    #[must_use]
    pub fn local_host(&self) -> &str {
        match self.listen_host.as_str() {
            "0.0.0.0" => "127.0.0.1",
            "[::]" => "[::1]",
            _ => &self.advertise,
        }
    }

    /// Length of a tick: half a heartbeat, so that random election timeouts differ enough.
    pub(crate) fn tick_ms(&self) -> u64 {
        (self.heartbeat_ms / 2).max(5)
    }

    /// Returns warnings about the settings of a ReCodEx broker, as sentences for the log.
    pub fn recodex_warnings(&self) -> impl Iterator<Item = &String> {
        self.unused_recodex_file.iter().chain(self.recodex.iter().flat_map(|recodex| &recodex.warnings))
    }

    /// Returns the first setting that names a host beyond loopback, and that host. `None` if all are on loopback.
    #[must_use]
    pub fn beyond_loopback(&self) -> Option<(&'static str, &str)> {
        let recodex_hosts = self.recodex.iter().flat_map(|recodex| {
            [("recodex.clients.address", &recodex.clients.0), ("recodex.workers.address", &recodex.workers.0)]
        });
        let mut hosts = std::iter::once(("node.listen", &self.listen_host)).chain(recodex_hosts);
        hosts.find(|(_, host)| !is_loopback(host)).map(|(setting, host)| (setting, host.as_str()))
    }
}

/// Returns true if only this machine can reach the host.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']);
    host == "localhost" || address.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// When a disk counts as hanging or nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSettings {
    /// A write that takes longer than this counts as hanging.
    pub hangs_ms: u64,
    /// The disk counts as nearly full if less than this is free, and also less than `low_percent`.
    pub low_bytes: u64,
    /// Free share of the disk in percent; see `low_bytes`.
    pub low_percent: u8,
}

impl Default for DiskSettings {
    fn default() -> Self {
        let (hangs_ms, low_bytes) = (limits::DISK_HANGS_MS, limits::DISK_LOW_BYTES);
        Self { hangs_ms, low_bytes, low_percent: limits::DISK_LOW_PERCENT }
    }
}

impl DiskSettings {
    /// Limits for a nearly full disk.
    #[must_use]
    pub fn thresholds(&self) -> master::DiskThresholds {
        master::DiskThresholds { low_bytes: self.low_bytes, low_percent: self.low_percent }
    }
}

/// How programs that speak the lab's protocol are served.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabSettings {
    /// How long a lab worker may take for a job before the job is offered to another one too.
    pub answer_timeouts: AnswerTimeouts,
    /// Limit of lab workers that hold the same job at once.
    pub max_offers: u32,
    /// Configured classes that lab programs may run here, besides the built-in ones.
    pub allow: BTreeSet<String>,
}
