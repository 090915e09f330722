//! Adds assignments to the next log entry, together with the submissions and results that make them possible.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{
    AttemptRef, Batch, Command, FailureReason, IfUnsatisfiable, JobId, JobSpec, JobState, NodeId,
    PlacementReason, hung_folders,
};

use crate::leader::placement::{
    Policy, Preferences, RunsJobs, choose, could_ever, others_could, overflow_after_ms,
};
use crate::leader::queue::Subgroup;
use crate::leader::roster::{BusySlot, PrefetchLimit, RosterNode};
use crate::leader::stopping::unsuccessful_parents;
use crate::leader::waiting_job::WaitingJob;
use crate::leader::{Action, Master, PendingAssign};
use crate::ledger::Ledger;
use crate::limits::{
    LOADS_REPORTED, REPEAT_MS, REQUIREMENTS_TRIED, SCAN_STEPS, SCAN_STEPS_A_NODE, SCAN_STEPS_MOST,
    SUBGROUP_STEPS,
};

/// A node for a job, with the reason.
type Choice = (NodeId, PlacementReason);

/// The nodes that may still get jobs in a scan.
struct OpenNodes {
    /// Those with a free slot.
    free: Vec<NodeId>,
    /// Those that may get attempts before a slot is free. With one queue for each worker, these are all nodes, in turn.
    prefetching: Vec<NodeId>,
    limit: PrefetchLimit,
}

impl Master {
    /// Queues the jobs of these `Submit` commands before they are applied. An `Assign` command later in the log finds
    /// them queued, or does nothing. Jobs that must fail because no node can run them end in the same entry.
    /// `wall_ms` is the entry's calendar time.
    pub(crate) fn enqueue_submitted(&mut self, ledger: &Ledger, commands: &mut Vec<Command>, wall_ms: u64) {
        let mut expired = Vec::new();
        for command in commands.iter() {
            let key = match (command, command.batch()) {
                (Command::Submit { key, .. }, _) => key,
                (_, Some(batch)) => &batch.key,
                _ => continue,
            };
            if key.as_deref().is_some_and(|key| ledger.job_of_key(key).is_some()) {
                continue;
            }
            if let Command::Submit { job, spec, .. } = command {
                expired.extend(self.enqueue_one(ledger, *job, spec, wall_ms));
            }
            let jobs = command.batch().into_iter().flat_map(Batch::jobs);
            expired.extend(jobs.filter_map(|(job, spec)| self.enqueue_one(ledger, job, spec, wall_ms)));
        }
        commands.extend(expired);
    }

    /// Queues an arriving job, unless it may not start yet or is answered with an earlier result. Returns a command that ends the job
    /// if it has expired already, or if it must fail because no node can run it.
    fn enqueue_one(
        &mut self,
        ledger: &Ledger,
        job: JobId,
        spec: &Arc<JobSpec>,
        wall_ms: u64,
    ) -> Option<Command> {
        let is_known = ledger.holds(job) || self.queue.arriving(job).is_some();
        if is_known || spec.extensions.held || spec.extensions.first_state(wall_ms) != JobState::Queued {
            return None;
        }
        if spec.extensions.cache.as_ref().is_some_and(|rule| rule.answer_at(wall_ms).is_some()) {
            return None;
        }
        if spec.extensions.expires.is_some_and(|expires| expires.wall_ms(wall_ms) <= wall_ms) {
            return Some(Command::Expire { job, reason: FailureReason::Expired });
        }
        // The job is placed with the values that the ledger will give it.
        let spec = &mut Arc::clone(spec);
        self.settings.quotas.fit(spec);
        if spec.if_unsatisfiable == IfUnsatisfiable::Fail {
            match self.unsatisfiable(spec) {
                Some(true) => return Some(Command::Expire { job, reason: FailureReason::Unsatisfiable }),
                Some(false) => {}
                None => drop(self.undecided.insert(job)),
            }
        }
        // Whether a parent is still being stopped is decided when the job is in the ledger.
        if unsuccessful_parents(ledger, spec).next().is_none() && !self.is_updating(job) {
            self.queue.add_arriving(job, spec, self.now_ms);
        }
        None
    }

