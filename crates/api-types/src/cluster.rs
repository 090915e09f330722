//! The cluster and its nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Number;

use crate::is_default;

objects! {
    /// Who has sent a request.
    pub struct Identity {
        /// Null if the token has no name, or none is needed.
        pub name: Option<String>,
        /// `read`, `own`, `submit` or `admin`.
        pub role: String,
    }

    /// The cluster as one node sees it.
    pub struct Status {
        pub cluster: String,
        /// The node that answers.
        pub node: String,
        pub role: String,
        pub leader: Option<String>,
        pub term: u64,
        pub commit_index: u64,
        pub applied_index: u64,
        /// Whether the node has contact with a leader that has a majority.
        pub quorum: bool,
        /// Whether the cluster accepts jobs.
        pub open: bool,
        /// Number of voters that must have been in sync once before the first job is accepted. Absent after that.
        #[serde(skip_serializing_if = "is_default")]
        pub expected_voters: Option<usize>,
        /// Why new jobs are refused although there is a leader: a lack of disk space or memory.
        #[serde(skip_serializing_if = "is_default")]
        pub refuses_jobs: Option<String>,
        pub voters: usize,
        /// The setting `cluster.voters` of this node.
        pub intended_voters: usize,
        /// The setting `cluster.replicas`. Nodes before 0.3.0 do not send it.
        pub intended_replicas: Option<usize>,
        /// How many voters may fail.
        pub losses_survived: usize,
        /// Rises by one when all nodes run the next version. It is 4 once all run 0.5.0.
        pub level: u16,
        /// The nodes that still run an older version than others. New features wait for them.
        #[serde(skip_serializing_if = "is_default")]
        pub outdated: Vec<String>,
        pub stopped: bool,
        pub rev: String,
        /// The last 20 leaders, newest first.
        pub leaders: Vec<Leader>,
        pub nodes: Vec<Node>,
        /// Number of jobs by state.
        pub jobs: BTreeMap<String, u64>,
        /// For how long the node has been without a leader that has a majority. Absent while it has one.
        #[serde(skip_serializing_if = "is_default")]
        pub leaderless_ms: u64,
        /// The nodes whose setting `limits` differs from the leader's.
        #[serde(skip_serializing_if = "is_default")]
        pub other_limits: Vec<String>,
        /// The kinds of receivers of alerts to which the last call has failed: `webhook`, `mail` or `heartbeat`.
        #[serde(skip_serializing_if = "is_default")]
        pub failing_receivers: Vec<String>,
        /// The first schedules that make no jobs because their previous one does not end.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
    }

    /// One leader of the cluster.
    pub struct Leader {
        pub name: String,
        pub term: u64,
        pub since: String,
        /// Time without a leader before. Null if that is not known.
        pub silent_ms: Option<u64>,
    }

    /// A member of the cluster.
    pub struct Node {
        pub id: String,
        pub name: String,
        /// Its number in log lines: `Container 2`. Nodes before 0.3.0 do not send it.
        pub number: Option<u32>,
        /// Rises with each start of the node. Nodes before 0.4.0 do not send it.
        #[serde(skip_serializing_if = "is_default")]
        pub starts: Option<u64>,
        pub url: String,
        /// The host name of its machine. Absent until all nodes run 0.5.0.
        #[serde(skip_serializing_if = "is_default")]
        pub host: Option<String>,
        /// A text that only the nodes of one machine have in common. Absent until all nodes run 0.5.0.
        #[serde(skip_serializing_if = "is_default")]
        pub machine: Option<String>,
        /// `leader` or `worker`.
        pub role: String,
        pub voter: bool,
        /// Whether it keeps the log and the history. Nodes before 0.3.0 do not send it: there, all do.
        pub replica: Option<bool>,
        /// Whether it only runs jobs: it is never a replica, and is removed when it leaves or is lost. Absent if not.
        #[serde(skip_serializing_if = "is_default")]
        pub ephemeral: bool,
        /// Whether it answers the leader or, without a leader, the node that is asked.
        pub alive: bool,
        /// When a silent node was last known to be alive. Absent if that was before the asked node started.
        #[serde(skip_serializing_if = "is_default")]
        pub silent_since: Option<String>,
        pub stopped: bool,
        pub draining: bool,
        /// Whether `/stop` works on it, as far as known.
        pub chaos: bool,
        /// What it lacks for running programs. Such a node gets no jobs.
        #[serde(skip_serializing_if = "is_default")]
        pub lacks: Option<String>,
        /// Its cores, in thousandths. Absent while they are unknown, and before 0.4.0.
        #[serde(skip_serializing_if = "is_default")]
        pub cpu_total_milli: u32,
        pub cpu_percent: u32,
        pub memory_used_bytes: u64,
        pub memory_total_bytes: u64,
        /// Of the file system of its data folder, as last reported to a leader. So are the other two figures
        /// of the disk.
        pub disk_free_bytes: u64,
        pub disk_total_bytes: u64,
        pub disk_nearly_full: bool,
        /// Why it cannot write to its disk, if it takes no part for that reason.
        #[serde(skip_serializing_if = "is_default")]
        pub disk_error: Option<String>,
        /// When its TLS certificate expires or has expired. Absent until that time is near.
        #[serde(skip_serializing_if = "is_default")]
        pub certificate_expires_at: Option<String>,
        pub slots: u32,
        pub running: u32,
        pub classes: BTreeSet<String>,
        /// Whether it isolates all its programs.
        #[serde(skip_serializing_if = "is_default")]
        pub isolates: bool,
        /// The Unix group whose members' jobs run there under their own accounts.
        #[serde(skip_serializing_if = "is_default")]
        pub accounts: Option<String>,
        /// What it lacks to run the programs of any member.
        #[serde(skip_serializing_if = "is_default")]
        pub accounts_lack: Option<String>,
        /// The images that jobs can run in.
        #[serde(skip_serializing_if = "is_default")]
        pub images: Vec<String>,
        pub headers: BTreeMap<String, BTreeSet<String>>,
        pub resources: BTreeMap<String, Number>,
        /// Absent until all nodes run 0.6.0.
        #[serde(skip_serializing_if = "is_default")]
        pub resources_free: BTreeMap<String, Number>,
        #[serde(skip_serializing_if = "is_default")]
        pub resources_reserved: BTreeMap<String, Number>,
        /// That of its program. A node knows only its own.
        pub version: Option<String>,
        /// Processor load in the last minutes, one value for each ten seconds, oldest first. Only in the list of nodes.
        #[serde(skip_serializing_if = "is_default")]
        pub recent_cpu_percent: Option<Vec<u32>>,
        /// The same for the memory in use.
        #[serde(skip_serializing_if = "is_default")]
        pub recent_memory_percent: Option<Vec<u32>>,
        /// True if it is `alive` only because a new leader assumes so, and has not answered that leader yet.
        /// This lasts 3 s at most.
        #[serde(skip_serializing_if = "is_default")]
        pub unconfirmed: bool,
        /// Whether a user drains it and it has no jobs left. Nodes before 0.5.0 do not send it.
        #[serde(skip_serializing_if = "is_default")]
        pub drained: Option<bool>,
        /// Settings that must be equal on all nodes, and in which it differs from the leader; for `limits` see `other_limits` of the
        /// status. Absent for an ephemeral node, until both have reported theirs, and until all nodes run 0.5.0.
        #[serde(skip_serializing_if = "is_default")]
        pub other_settings: Option<Vec<String>>,
        /// Whether the leader has its whole report. Until then its size, slots, classes and settings may be missing. Nodes before 0.6.0
        /// do not send it.
        #[serde(skip_serializing_if = "is_default")]
        pub reported: Option<bool>,
    }

    /// What the loss of each node would mean now.
    pub struct Losses {
        /// The nodes that answer, in order of joining.
        pub items: Vec<NodeLoss>,
        /// Whether there are too many jobs, or kinds of jobs, to look at all: `stranded` may be too low.
        pub partial: bool,
        pub rev: String,
    }

    /// What would happen if one node failed now.
    pub struct NodeLoss {
        pub node: String,
        /// Whether a new leader would be needed.
        pub election: bool,
        /// Whether a majority of the voters would still answer.
        pub keeps_majority: bool,
        /// Slots of the other nodes that take jobs.
        pub slots_left: u64,
        /// Jobs that run on it.
        pub running: u64,
        /// Those of them that another node could run again.
        pub moving: u64,
        /// Those of them that would fail, because they run at most once.
        pub failing: u64,
        /// Running and waiting jobs that no other node could run.
        pub stranded: u64,
        /// What the other nodes lack for the first of these.
        pub why: Option<String>,
    }

    /// All members in order of joining, and the last leaders.
    pub struct Nodes {
        pub items: Vec<Node>,
        pub leaders: Vec<Leader>,
        pub rev: String,
    }

    /// What was done to a node.
    pub struct NodeChange {
        #[serde(skip_serializing_if = "is_default")]
        pub draining: Option<bool>,
        #[serde(skip_serializing_if = "is_default")]
        pub forgotten: Option<bool>,
        pub node: String,
        /// The path that a restart executes.
        #[serde(skip_serializing_if = "is_default")]
        pub program: Option<String>,
        #[serde(skip_serializing_if = "is_default")]
        pub restarting: Option<bool>,
        #[serde(skip_serializing_if = "is_default")]
        pub stopped: Option<bool>,
        /// The version of `program`.
        #[serde(skip_serializing_if = "is_default")]
        pub version: Option<String>,
        /// The schedules that are bound to a forgotten node, and to no other member.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
    }

    /// The digest of a node's ledger. It is equal on all nodes at the same index.
    pub struct Digest {
        pub digest: String,
        pub index: u64,
        pub node: String,
    }

    /// Whether requests have a reason to take long.
    pub struct TransferProgress {
        /// In the last 10 s, a large request was arriving at this node, or jobs or results were on their way between the nodes.
        pub transferring: bool,
    }

    /// The leader after a transfer.
    pub struct NewLeader {
        pub leader: Option<String>,
        pub term: u64,
    }

    /// A message that was published.
    pub struct Published {
        pub node: String,
        pub topic: String,
        pub number: u64,
        pub at: String,
    }
}

