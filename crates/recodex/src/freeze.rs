//! Commands of front ends that stop or resume the acceptance of evaluations, until the cluster has executed them.
//!
//! A front end without an answer in time considers its command lost. So it gets an answer when the cluster has executed the
//! command, and at the latest after [`ANSWER_TIMEOUT`]. If the command is not executed by then, this node keeps asking the
//! cluster, and already treats its own front ends as if it were.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use broker::RoutingId;
use protocol::limits::OPEN_FORWARDS;
use protocol::{Answer, Request, recodex};
use worker::RequestOutcome;

use crate::actions::PortActions;
use crate::wire;

/// Longest time until a front end gets its answer. It waits a tenth of a second. Half of that is
/// left for the network and for a busy machine.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(50);
/// Pause before the cluster is asked again after an undecided request.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Most front ends that wait for an answer. Further ones get none.
const MAX_WAITING: usize = OPEN_FORWARDS / 4;

/// Commands of this node's front ends. The cluster gets them one at a time, so that the last one wins.
#[derive(Debug, Default)]
pub(super) struct FreezeCommands {
    /// Last command, until it is executed. True means that no evaluations are accepted.
    wanted: Option<bool>,
    /// Request id and content of the command that the cluster is deciding.
    sent: Option<(u64, bool)>,
    /// Time of the next request to the cluster.
    send_at: Option<Instant>,
    /// Front ends without an answer and their deadlines, oldest first.
    waiting: VecDeque<(Instant, RoutingId)>,
}

impl FreezeCommands {
    /// Handles a command that arrived at the time `at`.
    pub(super) fn add(&mut self, peer: RoutingId, frozen: bool, at: Instant) {
        if self.waiting.len() < MAX_WAITING {
            self.waiting.push_back((at + ANSWER_TIMEOUT, peer));
            (self.wanted, self.send_at) = (Some(frozen), Some(at));
        }
    }

    /// Returns the last command if it is not executed yet.
    pub(super) fn wanted(&self) -> Option<bool> {
        self.wanted
    }

    /// Returns the time at which [`FreezeCommands::process_due`] must run next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let send_at = self.send_at.filter(|_| self.sent.is_none());
        let answer_at = self.waiting.front().map(|(until, _)| *until);
        send_at.into_iter().chain(answer_at).min()
    }

    /// Sends the command to the cluster if it is time to do so, and answers front ends whose deadline has passed.
    pub(super) fn process_due(&mut self, now: Instant, actions: &mut PortActions) {
        if let (Some(frozen), None) = (self.wanted, self.sent)
            && self.send_at.is_some_and(|at| at <= now)
        {
            let request_id = actions.request(Request::Recodex(recodex::RecodexCommand::Freeze { frozen }));
            (self.sent, self.send_at) = (Some((request_id, frozen)), None);
        }
        self.answer(self.waiting.partition_point(|(until, _)| *until <= now), actions);
    }

    /// Handles the outcome of a request, if it is a freeze command.
    pub(super) fn on_outcome(
        &mut self,
        request_id: u64,
        outcome: &RequestOutcome,
        actions: &mut PortActions,
    ) {
        let Some((_, frozen)) = self.sent.take_if(|(sent, _)| *sent == request_id) else { return };
        if !matches!(outcome, RequestOutcome::Answer(Answer::Done)) {
            self.send_at = Some(Instant::now() + RETRY_PAUSE);
        } else if self.wanted == Some(frozen) {
            (self.wanted, self.send_at) = (None, None);
            self.answer(self.waiting.len(), actions);
        } else {
            self.send_at = Some(Instant::now());
        }
    }

    /// Answers so many of the front ends that have waited the longest.
    fn answer(&mut self, count: usize, actions: &mut PortActions) {
        self.waiting
            .drain(..count)
            .for_each(|(_, peer)| actions.tell_client(peer, wire::one_word_message("ack")));
    }
}
