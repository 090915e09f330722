//! The effect of each command on the ledger. A command states what it expects; if that no longer holds, the command
//! does nothing and yields [`Effect::NoEffect`]. Only integers are used: the same entries give the same ledger and the same
//! effects on every node.

mod absences;
mod adjust;
mod batch;
mod batch_ends;
mod cache;
mod cancel;
mod cluster;
mod parents;
mod people;
mod recodex;
mod requeue;
mod resolve;
mod retry;
mod schedules;
mod update;
mod waiting;
mod webhooks;

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::ledger::gateway_sessions::RequestStatus;
use crate::ledger::idempotency::KeyRecord;
use crate::ledger::{Effect, Ledger, is_partial, is_recorded};
use protocol::{
    Answer, Attempt, AttemptDetails, AttemptEnd, AttemptRef, AttemptState, Boot, Command, CommandBatch, Fact,
    FactKind, FailureReason, ForwardId, Job, JobId, JobState, Mutant, NodeId, Outcome, PlacementReason,
    Refusal, Revision,
};
use retry::{RetryRules, pause_after_failure};

impl Ledger {
    /// Applies the entry at `index` of the log. Returns its effects, in order.
    ///
    /// # Panics
    /// If `index` does not rise, or an invariant is broken. The node must not continue then.
    pub fn apply(&mut self, index: u64, entry: &CommandBatch) -> Vec<Effect> {
        assert!(index > self.applied, "same_ledger: entry {index} after {}", self.applied);
        self.applied = index;
        self.clock_ms = self.clock_ms.max(entry.clock_ms);
        self.wall_ms = self.wall_ms.max(entry.wall_ms);
        self.latest_wall_ms = self.latest_wall_ms.max(self.wall_ms);
        self.digest.add(&(index, entry));
        self.trim_ended();
        self.trim_batches();
        // Most commands have two effects: an answer or a change of state, and its fact.
        let effects = Vec::with_capacity(2 * entry.commands.len());
        let (term, wall_ms) = (entry.term, entry.wall_ms);
        let mut applier = EntryApplier { ledger: self, term, wall_ms, n: 0, effects };
        for (position, command) in entry.commands.iter().enumerate() {
            if applier.command(command).is_none() {
                applier.effects.push(Effect::NoEffect { command: position, job: command.job() });
            }
        }
        applier.effects
    }
}

/// Applies one entry. Its methods return `None` if a command's expectation does not hold.
pub(crate) struct EntryApplier<'a> {
    pub(crate) ledger: &'a mut Ledger,
    pub(crate) term: u64,
    /// The entry's calendar time. Rules compare with it, because the ledger's own may stand still, for display.
    wall_ms: u64,
    /// Number of facts so far.
    n: u32,
    effects: Vec<Effect>,
}

