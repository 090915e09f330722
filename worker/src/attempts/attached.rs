//! Attempts that run on attached workers ([`crate::attached`]).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use protocol::recodex::{CLASS, Headers};
use protocol::{AttemptEnd, AttemptRef, Dispatch, FailureReason, JobId, LossCause, Outcome};

use super::{Action, AttachedAction, KeptSlot, Worker};
use crate::attached::{AnswerTimeouts, ClaimedJob, Overdue, WorkerId};

impl Worker {
    /// Sets the time that lab workers have for a job.
    #[must_use]
    pub fn with_answer_timeouts(mut self, answer_timeouts: AnswerTimeouts) -> Self {
        self.attached.policy.answer_timeouts = answer_timeouts;
        self
    }

    /// Sets the silence after which a ReCodEx worker is lost, and whether each has its own queue.
    #[must_use]
    pub fn with_recodex_workers(mut self, silence_ms: u64, queue_per_worker: bool) -> Self {
        let policy = &mut self.attached.policy;
        (policy.silence_ms, policy.queue_per_worker) = (silence_ms, queue_per_worker);
        self
    }

    /// Registers a lab worker as free. An attempt that it held before goes back. Returns false if there are too many workers.
    pub fn attach_lab_worker(&mut self, worker: WorkerId, class: &str) -> bool {
        if !self.attached.contains(worker) && self.attached.is_full(worker) {
            return false;
        }
        if let Some(attempt) = self.attached.attach_to_class(worker, class) {
            self.give_back(attempt, LossCause::WorkerGone);
        }
        self.on_workers_changed();
        true
    }

    /// Registers a ReCodEx worker, or adds headers to a known one. `claimed` is what the worker says it is working on.
    /// If another connection held that attempt, it was the same worker and is replaced. With `adopts`, results of the
    /// attempt wait for [`Worker::on_adopted`]. Returns false if there are too many workers.
    pub fn attach_recodex_worker(
        &mut self,
        worker: WorkerId,
        headers: &Headers,
        claimed: ClaimedJob,
        adopts: bool,
    ) -> bool {
        let Some((given_up, replaced)) = self.attached.attach_to_pool(worker, headers, claimed) else {
            return false;
        };
        if let Some(attempt) = given_up {
            self.give_back(attempt, LossCause::WorkerGone);
        }
        self.outputs
            .extend(replaced.map(|old| Action::Attached(old, AttachedAction::Lost(claimed.attempt()))));
        if let Some(attempt) = claimed.attempt() {
            self.returned.remove(&attempt);
            self.waiting.remove(attempt);
            if adopts {
                self.adopting.insert(attempt);
            }
        }
        self.on_workers_changed();
        true
    }

    /// The attempt of this job that a reconnecting worker may have received from this node: one whose worker is
    /// disconnected, or one that waits for a worker.
    #[must_use]
    pub fn disconnected_holder(&self, job: JobId) -> Option<AttemptRef> {
        let waits =
            || self.waiting.of(CLASS).map(|dispatch| dispatch.attempt).find(|attempt| attempt.job == job);
        self.attached.held_of(job, true).or_else(waits)
    }

    /// The attempt of this job that a connected worker has.
    #[must_use]
    pub fn connected_holder(&self, job: JobId) -> Option<AttemptRef> {
        self.attached.held_of(job, false)
    }

    /// Called when the leader has decided whether an attempt belongs to this node. Sends the result that waited for
    /// this. If the worker is gone, the attempt goes back, so that no other worker starts it under the same number.
    pub fn on_adopted(&mut self, attempt: AttemptRef) {
        self.adopting.remove(&attempt);
        if self.holds(attempt) {
            self.send_result(attempt);
        } else {
            self.waiting.remove(attempt);
            self.give_back(attempt, LossCause::WorkerGone);
            self.report();
        }
    }

    /// Returns true if an attached worker has the attempt, or if its result is waiting for confirmation.
    #[must_use]
    pub fn holds(&self, attempt: AttemptRef) -> bool {
        self.attached.holds(attempt) || self.unsettled.contains_key(&attempt)
    }

    /// Handles any message of a worker: it is not silent.
    pub fn on_worker_seen(&mut self, worker: WorkerId) {
        self.attached.reset_silence(worker);
    }

    /// Handles a disconnect. A busy worker keeps its attempt until it is lost, because it may return. That of a lab worker
    /// is offered to others meanwhile.
    pub fn on_worker_left(&mut self, worker: WorkerId) {
        let was_known = self.attached.contains(worker);
        match self.attached.disconnect(worker) {
            Some(attempt) if worker.is_lab() => self.give_back(attempt, LossCause::WorkerGone),
            None if worker.is_lab() || was_known => {}
            _ => return,
        }
        self.on_workers_changed();
    }

    /// Processes a lab worker's result. The worker is free now, for this class. The result counts for the attempt that the
    /// worker holds, however late, unless the job's timeout has ended that.
    pub fn on_lab_result(&mut self, worker: WorkerId, class: &str, outcome: Outcome) {
        let (same_class, timed_out) =
            (self.attached.serves(worker, class), self.attached.has_timed_out(worker));
        if !same_class && self.attached.is_full(worker) {
            return;
        }
        if let Some(attempt) = self.attached.attach_to_class(worker, class).filter(|_| !timed_out) {
            self.keep_attached_result(attempt, outcome);
        }
        if same_class {
            self.fill_class(class);
        } else {
            self.on_workers_changed();
        }
    }