    /// Assigns at most `max_jobs` waiting jobs: to free slots first, otherwise to nodes that may prefetch them.
    pub(crate) fn assign_waiting(&mut self, ledger: &Ledger, max_jobs: usize, commands: &mut Vec<Command>) {
        if !self.queue.is_paused() {
            self.reservations.begin_scan();
        }
        self.release_submitters(ledger);
        let Some(mut scan) = self.queue.begin_scan(self.scan_steps()) else { return };
        self.update_queue_order();
        let mut open = self.open_nodes();
        let mut assigned = self.assign_reserved(ledger, (&open.free, max_jobs), commands);
        let mut tries = REQUIREMENTS_TRIED;
        while !open.free.is_empty() || !open.prefetching.is_empty() {
            let entry = self.queue.next(&mut scan);
            let is_enough = entry.is_some() && (assigned >= max_jobs || tries == 0);
            if is_enough || !scan.spend_steps(open.free.len() + open.prefetching.len()) {
                self.queue.pause(scan);
                break;
            }
            let Some(entry) = entry else { break };
            let job = self.queue.job_at(ledger, &entry);
            let Some((job, spec, attempt)) = job.and_then(|job| self.next_attempt(ledger, job)) else {
                self.queue.remove_entry(&entry);
                continue;
            };
            if self.is_at_limit(ledger, spec.turn()) {
                self.queue.set_at_limit(spec.turn(), true);
                continue;
            }
            if self.must_wait(ledger, &spec) {
                self.queue.hold_back(&entry);
                continue;
            }
            let waiting = self.waiting_job(ledger, job, spec, entry.since_ms(), self.queue.rank_of(&entry));
            let (spec, excluded) = (&waiting.spec, &waiting.filter.excluded);
            if !excluded.is_empty() && self.could_run_elsewhere(ledger, spec, excluded) == Some(false) {
                self.queue.remove_entry(&entry);
                commands.push(Command::Expire { job, reason: FailureReason::Exit });
                assigned += 1;
                continue;
            }
            if let Some((node, why)) = self.choose_open_node(ledger, &waiting, &open) {
                self.queue.start_job(&entry);
                commands.extend(self.assign(job, attempt, &waiting.spec, (node, why)));
                assigned += 1;
                open.free
                    .retain(|id| *id != node || self.peers.get(id).is_some_and(RosterNode::has_free_slot));
            } else if self.queue.move_to_subgroup(&entry, self.subgroup_of(ledger, &waiting, &open)) {
                scan.spend_steps(SUBGROUP_STEPS);
            } else {
                self.skip(waiting, &mut open);
                scan.rule_out(&entry);
                tries -= 1;
            }
        }
        if assigned > 0 {
            self.report_loads();
        }
    }

    fn open_nodes(&self) -> OpenNodes {
        let ids = |which: fn(&RosterNode) -> bool| -> Vec<NodeId> {
            self.peers.values().filter(|peer| which(peer)).map(|peer| peer.status.id).collect()
        };
        let (free, prefetching, limit) = match self.settings.policy {
            Policy::Single => {
                (ids(RosterNode::has_free_slot), ids(RosterNode::can_prefetch), PrefetchLimit::Quick)
            }
            Policy::Multi => (Vec::new(), ids(RosterNode::is_available), PrefetchLimit::Queue),
        };
        OpenNodes { free, prefetching, limit }
    }

    /// The reasons for which no node was found for this job, as far as others with its requirements may not have them.
    fn subgroup_of(&self, ledger: &Ledger, waiting: &WaitingJob, open: &OpenNodes) -> Subgroup {
        let mut subgroup = Subgroup::default();
        if self.waits_by_choice(ledger, waiting, open) {
            subgroup = self.avoidance_of(waiting);
        }
        for peer in open.free.iter().chain(&open.prefetching).filter_map(|id| self.peers.get(id)) {
            let offer = &peer.status.offer;
            if offer.has_lacks_of_accounts() {
                subgroup.account = Some(waiting.spec.account().into());
            }
            let hung = offer.lacks_for(&waiting.spec, hung_folders::HEADER).into_iter().flatten();
            let used = hung.filter(|folder| hung_folders::needed_path(&waiting.spec, folder).is_some());
            subgroup.hung_folders.extend(used.cloned());
        }
        subgroup
    }

    /// Returns true if a job for which no node was found would have one, did it not wait for a better one.
    fn waits_by_choice(&self, ledger: &Ledger, waiting: &WaitingJob, open: &OpenNodes) -> bool {
        if !waiting.filter.avoids_any() {
            return false;
        }
        let plain = waiting.without_avoidance();
        self.choose_free_node(ledger, &plain, &open.free).is_some()
            || self.choose_node(&plain, &open.prefetching, open.limit).is_some()
    }

