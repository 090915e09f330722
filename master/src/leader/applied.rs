//! Consequences of applied entries. Submissions are answered and attempts dispatched after their entry is applied. Each job that an
//! entry affects is compared with the current ledger, so the result does not depend on which command changed it.

use alloc::vec::Vec;

use crate::leader::requests::{attempt_of, verdict_on};
use crate::leader::roster::{BusySlot, RosterNode};
use crate::leader::{Master, RequestOrigin};
use crate::ledger::stored_job::StoredJob;
use crate::ledger::{Effect, Ledger, is_recorded};
use protocol::{
    Answer, AttemptRef, Fact, FactKind, IfUnsatisfiable, Job, JobId, JobState, Mutant, NodeId, Refusal,
    ResultVerdict, ToNode,
};

impl Master {
    /// Processes the effects of an applied entry. `ledger` already contains the entry.
    pub fn on_applied(&mut self, ledger: &Ledger, effects: &[Effect]) {
        if !self.settings.quotas.is_empty() {
            // A submitter may have reached its limit of running jobs, or be below it again.
            self.queue.wake();
        }
        let is_cancel = |effect: &Effect| matches!(effect, Effect::Fact(fact) if matches!(fact.kind, FactKind::Cancelled { .. }));
        if effects.iter().any(is_cancel) {
            self.stopping.invalidate();
        }
        for effect in effects {
            match effect {
                Effect::Fact(fact) => self.on_fact(ledger, fact),
                Effect::Decided { origin, job, jobs, answer } => {
                    let requester =
                        RequestOrigin { gateway: origin.gateway, boot: origin.boot, number: origin.number };
                    self.adopting.remove(&requester);
                    self.end_update(ledger, *job, requester);
                    let is_large = self.large_submits.remove(&requester);
                    if self.submits.remove(&requester) && (is_large || !self.applies_soon(origin.gateway)) {
                        self.answer(requester, answer.clone());
                    }
                    for job in job.following(*jobs) {
                        self.queue.end_arrival(job);
                        self.sync_job(ledger, job);
                    }
                }
                Effect::NotAssigned { attempt, node } => self.on_not_assigned(ledger, *attempt, *node),
                Effect::NoEffect { job: Some(job), .. } => {
                    self.sync_job(ledger, *job);
                    self.notify_waiters(ledger, *job);
                }
                Effect::NoEffect { job: None, .. } => {
                    self.retry_joins(ledger, None);
                    self.retry_drains(ledger, None);
                    self.retry_removals(ledger, None);
                }
            }
        }
    }

    fn on_fact(&mut self, ledger: &Ledger, fact: &Fact) {
        match &fact.kind {
            FactKind::Assigned { attempt, node } => self.on_assigned(ledger, *attempt, *node),
            FactKind::Continued { node, .. } => self.on_continued(*node),
            FactKind::Joined { node, .. } => {
                let now_ms = self.now_ms;
                let peer = self.peers.entry(*node).or_insert_with(|| RosterNode::new(*node, now_ms));
                peer.member_boot = ledger.member(*node).map(|member| member.boot);
                peer.drain(ledger.is_draining(*node));
                self.shorten_pauses(*node);
                self.queue.wake();
                self.requeue_lost(ledger, *node);
                self.retry_joins(ledger, Some(*node));
            }
            FactKind::Left { node } => {
                self.remove_peer(*node);
                self.requeue_lost(ledger, *node);
                self.retry_drains(ledger, Some(*node));
                self.retry_removals(ledger, Some(*node));
            }
            FactKind::Drained { node, draining } => {
                if let Some(peer) = self.peers.get_mut(node) {
                    peer.drain(*draining);
                }
                self.shorten_pauses(*node);
                self.queue.wake();
                self.retry_drains(ledger, Some(*node));
            }
            FactKind::Opened => self.opening = false,
            // While a job waited for its time or for others, it did not matter whether any node could run it.
            FactKind::Released { job }
                if ledger.changed_job(*job).is_some_and(|job| must_be_decided(job)) =>
            {
                self.undecided.insert(*job);
            }
            FactKind::Adjusted { job, priority_before, .. } => {
                self.on_adjusted(ledger, *job, *priority_before)
            }
            FactKind::Updated { job, .. } => self.on_updated(ledger, *job),
            // A job of a schedule did not come as a request, where this is decided.
            FactKind::Accepted { job, .. }
                if self.queue.arriving(*job).is_none()
                    && ledger
                        .spec(*job)
                        .is_some_and(|spec| spec.if_unsatisfiable == IfUnsatisfiable::Fail) =>
            {
                self.undecided.insert(*job);
            }
            FactKind::ScheduleChanged { name, .. } | FactKind::Slot { schedule: name, .. } => {
                self.due_slots.wake(name);
            }
            FactKind::BatchEnded { batch, .. } => self.on_batch_ended(ledger, *batch),
            FactKind::Upgraded { .. } => {
                self.propose_quotas(ledger);
                self.propose_own_names(ledger);
                #[cfg(feature = "next-level")]
                if ledger.level() >= protocol::LEVEL {
                    self.push(protocol::Command::Note { text: "upgraded".into() });
                }
            }
            _ => {}
        }
        if let Some(job) = fact.kind.job() {
            self.sync_job(ledger, job);
            self.notify_waiters(ledger, job);
            self.wake_schedule_of(ledger, job);
        }
    }

