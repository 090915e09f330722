//! The leader's view of each node: its run and session, its offer and load, and the slots in use. *A slot stays in use
//! until its worker reports that the attempt is gone.*

mod contact;

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::flow::SendWindow;
use protocol::limits::PROGRESS_SHOWN;
use protocol::placement_hints::{Lifetime, PlacementHints};
use protocol::recodex::{CLASS, Evaluation, pool_class, pool_number};
use protocol::{AttemptRef, Boot, JobSpec, KeyLimits, LedgerStatus, NodeId, NodeLoad, Offer, WorkerReport};

use crate::leader::placement::Candidate;
use crate::leader::slot_usage::{ClassThroughput, SlotChanges, SlotUsage};
use crate::limits::PREFETCHED;
use contact::{Contact, Proof};

/// A node that has sent a message or is known from the ledger.
#[derive(Clone, Debug)]
pub(crate) struct RosterNode {
    /// The published part. This module updates `alive` and `running`.
    pub(crate) status: NodeLoad,
    pub(crate) boot: Boot,
    pub(crate) session: u64,
    /// The node's run according to the ledger. `None` if the node is not a member.
    pub(crate) member_boot: Option<Boot>,
    /// The last boot number whose run this leader has proposed to record.
    pub(crate) recorded_boot: Boot,
    /// The node has reported in this run, so its offer is known.
    pub(crate) reported: bool,
    /// The node was a member before this leader took over. It counts as alive until it is silent for too long.
    pub(crate) trusted: bool,
    /// What the node has reported about its ledger in this run.
    pub(crate) ledger: LedgerStatus,
    /// The node may be ephemeral, and the level of the cluster lets it say how long it stays.
    pub(crate) owes_lifetime: bool,
    /// The cluster has accounts.
    pub(crate) needs_accounts: bool,
    /// A user drains this node. It is shown as draining even before it knows.
    drained: bool,
    /// The node's wall time minus cluster time, as of its last report in this run.
    pub(crate) clock_offset_ms: Option<i64>,
    /// No reservation waits for attempts that began up to this cluster time: they have outlasted one.
    pub(crate) endless_until_ms: Option<u64>,
    /// The longest attempt that has ended here by itself under this leader.
    pub(crate) longest_run_ms: u64,
    /// Cluster time of the last valid sign of life.
    last_seen_ms: u64,
    /// Number of the last report in this session.
    last_report: u64,
    /// Number of the leader's last answer in this session.
    pub(crate) last_answer: u64,
    pub(crate) contact: Contact,
    /// Large attempts of which the node has not shown in this session that it has them.
    pub(crate) dispatches: SendWindow<AttemptRef>,
    slots: BTreeMap<AttemptRef, BusySlot>,
    /// The slots are those of an earlier run. The first report shows which attempts this one has taken over.
    has_earlier_slots: bool,
    /// Sums over `slots`, updated with each change.
    usage: SlotUsage,
    /// Changes of `slots` that the shares of submitters do not contain yet.
    pub(crate) slot_changes: SlotChanges,
    /// Completion rate of each class on this node.
    throughput: ClassThroughput,
}

/// One slot in use.
#[derive(Clone, Debug)]
pub(crate) struct BusySlot {
    /// The `Assign` command is not applied yet.
    pub(crate) planned: bool,
    /// Number of the leader's last answer before the dispatch. If the worker echoes a later answer and does not list
    /// the attempt, the dispatch was lost.
    pub(crate) sent_after: u64,
    /// The worker has listed the attempt in a report.
    pub(crate) reported: bool,
    /// Cluster time at which the slot was taken.
    pub(crate) since_ms: u64,
    /// The job, if it is known.
    pub(crate) spec: Option<Arc<JobSpec>>,
    /// Pool of the ReCodEx worker that has the attempt or is planned to get it. Replaces the job's class.
    pool: Option<Arc<str>>,
}

impl BusySlot {
    pub(crate) fn new(spec: Option<&Arc<JobSpec>>, planned: bool, sent_after: u64, now_ms: u64) -> Self {
        Self { planned, sent_after, reported: false, since_ms: now_ms, spec: spec.cloned(), pool: None }
    }

    /// Returns this slot as one of the given pool.
    pub(crate) fn with_pool(self, pool: Option<u32>) -> Self {
        Self { pool: pool.map(|number| Arc::from(pool_class(number))), ..self }
    }

    /// Records that a worker of this pool has the attempt.
    pub(crate) fn set_pool(&mut self, number: u32) {
        if self.pool_number() != Some(number) {
            self.pool = Some(Arc::from(pool_class(number)));
        }
    }

    pub(crate) fn pool_number(&self) -> Option<u32> {
        self.pool.as_deref().and_then(pool_number)
    }

