//! Jobs on which the leader has to act at a certain time or after the end of another job, and the commands that it proposes
//! then. Applying a command checks everything again, so a clock that was set back since does no harm.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use protocol::step::Step;
use protocol::{Command, FailureReason, JobId, JobState};

use crate::leader::{Action, Master};
use crate::ledger::Ledger;
use crate::ledger::stored_job::JobTimes;
use crate::limits::DUE_JOBS;

/// The times of the waiting jobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct DelayedJobs {
    /// Ends of the pauses after failures, in cluster time.
    pauses: TimeIndex<JobId>,
    /// Earliest times to start, in calendar time. 0: at once.
    starts: TimeIndex<JobId>,
    /// Latest times to start, in calendar time.
    expiries: TimeIndex<JobId>,
    /// Ended jobs that others wait for. The value is the order of the next of these that has to be checked.
    ended_parents: BTreeMap<JobId, u64>,
    /// Runs of pipelines in which a step has ended.
    advanced_runs: BTreeSet<JobId>,
}

impl DelayedJobs {
    /// Replaces the times of a job.
    pub(crate) fn update(&mut self, job: JobId, times: JobTimes) {
        self.pauses.set(job, times.pause_end_ms);
        self.starts.set(job, times.start_wall_ms);
        self.expiries.set(job, times.expires_wall_ms);
    }

    /// Notes that a job has ended that others wait for.
    pub(crate) fn add_ended_parent(&mut self, job: JobId) {
        self.ended_parents.insert(job, 0);
    }

    /// Notes that a job has ended, if its step has ended with it.
    pub(crate) fn add_ended_step(&mut self, ledger: &Ledger, step: &Step) {
        let record = ledger.batch(step.run).and_then(|run| run.steps.get(step.position));
        self.advanced_runs.extend(record.filter(|record| record.counts.open == 0).map(|_| step.run));
    }

    /// Returns true if any waiting job has a latest time to start.
    pub(crate) fn has_expiries(&self) -> bool {
        !self.expiries.by_time.is_empty()
    }

    /// Returns true if it is too late to start the job.
    pub(crate) fn is_expired(&self, job: JobId, wall_ms: u64) -> bool {
        self.expiries.by_key.get(&job).is_some_and(|expires_ms| *expires_ms <= wall_ms)
    }
}

/// Jobs or schedules with one time each, earliest first.
#[derive(Clone, Debug)]
pub(crate) struct TimeIndex<K> {
    by_time: BTreeSet<(u64, K)>,
    by_key: BTreeMap<K, u64>,
}

impl<K> Default for TimeIndex<K> {
    fn default() -> Self {
        Self { by_time: BTreeSet::new(), by_key: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> TimeIndex<K> {
    pub(crate) fn set(&mut self, key: K, at_ms: Option<u64>) {
        let before = match at_ms {
            Some(at_ms) => self.by_key.insert(key.clone(), at_ms),
            None => self.by_key.remove(&key),
        };
        if before != at_ms {
            before.map(|before_ms| self.by_time.remove(&(before_ms, key.clone())));
            self.by_time.extend(at_ms.map(|at_ms| (at_ms, key)));
        }
    }

    /// Removes and returns the next one whose time has come.
    pub(crate) fn pop(&mut self, now_ms: u64) -> Option<K> {
        let (at_ms, key) = self.by_time.pop_first()?;
        if at_ms > now_ms {
            self.by_time.insert((at_ms, key));
            return None;
        }
        self.by_key.remove(&key);
        Some(key)
    }
}

impl Master {
    /// Proposes the commands whose time has come, a limited number of each kind. The others follow in the next ticks.
    pub(crate) fn propose_due(&mut self, ledger: &Ledger) {
        for _ in 0..DUE_JOBS {
            let Some(job) = self.delayed_jobs.pauses.pop(self.now_ms) else { break };
            self.push(Command::Release { job });
        }
        self.check_children(ledger);
        self.check_steps(ledger);
        let wall_ms = self.calendar.due_ms(self.now_ms);
        let mut groups = BTreeSet::new();
        for _ in 0..DUE_JOBS {
            // Jobs that waited only for others need no calendar time.
            let Some(job) = self.delayed_jobs.starts.pop(wall_ms.unwrap_or(0)) else { break };
            if ledger.is_resolvable(job, wall_ms.unwrap_or(0)) {
                groups.insert(ledger.spec(job).and_then(|spec| spec.extensions.batch).unwrap_or(job));
            } else {
                self.push(Command::Ready { job });
            }
        }
        self.outputs
            .extend(groups.into_iter().map(|group| Action::Resolve { group, wall_ms: wall_ms.unwrap_or(0) }));
        let Some(wall_ms) = wall_ms else { return };
        for _ in 0..DUE_JOBS {
            let Some(job) = self.delayed_jobs.expiries.pop(wall_ms) else { break };
            self.queue.remove(ledger, job);
            self.push(Command::Expire { job, reason: FailureReason::Expired });
        }
        self.propose_slots(ledger, wall_ms);
    }

    /// Finds jobs that no longer wait for steps, in a limited number of runs a tick.
    fn check_steps(&mut self, ledger: &Ledger) {
        let mut checked = 0;
        while checked < DUE_JOBS
            && let Some(run) = self.delayed_jobs.advanced_runs.pop_first()
        {
            for job in ledger.batch(run).into_iter().flat_map(|record| record.newest_jobs()) {
                checked += 1;
                if let Some(stored) =
                    ledger.jobs.get(&job).filter(|stored| stored.state() == JobState::Blocked)
                {
                    self.delayed_jobs.update(job, ledger.times_of(stored));
                }
            }
        }
    }

    /// Finds jobs that no longer wait for others, a limited number of children a tick.
    fn check_children(&mut self, ledger: &Ledger) {
        let mut left = DUE_JOBS;
        while left > 0
            && let Some((parent, from)) = self.delayed_jobs.ended_parents.pop_first()
        {
            let children: Vec<(u64, JobId)> = ledger.children(parent, from).take(left).collect();
            if let Some((last, _)) = children.last().filter(|_| children.len() == left) {
                self.delayed_jobs.ended_parents.insert(parent, last + 1);
            }
            left -= children.len();
            for (_, child) in children {
                if let Some(stored) = ledger.jobs.get(&child) {
                    self.delayed_jobs.update(child, ledger.times_of(stored));
                }
            }
        }
    }
}
