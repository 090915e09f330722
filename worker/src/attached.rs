//! Workers that are attached to this node: programs of the lab or of ReCodEx. Each holds one attempt at a time.
//!
//! ```text
//!   attach ─▶ free ─(assign)─▶ busy ─(finish)─▶ free
//!              │                ├─(disconnect)─▶ keeps its attempt, because it may return with the result
//!              └─(disconnect)▶ ∅ ◀─(lost)─┘
//! ```
//! The two kinds differ in this policy:
//!
//! | | lab | ReCodEx |
//! | --- | --- | --- |
//! | grouped by | class | headers: equal ones form a pool, and the leader counts pools |
//! | late, so that others get the job too | after [`AnswerTimeouts`]; it stays busy, and its answer counts | never |
//! | the job's own timeout | fails the attempt; the worker stays busy | does not apply |
//! | lost | [`LAB_RECONNECT_MS`] after a disconnect | after a time of silence |
//! | after a reconnect | has its old id | has a new id, names its job and replaces the worker that held it |

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use protocol::limits::{ANSWER_WINDOW_MS, LAB_RECONNECT_MS, LAB_WORKERS, RECODEX_POOLS, RECODEX_WORKERS};
use protocol::recodex::{HeaderPool, Headers};
use protocol::{AttemptRef, Dispatch, JobId};

/// Id of an attached worker, unique within a run of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerId {
    /// A program of the lab.
    Lab(u64),
    /// A ReCodEx worker.
    Recodex(u64),
}

impl WorkerId {
    pub(crate) fn is_lab(self) -> bool {
        matches!(self, Self::Lab(_))
    }
}

/// Time that a lab worker has for a job until the job is also offered to another worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnswerTimeouts {
    /// For classes without their own value.
    pub default_ms: u64,
    /// Values for individual classes.
    pub by_class: BTreeMap<String, u64>,
}

impl Default for AnswerTimeouts {
    fn default() -> Self {
        Self { default_ms: ANSWER_WINDOW_MS, by_class: BTreeMap::new() }
    }
}

impl AnswerTimeouts {
    /// The timeout of a class.
    #[must_use]
    pub fn of(&self, class: &str) -> u64 {
        self.by_class.get(class).copied().unwrap_or(self.default_ms)
    }
}

/// When workers count as late or lost, and how ReCodEx workers are chosen.
#[derive(Clone, Debug)]
pub(crate) struct AttachedPolicy {
    pub(crate) answer_timeouts: AnswerTimeouts,
    /// Silence after which a ReCodEx worker is lost.
    pub(crate) silence_ms: u64,
    /// Each ReCodEx worker has its own queue.
    pub(crate) queue_per_worker: bool,
}

impl Default for AttachedPolicy {
    fn default() -> Self {
        // Four pings at intervals of one second.
        Self { answer_timeouts: AnswerTimeouts::default(), silence_ms: 4_000, queue_per_worker: false }
    }
}

/// What a worker is working on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimedJob {
    /// No job. A known worker that says so when it registers continues the attempt that it holds.
    Nothing,
    /// A job that this node does not know (yet). The worker gets no attempt until that job is done.
    Unknown,
    /// This attempt.
    Attempt(AttemptRef),
}

impl ClaimedJob {
    pub(crate) fn attempt(self) -> Option<AttemptRef> {
        if let Self::Attempt(attempt) = self { Some(attempt) } else { None }
    }
}

/// A deadline of a worker that has passed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Overdue {
    /// The answer is late.
    Late(AttemptRef),
    /// The job's own timeout, of so many milliseconds, is over.
    TimedOut(AttemptRef, u64),
    /// The worker was removed, with its attempt.
    Lost(Option<AttemptRef>),
}

#[derive(Clone, Debug)]
enum GroupKey {
    Class(String),
    Pool(u32),
}

/// Workers that accept the same jobs.
#[derive(Clone, Debug, Default)]
struct Group {
    /// Empty for a class.
    headers: Headers,
    workers: u32,
    /// The one that has been free the longest is first.
    free: VecDeque<WorkerId>,
}

#[derive(Clone, Debug)]
struct AttachedWorker {
    group: GroupKey,
    job: ClaimedJob,
    is_disconnected: bool,
    deadlines: Deadlines,
}

#[derive(Clone, Copy, Debug, Default)]
struct Deadlines {
    late_ms: Option<u64>,
    began_ms: u64,
    /// The job's own timeout.
    timeout_ms: Option<u64>,
    timed_out: bool,
    lost_ms: Option<u64>,
}

