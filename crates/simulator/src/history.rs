//! The agreed history: applies each fact to its job and checks that the fact is allowed.

use std::sync::Arc;

use bytes::Bytes;
use protocol::recodex::Evaluation;
use protocol::{
    AttemptEnd, AttemptRef, Boot, Fact, FactKind, FailureReason, Job, JobId, JobState, KeyLimits, LossCause,
    NodeId, Parent, Webhook,
};

use crate::executor::SimProgram;
use crate::history_digest::HistoryDigest;
use crate::invariants::{CheckResult, InvariantChecker, must, right_wall_ms};
use crate::limits::CLOCK_TOLERANCE_MS;
use crate::node::LAB_CLASS;

/// A job according to the agreed history.
#[derive(Clone, Debug)]
pub(crate) struct JobHistory {
    pub(crate) payload: Bytes,
    pub(crate) state: JobState,
    pub(crate) attempts: Vec<AssignedAttempt>,
    pub(crate) acknowledged_us: Option<u64>,
    /// Whether only lab workers or ReCodEx workers can run the job.
    pub(crate) is_lab: bool,
    /// The evaluation, if a ReCodEx front end submitted the job.
    pub(crate) evaluation: Option<Evaluation>,
    /// Whether the job may have at most one attempt.
    is_once: bool,
    /// The limits that jobs of one key share.
    pub(crate) share: Option<KeyLimits>,
    /// Earliest and latest time to start, in milliseconds since 1970.
    start_ms: Option<u64>,
    expires_ms: Option<u64>,
    /// The jobs that this one starts after.
    pub(crate) after: Vec<Parent>,
    pub(crate) webhooks: Vec<Arc<Webhook>>,
    /// Digest of state and result at the job's end.
    end: Option<u64>,
    /// Number of the job among all ended jobs.
    number: Option<u64>,
}

/// An attempt that the ledger assigned to a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AssignedAttempt {
    pub(crate) node: NodeId,
    pub(crate) boot: Boot,
    pub(crate) at_us: u64,
    /// Whether the worker returned the attempt before it began.
    pub(crate) given_back: bool,
    /// Whether its job needed the resource at the assignment.
    pub(crate) has_resource: bool,
}

impl JobHistory {
    /// Returns true if the job is among the first `ends` ended jobs.
    pub(crate) fn is_among(&self, ends: u64) -> bool {
        self.number.is_some_and(|number| number <= ends)
    }

    /// Returns the current attempt with its number.
    pub(crate) fn current(&self) -> Option<(u32, &AssignedAttempt)> {
        let number = self.attempts.len() as u32;
        self.attempts.last().filter(|_| self.state == JobState::Running).map(|assigned| (number, assigned))
    }
}

/// Digest of what must not change after a job's end. The output of a cancelled job is excluded, because it arrives later.
fn end_digest(job: &Job) -> u64 {
    let result = job.result.as_ref().filter(|_| job.state != JobState::Cancelled);
    HistoryDigest::of(&(job.state, job.reason, result))
}

