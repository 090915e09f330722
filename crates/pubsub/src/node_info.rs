//! Status of a node as last reported by its event loop, and the four kinds of node information made from it. Some
//! come from the kernel's files; missing values are `None`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use protocol::{Boot, ClusterId, Load, Member, NodeId, Offer};
use serde::Serialize;

use crate::JsonFormats;

/// `HOST:PORT` where each node publishes, with the run of the node that reported the address.
pub(crate) type PublisherAddresses = BTreeMap<NodeId, (Boot, String)>;

/// Status of a node at one moment. Cheap to compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeStatus {
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: u64,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    pub(crate) voter: bool,
    /// Whether this node collects what the others publish. In a cluster with workers only the leader does.
    pub(crate) subscribes: bool,
    /// Changes of jobs up to this log index are older than every subscription here.
    pub(crate) quiet_index: u64,
    /// Attempts running on this node.
    pub(crate) running: usize,
    /// Queued jobs of the whole cluster, as far as this node has applied the log.
    pub(crate) queued: u64,
    pub(crate) offer: Arc<Offer>,
    pub(crate) members: Arc<Vec<Member>>,
    pub(crate) addresses: Arc<PublisherAddresses>,
}

impl NodeStatus {
    /// Returns the name of a node, or its id if it is not a member.
    pub(crate) fn name(&self, id: NodeId) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    }
}

/// Information that does not change during a run.
#[derive(Clone, Debug)]
pub(crate) struct LocalInfo {
    pub(crate) cluster: ClusterId,
    pub(crate) member: Member,
    /// `HOST:PORT` where this node publishes.
    pub(crate) pubsub_address: String,
}

/// Identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CommonInfo {
    cluster: String,
    name: String,
    version: &'static str,
    addresses: BTreeMap<&'static str, String>,
}

impl CommonInfo {
    pub(crate) fn of(me: &LocalInfo) -> Self {
        let Member { name, http, link, broker, .. } = me.member.clone();
        let addresses =
            [("http", http), ("link", link), ("broker", broker), ("pub", me.pubsub_address.clone())].into();
        Self { cluster: me.cluster.to_string(), name, version: env!("CARGO_PKG_VERSION"), addresses }
    }
}

/// Capabilities of a node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct StaticInfo {
    cores: usize,
    memory_bytes: u64,
    kernel: String,
    slots: u32,
    headers: BTreeMap<String, BTreeSet<String>>,
    resources: serde_json::Value,
    classes: BTreeSet<String>,
}

impl StaticInfo {
    /// Whether this still describes the node's offer and memory.
    pub(crate) fn is_of(&self, status: &NodeStatus, memory_bytes: u64) -> bool {
        let offer = &status.offer;
        (self.memory_bytes, self.slots, &self.classes) == (memory_bytes, offer.slots, &offer.classes)
            && self.headers.iter().eq(published_headers(offer))
    }

    pub(crate) fn of(status: &NodeStatus, load: &Load, formats: &JsonFormats) -> Self {
        let offer = &status.offer;
        let mut headers: BTreeMap<_, _> =
            published_headers(offer).map(|(name, values)| (name.clone(), values.clone())).collect();
        if (formats.is_private)() {
            headers.remove(protocol::LACKS_FOLDER_HEADER);
        }
        Self {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: load.memory_total_bytes,
            kernel: kernel(Path::new("/")),
            slots: offer.slots,
            headers,
            resources: (formats.amounts)(&offer.resources),
            classes: offer.classes.clone(),
        }
    }
}

/// The headers without those that only carry the node's name, machine and settings to the leader.
fn published_headers(offer: &Offer) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
    let is_internal = |name: &str| {
        protocol::node_names::HEADERS.contains(&name)
            || protocol::shared_settings::HEADERS.contains(&name)
            || protocol::accounts::is_header(name)
            || name == protocol::hung_folders::HEADER
            || name == protocol::closed_folders::HEADER
            || name == protocol::workdir_id::HEADER
    };
    offer.headers.iter().filter(move |(name, _)| !is_internal(name))
}

