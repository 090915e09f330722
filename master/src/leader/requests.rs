//! Processes messages to the leader: user requests, workers' complete lists and results.

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::leader::membership::Applicant;
use crate::leader::roster::{BusySlot, ReportEffect, RosterNode};
use crate::leader::{Master, RequestOrigin, weight_bytes};
use crate::ledger::{Ledger, is_recorded};
use crate::limits::{PEERS, WAITING_BYTES};
use protocol::recodex::RecodexCommand;
use protocol::{
    Adjustment, Answer, Attempt, AttemptEnd, AttemptRef, AttemptState, Boot, Command, ExpectedAttempts,
    Forward, ForwardId, JobId, JobState, LedgerStatus, LossCause, Mutant, NodeId, Outcome, Refusal, Request,
    ResultVerdict, ScheduleOrder, ToMaster, ToNode, WorkerReport,
};

impl Master {
    /// Processes a message of a node. Drops messages of earlier runs or sessions. Session numbers of one run must rise;
    /// each new session restarts the numbering of reports and answers.
    pub fn on_message(&mut self, ledger: &Ledger, from: NodeId, boot: Boot, session: u64, message: ToMaster) {
        if !self.peers.contains_key(&from) && self.peers.len() >= PEERS {
            return;
        }
        let now_ms = self.now_ms;
        let peer = self.peers.entry(from).or_insert_with(|| RosterNode::new(from, now_ms));
        let Some(restarted) = peer.accept_session(boot, session, now_ms) else { return };
        if restarted {
            let first_of_run = RequestOrigin { gateway: from, boot, number: 0 };
            self.submits.retain(|requester| requester.gateway != from || *requester >= first_of_run);
            self.large_submits.retain(|requester| self.submits.contains(requester));
            self.adopting.retain(|requester, _| requester.gateway != from || *requester >= first_of_run);
            self.requeue_lost(ledger, from);
            self.queue.release_all();
        }
        match message {
            ToMaster::Forward(forward) => self.forward(ledger, from, boot, forward),
            // Such a report lists attempts that this ledger still has with the run before. The next one counts.
            ToMaster::Report(_) | ToMaster::ReportWithLedger(..) if self.awaits_adoption(from) => {}
            ToMaster::Report(report) => self.on_report(ledger, from, &report, LedgerStatus::default()),
            ToMaster::ReportWithLedger(report, status) => self.on_report(ledger, from, &report, status),
            ToMaster::Result { attempt, outcome } => self.on_result(ledger, from, attempt, outcome),
            ToMaster::Hearing => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.contact.says_hearing = true;
                }
            }
        }
        self.dispatch_admitted(ledger, from);
    }

    fn forward(&mut self, ledger: &Ledger, gateway: NodeId, boot: Boot, forward: Forward) {
        let Forward { number, floor, request } = forward;
        let requester = RequestOrigin { gateway, boot, number };
        let origin = ForwardId { gateway, boot, number, floor };
        let starting = !ledger.is_open()
            && !matches!(
                request,
                Request::Join { .. } | Request::JoinEphemeral { .. } | Request::Transfer { .. }
            );
        let command = match request {
            _ if starting => return self.answer(requester, Answer::Refused(Refusal::Starting)),
            Request::Submit { job, spec, key, fingerprint } => {
                Command::Submit { job, spec, key, fingerprint, origin }
            }
            Request::SubmitAll(batch) => Command::SubmitAll { batch: Arc::new(batch), origin },
            Request::SubmitBatch(round) => Command::SubmitBatch { round: Arc::new(round), origin },
            Request::CancelBatch { batch } => Command::CancelBatch { batch, origin },
            Request::Adjust { job, adjustment } => Command::Adjust { job, adjustment, origin },
            Request::Update { job, settings, is_admin } => {
                Command::Update { job, settings, is_admin, origin }
            }
            Request::Schedule(order) => Command::Schedule { order, origin },
            Request::Recodex(command) => Command::Recodex { command, origin },
            Request::People(change) => Command::People { change, origin },
            Request::Secret(change) => Command::Secret { change, origin },
            Request::Resolve(jobs) => Command::Resolve { jobs, origin },
            Request::Restart => Command::Restart { origin },
            Request::Adopt { since } => {
                let last = self.losses.adoptions.entry(gateway).or_insert(requester);
                *last = requester.max(*last);
                Command::Adopt { since, origin }
            }
            Request::Cancel { job } => return self.cancel(ledger, requester, job),
            Request::Join { member, level } => {
                return self.admit(ledger, requester, Applicant { member, is_ephemeral: false }, level);
            }
            Request::JoinEphemeral { member, level } => {
                return self.admit(ledger, requester, Applicant { member, is_ephemeral: true }, level);
            }
            Request::Transfer { to } => return self.transfer(requester, to),
            Request::Drain { node, draining } => return self.drain_node(ledger, requester, node, draining),
            Request::ForgetJobs { after, upto } => {
                self.push(Command::Forget { after, upto });
                return self.answer(requester, Answer::Done);
            }
            Request::ForgetFiles { upto } => {
                self.push(Command::ForgetFiles { upto });
                return self.answer(requester, Answer::Done);
            }
            Request::Forget { node } if node == gateway && ledger.is_ephemeral(node) => {
                return self.let_leave(requester);
            }
            Request::Forget { node } => return self.forget_node(ledger, requester, node),
        };
        self.submit(ledger, requester, command, &origin);
    }

    /// Proposes a command whose answer the ledger records, once per request.
    fn submit(&mut self, ledger: &Ledger, requester: RequestOrigin, command: Command, origin: &ForwardId) {
        if let Some(answer) = ledger.recorded_answer(origin) {
            return self.answer(requester, answer);
        }
        let refusal = if self.submits.contains(&requester) {
            // The request is in flight.
            return;
        } else if command.level() > ledger.level() {
            Some(Refusal::NotNow("not before all nodes are updated".to_string()))
        } else if let Some(refusal) = self.unservable_reason(ledger, &command) {
            Some(refusal)
        } else if repeats_accepted(ledger, &command) {
            // The job exists already, so no limit may refuse the answer that names it.
            None
        } else if self.needs_calendar(&command) {
            // Ignored: the gateway repeats the request, and by then the voters have reported their clocks.
            return;
        } else if matches!(command, Command::Adjust { adjustment: Adjustment::Priority(_), .. }) {
            self.early_quotas(ledger)
        } else if !adds_data(&command) {
            None
        } else if self.overloaded || self.waiting_bytes >= WAITING_BYTES {
            Some(Refusal::Full)
        } else {
            self.early_quotas(ledger).or_else(|| self.shortage(ledger).map(Refusal::Short))
        };
        if let Some(refusal) = refusal {
            return self.answer(requester, Answer::Refused(refusal));
        }
        if let Command::Recodex { command: RecodexCommand::Adopt { attempt, .. }, .. } = &command {
            self.adopting.insert(requester, *attempt);
        }
        if let Command::Update { job, .. } = command {
            self.begin_update(ledger, job, requester);
        }
        self.submits.insert(requester);
        if weight_bytes(&command) >= protocol::flow::LARGE_BYTES
            && requester.gateway != self.settings.me
            && !self.breaks(Mutant::LeavesLargeUnanswered)
        {
            self.large_submits.insert(requester);
        }
        self.push(command);
    }

    /// Returns why an evaluation is refused without a proposal: no present worker could ever run it, or evaluations are frozen.
    fn unservable_reason(&self, ledger: &Ledger, command: &Command) -> Option<Refusal> {
        let Command::Submit { spec, .. } = command else { return None };
        let evaluation = spec.extensions.recodex.as_ref()?;
        if ledger.evaluation(&evaluation.id).is_some() {
            return None;
        }
        let is_unsatisfiable = self.unsatisfiable(spec) == Some(true);
        match ledger.is_frozen() {
            true => Some(Refusal::Frozen),
            false => is_unsatisfiable.then_some(Refusal::NoWorker),
        }
    }

    fn cancel(&mut self, ledger: &Ledger, requester: RequestOrigin, job: JobId) {
        match ledger.state(job) {
            Some(JobState::Cancelled) => self.answer(requester, Answer::Done),
            Some(state) if state.is_terminal() => {
                self.answer(requester, Answer::Refused(Refusal::Ended { job }))
            }
            // Only the log can prove that a job does not exist: another node may lead already and have accepted the job.
            None | Some(_) => {
                let first = !self.cancels.contains_key(&job);
                let requesters = self.cancels.entry(job).or_default();
                if !requesters.contains(&requester) {
                    requesters.push(requester);
                }
                if first {
                    self.push(Command::Cancel { job });
                }
            }
        }
    }

    /// Answers a gateway's request, unless the gateway has restarted since.
    pub(crate) fn answer(&mut self, requester: RequestOrigin, answer: Answer) {
        if self.peers.get(&requester.gateway).is_some_and(|peer| peer.boot == requester.boot) {
            self.send(requester.gateway, ToNode::Forwarded { number: requester.number, answer });
        }
    }

    fn on_report(&mut self, ledger: &Ledger, from: NodeId, report: &WorkerReport, status: LedgerStatus) {
        let (now_ms, prefetch_ms) = (self.now_ms, self.prefetch_ms(ledger));
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let is_first = !peer.reported;
        let may_be_ephemeral = ledger.is_ephemeral(from) || ledger.member(from).is_none();
        peer.owes_lifetime = may_be_ephemeral && ledger.level() >= protocol::placement_hints::LEVEL;
        peer.needs_accounts = self.accounts.is_on;
        let effect = peer.on_report(report, now_ms, prefetch_ms);
        if effect == ReportEffect::Old {
            return;
        }
        peer.ledger = status;
        let boot = peer.boot;
        if peer.status.alive && peer.silence_ms(now_ms) == 0 {
            self.end_silence(from);
        }
        if effect == ReportEffect::Changed {
            self.queue.wake();
            self.update_accounts(ledger);
        }
        if is_first {
            self.requeue_lost(ledger, from);
            // The slots of an earlier run may have held places in concurrency limits.
            self.queue.release_all();
        }
        let committed = ledger.attempts_on(from).filter(|(_, assigned_to)| *assigned_to == boot);
        // A worker stops what is not expected.
        let is_requeued = |attempt: &AttemptRef| {
            attempt_of(ledger, *attempt).is_some_and(|known| known.details.is_requeued)
        };
        let (requeued, expected): (Vec<_>, Vec<_>) =
            committed.map(|(attempt, _)| attempt).partition(is_requeued);
        self.reconcile(ledger, from, report, &expected);
        requeued.into_iter().for_each(|attempt| self.requeue_if_gone(from, report, attempt));
        for (attempt, cause) in &report.returned {
            self.requeue_returned(ledger, from, *attempt, *cause);
        }
        self.recall_prefetched(ledger, from, report);
        self.send_pending(ledger, from, report);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let number = peer.register_answer(now_ms);
        self.send_time_limits(ledger, from, number, &expected);
        let answer = ExpectedAttempts { number, report: report.number, expected, roster: Vec::new() };
        let answer = self.report_answer(ledger, from, answer);
        self.send(from, answer);
    }

    /// Compares the known slots of a worker with its complete list of attempts. Frees slots whose attempts are gone,
    /// and repeats dispatches that were lost.
    fn reconcile(&mut self, ledger: &Ledger, from: NodeId, report: &WorkerReport, hold: &[AttemptRef]) {
        let held: BTreeSet<AttemptRef> = report.held.iter().copied().collect();
        let expected: BTreeSet<AttemptRef> = hold.iter().copied().collect();
        let finished: BTreeSet<AttemptRef> = report
            .unsettled
            .iter()
            .copied()
            .chain(report.returned.iter().map(|(attempt, _)| *attempt))
            .collect();
        let ended = |attempt: &AttemptRef| finished.contains(attempt) || self.results.contains_key(attempt);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let spec_of = |attempt: &AttemptRef| ledger.spec(attempt.job);
        let (echo, answered, now_ms) = (report.last_answer, peer.last_answer, self.now_ms);
        let (mut slot_freed, mut freed_limits, mut missing) = (false, Vec::new(), Vec::new());
        peer.change_slots(|slots| {
            for attempt in held.iter().chain(&expected) {
                if held.contains(attempt) || !ended(attempt) {
                    let new = || BusySlot::new(spec_of(attempt), false, answered, now_ms);
                    slots.entry(*attempt).or_insert_with(new);
                }
            }
            for (attempt, pool) in &report.pools {
                if let Some(slot) = slots.get_mut(attempt) {
                    slot.set_pool(*pool);
                }
            }
            slots.retain(|attempt, slot| {
                let echo_is_newer = echo > slot.sent_after;
                if held.contains(attempt) {
                    slot.reported = true;
                } else if slot.planned {
                    // The dispatch has not been sent yet.
                } else if expected.contains(attempt) && !ended(attempt) {
                    if echo_is_newer {
                        slot.sent_after = answered;
                        missing.push(*attempt);
                    }
                } else if echo_is_newer || ended(attempt) {
                    freed_limits.extend(slot.key_limits().cloned());
                    slot_freed = true;
                    return false;
                }
                true
            });
        });
        for attempt in &held {
            peer.dispatches.remove(*attempt);
        }
        if slot_freed {
            self.queue.wake();
        }
        freed_limits.iter().for_each(|limits| self.recheck_key(ledger, Some(limits)));
        missing.into_iter().for_each(|attempt| self.dispatch(ledger, from, attempt));
    }

    /// Queues a requeued job whose attempt will have no result, because it never started.
    fn requeue_if_gone(&mut self, from: NodeId, report: &WorkerReport, attempt: AttemptRef) {
        let has_slot = self.peers.get(&from).is_some_and(|peer| peer.slots().contains_key(&attempt));
        let has_result = report.unsettled.contains(&attempt) || self.results.contains_key(&attempt);
        if !has_slot && !has_result && self.requeueing.insert(attempt) {
            self.push(Command::Requeue {
                job: attempt.job,
                attempt: attempt.attempt,
                cause: LossCause::Requested,
            });
        }
    }

    /// Requeues a job whose attempt a worker gives back. A late attempt stays with its worker, so its job is not
    /// requeued if as many nodes as allowed already hold attempts of the job.
    fn requeue_returned(&mut self, ledger: &Ledger, from: NodeId, attempt: AttemptRef, cause: LossCause) {
        let Some(job) = ledger.changed_job(attempt.job) else { return };
        // An attempt that was given back may have moved to another node since.
        let is_its = |current: &Attempt| current.number == attempt.attempt && current.node == from;
        let is_current = job.current().is_some_and(is_its) && !self.is_adopting(attempt);
        let of_job = AttemptRef { attempt: 0, ..attempt }..=AttemptRef { attempt: u32::MAX, ..attempt };
        let has_result = self.results.range(of_job).next().is_some();
        let is_held = |tried: &&Attempt| {
            let tried_ref = AttemptRef { attempt: tried.number, ..attempt };
            self.peers
                .get(&tried.node)
                .is_some_and(|peer| peer.status.alive && peer.slots().contains_key(&tried_ref))
        };
        let holders = job.attempts.iter().filter(is_held).count();
        let most = if job.spec.extensions.at_most_once { 0 } else { self.settings.max_offers as usize };
        let too_many = cause == LossCause::Late && holders >= most;
        if is_current && !has_result && !too_many && self.requeueing.insert(attempt) {
            self.push(Command::Requeue { job: attempt.job, attempt: attempt.attempt, cause });
        }
    }

    fn on_result(&mut self, ledger: &Ledger, from: NodeId, attempt: AttemptRef, outcome: Arc<Outcome>) {
        // The slot is free now, so the next assignment can travel in the same log entry as this result.
        let slot = self.peers.get(&from).and_then(|peer| peer.slots().get(&attempt));
        let limits = slot.and_then(BusySlot::key_limits).cloned();
        if self.peers.get_mut(&from).is_some_and(|peer| peer.complete(attempt, self.now_ms)) {
            self.queue.wake();
            self.recheck_key(ledger, limits.as_ref());
        }
        let Some(known) = attempt_of(ledger, attempt) else {
            self.send(from, ToNode::Settled { attempt, verdict: ResultVerdict::Forgotten });
            return;
        };
        if known.node != from {
            // A node may learn earlier than the leader that an attempt has moved to it. It will send the result again.
            let is_open = ledger.state(attempt.job).is_some_and(|state| !state.is_terminal());
            if !(is_open && ledger.is_evaluation(attempt.job)) {
                self.send(from, ToNode::Settled { attempt, verdict: ResultVerdict::Forgotten });
            }
            return;
        }
        if is_recorded(known) {
            let verdict = verdict_on(known);
            self.send(from, ToNode::Settled { attempt, verdict });
        } else if self.results.insert(attempt, from).is_none() {
            if outcome.end == AttemptEnd::Success {
                // A success ends the job, so the job no longer waits for a retry.
                self.queue.remove(ledger, attempt.job);
            }
            self.count_result(ledger, attempt, &outcome);
            let command = self.finish_command(ledger, attempt, from, outcome);
            self.push(command);
        }
    }
}

