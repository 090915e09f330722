//! The core of one node: its state machines, and the order in which they exchange messages.
//!
//! ```text
//!              ┌────────────────────────── node core ───────────────────────────┐
//!   Input ───▶ │ consensus ─Apply──▶ ledger ──Effect──▶ master (only while      │ ───▶ Output
//!   (message,  │     ▲                  │                 │  this node leads)   │   (message, write,
//!    tick,     │     └────── Entry ─────┼─────────────────┘                     │    run, kill, tell,
//!    synced…)  │                        └─▶ gateway      worker ◀─ ToNode       │    fact …)
//!              └────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The real `node` and the `simulator` drive this same code, so what the simulator tests is what runs.
//!
//! **Decides:** when a state machine receives which message; that nothing leaves the node before its entry is
//! applied; that a leader acts only after the first entry of its own term; that messages of another session or term
//! are ignored.
//! **May not touch:** clocks, files, sockets, threads, random sources (the seed is an argument); private state of the
//! state machines.
//! **Driven by:** [`NodeCore::handle`] for each input (peer messages first, at most one tick per iteration), then
//! [`NodeCore::process`]; after a write is on disk, [`Input::Synced`].
//! **Leaves out:** all I/O, and texts for people.

mod announcements;
mod apply;
mod attached;
mod batching;
mod core;
mod digests;
mod ephemeral;
mod leadership;
mod links;
mod messages;
mod old_disk;
mod payloads;
mod replica;
mod requests;
mod restart;
mod snapshots;
#[cfg(test)]
mod tests;
mod transfers;

pub use attached::AttachedEvent;
pub use core::NodeCore;
pub use protocol::Mutant;
pub use replica::LedgerUse;

use std::sync::Arc;

use master::{Ledger, MasterSettings};
use protocol::{
    AttemptRef, Boot, Dispatch, Envelope, Fact, Job, JobId, Load, LossCause, Member, NodeId, Offer, Outcome,
    Refusal, Request, ToMaster, ToNode,
};
pub use worker::{AnswerTimeouts, AttachedAction, HandedAttempts, MissingResources, WorkerId};

/// Settings of a node core.
#[derive(Clone, Debug)]
pub struct CoreSettings {
    /// This node as a member: id, boot number, name and addresses. The ledger assigns its member number.
    pub member: Member,
    /// A random number that is new at each start: see [`protocol::runs::RunId`].
    pub nonce: u32,
    /// This node is never a replica, and has itself removed from the members when it exits.
    pub is_ephemeral: bool,
    /// The node that founded the cluster: the only voter at the start of every log.
    pub founder: NodeId,
    /// Seed of all random numbers of the core.
    pub seed: u64,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: usize,
    /// Minimum election timeout in ticks without a message of the leader. The maximum is below twice that.
    pub election_ticks: usize,
    /// What this node offers as a worker.
    pub offer: Offer,
    /// How long lab workers have for a job.
    pub answer_timeouts: AnswerTimeouts,
    /// Silence after which a ReCodEx worker of this node counts as lost.
    pub recodex_timeout_ms: u64,
    /// What a leader decides by.
    pub master: MasterSettings,
    /// Limits of the ledger: the same on every node.
    pub ledger_limits: master::LedgerLimits,
    /// A rule that is broken on purpose, for tests in the simulator. `None` everywhere else.
    pub mutant: Option<Mutant>,
}

