//! The decisions of the leader. A `Master` is created from the ledger alone and dropped when this node stops leading.
//!
//! ```text
//!   heard ──▶ waiting commands ─┐
//!   tick  ──▶ (loss, release)   ├─▶ proposal ──▶ consensus ──▶ Ledger::apply ──▶ applied ──▶ answers, dispatches
//!   queue ──▶ assignments ──────┘        ▲
//!   restore_proposal ────────────────────┘
//! ```
//! Commands in flight are remembered only to avoid proposing them twice. After each entry, [`Master::on_applied`] compares
//! every affected job with the ledger, so a command without effect leaves no stale state.

mod accounts;
mod action;
mod applied;
mod assign;
pub(crate) mod batch_health;
mod calendar;
mod calls;
mod command_size;
mod delayed_jobs;
mod digest_check;
pub(crate) mod disk_shortage;
pub(crate) mod due_slots;
mod ephemeral;
mod feasibility;
mod flow;
mod key_limiter;
mod level;
mod losses;
mod membership;
mod mutants;
mod own_names;
pub mod placement;
mod prefetch;
pub(crate) mod queue;
mod quotas;
mod replicas;
mod requests;
mod reservation;
pub(crate) mod reserved;
pub(crate) mod retention;
mod roster;
pub(crate) mod settings;
mod slot_usage;
mod stopping;
mod summary;
mod updates;
pub(crate) mod voters;
mod waiting_job;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::limits::{ENTRY_COMMANDS, LIVENESS_MS};
use protocol::{
    AttemptRef, Boot, ClusterChange, ClusterSummary, Command, CommandBatch, IfUnsatisfiable, JobId, JobSpec,
    Mutant, NodeId, ToNode,
};

use crate::ledger::Ledger;
use crate::limits::{REPEAT_MS, WAITING_PER_ENTRY};
pub use action::Action;
use batch_health::BatchHealth;
use calendar::{CalendarClock, OwnClock};
use calls::CallState;
use command_size::{jobs_of, weight_bytes};
use delayed_jobs::DelayedJobs;
use digest_check::DigestComparison;
use due_slots::DueSlots;
use key_limiter::KeyLimiter;
use level::LevelState;
use losses::LossState;
use membership::Applicant;
use queue::JobQueue;
use replicas::ReplicaPlanner;
use requests::attempt_of;
use reservation::Reservations;
use retention::RetentionState;
use roster::{BusySlot, RosterNode};
use settings::MasterSettings;
use stopping::StoppingParents;
use voters::VoterPlanner;