impl InvariantChecker {
    /// Adds a fact to the agreed history.
    pub(crate) fn apply_fact(&mut self, now_us: u64, fact: &Fact, job: Option<&Arc<Job>>) -> CheckResult {
        let before = std::mem::replace(&mut self.wall_ms, fact.wall_ms);
        // Only a correction takes time back, and never to a clock that is behind. Its entry may be applied late, so it is compared with
        // the beginning.
        let is_corrected = matches!(fact.kind, FactKind::TimeCorrected { .. })
            && fact.wall_ms + CLOCK_TOLERANCE_MS >= right_wall_ms(0);
        must(fact.wall_ms >= before || is_corrected, "logs_complete", || {
            format!("fact {} is {} ms older than the one before it", fact.number, before - fact.wall_ms)
        })?;
        if let Some(result) = self.apply_other_fact(fact, job) {
            return result;
        }
        let (Some(id), Some(after)) = (fact.kind.job(), job) else {
            return must(false, "same_ledger", || format!("a fact is about no job: {:?}", fact.kind));
        };
        let Some(known) = self.jobs.get(&id) else {
            return must(false, "same_ledger", || {
                format!("a fact is about a job never accepted: {:?}", fact.kind)
            });
        };
        ended_stays_ended(known, &fact.kind)?;
        match &fact.kind {
            FactKind::Assigned { attempt, node } => self.assigned(now_us, *attempt, *node, after),
            FactKind::Finished { attempt, node, state, .. } => self.finished(*attempt, *node, *state, after),
            FactKind::Requeued { attempt, cause, state, .. } => {
                self.requeued(now_us, *attempt, *cause, *state, after)
            }
            FactKind::Failed { attempt, .. } => {
                self.is_current(*attempt)?;
                self.set_state(id, JobState::Scheduled, after)
            }
            FactKind::Adopted { attempt, node, state } => {
                self.adopted(now_us, *attempt, *node, *state, after)
            }
            FactKind::Continued { attempt, .. } => self.continued(*attempt, after),
            FactKind::Cancelled { .. } => self.set_state(id, JobState::Cancelled, after),
            FactKind::Expired { reason, .. } => {
                let expires_ms = known.expires_ms.filter(|_| *reason == FailureReason::Expired);
                Self::time_has_come(now_us, id, expires_ms)?;
                self.set_state(id, JobState::Failed, after)
            }
            FactKind::Answered { by, .. } => {
                self.resolved_in_step(after).and_then(|()| self.answered(*by, after))
            }
            FactKind::Adjusted { adjustment, .. } => self.adjusted(id, *adjustment),
            FactKind::Updated { .. } => {
                self.updated(now_us, after);
                Ok(())
            }
            FactKind::Released { .. } => {
                self.released_in_batch(id);
                self.resolved_in_step(after)?;
                self.set_state(id, JobState::Queued, after)
            }
            _ => Ok(()),
        }
    }

    /// Adds a fact that changes no known job. Returns `None` for all others.
    fn apply_other_fact(&mut self, fact: &Fact, job: Option<&Arc<Job>>) -> Option<CheckResult> {
        Some(match &fact.kind {
            FactKind::Accepted { job: id, gateway } => {
                let payload = job.map(|job| job.spec.payload.clone()).unwrap_or_default();
                job.into_iter().for_each(|job| self.accepted_in_step(job));
                let made = if *gateway == NodeId(0) { self.made_by_schedule(*id, payload) } else { Ok(()) };
                made.and_then(|()| self.accepted(*id, job))
            }
            FactKind::ScheduleChanged { name, .. } => self.schedule_changed(name),
            FactKind::Slot { schedule, slot } => self.slot_decided(schedule, *slot),
            FactKind::CallLost { .. } => {
                must(false, "told_once", || format!("a call is given up: {:?}", fact.kind))
            }
            FactKind::BatchEnded { .. } => self.batch_ended(&fact.kind),
            FactKind::Joined { node, name } => {
                self.updates.names.insert(*node, name.clone());
                Ok(())
            }
            FactKind::Opened
            | FactKind::Recovered { .. }
            | FactKind::Frozen { .. }
            | FactKind::CallDropped { .. }
            | FactKind::Upgraded { .. }
            | FactKind::TimeCorrected { .. }
            | FactKind::Led(_) => Ok(()),
            FactKind::Left { node } | FactKind::Drained { node, draining: false } => {
                self.replicas.left.extend(matches!(fact.kind, FactKind::Left { .. }).then_some(*node));
                self.draining.remove(node);
                Ok(())
            }
            FactKind::Drained { node, draining: true } => {
                self.draining.insert(*node);
                Ok(())
            }
            FactKind::Forgotten { upto } => self.forgotten(*upto),
            _ => return None,
        })
    }

