//! The waiting jobs and the order in which they start.
//!
//! **Shares.** Within a priority, the submitter that holds the smallest share of the cluster ([`shares`]) starts its oldest
//! job that fits on a node. Jobs without a submitter count for their user, and the empty name counts as one submitter.
//!
//! **Rounds** decide between equal shares. In each round, every submitter starts one job, and the one that has waited longest
//! goes first. A new submitter joins in the next round, so every round ends. A new leader begins with the first round.
//!
//! **Ageing.** Each priority has one next job, and waits since that job's acceptance or its own last start, whichever is
//! later. The priority that has waited longest goes first, where each level counts as [`AGEING_MS`] of waiting. So no priority
//! starves, and an old backlog passes a more urgent job only once. Ranks do not change with time.
//!
//! **Requirements.** Jobs with equal requirements (class, headers, processor, memory, resources, time limit, key limits, and the nodes on
//! which attempts went wrong) are treated alike: if the first one fits nowhere, none of them does. So a scan checks requirements instead of jobs, a
//! limited number in each step, and the next step continues where the scan stopped. Jobs whose key limit is reached are
//! held back: they are skipped until part of the limit is free again. Jobs that wait for a better node move to [`subgroups`].
//!
//! The queue can hold a million jobs. It stores only their positions; the ledger maps a position to its job.

mod positions;
mod priority;
mod requirements;
mod shares;
mod subgroups;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::ledger::{LEVELS, Ledger, level_of};
use crate::limits::AGEING_MS;
use priority::{PriorityLevel, ScanProgress};
use protocol::{JobId, JobSpec, KeyLimits};
use requirements::{Requirements, TriedNodes};
use shares::Shares;

pub(crate) use requirements::timeout_class;
pub(crate) use subgroups::Subgroup;

/// Returns true if the job's own fields require that its attempts start as soon as they are assigned.
pub(crate) fn starts_at_once(spec: &JobSpec) -> bool {
    spec.extensions.at_most_once || spec.extensions.expires.is_some()
}

/// First order of jobs that are not in the ledger yet. They come after all accepted ones, in order of arrival.
const ARRIVING: u64 = u64::MAX / 2;

/// Rank of a job. The lowest starts first; `order` decides between equal due times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition {
    due_ms: u64,
    order: u64,
}

impl QueuePosition {
    fn of(spec: &JobSpec, accepted_ms: u64, order: u64) -> Self {
        Self::at_level(level_of(spec), accepted_ms, order)
    }

    fn at_level(level: usize, accepted_ms: u64, order: u64) -> Self {
        let levels = (LEVELS - 1 - level) as u64;
        Self { due_ms: accepted_ms.saturating_add(levels * AGEING_MS), order }
    }
}

/// Jobs with the same priority, submitter ([`JobSpec::turn`]) and requirements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct JobGroup {
    level: usize,
    submitter: Arc<str>,
    requirements_id: u64,
}

/// Position of a job in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueEntry {
    group: JobGroup,
    position: QueuePosition,
}

impl QueueEntry {
    /// Cluster time at which the job entered the queue.
    pub(crate) fn since_ms(&self) -> u64 {
        self.position.due_ms - QueuePosition::at_level(self.group.level, 0, 0).due_ms
    }
}

/// A job whose `Submit` command is in flight.
#[derive(Clone, Debug)]
struct NewJob {
    spec: Arc<JobSpec>,
    /// `None` if the job has left the queue because a slot was found.
    entry: Option<QueueEntry>,
}

/// A scan over the first jobs of all requirements, in rank order.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueScan {
    /// Steps that are left in this iteration.
    steps: usize,
    /// Requirements whose first job fits nowhere.
    ruled_out: BTreeSet<u64>,
    progress: [ScanProgress; LEVELS],
}

impl QueueScan {
    /// Uses up `steps`. Returns false if fewer are left.
    pub(crate) fn spend_steps(&mut self, steps: usize) -> bool {
        let left = self.steps.checked_sub(steps);
        self.steps = left.unwrap_or(0);
        left.is_some()
    }

    /// Records that the job fits on no node, so all jobs with its requirements are skipped.
    pub(crate) fn rule_out(&mut self, entry: &QueueEntry) {
        self.ruled_out.insert(entry.group.requirements_id);
    }

    /// Steps used so far, given the initial number.
    #[cfg(test)]
    pub(crate) fn steps_used(&self, initial: usize) -> usize {
        initial - self.steps
    }

    fn is_ruled_out(&self, requirements_id: u64) -> bool {
        self.ruled_out.contains(&requirements_id)
    }
}

/// Requirements, with the number of job groups that have them.
#[derive(Clone, Debug)]
struct RequirementsEntry {
    requirements: Arc<Requirements>,
    groups: usize,
}

