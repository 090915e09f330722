//! Requests of users, and this node's own requests to the cluster.
//!
//! Some reads must see every write acknowledged before them (`ReadIndex`). For these, a majority confirms the leader, then this
//! node's ledger has to reach the index. The engine may lose a read without an error, so reads are repeated.

use std::collections::BTreeMap;

use protocol::flow::RequestTimer;
use protocol::{Answer, JobId, Mutant, Refusal, Request, ToMaster};
use worker::{Action as WorkerAction, GatewayAction, RequestOutcome};

use crate::Output;
use crate::core::NodeCore;
use crate::ephemeral::DEPARTURE_ID;

/// The request id of this node's own join request; those of users start at 1.
const JOIN_REQUEST_ID: u64 = 0;

impl NodeCore {
    pub(crate) fn request(&mut self, request_id: u64, request: Request) {
        if self.gateway.forward(request_id, request).is_err() {
            self.outputs.push(Output::Reply { request_id, outcome: RequestOutcome::Busy });
        }
    }

    pub(crate) fn withdraw(&mut self, request_id: u64, submission_id: u64, job: JobId) {
        if self.gateway.withdraw(request_id, submission_id, job).is_err() {
            self.outputs.push(Output::Reply { request_id, outcome: RequestOutcome::Busy });
        }
    }

    pub(crate) fn read(&mut self, request_id: u64) {
        let reads_old_ledger = Mutant::ReadsOldLedger.is(self.settings.mutant) && self.is_outside();
        if Mutant::ReadWithoutIndex.is(self.settings.mutant) || reads_old_ledger {
            self.outputs.push(Output::ReadReady { request_id });
            return;
        }
        let context = self.reads.add(request_id);
        self.request_quorum_read(context);
    }

    pub(crate) fn request_quorum_read(&mut self, context: u64) {
        if self.consensus.read(context).is_err() {
            self.reads.on_refused(context);
        }
    }

    /// Asks to join the cluster in each run, because boot number and addresses may be new. Repeated until the ledger has them.
    pub(crate) fn join(&mut self) {
        // Only a summary tells a node that forwards whether it is known.
        if self.joining || self.following.is_none() || (self.forwards() && self.summary().is_none()) {
            return;
        }
        if self.has_asked_for_removal {
            return;
        }
        let mine = &self.settings.member;
        let known = self.own_member().is_some_and(|m| {
            (m.boot, &m.name, &m.http, &m.link, &m.broker)
                == (mine.boot, &mine.name, &mine.http, &mine.link, &mine.broker)
        });
        if !known {
            self.request_join();
        }
    }

    pub(crate) fn request_join(&mut self) {
        self.joining = true;
        let settings = &self.settings;
        let request = Request::join(settings.member.clone(), settings.master.level, settings.is_ephemeral);
        self.request(JOIN_REQUEST_ID, request);
    }

    /// Moves the actions of worker, gateway and master to the outputs, or to this node's own message queue.
    pub(crate) fn collect_actions(&mut self) {
        for action in self.worker.drain() {
            match action {
                WorkerAction::Send(ToMaster::Report(mut report)) => {
                    // The worker has no clock, and its program is that of the whole node.
                    (report.level, report.wall_ms) = (self.settings.master.level, self.wall_ms);
                    if self.level() < protocol::protection::LEVEL {
                        report.offer.set_protection(false, [].into());
                    }
                    if self.level() < protocol::packages::LEVEL {
                        report.offer.set_uv(false);
                    }
                    if self.level() < protocol::accounts::LEVEL {
                        report.offer.withhold_accounts(self.level());
                    }
                    if self.level() < protocol::node_names::LEVEL {
                        report.offer.remove_names();
                    }
                    if self.level() < protocol::placement_hints::LEVEL {
                        report.offer.remove_hints();
                    }
                    if self.level() < protocol::shared_settings::LEVEL || self.settings.is_ephemeral {
                        report.offer.remove_shared_settings();
                    } else {
                        self.settings.master.retention.add_to(&mut report.offer);
                    }
                    if self.level() >= protocol::level::DIGEST_LEVEL {
                        report.checkpoint = self.present_digest();
                    }
                    self.before_report(report.number);
                    self.send_to_leader(match self.ledger_status() {
                        Some(status) => ToMaster::ReportWithLedger(report, status),
                        None => ToMaster::Report(report),
                    });
                }
                WorkerAction::Send(body) => self.send_to_leader(body),
                WorkerAction::Run(dispatch) => self.outputs.push(Output::Run(dispatch)),
                WorkerAction::Kill(attempt) => self.outputs.push(Output::Kill(attempt)),
                WorkerAction::TimeLimit(attempt, limit) => {
                    self.outputs.push(Output::TimeLimit(attempt, limit))
                }
                WorkerAction::Attached(worker, action) => self.output_attached(worker, action),
            }
        }
        for action in self.gateway.drain() {
            match action {
                GatewayAction::Send(body) => self.send_to_leader(body),
                GatewayAction::WrongAnswer => self.stop_superseded(),
                GatewayAction::Reply { request_id: JOIN_REQUEST_ID, outcome } => {
                    self.on_join_outcome(outcome)
                }
                GatewayAction::Reply { request_id, outcome }
                    if self.is_reassignment(request_id, &outcome)
                        || self.is_restart_request(request_id, &outcome)
                        || request_id == DEPARTURE_ID => {}
                GatewayAction::Reply { request_id, outcome } => {
                    self.outputs.push(Output::Reply { request_id, outcome })
                }
            }
        }
        self.drain_master();
    }