    /// `result_is_of_its_payload`: every job in the ledger was requested by a client with this payload. `key_is_one_job`: no key
    /// creates a second job.
    fn accepted(&mut self, id: JobId, job: Option<&Arc<Job>>) -> CheckResult {
        let payload = job.map(|job| job.spec.payload.clone()).unwrap_or_default();
        let request = self.requests.get(&id);
        must(request.is_some_and(|request| request.payload == payload), "result_is_of_its_payload", || {
            format!("{id} is accepted with {payload:?}, asked was {request:?}")
        })?;
        must(!self.rejected.contains(&id), "acked_survives", || {
            format!("{id} is accepted after its refusal")
        })?;
        if let Some(key) = request.and_then(|request| request.key.clone()) {
            let first = *self.keys.entry(key.clone()).or_insert(id);
            must(first == id, "key_is_one_job", || format!("key {key} made {first} and {id}"))?;
        }
        // Without a job the payload is empty, which no client asks for.
        let Some(job) = job else { return Ok(()) };
        let extensions = &job.spec.extensions;
        let evaluation = extensions.recodex.as_deref().cloned();
        if let Some(Evaluation { id, .. }) = &evaluation {
            let is_open = |known: &&JobHistory| {
                !known.state.is_terminal() && known.evaluation.as_ref().is_some_and(|other| other.id == *id)
            };
            let open = self.jobs.values().find(is_open);
            must(open.is_none(), "key_is_one_job", || format!("{id} makes {id} beside {open:?}"))?;
        }
        // The job is that after the whole entry, which may have assigned it already.
        let known = JobHistory {
            payload,
            state: extensions.first_state(job.submitted_wall_ms),
            attempts: Vec::new(),
            acknowledged_us: None,
            is_lab: job.spec.class == LAB_CLASS || evaluation.is_some(),
            evaluation,
            is_once: extensions.at_most_once,
            share: extensions.limits.clone(),
            start_ms: extensions.start_wall_ms(job.submitted_wall_ms),
            expires_ms: job.expires_wall_ms(),
            after: extensions.after.clone(),
            webhooks: extensions.webhooks.clone(),
            end: None,
            number: None,
        };
        self.open += 1;
        let before = self.jobs.insert(id, known);
        must(before.is_none(), "key_is_one_job", || format!("{id} is accepted twice"))?;
        self.accepted_in_batch(job)
    }

    /// `no_run_while_held`: a job is assigned only while no worker holds it. `at_most_once`: a job with this option is assigned
    /// only once, whatever happens to the attempt. `never_over_capacity`: a drained node is assigned nothing.
    fn assigned(&mut self, now_us: u64, attempt: AttemptRef, node: NodeId, after: &Arc<Job>) -> CheckResult {
        let boot = after.attempts.get(attempt.attempt as usize - 1).map_or(Boot(0), |a| a.boot);
        must(!self.draining.contains(&node), "never_over_capacity", || {
            format!("{attempt:?} is given to {node:?}, which is drained")
        })?;
        self.parents_have_ended(attempt.job)?;
        self.is_not_held(attempt.job)?;
        self.is_placed_as_updated(attempt, node, after)?;
        let Some(known) = self.jobs.get_mut(&attempt.job) else { return Ok(()) };
        let free = known.state == JobState::Queued && known.attempts.len() + 1 == attempt.attempt as usize;
        must(free, "no_run_while_held", || format!("{attempt:?} is given to {node:?} while {known:?}"))?;
        must(!known.is_once || known.attempts.is_empty(), "at_most_once", || {
            format!("{attempt:?} is given to {node:?} after {:?}", known.attempts)
        })?;
        Self::time_has_come(now_us, attempt.job, known.start_ms)?;
        let has_resource = !after.spec.extensions.resources.is_empty();
        known.attempts.push(AssignedAttempt { node, boot, at_us: now_us, given_back: false, has_resource });
        known.state = JobState::Running;
        self.shares_hold(attempt.job)
    }