/// The waiting jobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobQueue {
    requirements_ids: BTreeMap<Arc<Requirements>, u64>,
    requirements: BTreeMap<u64, RequirementsEntry>,
    /// The number of the requirements of each job of the ledger that is in a subgroup, by its order.
    in_subgroups: BTreeMap<u64, u64>,
    levels: [PriorityLevel; LEVELS],
    shares: Shares,
    /// Cluster time.
    now_ms: u64,
    /// Cluster time at which each priority last started a job.
    last_start_ms: [u64; LEVELS],
    /// Job groups held back by the limits of their key.
    held_back: BTreeMap<KeyLimits, BTreeSet<JobGroup>>,
    /// Submitters that run as many jobs as they may, so no more than there are attempts. Scans leave them out.
    at_limit: BTreeSet<Arc<str>>,
    /// Jobs that are proposed but not applied yet.
    arriving: BTreeMap<JobId, NewJob>,
    /// Those of them that are in the queue, by their order.
    arriving_by_order: BTreeMap<u64, JobId>,
    arrivals: u64,
    last_requirements_id: u64,
    /// A job was added or capacity became free since the last scan began.
    changed: bool,
    /// Cluster time at which a new scan is due, whatever changes.
    wake_ms: Option<u64>,
    /// An unfinished scan.
    paused_scan: Option<QueueScan>,
    /// A job has started since the scan began or was continued.
    has_started: bool,
}

impl JobQueue {
    /// Adds a job of the ledger, or does nothing if it is already here. Ends its arrival.
    pub(crate) fn insert(&mut self, ledger: &Ledger, job: JobId) {
        let before = self.arriving.remove(&job).and_then(|arrival| arrival.entry);
        let Some((waiting, position)) = position_of(ledger, job) else {
            if let Some(entry) = before {
                self.remove_entry(&entry);
            }
            return;
        };
        self.changed = true;
        match before {
            Some(entry) if self.reorder_arrived(&entry, &waiting, position) => {}
            Some(entry) => {
                self.remove_entry(&entry);
                self.add(waiting, position);
            }
            None if self.in_subgroups.contains_key(&position.order) => {}
            None => drop(self.add(waiting, position)),
        }
    }

    /// Moves an arrived job to its final rank within its group. Returns false if it belongs to another group or is not there.
    fn reorder_arrived(
        &mut self,
        QueueEntry { group, position: before }: &QueueEntry,
        QueuedJob { spec, tried_on }: &QueuedJob<'_>,
        position: QueuePosition,
    ) -> bool {
        let fits = group.level == level_of(spec)
            && *group.submitter == *spec.turn()
            && self
                .requirements
                .get(&group.requirements_id)
                .is_some_and(|known| known.requirements.is_of(spec, tried_on));
        if fits
            && self.levels[group.level].reorder(&group.submitter, group.requirements_id, *before, position)
        {
            self.arriving_by_order.remove(&before.order);
            return true;
        }
        false
    }

    /// Adds a job whose `Submit` command is proposed.
    pub(crate) fn add_arriving(&mut self, job: JobId, spec: &Arc<JobSpec>, now_ms: u64) {
        self.end_arrival(job);
        self.arrivals += 1;
        let order = ARRIVING + self.arrivals;
        let waiting = QueuedJob { spec, tried_on: TriedNodes::default() };
        let entry = self.add(waiting, QueuePosition::of(spec, now_ms, order));
        self.arriving_by_order.insert(order, job);
        self.arriving.insert(job, NewJob { spec: Arc::clone(spec), entry: Some(entry) });
        self.changed = true;
    }

    /// Removes a job whose `Submit` command is applied.
    pub(crate) fn end_arrival(&mut self, job: JobId) {
        if let Some(entry) = self.arriving.remove(&job).and_then(|arrival| arrival.entry) {
            self.remove_entry(&entry);
        }
    }

    /// The specification of an arriving job, or `None` if the job is not arriving.
    pub(crate) fn arriving(&self, job: JobId) -> Option<&Arc<JobSpec>> {
        self.arriving.get(&job).map(|arrival| &arrival.spec)
    }

    /// Removes a job from the queue. An arriving job still counts as arriving.
    pub(crate) fn remove(&mut self, ledger: &Ledger, job: JobId) {
        if let Some(entry) = self.arriving.get_mut(&job).and_then(|arrival| arrival.entry.take()) {
            self.remove_entry(&entry);
        }
        if let Some(entry) = self.entry_of(ledger, job) {
            self.remove_entry(&entry);
        }
    }

    /// Removes a job from the place that it had with this priority.
    pub(crate) fn remove_from_priority(&mut self, ledger: &Ledger, job: JobId, priority: u8) {
        let (Some(mut entry), Some(stored)) = (self.entry_of(ledger, job), ledger.jobs.get(&job)) else {
            return;
        };
        entry.group.level = usize::from(priority).min(LEVELS - 1);
        entry.position = QueuePosition::at_level(entry.group.level, stored.accepted_ms, stored.order());
        self.remove_entry(&entry);
    }