/// An event that the driver reports to the core.
#[derive(Clone, Debug)]
pub enum Input {
    /// One tick of `tick_ms` has passed, even if the driver notices it late.
    Tick,
    /// A consensus message from a peer.
    Peer(consensus::Message),
    /// Bytes of a long consensus message from this peer have arrived.
    PeerArriving(NodeId),
    /// Much data is arriving on the broker link, with reports or their answers behind it.
    BrokerArriving {
        /// The sender.
        from: NodeId,
        /// The session, which belongs to one term.
        session: u64,
    },
    /// The link to a peer ended.
    LinkClosed {
        /// The peer.
        peer: NodeId,
        /// True if the peer's kernel closed or refused the connection, so its process has probably ended. False after a timeout.
        process_ended: bool,
    },
    /// A message from a node to this node as the leader.
    ToMaster(Envelope<ToMaster>),
    /// A message from the leader to this node.
    ToNode(Envelope<ToNode>),
    /// Every write up to this number is on disk.
    Synced(u64),
    /// A user's request. [`Output::Reply`] answers it with the same id. Ids start at 1.
    Request {
        /// Identifies the request.
        request_id: u64,
        /// The request.
        request: Request,
    },
    /// A user's read that must see every write acknowledged before it. [`Output::ReadReady`] answers it with the same id.
    Read {
        /// Identifies the read.
        request_id: u64,
    },
    /// The executor reports that an attempt has ended.
    Ended {
        /// The attempt.
        attempt: AttemptRef,
        /// The result.
        outcome: Outcome,
    },
    /// The program of an attempt could not start ([`Input::Lacks`] has said why) or was killed, which is not the job's fault.
    Returned {
        /// The attempt.
        attempt: AttemptRef,
        /// The reason.
        cause: LossCause,
    },
    /// What this node lacks to start programs has changed.
    Lacks(worker::MissingResources),
    /// This node has these images now.
    Images(std::collections::BTreeSet<String>),
    /// Whether this node has uv now.
    Uv(bool),
    /// How long this node stays, and which large files it has.
    Hints(protocol::placement_hints::PlacementHints),
    /// An event of a worker that is attached to this node.
    Attached(WorkerId, AttachedEvent),
    /// A ReCodEx worker that counted as lost returned a result.
    LateResult {
        /// The attempt.
        attempt: AttemptRef,
        /// The result.
        outcome: Outcome,
    },
    /// What became of calls that [`Output::Call`] asked for. Each is named once; there may be several reports.
    CallsSettled {
        /// Numbers of the calls that the receiver has settled: it took them, or their address is gone.
        delivered: Vec<u64>,
        /// Numbers of calls that cannot be made, with the reason.
        lost: Vec<(u64, protocol::CallLoss)>,
    },
    /// Withdraws a submission. The submission itself gets no answer any more. This request is answered once the withdrawal is decided.
    Withdraw {
        /// Identifies this request.
        request_id: u64,
        /// The request id of the submission.
        submission_id: u64,
        /// The job of the submission.
        job: JobId,
    },
    /// A new measurement of this node's load.
    Load(Load),
    /// When this node's certificate expires, in milliseconds since 1970. `None` until that time is near.
    CertificateExpiry(Option<u64>),
    /// The names that have the role `own` in this node's token file.
    OwnNames(std::sync::Arc<std::collections::BTreeSet<String>>),
    /// See [`protocol::accounts::AccountRules::own_unless`].
    OwnUnless(Option<std::sync::Arc<std::collections::BTreeSet<String>>>),
    /// The progress that programs on this node report: a complete list.
    Progress(Vec<protocol::Progress>),
    /// A snapshot begun by [`NodeCore::begin_snapshot`] is safe on disk. The log before it may leave memory, except for a margin.
    SnapshotSafe {
        /// Position of the snapshot.
        base: consensus::SnapshotMeta,
        /// Bytes of the earlier log that stay in memory for peers that are slightly behind.
        margin_bytes: u64,
    },
    /// The snapshot requested by [`Output::Fetch`] is complete, checked and safe on disk.
    SnapshotFetched {
        /// Log index of the snapshot.
        index: u64,
        /// The ledger in the snapshot.
        ledger: Box<Ledger>,
    },
    /// The snapshot could not be fetched. The leader will offer one again.
    SnapshotLost {
        /// Log index of the snapshot.
        index: u64,
    },
    /// The wait for more commands ([`NodeCore::is_batching`]) has been long enough: the leader proposes the waiting ones.
    BatchReady,
    /// True if the queue of unwritten job history is too long, so that this node, as the leader, must accept no new jobs.
    Overloaded(bool),
    /// The event loop was late by more than an election timeout, so another leader may have been elected meanwhile.
    LoopLate,
    /// The process is to exit: it may do so once [`NodeCore::may_exit`] returns true, or when its time limit is over.
    Drain,
    /// The process is to exit and the time limit for running attempts is over: ends them all and returns them to the leader.
    GiveUp,
    /// The node is to restart while its attempts go on: it may do so once [`NodeCore::may_restart`] returns true, or when its time
    /// limit is over. Until then it starts no attempt.
    Restart,
    /// True if the disk hangs, false if it works again. A leader with a hanging disk assigns no more work and
    /// transfers leadership.
    DiskHangs(bool),
    /// The driver had to end the current session of the broker link. A new session begins, and all state is reported again.
    SessionLost,
}

