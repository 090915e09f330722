//! Jobs and batches that others wait for (`after`). While a job is `blocked`, the ledger knows how each of its parents ended, also after
//! the parent has left the ledger. The leader finds the jobs here that may go on after an end.

use alloc::vec::Vec;

use protocol::{JobId, JobSpec, JobState, Mutant, Parent, ParentsVerdict, WantedEnd};

use super::Ledger;
use crate::ledger::sharded_map::JobBitmap;
use crate::ledger::stored_job::{JobTimes, StoredJob};

/// A job or a batch that blocked jobs wait for.
#[derive(Clone, Debug, Default)]
pub(crate) struct AwaitedJob {
    /// How it ended. `None`: it is open.
    end: Option<JobState>,
    /// Positions of the blocked jobs that wait for it.
    children: JobBitmap,
}

impl Ledger {
    /// Jobs that wait for others, in order of acceptance.
    pub fn blocked(&self) -> impl Iterator<Item = JobId> + '_ {
        self.blocked.iter().filter_map(|order| self.order.get(order))
    }

    /// The parents of a job with their ends, as far as they have ended. The job must be blocked.
    pub fn parents<'a>(&'a self, after: &'a [Parent]) -> impl Iterator<Item = Parent> + 'a {
        after.iter().map(|parent| {
            let known = || self.awaited.get(&parent.job)?.end;
            Parent { ended: parent.ended.or_else(known), ..*parent }
        })
    }

    /// What the ends of its parents, or of the steps before it, mean for a blocked job.
    #[must_use]
    pub fn parents_verdict(&self, job: &JobSpec) -> ParentsVerdict {
        if self.breaks(Mutant::StartsBlocked) {
            return ParentsVerdict::Fulfilled;
        }
        let steps = self.awaited_steps(job).map(|step| Parent {
            job: JobId(0),
            on: WantedEnd::Succeeded,
            ended: step.counts.end(),
        });
        ParentsVerdict::of(self.parents(&job.extensions.after).chain(steps))
    }

    /// The times that decide what happens to a job next. A blocked job has no time to start before its parents have ended. Then
    /// it is due at its own time, or else at once, which is time 0.
    pub(crate) fn times_of(&self, stored: &StoredJob) -> JobTimes {
        let times = stored.times();
        if stored.state() != JobState::Blocked {
            return times;
        }
        let extensions = &stored.spec().extensions;
        let start_wall_ms = match self.parents_verdict(stored.spec()) {
            ParentsVerdict::Open => None,
            ParentsVerdict::Fulfilled if extensions.held && extensions.needs_resolution() => None,
            ParentsVerdict::Fulfilled => Some(times.start_wall_ms.unwrap_or(0)),
            ParentsVerdict::Broken => Some(0),
        };
        JobTimes { start_wall_ms, ..times }
    }

    /// Whether blocked jobs wait for this one.
    pub(crate) fn is_awaited(&self, id: JobId) -> bool {
        // Every end of a job is asked for this, and mostly no job waits for another.
        self.awaited.len() > 0 && self.awaited.get(&id).is_some()
    }

    /// Blocked jobs that wait for this one with their order of acceptance, from the order `from` on.
    pub fn children(&self, id: JobId, from: u64) -> impl Iterator<Item = (u64, JobId)> + '_ {
        let orders =
            self.awaited.get(&id).into_iter().flat_map(move |awaited| awaited.children.iter_from(from));
        orders.filter_map(|order| Some((order, self.order.get(order)?)))
    }

    /// Notes that a job has become blocked.
    pub(super) fn await_parents(&mut self, order: u64, after: &[Parent]) {
        for parent in after.iter().filter(|parent| parent.ended.is_none()) {
            if self.awaited.get(&parent.job).is_none() {
                let end = self.end_of(parent.job);
                self.awaited.insert(parent.job, AwaitedJob { end, children: JobBitmap::default() });
            }
            if let Some(awaited) = self.awaited.get_mut(&parent.job) {
                awaited.children.insert(order);
            }
        }
    }

    /// How a known job or batch ended. `None`: it is open, or has left the ledger.
    fn end_of(&self, id: JobId) -> Option<JobState> {
        match self.state(id) {
            Some(state) => Some(state).filter(|state| state.is_terminal()),
            None => self.batch(id)?.end(),
        }
    }

    /// Notes that a job is no longer blocked.
    pub(super) fn stop_awaiting(&mut self, order: u64, after: &[Parent]) {
        for parent in after {
            let Some(awaited) = self.awaited.get_mut(&parent.job) else { continue };
            awaited.children.remove(order);
            if awaited.children.len() == 0 {
                self.awaited.remove(&parent.job);
            }
        }
    }

    /// Notes how a job or a batch ended, if others wait for it. `None`: a batch is open again.
    pub(crate) fn note_end(&mut self, id: JobId, end: Option<JobState>) {
        if self.is_awaited(id)
            && let Some(awaited) = self.awaited.get_mut(&id)
        {
            awaited.end = end;
        }
    }

    /// The ends of awaited batches, and of awaited jobs that have left the ledger, sorted by id: what a snapshot needs beside the jobs.
    pub(crate) fn departed_parents(&self) -> Vec<(JobId, JobState)> {
        let departed = self.awaited.iter().filter(|(id, _)| !self.holds(**id));
        let mut ends: Vec<_> = departed.filter_map(|(id, awaited)| Some((*id, awaited.end?))).collect();
        ends.sort_unstable();
        ends
    }

    /// Restores such an end. Returns false if nobody waits for the job, or if its end is known.
    pub(crate) fn restore_parent(&mut self, id: JobId, end: JobState) -> bool {
        let awaited = self.awaited.get_mut(&id).filter(|awaited| awaited.end.is_none() && end.is_terminal());
        awaited.map(|awaited| awaited.end = Some(end)).is_some()
    }

    /// Forgets how a job ended that leaves the ledger, if this rule is broken on purpose.
    pub(super) fn forget_awaited(&mut self, id: JobId) {
        if self.breaks(Mutant::ForgetsAwaited)
            && let Some(awaited) = self.awaited.get_mut(&id)
        {
            awaited.end = None;
        }
    }

    /// Asserts that the index matches the blocked jobs, and that no end is missing.
    pub(super) fn check_awaited(&self) {
        let blocked = self.jobs.iter().filter(|(_, stored)| stored.state() == JobState::Blocked);
        let mut edges = 0;
        for (id, stored) in blocked {
            let open = stored.spec().extensions.after.iter().filter(|parent| parent.ended.is_none());
            for parent in open {
                let awaited = self.awaited.get(&parent.job);
                let has_child = awaited.is_some_and(|awaited| awaited.children.contains(stored.order()));
                assert!(has_child, "{id} waits for {}", parent.job);
                edges += 1;
            }
        }
        assert!(
            self.awaited.iter().map(|(_, awaited)| awaited.children.len()).sum::<u64>() == edges,
            "only blocked jobs wait for others"
        );
        for (id, awaited) in self.awaited.iter() {
            let is_known = self.holds(*id) || self.batch(*id).is_some();
            let is_right = if is_known { awaited.end == self.end_of(*id) } else { awaited.end.is_some() };
            assert!(is_right || self.is_mutant(), "the end of {id} is known to those who wait: {awaited:?}");
        }
    }
}
