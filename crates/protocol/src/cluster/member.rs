//! A node as the others know it: identity, capabilities and load.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

use crate::ids::{AttemptRef, Boot, NodeId};
use crate::job::JobSpec;
use crate::recodex::{self, Evaluation, HeaderPool};
use crate::stored_file::FileSum;

/// The beginning of a leader's work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderTerm {
    /// The leader.
    pub node: NodeId,
    /// Its name, which is known here even after the node has left.
    pub name: String,
    /// Its term.
    pub term: u64,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// Time without a leader before, as the new one saw it, rounded up to a tick. `None`: not known, for example after a start of all nodes.
    pub silent_ms: Option<u64>,
}

/// A member of the cluster, replicated in the ledger. Host names in the addresses are resolved at each connection attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub id: NodeId,
    /// Number in the order of joining; the founder is 1. Assigned by the ledger; 0 in a request.
    pub number: u32,
    /// The latest known boot number.
    pub boot: Boot,
    /// The name for display. Unique among members.
    pub name: String,
    /// `HOST:PORT` of its HTTP.
    pub http: String,
    /// `HOST:PORT` of its consensus link.
    pub link: String,
    /// `HOST:PORT` of its broker link.
    pub broker: String,
}

impl Member {
    /// The port of the HTTP address, for log lines.
    #[must_use]
    pub fn http_port(&self) -> Option<u16> {
        self.http.rsplit(':').next()?.parse().ok()
    }
}

/// Capabilities of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Number of jobs that the node runs at once.
    pub slots: u32,
    /// Classes that the node runs itself.
    pub classes: BTreeSet<String>,
    /// Capability headers; one name may have several values.
    pub headers: BTreeMap<String, BTreeSet<String>>,
    /// Countable resources, in thousandths.
    pub resources: BTreeMap<String, u64>,
    /// Whether the node takes no new attempts.
    pub draining: bool,
    /// Number of lab workers attached to this node, by the one class that each serves. Each holds one attempt at a time.
    pub lab_workers: BTreeMap<String, u32>,
    /// ReCodEx workers attached to this node, grouped by equal headers. Each holds one attempt at a time.
    pub pools: BTreeMap<u32, HeaderPool>,
}