    fn on_join_outcome(&mut self, outcome: RequestOutcome) {
        self.joining = false;
        if let RequestOutcome::Answer(Answer::Refused(
            refusal @ (Refusal::NameTaken { .. } | Refusal::Impossible(_)),
        )) = outcome
        {
            self.outputs.push(Output::NotAdmitted(refusal));
        }
    }
}

/// A read without an answer in this time is repeated under a new context. The earlier ones stay valid, because their answers
/// may only be waiting behind data.
const READ_RETRY_MS: u64 = 200;

#[derive(Clone, Debug)]
struct PendingRead {
    request_id: u64,
    timer: RequestTimer,
    since_request_ms: u64,
    /// Consensus accepted the read, because a leader was known.
    accepted: bool,
}

/// The pending reads of one node.
#[derive(Clone, Debug)]
pub(crate) struct PendingReads {
    next_context: u64,
    /// Reads by their first context.
    pending: BTreeMap<u64, PendingRead>,
    /// The first context for each later one.
    repeats: BTreeMap<u64, u64>,
}

/// Results of a tick.
#[derive(Debug, Default)]
pub(crate) struct DueReads {
    /// Contexts to ask consensus for now.
    pub(crate) retry: Vec<u64>,
    /// Request ids of reads that timed out.
    pub(crate) timed_out: Vec<u64>,
}

impl PendingReads {
    /// `salt` makes contexts of different nodes and runs differ: the leader distinguishes reads by context only.
    pub(crate) fn new(salt: u64) -> Self {
        Self { next_context: salt, pending: BTreeMap::new(), repeats: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Adds a read and returns its context.
    pub(crate) fn add(&mut self, request_id: u64) -> u64 {
        self.next_context = self.next_context.wrapping_add(1);
        let read =
            PendingRead { request_id, timer: RequestTimer::default(), since_request_ms: 0, accepted: true };
        self.pending.insert(self.next_context, read);
        self.next_context
    }

    /// No leader was known for this context. The next tick asks again.
    pub(crate) fn on_refused(&mut self, context: u64) {
        let first = self.repeats.remove(&context).unwrap_or(context);
        if let Some(read) = self.pending.get_mut(&first) {
            read.accepted = false;
        }
    }

    /// The context is confirmed. Returns its request id, or `None` if the read is no longer pending.
    pub(crate) fn on_confirmed(&mut self, context: u64) -> Option<u64> {
        let first = self.repeats.remove(&context).unwrap_or(context);
        self.pending.remove(&first).map(|read| read.request_id)
    }

    /// Drops the reads with this request id.
    pub(crate) fn remove(&mut self, request_id: u64) {
        self.pending.retain(|_, read| read.request_id != request_id);
    }

    pub(crate) fn tick(
        &mut self,
        elapsed_ms: u64,
        is_transferring: bool,
        mutant: Option<Mutant>,
    ) -> DueReads {
        let mut due = DueReads::default();
        for (mut first, mut read) in std::mem::take(&mut self.pending) {
            read.timer.advance(elapsed_ms, is_transferring);
            read.since_request_ms += elapsed_ms;
            if read.timer.is_over() {
                due.timed_out.push(read.request_id);
                continue;
            }
            // The leader keeps a limited number of reads, so they are repeated ever less often during a transfer.
            let pause_ms = if is_transferring { read.timer.transfer_ms() / 2 } else { 0 };
            if !read.accepted || read.since_request_ms >= READ_RETRY_MS + pause_ms {
                self.next_context = self.next_context.wrapping_add(1);
                if Mutant::DropsEarlierRead.is(mutant) {
                    first = self.next_context;
                }
                self.repeats.insert(self.next_context, first);
                read.since_request_ms = 0;
                read.accepted = true;
                due.retry.push(self.next_context);
            }
            self.pending.insert(first, read);
        }
        self.repeats.retain(|_, first| self.pending.contains_key(first));
        due
    }
}
