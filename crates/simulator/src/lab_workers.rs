//! Simulated lab workers. They connect to a node, run one job at a time, answer in time, late or never, and lose their connection
//! and return.

use std::collections::BTreeMap;

use node_core::{AttachedEvent, Input, WorkerId};
use protocol::{AttemptRef, Boot, Dispatch};

use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::limits::{MS, SECOND};
use crate::node::LAB_CLASS;
use crate::world::{Event, World};

/// The next action of a lab worker.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LabWorkerStep {
    /// Registers as free, whatever it did before.
    Attach,
    /// Returns the result of this attempt.
    Answer(AttemptRef),
    /// Disconnects.
    Leave,
}

/// The lab workers in one run of a node.
#[derive(Default)]
pub(crate) struct SimLabWorkers {
    /// All workers that are connected or may return, with their attempts.
    workers: BTreeMap<WorkerId, SimLabWorker>,
}

#[derive(Clone, Copy, Debug, Default)]
struct SimLabWorker {
    works_on: Option<(AttemptRef, u64)>,
    away: bool,
}

impl SimLabWorkers {
    /// Number of connected workers.
    pub(crate) fn present(&self) -> usize {
        self.workers.values().filter(|state| !state.away).count()
    }

    /// Attempts that the workers run.
    pub(crate) fn busy_with(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        self.workers.values().filter_map(|state| Some(state.works_on?.0))
    }
}

