//! Simulated clients that run pipelines, the part of a leader's node that resolves their jobs, and the invariant `item_is_one_job`.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::inputs::InputSource;
use protocol::step::Step;
use protocol::{
    Boot, CacheRule, EarlierResult, Job, JobId, JobSpec, JobState, Pipeline, Request, Resolution,
};

use crate::clients::ClientOperation;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, ClientRequest, InvariantChecker, must};
use crate::limits::{MS, SEEDS_WITH_PIPELINES};
use crate::world::{Event, World};

/// Chance that a client's request is followed by a run.
const RUN_PERCENT: u64 = 4;

/// The newest jobs of each step by run and position, according to the agreed history, with the item that each has started with.
pub(crate) type StepHistory = BTreeMap<(JobId, usize), BTreeMap<JobId, Option<String>>>;

/// What the step before has made: none to five items.
fn items_of(step: &Step) -> Vec<String> {
    (0..(step.run.0 + step.position as u128) % 6).map(|number| format!("part {number}")).collect()
}

impl World<'_> {
    /// Sometimes starts a run through a running node. Nobody repeats the request.
    pub(crate) fn submit_pipeline(&mut self) {
        let Some(pipeline) = self.new_pipeline(RUN_PERCENT) else { return };
        let Some(host) = self.pick_serving() else { return };
        let round = pipeline.run(self.new_job_id());
        round.jobs.jobs().for_each(|(job, spec)| self.expect(job, spec));
        self.ask(
            host,
            ClientOperation::Graph(round.jobs.first, round.jobs.specs.len()),
            Request::SubmitBatch(round),
        );
    }

    /// Makes a pipeline with this chance, if the history has any.
    pub(crate) fn new_pipeline(&mut self, percent: u64) -> Option<Pipeline> {
        (SEEDS_WITH_PIPELINES.contains(&self.config.seed) && self.rng.percent(percent)).then_some(())?;
        let steps = (0..2 + self.rng.index(3)).map(|position| Arc::new(self.new_step(position))).collect();
        Some(Pipeline { name: "pipeline".to_string(), steps, webhooks: Vec::new() })
    }

    fn new_step(&mut self, position: usize) -> JobSpec {
        let fails = if self.rng.percent(10) { self.rng.between(1, 4) } else { 0 };
        let mut spec =
            SimProgram { number: self.clients.new_job_number(), run_ms: self.rng.between(5, 300), fails }
                .spec();
        let mut earlier =
            |percent| (position > 0 && self.rng.percent(percent)).then(|| self.rng.index(position));
        let source = |position| InputSource { position, pattern: None };
        let (each, needs, after) =
            (earlier(60).map(source), Vec::from_iter(earlier(70).map(source)), Vec::from_iter(earlier(20)));
        spec.extensions.step = Some(Box::new(Step {
            run: JobId(0),
            position,
            name: position.to_string(),
            needs,
            after,
            each,
            item: None,
        }));
        spec
    }

    /// A leader's node has to resolve a group.
    pub(crate) fn begin_resolving(&mut self, host: usize, group: JobId, wall_ms: u64) {
        let after_us = self.rng.between(MS, 200 * MS);
        self.after(after_us, Event::Resolve(host, self.nodes[host].boot, group, wall_ms));
    }

    /// It does not wait for answers, so requests overtake each other, and reach the next leader.
    pub(crate) fn resolve(&mut self, host: usize, boot: Boot, group: JobId, wall_ms: u64) {
        let Some(running) = self.nodes[host].run(boot).filter(|running| running.core.is_master()) else {
            return;
        };
        let ledger = running.core.ledger();
        let due = ledger.resolvable(group, wall_ms).filter_map(|id| ledger.job(id));
        let jobs: Vec<_> = due.map(|job| (job.id, resolution(&job, ledger))).collect();
        if !jobs.is_empty() {
            self.ask(host, ClientOperation::Unchecked, Request::Resolve(Arc::new(jobs)));
            self.begin_resolving(host, group, wall_ms);
        }
    }
}

fn resolution(job: &Job, ledger: &master::Ledger) -> Resolution {
    if let Some(step) = job.spec.extensions.step.as_ref().filter(|step| step.unexpanded().is_some()) {
        let items = items_of(step);
        return if items.is_empty() {
            Resolution::Failed("no items".to_string())
        } else {
            Resolution::Items(items)
        };
    }
    // The runs of a schedule have equal payloads.
    let is_same =
        |other: &Arc<Job>| other.state == JobState::Succeeded && other.spec.payload == job.spec.payload;
    let earlier = job.id.0.is_multiple_of(2).then(|| ledger.newest(None).find(is_same)).flatten();
    let answer = earlier.map(|other| EarlierResult {
        job: other.id,
        finished_wall_ms: 0,
        outcome: other.result.clone(),
    });
    let cache = Some(Box::new(CacheRule { key: [0; 32], max_age_ms: u64::MAX, answer }));
    Resolution::Inputs { manifest: None, sections: Vec::new(), cache }
}

impl InvariantChecker {
    /// Adds a job to its step. That of an item counts as requested if the step was.
    pub(crate) fn accepted_in_step(&mut self, job: &Job) {
        let extensions = &job.spec.extensions;
        let Some(step) = extensions.step.as_ref().filter(|_| extensions.batch.is_some()) else { return };
        let jobs = self.steps.entry((step.run, step.position)).or_default();
        if let Some(sibling) = jobs.keys().next().and_then(|id| self.jobs.get(id)) {
            self.requests
                .entry(job.id)
                .or_insert(ClientRequest { payload: sibling.payload.clone(), ..ClientRequest::default() });
        }
        extensions.retry_of.map(|old| jobs.remove(&old));
        jobs.insert(job.id, None);
    }

    /// The states of all jobs of the steps that a job of a run waits for.
    pub(crate) fn states_before(&self, job: &JobSpec) -> impl Iterator<Item = JobState> {
        let step = job.extensions.step.iter().filter(|_| job.extensions.batch.is_some());
        let steps = step.flat_map(|step| step.parents().map(|position| &self.steps[&(step.run, position)]));
        steps.flat_map(BTreeMap::keys).map(|id| self.jobs[id].state)
    }

    /// `after_parents`: a job is queued or answered only after all jobs of the steps before it have succeeded. `item_is_one_job`: then its
    /// step has as many jobs as items, and no other one has its item.
    pub(crate) fn resolved_in_step(&mut self, job: &Job) -> CheckResult {
        let extensions = &job.spec.extensions;
        let Some(step) = extensions.step.as_ref().filter(|_| extensions.batch.is_some()) else {
            return Ok(());
        };
        let before: Vec<JobState> = self.states_before(&job.spec).collect();
        must(before.iter().all(|state| *state == JobState::Succeeded), "after_parents", || {
            format!("{} goes on after {before:?}", job.id)
        })?;
        let items =
            if step.each.is_some() { items_of(step).into_iter().map(Some).collect() } else { vec![None] };
        let jobs = self.steps.entry((step.run, step.position)).or_default();
        jobs.insert(job.id, step.item.clone());
        let is_only = jobs.values().filter(|item| **item == step.item).count() == 1;
        must(jobs.len() == items.len() && items.contains(&step.item) && is_only, "item_is_one_job", || {
            format!("{items:?} have the jobs {jobs:?}")
        })
    }
}