    /// `shares_hold`: the jobs of one key never run in larger numbers than the job that starts allows.
    fn shares_hold(&mut self, job: JobId) -> CheckResult {
        let Some(share) = self.jobs.get(&job).and_then(|known| known.share.clone()) else { return Ok(()) };
        let Some(most) = share.concurrency else { return Ok(()) };
        let jobs = self.running_by_key.entry(share.key.clone()).or_default();
        jobs.insert(job);
        let has_key = |known: &JobHistory| known.share.as_ref().is_some_and(|own| own.key == share.key);
        jobs.retain(|id| {
            self.jobs.get(id).is_some_and(|known| known.state == JobState::Running && has_key(known))
        });
        must(jobs.len() <= most as usize, "shares_hold", || {
            format!("{job} begins as one of {} of the key {}, allowed are {most}", jobs.len(), share.key)
        })
    }

    /// `no_run_while_held`: only a failure of the current attempt counts for the job.
    fn is_current(&self, attempt: AttemptRef) -> CheckResult {
        let current = self.jobs.get(&attempt.job).and_then(|known| Some(known.current()?.0));
        must(current == Some(attempt.attempt), "no_run_while_held", || {
            format!("a failure of {attempt:?} counts while attempt {current:?} runs")
        })
    }

    /// `result_is_of_its_payload`: the recorded result belongs to this attempt, which did run on this node.
    fn finished(
        &mut self,
        attempt: AttemptRef,
        node: NodeId,
        state: JobState,
        after: &Arc<Job>,
    ) -> CheckResult {
        let is_evaluation = self.jobs.get(&attempt.job).is_some_and(|known| known.evaluation.is_some());
        let ran = match is_evaluation {
            true => {
                let any = (attempt.job, node, Boot(0))..=(attempt.job, node, Boot(u64::MAX));
                self.received_results.range(any).next().is_some()
            }
            false => self.starts.get(&attempt).is_some_and(|(by, _)| *by == node),
        };
        must(ran, "result_is_of_its_payload", || {
            format!("{attempt:?} ends on {node:?} and never started there")
        })?;
        if state == JobState::Failed {
            self.is_current(attempt)?;
        }
        let program = self.jobs.get(&attempt.job).and_then(|known| SimProgram::read(&known.payload));
        if let (Some(program), JobState::Succeeded) = (program, state) {
            let all = after.attempts.len() as u32;
            let numbers = if is_evaluation { 1..=all } else { attempt.attempt..=attempt.attempt };
            let mut outcomes = numbers.map(|number| program.outcome(number));
            let right = outcomes.any(|outcome| {
                after.result.as_deref() == Some(&outcome) && outcome.end == AttemptEnd::Success
            });
            must(right, "result_is_of_its_payload", || {
                format!("{attempt:?} cannot bring {:?}", after.result)
            })?;
        }
        self.set_state(attempt.job, state, after)
    }

    /// `no_repeat_in_calm`: an attempt assigned in calm is not taken back in calm, unless it has not begun. Then it never begins.
    fn requeued(
        &mut self,
        now_us: u64,
        attempt: AttemptRef,
        cause: LossCause,
        state: JobState,
        after: &Arc<Job>,
    ) -> CheckResult {
        if cause == LossCause::NotStarted {
            let began = self.starts.get(&attempt).copied();
            must(began.is_none(), "no_run_while_held", || {
                format!("{attempt:?} is taken back as not begun, it began on {began:?}")
            })?;
            let attempts = self.jobs.get_mut(&attempt.job).map(|known| &mut known.attempts);
            let assigned = attempts.and_then(|attempts| attempts.get_mut(attempt.attempt as usize - 1));
            if let Some(assigned) = assigned {
                assigned.given_back = true;
            }
            return self.set_state(attempt.job, state, after);
        }
        self.check_loss(now_us, attempt, cause, after)?;
        let assigned = self.assignment(attempt);
        let calm = self
            .calm_since(now_us)
            .is_some_and(|since| assigned.is_some_and(|assigned| assigned.at_us >= since));
        must(!calm, "no_repeat_in_calm", || format!("{attempt:?} is taken back ({cause:?}), all was calm"))?;
        self.set_state(attempt.job, state, after)
    }

