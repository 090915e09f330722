//! Two moments in which a leader may have to stop leading.
//!
//! Drain before the process exits: the node transfers leadership, takes no new attempts, and stays until no attempt,
//! result or answer depends on it. The driver sets the time limit.
//!
//! Leadership check. A leader that was late (its process was paused, its event loop lagged) may have been replaced
//! without noticing. Until a majority confirms it, it sends nothing as a leader: it proposes nothing, answers
//! nothing, and counts no silence of others. It still applies committed entries, and transfers leadership if its
//! disk hangs.

use protocol::NodeId;

use crate::core::NodeCore;

/// A leader that finds no transfer candidate in this time leaves without one.
const CANDIDATE_TIMEOUT_MS: u64 = 2_000;
/// An unsuccessful transfer of leadership is repeated after this time.
const TRANSFER_RETRY_MS: u64 = 500;
/// Without a leader for this long, the node no longer waits to report to one.
const LEADER_TIMEOUT_MS: u64 = 1_000;

/// State of the drain, or of the preparation of a restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaveState {
    waited_ms: u64,
    since_request_ms: u64,
    gave_up: bool,
}

impl LeaveState {
    pub(crate) fn new() -> Self {
        Self { waited_ms: 0, since_request_ms: TRANSFER_RETRY_MS, gave_up: false }
    }
}

impl NodeCore {
    /// Starts the drain.
    pub(crate) fn leave(&mut self) {
        if self.leaving.is_none() {
            self.leaving = Some(LeaveState::new());
            self.worker.shut_down();
            self.transfer_before_exit();
        }
    }

    /// Ends the attempts that still run here.
    pub(crate) fn give_up(&mut self) {
        if let Some(leaving) = &mut self.leaving {
            leaving.gave_up = true;
            self.worker.stop_attempts();
        }
    }

    /// Sets whether the worker accepts new attempts, as the ledger or the summary says.
    pub(crate) fn update_draining(&mut self) {
        let is_draining =
            self.summary().map_or(self.ledger.is_draining(self.me()), |summary| summary.is_drained);
        self.worker.set_draining(is_draining);
    }

    /// Whether this node is draining before its exit.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Whether the process may exit now: this node does not lead (or found no successor), holds no attempt and no
    /// result, owes no user an answer, and the leader has confirmed that no further attempt is on its way here. An ephemeral node
    /// has also asked for its removal.
    #[must_use]
    pub fn may_exit(&self) -> bool {
        let is_finished = !self.gateway.is_open() && !self.must_ask_for_removal();
        self.is_ready_to_leave() && (self.following.is_none() || is_finished)
    }

    /// Whether only the open requests of users keep the process from exiting.
    #[must_use]
    pub fn is_ready_to_leave(&self) -> bool {
        let Some(leaving) = self.leaving else { return false };
        if self.looks_for_successor(leaving) {
            return false;
        }
        // After the time limit, attempts of lab workers are in the list of those that are returned to the leader.
        if self.worker.running() > 0 || (self.worker.held().next().is_some() && !leaving.gave_up) {
            return false;
        }
        if self.following.is_none() {
            // A kept result still needs a leader, so the node waits for one until the driver's time limit.
            return self.leaderless_ms >= LEADER_TIMEOUT_MS && !self.worker.has_unsettled_results();
        }
        if leaving.gave_up {
            return !self.worker.has_returned_attempts() && !self.worker.has_unsettled_results();
        }
        let me = self.me();
        let is_drained = |node: &protocol::NodeLoad| node.offer.draining && node.running == 0;
        let drained = self.roster.iter().find(|node| node.id == me).map_or(
            // A node that is no member gets no attempts.
            self.own_member().is_none(),
            is_drained,
        );
        drained && self.roster_is_new && !self.worker.has_unsettled_results()
    }

    /// Whether this node still leads, and may yet find another voter to take over.
    pub(crate) fn looks_for_successor(&self, leaving: LeaveState) -> bool {
        self.master.is_some() && leaving.waited_ms < CANDIDATE_TIMEOUT_MS && self.status().voters.len() > 1
    }

    /// Counts a tick of the drain, or of the preparation of a restart.
    pub(crate) fn tick_leaving(&mut self) {
        let tick_ms = self.settings.master.tick_ms;
        if let Some(leaving) = self.leaving.as_mut().or(self.restart.preparing.as_mut()) {
            leaving.waited_ms = leaving.waited_ms.saturating_add(tick_ms);
            leaving.since_request_ms = leaving.since_request_ms.saturating_add(tick_ms);
            self.transfer_before_exit();
        }
    }

    /// Transfers leadership to any suitable voter, because the disk hangs.
    pub(crate) fn transfer_leadership(&mut self) {
        if self.checking_leadership {
            // The master is suspended until the check ends, and the check waits for the disk like every read.
            // If this node has been replaced already, its old term makes the transfer harmless.
            let voters = self.status().voters.into_iter().map(|peer| NodeId(peer.0));
            let alive: Vec<NodeId> = voters.filter(|node| self.links.is_alive(*node)).collect();
            self.transfer_to_best(&alive);
        } else if let Some(master) = &mut self.master {
            master.transfer_leadership();
        }
    }

    pub(crate) fn transfer_before_exit(&mut self) {
        let leaving = self.leaving.as_mut().or(self.restart.preparing.as_mut());
        let (Some(master), Some(leaving)) = (&mut self.master, leaving) else { return };
        if leaving.since_request_ms >= TRANSFER_RETRY_MS && master.transfer_leadership() {
            leaving.since_request_ms = 0;
        }
    }
}

/// The request id of the leadership check; those of readers start at 1.
pub(crate) const LEADERSHIP_CHECK_ID: u64 = 0;

impl NodeCore {
    /// The event loop was late by more than an election timeout.
    pub(crate) fn on_late(&mut self) {
        if self.master.is_some() {
            self.start_leadership_check();
        }
    }

    /// Starts a new quorum read. An answer to an earlier one would not prove current leadership.
    fn start_leadership_check(&mut self) {
        self.checking_leadership = true;
        self.reads.remove(LEADERSHIP_CHECK_ID);
        self.read(LEADERSHIP_CHECK_ID);
    }

    /// A majority confirmed the leadership.
    pub(crate) fn on_leadership_confirmed(&mut self) {
        self.checking_leadership = false;
        if let Some(master) = &mut self.master {
            master.reset_silence();
        }
    }

    /// No majority answered in time. Asks again as long as no other leader is known.
    pub(crate) fn on_leadership_unconfirmed(&mut self) {
        if self.master.is_some() {
            self.start_leadership_check();
        }
    }

    /// Ends the check, because this node lost or newly gained leadership.
    pub(crate) fn cancel_leadership_check(&mut self) {
        self.checking_leadership = false;
        self.reads.remove(LEADERSHIP_CHECK_ID);
    }
}