impl EntryApplier<'_> {
    fn command(&mut self, command: &Command) -> Option<()> {
        match command {
            Command::Submit { job, spec, key, fingerprint, origin } => {
                self.submit(*job, spec, key.as_deref(), fingerprint, origin)
            }
            Command::Assign { job, attempt, node, boot } => {
                self.assign(*job, *attempt, (*node, *boot), None)?
            }
            Command::AssignWithReason { job, attempt, node, boot, reason: why } => {
                self.assign(*job, *attempt, (*node, *boot), Some(*why))?
            }
            Command::Finish { job, attempt, node, outcome } => {
                self.finish(*job, *attempt, *node, outcome, RetryRules::First)?
            }
            Command::FinishByRule { job, attempt, node, outcome } => {
                self.finish(*job, *attempt, *node, outcome, RetryRules::OfJob)?
            }
            Command::FinishFinal { job, attempt, node, outcome } => {
                self.finish(*job, *attempt, *node, outcome, RetryRules::Never)?
            }
            Command::Requeue { job, attempt, cause } => self.requeue(*job, *attempt, *cause)?,
            Command::Cancel { job } => self.cancel(*job)?,
            Command::Expire { job, reason } => self.expire(*job, *reason)?,
            Command::Release { job } => self.release(*job)?,
            Command::Configure(change) => self.configure(change)?,
            Command::Forget { after, upto } => self.forget(*after, *upto)?,
            Command::ForgetFiles { upto } => self.ledger.forget_files(*upto).then_some(())?,
            Command::SubmitAll { batch, origin } => self.submit_all(batch, None, origin),
            Command::Recover { epoch, node, previous } => self.recover(*epoch, *node, *previous)?,
            Command::Recodex { command: order, origin } => self.apply_recodex(order, origin),
            Command::Ready { job } => self.ready(*job)?,
            Command::Schedule { order, origin } => self.apply_order(order, origin),
            Command::Fire(fire) => self.fire(fire)?,
            Command::SubmitBatch { round, origin } => self.submit_all(&round.jobs, Some(round), origin),
            Command::CancelBatch { batch, origin } => self.cancel_batch(*batch, origin),
            Command::SettleCalls { delivered, lost } => self.settle_calls(delivered, lost)?,
            Command::CorrectTime { wall_ms } => self.correct_time(*wall_ms)?,
            Command::Adjust { job, adjustment, origin } => self.adjust(*job, *adjustment, origin),
            Command::Restart { origin } => self.announce_restart(origin),
            Command::Adopt { since, origin } => self.adopt_attempts(*since, origin),
            Command::Silent { node, silence } => self.set_silence(*node, *silence)?,
            Command::KeepTime => {}
            Command::People { change, origin } => self.change_people(change, origin),
            Command::Secret { change, origin } => self.change_secret(change, origin),
            Command::Resolve { jobs, origin } => self.resolve_all(jobs, origin),
            Command::Update { job, settings, is_admin, origin } => {
                self.update(*job, settings, *is_admin, origin)
            }
            #[cfg(feature = "next-level")]
            Command::Note { .. } => {}
        }
        Some(())
    }

    /// The revision of the next fact.
    pub(crate) fn rev(&self) -> Revision {
        Revision { epoch: self.ledger.epoch(), index: self.ledger.applied, n: self.n }
    }

    pub(crate) fn add_fact(&mut self, kind: FactKind) {
        let number = self.ledger.facts.last() + 1;
        let fact = Arc::new(Fact { number, rev: self.rev(), wall_ms: self.ledger.wall_ms, kind });
        self.n += 1;
        self.ledger.digest.add(&*fact);
        self.ledger.facts.push(Arc::clone(&fact), self.ledger.limits.facts);
        if self.ledger.breaks(Mutant::SkipsFacts) && crate::ledger::facts::is_to_be_skipped(&fact) {
            return;
        }
        self.effects.push(Effect::Fact(fact));
    }

    /// Changes a job and records the fact: one change, one fact, one revision. The end of a job also adds the calls owed for it.
    pub(crate) fn change(&mut self, id: JobId, what: FactKind, change: impl FnOnce(&mut Job)) {
        let (rev, ends) = (self.rev(), self.ledger.last_end());
        let ended = self.ledger.change(id, rev, change);
        self.add_fact(what);
        if self.ledger.last_end() != ends {
            self.owe_calls_of_job(id);
        }
        if let Some((batch, state)) = ended {
            self.count_end(batch, id, state);
        }
    }

    /// Returns the job if anything has happened to it since acceptance. Other jobs have no attempts.
    pub(crate) fn changed_job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.ledger.changed_job(id)
    }

    /// Decides about a request, or repeats the recorded answer. `job` is the first of the `jobs` that the request names.
    fn decide_once(
        &mut self,
        origin: &ForwardId,
        (job, jobs): (JobId, usize),
        decide: impl FnOnce(&mut Self) -> Answer,
    ) {
        let answer = match self.ledger.gateways.status(origin) {
            RequestStatus::Answered(answer) => answer,
            RequestStatus::Stale => Answer::Refused(Refusal::Stale),
            RequestStatus::Unanswered => {
                let answer = decide(self);
                self.ledger.gateways.record(origin, answer.clone(), self.ledger.limits.answers);
                answer
            }
        };
        self.effects.push(Effect::Decided { origin: *origin, job, jobs, answer });
    }

    fn submit(
        &mut self,
        job: JobId,
        spec: &Arc<protocol::JobSpec>,
        key: Option<&str>,
        fingerprint: &[u8; 32],
        origin: &ForwardId,
    ) {
        self.decide_once(origin, (job, 1), |this| {
            let key: Option<Arc<str>> = key.map(Arc::from);
            let repeated = this.repeated_answer(job, key.as_ref(), fingerprint, origin.gateway);
            let repeated = repeated.or_else(|| this.evaluation_answer(spec));
            let refused = || this.refusal(1).or_else(|| this.unsettled(spec));
            let limited = || this.ledger.quota_refusal(core::slice::from_ref(spec)).map(Answer::Refused);
            repeated.or_else(refused).or_else(limited).unwrap_or_else(|| {
                let spec = this.in_batch(job, spec);
                this.accept(job, &spec, key, fingerprint, origin.gateway)
            })
        });
    }

    /// Returns the earlier answer to a repeated request, found by job id or idempotency key. Takes precedence over all
    /// limits of the ledger.
    fn repeated_answer(
        &self,
        job: JobId,
        key: Option<&Arc<str>>,
        fingerprint: &[u8; 32],
        gateway: NodeId,
    ) -> Option<Answer> {
        if self.ledger.holds(job) {
            return Some(Answer::Accepted { job, replayed: false });
        }
        let known = self.ledger.keys.get(key?)?;
        if self.ledger.breaks(Mutant::KeyPerGateway) && !self.ledger.gateways.acknowledged(gateway, known.job)
        {
            return None;
        }
        Some(if known.fingerprint == *fingerprint {
            Answer::Accepted { job: known.job, replayed: true }
        } else {
            Answer::Refused(Refusal::KeyReused { job: known.job })
        })
    }

    fn refusal(&self, jobs: u64) -> Option<Answer> {
        let ledger = &self.ledger;
        if !ledger.is_open() {
            return Some(Answer::Refused(Refusal::Starting));
        }
        let full = ledger.open_jobs() + jobs > ledger.limits.open_jobs
            || ledger.live_bytes() + ledger.batches.bytes() >= ledger.limits.live_bytes;
        full.then_some(Answer::Refused(Refusal::Full))
    }

    fn accept(
        &mut self,
        id: JobId,
        spec: &Arc<protocol::JobSpec>,
        key: Option<Arc<str>>,
        fingerprint: &[u8; 32],
        gateway: NodeId,
    ) -> Answer {
        if let Some(key) = &key {
            self.ledger.keys.insert(Arc::clone(key), KeyRecord { job: id, fingerprint: *fingerprint });
        }
        // The job's own times count from its acceptance, so that one must not be for display alone.
        let wall_ms = if spec.extensions.has_times() { self.wall_ms } else { self.ledger.wall_ms };
        let accepted = (self.rev(), wall_ms);
        let (mut spec, answer) = self.take_answer(spec);
        self.ledger.quotas.fit(&mut spec);
        self.ledger.bound_grace(&mut spec);
        let clock_lead_ms = self.ledger.latest_wall_ms - self.ledger.wall_ms;
        if spec.extensions.clock_lead_ms != clock_lead_ms {
            Arc::make_mut(&mut spec).extensions.clock_lead_ms = clock_lead_ms;
        }
        self.ledger.add(id, &spec, accepted, key);
        self.add_fact(FactKind::Accepted { job: id, gateway });
        self.repeat_run(id, &spec);
        if let Some(answer) = answer {
            self.end_with(id, answer);
        }
        Answer::Accepted { job: id, replayed: false }
    }

    fn assign(
        &mut self,
        id: JobId,
        number: u32,
        (node, boot): (NodeId, Boot),
        placement: Option<PlacementReason>,
    ) -> Option<()> {
        let number = self.reuse_number(id, number);
        self.refuse_held(AttemptRef { job: id, attempt: number }, node)?;
        let state = self.ledger.state(id)?;
        let attempts = self.changed_job(id).map_or(0, |job| job.attempts.len());
        let was_tried = number > 1 && self.ledger.spec(id).is_some_and(|spec| self.is_spent(spec));
        let fits = state == JobState::Queued && attempts + 1 == number as usize && !was_tried;
        if !fits || self.ledger.member(node)?.boot != boot || self.ledger.is_draining(node) {
            return None;
        }
        let started_clock_ms =
            (self.ledger.level >= protocol::absence::LEVEL).then_some(self.ledger.clock_ms);
        let attempt = Attempt {
            number,
            node,
            boot,
            term: self.term,
            state: AttemptState::Running,
            reason: None,
            exit_code: None,
            signal: None,
            started_wall_ms: self.ledger.wall_ms,
            finished_wall_ms: None,
            cpu_ms: None,
            details: AttemptDetails { placement, started_clock_ms, ..AttemptDetails::default() },
        };
        let what = FactKind::Assigned { attempt: AttemptRef { job: id, attempt: number }, node };
        self.change(id, what, |job| {
            job.state = JobState::Running;
            job.started_wall_ms.get_or_insert(attempt.started_wall_ms);
            job.attempts.push(attempt);
        });
        self.count_start(id);
        Some(())
    }

    /// Counts this start against the limits of the job's key.
    fn count_start(&mut self, id: JobId) {
        let ledger = &mut *self.ledger;
        if let Some(limits) = ledger.jobs.get(&id).and_then(|stored| stored.spec().extensions.limits.as_ref())
        {
            ledger.key_usage.count_start(limits, ledger.clock_ms);
        }
    }

    fn finish(
        &mut self,
        id: JobId,
        number: u32,
        node: NodeId,
        outcome: &Arc<Outcome>,
        rules: RetryRules,
    ) -> Option<()> {
        let job = self.changed_job(id)?;
        let index = (number as usize).checked_sub(1)?;
        let attempt = job.attempts.get(index).filter(|a| a.node == node)?;
        if self.ledger.breaks(Mutant::SecondResult)
            && job.state.is_terminal()
            && outcome.end == AttemptEnd::Success
        {
            self.overwrite(id, number, node, outcome);
            return Some(());
        }
        if is_recorded(attempt) {
            return None;
        }
        let current = job.state == JobState::Running && index + 1 == job.attempts.len();
        let current = current || self.ledger.breaks(Mutant::LateFailureCounts);
        match outcome.end {
            _ if job.state.is_terminal() => self.record_late_result(id, index, node, outcome),
            _ if attempt.details.is_requeued => {
                self.end_requeued(attempt_ref(id, index), node, Some(outcome))
            }
            AttemptEnd::Success => self.succeed(id, index, node, outcome),
            AttemptEnd::Failure(reason) if current => self.fail(id, index, node, (reason, outcome), rules),
            AttemptEnd::Failure(reason) => {
                let what = FactKind::Superseded { attempt: attempt_ref(id, index), node };
                self.change(id, what, |job| copy_outcome(&mut job.attempts[index], outcome, Some(reason)));
            }
        }
        Some(())
    }

    /// Ends an open job with the first success of any of its attempts, whatever the job's state.
    fn succeed(&mut self, id: JobId, index: usize, node: NodeId, outcome: &Arc<Outcome>) {
        let wall_ms = self.ledger.wall_ms;
        let state = JobState::Succeeded;
        let what = FactKind::Finished { attempt: attempt_ref(id, index), node, state, reason: None };
        self.change(id, what, |job| {
            let attempt = &mut job.attempts[index];
            copy_outcome(attempt, outcome, None);
            attempt.state = AttemptState::Succeeded;
            attempt.finished_wall_ms = Some(wall_ms);
            for other in job.attempts.iter_mut().filter(|a| a.state == AttemptState::Running) {
                other.state = AttemptState::Superseded;
            }
            job.result = Some(Arc::clone(outcome));
            end_job(job, state, None, wall_ms);
        });
        self.attempt_ended(id, true);
    }

    /// Records a failure of the current attempt. Schedules another attempt after a pause, or ends the job if none is left.
    fn fail(
        &mut self,
        id: JobId,
        index: usize,
        node: NodeId,
        (reason, outcome): (FailureReason, &Arc<Outcome>),
        rules: RetryRules,
    ) {
        let Some(job) = self.changed_job(id) else { return };
        let failures = job.failures + 1;
        let most_attempts = self.ledger.limits.attempts;
        let pause_ms = pause_after_failure(rules, job, failures, (reason, outcome), most_attempts);
        let (clock_ms, wall_ms) = (self.ledger.clock_ms, self.ledger.wall_ms);
        let attempt = attempt_ref(id, index);
        let what = match pause_ms {
            Some(pause_ms) => {
                FactKind::Failed { attempt, node, reason, not_before_ms: clock_ms.saturating_add(pause_ms) }
            }
            None => FactKind::Finished { attempt, node, state: JobState::Failed, reason: Some(reason) },
        };
        self.change(id, what, |job| {
            let attempt = &mut job.attempts[index];
            copy_outcome(attempt, outcome, Some(reason));
            attempt.state = AttemptState::Failed;
            attempt.finished_wall_ms = Some(wall_ms);
            attempt.details.items = outcome.round.map(|round| round.counts);
            job.failures = failures;
            match pause_ms {
                Some(pause_ms) => {
                    if outcome.retry_pause_ms().is_some() {
                        Arc::make_mut(&mut job.spec).extensions.carried = Some(Arc::clone(outcome));
                    }
                    schedule(job, clock_ms, wall_ms, pause_ms);
                }
                None => {
                    job.result = Some(Arc::clone(outcome));
                    end_job(job, JobState::Failed, Some(reason), wall_ms);
                }
            }
        });
        self.attempt_ended(id, false);
    }

    /// Records the result of an attempt whose job has ended. Only a cancelled job without a whole result also keeps the output.
    fn record_late_result(&mut self, id: JobId, index: usize, node: NodeId, outcome: &Arc<Outcome>) {
        let wall_ms = self.ledger.wall_ms;
        self.change(id, FactKind::Superseded { attempt: attempt_ref(id, index), node }, |job| {
            let cancelled = job.state == JobState::Cancelled;
            let attempt = &mut job.attempts[index];
            let reason = match outcome.end {
                AttemptEnd::Success => None,
                AttemptEnd::Failure(reason) => Some(reason),
            };
            copy_outcome(attempt, outcome, reason);
            attempt.state = if cancelled { AttemptState::Cancelled } else { AttemptState::Superseded };
            attempt.finished_wall_ms = Some(wall_ms);
            // The last attempt of a chunk was given the results so far, so its outcome includes them.
            let was_given = index + 1 == job.attempts.len() && job.failures > 0;
            let is_further = was_given && job.result.as_deref().is_some_and(is_partial);
            if cancelled && (job.result.is_none() || is_further) {
                job.result = Some(Arc::clone(outcome));
            }
        });
        if self.ledger.breaks(Mutant::TellsTwice) {
            self.add_end_callback(id);
        }
    }

    fn forget(&mut self, after: u64, upto: u64) -> Option<()> {
        self.ledger.forget(after, upto).then_some(())?;
        self.add_fact(FactKind::Forgotten { upto });
        Some(())
    }
}

