//! A restart in which the programs of running attempts go on.
//!
//! ```text
//!   old run:  Input::Restart ─▶ Request::Restart is committed ─▶ may_restart ─▶ handed_attempts
//!   new run:  adopt ─▶ Request::Join and Request::Adopt are committed ─▶ first report
//! ```
//! The leader requeues what belongs to an earlier run when it gets the first report of a new one. So the worker has no session until
//! the ledger has moved its attempts.

use protocol::level::RESTART_LEVEL;
use protocol::{Answer, Boot, Refusal, Request};
use worker::{HandedAttempts, RequestOutcome};

use crate::core::NodeCore;
use crate::leadership::LeaveState;

/// Request ids between those of users, which count up, and those of reassignments, which count down.
const ANNOUNCEMENT_ID: u64 = 1 << 63;
pub(crate) const ADOPTION_ID: u64 = ANNOUNCEMENT_ID + 1;

/// State of a request that is repeated until the ledger has decided it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OwnRequest {
    /// It is decided, or not needed.
    #[default]
    Closed,
    Due,
    Sent,
}

#[derive(Debug, Default)]
pub(crate) struct RestartState {
    /// The first of the earlier runs whose attempts this one has taken over.
    since: Option<Boot>,
    adoption: OwnRequest,
    announcement: OwnRequest,
    /// Set while this run prepares its own restart.
    pub(crate) preparing: Option<LeaveState>,
}

impl RestartState {
    pub(crate) fn is_adopting(&self) -> bool {
        self.adoption != OwnRequest::Closed
    }
}

impl NodeCore {
    /// Takes over what the run before held. Must be called before any input. No [`crate::Output::Run`] follows for these attempts.
    pub fn adopt(&mut self, handed: HandedAttempts) {
        self.restart.since = handed.since();
        if self.restart.since.is_some() {
            self.restart.adoption = OwnRequest::Due;
        }
        self.worker.take_over(handed);
        self.send_restart_requests();
    }

    /// What the next run takes over. This core must get no input afterwards.
    #[must_use]
    pub fn handed_attempts(&self) -> HandedAttempts {
        let own = (self.level() >= RESTART_LEVEL).then_some(self.settings.member.boot);
        self.worker.hand_over(self.restart.since.or(own))
    }

    /// Whether a restart disturbs nothing now: the ledger has recorded it, this node does not lead (or found no successor), the
    /// leader has taken back the attempts that did not start, and no user waits for an answer.
    #[must_use]
    pub fn may_restart(&self) -> bool {
        self.restart.preparing.is_some_and(|preparing| !self.looks_for_successor(preparing))
            && self.restart.announcement == OwnRequest::Closed
            && !self.worker.is_returning_unstarted()
            && !self.gateway.is_open()
    }

    /// Whether the ledger has yet to record that this run has taken over the attempts of the one before.
    #[must_use]
    pub fn is_adopting(&self) -> bool {
        self.restart.is_adopting()
    }

    pub(crate) fn prepare_restart(&mut self) {
        if self.restart.preparing.is_some() {
            return;
        }
        self.restart.preparing = Some(LeaveState::new());
        self.worker.prepare_restart();
        if self.restart.since.is_some() || self.level() >= RESTART_LEVEL {
            self.restart.announcement = OwnRequest::Due;
        }
        self.send_restart_requests();
        self.transfer_before_exit();
    }

    /// Sends the requests that are due. Called each tick.
    pub(crate) fn send_restart_requests(&mut self) {
        if let (OwnRequest::Due, Some(since)) = (self.restart.adoption, self.restart.since) {
            // Without reports, a node that forwards cannot see whether it has joined.
            if !self.joining {
                self.request_join();
            }
            if self.gateway.forward(ADOPTION_ID, Request::Adopt { since }).is_ok() {
                self.restart.adoption = OwnRequest::Sent;
            }
        }
        if self.restart.announcement == OwnRequest::Due
            && self.gateway.forward(ANNOUNCEMENT_ID, Request::Restart).is_ok()
        {
            self.restart.announcement = OwnRequest::Sent;
        }
    }

    /// Whether a request id belongs to a restart. If so, handles its answer.
    pub(crate) fn is_restart_request(&mut self, request_id: u64, outcome: &RequestOutcome) -> bool {
        let state = match outcome {
            // The ledger does not have this run yet.
            RequestOutcome::Answer(Answer::Refused(Refusal::NotFound))
            | RequestOutcome::NoQuorum { .. }
            | RequestOutcome::Busy => OwnRequest::Due,
            // Other refusals are final. The attempts are then requeued, as after any restart.
            RequestOutcome::Answer(_) => OwnRequest::Closed,
        };
        match request_id {
            ANNOUNCEMENT_ID => self.restart.announcement = state,
            ADOPTION_ID => {
                self.restart.adoption = state;
                self.begin_worker_session();
            }
            _ => return false,
        }
        true
    }

    pub(crate) fn begin_worker_session(&mut self) {
        self.worker.on_session(self.following.is_some() && !self.is_adopting());
    }
}