    /// Processes a ReCodEx worker's result. The worker is free now.
    pub fn on_recodex_result(&mut self, worker: WorkerId, outcome: Outcome) {
        if let Some(attempt) = self.attached.finish(worker) {
            self.drop_waiting(attempt, &outcome);
            self.keep_attached_result(attempt, outcome);
        }
        self.fill_pools();
    }

    /// Processes the result of a worker that was lost, or whose attempt was unknown here. With `adopts`, the result
    /// waits for [`Worker::on_adopted`].
    pub fn on_late_result(&mut self, attempt: AttemptRef, outcome: Outcome, adopts: bool) {
        if adopts {
            self.adopting.insert(attempt);
        }
        // If another worker has the attempt now, only a success counts.
        let is_open = outcome.end == AttemptEnd::Success || !self.attached.holds(attempt);
        if is_open && !self.unsettled.contains_key(&attempt) {
            self.waiting.remove(attempt);
            self.drop_waiting(attempt, &outcome);
            self.keep_attached_result(attempt, outcome);
        }
    }

    /// Drops waiting attempts of a job that has succeeded. They were assigned before the leader knew that a worker
    /// still had the job. If the leader still wants one, it sends the attempt again.
    fn drop_waiting(&mut self, finished: AttemptRef, outcome: &Outcome) {
        if outcome.end == AttemptEnd::Success {
            self.waiting.remove_of(CLASS, |dispatch| dispatch.attempt.job == finished.job);
        }
    }

    /// Keeps a result in place of the return of its attempt.
    fn keep_attached_result(&mut self, attempt: AttemptRef, outcome: Outcome) {
        self.returned.remove(&attempt);
        self.keep_result(attempt, outcome, KeptSlot::Attached);
    }

    /// Handles workers that are late or lost, and jobs that exceed their timeout.
    pub(super) fn check_deadlines(&mut self, elapsed_ms: u64) {
        self.attached.advance(elapsed_ms);
        for of_lab in [true, false] {
            let overdue = self.attached.take_overdue(of_lab);
            overdue.iter().for_each(|(worker, overdue)| self.on_overdue(*worker, *overdue));
            if !overdue.is_empty() {
                self.on_workers_changed();
            }
        }
    }

    fn on_overdue(&mut self, worker: WorkerId, overdue: Overdue) {
        match overdue {
            Overdue::Late(attempt) => {
                self.outputs.push(Action::Attached(worker, AttachedAction::Late(attempt)));
                self.give_back(attempt, LossCause::Late);
            }
            Overdue::TimedOut(attempt, timeout_ms) => {
                let text = alloc::format!("ran longer than its timeout of {timeout_ms} ms");
                self.keep_attached_result(attempt, Outcome::failure(FailureReason::Timeout, text));
            }
            // Its attempt went back when it disconnected.
            Overdue::Lost(_) if worker.is_lab() => {}
            Overdue::Lost(attempt) => {
                self.outputs.push(Action::Attached(worker, AttachedAction::Lost(attempt)));
                attempt.into_iter().for_each(|attempt| self.give_back(attempt, LossCause::WorkerGone));
            }
        }
    }

    /// Gives an attempt to a free worker that accepts it. Returns false if there is none.
    pub(super) fn start_attached(&mut self, dispatch: &Dispatch) -> bool {
        let worker = match &dispatch.spec.extensions.recodex {
            _ if dispatch.spec.needs_protection() => None,
            Some(evaluation) => {
                self.attached.assign_in_pools(&self.offer.pools_for(evaluation), dispatch.attempt)
            }
            None => self.attached.assign_in_class(dispatch),
        };
        self.outputs
            .extend(worker.map(|worker| Action::Attached(worker, AttachedAction::Assign(dispatch.clone()))));
        worker.is_some()
    }

    /// Handles a change of the attached workers. Reports it at once, starts attempts on free workers, and returns those
    /// that no worker here can run any more.
    fn on_workers_changed(&mut self) {
        (self.offer.lab_workers, self.offer.pools) = (self.attached.classes(), self.attached.pools());
        for class in self.waiting.classes() {
            self.fill_class(&class);
        }
        self.fill_pools();
        self.return_unserved();
        self.report();
    }

    /// Starts waiting attempts of this class while workers are free.
    fn fill_class(&mut self, class: &str) {
        while let Some(next) = self.waiting.first_of(class).cloned()
            && self.start(&next)
        {
            self.waiting.remove(next.attempt);
        }
    }

    /// Starts the next evaluations that free workers accept.
    fn fill_pools(&mut self) {
        let waiting: Vec<Dispatch> = self.waiting.of(CLASS).cloned().collect();
        let attempts: BTreeSet<AttemptRef> = waiting.iter().map(|dispatch| dispatch.attempt).collect();
        self.attached.retain_queued(&attempts);
        for dispatch in waiting {
            if self.start_attached(&dispatch) {
                self.waiting.remove(dispatch.attempt);
            }
        }
    }
}