/// State machine of the leader: accepts requests, schedules jobs and manages the membership.
#[derive(Clone, Debug)]
pub struct Master {
    pub(crate) settings: MasterSettings,
    pub(crate) term: u64,
    /// Cluster time in milliseconds: starts at the ledger's and advances with each tick.
    pub(crate) now_ms: u64,
    pub(crate) peers: BTreeMap<NodeId, RosterNode>,
    pub(crate) queue: JobQueue,
    pub(crate) reservations: Reservations,
    pub(crate) batch_health: BatchHealth,
    /// The queued jobs that have failed before, with the cluster time until which they wait for another node.
    pub(crate) retry_waits: BTreeMap<JobId, u64>,
    pub(crate) calendar: CalendarClock,
    pub(crate) own_clock: OwnClock,
    pub(crate) delayed_jobs: DelayedJobs,
    pub(crate) due_slots: DueSlots,
    pub(crate) stopping: StoppingParents,
    pub(crate) calls: CallState,
    pub(crate) key_limiter: KeyLimiter,
    /// Commands for the next entries, in order. `waiting_bytes` is their approximate size.
    pub(crate) waiting: VecDeque<Command>,
    pub(crate) waiting_bytes: usize,
    /// Entries that consensus did not accept. They are proposed again first.
    returned: VecDeque<CommandBatch>,
    /// `Assign` commands in flight.
    pub(crate) planned: BTreeMap<JobId, PendingAssign>,
    /// `Finish` commands in flight, with the node that waits for the confirmation.
    pub(crate) results: BTreeMap<AttemptRef, NodeId>,
    /// `Requeue` commands in flight.
    pub(crate) requeueing: BTreeSet<AttemptRef>,
    pub(crate) submits: BTreeSet<RequestOrigin>,
    /// Those of them that are answered directly, because their gateway would repeat them while their entry is on its way to it.
    pub(crate) large_submits: BTreeSet<RequestOrigin>,
    /// Cluster time until which a large entry counts as on its way to a follower.
    pub(crate) log_transfer_until_ms: u64,
    /// Attempts whose move to another node is in flight. They are not requeued meanwhile.
    pub(crate) adopting: BTreeMap<RequestOrigin, AttemptRef>,
    pub(crate) cancels: BTreeMap<JobId, Vec<RequestOrigin>>,
    updates: updates::PendingUpdates,
    pub(crate) joins: BTreeMap<NodeId, (Applicant, Vec<RequestOrigin>)>,
    /// Open requests to drain a node (true) or to end its drain (false).
    pub(crate) drains: Vec<(RequestOrigin, NodeId, bool)>,
    /// Open requests to remove a node from the members.
    pub(crate) removals: Vec<(RequestOrigin, NodeId)>,
    /// Queued jobs that must fail if no node can run them, while this is not known yet.
    pub(crate) undecided: BTreeSet<JobId>,
    pub(crate) last_chosen: NodeId,
    pub(crate) voter_planner: VoterPlanner,
    pub(crate) replica_planner: ReplicaPlanner,
    /// The last summary for workers, with its cluster time.
    pub(crate) summary: Option<(u64, Arc<ClusterSummary>)>,
    pub(crate) digest_comparison: DigestComparison,
    pub(crate) level: LevelState,
    pub(crate) losses: LossState,
    pub(crate) opening: bool,
    /// This leader is not recorded yet. The value is the time without a leader before.
    pub(crate) unannounced: Option<Option<u64>>,
    /// The history queue is too long: new jobs are refused.
    pub(crate) overloaded: bool,
    accounts: crate::AccountRecord,
    /// A `Forget` command is in flight. The value is the retention floor that it expects.
    pub(crate) forgetting: Option<u64>,
    /// The last end for which this leader has proposed `ForgetFiles`.
    pub(crate) forgetting_files: u64,
    pub(crate) retention: RetentionState,
    pub(crate) loads_reported_ms: Option<u64>,
    checked_ms: u64,
    /// Moving average of the time from a proposal until it is applied.
    pub(crate) commit_ms: u64,
    /// No jobs are assigned while this is set.
    paused: bool,
    pub(crate) outputs: Vec<Action>,
}

/// Identifies a request: its gateway, the run of that gateway, and the request's number in this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestOrigin {
    pub(crate) gateway: NodeId,
    pub(crate) boot: Boot,
    pub(crate) number: u64,
}

/// An `Assign` command in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingAssign {
    pub(crate) attempt: u32,
    pub(crate) node: NodeId,
    pub(crate) boot: Boot,
}