    /// Moves an attempt to another node. The worker may have had another attempt of the job, because it knows only the job.
    fn adopted(
        &mut self,
        now_us: u64,
        attempt: AttemptRef,
        node: NodeId,
        state: JobState,
        after: &Arc<Job>,
    ) -> CheckResult {
        let boot = after.attempts.get(attempt.attempt as usize - 1).map_or(Boot(0), |a| a.boot);
        self.starts.insert(attempt, (node, boot));
        let attempts = self.jobs.get_mut(&attempt.job).map(|known| &mut known.attempts);
        if let Some(assigned) = attempts.and_then(|all| all.get_mut(attempt.attempt as usize - 1)) {
            *assigned = AssignedAttempt { node, boot, at_us: now_us, given_back: false, ..*assigned };
        }
        self.set_state(attempt.job, state, after)
    }

    /// `result_is_of_its_payload`: a job that never ran has the result of an earlier one with the same payload, which succeeded.
    fn answered(&mut self, by: JobId, after: &Arc<Job>) -> CheckResult {
        let (known, earlier) = (self.jobs.get(&after.id), self.jobs.get(&by));
        let is_same = known.zip(earlier).is_some_and(|(known, earlier)| {
            known.payload == earlier.payload && earlier.end == Some(end_digest(after))
        });
        must(is_same && after.attempts.is_empty(), "result_is_of_its_payload", || {
            format!("{} is answered with {:?}, and {by} is {earlier:?}", after.id, after.result)
        })?;
        self.set_state(after.id, JobState::Succeeded, after)
    }

    /// Returns the attempt as the agreed history assigned it.
    pub(crate) fn assignment(&self, attempt: AttemptRef) -> Option<AssignedAttempt> {
        self.jobs.get(&attempt.job)?.attempts.get(attempt.attempt as usize - 1).copied()
    }

    fn set_state(&mut self, id: JobId, state: JobState, after: &Arc<Job>) -> CheckResult {
        if let Some(known) = self.jobs.get_mut(&id) {
            known.state = state;
            if state.is_terminal() {
                self.open -= 1;
                known.end = Some(end_digest(after));
                known.number = after.ending.map(|ending| ending.number);
            }
        }
        Ok(())
    }

    /// Deletes the history of jobs up to this end. Their keys become free for new jobs.
    fn forgotten(&mut self, upto: u64) -> CheckResult {
        let is_gone = |id: &JobId| self.jobs.get(id).is_some_and(|known| known.is_among(upto));
        let (gone, kept) = std::mem::take(&mut self.keys).into_iter().partition(|(_, id)| is_gone(id));
        self.keys = kept;
        let gone: std::collections::BTreeMap<String, JobId> = gone;
        self.old_keys.extend(gone);
        Ok(())
    }

    /// `one_result`: an ended job has the same final state and result on every node and at any time.
    pub(crate) fn ended_job_is_as_it_ended(&self, job: &Job) -> CheckResult {
        if !job.state.is_terminal() {
            return Ok(());
        }
        let end = self.jobs.get(&job.id).and_then(|known| known.end);
        must(end == Some(end_digest(job)), "one_result", || {
            format!("{} has another end than before: {:?} {:?}", job.id, job.state, job.result)
        })
    }
}

/// `terminal_is_final`: after a job's end, only a late result may be noted. `one_result`: there is no second end.
fn ended_stays_ended(known: &JobHistory, what: &FactKind) -> CheckResult {
    if !known.state.is_terminal() || matches!(what, FactKind::Superseded { .. }) {
        return Ok(());
    }
    let invariant =
        if matches!(what, FactKind::Finished { .. }) { "one_result" } else { "terminal_is_final" };
    must(false, invariant, || format!("after its end as {:?} comes {what:?}", known.state))
}