impl World<'_> {
    /// Connects the lab workers of a node after it has started.
    pub(crate) fn connect_lab_workers(&mut self, host: usize, boot: Boot) {
        for number in 1..=self.nodes[host].lab_workers {
            let after_us = self.rng.between(20 * MS, 1_500 * MS);
            self.after(after_us, Event::LabWorker(host, boot, WorkerId::Lab(number), LabWorkerStep::Attach));
        }
    }

    pub(crate) fn lab_worker_step(&mut self, host: usize, boot: Boot, worker: WorkerId, step: LabWorkerStep) {
        let Some(running) = self.nodes[host].run(boot) else { return };
        let class = LAB_CLASS.to_string();
        match step {
            LabWorkerStep::Attach => {
                let before = running.lab_workers.workers.insert(worker, SimLabWorker::default());
                if let Some((attempt, _)) = before.and_then(|state| state.works_on) {
                    self.checker.lost_attempts.insert(attempt);
                }
                self.push_input(host, Input::Attached(worker, AttachedEvent::Free(class)));
            }
            LabWorkerStep::Leave => {
                let Some(state) = running.lab_workers.workers.get_mut(&worker) else { return };
                state.away = true;
                if let Some((attempt, _)) = state.works_on {
                    self.checker.lost_attempts.insert(attempt);
                }
                self.checker.disturbed(self.now_us, 0);
                self.push_input(host, Input::Attached(worker, AttachedEvent::Disconnected));
            }
            LabWorkerStep::Answer(attempt) => {
                let Some(state) = running.lab_workers.workers.get_mut(&worker) else { return };
                let works_on = state.works_on.map(|(works_on, _)| works_on);
                if works_on != Some(attempt) {
                    return;
                }
                *state = SimLabWorker::default();
                let payload = self.checker.jobs.get(&attempt.job).map(|job| job.payload.clone());
                if let Some(program) = payload.and_then(|payload| SimProgram::read(&payload)) {
                    let outcome = program.outcome(attempt.attempt);
                    self.push_input(host, Input::Attached(worker, AttachedEvent::Done(outcome, Some(class))));
                }
            }
        }
    }

    /// Hands an attempt to a lab worker. `never_over_capacity`: the worker is connected and free.
    pub(crate) fn run_on_lab_worker(
        &mut self,
        host: usize,
        worker: WorkerId,
        dispatch: &Dispatch,
    ) -> CheckResult {
        let attempt = dispatch.attempt;
        let (id, boot, now_us) = (self.nodes[host].id, self.nodes[host].boot, self.now_us);
        let Some(running) = self.nodes[host].running.as_mut() else { return Ok(()) };
        let state = running.lab_workers.workers.get_mut(&worker);
        let busy = state.as_ref().map(|state| state.works_on);
        must(busy == Some(None), "never_over_capacity", || {
            format!("{attempt:?} is handed to {worker:?} of {id:?}, which works on {busy:?}")
        })?;
        if let Some(state) = state {
            state.works_on = Some((attempt, now_us));
        }
        self.digest.add(&attempt);
        self.checker.started((id, boot), dispatch)?;
        let Some(program) = SimProgram::read(&dispatch.spec.payload) else { return Ok(()) };
        self.step_lab_worker(host, worker, attempt, program.run_ms * MS);
        Ok(())
    }

    /// Schedules the worker's answer. During faults, some workers answer late or never, and some disconnect.
    fn step_lab_worker(&mut self, host: usize, worker: WorkerId, attempt: AttemptRef, run_us: u64) {
        let boot = self.nodes[host].boot;
        let answer = Event::LabWorker(host, boot, worker, LabWorkerStep::Answer(attempt));
        let how = if self.now_us < self.faults_until_us { self.rng.below(100) } else { 99 };
        let timeout_us = self.config.answer_timeout_ms * MS;
        match how {
            0..8 => {
                self.log(|| format!("a foreign worker of n{} will be late with {attempt:?}", host + 1));
                let late_us = timeout_us + self.rng.below(3 * SECOND);
                self.begin_worker_fault(crate::Fault::LateWorker, late_us);
                self.after(late_us, answer);
            }
            8..12 => {
                self.log(|| format!("a foreign worker of n{} loses its connection", host + 1));
                let gone_us = self.rng.below(run_us.max(1));
                let back_us = gone_us + self.rng.between(10 * MS, 4 * SECOND);
                self.begin_worker_fault(crate::Fault::LostWorker, back_us);
                self.after(gone_us, Event::LabWorker(host, boot, worker, LabWorkerStep::Leave));
                self.after(back_us, answer);
            }
            12..16 => {
                self.log(|| format!("a foreign worker of n{} forgets {attempt:?}", host + 1));
                let again_us = self.rng.between(10 * MS, 3 * SECOND);
                self.begin_worker_fault(crate::Fault::LostWorker, again_us);
                if self.rng.percent(50) {
                    let gone_us = self.rng.below(again_us);
                    self.after(gone_us, Event::LabWorker(host, boot, worker, LabWorkerStep::Leave));
                }
                self.after(again_us, Event::LabWorker(host, boot, worker, LabWorkerStep::Attach));
            }
            _ => self.after(run_us, answer),
        }
    }

    pub(crate) fn begin_worker_fault(&mut self, fault: crate::Fault, until_us: u64) {
        self.counts.fault(fault);
        self.begin_fault(until_us, crate::process_faults::FaultEnd::Nothing);
    }

    /// `no_run_while_held`: a lab worker is declared late only after its time limit.
    pub(crate) fn on_lab_worker_late(
        &mut self,
        host: usize,
        worker: WorkerId,
        attempt: AttemptRef,
    ) -> CheckResult {
        let Some(running) = &self.nodes[host].running else { return Ok(()) };
        let current = running.lab_workers.workers.get(&worker).and_then(|state| state.works_on);
        // The node counts ticks, and the first one may follow at once.
        let over_us = (self.config.answer_timeout_ms.saturating_sub(2 * crate::limits::TICK_MS)) * MS;
        let right = current.is_none_or(|(works_on, since_us)| {
            works_on != attempt || self.now_us.saturating_sub(since_us) >= over_us
        });
        self.checker.lost_attempts.insert(attempt);
        must(right, "no_run_while_held", || {
            format!("{worker:?} of n{} is called late with {attempt:?} too early", host + 1)
        })
    }
}