impl Offer {
    /// Number of the node's own slots that are in use while it holds attempts of these classes. A lab worker of the
    /// class is used first.
    #[must_use]
    pub fn own_slots_in_use<'a>(&self, held: impl Iterator<Item = &'a str>) -> u32 {
        let mut by_class: BTreeMap<&str, u32> = BTreeMap::new();
        for class in held.filter(|class| self.takes_own_slot(class)) {
            *by_class.entry(class).or_default() += 1;
        }
        by_class.iter().map(|(class, count)| count.saturating_sub(self.workers_for(class))).sum()
    }

    /// Whether an attempt of this class needs one of the node's own slots if no attached worker has it. True also for
    /// an empty class, which means that the class is no longer known.
    #[must_use]
    pub fn takes_own_slot(&self, class: &str) -> bool {
        class.is_empty() || self.runs_itself(class)
    }

    /// Number of attached workers that serve this class (or belong to the pool that is given in its place), busy or not.
    #[must_use]
    pub fn workers_for(&self, class: &str) -> u32 {
        match recodex::pool_number(class) {
            Some(number) => self.pools.get(&number).map_or(0, |pool| pool.workers),
            None => self.lab_workers.get(class).copied().unwrap_or(0),
        }
    }

    /// Number of all attached workers, busy or not.
    #[must_use]
    pub fn attached_workers(&self) -> u32 {
        self.lab_workers.values().sum::<u32>() + self.pools.values().map(|pool| pool.workers).sum::<u32>()
    }

    /// The pools whose workers can run this evaluation, ordered by number. As in the original ReCodEx broker, the
    /// free worker that registered first gets the work.
    #[must_use]
    pub fn pools_for(&self, evaluation: &Evaluation) -> Vec<u32> {
        let can_run = |pool: &HeaderPool| {
            pool.workers > 0 && recodex::matches_headers(&evaluation.headers, &pool.headers)
        };
        self.pools.iter().filter(|(_, pool)| can_run(pool)).map(|(number, _)| *number).collect()
    }

    /// Whether the node or one of its attached workers could ever run this job. Checks only the class, and for an
    /// evaluation the headers.
    #[must_use]
    pub fn can_run(&self, spec: &JobSpec) -> bool {
        match &spec.extensions.recodex {
            Some(evaluation) => {
                self.pools.values().any(|pool| recodex::matches_headers(&evaluation.headers, &pool.headers))
            }
            None => self.serves(&spec.class),
        }
    }

    /// Whether the node runs this class itself.
    #[must_use]
    pub fn runs_itself(&self, class: &str) -> bool {
        self.classes.contains(class)
    }

    /// Whether the node or one of its attached workers serves this class.
    #[must_use]
    pub fn serves(&self, class: &str) -> bool {
        self.runs_itself(class) || self.workers_for(class) > 0
    }

    /// All classes that the node or its attached workers serve.
    pub fn served_classes(&self) -> impl Iterator<Item = &str> {
        let attached = self.lab_workers.keys().filter(|class| !self.classes.contains(*class));
        let evaluations = (!self.pools.is_empty()).then_some(recodex::CLASS);
        self.classes.iter().chain(attached).map(String::as_str).chain(evaluations)
    }

    /// Whether jobs can reserve something on the node.
    #[must_use]
    pub fn has_reservations(&self) -> bool {
        !self.headers.get(RESERVES_HEADER).is_some_and(|values| values.contains("none"))
    }

    /// Amount of a resource in thousandths. 0 if the node does not have it.
    #[must_use]
    pub fn resource_milli(&self, name: &str) -> u64 {
        self.resources.get(name).copied().unwrap_or(0)
    }

    /// Whether the node itself may run this class for jobs that were submitted without a token.
    #[must_use]
    pub fn is_open_without_token(&self, class: &str) -> bool {
        self.headers.get(LAB_HEADER).is_some_and(|open| open.contains(class))
    }

    /// Whether the node has reported that it does not have the job's `workdir`.
    #[must_use]
    pub fn lacks_folder(&self, spec: &JobSpec) -> bool {
        let Some(folder) = &spec.extensions.workdir else { return false };
        self.lacks_for(spec, LACKS_FOLDER_HEADER).is_some_and(|folders| folders.contains(folder))
    }

    /// A secret of the job that the node has failed to decrypt.
    #[must_use]
    pub fn lacking_secret<'a>(&self, job: &'a JobSpec) -> Option<&'a String> {
        use crate::secret::{LACKS_SECRET_HEADER, SecretName};
        let digest = |name: &str| SecretName::new(&job.submitter, name).digest();
        let lacks = |name: &&String| {
            self.headers.get(LACKS_SECRET_HEADER).is_some_and(|all| all.contains(&digest(name)))
        };
        job.extensions.secrets.iter().find(lacks)
    }

    /// Why the node has reported that it cannot give this file to the job. `None` if it has not.
    #[must_use]
    pub fn file_lack(&self, spec: &JobSpec, sum: FileSum) -> Option<FileLack> {
        let is_listed = |lack: &FileLack| {
            self.lacks_for(spec, lack.header()).is_some_and(|sums| sums.contains(&FileLack::value(sum)))
        };
        [FileLack::Missing, FileLack::NoRoom].into_iter().find(is_listed)
    }

    /// What this node lacks to start programs. `None` while it takes attempts.
    #[must_use]
    pub fn missing_resource(&self) -> Option<&str> {
        let missing = self.headers.get(LACKS_HEADER).filter(|_| self.draining)?;
        missing.first().map(String::as_str)
    }
}

/// The classes that lab programs must not name: classes that some node runs and that no operator has opened to the lab.
pub fn closed_classes<'a>(offers: impl Iterator<Item = &'a Offer>) -> BTreeSet<String> {
    let (mut served, mut open) = (BTreeSet::from(["sh", "python"]), BTreeSet::new());
    for offer in offers {
        for class in &offer.classes {
            served.insert(class.as_str());
            open.extend(offer.is_open_without_token(class).then_some(class.as_str()));
        }
    }
    served.difference(&open).map(|class| String::from(*class)).collect()
}

/// Header with which a node leaves the cores, memory and resources of its machine to another node there: `none`.
pub const RESERVES_HEADER: &str = "reserves";

/// Capability header with the classes that a node runs for jobs submitted without a token. Each such job requires
/// this header with its own class, so a node runs only what its operator has opened.
pub const LAB_HEADER: &str = "lab";

