//! A node on which every program fails at once, and the invariant `failing_node_is_avoided`.

use std::sync::Arc;

use protocol::{Batch, BatchRound, FailureReason, JobId, JobSpec, JobState, Outcome, Request, RoundStart};

use crate::clients::ClientOperation;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::limits::{CHECK_US, CONVERGE_US, MS, has_failing_node};
use crate::node::RESOURCE_EVERY;
use crate::world::World;

/// How long a program runs on the failing node.
const FAILURE_US: u64 = 5 * MS;
/// The jobs of the batch that is checked, and how long each runs on another node.
const JOBS: usize = 32;
const RUN_MS: u64 = 500;
/// Most of them that may fail without retries: one for each slot, two before the pause, and the trials.
const MOST_FAILED: usize = 8;

impl World<'_> {
    /// Whether every program fails on this host, for the whole history.
    fn is_failing(&self, host: usize) -> bool {
        has_failing_node(self.config.seed) && host as u64 == self.config.seed / 3 % self.nodes.len() as u64
    }

    /// How long a program runs on this host, if it takes `run_us` on others.
    pub(crate) fn run_time_us(&self, host: usize, run_us: u64) -> u64 {
        if self.is_failing(host) { run_us.min(FAILURE_US) } else { run_us }
    }

    /// How a program ends on this host, if it has this outcome on others.
    pub(crate) fn outcome_on(&self, host: usize, outcome: Outcome) -> Outcome {
        if !self.is_failing(host) {
            return outcome;
        }
        Outcome { exit_code: Some(1), ..Outcome::failure(FailureReason::Exit, "no such folder".to_string()) }
    }

    /// `failing_node_is_avoided`: in an idle cluster, the failing node costs a batch no job with retries, and few without.
    pub(crate) fn check_failing_node(&mut self) -> CheckResult {
        let Some(leader) = self.leader().filter(|_| has_failing_node(self.config.seed)) else {
            return Ok(());
        };
        let level = self.nodes[leader].running.as_ref().map(|running| running.core.ledger().level());
        if level < Some(protocol::failed_nodes::LEVEL) {
            return Ok(());
        }
        // With a queue for each worker, a node has its share of the jobs before the first one fails.
        let has_retries = self.config.policy == master::Policy::Multi || self.rng.percent(50);
        let jobs = self.submit_healthy_batch(leader, if has_retries { 3 } else { 1 });
        let until_us = self.now_us + CONVERGE_US;
        let count = |world: &Self, is_counted: fn(JobState) -> bool| {
            jobs.iter()
                .filter(|id| world.checker.jobs.get(id).is_some_and(|job| is_counted(job.state)))
                .count()
        };
        while count(self, JobState::is_terminal) < JOBS {
            must(self.now_us < until_us, "queue_moves", || {
                "a batch beside a failing node does not end".to_string()
            })?;
            self.run(self.now_us + CHECK_US)?;
        }
        let failed = count(self, |state| state != JobState::Succeeded);
        must(failed <= if has_retries { 0 } else { MOST_FAILED }, "failing_node_is_avoided", || {
            format!("{failed} of {JOBS} jobs failed, with retries: {has_retries}")
        })
    }

    /// Submits a batch whose jobs succeed on every other node.
    fn submit_healthy_batch(&mut self, host: usize, max_attempts: u32) -> Vec<JobId> {
        let first = self.new_job_id();
        let batch = JobId(first.0.wrapping_sub(1));
        let mut specs = Vec::new();
        for job in first.following(JOBS) {
            let mut number = self.clients.new_job_number();
            // The resource would keep slots empty.
            if number.is_multiple_of(RESOURCE_EVERY) {
                number = self.clients.new_job_number();
            }
            let program = SimProgram { number, run_ms: RUN_MS, fails: 0 };
            let mut spec = JobSpec { max_attempts, ..program.spec() };
            spec.extensions.batch = Some(batch);
            self.expect(job, &spec);
            specs.push(Arc::new(spec));
        }
        let start = RoundStart::First { name: "healthy".to_string(), webhooks: Vec::new() };
        let jobs = Batch { first, specs, key: None, fingerprint: [0; 32] };
        let round = BatchRound { batch, start, has_final: false, jobs };
        self.ask(host, ClientOperation::Graph(first, JOBS), Request::SubmitBatch(round));
        first.following(JOBS).collect()
    }
}