    /// Leaves a job in the queue that fits on no node now.
    fn skip(&mut self, waiting: WaitingJob, open: &mut OpenNodes) {
        if !self.may_prefetch(&waiting.spec) {
            // The next free slot of such a node is for this job, so nothing later in the queue is prefetched there.
            let could_run = |id: &NodeId| {
                let node = self.peers.get(id).map(|peer| &peer.status);
                node.is_some_and(|node| waiting.accepts(node) && could_ever(&waiting.spec, node))
            };
            open.prefetching.retain(|id| !could_run(id));
        }
        if let Some(overflow_ms) = self.overflow_at_ms(&waiting).filter(|at_ms| *at_ms > self.now_ms) {
            self.queue.wake_at(overflow_ms);
        }
        if waiting.filter.needs_untried {
            self.queue.wake_at(self.retry_wait_end_ms(waiting.job));
        }
        self.reservations.skip(waiting);
    }

    fn scan_steps(&self) -> usize {
        (self.peers.len() * SCAN_STEPS_A_NODE).clamp(SCAN_STEPS, SCAN_STEPS_MOST)
    }

    /// The specification of a waiting job, and the number of its next attempt. `None` if there must be none.
    pub(crate) fn next_attempt(&self, ledger: &Ledger, job: JobId) -> Option<(JobId, Arc<JobSpec>, u32)> {
        if self.calendar.due_ms(self.now_ms).is_some_and(|now_ms| self.delayed_jobs.is_expired(job, now_ms)) {
            return None;
        }
        let spec = ledger.spec(job).or_else(|| self.queue.arriving(job))?;
        let attempts = ledger.changed_job(job).map_or(0, |known| known.attempts.len());
        Some((job, Arc::clone(spec), attempts as u32 + 1))
    }

    /// Chooses a node for a job. If the job would delay one that was earlier in turn, that one reserves a node first.
    fn choose_open_node(
        &mut self,
        ledger: &Ledger,
        waiting: &WaitingJob,
        open: &OpenNodes,
    ) -> Option<Choice> {
        loop {
            let (choice, limit) = match self.choose_free_node(ledger, waiting, &open.free) {
                Some(choice) => (choice, PrefetchLimit::None),
                None => (self.choose_node(waiting, &open.prefetching, open.limit)?, open.limit),
            };
            if !self.reserve_for_overtaken(ledger, &waiting.spec, (choice.0, limit)) {
                return Some(choice);
            }
        }
    }

    /// Chooses a node with a free slot. A job that is tried again gets another node than last time if one is free, because the
    /// cause may lie in that node. The leader's own slots are the last choice.
    pub(crate) fn choose_free_node(
        &self,
        ledger: &Ledger,
        waiting: &WaitingJob,
        free: &[NodeId],
    ) -> Option<Choice> {
        let attempts = ledger.changed_job(waiting.job).map(|job| &job.attempts);
        let last = attempts.and_then(|attempts| attempts.last()).map(|attempt| attempt.node);
        let elsewhere = last.filter(|last| free.contains(last)).and_then(|last| {
            let others: Vec<NodeId> = free.iter().copied().filter(|id| *id != last).collect();
            self.choose_node(waiting, &others, PrefetchLimit::None)
        });
        elsewhere.or_else(|| self.choose_node(waiting, free, PrefetchLimit::None)).or_else(|| {
            let me = self.settings.me;
            let overflows = free.contains(&me) && self.overflows(waiting);
            overflows.then(|| self.choose_among(waiting, &[me], PrefetchLimit::None, false))?
        })
    }

    /// Returns true if the leader's own slots may get the job.
    pub(crate) fn leader_may_run(&self, waiting: &WaitingJob) -> bool {
        match self.settings.runs_jobs {
            RunsJobs::Always => true,
            RunsJobs::Auto | RunsJobs::WhenFull => self.overflows(waiting) || !self.others_could(waiting),
            RunsJobs::Never => false,
        }
    }

    /// Cluster time from which the leader takes the job unless another node has room. `None`: never.
    fn overflow_at_ms(&self, waiting: &WaitingJob) -> Option<u64> {
        let wait_ms = overflow_after_ms(&waiting.spec, (self.settings.runs_jobs, self.settings.policy))?;
        Some(waiting.since_ms.saturating_add(wait_ms))
    }