/// Header by which a node reports what it lacks to start programs. A header, because earlier versions can read
/// headers of other nodes.
pub const LACKS_HEADER: &str = "lacks";

/// Header by which a node reports that `/stop` works on it.
pub const CHAOS_HEADER: &str = "chaos";

/// Header that the leader adds to a node in the roster: the id of the job for which its resources are reserved.
pub const RESERVED_FOR_HEADER: &str = "reserved-for";

/// Header with the time at which the TLS certificate of a node expires, once that is near.
pub const CERTIFICATE_HEADER: &str = "tls-certificate-expiry";

/// Header with folders that jobs were to run in and that do not exist on the node.
pub const LACKS_FOLDER_HEADER: &str = "lacks-folder";

/// Why a node cannot give a stored file to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileLack {
    /// No node that answers has it.
    Missing,
    /// This node has no room for it.
    NoRoom,
}

impl FileLack {
    /// The header that lists such files.
    #[must_use]
    pub fn header(self) -> &'static str {
        match self {
            Self::Missing => "lacks-file",
            Self::NoRoom => "lacks-room-for-file",
        }
    }

    /// How a file stands in that header.
    #[must_use]
    pub fn value(sum: FileSum) -> String {
        alloc::format!("{:016x}", sum.short())
    }
}

/// Load of a node, measured in its own cgroup if it has one. Only integers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Used processor time in thousandths of a core.
    pub cpu_used_milli: u32,
    /// Available processor time (quota or number of cores) in thousandths of a core.
    pub cpu_total_milli: u32,
    /// Used memory.
    pub memory_used_bytes: u64,
    /// Available memory.
    pub memory_total_bytes: u64,
    /// Free space on the disk with the data directory.
    pub disk_free_bytes: u64,
    /// Size of that disk. 0: unknown.
    pub disk_total_bytes: u64,
    /// Share of the last ten seconds in which a process waited for a processor, per mille. 0 also if unknown.
    pub cpu_pressure_permille: u32,
    /// Share of the last ten seconds in which a process waited for memory, per mille. 0 also if unknown.
    pub memory_pressure_permille: u32,
}

/// Progress that a running attempt reports. Sent between nodes, never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The attempt.
    pub attempt: AttemptRef,
    /// Progress in thousandths.
    pub permille: u16,
    /// The reported text, at most [`crate::limits::PROGRESS_TEXT_BYTES`].
    pub text: String,
}

/// One node in the leader's roster. The roster is sent to every node, so that each can show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLoad {
    /// The node.
    pub id: NodeId,
    /// Whether the leader has heard from the node within [`crate::limits::LIVENESS_MS`].
    pub alive: bool,
    /// Its capabilities.
    pub offer: Offer,
    /// Its reported load.
    pub load: Load,
    /// Number of attempts that it holds or is about to get.
    pub running: u32,
    /// Reported progress of these attempts, at most [`crate::limits::PROGRESS_SHOWN`].
    pub progress: Vec<Progress>,
    /// The newest level that its program knows ([`crate::level`]). `None`: not reported to this leader yet.
    pub level: Option<u16>,
}

impl NodeLoad {
    /// Whether the node has reported its capabilities. A member that is only known from the ledger has not.
    #[must_use]
    pub fn has_reported(&self) -> bool {
        self.load.cpu_total_milli > 0 || self.level.is_some()
    }

    /// Whether the present run of the node has reported all that it does in a cluster of this level. A new node reports before it has
    /// the log, and so the level: those reports lack its name, its settings and its isolation.
    #[must_use]
    pub fn is_complete(&self, level: u16) -> bool {
        let knows_level = level < crate::node_names::LEVEL || self.offer.name().is_some();
        knows_level && self.level.is_some() && self.load.cpu_total_milli > 0
    }
}

/// The members that keep the cluster at this level although another one knows a higher level: they are silent, or their
/// program does not know it. Empty while no program knows more.
pub fn outdated_nodes<'a>(roster: impl Iterator<Item = &'a NodeLoad> + Clone, level: u16) -> Vec<NodeId> {
    if !roster.clone().any(|node| node.level > Some(level)) {
        return Vec::new();
    }
    let is_outdated = |node: &&NodeLoad| !node.alive || node.level.is_some_and(|known| known <= level);
    roster.filter(is_outdated).map(|node| node.id).collect()
}
