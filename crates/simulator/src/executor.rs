//! A simulated executor: attempts take time and end with their node, and each end is reported once.

use std::collections::BTreeMap;

use bytes::Bytes;

use protocol::limits::REPORT_MS;
use protocol::{AttemptRef, FailureReason, JobSpec, Outcome, TimeLimit, submit};

use crate::limits::{FIRST_JOB_WITH_LARGE_OUTPUT, LARGE_JOB_BYTES, MS, PREFETCH_WAIT_US, SPEED_WINDOWS_US};
use crate::node::{CLASS, RESOURCE, RESOURCE_EVERY, RESOURCE_MILLI};

/// The behaviour of a simulated job, which its payload describes completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SimProgram {
    /// Identifies the job.
    pub(crate) number: u64,
    /// How long each attempt runs.
    pub(crate) run_ms: u64,
    /// Number of attempts that fail before one succeeds.
    pub(crate) fails: u64,
}

impl SimProgram {
    pub(crate) fn payload(self) -> Bytes {
        format!("job {} runs {} fails {}", self.number, self.run_ms, self.fails).into()
    }

    /// The job that runs this program in a slot of a node. Its number decides whether it needs the resource.
    pub(crate) fn spec(self) -> JobSpec {
        let mut spec = JobSpec { payload: self.payload(), retry_base_ms: 200, ..submit::defaults(CLASS) };
        if self.number.is_multiple_of(RESOURCE_EVERY) {
            spec.extensions.resources.insert(RESOURCE.to_string(), RESOURCE_MILLI);
        }
        spec
    }

    pub(crate) fn read(payload: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(payload).ok()?;
        let mut words = text.split(' ').skip(1).step_by(2).map(str::parse);
        let mut next = || words.next()?.ok();
        Some(Self { number: next()?, run_ms: next()?, fails: next()? })
    }

    /// Returns the result of an attempt. It is unique among all attempts of all jobs.
    pub(crate) fn outcome(self, attempt: u32) -> Outcome {
        if u64::from(attempt) <= self.fails {
            // Some nodes lack the command of some jobs, which goes for each node that runs them first.
            let exit_code = Some(if self.number.is_multiple_of(3) { 127 } else { 1 });
            let error = format!("attempt {attempt} of job {} fails", self.number);
            Outcome { exit_code, ..Outcome::failure(FailureReason::Exit, error) }
        } else {
            let mut output = format!("job {} by attempt {attempt}", self.number);
            if self.number >= FIRST_JOB_WITH_LARGE_OUTPUT {
                output.push_str(&" ".repeat(LARGE_JOB_BYTES));
            }
            Outcome::success(output.into())
        }
    }
}

/// The attempts in one run of a node.
#[derive(Default)]
pub(crate) struct SimExecutor {
    running: BTreeMap<AttemptRef, SimAttempt>,
    /// Times at which attempts have ended.
    ends_us: Vec<u64>,
}

struct SimAttempt {
    program: SimProgram,
    killed: bool,
    /// It is only noted: no simulated program runs so long.
    limit: TimeLimit,
}

impl SimExecutor {
    /// Starts an attempt and returns how long it runs.
    pub(crate) fn start(&mut self, attempt: AttemptRef, program: SimProgram, limit: TimeLimit) -> u64 {
        self.running.insert(attempt, SimAttempt { program, killed: false, limit });
        program.run_ms * MS
    }

    pub(crate) fn set_limit(&mut self, attempt: AttemptRef, limit: TimeLimit) {
        if let Some(running) = self.running.get_mut(&attempt) {
            running.limit = limit;
        }
    }

    pub(crate) fn time_limits(&self) -> impl Iterator<Item = (AttemptRef, TimeLimit)> + '_ {
        self.running.iter().map(|(attempt, running)| (*attempt, running.limit))
    }

    /// Records that an attempt ended now.
    pub(crate) fn ended(&mut self, now_us: u64) {
        self.ends_us.retain(|at_us| now_us - at_us < PREFETCH_WAIT_US + SPEED_WINDOWS_US[1]);
        self.ends_us.push(now_us);
    }

    /// Returns how many attempts may have been prefetched, based on how many ended within such a time.
    pub(crate) fn prefetched(&self, now_us: u64, within_us: u64, prefetch_ms: u64) -> usize {
        let recent = |at_us: &&u64| now_us - **at_us < PREFETCH_WAIT_US + within_us;
        let ends =
            |first: &u64| self.ends_us.iter().filter(|at| (*first..first + within_us).contains(at)).count();
        let highest = self.ends_us.iter().filter(recent).map(ends).max().unwrap_or(0) as u64;
        (highest * prefetch_ms / REPORT_MS) as usize
    }

    /// Number of attempts that occupy a slot.
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Attempts that occupy a slot.
    pub(crate) fn running(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        self.running.keys().copied()
    }

    /// Kills an attempt. Returns false if it is not running or already killed.
    pub(crate) fn kill(&mut self, attempt: AttemptRef) -> bool {
        let found = self.running.get_mut(&attempt);
        found.is_some_and(|running| !std::mem::replace(&mut running.killed, true))
    }

    /// Ends an attempt and returns its result. Returns `None` if it has ended before.
    pub(crate) fn end(&mut self, attempt: AttemptRef, by_itself: bool) -> Option<Outcome> {
        let running = self.running.remove(&attempt)?;
        if running.killed && !by_itself {
            return Some(Outcome::failure(FailureReason::Signal, "killed".to_string()));
        }
        Some(running.program.outcome(attempt.attempt))
    }
}
