//! The attempts and unconfirmed results of a worker. The worker and the leader keep them consistent by exchanging
//! complete lists.
//!
//! ```text
//!   Dispatch ─▶ waiting ─(slot free)─▶ running ─(ended)─▶ unsettled ─(Settled)─▶ gone
//!                  ├───────────(not in the leader's list)──▶ removed or stopped
//!                  └───────────(recalled by the leader)────▶ returned, never started here
//! ```
//! Waiting attempts are prefetched, so that the next one can start as soon as a slot is free. A slot is in use from
//! `running` until the runner reports that the attempt is gone, whatever the state of the job.
//! If workers are attached ([`crate::attached`]), attempts of their classes go to a free one of them first. Such
//! an attempt stays with its worker until the worker answers. If the worker is late or gone, the leader is asked to
//! assign the job to another one too.

mod attached;
mod draining;
mod handover;
mod lacks;
mod results;
mod terminated;
mod time_limits;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;

use protocol::flow::{LARGE_BYTES, SendWindow};
use protocol::limits::{IDLE_REPORT_MS, PROGRESS_SHOWN, REPORT_MS};
use protocol::placement_hints::PlacementHints;
use protocol::recodex::CLASS;
use protocol::{
    AttemptEnd, AttemptRef, Dispatch, ExpectedAttempts, LAB_HEADER, LedgerCheckpoint, Load, LossCause,
    Mutant, Offer, Outcome, Progress, TimeLimit, ToMaster, ToNode, WorkerReport,
};
use serde::{Deserialize, Serialize};

use crate::attached::{AttachedWorkers, WorkerId};
use crate::waiting::WaitingAttempts;
pub use handover::HandedAttempts;
pub use lacks::MissingResources;
use results::{KeptSlot, UnsettledResult};
use time_limits::ChangedLimits;

/// An attempt of this size is reported with the next tick, which makes room in the leader's window for further ones.
const PROMPT_REPORT_BYTES: u64 = 16 * LARGE_BYTES as u64;

/// An output of the worker, for its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a message to the leader.
    Send(ToMaster),
    /// Start an attempt.
    Run(Dispatch),
    /// Stop an attempt. The runner still has to report its end.
    Kill(AttemptRef),
    /// Give a running attempt this time limit.
    TimeLimit(AttemptRef, TimeLimit),
    /// An action that concerns an attached worker.
    Attached(WorkerId, AttachedAction),
}

/// What the driver must do or know about an attached worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachedAction {
    /// Send it this attempt.
    Assign(Dispatch),
    /// It is late with this attempt, so the job is offered to others as well.
    Late(AttemptRef),
    /// It was removed, with this attempt: it was silent for too long, or it has reconnected and named the attempt. A result
    /// that this connection still sends is late.
    Lost(Option<AttemptRef>),
    /// Its registration is refused: there are too many workers, or too many different sets of headers.
    Refused,
}

/// The state of an attempt that occupies a slot. It is part of [`HandedAttempts`], so new variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum HeldAttempt {
    Running,
    /// The leader no longer expects the attempt. The runner was told to stop it.
    Ending,
    /// The node shuts down and the runner was told to stop the attempt. Without a success, it goes back to the leader.
    GivenUp,
}

/// An attempt that goes back to the leader.
#[derive(Clone, Copy, Debug)]
struct ReturnedAttempt {
    cause: LossCause,
    /// Number of the last report in this session that does not list the attempt. Answers to it or to earlier ones do
    /// not confirm the return.
    report_before: u64,
}

/// State machine of a worker: holds the attempts of this node and reports to the leader.
#[derive(Clone, Debug, Default)]
pub struct Worker {
    offer: Offer,
    /// The node accepts no new attempts for now.
    paused: bool,
    /// Resources that programs need to start and that this node does not have.
    lacks: MissingResources,
    hints: PlacementHints,
    /// The node is shutting down.
    shutting_down: bool,
    /// Time since the shutdown began.
    shutdown_ms: u64,
    /// The node is ephemeral: its programs may get the signal that ends it.
    is_ephemeral: bool,
    /// The node is about to hand its attempts to its next run.
    restarting: bool,
    /// A user drains the node.
    drained: bool,
    load: Load,
    checkpoint: Option<LedgerCheckpoint>,
    progress: Vec<Progress>,
    held: BTreeMap<AttemptRef, HeldAttempt>,
    waiting: WaitingAttempts,
    attached: AttachedWorkers,
    limits: ChangedLimits,
    /// Attempts of ReCodEx workers that the ledger does not assign to this node yet. Their results are held back.
    adopting: BTreeSet<AttemptRef>,
    /// Attempts that the leader must assign again.
    returned: BTreeMap<AttemptRef, ReturnedAttempt>,
    unsettled: BTreeMap<AttemptRef, UnsettledResult>,
    window: SendWindow<AttemptRef>,
    /// The slots of results that have not had room in the window yet.
    kept_slots: BTreeMap<AttemptRef, KeptSlot>,
    has_leader: bool,
    last_report: u64,
    echo: u64,
    since_report_ms: u64,
    /// The node is no replica, and does not ask to become one.
    may_idle: bool,
    outputs: Vec<Action>,
    mutant: Option<Mutant>,
}