/// All attached workers of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct AttachedWorkers {
    pub(crate) policy: AttachedPolicy,
    workers: BTreeMap<WorkerId, AttachedWorker>,
    classes: BTreeMap<String, Group>,
    pools: BTreeMap<u32, Group>,
    last_pool: u32,
    held: BTreeMap<AttemptRef, WorkerId>,
    /// With one queue for each worker: the worker of each waiting attempt. `last_chosen` is the last chosen worker.
    queued: BTreeMap<AttemptRef, WorkerId>,
    last_chosen: Option<WorkerId>,
    now_ms: u64,
}

impl AttachedWorkers {
    /// Whether another worker of this kind would be one too many.
    pub(crate) fn is_full(&self, id: WorkerId) -> bool {
        match id {
            WorkerId::Lab(_) => size(self.classes.values()) >= LAB_WORKERS,
            WorkerId::Recodex(_) => size(self.pools.values()) >= RECODEX_WORKERS,
        }
    }

    pub(crate) fn contains(&self, id: WorkerId) -> bool {
        self.workers.contains_key(&id)
    }

    /// Whether the worker is known and serves this class.
    pub(crate) fn serves(&self, id: WorkerId, class: &str) -> bool {
        self.workers
            .get(&id)
            .is_some_and(|worker| matches!(&worker.group, GroupKey::Class(own) if own == class))
    }

    /// Whether the timeout of the worker's job has ended its attempt.
    pub(crate) fn has_timed_out(&self, id: WorkerId) -> bool {
        self.workers.get(&id).is_some_and(|worker| worker.deadlines.timed_out)
    }

    /// Registers a worker of a class as free, whether it was known or not. Returns the attempt that it held.
    pub(crate) fn attach_to_class(&mut self, id: WorkerId, class: &str) -> Option<AttemptRef> {
        let held = self.remove(id);
        self.classes.entry(class.into()).or_default();
        self.add(id, GroupKey::Class(class.into()), ClaimedJob::Nothing);
        held
    }

    /// Registers a worker with these headers in addition to its earlier ones. Returns the attempt that it has given up, and
    /// the worker that held the claimed one. Returns `None` if there are too many workers or pools.
    pub(crate) fn attach_to_pool(
        &mut self,
        id: WorkerId,
        headers: &Headers,
        claimed: ClaimedJob,
    ) -> Option<(Option<AttemptRef>, Option<WorkerId>)> {
        let mut all = headers.clone();
        for (name, values) in self.pool_of(id).iter().flat_map(|pool| &self.pools[pool].headers) {
            all.entry(name.clone()).or_default().extend(values.iter().cloned());
        }
        let pool = self.pools.iter().find(|(_, group)| group.headers == all).map(|(number, _)| *number);
        if (!self.contains(id) && self.is_full(id)) || (pool.is_none() && self.pools.len() >= RECODEX_POOLS) {
            return None;
        }
        let (held, resumed) = (self.remove(id), claimed.attempt());
        let replaced = resumed.and_then(|attempt| self.held.get(&attempt).copied());
        replaced.map(|replaced| self.remove(replaced));
        let pool = pool.filter(|number| self.pools.contains_key(number)).unwrap_or_else(|| {
            self.last_pool += 1;
            self.pools.insert(self.last_pool, Group { headers: all, ..Group::default() });
            self.last_pool
        });
        self.add(id, GroupKey::Pool(pool), resumed.or(held).map_or(claimed, ClaimedJob::Attempt));
        Some((held.filter(|attempt| resumed.is_some_and(|other| other != *attempt)), replaced))
    }

    /// Restarts the measurement of a ReCodEx worker's silence.
    pub(crate) fn reset_silence(&mut self, id: WorkerId) {
        if let Some(worker) = self.workers.get_mut(&id).filter(|_| !id.is_lab()) {
            worker.deadlines.lost_ms = Some(self.now_ms.saturating_add(self.policy.silence_ms));
        }
    }

    /// Handles a disconnect. Returns the attempt that the worker keeps. A worker without one is removed.
    pub(crate) fn disconnect(&mut self, id: WorkerId) -> Option<AttemptRef> {
        let worker = self.workers.get_mut(&id)?;
        worker.is_disconnected = true;
        // A ReCodEx worker has its deadline already.
        worker.deadlines.lost_ms.get_or_insert(self.now_ms.saturating_add(LAB_RECONNECT_MS));
        worker.job.attempt().or_else(|| self.remove(id))
    }

