//! Events of a node. Some are published, and streams over HTTP read them all.

use std::sync::Arc;

use protocol::{Fact, Job, JobId, Member, NodeId, NodeLoad};

/// A change of this node's state, sent to all subscribers.
#[derive(Clone, Debug)]
pub enum NodeEvent {
    /// A job changed.
    Job {
        /// The fact that changed the job; `fact.rev` is the job's revision.
        fact: Arc<Fact>,
        /// The job right after the change.
        job: Arc<Job>,
    },
    /// All jobs of a batch have ended.
    BatchEnded {
        /// The batch.
        batch: JobId,
    },
    /// The ledger was replaced by a snapshot. The changes in between are not reported, so subscribers must read the state again.
    Restored,
    /// The leader changed.
    Leader {
        /// Term of the new leader.
        term: u64,
        /// The new leader.
        leader: NodeId,
        /// The previous leader, if known.
        previous: Option<NodeId>,
        /// How long this node knew of no leader.
        gap_ms: u64,
    },
    /// This node lost contact with a leader that has a majority, or regained it.
    Quorum {
        /// Whether there is contact now.
        quorum: bool,
    },
    /// The members or their loads changed.
    Nodes {
        /// The roster, as last received from the leader.
        roster: Arc<Vec<NodeLoad>>,
        /// The members.
        members: Arc<Vec<Member>>,
    },
}