fn attempt_ref(job: JobId, index: usize) -> AttemptRef {
    AttemptRef { job, attempt: index as u32 + 1 }
}

/// Copies the worker's measurements to the attempt.
fn copy_outcome(attempt: &mut Attempt, outcome: &Outcome, reason: Option<FailureReason>) {
    attempt.reason = reason;
    attempt.exit_code = outcome.exit_code;
    attempt.signal = outcome.signal;
    attempt.cpu_ms = outcome.cpu_ms;
    attempt.details.memory_peak_bytes = outcome.memory_peak_bytes;
    attempt.details.started_clock_ms = None;
}

/// Sets a terminal state. No other function does.
fn end_job(job: &mut Job, state: JobState, reason: Option<FailureReason>, wall_ms: u64) {
    assert!(!job.state.is_terminal(), "terminal_is_final: {} was {} already", job.id, job.state.name());
    job.state = state;
    job.reason = reason;
    job.not_before_ms = None;
    job.not_before_wall_ms = None;
    job.finished_wall_ms = Some(wall_ms);
    if job.spec.extensions.held {
        Arc::make_mut(&mut job.spec).extensions.held = false;
    }
    job.settle_carried();
}

fn schedule(job: &mut Job, clock_ms: u64, wall_ms: u64, pause_ms: u64) {
    job.state = JobState::Scheduled;
    job.not_before_ms = Some(clock_ms.saturating_add(pause_ms));
    job.not_before_wall_ms = Some(wall_ms.saturating_add(pause_ms));
}
