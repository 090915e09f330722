//! Counts attempts where they run, and waiting times and elections on the leader. So each is counted once in the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node_core::{AttachedEvent, Input, NodeCore, Output};
use protocol::{AttemptEnd, AttemptRef, AttemptState, FactKind, Job, LossCause, Outcome};
use system::Histogram;
use worker::{AttachedAction, WorkerId};

const END_STATES: [AttemptState; 4] =
    [AttemptState::Succeeded, AttemptState::Failed, AttemptState::Cancelled, AttemptState::Lost];

/// Numbers since the start of the process.
#[derive(Debug)]
pub struct WorkMetrics {
    attempts: [AtomicU64; END_STATES.len()],
    /// How long attempts ran on this node.
    pub attempt_durations: Histogram,
    /// How long the jobs waited whose first attempt this node has assigned.
    pub job_waits: Histogram,
    /// How often this node has become the leader.
    pub promotions: AtomicU64,
}

impl Default for WorkMetrics {
    fn default() -> Self {
        Self {
            attempts: Default::default(),
            attempt_durations: Histogram::long(),
            job_waits: Histogram::long(),
            promotions: AtomicU64::new(0),
        }
    }
}

impl WorkMetrics {
    /// The attempts that have ended on this node, by state.
    #[must_use]
    pub fn attempts(&self) -> [(AttemptState, u64); END_STATES.len()] {
        std::array::from_fn(|at| (END_STATES[at], self.attempts[at].load(Ordering::Relaxed)))
    }
}

/// What runs an attempt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Runner {
    Executor(AttemptRef),
    Attached(WorkerId),
}

/// Watches the inputs and outputs of one run of the node core.
pub(crate) struct WorkMeter {
    metrics: Arc<WorkMetrics>,
    /// When each attempt began, and whether it is being stopped. At most one for each slot and attached worker.
    running: BTreeMap<Runner, (Instant, bool)>,
}

impl WorkMeter {
    pub(crate) fn new(metrics: Arc<WorkMetrics>) -> Self {
        Self { metrics, running: BTreeMap::new() }
    }

    pub(crate) fn on_output(&mut self, core: &NodeCore, output: &Output) {
        match output {
            Output::Run(dispatch) => self.begin(Runner::Executor(dispatch.attempt)),
            Output::Attached(worker, AttachedAction::Assign(_)) => self.begin(Runner::Attached(*worker)),
            Output::Attached(worker, AttachedAction::Lost(_)) => {
                self.end(Runner::Attached(*worker), AttemptState::Lost)
            }
            Output::Kill(attempt) => self
                .running
                .get_mut(&Runner::Executor(*attempt))
                .into_iter()
                .for_each(|(_, is_stopped)| *is_stopped = true),
            Output::Promoted { .. } => {
                self.metrics.promotions.fetch_add(1, Ordering::Relaxed);
            }
            Output::Fact { fact, job: Some(job) }
                if matches!(fact.kind, FactKind::Assigned { attempt, .. } if attempt.attempt == 1)
                    && core.is_master() =>
            {
                self.metrics
                    .job_waits
                    .observe(Duration::from_millis(fact.wall_ms.saturating_sub(due_wall_ms(job))));
            }
            _ => {}
        }
    }

    pub(crate) fn on_input(&mut self, input: &Input) {
        match input {
            Input::Ended { attempt, outcome } => self.end(Runner::Executor(*attempt), state_of(outcome)),
            Input::Returned { attempt, cause: LossCause::NotStarted } => {
                self.running.remove(&Runner::Executor(*attempt));
            }
            Input::Returned { attempt, .. } => self.end(Runner::Executor(*attempt), AttemptState::Lost),
            Input::Attached(worker, AttachedEvent::Done(outcome, _)) => {
                self.end(Runner::Attached(*worker), state_of(outcome))
            }
            Input::Attached(worker, AttachedEvent::Disconnected) => {
                self.end(Runner::Attached(*worker), AttemptState::Lost)
            }
            _ => {}
        }
    }

    /// Counts an attempt that needs no time.
    pub(crate) fn ran_at_once(&self, outcome: &Outcome) {
        self.count(state_of(outcome), Duration::ZERO);
    }

    fn begin(&mut self, runner: Runner) {
        self.running.insert(runner, (Instant::now(), false));
    }

    fn end(&mut self, runner: Runner, state: AttemptState) {
        if let Some((began, is_stopped)) = self.running.remove(&runner) {
            self.count(if is_stopped { AttemptState::Cancelled } else { state }, began.elapsed());
        }
    }

    fn count(&self, state: AttemptState, duration: Duration) {
        if let Some(at) = END_STATES.iter().position(|known| *known == state) {
            self.metrics.attempts[at].fetch_add(1, Ordering::Relaxed);
            self.metrics.attempt_durations.observe(duration);
        }
    }
}

/// When a job began to wait: at its submission, or at the start time that it has asked for.
fn due_wall_ms(job: &Job) -> u64 {
    job.spec.extensions.start_wall_ms(job.submitted_wall_ms).unwrap_or(job.submitted_wall_ms)
}

fn state_of(outcome: &Outcome) -> AttemptState {
    if outcome.end == AttemptEnd::Success { AttemptState::Succeeded } else { AttemptState::Failed }
}