    fn on_batch_ended(&mut self, ledger: &Ledger, batch: JobId) {
        self.batch_health.forget_batch(batch);
        if ledger.is_awaited(batch) {
            self.delayed_jobs.add_ended_parent(batch);
        }
    }

    /// Drops what this leader knows of a node that is not a member.
    pub(crate) fn remove_peer(&mut self, node: NodeId) {
        self.remove_shares(node);
        self.peers.remove(&node);
        self.losses.forget(node);
        self.digest_comparison.forget(node);
        self.queue.release_all();
        self.queue.wake();
    }

    /// Dispatches an attempt. It is committed now and must not be sent earlier.
    fn on_assigned(&mut self, ledger: &Ledger, attempt: AttemptRef, node: NodeId) {
        let planned = self.planned.get(&attempt.job).copied();
        if let Some(planned) = planned.filter(|planned| planned.attempt == attempt.attempt) {
            self.planned.remove(&attempt.job);
            self.key_limiter.remove(attempt.job);
            if planned.node != node {
                self.free_planned(planned.node, attempt);
            }
        }
        let Some(known) = attempt_of(ledger, attempt) else { return };
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if known.boot != peer.boot || !peer.status.alive {
            // The node restarted or became silent while the command was in flight.
            peer.free(attempt);
            self.requeue_lost(ledger, node);
            return;
        }
        let spec = ledger.spec(attempt.job);
        // If the same entry submitted the job, the planned slot is freed by now. The search finds the same pool again.
        let planned = peer.slots().get(&attempt).and_then(BusySlot::pool_number);
        let pool = planned.or_else(|| peer.choose_pool(spec?));
        peer.occupy(attempt, BusySlot::new(spec, false, peer.last_answer, self.now_ms).with_pool(pool));
        if Mutant::OverCapacity.is(self.settings.mutant) {
            peer.free(attempt);
        }
        self.dispatch(ledger, node, attempt);
    }

    /// Takes a job from its earlier place in the queue. [`Master::sync_job`] then puts it where it belongs now.
    fn on_adjusted(&mut self, ledger: &Ledger, id: JobId, priority_before: u8) {
        self.queue.remove_from_priority(ledger, id, priority_before);
        self.end_reservation(id);
        // While the job was held, it did not matter whether any node could run it.
        if ledger.changed_job(id).is_some_and(|job| must_be_decided(job)) {
            self.undecided.insert(id);
        }
    }

    /// Frees the slot of an assignment that a hold has overtaken. The hold itself must not free it: a release can come before the
    /// assignment is applied, and then that one takes effect.
    fn on_not_assigned(&mut self, ledger: &Ledger, attempt: AttemptRef, node: NodeId) {
        let planned = self.planned.get(&attempt.job);
        if planned.is_some_and(|planned| (planned.attempt, planned.node) == (attempt.attempt, node)) {
            self.planned.remove(&attempt.job);
            let freed = self.key_limiter.remove(attempt.job);
            self.free_planned(node, attempt);
            self.recheck_key(ledger, freed.as_ref());
        }
    }