    pub(crate) fn class(&self) -> &str {
        match &self.pool {
            Some(pool) => pool,
            None => self.spec.as_ref().map_or("", |spec| &spec.class),
        }
    }

    /// The limits that the job shares through its key.
    pub(crate) fn key_limits(&self) -> Option<&KeyLimits> {
        self.spec.as_ref().and_then(|spec| spec.extensions.limits.as_ref())
    }
}

/// How many attempts may be prefetched: sent to a node before a slot is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrefetchLimit {
    /// No attempts.
    None,
    /// As many as the node completes within a short time.
    Quick,
    /// As many as the node's own queue holds.
    Queue,
}

/// What a report changes for placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportEffect {
    /// The report is a duplicate or out of date.
    Old,
    /// Nothing.
    Same,
    /// The node's offer, capacity or liveness.
    Changed,
}

impl RosterNode {
    /// Creates a node without messages so far. It has the full [`protocol::limits::LIVENESS_MS`] to send one.
    pub(crate) fn new(id: NodeId, now_ms: u64) -> Self {
        let (offer, load) = Default::default();
        Self {
            status: NodeLoad { id, alive: true, offer, load, running: 0, progress: Vec::new(), level: None },
            boot: Boot(0),
            session: 0,
            member_boot: None,
            recorded_boot: Boot(0),
            reported: false,
            trusted: false,
            ledger: LedgerStatus::default(),
            owes_lifetime: false,
            needs_accounts: false,
            drained: false,
            clock_offset_ms: None,
            endless_until_ms: None,
            longest_run_ms: 0,
            last_seen_ms: now_ms,
            last_report: 0,
            last_answer: 0,
            contact: Contact::new(now_ms),
            dispatches: SendWindow::default(),
            slots: BTreeMap::new(),
            has_earlier_slots: false,
            usage: SlotUsage::default(),
            slot_changes: SlotChanges::default(),
            throughput: ClassThroughput::default(),
        }
    }

    /// Checks the run and session of a message. Returns `None` if they are older than the known ones, otherwise whether
    /// the node has restarted.
    pub(crate) fn accept_session(&mut self, boot: Boot, session: u64, now_ms: u64) -> Option<bool> {
        if (boot, session) < (self.boot, self.session) {
            return None;
        }
        let restarted = boot > self.boot;
        if (boot, session) > (self.boot, self.session) {
            (self.boot, self.session) = (boot, session);
            (self.last_report, self.last_answer) = (0, 0);
            self.contact = Contact::new(now_ms);
            self.dispatches = SendWindow::default();
            // Dispatches of the ended session may never arrive.
            self.slots.values_mut().for_each(|slot| slot.sent_after = 0);
        }
        if restarted {
            self.reported = false;
            self.status.level = None;
            self.ledger = LedgerStatus::default();
            self.clock_offset_ms = None;
            self.has_earlier_slots = true;
            self.throughput = ClassThroughput::default();
        }
        Some(restarted)
    }

    /// Processes a report, except for its list of held attempts.
    pub(crate) fn on_report(&mut self, report: &WorkerReport, now_ms: u64, prefetch_ms: u64) -> ReportEffect {
        if report.number <= self.last_report {
            return ReportEffect::Old;
        }
        if self.last_report == 0 {
            // A node that was removed may return in the same session. It ignores answers that are not numbered above its last one.
            self.last_answer = report.last_answer;
        }
        self.last_report = report.number;
        if core::mem::take(&mut self.has_earlier_slots) {
            self.change_slots(|slots| slots.retain(|attempt, _| report.held.contains(attempt)));
        }
        let wall_ms = i64::try_from(report.wall_ms).unwrap_or(i64::MAX);
        self.clock_offset_ms = Some(wall_ms.saturating_sub_unsigned(now_ms));
        let proof = self.contact.on_report(report.last_answer, now_ms);
        let was_alive = self.status.alive && self.reported;
        if proof == Proof::Fresh || (proof == Proof::Delayed && self.status.alive) {
            self.last_seen_ms = now_ms;
            self.status.alive = true;
        }
        self.reported = true;
        self.dispatches.open();
        let totals = |load: &protocol::Load| (load.cpu_total_milli, load.memory_total_bytes);
        let mut offer = Cow::Borrowed(&report.offer);
        if self.drained && !offer.draining {
            offer.to_mut().draining = true;
        }
        // The first reports of a node come before it knows the level, and so lack the time that it has left.
        if self.owes_lifetime && offer.lifetime() == Lifetime::Lasting {
            PlacementHints { lifetime: Lifetime::Left(0), files: Vec::new() }.add_to(offer.to_mut());
        }
        if self.needs_accounts && offer.accounts_group().is_none() {
            offer.to_mut().mark_accounts(true);
        }
        let is_unchanged = was_alive == self.status.alive
            && self.status.offer == *offer
            && totals(&self.status.load) == totals(&report.load);
        self.status.load = report.load;
        self.status.level = Some(report.level);
        self.status.progress.clone_from(&report.progress);
        self.status.progress.truncate(PROGRESS_SHOWN);
        self.throughput.advance(now_ms);
        self.throughput.prefetch_ms = prefetch_ms;
        if self.status.offer != *offer {
            self.status.offer = offer.into_owned();
            self.recount();
        }
        if is_unchanged { ReportEffect::Same } else { ReportEffect::Changed }
    }