    /// Removes a job that starts. This ends its submitter's turn in the round.
    pub(crate) fn start_job(&mut self, entry: &QueueEntry) {
        self.last_start_ms[entry.group.level] = self.now_ms;
        self.has_started = true;
        self.remove_job(entry, true);
    }

    /// Removes a job that does not start.
    pub(crate) fn remove_entry(&mut self, entry: &QueueEntry) {
        self.remove_job(entry, false);
    }

    fn remove_job(&mut self, entry: &QueueEntry, starts: bool) {
        if let Some(job) = self.arriving_by_order.remove(&entry.position.order)
            && let Some(arrival) = self.arriving.get_mut(&job)
        {
            arrival.entry = None;
        }
        self.leave_subgroup(entry);
        let JobGroup { level, submitter, requirements_id } = &entry.group;
        if self.levels[*level].remove(submitter, *requirements_id, entry.position, starts) {
            self.forget_group(&entry.group);
        }
    }

    /// Returns true if this job of the ledger is in the queue.
    pub(crate) fn contains(&self, ledger: &Ledger, job: JobId) -> bool {
        let entry = self.entry_of(ledger, job);
        entry.is_some_and(|QueueEntry { group, position }| {
            self.levels[group.level].contains(&group.submitter, group.requirements_id, position)
        })
    }

    /// Requests a new scan, because capacity may have become free.
    pub(crate) fn wake(&mut self) {
        self.changed = true;
    }

    /// Requests a new scan at this cluster time.
    pub(crate) fn wake_at(&mut self, at_ms: u64) {
        self.wake_ms = Some(self.wake_ms.map_or(at_ms, |earlier_ms| earlier_ms.min(at_ms)));
    }

