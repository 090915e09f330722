//! Simulated clients that submit earlier jobs again and accept their results, and the part of a gateway that finds those.

use std::sync::Arc;

use protocol::limits::CACHE_AGE_MS;
use protocol::{Batch, CacheRule, EarlierResult, Job, JobExtensions, JobSpec, JobState, Request};

use crate::clients::ClientOperation;
use crate::executor::SimProgram;
use crate::limits::{CACHED_JOBS, STARVE_US};
use crate::node::CLASS;
use crate::world::World;

impl World<'_> {
    /// Submits jobs that do the same as the latest successful ones, through a running node, if there is one. Nobody repeats the
    /// request.
    pub(crate) fn submit_cached(&mut self) {
        let Some(host) = self.pick_serving() else { return };
        let Some(running) = &self.nodes[host].running else { return };
        let has_run = |job: &Arc<Job>| {
            job.state == JobState::Succeeded && job.spec.class == CLASS && job.answered_by().is_none()
        };
        let ended: Vec<Arc<Job>> =
            running.core.ledger().newest(None).filter(has_run).take(CACHED_JOBS).collect();
        if ended.is_empty() {
            return;
        }
        let first = self.new_job_id();
        // Some results are too old when the jobs are accepted, or become so on the way.
        let max_age_ms =
            if self.rng.percent(60) { CACHE_AGE_MS } else { self.rng.between(1, STARVE_US / 1_000) };
        let specs: Vec<_> =
            ended.iter().filter_map(|earlier| same_job(earlier, max_age_ms)).map(Arc::new).collect();
        first.following(specs.len()).zip(&specs).for_each(|(job, spec)| self.expect(job, spec));
        let op = ClientOperation::Graph(first, specs.len());
        self.ask(host, op, Request::SubmitAll(Batch { first, specs, key: None, fingerprint: [0; 32] }));
    }
}

/// A job with the payload of an earlier one, and its result.
fn same_job(earlier: &Job, max_age_ms: u64) -> Option<JobSpec> {
    let mut spec = SimProgram::read(&earlier.spec.payload)?.spec();
    let answer = EarlierResult {
        job: earlier.id,
        finished_wall_ms: earlier.finished_wall_ms.unwrap_or_default(),
        outcome: earlier.result.clone(),
    };
    // The key is that of the job without the resource.
    let key = JobSpec { extensions: JobExtensions::default(), ..spec.clone() }.cache_key();
    spec.extensions.cache = Some(Box::new(CacheRule { key, max_age_ms, answer: Some(answer) }));
    Some(spec)
}
