//! Simulated clients that hold and release jobs and change their priority, and the invariant `held_never_starts`.

use protocol::{Adjustment, JobId, Request};

use crate::clients::ClientOperation;
use crate::invariants::{CheckResult, InvariantChecker, must};
use crate::limits::{FIRST_SEED_WITH_HOLDS, MS, SECOND};
use crate::world::{Event, World};

/// Clients change so many of the jobs that are next in the queue, and as many that wait for something else.
const NEXT_JOBS: usize = 4;
/// How many of a hundred requests of a client are followed by such changes.
const ADJUST_PERCENT: u64 = 30;

impl World<'_> {
    /// Sometimes changes waiting jobs, and the newest one, which may have started. Lower seeds draw no number here, so their
    /// histories do not depend on it.
    pub(crate) fn adjust_jobs(&mut self) {
        if self.config.seed < FIRST_SEED_WITH_HOLDS || !self.rng.percent(ADJUST_PERCENT) {
            return;
        }
        let Some(running) = self.leader().and_then(|leader| self.nodes[leader].running.as_ref()) else {
            return;
        };
        let ledger = running.core.ledger();
        let queued = ledger.queued().filter(|id| !ledger.is_held(*id)).take(NEXT_JOBS);
        let others = ledger.scheduled().chain(ledger.blocked()).take(NEXT_JOBS);
        let jobs: Vec<JobId> =
            queued.chain(others).chain(self.checker.acknowledged.last().copied()).collect();
        for job in jobs {
            match self.rng.below(100) {
                0..40 => self.hold(job),
                40..60 => {
                    let priority = Adjustment::Priority(self.rng.below(10) as u8);
                    self.send_request(ClientOperation::Adjust(job, priority));
                }
                _ => {}
            }
        }
    }

    /// Holds a job and releases it later, often so soon that an assignment is still in flight.
    fn hold(&mut self, job: JobId) {
        self.send_request(ClientOperation::Adjust(job, Adjustment::Hold));
        let longest_us = if self.rng.percent(40) { 20 * MS } else { 2 * SECOND };
        let pause_us = self.rng.below(longest_us);
        self.after(pause_us, Event::Retry(Box::new(ClientOperation::Adjust(job, Adjustment::Release))));
    }

    /// Releases the jobs whose release was lost, or came before their hold.
    pub(crate) fn release_held_jobs(&mut self) {
        let is_open = |id: &JobId| self.checker.jobs.get(id).is_some_and(|job| !job.state.is_terminal());
        let held: Vec<JobId> = self.checker.held.iter().copied().filter(is_open).collect();
        let Some(leader) = self.leader() else { return };
        for job in held {
            let adjustment = Adjustment::Release;
            self.ask(leader, ClientOperation::Adjust(job, adjustment), Request::Adjust { job, adjustment });
        }
    }
}

impl InvariantChecker {
    /// Adds a change of a job to the agreed history. `held_never_starts`: no job is held while a node has its attempt.
    pub(crate) fn adjusted(&mut self, job: JobId, adjustment: Adjustment) -> CheckResult {
        match adjustment {
            Adjustment::Hold => self.held.insert(job),
            Adjustment::Release => self.held.remove(&job),
            Adjustment::Priority(_) => false,
            Adjustment::Requeue(_) => return Ok(()),
        };
        let current = self.jobs.get(&job).and_then(|known| known.current());
        must(current.is_none(), "held_never_starts", || {
            format!("{job} gets {adjustment:?} while {current:?} runs")
        })
    }

    /// `held_never_starts`: between its hold and its release a job gets no attempt.
    pub(crate) fn is_not_held(&self, job: JobId) -> CheckResult {
        must(!self.held.contains(&job), "held_never_starts", || {
            format!("{job} gets an attempt while it is held")
        })
    }
}
