//! Requests to the event loop, its replies, and the events that it sends.

pub use pubsub::NodeEvent;
pub use worker::RequestOutcome;

use std::sync::Arc;

use master::Ledger;
use protocol::{CallLoss, ClusterId, Job, JobId, Load, Member, NodeId, NodeLoad, Request, WorkerSummary};
use tokio::sync::oneshot;

/// A request to the event loop. When the node stops, the reply channel is dropped without a reply.
#[derive(Debug)]
pub enum NodeRequest {
    /// Sends a request to the leader. The gateway repeats it, also to a new leader, until it is answered or its time is over.
    Request {
        /// The request.
        request: Request,
        /// Whether the reply should contain the job that the request creates or finds.
        with_job: bool,
        /// Channel for the reply. Dropped without a reply when the node stops: the outcome is then unknown.
        reply: oneshot::Sender<RequestReply>,
    },
    /// Waits until a job has ended. Replies at once if it has ended already.
    Ended {
        /// The job.
        job: JobId,
        /// Channel for the job. Dropped without a reply when the node stops or its ledger does not hold the job.
        reply: oneshot::Sender<JobSnapshot>,
    },
    /// Reads this node's state.
    View {
        /// Whether a majority must first confirm that this state is the newest.
        linearizable: bool,
        /// Channel for the state. Dropped without a reply when the node stops or no majority confirms the state in time.
        reply: oneshot::Sender<NodeView>,
    },
    /// Reads the digest of this node's ledger at a log index.
    Digest {
        /// The digest is taken after this entry. `None`: after the last applied entry.
        index: Option<u64>,
        /// Channel for the digest.
        reply: oneshot::Sender<LedgerDigest>,
    },
    /// Reads the changed time limits that hold for the attempts of this node.
    TimeLimits {
        /// Channel for the attempts with their limits.
        reply: oneshot::Sender<Vec<(protocol::AttemptRef, protocol::TimeLimit)>>,
    },
    /// Makes a snapshot now, and deletes the files of the log that are not needed then.
    Shrink {
        /// Told when that is done. Dropped without a reply when the snapshot fails or the node stops.
        reply: oneshot::Sender<()>,
    },
    /// Reports what became of calls to webhooks. There is no reply.
    CallsSettled {
        /// Numbers of the calls that the receiver has settled: it took them, or their address is gone.
        delivered: Vec<u64>,
        /// Numbers of calls that cannot be made, with the reason.
        lost: Vec<(u64, CallLoss)>,
    },
}

impl NodeRequest {
    /// Refuses a request for the leader, so that its client knows that nothing was done. Returns other requests.
    pub(crate) fn refuse_write(self) -> Option<Self> {
        let Self::Request { reply, .. } = self else { return Some(self) };
        let outcome = RequestOutcome::NoQuorum { handed_over: false };
        // An error means that the client is gone.
        let _ = reply.send(RequestReply { outcome, snapshot: None });
        None
    }
}

/// Digest of this node's ledger at one log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerDigest {
    /// Newest log index that this node has applied.
    pub applied: u64,
    /// The digest. `None` if the index is not applied yet, or is so old that its digest is no longer kept.
    pub digest: Option<u64>,
}

/// Reply to [`NodeRequest::Request`].
#[derive(Debug)]
pub struct RequestReply {
    /// The leader's answer, or the reason why there is none.
    pub outcome: RequestOutcome,
    /// The created or found job, as this node's ledger holds it. `None` if the sender did not ask for it, if the request accepted
    /// no single job, if the job has left the ledger, or if this node did not apply it in time.
    pub snapshot: Option<JobSnapshot>,
}

/// One job of this node's ledger, with the members that give its nodes their names. Shares no other part of the ledger, so the
/// ledger need not copy data when it changes.
#[derive(Clone, Debug)]
pub struct JobSnapshot {
    /// The job at the time of the reply.
    pub job: Arc<Job>,
    /// The members at the same time.
    pub members: Arc<Vec<Member>>,
}

impl JobSnapshot {
    /// The name of a node, or its id if it is no member.
    #[must_use]
    pub fn node_name(&self, id: NodeId) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    }
}

/// Consistent snapshot of this node's state. Immutable, and cheap to take because it shares its data.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The replicated state.
    pub ledger: Ledger,
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Id of this node.
    pub node: NodeId,
    /// The node that founded the cluster.
    pub founder: NodeId,
    /// The leader, if this node knows one.
    pub leader: Option<NodeId>,
    /// Current term.
    pub term: u64,
    /// Newest committed log index that this node knows of.
    pub commit: u64,
    /// Newest log index that this node has applied.
    pub applied: u64,
    /// Voters of the last completed configuration. During a change, those of the previous configuration.
    pub voters: Vec<NodeId>,
    /// Learners of the current configuration.
    pub learners: Vec<NodeId>,
    /// The roster, as last received from the leader.
    pub roster: Arc<[NodeLoad]>,
    /// The members that keep the log. `None`: all do.
    pub replicas: Option<Vec<NodeId>>,
    /// The leader's summary, while this node forwards requests. `ledger` is then old or empty.
    pub summary: Option<Arc<WorkerSummary>>,
    /// Whether the leader sends this node no log.
    pub is_outside: bool,
    /// Whether the roster comes from the present leader, not from an earlier one.
    pub roster_is_new: bool,
    /// The load of this node, as it last measured it.
    pub load: Load,
    /// How many milliseconds this node has been without a leader that has a majority; 0 while there is one.
    pub leaderless_ms: u64,
    /// Whether this node is about to exit.
    pub leaving: bool,
}

impl NodeView {
    /// All members. A node that forwards knows only some replicas and itself.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        let of_ledger = self.summary.is_none().then(|| self.ledger.members());
        of_ledger.into_iter().flatten().chain(self.summary.iter().flat_map(|summary| summary.members()))
    }

    /// One of [`NodeView::members`].
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        match &self.summary {
            Some(summary) => summary.members().find(|member| member.id == id),
            None => self.ledger.member(id),
        }
    }

    /// Whether the cluster accepts jobs.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.summary.as_ref().map_or(self.ledger.is_open(), |summary| summary.cluster.is_open)
    }

    /// Whether this node is in contact with a leader that has a majority.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.leader.is_some() && self.leaderless_ms == 0
    }
}
