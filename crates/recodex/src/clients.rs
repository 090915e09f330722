//! Front ends and their requests. Each evaluation gets one verdict within a second.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use broker::RoutingId;
use master::Ledger;
use protocol::limits::OPEN_FORWARDS;
use protocol::recodex::{self, truncate};
use protocol::{Answer, JobId, NodeLoad, Refusal, Request};
use system::IdGenerator;
use worker::RequestOutcome;

use super::freeze::FreezeCommands;
use super::monitor;
use crate::actions::{ClusterSnapshot, PortActions, RecodexLog};
use crate::commands::PendingCommand;
use crate::wire::{self, EvaluationError, EvaluationRequest, FrontEndMessage, Stats};

/// Time after which an undecided evaluation is withdrawn and rejected. The front end waits one second for its verdict.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(900);
/// Most evaluations without a verdict.
const MAX_OPEN: usize = OPEN_FORWARDS / 4;

/// Evaluation without a verdict.
#[derive(Debug)]
struct OpenEvaluation {
    peer: RoutingId,
    /// The front end's id of the evaluation.
    id: String,
    headers: Vec<(String, String)>,
    job: JobId,
    until: Instant,
}

/// All front ends of one node.
#[derive(Debug)]
pub(super) struct FrontEnds {
    log: RecodexLog,
    generator: IdGenerator,
    notify: bool,
    max_failures: u32,
    /// By request id, so the oldest is first.
    evaluations: BTreeMap<u64, OpenEvaluation>,
    freeze: FreezeCommands,
    /// All connections. True if a problem with the connection was logged.
    connected: BTreeMap<RoutingId, bool>,
}

impl FrontEnds {
    pub(super) fn new(log: RecodexLog, notify: bool, max_failures: u32) -> Self {
        Self {
            log,
            generator: IdGenerator::default(),
            notify,
            max_failures,
            evaluations: BTreeMap::new(),
            freeze: FreezeCommands::default(),
            connected: BTreeMap::new(),
        }
    }

    pub(super) fn opened(&mut self, peer: RoutingId) {
        self.connected.insert(peer, false);
    }

    /// Handles the end of a connection. Its requests are still decided, and the front end may repeat them.
    pub(super) fn closed(&mut self, peer: &RoutingId) {
        self.connected.remove(peer);
    }

    /// Handles a message of a front end. Returns the id of the job that it requests, if any.
    pub(super) fn on_message(
        &mut self,
        peer: RoutingId,
        message: FrontEndMessage,
        at: Instant,
        has_room: bool,
        cluster: ClusterSnapshot<'_>,
        actions: &mut PortActions,
    ) -> Option<JobId> {
        match message {
            FrontEndMessage::Eval(eval)
                if self.freeze.wanted() == Some(true) && cluster.ledger.evaluation(&eval.id).is_none() =>
            {
                self.reject(peer, &eval.id, wire::FROZEN, false, actions);
            }
            FrontEndMessage::Eval(eval) if !has_room || self.evaluations.len() >= MAX_OPEN => {
                self.reject(peer, &eval.id, "too many evaluations wait for their verdict", true, actions);
            }
            FrontEndMessage::Eval(eval) if at.elapsed() >= VERDICT_TIMEOUT => {
                self.reject(peer, &eval.id, NO_MAJORITY, true, actions)
            }
            FrontEndMessage::Eval(EvaluationRequest { id, headers, frames }) => {
                let job = self.generator.jobs(1).map(JobId);
                let job = job
                    .map_err(|why| self.reject(peer.clone(), &id, &why.to_string(), true, actions))
                    .ok()?;
                let spec = recodex::job(id.clone(), headers.clone(), &frames, self.notify, self.max_failures);
                let request = Request::Submit { job, spec: spec.into(), key: None, fingerprint: [0; 32] };
                let open = OpenEvaluation { peer, id, headers, job, until: at + VERDICT_TIMEOUT };
                self.evaluations.insert(actions.request(request), open);
                return Some(job);
            }
            FrontEndMessage::InvalidEval(EvaluationError::Incomplete) => {
                self.log_problem(
                    &peer,
                    "an evaluation was dropped: it has no id, or no empty frame behind its headers",
                );
            }
            FrontEndMessage::InvalidEval(EvaluationError::TooMuch(why)) => {
                self.log_problem(&peer, &format!("an evaluation is rejected: {why}"));
                actions.tell_client(peer, wire::reject(&why));
            }
            FrontEndMessage::Stats => {
                let mut stats = stats(cluster.ledger, cluster.roster);
                stats.frozen = self.freeze.wanted().unwrap_or(stats.frozen);
                actions.tell_client(peer, stats.frames())
            }
            FrontEndMessage::Freeze(frozen) => self.freeze.add(peer, frozen, at),
            FrontEndMessage::Nothing => {
                self.log_problem(&peer, "a front end says something that is no command")
            }
        }
        None
    }

