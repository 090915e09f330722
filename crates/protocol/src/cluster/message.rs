//! Messages of the broker link, to and from the leader. Every message names its session and its term; the receiver
//! ignores older ones. Leader and workers compare complete lists, so that lost messages do no harm.
//!
//! Compatibility: nodes with neighbouring versions of the program exchange these messages, in postcard encoding, which
//! has neither field names nor lengths. So no type here or in [`crate::request`] gets, loses or reorders fields. A message
//! grows by a new variant at the end of its type, sent only after the ledger has reached the level that names it
//! ([`crate::level`]).

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

use crate::ids::{AttemptRef, Boot, NodeId};
use crate::job::JobSpec;
use crate::job::outcome::Outcome;
use crate::job::states::LossCause;
use crate::member::{Load, NodeLoad, Offer, Progress};
use crate::replica::{LedgerStatus, WorkerSummary};
use crate::request::{Answer, Request};
use crate::update::TimeLimit;

/// A message with its sender, session and term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope<Body> {
    /// The sender.
    pub from: NodeId,
    /// The sender's boot number.
    pub boot: Boot,
    /// Number of the sender's connection to a leader, counted within its run. The leader answers in the same session,
    /// and ignores messages of lower ones.
    pub session: u64,
    /// The term that the message belongs to.
    pub term: u64,
    /// The content.
    pub body: Body,
}

/// A message from a node to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToMaster {
    /// A user's request that this node received.
    Forward(Forward),
    /// The complete state of the worker, sent every [`crate::limits::REPORT_MS`].
    Report(Box<WorkerReport>),
    /// The result of an attempt. Repeated until it is settled.
    Result {
        /// The attempt.
        attempt: AttemptRef,
        /// The result.
        outcome: Arc<Outcome>,
    },
    /// Takes the place of [`ToMaster::Report`] from [`crate::level::WORKERS_LEVEL`] on.
    ReportWithLedger(Box<WorkerReport>, LedgerStatus),
    /// Comes before a report if the node hears the leader. The report's echo cannot prove that if either has waited behind data.
    Hearing,
}

/// A user's request that is forwarded to the leader. After a change of the leader, it is sent again with the same number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    /// Number at this gateway in its current run, counted from [`crate::runs::RunId::request_base`].
    pub number: u64,
    /// The lowest number that is still open at this gateway.
    pub floor: u64,
    /// The request.
    pub request: Request,
}

/// The complete state of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerReport {
    /// Rises within a session.
    pub number: u64,
    /// Number of the last [`ExpectedAttempts`] received in this session. 0: none yet.
    pub last_answer: u64,
    /// Attempts that occupy a slot, whatever their state.
    pub held: Vec<AttemptRef>,
    /// Attempts in `held` that have not started: they wait for a slot or an attached worker, in this order.
    pub waiting: Vec<AttemptRef>,
    /// Attempts whose result is kept because the leader has not settled it yet.
    pub unsettled: Vec<AttemptRef>,
    /// Attempts to be assigned to another worker: an attached worker is late with them or gone, or the leader
    /// recalled them before they started.
    pub returned: Vec<(AttemptRef, LossCause)>,
    /// Capabilities of the node.
    pub offer: Offer,
    /// Load of the node.
    pub load: Load,
    /// The digest of the node's ledger: the present one from [`crate::level::DIGEST_LEVEL`] on, before that one in 1,000 entries.
    pub checkpoint: Option<LedgerCheckpoint>,
    /// Reported progress of attempts in `held`, at most [`crate::limits::PROGRESS_SHOWN`].
    pub progress: Vec<Progress>,
    /// Attempts in `held` that a ReCodEx worker has, with the number of its pool.
    pub pools: Vec<(AttemptRef, u32)>,
    /// The newest level that the node's program knows ([`crate::level`]).
    pub level: u16,
    /// The node's wall time in milliseconds since 1970.
    pub wall_ms: u64,
}

/// Digest of a ledger at one index. Equal ledgers have equal digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerCheckpoint {
    /// The digest covers all entries up to this index.
    pub index: u64,
    /// The digest.
    pub digest: u64,
}

/// A message from the leader to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToNode {
    /// The answer to each report, with the complete list of expected attempts.
    Expected(ExpectedAttempts),
    /// Run this attempt.
    Dispatch(Dispatch),
    /// The answer to a forwarded request.
    Forwarded {
        /// Number of the request.
        number: u64,
        /// The answer.
        answer: Answer,
    },
    /// A result is settled, so the worker can drop it.
    Settled {
        /// The attempt.
        attempt: AttemptRef,
        /// How the result was settled.
        verdict: ResultVerdict,
    },
    /// Another node could start these attempts now: return those that have not started.
    Recall {
        /// The attempts.
        attempts: Vec<AttemptRef>,
    },
    /// The node's ledger has diverged from that of a majority: the node must stop.
    Diverged {
        /// Index of the checkpoint that differs.
        index: u64,
    },
    /// Takes the place of [`ToNode::Expected`] for a node that is to forward requests. The roster has only the node's own line.
    ExpectedWithSummary(ExpectedAttempts, Box<WorkerSummary>),
    /// Comes before the answer to a report: all that the leader has from this node and has yet to commit. It need not be repeated.
    Pending {
        /// Numbers of requests.
        requests: Vec<u64>,
        /// Attempts with a result.
        results: Vec<AttemptRef>,
    },
    /// Data is on its way from this node to the leader, or from the leader to a replica. Requests may wait behind it.
    Transferring,
    /// The node has had a newer run or session than this one, so its disk has gone back: the node must stop.
    OldDisk,
    /// Comes before the answer to a report, if the node has attempts of [updated](crate::update) jobs: the limits of all these.
    TimeLimits {
        /// [`ExpectedAttempts::number`] of that answer.
        number: u64,
        /// The attempts with their limits.
        limits: Vec<(AttemptRef, TimeLimit)>,
    },
}

/// All attempts that a worker should hold, according to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedAttempts {
    /// Rises within a session.
    pub number: u64,
    /// Number of the report that this answers.
    pub report: u64,
    /// Attempts that are assigned to this worker and still needed. The worker ends all others.
    pub expected: Vec<AttemptRef>,
    /// The leader's roster.
    pub roster: Vec<NodeLoad>,
}

/// An attempt for a worker. The leader sends it only after it has applied the command that assigns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dispatch {
    /// The attempt.
    pub attempt: AttemptRef,
    /// The term that assigned the attempt. Together with the attempt's number it is the fencing token.
    pub term: u64,
    /// The specification of the job.
    pub spec: Arc<JobSpec>,
}

/// How the leader settled a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultVerdict {
    /// Recorded as the end of the job or of the attempt.
    Recorded,
    /// Another attempt had ended the job, or the job was cancelled.
    Superseded,
    /// The ledger does not contain the job or the attempt.
    Forgotten,
}
