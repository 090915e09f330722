//! Whether any node could ever run a job. Jobs that none could run fail, if they ask for that. So do jobs whose command could not be
//! run where they were tried, because they are not tried on the same node again.

use alloc::vec::Vec;

use protocol::{
    AttemptEnd, AttemptRef, Command, FailureReason, Job, JobId, JobSpec, NodeId, Outcome, lasting_failure,
};

use crate::leader::Master;
use crate::leader::placement::{RunsJobs, could_after_hangs};
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;
use crate::limits::UNDECIDED_CHECKS;

/// The nodes that could not run the job's command, sorted. Does not change while the job is queued.
pub(crate) fn nodes_without_command(job: &Job) -> Vec<NodeId> {
    let failed = job.attempts.iter().filter(|attempt| attempt.lacked_command());
    let mut nodes: Vec<NodeId> = failed.map(|attempt| attempt.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// The nodes on which the job must not be tried again.
pub(crate) fn excluded_nodes(ledger: &Ledger, job: &Job) -> Vec<NodeId> {
    // The front end of an evaluation counts its attempts.
    if ledger.level() < lasting_failure::LEVEL || job.spec.extensions.recodex.is_some() {
        return Vec::new();
    }
    nodes_without_command(job)
}

impl Master {
    /// Fails jobs that must fail if no node can run them, as soon as this is certain.
    pub(crate) fn decide_unsatisfiable(&mut self, ledger: &Ledger) {
        let jobs: Vec<JobId> = self.undecided.iter().copied().take(UNDECIDED_CHECKS).collect();
        for job in jobs {
            if self.queue.arriving(job).is_some() {
                continue;
            }
            let known = ledger.spec(job).filter(|_| self.queue.contains(ledger, job));
            match known.map(|spec| self.unsatisfiable(spec)) {
                Some(None) => {}
                Some(Some(true)) => {
                    self.undecided.remove(&job);
                    self.push(Command::Expire { job, reason: FailureReason::Unsatisfiable });
                }
                Some(Some(false)) | None => {
                    self.undecided.remove(&job);
                }
            }
        }
    }

    /// Returns true if no present node could ever run this job, or `None` while some members have not reported their offer.
    pub(crate) fn unsatisfiable(&self, spec: &JobSpec) -> Option<bool> {
        self.could_run(spec, |_| true).map(|could_run| !could_run)
    }

    /// Returns whether a present node outside of `excluded` could ever run this job, or `None` while some members have not reported
    /// their offer. Nodes that a user drains do not count.
    pub(crate) fn could_run_elsewhere(
        &self,
        ledger: &Ledger,
        spec: &JobSpec,
        excluded: &[NodeId],
    ) -> Option<bool> {
        self.could_run(spec, |node| !excluded.contains(&node) && !ledger.is_draining(node))
    }

    fn could_run(&self, spec: &JobSpec, counts: impl Fn(NodeId) -> bool) -> Option<bool> {
        let (me, runs_jobs) = (self.settings.me, self.settings.runs_jobs);
        let is_present = |peer: &&RosterNode| peer.member_boot.is_some() && peer.status.alive;
        let members = || {
            let present = self.peers.values().filter(is_present);
            let present = present.filter(|peer| runs_jobs != RunsJobs::Never || peer.status.id != me);
            present.filter(|peer| counts(peer.status.id))
        };
        if members().any(|peer| peer.reported && could_after_hangs(spec, &peer.status)) {
            return Some(true);
        }
        members().all(|peer| peer.reported).then_some(false)
    }

    /// The command for the result of an attempt. A failure is final if each further attempt would fail in the same way.
    pub(crate) fn finish_command(
        &self,
        ledger: &Ledger,
        AttemptRef { job, attempt }: AttemptRef,
        node: NodeId,
        outcome: alloc::sync::Arc<Outcome>,
    ) -> Command {
        // The worker's ledger may be ahead of this one.
        let outcome = match outcome.level() <= ledger.level() {
            true => outcome,
            false => Outcome::clone(&outcome).for_level(ledger.level()).into(),
        };
        if self.is_lasting(ledger, job, node, &outcome) {
            Command::FinishFinal { job, attempt, node, outcome }
        } else {
            Command::FinishByRule { job, attempt, node, outcome }
        }
    }

    fn is_lasting(&self, ledger: &Ledger, job: JobId, node: NodeId, outcome: &Outcome) -> bool {
        let is_failure = outcome.end != AttemptEnd::Success;
        if !is_failure || ledger.level() < lasting_failure::LEVEL {
            return false;
        }
        let Some(job) = ledger.changed_job(job).filter(|job| job.spec.extensions.recodex.is_none()) else {
            return false;
        };
        let has_no_other_node = || {
            let mut excluded = nodes_without_command(job);
            excluded.push(node);
            self.could_run_elsewhere(ledger, &job.spec, &excluded) == Some(false)
        };
        outcome.is_over_limit() || (outcome.lacks_command() && has_no_other_node())
    }
}
