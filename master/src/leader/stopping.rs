//! Jobs whose parent is still being stopped. A cancelled job has ended in the ledger at once, but its program may use its grace
//! period to write a checkpoint. So its children stay out of the queue until the worker reports that the attempt is gone, or its
//! node is silent.

use alloc::collections::BTreeSet;

use protocol::{AttemptState, IfUnsatisfiable, JobId, JobSpec, JobState};

use crate::leader::Master;
use crate::leader::delayed_jobs::TimeIndex;
use crate::leader::roster::{BusySlot, RosterNode};
use crate::ledger::Ledger;
use crate::limits::DUE_JOBS;

/// From this level of the cluster on, children wait for the processes of their parents.
const LEVEL: u16 = 4;

/// The children that wait, and what they wait for.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoppingParents {
    /// When each child is looked at again, in cluster time.
    checks: TimeIndex<JobId>,
    /// The last look at the roster. It is taken only when a child needs it, and serves all children.
    seen: Option<StoppingJobs>,
}

/// What the roster says about attempts of ended jobs.
#[derive(Clone, Debug, Default)]
struct StoppingJobs {
    /// The ended jobs that have a slot, and their batches.
    ids: BTreeSet<JobId>,
    /// Those that have left the ledger before this leader saw them, so that their batch is unknown.
    departed: BTreeSet<JobId>,
    /// Some node has not told this leader yet what it runs.
    is_incomplete: bool,
}

impl StoppingParents {
    /// Forgets the last look at the roster.
    pub(crate) fn invalidate(&mut self) {
        self.seen = None;
    }
}

/// The parents of a job that may have ended before their processes.
pub(crate) fn unsuccessful_parents<'a>(
    ledger: &Ledger,
    spec: &'a JobSpec,
) -> impl Iterator<Item = JobId> + use<'a> {
    let after = if ledger.level() >= LEVEL { spec.extensions.after.as_slice() } else { &[] };
    let parents =
        after.iter().filter(|parent| matches!(parent.ended, Some(JobState::Cancelled | JobState::Failed)));
    parents.map(|parent| parent.job)
}

impl Master {
    /// Returns true if a queued job must stay out of the queue for now. It is then looked at again in the next tick.
    pub(crate) fn waits_for_stop(&mut self, ledger: &Ledger, job: JobId, spec: &JobSpec) -> bool {
        if unsuccessful_parents(ledger, spec).next().is_none() {
            return false;
        }
        let seen = self.stopping.seen.take().unwrap_or_else(|| self.stopping_jobs(ledger));
        let waits = unsuccessful_parents(ledger, spec).any(|parent| self.is_stopping(ledger, &seen, parent));
        self.stopping.seen = Some(seen);
        if waits {
            self.stopping.checks.set(job, Some(self.now_ms + 1));
        }
        waits
    }

    /// Looks at the waiting children again, at a limited number in a tick.
    pub(crate) fn check_stopping(&mut self, ledger: &Ledger) {
        self.stopping.invalidate();
        for _ in 0..DUE_JOBS {
            let Some(job) = self.stopping.checks.pop(self.now_ms) else { break };
            self.sync_job(ledger, job);
            let fails = ledger.spec(job).is_some_and(|spec| spec.if_unsatisfiable == IfUnsatisfiable::Fail);
            if fails && self.queue.contains(ledger, job) {
                self.undecided.insert(job);
            }
        }
    }

    fn stopping_jobs(&self, ledger: &Ledger) -> StoppingJobs {
        let mut found = StoppingJobs::default();
        for peer in self.peers.values().filter(|peer| peer.status.alive) {
            found.is_incomplete |= is_unknown(peer);
            for (attempt, slot) in peer.slots() {
                let has_ended =
                    matches!(ledger.state(attempt.job), None | Some(JobState::Cancelled | JobState::Failed));
                if !has_ended || slot.planned || is_attached(peer, slot) {
                    continue;
                }
                found.ids.insert(attempt.job);
                if let Some(spec) = &slot.spec {
                    found.ids.extend(spec.extensions.batch);
                } else {
                    found.departed.insert(attempt.job);
                }
            }
        }
        found
    }

    /// Whether a live node may still run an attempt of this ended job, or of a job of this batch.
    fn is_stopping(&self, ledger: &Ledger, seen: &StoppingJobs, parent: JobId) -> bool {
        if seen.ids.contains(&parent) {
            return true;
        }
        if let Some(batch) = ledger.batch(parent)
            && seen.departed.iter().any(|job| batch.unsuccessful.contains_key(job))
        {
            return true;
        }
        if !seen.is_incomplete {
            return false;
        }
        // Without the job, any node may be the one.
        let Some(job) = ledger.changed_job(parent) else { return true };
        let mut unfinished = job.attempts.iter().filter(|attempt| attempt.state != AttemptState::Failed);
        unfinished.any(|attempt| self.peers.get(&attempt.node).is_some_and(is_unknown))
    }
}

/// Whether the node may run attempts that were cancelled before this leader took over, and that its slots do not show.
fn is_unknown(peer: &RosterNode) -> bool {
    peer.status.alive && peer.trusted && !peer.reported
}

/// Whether an attached worker may have the attempt. Nobody waits for those: they cannot be stopped, and may never answer.
fn is_attached(peer: &RosterNode, slot: &BusySlot) -> bool {
    let offer = &peer.status.offer;
    if slot.spec.is_none() {
        return offer.attached_workers() > 0;
    }
    offer.workers_for(slot.class()) > 0 || !offer.runs_itself(slot.class())
}