/// Returns an attempt as the ledger knows it, or `None`.
pub(crate) fn attempt_of(ledger: &Ledger, attempt: AttemptRef) -> Option<&Attempt> {
    let index = (attempt.attempt as usize).checked_sub(1)?;
    ledger.changed_job(attempt.job)?.attempts.get(index)
}

/// The verdict on a result that is already recorded.
pub(crate) fn verdict_on(attempt: &Attempt) -> ResultVerdict {
    match attempt.state {
        AttemptState::Succeeded | AttemptState::Failed => ResultVerdict::Recorded,
        _ => ResultVerdict::Superseded,
    }
}

/// Whether a user's command adds a job or a schedule. Others are accepted even when there is no room.
fn adds_data(command: &Command) -> bool {
    match command {
        Command::Schedule { order, .. } => {
            matches!(
                order,
                ScheduleOrder::Put { .. } | ScheduleOrder::Run { .. } | ScheduleOrder::RunBy { .. }
            )
        }
        Command::CancelBatch { .. }
        | Command::Recodex { .. }
        | Command::Adjust { .. }
        | Command::Update { .. }
        | Command::People { .. }
        | Command::Secret { .. }
        | Command::Resolve { .. }
        | Command::Restart { .. }
        | Command::Adopt { .. } => false,
        _ => true,
    }
}

/// Returns whether the idempotency key of a submission belongs to jobs that the ledger holds.
fn repeats_accepted(ledger: &Ledger, command: &Command) -> bool {
    let key = match command {
        Command::Submit { key, .. }
        | Command::Schedule {
            order: ScheduleOrder::Run { key, .. } | ScheduleOrder::RunBy { key, .. },
            ..
        } => key.as_ref(),
        _ => command.batch().and_then(|batch| batch.key.as_ref()),
    };
    key.is_some_and(|key| ledger.job_of_key(key).is_some())
}