impl Master {
    /// Creates the leader's state for `term` from the ledger alone. Queued jobs can be assigned at once. Workers of
    /// running attempts have the full [`LIVENESS_MS`] to report. The ledger must have applied the first entry of that term.
    #[must_use]
    pub fn take_over(settings: MasterSettings, ledger: &Ledger, term: u64) -> Self {
        let now_ms = ledger.clock_ms();
        let mut master = Self {
            settings,
            term,
            now_ms,
            peers: BTreeMap::new(),
            queue: JobQueue::default(),
            reservations: Reservations::default(),
            batch_health: BatchHealth::default(),
            retry_waits: BTreeMap::new(),
            calendar: CalendarClock::default(),
            own_clock: OwnClock::new(now_ms),
            delayed_jobs: DelayedJobs::default(),
            due_slots: DueSlots::default(),
            stopping: StoppingParents::default(),
            calls: CallState::default(),
            key_limiter: KeyLimiter::default(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            returned: VecDeque::new(),
            planned: BTreeMap::new(),
            results: BTreeMap::new(),
            requeueing: BTreeSet::new(),
            submits: BTreeSet::new(),
            large_submits: BTreeSet::new(),
            log_transfer_until_ms: 0,
            adopting: BTreeMap::new(),
            cancels: BTreeMap::new(),
            updates: updates::PendingUpdates::default(),
            joins: BTreeMap::new(),
            drains: Vec::new(),
            removals: Vec::new(),
            undecided: BTreeSet::new(),
            last_chosen: NodeId(0),
            voter_planner: VoterPlanner::default(),
            replica_planner: ReplicaPlanner::default(),
            summary: None,
            digest_comparison: DigestComparison::default(),
            level: LevelState::default(),
            losses: LossState::of(ledger),
            opening: false,
            unannounced: None,
            overloaded: false,
            accounts: ledger.accounts.clone(),
            forgetting: None,
            forgetting_files: 0,
            retention: RetentionState::new(now_ms),
            loads_reported_ms: None,
            checked_ms: now_ms,
            commit_ms: 0,
            paused: false,
            outputs: Vec::new(),
        };
        master.queue.set_time(now_ms);
        master.add_known_nodes(ledger);
        master.add_waiting_jobs(ledger);
        ledger.schedules().into_iter().for_each(|schedule| master.due_slots.wake(&schedule.spec.name));
        master.found_level(ledger);
        master.propose_quotas(ledger);
        master.propose_own_names(ledger);
        if master.settings.expected_voters <= 1 {
            master.open(ledger);
        }
        master
    }

    fn add_waiting_jobs(&mut self, ledger: &Ledger) {
        for id in ledger.queued().chain(ledger.scheduled()).chain(ledger.blocked()) {
            if self.breaks(Mutant::ForgetsDelayed) && ledger.waits_for_start(id) {
                continue;
            }
            self.sync_job(ledger, id);
            let fails = |spec: &Arc<JobSpec>| spec.if_unsatisfiable == IfUnsatisfiable::Fail;
            if ledger.spec(id).is_some_and(fails) && self.queue.contains(ledger, id) {
                self.undecided.insert(id);
            }
        }
    }

    /// Fills the roster with the members and their running attempts.
    fn add_known_nodes(&mut self, ledger: &Ledger) {
        let now_ms = self.now_ms;
        for member in ledger.members() {
            let mut peer = RosterNode::new(member.id, now_ms);
            (peer.boot, peer.member_boot, peer.trusted) = (member.boot, Some(member.boot), true);
            peer.drain(ledger.is_draining(member.id));
            self.peers.insert(member.id, peer);
        }
        for node in ledger.busy_nodes() {
            let peer = self.peers.entry(node).or_insert_with(|| RosterNode::new(node, now_ms));
            for (attempt, _) in ledger.attempts_on(node) {
                let started_ms = attempt_of(ledger, attempt).and_then(|known| known.details.started_clock_ms);
                let slot = BusySlot::new(ledger.spec(attempt.job), false, 0, started_ms.unwrap_or(now_ms));
                peer.occupy(attempt, slot);
            }
        }
    }

    /// Advances cluster time by one tick. Detects lost nodes, queues jobs whose time has come, and runs the checks
    /// that are due each second.
    pub fn tick(&mut self, ledger: &Ledger) {
        self.now_ms = self.now_ms.saturating_add(self.settings.tick_ms);
        let now_ms = self.now_ms;
        self.queue.set_time(now_ms);
        let silent = |peer: &RosterNode| peer.status.alive && peer.silence_ms(now_ms) >= LIVENESS_MS;
        let lost: Vec<NodeId> = self.peers.values().filter(|p| silent(p)).map(|p| p.status.id).collect();
        for node in lost {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.status.alive = false;
            }
            self.requeue_lost(ledger, node);
            // Jobs that only other nodes could run before may now be for the leader.
            self.queue.wake();
            self.queue.release_all();
        }
        self.retry_transfers();
        self.follow_voters_clocks();
        self.propose_announcement(ledger);
        self.propose_due(ledger);
        self.check_stopping(ledger);
        self.release_held_back();
        self.requeue_too_early(ledger);
        self.propose_forget(ledger);
        self.propose_forget_files(ledger);
        self.advance_calls(ledger);
        if now_ms.saturating_sub(self.checked_ms) >= REPEAT_MS {
            self.checked_ms = now_ms;
            self.check_losses(ledger);
            self.forget_lost_nodes(ledger);
            self.review_batches();
            self.review_reservations(ledger);
            self.decide_unsatisfiable(ledger);
            self.transfer_from_full_disk();
            self.raise_level(ledger);
            self.update_accounts(ledger);
            self.propose_correction(ledger);
        }
    }

    /// Resets the silence of all nodes. Called when this node was late by more than an election timeout and has been
    /// confirmed as leader since: the silence was its own delay.
    pub fn reset_silence(&mut self) {
        let now_ms = self.now_ms;
        self.peers.values_mut().for_each(|peer| peer.reset_silence(now_ms));
        self.voter_planner.reset_silence(now_ms);
    }

