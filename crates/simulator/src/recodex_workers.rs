//! Simulated ReCodEx programs, in some simulations only ([`is_enabled`]). Workers are separate processes that outlive the node
//! they are connected to. Front ends take a missing answer for a rejection, and their HTTP servers receive every call sooner or
//! later.

use std::collections::{BTreeMap, BTreeSet};

use node_core::{AttachedEvent, Input, WorkerId};
use protocol::recodex::{self, CallContent, Evaluation, Headers, RecodexCommand};
use protocol::{AttemptRef, Boot, Dispatch, JobId, JobState, Request};

use crate::Fault;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::limits::{MS, PING_US, RECODEX_WORKERS, SECOND};
use crate::world::{Event, World};

/// The id of all requests whose answers are ignored.
const IGNORED_REQUEST: u64 = 1 << 60;

/// Returns true if the simulation with this seed has ReCodEx programs.
pub(crate) fn is_enabled(seed: u64) -> bool {
    seed.is_multiple_of(5)
        && seed < crate::limits::FIRST_SEED_WITH_WORKERS
        && !crate::limits::has_slow_links(seed)
}

/// The next event of a ReCodEx program.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RecodexStep {
    /// The worker connects to a node and registers.
    Connect,
    /// The worker reports that it is alive.
    Ping,
    /// The worker finishes this attempt. The number is the worker's `life` at its start.
    Done(AttemptRef, u64),
    /// The worker loses its connection.
    Lose,
    /// A call of a node reaches the front end.
    Call(usize, Boot, u64),
}

/// A ReCodEx worker.
#[derive(Debug, Default)]
struct SimRecodexWorker {
    headers: Headers,
    /// The node, its run, and the worker's id there.
    at: Option<(usize, Boot, WorkerId)>,
    works_on: Option<AttemptRef>,
    /// The attempt for which the node has declared this connection's worker lost.
    late: Option<AttemptRef>,
    /// Until this time the worker sends nothing.
    silent_until_us: u64,
    /// Incremented when the worker dies. Results of an earlier life are dropped.
    life: u64,
}

/// All ReCodEx workers, and the calls to the front end.
#[derive(Default)]
pub(crate) struct SimRecodexWorkers {
    workers: Vec<SimRecodexWorker>,
    last_id: u64,
    /// Calls in transit, by the node that makes them.
    calls_in_transit: BTreeSet<(usize, Boot, u64)>,
    /// All calls that were ever pending.
    calls: BTreeMap<u64, CallContent>,
    delivered: BTreeSet<u64>,
}

impl SimRecodexWorkers {
    /// Returns the free workers that are connected, as node and capabilities.
    pub(crate) fn free(&self) -> impl Iterator<Item = (usize, &Headers)> {
        let free = self.workers.iter().filter(|state| state.works_on.is_none());
        free.filter_map(|state| Some((state.at?.0, &state.headers)))
    }
}

/// Returns the requirements of an evaluation.
pub(crate) fn requirements(number: u64) -> Vec<(String, String)> {
    let env = if number.is_multiple_of(3) { "c" } else { "go" };
    vec![("env".to_owned(), env.to_owned()), ("threads".to_owned(), (number % 4 + 1).to_string())]
}