/// An action for the driver. Actions are executed in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send this to a peer on the consensus link.
    Peer(consensus::Message),
    /// Write this to disk, in the order of these outputs, then report [`Input::Synced`].
    Write(consensus::LogWrite),
    /// Use this leader on the broker link from now on (never this node itself). `None`: no leader.
    Follow(Option<LeaderAddress>),
    /// Send this to the leader last named by `Follow`.
    ToMaster(Envelope<ToMaster>),
    /// Send this to a node, in the session that the envelope names.
    ToNode {
        /// The receiver.
        to: NodeId,
        /// The message.
        envelope: Envelope<ToNode>,
    },
    /// Start an attempt. [`Input::Ended`] reports its end.
    Run(Dispatch),
    /// End an attempt. [`Input::Ended`] reports its end.
    Kill(AttemptRef),
    /// Give a running attempt this time limit.
    TimeLimit(AttemptRef, protocol::TimeLimit),
    /// An action that concerns a worker that is attached to this node.
    Attached(WorkerId, AttachedAction),
    /// The answer to a user's request.
    Reply {
        /// Identifies the request.
        request_id: u64,
        /// The answer.
        outcome: worker::RequestOutcome,
    },
    /// A read may access the ledger now.
    ReadReady {
        /// Identifies the read.
        request_id: u64,
    },
    /// No majority confirmed a read in time.
    ReadLost {
        /// Identifies the read.
        request_id: u64,
    },
    /// The ledger recorded a fact.
    Fact {
        /// The fact.
        fact: Arc<Fact>,
        /// The job of the fact, in its state after the whole entry. [`NodeCore::watch`] says when it is left out.
        job: Option<Arc<Job>>,
    },
    /// Another node leads, or no leader is known.
    LeaderChanged {
        /// The term.
        term: u64,
        /// The leader. `None`: no leader is known.
        leader: Option<NodeId>,
    },
    /// This node is the leader from now on and may act.
    Promoted {
        /// Its term.
        term: u64,
    },
    /// This node is no longer the leader.
    Demoted,
    /// Call a webhook, again and again until it answers with success, then report [`Input::CallsSettled`]. Ends with
    /// [`Output::Demoted`], or with the fact that the call is given up.
    Call(Arc<protocol::OwedCall>),
    /// The loads of workers that this node, as the leader, compared to place a job.
    LoadsCompared(Vec<(NodeId, Load)>),
    /// This node, as the leader, found that these members keep the level of the cluster from rising: their program is older, or
    /// they are silent. Reported after each change.
    Outdated(Vec<NodeId>),
    /// Resolve the jobs of a group that are due at this time: see [`master::Action::Resolve`].
    Resolve(protocol::JobId, u64),
    /// This node, as the leader, found that the ledger of another node has diverged.
    Diverged {
        /// The other node.
        node: NodeId,
        /// The log index of the comparison.
        index: u64,
    },
    /// Members or configuration changed.
    Members,
    /// Other links are needed: connect to [`NodeCore::peers`].
    Links,
    /// [`NodeCore::forwards`] has changed.
    Forwarding,
    /// The leader sent a new roster, and perhaps a summary: [`NodeCore::roster`], [`NodeCore::summary`].
    Roster,
    /// The leader no longer has the log entries that this node lacks. Fetch the snapshot, then report
    /// [`Input::SnapshotFetched`] or [`Input::SnapshotLost`].
    Fetch {
        /// The node that has the snapshot.
        from: NodeId,
        /// Position of the snapshot.
        base: consensus::SnapshotMeta,
    },
    /// A snapshot replaced the ledger. No facts are reported for the entries that it skipped.
    Restored {
        /// Log index of the snapshot.
        index: u64,
        /// Number of the last fact before that point.
        last_fact: u64,
    },
    /// A ledger that is no longer needed. Dropping it may take long.
    Retired(Box<Ledger>),
    /// The cluster refused this node: the process must report the reason and exit.
    NotAdmitted(Refusal),
    /// This node's disk is out of date or has another history. The node must stop, and not start from that disk again.
    NeedsRepair(String),
    /// This node must stop, because its ledger would diverge from the others.
    Fatal(String),
}

/// Address of the leader on the broker link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderAddress {
    /// The leader.
    pub node: NodeId,
    /// The address of its broker link. `None` if the ledger does not know it or is old: the leader has announced it on the
    /// consensus link too.
    pub address: Option<String>,
    /// The session that all messages name.
    pub session: u64,
}

/// Boot number and session number: sessions of a node are ordered by them.
pub(crate) type SessionOrder = (Boot, u64);