/// Load of a node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct DynamicInfo {
    cpu_percent: u64,
    cpu_used_milli: u32,
    cpu_total_milli: u32,
    memory_used_bytes: u64,
    memory_total_bytes: u64,
    pressure: RecentPressure,
    running: usize,
    queued: u64,
}

impl DynamicInfo {
    pub(crate) fn of(status: &NodeStatus, load: &Load) -> Self {
        Self {
            cpu_percent: u64::from(load.cpu_used_milli) * 100 / u64::from(load.cpu_total_milli.max(1)),
            cpu_used_milli: load.cpu_used_milli,
            cpu_total_milli: load.cpu_total_milli,
            memory_used_bytes: load.memory_used_bytes,
            memory_total_bytes: load.memory_total_bytes,
            pressure: pressure(Path::new("/")),
            running: status.running,
            queued: status.queued,
        }
    }
}

/// Role of a node in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ClusterRoleInfo {
    role: &'static str,
    leader: Option<String>,
    term: u64,
    commit_index: u64,
    applied_index: u64,
    voter: bool,
    stopped: bool,
    draining: bool,
}

impl ClusterRoleInfo {
    pub(crate) fn of(status: &NodeStatus, me: &LocalInfo, stopped: bool) -> Self {
        Self {
            role: if status.leader == Some(me.member.id) { "leader" } else { "worker" },
            leader: status.leader.map(|id| status.name(id)),
            term: status.term,
            commit_index: status.commit,
            applied_index: status.applied,
            voter: status.voter,
            stopped,
            draining: status.offer.draining,
        }
    }
}

/// Share of the last ten seconds in which a task waited for a resource, in percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct RecentPressure {
    cpu: Option<f64>,
    memory: Option<f64>,
    io: Option<f64>,
}

/// Returns the machine's pressure from the files below `root` (`/`).
pub(crate) fn pressure(root: &Path) -> RecentPressure {
    let of = |name: &str| some_avg10(&fs::read_to_string(root.join("proc/pressure").join(name)).ok()?);
    RecentPressure { cpu: of("cpu"), memory: of("memory"), io: of("io") }
}

/// Reads the value from a line such as `some avg10=0.12 avg60=…`.
fn some_avg10(text: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix("some "))?;
    let avg10 = line.split_whitespace().find_map(|word| word.strip_prefix("avg10="))?;
    avg10.parse().ok().filter(|percent: &f64| percent.is_finite())
}

/// Returns the kernel's name and version, such as `Linux 6.1.0`, from the files below `root`.
pub(crate) fn kernel(root: &Path) -> String {
    let of = |name: &str| fs::read_to_string(root.join("proc/sys/kernel").join(name)).unwrap_or_default();
    format!("{} {}", of("ostype").trim(), of("osrelease").trim()).trim().to_string()
}

#[cfg(test)]
mod host_tests {
    use super::*;

    #[test]
    fn the_name_and_machine_of_a_node_are_not_published_as_headers() {
        let mut offer = Offer::default();
        offer.headers.insert("node".into(), ["own".to_string()].into());
        offer.set_name("a".into());
        offer.set_machine("host".into(), "machine".into());
        offer.set_shared_settings(&Default::default());
        let names: Vec<&String> = published_headers(&offer).map(|(name, _)| name).collect();
        assert_eq!(names, ["node"]);
    }

    #[test]
    fn pressure_and_kernel_are_read_and_what_is_missing_is_none() {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        assert_eq!((pressure(root.path()), kernel(root.path())), (RecentPressure::default(), String::new()));
        put("proc/pressure/cpu", "some avg10=1.25 avg60=0.10 avg300=0.00 total=7\nfull avg10=9.00\n");
        put("proc/pressure/io", "full avg10=9.00\n");
        put("proc/sys/kernel/ostype", "Linux\n");
        put("proc/sys/kernel/osrelease", "6.1.0-x\n");
        assert_eq!(pressure(root.path()), RecentPressure { cpu: Some(1.25), memory: None, io: None });
        assert_eq!(kernel(root.path()), "Linux 6.1.0-x");
    }
}