    /// Returns the next log entry: waiting commands and new assignments. `own_wall_ms` is this node's clock, in milliseconds
    /// since 1970. Returns `None` if there is nothing to propose, or its calendar time is in doubt.
    ///
    /// # Panics
    /// If a command is not allowed at the ledger's level: some node may run a program that cannot apply it.
    pub fn proposal(&mut self, ledger: &Ledger, own_wall_ms: u64) -> Option<CommandBatch> {
        let wall_ms = self.entry_wall_ms(ledger, own_wall_ms);
        if self.awaits_clocks(own_wall_ms, wall_ms) {
            return None;
        }
        if let Some(entry) = self.returned.pop_front() {
            return Some(CommandBatch { clock_ms: self.now_ms, wall_ms, ..entry });
        }
        let mut commands = Vec::new();
        let (mut bytes, mut jobs) = (0, 0);
        while jobs < WAITING_PER_ENTRY {
            let Some(next) = self.waiting.front() else { break };
            let (next_bytes, next_jobs) = (weight_bytes(next), jobs_of(next));
            let fits =
                bytes + next_bytes <= self.settings.entry_full_bytes && jobs + next_jobs <= WAITING_PER_ENTRY;
            if !fits && !commands.is_empty() {
                break;
            }
            (bytes, jobs) = (bytes + next_bytes, jobs + next_jobs);
            self.waiting_bytes -= next_bytes;
            commands.extend(self.waiting.pop_front());
        }
        self.enqueue_submitted(ledger, &mut commands, wall_ms);
        let max_jobs = ENTRY_COMMANDS.saturating_sub(commands.len());
        // A job that expired before this node took over must not start before the time is known.
        let knows_expired = self.calendar.due_ms(self.now_ms).is_some() || !self.delayed_jobs.has_expiries();
        if !self.paused && knows_expired {
            self.assign_waiting(ledger, max_jobs, &mut commands);
        }
        if commands.is_empty() {
            return None;
        }
        let level = ledger.level();
        assert!(
            commands.iter().all(|command| command.level() <= level),
            "same_ledger: a command above level {level}"
        );
        Some(CommandBatch { clock_ms: self.now_ms, wall_ms, term: self.term, commands })
    }

    /// Returns true if the waiting commands fill at least one log entry.
    #[must_use]
    pub fn has_whole_entry(&self) -> bool {
        self.waiting_bytes >= self.settings.entry_full_bytes
    }

    /// Approximate size of the commands that wait for an entry.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Whether a waiting command concerns several jobs.
    #[must_use]
    pub fn has_waiting_batch(&self) -> bool {
        self.waiting.iter().any(|command| jobs_of(command) > 1)
    }

    /// Number of commands that wait for the next entry.
    #[must_use]
    pub fn waiting_commands(&self) -> usize {
        self.waiting.len()
    }

    /// Returns true if waiting for more commands has no use: a whole entry is ready, or consensus gave one back.
    #[must_use]
    pub fn must_propose(&self) -> bool {
        self.has_whole_entry() || !self.returned.is_empty()
    }

    /// Pauses (true) or resumes (false) the assignment of jobs. Existing assignments stay.
    pub fn pause_assignments(&mut self, paused: bool) {
        self.paused = paused;
        self.queue.wake();
    }

    /// Takes back an entry that consensus did not accept now. It is proposed again before any other.
    pub fn restore_proposal(&mut self, entry: CommandBatch) {
        self.returned.push_back(entry);
    }

    /// Sets whether the history queue is too long. While it is, new jobs are refused as `Full`; everything else continues.
    pub fn set_overloaded(&mut self, overloaded: bool) {
        self.overloaded = overloaded;
    }

    /// Removes and returns the pending outputs, in order.
    pub fn drain(&mut self) -> Vec<Action> {
        core::mem::take(&mut self.outputs)
    }

    /// Drops the undrained messages to a node whose new session begins. Those that still matter are requested again.
    pub fn drop_unsent(&mut self, to: NodeId) {
        self.outputs.retain(|output| !matches!(output, Action::Send { to: other, .. } if *other == to));
    }

    pub(crate) fn push(&mut self, command: Command) {
        self.waiting_bytes += weight_bytes(&command);
        self.waiting.push_back(command);
    }

    pub(crate) fn send(&mut self, to: NodeId, body: ToNode) {
        self.outputs.push(Action::Send { to, body });
    }

    pub(crate) fn open(&mut self, ledger: &Ledger) {
        if !ledger.is_open() && !self.opening {
            self.opening = true;
            self.push(Command::Configure(ClusterChange::Open));
        }
    }
}