    /// Marks a worker as free. Returns the attempt that it held.
    pub(crate) fn finish(&mut self, id: WorkerId) -> Option<AttemptRef> {
        self.reset_silence(id);
        let worker = self.workers.get_mut(&id)?;
        let (job, group) = (core::mem::replace(&mut worker.job, ClaimedJob::Nothing), worker.group.clone());
        if job != ClaimedJob::Nothing {
            self.group(&group)?.free.push_back(id);
        }
        job.attempt().inspect(|attempt| _ = self.held.remove(attempt))
    }

    /// Gives an attempt to the worker of its class that has been free the longest. Returns `None` if none is free.
    pub(crate) fn assign_in_class(&mut self, dispatch: &Dispatch) -> Option<WorkerId> {
        let (spec, now_ms) = (&dispatch.spec, self.now_ms);
        let id = self.classes.get_mut(&spec.class)?.free.pop_front()?;
        let late_ms = Some(now_ms.saturating_add(self.policy.answer_timeouts.of(&spec.class)));
        self.occupy(id, dispatch.attempt)?.deadlines =
            Deadlines { late_ms, began_ms: now_ms, timeout_ms: spec.timeout_ms, ..Deadlines::default() };
        Some(id)
    }

    /// Changes the timeout of an attempt. Returns false if no worker has it, or the old one is over.
    pub(crate) fn set_timeout(&mut self, attempt: AttemptRef, timeout_ms: Option<u64>) -> bool {
        let worker = self.held.get(&attempt).and_then(|id| self.workers.get_mut(id));
        let Some(worker) = worker.filter(|worker| !worker.deadlines.timed_out) else { return false };
        worker.deadlines.timeout_ms = timeout_ms;
        true
    }

    /// Gives an attempt to a free worker of the first pool that has one, or to the worker in whose queue it waits. Returns
    /// `None` if none is free.
    pub(crate) fn assign_in_pools(&mut self, pools: &[u32], attempt: AttemptRef) -> Option<WorkerId> {
        let id = if self.policy.queue_per_worker {
            let id = self.queue_of(pools, attempt)?;
            let free = &mut self.pools.get_mut(&self.pool_of(id)?)?.free;
            free.remove(free.iter().position(|free| *free == id)?);
            self.queued.remove(&attempt)?
        } else {
            pools.iter().find_map(|pool| self.pools.get_mut(pool)?.free.pop_front())?
        };
        self.occupy(id, attempt).map(|_| id)
    }

    /// The worker in whose queue an attempt waits. One without a queue joins that of the next worker in turn.
    fn queue_of(&mut self, pools: &[u32], attempt: AttemptRef) -> Option<WorkerId> {
        if let Some(id) = self.queued.get(&attempt) {
            return Some(*id);
        }
        let accepts =
            |worker: &AttachedWorker| matches!(worker.group, GroupKey::Pool(pool) if pools.contains(&pool));
        let mut all = self.workers.iter().filter(|(_, worker)| accepts(worker)).map(|(id, _)| *id);
        let first = all.clone().next();
        let next = all.find(|id| Some(*id) > self.last_chosen).or(first)?;
        self.last_chosen = Some(next);
        self.queued.insert(attempt, next);
        Some(next)
    }

    /// Removes attempts from the queues that are not in `waiting`.
    pub(crate) fn retain_queued(&mut self, waiting: &BTreeSet<AttemptRef>) {
        self.queued.retain(|attempt, _| waiting.contains(attempt));
    }

    pub(crate) fn advance(&mut self, elapsed_ms: u64) {
        self.now_ms = self.now_ms.saturating_add(elapsed_ms);
    }

