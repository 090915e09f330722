//! Adds assignments to the next log entry, together with the submissions and results that make them possible.
//!
//! Some attempts are prefetched: committed to a node before a slot is free, so that the node does not idle until the next
//! commit. If such an attempt has to wait long, it is recalled as soon as another node could start it.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{
    AttemptRef, Batch, Command, FailureReason, IfUnsatisfiable, Job, JobId, JobSpec, JobState, NodeId,
    PlacementReason, ToNode, WorkerReport,
};

use crate::leader::feasibility::excluded_nodes;
use crate::leader::placement::{Policy, choose, could_ever, others_could};
use crate::leader::queue::starts_at_once;
use crate::leader::roster::{BusySlot, PrefetchLimit, RosterNode};
use crate::leader::{Action, Master, PendingAssign};
use crate::ledger::Ledger;
use crate::limits::{
    LOADS_REPORTED, PREFETCH_COMMITS, PREFETCH_MOST_MS, PREFETCH_MS, RECALL_AFTER_MS, REPEAT_MS,
    REQUIREMENTS_TRIED, SCAN_STEPS, SCAN_STEPS_A_NODE, SCAN_STEPS_MOST,
};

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
        if is_known || spec.extensions.first_state(wall_ms) != JobState::Queued {
            return None;
        }
        if spec.extensions.cache.as_ref().is_some_and(|rule| rule.answer_at(wall_ms).is_some()) {
            return None;
        }
        if spec.extensions.expires.is_some_and(|expires| expires.wall_ms(wall_ms) <= wall_ms) {
            return Some(Command::Expire { job, reason: FailureReason::Expired });
        }
        if spec.if_unsatisfiable == IfUnsatisfiable::Fail {
            match self.unsatisfiable(spec) {
                Some(true) => return Some(Command::Expire { job, reason: FailureReason::Unsatisfiable }),
                Some(false) => {}
                None => drop(self.undecided.insert(job)),
            }
        }
        self.queue.add_arriving(job, spec, self.now_ms);
        None
    }

    /// Assigns at most `max_jobs` waiting jobs: to free slots first, otherwise to nodes that may prefetch them.
    pub(crate) fn assign_waiting(&mut self, ledger: &Ledger, max_jobs: usize, commands: &mut Vec<Command>) {
        let Some(mut scan) = self.queue.begin_scan(self.scan_steps()) else { return };
        let ids = |which: fn(&RosterNode) -> bool, peers: &BTreeMap<NodeId, RosterNode>| -> Vec<NodeId> {
            peers.values().filter(|peer| which(peer)).map(|peer| peer.status.id).collect()
        };
        // Nodes that may get attempts before a slot is free. With one queue for each worker, these are all nodes, in turn.
        let (mut free, mut prefetching, limit) = match self.settings.policy {
            Policy::Single => (
                ids(RosterNode::has_free_slot, &self.peers),
                ids(RosterNode::can_prefetch, &self.peers),
                PrefetchLimit::Quick,
            ),
            Policy::Multi => (Vec::new(), ids(RosterNode::is_available, &self.peers), PrefetchLimit::Queue),
        };
        let (mut tries, mut assigned) = (REQUIREMENTS_TRIED, 0);
        while !free.is_empty() || !prefetching.is_empty() {
            let entry = self.queue.next(&mut scan);
            let is_enough = entry.is_some() && (assigned >= max_jobs || tries == 0);
            if is_enough || !scan.spend_steps(free.len() + prefetching.len()) {
                self.queue.pause(scan);
                break;
            }
            let Some(entry) = entry else { break };
            let job = self.queue.job_at(ledger, &entry);
            let Some((job, spec, attempt)) = job.and_then(|job| self.next_attempt(ledger, job)) else {
                self.queue.remove_entry(&entry);
                continue;
            };
            if self.must_wait(ledger, &spec) {
                self.queue.hold_back(&entry);
                continue;
            }
            let excluded = self.excluded(ledger, job);
            if !excluded.is_empty() && self.could_run_elsewhere(ledger, &spec, &excluded) == Some(false) {
                self.queue.remove_entry(&entry);
                commands.push(Command::Expire { job, reason: FailureReason::Exit });
                assigned += 1;
                continue;
            }
            match self
                .choose_free_node(ledger, job, (&spec, &excluded), &free)
                .or_else(|| self.choose_node((&spec, &excluded), &prefetching, limit))
            {
                Some((node, why)) => {
                    self.queue.start_job(&entry);
                    commands.extend(self.assign(job, attempt, &spec, (node, why)));
                    assigned += 1;
                    free.retain(|id| {
                        *id != node || self.peers.get(id).is_some_and(RosterNode::has_free_slot)
                    });
                }
                None => {
                    if !self.may_prefetch(&spec) {
                        // The next free slot of such a node is for this job, so nothing later in the queue is prefetched there.
                        let could_run = |id: &NodeId| {
                            !excluded.contains(id)
                                && self.peers.get(id).is_some_and(|peer| could_ever(&spec, &peer.status))
                        };
                        prefetching.retain(|id| !could_run(id));
                    }
                    scan.rule_out(&entry);
                    tries -= 1;
                }
            }
        }
        if assigned > 0 {
            self.report_loads();
        }
    }

    fn scan_steps(&self) -> usize {
        (self.peers.len() * SCAN_STEPS_A_NODE).clamp(SCAN_STEPS, SCAN_STEPS_MOST)
    }

    /// Records how long one of this leader's entries took from its proposal until it was applied.
    pub fn on_commit_time(&mut self, took_ms: u64) {
        self.commit_ms = (3 * self.commit_ms + took_ms.min(PREFETCH_MOST_MS)) / 4;
    }

    /// For how long a node gets attempts in advance.
    pub(crate) fn prefetch_ms(&self, ledger: &Ledger) -> u64 {
        let commits_ms = PREFETCH_COMMITS * self.commit_ms;
        if self.has_workers(ledger) { commits_ms.clamp(PREFETCH_MS, PREFETCH_MOST_MS) } else { PREFETCH_MS }
    }

    /// The specification of a waiting job, and the number of its next attempt. `None` if there must be none.
    fn next_attempt(&self, ledger: &Ledger, job: JobId) -> Option<(JobId, Arc<JobSpec>, u32)> {
        if self.calendar.due_ms(self.now_ms).is_some_and(|now_ms| self.delayed_jobs.is_expired(job, now_ms)) {
            return None;
        }
        let spec = ledger.spec(job).or_else(|| self.queue.arriving(job))?;
        let attempts = ledger.changed_job(job).map_or(0, |known| known.attempts.len());
        Some((job, Arc::clone(spec), attempts as u32 + 1))
    }

    /// Chooses a node with a free slot. A job that is tried again gets another node than last time if one is free, because the
    /// cause may lie in that node.
    fn choose_free_node(
        &self,
        ledger: &Ledger,
        job: JobId,
        (spec, excluded): (&JobSpec, &[NodeId]),
        free: &[NodeId],
    ) -> Option<(NodeId, PlacementReason)> {
        let last = ledger.changed_job(job).and_then(|job| job.attempts.last()).map(|attempt| attempt.node);
        let elsewhere = last.filter(|last| free.contains(last)).and_then(|last| {
            let others: Vec<NodeId> = free.iter().copied().filter(|id| *id != last).collect();
            self.choose_node((spec, excluded), &others, PrefetchLimit::None)
        });
        elsewhere.or_else(|| self.choose_node((spec, excluded), free, PrefetchLimit::None))
    }

    /// The nodes on which a waiting job must not be tried again.
    fn excluded(&self, ledger: &Ledger, job: JobId) -> Vec<NodeId> {
        ledger.changed_job(job).map_or_else(Vec::new, |job| excluded_nodes(ledger, job))
    }

    /// Chooses a node for a job from `among`, but none of those that are excluded, and returns the reason. `limit` also allows nodes
    /// where it waits for a slot.
    pub(crate) fn choose_node(
        &self,
        (spec, excluded): (&JobSpec, &[NodeId]),
        among: &[NodeId],
        limit: PrefetchLimit,
    ) -> Option<(NodeId, PlacementReason)> {
        let limit = if self.may_prefetch(spec) { limit } else { PrefetchLimit::None };
        let me = self.settings.me;
        let is_open = |peer: &&RosterNode| !excluded.contains(&peer.status.id);
        let peers = among.iter().filter_map(|id| self.peers.get(id)).filter(is_open);
        let candidates = peers.map(|peer| peer.candidate(me, spec, limit));
        // Only the leader's own slots depend on other nodes. A member that has not reported to this leader yet might fit.
        let may_fit = |peer: &RosterNode| peer.member_boot.is_some() && peer.status.alive && !peer.reported;
        let others = among.contains(&me) && {
            let open = || self.peers.values().filter(is_open);
            let present = open().filter(|peer| peer.is_available()).map(|peer| &peer.status);
            open().any(|peer| peer.status.id != me && may_fit(peer)) || others_could(spec, present, Some(me))
        };
        let rules = (self.settings.runs_jobs, self.settings.policy);
        let (node, why) = choose(spec, candidates, rules, others, self.last_chosen)?;
        let why = match (limit, why) {
            (PrefetchLimit::Quick, PlacementReason::LeastLoaded { candidates: of, .. }) => {
                PlacementReason::Prefetched { candidates: of }
            }
            (PrefetchLimit::Quick, _) => PlacementReason::Prefetched { candidates: 1 },
            (PrefetchLimit::Queue, PlacementReason::LeastLoaded { candidates: of, .. }) => {
                PlacementReason::RoundRobin { candidates: of }
            }
            (_, why) => why,
        };
        Some((node, why))
    }

    fn assign(
        &mut self,
        job: JobId,
        attempt: u32,
        spec: &Arc<JobSpec>,
        (node, reason): (NodeId, PlacementReason),
    ) -> Option<Command> {
        let peer = self.peers.get_mut(&node)?;
        let boot = peer.boot;
        let pool = peer.choose_pool(spec);
        peer.occupy(
            AttemptRef { job, attempt },
            BusySlot::new(Some(spec), true, 0, self.now_ms).with_pool(pool),
        );
        self.last_chosen = node;
        self.planned.insert(job, PendingAssign { attempt, node, boot });
        self.key_limiter.add(job, spec);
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

    /// Returns true if the job may wait on a worker for a slot. An at-most-once job may not: if the worker gave it back
    /// before its start, its only attempt would be used up. A job with a rate limit may not, because the worker would
    /// decide when it starts, and neither may a job that expires. With [`Policy::Multi`], all jobs wait on workers and are never
    /// recalled.
    fn may_prefetch(&self, spec: &JobSpec) -> bool {
        let is_rate_limited = spec.extensions.limits.as_ref().is_some_and(|limits| limits.rate.is_some());
        self.settings.policy == Policy::Multi || !(starts_at_once(spec) || is_rate_limited)
    }

    /// Recalls attempts that have waited long on a node, at most as many as other nodes can start now. The node gives
    /// back those that it has not started ([`protocol::LossCause::NotStarted`]) and keeps the rest.
    pub(crate) fn recall_prefetched(&mut self, ledger: &Ledger, from: NodeId, report: &WorkerReport) {
        let Some(peer) = self.peers.get(&from) else { return };
        // With one queue for each worker, waiting attempts are never recalled.
        if report.waiting.is_empty() || self.settings.policy == Policy::Multi {
            return;
        }
        let others = |peer: &&RosterNode| peer.status.id != from && peer.has_free_slot();
        let free: Vec<NodeId> = self.peers.values().filter(others).map(|peer| peer.status.id).collect();
        let free_slots: u32 =
            free.iter().filter_map(|id| self.peers.get(id)).map(RosterNode::free_slots).sum();
        let mut recalled = Vec::new();
        // The attempt that arrived last would start last.
        for attempt in report.waiting.iter().rev() {
            if recalled.len() >= free_slots as usize {
                break;
            }
            let slot = peer.slots().get(attempt).filter(|slot| !slot.planned);
            let is_late =
                slot.is_some_and(|slot| self.now_ms.saturating_sub(slot.since_ms) >= RECALL_AFTER_MS);
            let current = ledger.changed_job(attempt.job).filter(|job| {
                job.current().is_some_and(|current| current.number == attempt.attempt && current.node == from)
            });
            // An at-most-once job would not get another one.
            let current = current.filter(|job| !job.spec.extensions.at_most_once);
            let has_free_node = |job: &Arc<Job>| {
                let excluded = excluded_nodes(ledger, job);
                self.choose_node((&job.spec, &excluded), &free, PrefetchLimit::None).is_some()
            };
            if is_late && current.is_some_and(has_free_node) {
                recalled.push(*attempt);
            }
        }
        if !recalled.is_empty() {
            self.send(from, ToNode::Recall { attempts: recalled });
        }
    }
}