    /// Sets the cluster time of the starts that follow.
    pub(crate) fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.changed |= self.wake_ms.take_if(|at_ms| *at_ms <= now_ms).is_some();
    }

    /// The rank of a job among the priorities. The lowest goes first.
    pub(crate) fn rank_of(&self, QueueEntry { group, position }: &QueueEntry) -> u64 {
        self.aged(group.level, *position).due_ms
    }

    /// The rank of a job of this priority that arrives now.
    pub(crate) fn rank_of_new(&self, level: usize) -> u64 {
        QueuePosition::at_level(level, self.now_ms, 0).due_ms
    }

    /// A job's position, or a later one if its priority has started a job since.
    fn aged(&self, level: usize, position: QueuePosition) -> QueuePosition {
        position.max(QueuePosition::at_level(level, self.last_start_ms[level], position.order))
    }

    /// Returns true if a scan is unfinished.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_scan.is_some()
    }

    /// Begins a scan, or continues an unfinished one, with a limit of `steps`. Returns `None` if there is nothing to scan.
    pub(crate) fn begin_scan(&mut self, steps: usize) -> Option<QueueScan> {
        let has_started = core::mem::take(&mut self.has_started);
        if let Some(mut scan) = self.paused_scan.take() {
            // A scan that starts jobs can last as long as the queue, and must see submitters whose share has fallen. One that
            // only skips jobs must reach the end.
            if has_started {
                scan.progress.iter_mut().for_each(ScanProgress::rewind);
            }
            return Some(QueueScan { steps, ..scan });
        }
        let begin = self.changed && self.levels.iter().any(|level| !level.is_idle());
        self.changed = false;
        begin.then(|| QueueScan { steps, ..QueueScan::default() })
    }

    /// Keeps an unfinished scan for the next iteration.
    pub(crate) fn pause(&mut self, scan: QueueScan) {
        self.paused_scan = Some(scan);
    }

    /// The next job whose requirements are not ruled out. Returns `None` if there is none or no steps are left.
    pub(crate) fn next(&self, scan: &mut QueueScan) -> Option<QueueEntry> {
        let mut next: Option<(QueuePosition, QueueEntry)> = None;
        for (level, jobs) in self.levels.iter().enumerate().filter(|(_, jobs)| !jobs.is_idle()) {
            let mut progress = core::mem::take(&mut scan.progress[level]);
            let first = jobs.first(&mut progress, scan);
            scan.progress[level] = progress;
            let Some((position, requirements_id, submitter)) = first else { continue };
            let rank = self.aged(level, position);
            if next.as_ref().is_none_or(|(best, _)| rank < *best) {
                let group = JobGroup { level, submitter, requirements_id };
                next = Some((rank, QueueEntry { group, position }));
            }
        }
        next.map(|(_, entry)| entry).filter(|_| scan.steps > 0)
    }

    /// The first `most` jobs with the priority and requirements of this one, in turn.
    pub(crate) fn first_alike(&self, entry: &QueueEntry, most: usize) -> Vec<QueueEntry> {
        let JobGroup { level, requirements_id, .. } = entry.group;
        let mut entries = Vec::new();
        for (submitter, position) in self.levels[level].first_with(requirements_id, most) {
            entries.push(QueueEntry { group: JobGroup { level, submitter, requirements_id }, position });
        }
        entries
    }

    /// The job at this position.
    pub(crate) fn job_at(&self, ledger: &Ledger, entry: &QueueEntry) -> Option<JobId> {
        let order = entry.position.order;
        self.arriving_by_order.get(&order).copied().or_else(|| ledger.job_by_order(order))
    }

    /// Holds back the job's whole group, because the limit of its key is reached.
    pub(crate) fn hold_back(&mut self, entry: &QueueEntry) {
        let limits = self
            .requirements
            .get(&entry.group.requirements_id)
            .and_then(|known| known.requirements.key_limits.clone());
        if let Some(limits) = limits {
            let JobGroup { level, submitter, requirements_id } = &entry.group;
            self.levels[*level].hold_back(submitter, *requirements_id, true);
            self.held_back.entry(limits).or_default().insert(entry.group.clone());
        }
    }

    /// The limits of this key that hold jobs back.
    pub(crate) fn limits_holding_back(&self, key: &str) -> impl Iterator<Item = &KeyLimits> {
        let first = KeyLimits { key: key.into(), concurrency: None, rate: None };
        self.held_back.range(first..).map(|(limits, _)| limits).take_while(move |limits| limits.key == key)
    }

    /// Includes the jobs that these limits hold back in the next scan again.
    pub(crate) fn release(&mut self, limits: &KeyLimits) {
        for JobGroup { level, submitter, requirements_id } in
            self.held_back.remove(limits).unwrap_or_default()
        {
            self.levels[level].hold_back(&submitter, requirements_id, false);
            self.changed = true;
        }
    }

    /// Includes all jobs that are held back in the next scan again.
    pub(crate) fn release_all(&mut self) {
        while let Some(limits) = self.held_back.keys().next().cloned() {
            self.release(&limits);
        }
    }

    fn add(&mut self, waiting: QueuedJob<'_>, position: QueuePosition) -> QueueEntry {
        let spec = waiting.spec;
        let requirements_id = self.requirements_id_of(waiting);
        self.add_to(level_of(spec), spec.turn(), requirements_id, position)
    }

    fn add_to(
        &mut self,
        level: usize,
        turn: &str,
        requirements_id: u64,
        position: QueuePosition,
    ) -> QueueEntry {
        let (submitter, first) = self.levels[level].insert(turn, requirements_id, position, &self.shares);
        if first && let Some(known) = self.requirements.get_mut(&requirements_id) {
            known.groups += 1;
        }
        QueueEntry { group: JobGroup { level, submitter, requirements_id }, position }
    }

    /// Cleans up after the last job of a group is removed.
    fn forget_group(&mut self, group: &JobGroup) {
        let Some(known) = self.requirements.get_mut(&group.requirements_id) else { return };
        known.groups -= 1;
        if let Some(limits) = &known.requirements.key_limits
            && let Some(groups) = self.held_back.get_mut(limits)
        {
            groups.remove(group);
            if groups.is_empty() {
                self.held_back.remove(limits);
            }
        }
        if known.groups == 0 {
            self.requirements_ids.remove(&known.requirements);
            self.requirements.remove(&group.requirements_id);
        }
    }

    /// The position that a job of the ledger has if it is in the queue. It can be computed because a job in the queue changes
    /// only in its priority ([`JobQueue::remove_from_priority`]). For an update it leaves first.
    pub(crate) fn entry_of(&self, ledger: &Ledger, job: JobId) -> Option<QueueEntry> {
        let (QueuedJob { spec, tried_on }, position) = position_of(ledger, job)?;
        let subgroup = self.in_subgroups.get(&position.order);
        let requirements_id =
            *subgroup.or_else(|| self.requirements_ids.get(&Requirements::of(spec, tried_on)))?;
        let submitter = Arc::from(spec.turn());
        Some(QueueEntry { group: JobGroup { level: level_of(spec), submitter, requirements_id }, position })
    }
}

/// What decides on a waiting job's requirements.
struct QueuedJob<'a> {
    spec: &'a JobSpec,
    tried_on: TriedNodes,
}

fn position_of(ledger: &Ledger, job: JobId) -> Option<(QueuedJob<'_>, QueuePosition)> {
    let stored = ledger.jobs.get(&job)?;
    let spec = stored.spec();
    let tried_on = stored.changed().map_or_else(TriedNodes::default, |job| TriedNodes::of(job));
    Some((QueuedJob { spec, tried_on }, QueuePosition::of(spec, stored.accepted_ms, stored.order())))
}
