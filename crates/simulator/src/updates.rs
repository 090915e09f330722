//! Simulated clients that update jobs, and the invariants `placed_as_updated` and `limit_arrives`.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::{AttemptRef, Job, JobId, JobSetting, NodeId, Request, TimeLimit};

use crate::clients::ClientOperation;
use crate::invariants::{CheckResult, InvariantChecker, must};
use crate::limits::{LIMIT_ARRIVES_US, has_updates};
use crate::node::{RESOURCE, RESOURCE_MILLI};
use crate::world::World;

/// Clients update so many of the jobs that are next in the queue, and as many that run.
const NEXT_JOBS: usize = 4;
/// How many of a hundred requests of a client are followed by updates.
const UPDATE_PERCENT: u64 = 40;

/// What the checks know of updates.
#[derive(Default)]
pub(crate) struct UpdateHistory {
    pub(crate) names: BTreeMap<NodeId, String>,
    /// When each job was last updated.
    updated_us: BTreeMap<JobId, u64>,
}

impl World<'_> {
    /// Sometimes updates jobs that wait or run, and those whose submission is in flight. Other seeds draw no number here.
    pub(crate) fn update_jobs(&mut self) {
        if !has_updates(self.config.seed) || !self.rng.percent(UPDATE_PERCENT) {
            return;
        }
        let Some(leader) = self.leader() else { return };
        let Some(running) = self.nodes[leader].running.as_ref() else { return };
        let ledger = running.core.ledger();
        let attempts = ledger.busy_nodes().flat_map(|node| ledger.attempts_on(node));
        let mut jobs: Vec<JobId> = attempts.map(|(attempt, _)| attempt.job).take(NEXT_JOBS).collect();
        jobs.extend(ledger.queued().take(NEXT_JOBS));
        jobs.extend(ledger.scheduled().chain(ledger.blocked()).take(NEXT_JOBS));
        jobs.extend(self.clients.open_submissions().take(NEXT_JOBS));
        for job in jobs {
            if self.rng.percent(50) {
                let request =
                    Request::Update { job, settings: Arc::new(self.settings(job)), is_admin: false };
                // Through the leader it arrives together with a submission.
                let host = if self.rng.percent(50) { self.pick_serving() } else { None };
                self.ask(host.unwrap_or(leader), ClientOperation::Unchecked, request);
            }
        }
    }

    fn settings(&mut self, job: JobId) -> Vec<JobSetting> {
        // A lab worker enforces the limit, and is on few nodes.
        let is_lab = self.checker.requests.get(&job).is_none_or(|request| request.is_lab);
        match self.rng.below(if is_lab { 3 } else { 8 }) {
            0 => vec![JobSetting::Timeout(Some(self.rng.between(60_000, 120_000)))],
            1 => vec![JobSetting::Timeout(None), JobSetting::Label("run".into(), None)],
            2 => {
                let label = "x".repeat(self.rng.index(100));
                vec![
                    JobSetting::Priority(self.rng.below(10) as u8),
                    JobSetting::Label("run".into(), Some(label)),
                ]
            }
            3 => {
                let most = self.rng.between(1, 4) as u32;
                vec![JobSetting::LimitKey(format!("share-{most}")), JobSetting::LimitConcurrency(Some(most))]
            }
            4 => vec![JobSetting::LimitConcurrency(None)],
            5 => vec![JobSetting::Resource(RESOURCE.into(), self.rng.percent(60).then_some(RESOURCE_MILLI))],
            _ => {
                let node = self.rng.index(self.nodes.len());
                vec![JobSetting::ExcludeNodes(vec![self.nodes[node].name.clone()])]
            }
        }
    }

    /// `limit_arrives`: in calm, each running attempt has the limit of its job soon after an update.
    pub(crate) fn check_time_limits(&self, leader: usize) -> CheckResult {
        let (Some(calm_us), Some(leading)) =
            (self.checker.calm_since(self.now_us), &self.nodes[leader].running)
        else {
            return Ok(());
        };
        let ledger = leading.core.ledger();
        for running in self.nodes.iter().filter_map(|node| node.running.as_ref()) {
            for (attempt, limit) in running.executor.time_limits() {
                let Some(updated_us) = self.checker.updates.updated_us.get(&attempt.job) else { continue };
                let Some(job) = ledger.changed_job(attempt.job) else { continue };
                let is_current = job.current().is_some_and(|current| current.number == attempt.attempt);
                let is_due = self.now_us >= calm_us.max(*updated_us) + LIMIT_ARRIVES_US;
                must(!is_current || !is_due || limit == TimeLimit::of(&job.spec), "limit_arrives", || {
                    format!("{attempt:?} has {limit:?}, and its job {:?}", job.spec.timeout_ms)
                })?;
            }
        }
        Ok(())
    }
}

impl InvariantChecker {
    /// Adds an update to the agreed history.
    pub(crate) fn updated(&mut self, now_us: u64, after: &Job) {
        self.updates.updated_us.insert(after.id, now_us);
        let Some(known) = self.jobs.get_mut(&after.id) else { return };
        let before = std::mem::replace(&mut known.share, after.spec.extensions.limits.clone());
        // A running job is not counted for its new key: another one may have been planned while the update was in flight.
        if let Some(before) = before.filter(|before| known.share.as_ref() != Some(before))
            && let Some(jobs) = self.running_by_key.get_mut(&before.key)
        {
            jobs.remove(&after.id);
        }
    }

    /// `placed_as_updated`: an attempt goes to no node that its job excludes at that time. Assignments come last in an entry.
    pub(crate) fn is_placed_as_updated(&self, attempt: AttemptRef, node: NodeId, after: &Job) -> CheckResult {
        let excluded = &after.spec.extensions.exclude_nodes;
        let is_excluded = self.updates.names.get(&node).is_some_and(|name| excluded.contains(name));
        must(!is_excluded, "placed_as_updated", || {
            format!("{attempt:?} is given to {node:?}, but not to {excluded:?}")
        })
    }
}