    /// Brings the leader's state of a job in line with the ledger.
    pub(crate) fn sync_job(&mut self, ledger: &Ledger, id: JobId) {
        let stored = ledger.jobs.get(&id);
        let (job, state) = (stored.and_then(StoredJob::changed), stored.map(StoredJob::state));
        let mut freed = None;
        if let Some(planned) = self.planned.get(&id).copied() {
            let attempts = job.map_or(0, |job| job.attempts.len());
            let is_waiting = state == Some(JobState::Queued) || self.queue.arriving(id).is_some();
            let same_run = ledger.member(planned.node).is_some_and(|member| member.boot == planned.boot);
            let is_accepted = same_run && !ledger.is_draining(planned.node);
            // The `Assign` command is still in flight if it could take effect. Otherwise it has been applied or will do
            // nothing.
            if !(is_waiting && attempts + 1 == planned.attempt as usize && is_accepted) {
                self.planned.remove(&id);
                freed = self.key_limiter.remove(id);
                self.free_planned(planned.node, AttemptRef { job: id, attempt: planned.attempt });
            }
        }
        self.delayed_jobs.update(id, stored.map(|stored| ledger.times_of(stored)).unwrap_or_default());
        if state.is_some_and(JobState::is_terminal) && ledger.is_awaited(id) {
            self.delayed_jobs.add_ended_parent(id);
        }
        if let Some(step) =
            job.filter(|job| job.state.is_terminal()).and_then(|job| job.spec.extensions.step.as_ref())
        {
            self.delayed_jobs.add_ended_step(ledger, step);
        }
        match state {
            Some(JobState::Queued) if !stored.is_some_and(|stored| stored.spec().extensions.held) => {
                let waits = stored.is_some_and(|stored| self.waits_for_stop(ledger, id, stored.spec()));
                if !waits && !self.planned.contains_key(&id) && !self.is_updating(id) {
                    self.queue.insert(ledger, id);
                    self.begin_retry_wait(stored, id);
                }
            }
            None if self.queue.arriving(id).is_some() => {}
            _ => {
                self.queue.remove(ledger, id);
                self.end_reservation(id);
                self.undecided.remove(&id);
                self.retry_waits.remove(&id);
            }
        }
        let limits = freed.as_ref().or_else(|| stored?.spec().extensions.limits.as_ref());
        self.recheck_key(ledger, limits);
    }

    /// Frees a planned slot. The slot of a committed attempt stays in use.
    fn free_planned(&mut self, node: NodeId, attempt: AttemptRef) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if peer.slots().get(&attempt).is_some_and(|slot| slot.planned) {
            peer.free(attempt);
            self.queue.wake();
        }
    }

    /// Notifies the nodes that wait for the outcome of a job's results or cancels.
    fn notify_waiters(&mut self, ledger: &Ledger, id: JobId) {
        let all = AttemptRef { job: id, attempt: 0 }..=AttemptRef { job: id, attempt: u32::MAX };
        let current = ledger.changed_job(id).and_then(|job| job.current()).map(|attempt| attempt.number);
        let ended: Vec<AttemptRef> = self.requeueing.range(all.clone()).copied().collect();
        for attempt in ended.iter().filter(|attempt| Some(attempt.attempt) != current) {
            self.requeueing.remove(attempt);
        }
        let awaited: Vec<(AttemptRef, NodeId)> =
            self.results.range(all).map(|(a, node)| (*a, *node)).collect();
        for (attempt, node) in awaited {
            let verdict = match attempt_of(ledger, attempt) {
                Some(known) if !is_recorded(known) && known.node == node => continue,
                // The attempt moved to another node while its result was in flight. The new node sends the result again.
                Some(known) if !is_recorded(known) => {
                    self.results.remove(&attempt);
                    continue;
                }
                Some(known) => verdict_on(known),
                // The result came so late that its job has left the ledger.
                None => ResultVerdict::Forgotten,
            };
            self.results.remove(&attempt);
            self.send(node, ToNode::Settled { attempt, verdict });
        }
        let state = ledger.state(id);
        if self.breaks(Mutant::SlotFreedByJobsEnd) && state.is_some_and(JobState::is_terminal) {
            let all = AttemptRef { job: id, attempt: 0 }..=AttemptRef { job: id, attempt: u32::MAX };
            for peer in self.peers.values_mut() {
                let slots: Vec<AttemptRef> = peer.slots().range(all.clone()).map(|(held, _)| *held).collect();
                for held in slots {
                    peer.free(held);
                }
            }
            self.queue.wake();
        }
        if state.is_none_or(JobState::is_terminal) {
            for requester in self.cancels.remove(&id).unwrap_or_default() {
                let answer = match state {
                    None => Answer::Refused(Refusal::NotFound),
                    Some(JobState::Cancelled) => Answer::Done,
                    Some(_) => Answer::Refused(Refusal::Ended { job: id }),
                };
                self.answer(requester, answer);
            }
        }
    }
}

/// Returns true if the job has had no attempt and fails if no node can run it.
pub(super) fn must_be_decided(job: &Job) -> bool {
    job.attempts.is_empty() && job.spec.if_unsatisfiable == IfUnsatisfiable::Fail
}