impl Worker {
    /// Creates a worker without attempts, as at the start of each run.
    #[must_use]
    pub fn new(offer: Offer) -> Self {
        Self { offer, ..Self::default() }
    }

    /// Sets a rule to break.
    #[must_use]
    pub fn with_mutant(self, mutant: Option<Mutant>) -> Self {
        Self { mutant, ..self }
    }

    /// Handles a new session with a leader (true) or its end (false). A new session restarts the numbering, and
    /// everything is reported again.
    pub fn on_session(&mut self, has_leader: bool) {
        self.has_leader = has_leader;
        self.last_report = 0;
        self.echo = 0;
        self.limits.number = 0;
        self.returned.values_mut().for_each(|returned| returned.report_before = 0);
        if Mutant::EndsWithLead.is(self.mutant) {
            self.outputs.extend(self.held.keys().map(|attempt| Action::Kill(*attempt)));
        }
        if has_leader {
            self.report();
        }
        self.resend_results();
    }

    /// Processes a message of the leader. Messages for the gateway or the whole node are ignored.
    pub fn on_message(&mut self, message: ToNode) {
        match message {
            ToNode::Dispatch(dispatch) => self.on_dispatch(dispatch),
            ToNode::Expected(expected) | ToNode::ExpectedWithSummary(expected, _) => {
                self.on_expected(&expected)
            }
            ToNode::Settled { attempt, .. } => self.on_settled(attempt),
            ToNode::Pending { results, .. } => self.on_pending(&results),
            ToNode::Recall { attempts } => self.on_recall(&attempts),
            ToNode::TimeLimits { number, limits } => self.on_time_limits(number, limits),
            ToNode::Forwarded { .. } | ToNode::Diverged { .. } | ToNode::Transferring | ToNode::OldDisk => {}
        }
    }

    /// Handles the end of an attempt in the runner. Its result is kept until the leader confirms it.
    pub fn on_end(&mut self, attempt: AttemptRef, outcome: Outcome) {
        let Some(was) = self.held.remove(&attempt) else { return };
        if was == HeldAttempt::GivenUp && outcome.end != AttemptEnd::Success {
            self.give_back(attempt, LossCause::Abandoned);
            self.report();
            return;
        }
        if was == HeldAttempt::Running && self.may_be_terminated(&outcome) {
            return self.on_terminated(attempt, outcome);
        }
        let attempt = match self.held.first_entry() {
            Some(other) if Mutant::SwapsResults.is(self.mutant) => other.remove_entry().0,
            _ => attempt,
        };
        self.keep_result(attempt, outcome, KeptSlot::Own);
        self.fill_slots();
    }

