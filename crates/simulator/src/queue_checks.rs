//! The checks of the whole cluster, which run at regular intervals.

use std::collections::BTreeSet;

use crate::invariants::CheckResult;
use crate::limits::{CHECK_US, MS};
use crate::node::LAB_CLASS;
use crate::world::{Event, World};

impl World<'_> {
    /// Checks the whole cluster: in calm, no job waits while a slot is free.
    pub(crate) fn check_queues(&mut self) -> CheckResult {
        self.after(CHECK_US, Event::Check);
        let Some(leader) = self.leader() else { return Ok(()) };
        self.check_followers(leader)?;
        self.check_time_limits(leader)?;
        let Some(core) = self.nodes[leader].running.as_ref().map(|running| &running.core) else {
            return Ok(());
        };
        let ledger = core.ledger();
        // Prefetched attempts that wait for a slot count like queued jobs.
        let running = self.nodes.iter().filter_map(|node| node.running.as_ref());
        let prefetched =
            running.flat_map(|running| running.core.worker().waiting()).map(|attempt| attempt.job);
        let is_lab = |id: protocol::JobId| ledger.spec(id).is_some_and(|terms| terms.class == LAB_CLASS);
        // With a queue per worker, prefetched attempts wait for that worker only, so they are excluded. So are jobs that request
        // a resource, are held back by the limits of their key, or avoid some nodes, because they may wait
        // although a slot is free.
        let prefetched = prefetched.filter(|_| self.config.policy == master::Policy::Single);
        let needs_slot = |id: &protocol::JobId| {
            ledger.spec(*id).is_some_and(|t| t.cpu_milli == 0 && t.extensions.resources.is_empty())
                && !self.avoids_some_nodes(ledger, *id)
                && !awaits_reports(core, *id)
        };
        let queued = ledger.queued().filter(|id| !ledger.is_held(*id) && !ledger.is_held_back(*id));
        let waiting = queued.chain(prefetched).filter(needs_slot);
        let (evaluations, waiting): (Vec<_>, Vec<_>) = waiting.partition(|id| ledger.is_evaluation(*id));
        // True if a free worker on a node that is not drained fulfils the requirements.
        let can_run = |id: &protocol::JobId| {
            let evaluation = ledger.spec(*id).and_then(|terms| terms.extensions.recodex.as_ref());
            let open = |(host, _): &(usize, _)| !ledger.is_draining(self.nodes[*host].id);
            evaluation.is_some_and(|evaluation| {
                let mut free = self.recodex.free().filter(open);
                free.any(|(_, headers)| protocol::recodex::matches_headers(&evaluation.headers, headers))
            })
        };
        let single = self.config.policy == master::Policy::Single;
        let evaluations: Vec<_> = evaluations.into_iter().filter(can_run).collect();
        let (mut lab, mut own): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|id| is_lab(*id));
        let always = self.config.runs_jobs == master::RunsJobs::Always;
        let (mut own_free, mut lab_free) = (Vec::new(), Vec::new());
        for (host, node) in self.nodes.iter().enumerate() {
            let Some(running) = node.running.as_ref().filter(|_| !ledger.is_draining(node.id)) else {
                continue;
            };
            let assigned = ledger.attempts_on(node.id).map(|(attempt, _)| attempt);
            let assigned = assigned.filter(|attempt| !ledger.is_evaluation(attempt.job));
            let (lab_assigned, own_assigned): (BTreeSet<_>, BTreeSet<_>) =
                assigned.partition(|attempt| is_lab(attempt.job));
            if host != leader || always {
                let busy =
                    own_assigned.into_iter().chain(running.executor.running()).collect::<BTreeSet<_>>();
                own_free.extend((busy.len() < node.slots as usize).then_some(node.id));
            }
            let busy: BTreeSet<_> = lab_assigned.into_iter().chain(running.lab_workers.busy_with()).collect();
            lab_free.extend((busy.len() < running.lab_workers.present()).then_some(node.id));
        }
        own.retain(|id| accepts_any(core, *id, &own_free));
        lab.retain(|id| accepts_any(core, *id, &lab_free));
        let waiting = ledger.clock_ms().saturating_sub(crate::limits::STARVE_US / MS);
        let overdue = |id: &protocol::JobId| {
            ledger.changed_job(*id).and_then(|job| job.not_before_ms).is_some_and(|due_ms| due_ms < waiting)
        };
        let overdue: Vec<_> = ledger.scheduled().filter(overdue).collect();
        let queues = [(&own, 1), (&lab, 1), (&evaluations, usize::from(single)), (&overdue, 1)];
        self.checker.queue(self.now_us, queues)?;
        self.checker.slots_are_decided(self.now_us, ledger)?;
        self.checker.nobody_is_forgotten(self.now_us, ledger)?;
        self.checker.no_child_is_forgotten(self.now_us, ledger)
    }

    /// Whether a job excludes a node, or waits for one that has its command or that lasts.
    fn avoids_some_nodes(&self, ledger: &master::Ledger, id: protocol::JobId) -> bool {
        let Some(job) = ledger.changed_job(id) else { return false };
        !job.spec.extensions.exclude_nodes.is_empty()
            || job.attempts.iter().any(|attempt| {
                let was_stopped =
                    attempt.state == protocol::AttemptState::Lost && self.config.is_ephemeral(attempt.node);
                was_stopped || attempt.lacked_command()
            })
    }
}

/// Whether one of these nodes has not failed the job, and is not paused for its batch.
fn accepts_any(core: &node_core::NodeCore, id: protocol::JobId, nodes: &[protocol::NodeId]) -> bool {
    let Some(job) = core.ledger().job(id) else { return false };
    let mut avoided = job.failed_nodes();
    if let Some(batch) = job.spec.extensions.batch {
        avoided.extend(
            core.roster().iter().filter(|node| node.offer.pause(batch).is_some()).map(|node| node.id),
        );
    }
    nodes.iter().any(|node| !avoided.contains(node))
}

/// Whether a new leader cannot know yet if an unsuccessful parent of the job still runs, because a member has not reported to it.
fn awaits_reports(core: &node_core::NodeCore, id: protocol::JobId) -> bool {
    use protocol::JobState::{Cancelled, Failed};
    let Some(spec) = core.ledger().spec(id) else { return false };
    spec.extensions.after.iter().any(|parent| matches!(parent.ended, Some(Cancelled | Failed)))
        && core.roster().iter().any(|node| node.alive && !node.has_reported())
}
