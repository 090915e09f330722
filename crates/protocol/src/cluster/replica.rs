//! What nodes and the leader tell each other about copies of the ledger.
//!
//! A *replica* keeps log, ledger and history. In a cluster with more members than replicas, the others are *workers*: they run jobs,
//! and know of the cluster only what the leader's summary says.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, NodeId};
use crate::job::states::JobState;
use crate::member::Member;

/// What a node reports about its own ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerStatus {
    /// The last command that the ledger has applied. `None` while the history has gaps.
    pub complete_index: Option<u64>,
    /// The node needs a ledger, however many other replicas there are.
    pub is_wanted: bool,
    /// The node forwards new requests to a replica.
    pub forwards: bool,
    /// Earlier requests still read the ledger.
    pub is_in_use: bool,
}

/// What a node that forwards requests is told with each answer to a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSummary {
    /// The part that is the same for all nodes.
    pub cluster: Arc<ClusterSummary>,
    /// The node's record in the ledger. `None` if it is no member.
    pub member: Option<Member>,
    /// Whether a user drains the node.
    pub is_drained: bool,
}

impl WorkerSummary {
    /// The members that the summary names: replicas, and the node itself.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.cluster.replicas.iter().chain(&self.member)
    }
}

/// The state of the cluster, as far as a node needs it to find a replica, for its metrics, and for the lab's ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSummary {
    /// The last command that the leader has applied.
    pub index: u64,
    /// The level of the cluster.
    pub level: u16,
    /// Whether the cluster accepts jobs.
    pub is_open: bool,
    /// Number of jobs by state.
    pub jobs: BTreeMap<JobState, u64>,
    /// Calls to webhooks that wait.
    pub webhook_calls: u64,
    /// Number of members.
    pub members: u32,
    /// Number of members that are alive.
    pub members_alive: u32,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// Live replicas that answer requests: the leader, the other voters, then learners. At most [`crate::limits::SUMMARY_REPLICAS`].
    pub replicas: Vec<Member>,
    /// New jobs are refused because the voters lack disk space.
    pub lacks_disk_space: bool,
    /// New jobs are refused because a voter lacks memory.
    pub lacks_memory: bool,
    /// See [`crate::closed_classes`].
    pub closed_classes: BTreeSet<String>,
    /// Ids that the cluster had before it was recovered by hand.
    pub former_clusters: Vec<ClusterId>,
}