    /// Returns true if the job has waited so long that the leader takes it unless another node has room.
    fn overflows(&self, waiting: &WaitingJob) -> bool {
        self.overflow_at_ms(waiting).is_some_and(|at_ms| at_ms <= self.now_ms) && !self.awaits_report(waiting)
    }

    /// Returns true if a member that has not reported to this leader yet might fit.
    fn awaits_report(&self, waiting: &WaitingJob) -> bool {
        let mut unknown = self.peers.values().filter(|peer| peer.member_boot.is_some() && !peer.reported);
        unknown.any(|RosterNode { status, .. }| {
            status.alive && status.id != self.settings.me && !waiting.filter.excluded.contains(&status.id)
        })
    }

    /// Returns true if any node except the leader could ever run the job.
    fn others_could(&self, waiting: &WaitingJob) -> bool {
        let present = self.peers.values().filter(|peer| peer.is_available()).map(|peer| &peer.status);
        let open = present.filter(|node| waiting.accepts(node));
        self.awaits_report(waiting) || others_could(&waiting.spec, open, Some(self.settings.me))
    }

    /// Chooses a node for a job from `among`, and returns the reason. `limit` also allows nodes where it waits for a slot.
    pub(crate) fn choose_node(
        &self,
        waiting: &WaitingJob,
        among: &[NodeId],
        limit: PrefetchLimit,
    ) -> Option<Choice> {
        // Only the leader's own slots depend on other nodes.
        let others_could = among.contains(&self.settings.me) && self.others_could(waiting);
        self.choose_among(waiting, among, limit, others_could)
    }

    fn choose_among(
        &self,
        waiting: &WaitingJob,
        among: &[NodeId],
        limit: PrefetchLimit,
        others_could: bool,
    ) -> Option<Choice> {
        let spec = &waiting.spec;
        let limit = if self.may_prefetch(spec) { limit } else { PrefetchLimit::None };
        let peers =
            among.iter().filter_map(|id| self.peers.get(id)).filter(|peer| waiting.accepts(&peer.status));
        let open = peers.filter(|peer| !self.is_kept_out(waiting, peer, limit));
        let candidates = open.map(|peer| peer.candidate(self.settings.me, spec, limit));
        let rules = (self.settings.runs_jobs, self.settings.policy);
        let starts_now = limit == PrefetchLimit::None && self.settings.policy == Policy::Single;
        let preferences = if starts_now { waiting.preferences } else { Preferences::default() };
        let chosen = choose(spec, candidates, rules, others_could, self.last_chosen, preferences)?;
        let candidates = chosen.candidates;
        let why = match limit {
            PrefetchLimit::Quick => PlacementReason::Prefetched { candidates },
            PrefetchLimit::Queue if candidates > 1 => PlacementReason::RoundRobin { candidates },
            _ if starts_now && waiting.records_figures => chosen.reason_with_figures(),
            _ => chosen.reason(),
        };
        Some((chosen.best.node.id, why))
    }

    pub(crate) fn assign(
        &mut self,
        job: JobId,
        attempt: u32,
        spec: &Arc<JobSpec>,
        (node, reason): Choice,
    ) -> Option<Command> {
        let peer = self.peers.get_mut(&node)?;
        let boot = peer.boot;
        let pool = peer.choose_pool(spec);
        peer.occupy(
            AttemptRef { job, attempt },
            BusySlot::new(Some(spec), true, 0, self.now_ms).with_pool(pool),
        );
        self.update_shares(node);
        self.count_assignment(spec, node);
        self.end_reservation(job);
        self.last_chosen = node;
        self.planned.insert(job, PendingAssign { attempt, node, boot });
        self.key_limiter.add(job, spec, &self.settings.quotas);
        Some(Command::AssignWithReason { job, attempt, node, boot, reason })
    }

    fn report_loads(&mut self) {
        if self
            .loads_reported_ms
            .is_some_and(|reported_ms| self.now_ms.saturating_sub(reported_ms) < REPEAT_MS)
        {
            return;
        }
        self.loads_reported_ms = Some(self.now_ms);
        let mut loads: Vec<_> = self
            .peers
            .values()
            .filter(|peer| peer.is_available())
            .map(|peer| (peer.status.id, peer.status.load))
            .collect();
        if loads.len() > LOADS_REPORTED {
            let chosen = loads.partition_point(|(id, _)| *id < self.last_chosen);
            loads.rotate_left(chosen);
            loads.truncate(LOADS_REPORTED);
        }
        self.outputs.push(Action::Loads { loads });
    }
}