    /// Handles the outcome of a request, if it is one of a front end.
    pub(super) fn on_outcome(
        &mut self,
        request_id: u64,
        outcome: &RequestOutcome,
        actions: &mut PortActions,
    ) {
        self.freeze.on_outcome(request_id, outcome, actions);
        let Some(OpenEvaluation { peer, id, headers, job, .. }) = self.evaluations.remove(&request_id) else {
            return;
        };
        match outcome {
            RequestOutcome::Answer(Answer::Accepted { job: accepted, replayed }) => {
                let same = if *replayed || *accepted != job { ": it is open already" } else { "" };
                self.log.info(Some(*accepted), &format!("evaluation {id:?} is accepted{same}"));
                actions.tell_client(peer, wire::one_word_message("accept"));
            }
            RequestOutcome::Answer(Answer::Refused(Refusal::Frozen)) => {
                self.reject(peer, &id, wire::FROZEN, false, actions);
            }
            RequestOutcome::Answer(Answer::Refused(Refusal::NoWorker)) => {
                self.reject(peer, &id, &wire::no_worker(&headers), true, actions);
            }
            other => {
                // It is unknown whether the job was created. After the rejection it must not exist.
                if matches!(other, RequestOutcome::NoQuorum { .. }) {
                    actions.commands.push(PendingCommand::Withdraw { submission_id: request_id, job });
                }
                self.reject(peer, &id, &rejection_reason(other), true, actions);
            }
        }
    }

    /// Returns the time at which [`FrontEnds::reject_overdue`] must run next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let oldest = self.evaluations.values().next().map(|open| open.until);
        oldest.into_iter().chain(self.freeze.deadline()).min()
    }

    /// Withdraws and rejects evaluations that have waited too long. Whatever the outcome of the withdrawal,
    /// their front ends never receive `accept`.
    pub(super) fn reject_overdue(&mut self, now: Instant, actions: &mut PortActions) {
        self.freeze.process_due(now, actions);
        while let Some(oldest) = self.evaluations.first_entry()
            && oldest.get().until <= now
        {
            let (submission_id, OpenEvaluation { peer, id, job, .. }) = oldest.remove_entry();
            actions.commands.push(PendingCommand::Withdraw { submission_id, job });
            self.reject(peer, &id, NO_MAJORITY, true, actions);
        }
    }

    fn reject(
        &self,
        peer: RoutingId,
        id: &str,
        why: &str,
        notifies_monitor: bool,
        actions: &mut PortActions,
    ) {
        self.log.info(None, &format!("evaluation {id:?} is rejected: {}", why.trim_end_matches([';', ' '])));
        actions.tell_client(peer, wire::reject(&truncate(why)));
        if notifies_monitor {
            actions.monitor_messages.push(monitor::state_message(id, monitor::FAILED));
        }
    }

    fn log_problem(&mut self, peer: &RoutingId, text: &str) {
        if let Some(is_warned @ false) = self.connected.get_mut(peer) {
            *is_warned = true;
            self.log.warn(None, text);
        }
    }
}

/// Reason for a rejection if no majority decided in time.
const NO_MAJORITY: &str = "The job cannot be taken now: no majority answered in time.";

/// Returns the reason for a rejection as readable text.
fn rejection_reason(outcome: &RequestOutcome) -> String {
    match outcome {
        RequestOutcome::NoQuorum { .. } => NO_MAJORITY.to_owned(),
        RequestOutcome::Busy | RequestOutcome::Answer(Answer::Refused(Refusal::Full)) => {
            "Too many jobs wait already.".to_owned()
        }
        RequestOutcome::Answer(Answer::Refused(
            Refusal::Impossible(why) | Refusal::Short(why) | Refusal::NotNow(why),
        )) => format!("The job cannot be taken: {why}"),
        RequestOutcome::Answer(Answer::Refused(Refusal::Starting)) => {
            "The job cannot be taken yet: the cluster is starting.".to_owned()
        }
        RequestOutcome::Answer(_) => "The job cannot be taken now.".to_owned(),
    }
}

/// Returns the cluster's counters as this node knows them.
fn stats(ledger: &Ledger, roster: &[NodeLoad]) -> Stats {
    let counts = ledger.recodex();
    let alive = roster.iter().filter(|node| node.alive);
    let workers = alive.flat_map(|node| node.offer.pools.values()).map(|pool| u64::from(pool.workers)).sum();
    Stats {
        evaluated: counts.evaluated,
        failed: counts.failed,
        idle: u64::saturating_sub(workers, counts.running),
        in_progress: counts.running,
        queued: counts.queued,
        workers,
        frozen: ledger.is_frozen(),
    }
}