impl World<'_> {
    pub(crate) fn connect_recodex_workers(&mut self) {
        for number in 0..RECODEX_WORKERS {
            let mut headers = Headers::new();
            // Every third worker supports all environments.
            let envs = [["c", "c"], ["go", "go"], ["c", "go"]][number % 3];
            headers.insert("env".to_owned(), envs.map(str::to_owned).into());
            headers.insert("threads".to_owned(), ["4".to_owned()].into());
            self.recodex.workers.push(SimRecodexWorker { headers, ..SimRecodexWorker::default() });
            let after_us = self.rng.between(SECOND, 3 * SECOND);
            self.after(after_us, Event::RecodexWorker(number, RecodexStep::Connect));
            self.after(after_us + PING_US, Event::RecodexWorker(number, RecodexStep::Ping));
        }
    }

    pub(crate) fn recodex_step(&mut self, number: usize, step: RecodexStep) {
        match step {
            RecodexStep::Connect => self.connect_worker(number),
            RecodexStep::Ping => self.ping(number),
            RecodexStep::Done(attempt, life) => self.finish_evaluation(number, attempt, life),
            RecodexStep::Lose => self.disconnect_worker(number),
            RecodexStep::Call(host, boot, call) => self.deliver_call(host, boot, call),
        }
    }

    /// Connects a worker. The node recognises it by the evaluation that it is working on.
    fn connect_worker(&mut self, number: usize) {
        let Some(host) = self.pick_running() else {
            self.after(SECOND, Event::RecodexWorker(number, RecodexStep::Connect));
            return;
        };
        let state = &mut self.recodex.workers[number];
        let has_ended = |attempt: &AttemptRef| {
            self.checker.jobs.get(&attempt.job).is_some_and(|job| job.state.is_terminal())
        };
        // The job has ended elsewhere, so the worker's result no longer matters.
        if state.works_on.is_some_and(|attempt| has_ended(&attempt)) {
            state.works_on = None;
        }
        let boot = self.nodes[host].boot;
        self.recodex.last_id += 1;
        let worker = WorkerId::Recodex(self.recodex.last_id);
        let state = &mut self.recodex.workers[number];
        (state.at, state.late) = (Some((host, boot, worker)), None);
        let (headers, works_on) = (state.headers.clone(), state.works_on);
        let id_of =
            |attempt: AttemptRef| Some(self.checker.jobs.get(&attempt.job)?.evaluation.as_ref()?.id.clone());
        let current_job = works_on.and_then(id_of);
        self.log(|| {
            format!("worker {number} comes to n{} as {worker:?}, at work at {current_job:?}", host + 1)
        });
        self.push_input(host, Input::Attached(worker, AttachedEvent::Registered { headers, current_job }));
    }

    fn ping(&mut self, number: usize) {
        self.after(PING_US, Event::RecodexWorker(number, RecodexStep::Ping));
        let state = &self.recodex.workers[number];
        let Some((host, boot, worker)) = state.at else { return };
        if !self.is_running(host, boot) {
            // The worker notices that its node does not answer.
            self.recodex.workers[number].at = None;
            let after_us = self.rng.between(100 * MS, 2 * SECOND);
            self.after(after_us, Event::RecodexWorker(number, RecodexStep::Connect));
        } else if self.now_us >= state.silent_until_us {
            let is_unknown = state.late.is_some();
            self.push_input(host, Input::Attached(worker, AttachedEvent::Seen));
            // A worker that the node has given up is told that it is unknown, and registers again.
            if is_unknown && self.rng.percent(50) {
                self.connect_worker(number);
            }
        }
    }

    fn finish_evaluation(&mut self, number: usize, attempt: AttemptRef, life: u64) {
        let state = &self.recodex.workers[number];
        if state.life != life || state.works_on.is_none_or(|works_on| works_on.job != attempt.job) {
            return;
        }
        let at = state
            .at
            .filter(|(host, boot, _)| self.is_running(*host, *boot) && self.now_us >= state.silent_until_us);
        let Some((host, boot, worker)) = at else {
            // The worker reports the result when it can.
            self.after(200 * MS, Event::RecodexWorker(number, RecodexStep::Done(attempt, life)));
            return;
        };
        let state = &mut self.recodex.workers[number];
        state.works_on = None;
        let late = state.late.take();
        self.log(|| format!("worker {number} is done with {attempt:?} at n{}, late {late:?}", host + 1));
        let program = self.checker.jobs.get(&attempt.job).and_then(|job| SimProgram::read(&job.payload));
        let Some(outcome) = program.map(|program| program.outcome(attempt.attempt)) else { return };
        self.checker.received_results.insert((attempt.job, self.nodes[host].id, boot));
        if let Some(late) = late {
            self.push_input(host, Input::LateResult { attempt: late, outcome });
            // A worker that the node has given up is unknown there, and registers again.
            self.after(0, Event::RecodexWorker(number, RecodexStep::Connect));
        } else {
            self.push_input(host, Input::Attached(worker, AttachedEvent::Done(outcome, None)));
        }
    }

    fn disconnect_worker(&mut self, number: usize) {
        let Some((host, boot, worker)) = self.recodex.workers[number].at.take() else { return };
        self.log(|| format!("worker {number} loses n{}", host + 1));
        if self.nodes[host].boot == boot {
            self.push_input(host, Input::Attached(worker, AttachedEvent::Disconnected));
        }
        let after_us = self.rng.between(50 * MS, 3 * SECOND);
        self.after(after_us, Event::RecodexWorker(number, RecodexStep::Connect));
    }

    /// Hands an evaluation to a ReCodEx worker. `never_over_capacity`: the worker is free and fulfils the requirements.
    pub(crate) fn run_on_recodex_worker(
        &mut self,
        host: usize,
        worker: WorkerId,
        dispatch: &Dispatch,
    ) -> CheckResult {
        let attempt = dispatch.attempt;
        let (id, boot) = (self.nodes[host].id, self.nodes[host].boot);
        self.digest.add(&attempt);
        self.log(|| format!("n{} hands {attempt:?} to {worker:?}", host + 1));
        let evaluation = dispatch.spec.extensions.recodex.clone();
        let Some(number) =
            self.recodex.workers.iter().position(|state| state.at == Some((host, boot, worker)))
        else {
            // The worker has disconnected, so the message is lost.
            self.checker.lost_attempts.insert(attempt);
            self.checker.started((id, boot), dispatch)?;
            self.push_input(host, Input::Attached(worker, AttachedEvent::Disconnected));
            return Ok(());
        };
        let state = &mut self.recodex.workers[number];
        let fits = evaluation
            .is_some_and(|evaluation| recodex::matches_headers(&evaluation.headers, &state.headers));
        must(fits && state.works_on.is_none(), "never_over_capacity", || {
            format!("{attempt:?} is handed to {worker:?} of {id:?}: {state:?}")
        })?;
        state.works_on = Some(attempt);
        self.log(|| format!("worker {number} gets {attempt:?} from n{}", host + 1));
        self.checker.started((id, boot), dispatch)?;
        let run_us = SimProgram::read(&dispatch.spec.payload).map_or(0, |program| program.run_ms * MS);
        self.step_recodex_worker(number, attempt, run_us);
        Ok(())
    }

    /// Schedules the worker's result. During faults, some workers disconnect, some send nothing for a long time, and some die.
    fn step_recodex_worker(&mut self, number: usize, attempt: AttemptRef, run_us: u64) {
        let timeout_us = self.config.answer_timeout_ms * MS;
        let how = if self.now_us < self.faults_until_us { self.rng.below(100) } else { 99 };
        let life = self.recodex.workers[number].life;
        self.after(run_us, Event::RecodexWorker(number, RecodexStep::Done(attempt, life)));
        match how {
            0..10 => {
                let gone_us = self.rng.below(run_us.max(1));
                self.begin_worker_fault(Fault::LostWorker, gone_us + 4 * SECOND);
                self.after(gone_us, Event::RecodexWorker(number, RecodexStep::Lose));
            }
            10..16 => {
                let silent_us = self.rng.between(timeout_us / 2, 2 * timeout_us + 2 * SECOND);
                self.begin_worker_fault(Fault::LateWorker, silent_us + SECOND);
                self.recodex.workers[number].silent_until_us = self.now_us + silent_us;
            }
            16..20 => {
                self.begin_worker_fault(Fault::LostWorker, timeout_us + 4 * SECOND);
                let state = &mut self.recodex.workers[number];
                state.life += 1;
                state.works_on = None;
                self.after(self.config.answer_timeout_ms, Event::RecodexWorker(number, RecodexStep::Lose));
            }
            _ => {}
        }
    }

    /// Handles a node's decision that a worker is lost.
    pub(crate) fn on_recodex_worker_lost(
        &mut self,
        host: usize,
        guest: WorkerId,
        attempt: Option<AttemptRef>,
    ) {
        self.log(|| format!("n{} gives up {guest:?} with {attempt:?}", host + 1));
        if let Some(attempt) = attempt {
            self.checker.lost_attempts.insert(attempt);
        }
        let boot = self.nodes[host].boot;
        let Some(number) =
            self.recodex.workers.iter().position(|state| state.at == Some((host, boot, guest)))
        else {
            return;
        };
        if attempt.is_some() {
            self.recodex.workers[number].late = attempt;
        } else {
            // The worker registers again when it is told that it is unknown.
            let state = &mut self.recodex.workers[number];
            state.at = None;
            let after_us = state.silent_until_us.saturating_sub(self.now_us) + PING_US;
            self.after(after_us, Event::RecodexWorker(number, RecodexStep::Connect));
        }
    }

    /// Handles a front end that has waited too long: it is told that its job is rejected, and the job is withdrawn.
    pub(crate) fn on_front_end_timeout(&mut self, host: usize, boot: Boot, submission_id: u64, job: JobId) {
        if self.nodes[host].boot != boot || !self.clients.is_open(submission_id) {
            return;
        }
        self.clients.forget(submission_id);
        self.checker.withdrawing.insert(job);
        let request_id =
            self.clients.new_request_id(crate::clients::ClientOperation::Withdrawn(job), host, boot);
        self.push_input(host, Input::Withdraw { request_id, submission_id, job });
    }

    /// `told_once`: each ended evaluation causes one call to the front end, with its actual end, and a withdrawn one causes none.
    /// Checks and schedules the ledger's pending calls.
    pub(crate) fn check_calls(&mut self, host: usize) -> CheckResult {
        let Some(running) = &self.nodes[host].running else { return Ok(()) };
        let (ledger, leads) = (running.core.ledger(), running.core.is_master());
        let boot = self.nodes[host].boot;
        let calls: Vec<(u64, CallContent)> =
            ledger.pending_calls().map(|call| (call.number, call.content.clone())).collect();
        for (number, content) in calls {
            let first = self.recodex.calls.entry(number).or_insert_with(|| content.clone());
            must(*first == content, "told_once", || {
                format!("call {number} was {first:?} and is {content:?}")
            })?;
            if leads && self.recodex.calls_in_transit.insert((host, boot, number)) {
                let after_us = self.rng.between(10 * MS, 500 * MS);
                self.after(after_us, Event::RecodexWorker(0, RecodexStep::Call(host, boot, number)));
            }
        }
        Ok(())
    }

    fn deliver_call(&mut self, host: usize, boot: Boot, number: u64) {
        if !self.is_running(host, boot) {
            return;
        }
        self.recodex.calls_in_transit.remove(&(host, boot, number));
        self.recodex.delivered.insert(number);
        let request = Request::Recodex(RecodexCommand::Delivered { number });
        self.push_input(host, Input::Request { request_id: IGNORED_REQUEST, request });
    }

    /// `told_once`, at the end: every call was received, and each ended job caused exactly one.
    pub(crate) fn check_all_called(&self) -> CheckResult {
        let undelivered = self.recodex.calls.keys().find(|number| !self.recodex.delivered.contains(number));
        must(undelivered.is_none(), "told_once", || {
            format!("call {undelivered:?} never reached the front end")
        })?;
        let mut counts: BTreeMap<(&str, bool), i64> = BTreeMap::new();
        for what in self.recodex.calls.values() {
            let CallContent::Status { id, failed } = what else { continue };
            *counts.entry((id, failed.is_some())).or_default() += 1;
        }
        // Evaluations whose withdrawal has an unknown outcome.
        let mut unsure: BTreeSet<&str> = BTreeSet::new();
        for (job, known) in &self.checker.jobs {
            let Some(Evaluation { id, .. }) = &known.evaluation else { continue };
            // If the job had ended before, or a client had cancelled it, its call may have been made.
            let is_taken_back =
                self.checker.withdrawn.contains(job) && !self.checker.cancelling.contains(job);
            let is_undone = known.state == JobState::Cancelled && is_taken_back;
            let is_sure = is_undone || !self.checker.withdrawing.contains(job);
            if !is_sure {
                unsure.insert(id.as_str());
            } else if !is_undone {
                *counts.entry((id, known.state != JobState::Succeeded)).or_default() -= 1;
            }
        }
        counts.retain(|(id, _), _| !unsure.contains(id));
        let mismatch = counts.iter().find(|(_, count)| **count != 0);
        must(mismatch.is_none(), "told_once", || {
            format!("the front end was told of {mismatch:?}: too often, or too rarely")
        })
    }
}