/// Time without a leader that counts as an ordinary election.
const ELECTION_MS: u64 = 10_000;

/// Returns true if a node has lacked a leader only briefly, and enough of all voters are alive to elect one.
#[must_use]
pub fn is_electing(leaderless_ms: u64, (alive, all): (usize, usize)) -> bool {
    (1..ELECTION_MS).contains(&leaderless_ms) && alive > all / 2
}

/// The nodes to which the job of a schedule is bound, by name or by its folder. Empty if it is not bound.
/// It needs no reports, so it also names nodes that are down or forgotten.
#[must_use]
pub fn bound_nodes(job: &protocol::JobExtensions) -> Vec<String> {
    let mut names = job.nodes.clone();
    if let Some(id) = job.workdir_id.as_ref().filter(|id| !id.is_by_path) {
        names = id.holders.iter().map(|holder| holder.node.clone()).collect();
        names.retain(|name| job.nodes.is_empty() || job.nodes.contains(name));
    }
    names.retain(|name| !job.exclude_nodes.contains(name));
    names
}

impl Node {
    /// Returns true if it is known to be alive, and not only assumed to be.
    #[must_use]
    pub fn answers(&self) -> bool {
        self.alive && !self.unconfirmed
    }

    /// Each resource in words: `gpu: 1 free, 3 reserved`. Nothing for a node that does not answer.
    #[must_use]
    pub fn resource_texts(&self) -> Vec<String> {
        let mut texts = Vec::new();
        if !self.answers() {
            return texts;
        }
        for (name, free) in &self.resources_free {
            if let Some(reserved) = self.resources_reserved.get(name) {
                texts.push(format!("{name}: {free} free, {reserved} reserved"));
            }
        }
        texts
    }
}

impl Status {
    /// How many voters are known to be alive.
    #[must_use]
    pub fn voters_answering(&self) -> usize {
        self.nodes.iter().filter(|node| node.voter && node.answers()).count()
    }

    /// How many voters are alive, and how many there are.
    #[must_use]
    pub fn voters_alive(&self) -> (usize, usize) {
        let voters = self.nodes.iter().filter(|node| node.voter);
        (voters.clone().filter(|node| node.alive).count(), voters.count())
    }

    /// Returns true during an ordinary election, which is no reason for alarm.
    #[must_use]
    pub fn is_electing(&self) -> bool {
        is_electing(self.leaderless_ms, self.voters_alive())
    }

    /// Returns true if there are enough nodes for five voters, but three are set.
    #[must_use]
    pub fn could_have_five_voters(&self) -> bool {
        self.nodes.len() >= 5 && self.voters == 3 && self.intended_voters == 3
    }

    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }
}