    /// Returns the deadlines of one kind of workers that have newly passed, and removes the lost workers.
    pub(crate) fn take_overdue(&mut self, of_lab: bool) -> Vec<(WorkerId, Overdue)> {
        let (mut overdue, mut lost, now_ms) = (Vec::new(), Vec::new(), self.now_ms);
        for (id, worker) in self.workers.iter_mut().filter(|(id, _)| id.is_lab() == of_lab) {
            let deadlines = &mut worker.deadlines;
            if deadlines.lost_ms.is_some_and(|at_ms| at_ms <= now_ms) {
                lost.push(*id);
            }
            let Some(attempt) = worker.job.attempt() else { continue };
            if deadlines.late_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
                overdue.push((*id, Overdue::Late(attempt)));
            }
            let ran_ms = now_ms.saturating_sub(deadlines.began_ms);
            if let Some(timeout_ms) = deadlines.timeout_ms.take_if(|timeout_ms| *timeout_ms <= ran_ms) {
                deadlines.timed_out = true;
                overdue.push((*id, Overdue::TimedOut(attempt, timeout_ms)));
            }
        }
        overdue.extend(lost.into_iter().map(|id| (id, Overdue::Lost(self.remove(id)))));
        overdue
    }

    /// The newest attempt of a job that a disconnected worker (if `disconnected` is set) or a connected one holds.
    pub(crate) fn held_of(&self, job: JobId, disconnected: bool) -> Option<AttemptRef> {
        let mut held =
            self.held.range(AttemptRef { job, attempt: 0 }..=AttemptRef { job, attempt: u32::MAX });
        let fits = |id| self.workers.get(id).is_some_and(|worker| worker.is_disconnected == disconnected);
        held.rfind(|(_, id)| fits(*id)).map(|(attempt, _)| *attempt)
    }

    /// Attempts that occupy a worker, those of lab workers first.
    pub(crate) fn held(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        let of = |of_lab| self.held.iter().filter(move |(_, id)| id.is_lab() == of_lab);
        of(true).chain(of(false)).map(|(attempt, _)| *attempt)
    }

    /// Attempts that workers of pools hold, each with its pool.
    pub(crate) fn held_in_pools(&self) -> impl Iterator<Item = (AttemptRef, u32)> + '_ {
        self.held.iter().filter_map(|(attempt, id)| Some((*attempt, self.pool_of(*id)?)))
    }

    pub(crate) fn holds(&self, attempt: AttemptRef) -> bool {
        self.held.contains_key(&attempt)
    }

    /// Number of workers of each class. Disconnected ones count while they hold an attempt.
    pub(crate) fn classes(&self) -> BTreeMap<String, u32> {
        self.classes.iter().map(|(class, group)| (class.clone(), group.workers)).collect()
    }

    pub(crate) fn pools(&self) -> BTreeMap<u32, HeaderPool> {
        let pool = |group: &Group| HeaderPool { workers: group.workers, headers: group.headers.clone() };
        self.pools.iter().map(|(number, group)| (*number, pool(group))).collect()
    }

    fn pool_of(&self, id: WorkerId) -> Option<u32> {
        if let GroupKey::Pool(pool) = self.workers.get(&id)?.group { Some(pool) } else { None }
    }

    fn group(&mut self, key: &GroupKey) -> Option<&mut Group> {
        match key {
            GroupKey::Class(class) => self.classes.get_mut(class),
            GroupKey::Pool(pool) => self.pools.get_mut(pool),
        }
    }

    fn add(&mut self, id: WorkerId, group: GroupKey, job: ClaimedJob) {
        if let Some(group) = self.group(&group) {
            group.workers += 1;
            group.free.extend((job == ClaimedJob::Nothing).then_some(id));
        }
        self.held.extend(job.attempt().map(|attempt| (attempt, id)));
        let deadlines = Deadlines::default();
        self.workers.insert(id, AttachedWorker { group, job, is_disconnected: false, deadlines });
        self.reset_silence(id);
    }

    fn occupy(&mut self, id: WorkerId, attempt: AttemptRef) -> Option<&mut AttachedWorker> {
        let worker = self.workers.get_mut(&id)?;
        worker.job = ClaimedJob::Attempt(attempt);
        self.held.insert(attempt, id);
        Some(worker)
    }

    fn remove(&mut self, id: WorkerId) -> Option<AttemptRef> {
        let worker = self.workers.remove(&id)?;
        // Attempts in the worker's queue will join other queues.
        self.queued.retain(|_, of| *of != id);
        let group = self.group(&worker.group)?;
        group.free.retain(|free| *free != id);
        group.workers -= 1;
        match &worker.group {
            _ if group.workers > 0 => {}
            GroupKey::Class(class) => drop(self.classes.remove(class)),
            GroupKey::Pool(pool) => drop(self.pools.remove(pool)),
        }
        worker.job.attempt().inspect(|attempt| _ = self.held.remove(attempt))
    }
}

fn size<'a>(groups: impl Iterator<Item = &'a Group>) -> usize {
    groups.map(|group| group.workers as usize).sum()
}