    /// Whether the node is shown as alive. A new member is that only after its first report.
    pub(crate) fn counts_as_alive(&self) -> bool {
        self.status.alive && (self.reported || self.trusted)
    }

    /// The node's line in the roster.
    pub(crate) fn load(&self) -> NodeLoad {
        let mut line = NodeLoad { alive: self.counts_as_alive(), ..self.status.clone() };
        line.offer.remove_files();
        line
    }

    /// Registers an answer that is sent now. Returns its number.
    pub(crate) fn register_answer(&mut self, now_ms: u64) -> u64 {
        self.last_answer += 1;
        self.contact.on_answer(self.last_answer, now_ms);
        self.last_answer
    }

    /// Milliseconds of cluster time since the last valid sign of life.
    pub(crate) fn silence_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_seen_ms)
    }

    /// Restarts the measurement of silence, unless the node is already lost.
    pub(crate) fn reset_silence(&mut self, now_ms: u64) {
        if self.status.alive {
            self.last_seen_ms = now_ms;
        }
    }

    /// Sets whether a user drains this node. After a drain, the node gets attempts again once it reports that it accepts them.
    pub(crate) fn drain(&mut self, drained: bool) {
        self.drained = drained;
        self.status.offer.draining |= drained;
    }

    /// Returns true if the node itself accepts no work: it shuts down or cannot start anything for now.
    pub(crate) fn is_leaving(&self) -> bool {
        self.status.offer.draining && !self.drained
    }

    /// Returns true if the node may get work: it is alive, has reported, and its run is the one in the ledger.
    pub(crate) fn is_available(&self) -> bool {
        self.status.alive && self.reported && self.member_boot == Some(self.boot)
    }

    fn max_prefetched(&self, class: &str, limit: PrefetchLimit) -> u32 {
        match limit {
            PrefetchLimit::None => 0,
            PrefetchLimit::Quick => self.throughput.prefetchable(class),
            PrefetchLimit::Queue => PREFETCHED,
        }
    }

    /// Returns true if a lab worker of this class (or a ReCodEx worker of this pool) is free, or may get a prefetched attempt.
    fn attached_free(&self, class: &str, limit: PrefetchLimit) -> bool {
        let attached = self.status.offer.workers_for(class);
        let most = attached.saturating_add(self.max_prefetched(class, limit));
        attached > 0 && self.usage.held(class) < most
    }

    /// The pool that an evaluation on this node counts in: one with a free worker, else one where the evaluation can wait.
    pub(crate) fn choose_pool(&self, spec: &JobSpec) -> Option<u32> {
        [PrefetchLimit::None, PrefetchLimit::Quick, PrefetchLimit::Queue]
            .into_iter()
            .find_map(|limit| self.pool_for(spec, limit))
    }

    /// A pool that can take this evaluation. `limit` also allows pools where it has to wait for a worker.
    fn pool_for(&self, spec: &JobSpec, limit: PrefetchLimit) -> Option<u32> {
        let pools = self.status.offer.pools_for(spec.extensions.recodex.as_ref()?);
        pools.into_iter().find(|number| self.attached_free(&pool_class(*number), limit))
    }

    /// Describes this node as a candidate for a job. `limit` also allows jobs that have to wait here for a free slot.
    pub(crate) fn candidate(&self, leader: NodeId, spec: &JobSpec, limit: PrefetchLimit) -> Candidate<'_> {
        let class = &spec.class;
        let attached_free = match &spec.extensions.recodex {
            Some(_) => self.pool_for(spec, limit).is_some(),
            None => !spec.needs_protection() && self.attached_free(class, limit),
        };
        let prefetched = self.max_prefetched(class, limit);
        Candidate {
            node: &self.status,
            attached_free,
            own_slots: self.status.offer.slots.saturating_add(prefetched),
            own_used: self.usage.own,
            sent: self.usage.unreported,
            reserved: &self.usage.reserved,
            leads: self.status.id == leader,
        }
    }

    /// Returns true if the node can start any attempt now, in an own slot or on an attached worker.
    pub(crate) fn has_free_slot(&self) -> bool {
        self.is_available() && (self.usage.own < self.status.offer.slots || self.usage.attached_free > 0)
    }

    /// Number of free slots, own and attached workers together.
    pub(crate) fn free_slots(&self) -> u32 {
        let own = self.status.offer.slots.saturating_sub(self.usage.own);
        if self.is_available() { own.saturating_add(self.usage.attached_free) } else { 0 }
    }

    /// Returns true if attempts may be sent to this node before a slot is free.
    pub(crate) fn can_prefetch(&self) -> bool {
        self.is_available() && self.throughput.can_prefetch()
    }

    /// Sums over the slots in use.
    pub(crate) fn usage(&self) -> &SlotUsage {
        &self.usage
    }

    /// The slots in use.
    pub(crate) fn slots(&self) -> &BTreeMap<AttemptRef, BusySlot> {
        &self.slots
    }

    /// Changes the slots in use and recomputes the sums.
    pub(crate) fn change_slots(&mut self, change: impl FnOnce(&mut BTreeMap<AttemptRef, BusySlot>)) {
        let mut before: BTreeMap<_, _> =
            self.slots.iter().filter_map(|(attempt, slot)| Some((*attempt, slot.spec.clone()?))).collect();
        change(&mut self.slots);
        for (attempt, slot) in &self.slots {
            self.slot_changes.record(before.remove(attempt).as_ref(), slot.spec.as_ref());
        }
        self.slot_changes.freed.extend(before.into_values());
        for attempt in self.dispatches.keys() {
            if !self.slots.contains_key(&attempt) {
                self.dispatches.remove(attempt);
            }
        }
        self.recount();
    }

    /// Notes that an attempt which has waited for the window is sent now.
    pub(crate) fn mark_sent(&mut self, attempt: AttemptRef) {
        if let Some(slot) = self.slots.get_mut(&attempt) {
            slot.sent_after = self.last_answer;
        }
    }

    pub(crate) fn occupy(&mut self, attempt: AttemptRef, slot: BusySlot) {
        let before = self.slots.remove(&attempt);
        if let Some(before) = &before {
            self.usage.remove(&self.status.offer, before);
        }
        self.slot_changes.record(before.and_then(|slot| slot.spec).as_ref(), slot.spec.as_ref());
        self.usage.add(&self.status.offer, &slot);
        self.slots.insert(attempt, slot);
        self.status.running = self.usage.running(&self.status.offer);
    }

    /// Frees the slot of an attempt. Returns false if it was not in use.
    pub(crate) fn free(&mut self, attempt: AttemptRef) -> bool {
        let Some(slot) = self.slots.remove(&attempt) else { return false };
        self.dispatches.remove(attempt);
        self.usage.remove(&self.status.offer, &slot);
        self.slot_changes.freed.extend(slot.spec);
        self.status.running = self.usage.running(&self.status.offer);
        true
    }

    /// Frees the slot of an attempt that ended by itself and counts it in the completion rate. Returns false if the
    /// slot was not in use.
    pub(crate) fn complete(&mut self, attempt: AttemptRef, now_ms: u64) -> bool {
        if let Some(slot) = self.slots.get(&attempt) {
            self.longest_run_ms = self.longest_run_ms.max(now_ms.saturating_sub(slot.since_ms));
            self.throughput.count_ended(slot.class());
        }
        self.free(attempt)
    }

    /// Recomputes the sums from all slots in use.
    fn recount(&mut self) {
        self.usage = SlotUsage::of(&self.status.offer, self.slots.values());
        self.status.running = self.usage.running(&self.status.offer);
    }
}

/// Returns true if the node has a free lab worker of this class while it holds attempts of the classes in `held`.
pub(crate) fn attached_free<'a>(offer: &Offer, class: &str, held: impl Iterator<Item = &'a str>) -> bool {
    let attached = offer.workers_for(class);
    attached > 0 && held.filter(|of| *of == class).count() < attached as usize
}

/// Returns true if a ReCodEx worker that accepts this evaluation is free while the node holds attempts of the classes
/// in `held`. Only the leader knows which worker has which attempt, so each evaluation counts as if it occupied a
/// suitable worker.
pub(crate) fn pools_free<'a>(
    offer: &Offer,
    evaluation: &Evaluation,
    held: impl Iterator<Item = &'a str>,
) -> bool {
    let workers: u32 =
        offer.pools_for(evaluation).iter().map(|number| offer.workers_for(&pool_class(*number))).sum();
    held.filter(|class| *class == CLASS).count() < workers as usize
}
