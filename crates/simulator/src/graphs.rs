//! Simulated clients that submit a graph of jobs at once: some start after others of it.

use std::sync::Arc;

use protocol::{
    Answer, Batch, JobId, JobSpec, JobState, Parent, ParentsVerdict, Request, StartTime, WantedEnd,
};
use worker::RequestOutcome;

use crate::clients::ClientOperation;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, InvariantChecker, must, right_wall_ms};
use crate::limits::{GRAPH_JOBS, STARVE_US};
use crate::world::World;

impl World<'_> {
    /// Submits a graph through a running node, if there is one. Nobody repeats the request.
    pub(crate) fn submit_graph(&mut self) {
        let Some(host) = self.pick_serving() else { return };
        let first = self.new_job_id();
        let jobs = self.rng.between(GRAPH_JOBS[0], GRAPH_JOBS[1]) as usize;
        let mut specs = Vec::new();
        for (position, job) in first.following(jobs).enumerate() {
            let spec = self.graph_job(first, position);
            self.expect(job, &spec);
            specs.push(Arc::new(spec));
        }
        let request = if self.rng.percent(70) {
            Request::SubmitBatch(self.new_batch(first, specs))
        } else {
            Request::SubmitAll(Batch { first, specs, key: None, fingerprint: [0; 32] })
        };
        self.ask(host, ClientOperation::Graph(first, jobs), request);
    }

    /// Creates the next job of a graph. It starts after up to three of the earlier ones.
    fn graph_job(&mut self, first: JobId, position: usize) -> JobSpec {
        // Some jobs run so long that others which are awaited too leave the ledger meanwhile.
        let run_ms =
            if self.rng.percent(25) { self.rng.between(1_500, 4_000) } else { self.rng.between(5, 300) };
        let fails = if self.rng.percent(20) { self.rng.between(1, 4) } else { 0 };
        let program = SimProgram { number: self.clients.new_job_number(), run_ms, fails };
        let mut after: Vec<Parent> = Vec::new();
        for _ in 0..position.min(3) {
            let job = JobId(first.0.wrapping_add(self.rng.index(position) as u128));
            let on = match self.rng.below(100) {
                0..75 => WantedEnd::Succeeded,
                75..85 => WantedEnd::Failed,
                _ => WantedEnd::Ended,
            };
            if after.iter().all(|parent| parent.job != job) && self.rng.percent(70) {
                after.push(Parent { job, on, ended: None });
            }
        }
        let start = self.rng.percent(15).then(|| StartTime::After(self.rng.between(100, 3_000)));
        let mut spec = program.spec();
        (spec.extensions.after, spec.extensions.start) = (after, start);
        spec
    }

    /// Processes the answer to several jobs: it accepts all or none.
    pub(crate) fn on_graph(&mut self, first: JobId, jobs: usize, outcome: &RequestOutcome) -> CheckResult {
        match outcome {
            RequestOutcome::Answer(
                Answer::AllAccepted { first: accepted, .. } | Answer::Accepted { job: accepted, .. },
            ) => {
                must(*accepted == first, "ack_names_its_job", || {
                    format!("{accepted} was accepted for {first}")
                })?;
                first
                    .following(jobs)
                    .try_for_each(|job| self.checker.acknowledged(self.now_us, job, job, None))
            }
            // The outcome is unknown.
            RequestOutcome::NoQuorum { handed_over: true } => Ok(()),
            _ => first.following(jobs).try_for_each(|job| self.checker.check_rejected(job)),
        }
    }
}

impl InvariantChecker {
    /// What the agreed history says about the parents of a job.
    fn parents_verdict(&self, child: JobId, after: &[Parent]) -> ParentsVerdict {
        let state = |parent: &Parent| match self.jobs.get(&parent.job) {
            Some(known) => Some(known.state),
            None => self.batch_end(parent.job, child),
        };
        ParentsVerdict::of(
            after
                .iter()
                .map(|parent| Parent { ended: state(parent).filter(|state| state.is_terminal()), ..*parent }),
        )
    }

    /// `after_parents`: no attempt begins before all parents of its job have ended as wanted.
    pub(crate) fn parents_have_ended(&self, job: JobId) -> CheckResult {
        let after = self.jobs.get(&job).map_or(&[][..], |known| &known.after);
        must(self.parents_verdict(job, after) == ParentsVerdict::Fulfilled, "after_parents", || {
            let states: Vec<Option<JobState>> =
                after.iter().map(|parent| self.jobs.get(&parent.job).map(|known| known.state)).collect();
            format!("{job} begins, and its parents {after:?} are {states:?}")
        })
    }

    /// `nobody_forgotten`: in calm, a job is queued, or ends, soon after the ends of its parents and its time.
    pub(crate) fn no_child_is_forgotten(&mut self, now_us: u64, ledger: &master::Ledger) -> CheckResult {
        let is_calm = self.calm_since(now_us).is_some();
        let blocked = ledger.blocked().filter(|_| is_calm).filter_map(|id| ledger.job(id));
        let blocked = blocked.filter(|job| {
            let is_held = job.spec.extensions.held && job.spec.extensions.needs_resolution();
            !is_held && self.states_before(&job.spec).all(JobState::is_terminal)
        });
        let due = blocked.filter(|job| match self.parents_verdict(job.id, &job.spec.extensions.after) {
            ParentsVerdict::Open => false,
            ParentsVerdict::Broken => true,
            ParentsVerdict::Fulfilled => {
                job.not_before_wall_ms.is_none_or(|at_ms| at_ms <= right_wall_ms(now_us))
            }
        });
        let due: Vec<JobId> = due.map(|job| job.id).collect();
        self.due_children.retain(|job, _| due.contains(job));
        for job in due {
            let since = *self.due_children.entry(job).or_insert(now_us);
            must(now_us - since < STARVE_US, "nobody_forgotten", || {
                format!("the parents of {job} ended before {since} us, and it is still blocked")
            })?;
        }
        Ok(())
    }
}