    /// Returns true if there are results that the leader has not confirmed.
    #[must_use]
    pub fn has_unsettled_results(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Records a checkpoint of this node's ledger for the next report.
    pub fn on_checkpoint(&mut self, checkpoint: LedgerCheckpoint) {
        self.checkpoint = Some(checkpoint);
    }

    /// Updates the measured load.
    pub fn set_load(&mut self, load: Load) {
        self.load = load;
    }

    /// The last measured load.
    #[must_use]
    pub fn load(&self) -> &Load {
        &self.load
    }

    /// Updates the progress that programs have reported. Reports contain the first [`PROGRESS_SHOWN`] entries.
    pub fn set_progress(&mut self, mut progress: Vec<Progress>) {
        progress.truncate(PROGRESS_SHOWN);
        self.progress = progress;
    }

    /// Advances the time. Sends due reports and repeats unconfirmed results.
    pub fn tick(&mut self, elapsed_ms: u64) {
        self.check_deadlines(elapsed_ms);
        if self.shutting_down {
            self.shutdown_ms = self.shutdown_ms.saturating_add(elapsed_ms);
        }
        self.since_report_ms = self.since_report_ms.saturating_add(elapsed_ms);
        if self.report_due_in_ms() == 0 {
            self.report();
        }
        self.tick_results(elapsed_ms);
    }

    /// Sets whether the node needs the leader only for attempts: it is no replica, and does not ask to become one.
    pub fn set_may_idle(&mut self, may_idle: bool) {
        self.may_idle = may_idle;
    }

    /// Sets the expiry of the node's certificate that reports announce, in milliseconds since 1970.
    pub fn set_certificate_expiry(&mut self, expiry_ms: Option<u64>) {
        match expiry_ms.map(text::text_of_time) {
            Some(time) => self.offer.headers.insert(protocol::CERTIFICATE_HEADER.to_string(), [time].into()),
            None => self.offer.headers.remove(protocol::CERTIFICATE_HEADER),
        };
    }

    /// Lets reports say which limits of submitters this node would apply as the leader.
    pub fn announce_quotas(&mut self, quotas: &protocol::Quotas) {
        let (headers, name) = (&mut self.offer.headers, protocol::quota::HEADER);
        if !headers.contains_key(name) {
            headers.extend(quotas.checksum().map(|checksum| (name.to_string(), [checksum].into())));
        }
    }

    /// Whether the node may idle, and neither attempts nor attached workers need it.
    fn is_idle(&self) -> bool {
        let holds_nothing =
            self.held().next().is_none() && self.unsettled.is_empty() && self.returned.is_empty();
        self.may_idle && holds_nothing && self.offer.attached_workers() == 0
    }

    /// Time until the next regular report.
    #[must_use]
    pub fn report_due_in_ms(&self) -> u64 {
        let interval_ms = if self.is_idle() { IDLE_REPORT_MS } else { REPORT_MS };
        interval_ms.saturating_sub(self.since_report_ms)
    }

    /// Removes and returns the pending outputs, in order.
    pub fn drain(&mut self) -> Vec<Action> {
        core::mem::take(&mut self.outputs)
    }

    /// The current offer.
    #[must_use]
    pub fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Attempts that occupy a slot or wait for one.
    pub fn held(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        self.held.keys().copied().chain(self.attached.held()).chain(self.waiting.attempts())
    }

    /// Attempts that wait for a slot or an attached worker, the next one first.
    pub fn waiting(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        self.waiting.attempts()
    }

    /// Number of attempts in the runner. Never higher than the number of slots (`never_over_capacity`).
    #[must_use]
    pub fn running(&self) -> usize {
        self.held.len()
    }

    /// Accepts an attempt. A known one is ignored, because the leader repeats a dispatch if it may have been lost.
    fn on_dispatch(&mut self, dispatch: Dispatch) {
        let attempt = dispatch.attempt;
        if dispatch.spec.weight_bytes() >= PROMPT_REPORT_BYTES {
            self.since_report_ms = IDLE_REPORT_MS;
        }
        let known = self.held.contains_key(&attempt)
            || self.attached.holds(attempt)
            || self.waiting.contains(attempt)
            || self.unsettled.contains_key(&attempt)
            || self.returned.contains_key(&attempt);
        if !known && self.offer.unprotected(&dispatch.spec).is_some() {
            // The leader has decided by an earlier offer.
            self.give_back(attempt, LossCause::NotStarted);
            self.report();
        } else if !known && (self.accepts_none() || !self.start(&dispatch)) {
            self.waiting.push(dispatch);
            self.return_unserved();
            self.give_back_waiting();
        }
    }

    /// Starts an attempt on a free attached worker of its class, or in a free slot if this node runs the class itself.
    /// Returns false if neither is free.
    fn start(&mut self, dispatch: &Dispatch) -> bool {
        if self.start_attached(dispatch) {
            return true;
        }
        let spec = &dispatch.spec;
        let runs =
            self.has_free_slot() && spec.extensions.recodex.is_none() && self.offer.runs_itself(&spec.class);
        if runs {
            self.held.insert(dispatch.attempt, HeldAttempt::Running);
            self.outputs.push(Action::Run(dispatch.clone()));
            self.repeat_time_limit(dispatch.attempt);
        }
        runs
    }

    fn has_free_slot(&self) -> bool {
        let kept = self.kept_slots.values().filter(|slot| **slot == KeptSlot::Own).count();
        self.held.len() + kept < self.offer.slots as usize
    }

    /// Starts waiting attempts in the free slots of this node.
    fn fill_slots(&mut self) {
        while self.has_free_slot()
            && let Some(next) = self.waiting.first_where(|class| self.offer.runs_itself(class)).cloned()
            && self.start(&next)
        {
            self.waiting.remove(next.attempt);
        }
    }

    /// Returns waiting attempts that this node can no longer run, because the attached workers for them have left.
    fn return_unserved(&mut self) {
        let mut returned = self.waiting.remove_of(CLASS, |dispatch| !self.offer.can_run(&dispatch.spec));
        let unserved = |class: &str| class != CLASS && !self.offer.serves(class);
        while let Some(attempt) = self.waiting.first_where(unserved).map(|dispatch| dispatch.attempt) {
            self.waiting.remove(attempt);
            returned.push(attempt);
        }
        returned.into_iter().for_each(|attempt| self.give_back(attempt, LossCause::NotStarted));
    }

    /// Returns attempts that another node could start now, unless they have started here.
    fn on_recall(&mut self, attempts: &[AttemptRef]) {
        let mut given_back = false;
        for attempt in attempts {
            if self.waiting.remove(*attempt).is_some() {
                self.give_back(*attempt, LossCause::NotStarted);
                given_back = true;
            }
        }
        if given_back {
            self.report();
        }
    }

    fn give_back(&mut self, attempt: AttemptRef, cause: LossCause) {
        if !self.unsettled.contains_key(&attempt) {
            // Of two causes, `WorkerGone` takes precedence.
            let known = self.returned.get(&attempt).map(|known| known.cause);
            let cause = known.filter(|known| *known == LossCause::WorkerGone).unwrap_or(cause);
            self.returned.insert(attempt, ReturnedAttempt { cause, report_before: self.last_report });
        }
    }

    /// Processes the leader's complete list. Stops and removes attempts that are not on it.
    fn on_expected(&mut self, expected: &ExpectedAttempts) {
        if expected.number <= self.echo {
            return;
        }
        self.echo = expected.number;
        let wanted: BTreeSet<AttemptRef> = expected.expected.iter().copied().collect();
        let unwanted: Vec<AttemptRef> = self.waiting.attempts().filter(|a| !wanted.contains(a)).collect();
        unwanted.into_iter().for_each(|attempt| drop(self.waiting.remove(attempt)));
        // A missing attempt was taken back by the leader, unless the list is older than the report of its return, or
        // the leader may not know yet that the attempt was here.
        let is_open = |attempt: &AttemptRef, returned: &ReturnedAttempt| {
            wanted.contains(attempt)
                || expected.report <= returned.report_before
                || self.adopting.contains(attempt)
        };
        self.returned.retain(|attempt, returned| is_open(attempt, returned));
        for (attempt, held) in &mut self.held {
            if *held == HeldAttempt::Running && !wanted.contains(attempt) {
                *held = HeldAttempt::Ending;
                self.outputs.push(Action::Kill(*attempt));
            }
        }
        self.resend_lost_results(expected.report);
    }

    fn report(&mut self) {
        self.since_report_ms = 0;
        if !self.has_leader {
            return;
        }
        self.last_report += 1;
        let report = WorkerReport {
            number: self.last_report,
            last_answer: self.echo,
            held: self.held().chain(self.kept_slots.keys().copied()).collect(),
            waiting: self.waiting.attempts().collect(),
            unsettled: self.unsettled.keys().copied().collect(),
            returned: self.returned.iter().map(|(attempt, returned)| (*attempt, returned.cause)).collect(),
            offer: self.reported_offer(),
            load: self.load,
            checkpoint: self.checkpoint,
            progress: self.progress.clone(),
            pools: self.attached.held_in_pools().collect(),
            // The node core fills these in.
            level: 0,
            wall_ms: 0,
        };
        self.outputs.push(Action::Send(ToMaster::Report(report.into())));
    }

    /// The offer for reports. Classes of attached lab workers are open to jobs that were submitted without a token.
    fn reported_offer(&self) -> Offer {
        let mut offer = self.offer.clone();
        offer.draining |= self.accepts_none();
        self.lacks.add_to(&mut offer);
        self.hints.add_to(&mut offer);
        if !offer.lab_workers.is_empty() {
            let open = offer.headers.entry(LAB_HEADER.to_string()).or_default();
            open.extend(offer.lab_workers.keys().cloned());
        }
        offer
    }
}
