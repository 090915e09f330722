//! Commands to the cluster for ReCodEx, except new jobs. A command with unknown outcome is sent again.

use std::collections::BTreeMap;

use node_core::Input;
use protocol::limits::OPEN_FORWARDS;
use protocol::{JobId, Request, recodex};
use worker::RequestOutcome;

use crate::actions::PortActions;

/// Most undecided commands. Beyond this, no evaluations are accepted, because they might need
/// a withdrawal. Other commands are dropped.
const MAX_OPEN: usize = OPEN_FORWARDS / 4;

/// Command to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PendingCommand {
    /// Command for the whole cluster.
    Cluster(recodex::RecodexCommand),
    /// Withdraws a submitted job.
    Withdraw {
        /// Request id of the submission.
        submission_id: u64,
        /// Job of the submission.
        job: JobId,
    },
}

/// All undecided commands of one run.
#[derive(Debug, Default)]
pub(super) struct PendingCommands {
    sent: BTreeMap<u64, PendingCommand>,
    /// Commands to send at the next [`PendingCommands::resend`].
    pub(super) undecided: Vec<PendingCommand>,
}

impl PendingCommands {
    /// Returns true if a command that must not be dropped still has room.
    pub(super) fn has_room(&self) -> bool {
        self.sent.len() + self.undecided.len() < MAX_OPEN
    }

    /// Sends a command, unless it is dropped for lack of room.
    pub(super) fn send(&mut self, command: PendingCommand, actions: &mut PortActions) {
        let request_id = match command.clone() {
            PendingCommand::Cluster(_) if !self.has_room() => return,
            PendingCommand::Cluster(command) => actions.request(Request::Recodex(command)),
            PendingCommand::Withdraw { submission_id, job } => {
                actions.ask(|request_id| Input::Withdraw { request_id, submission_id, job })
            }
        };
        self.sent.insert(request_id, command);
    }

    /// Handles the outcome of a request, if it is a command.
    pub(super) fn on_outcome(&mut self, request_id: u64, outcome: &RequestOutcome) {
        let is_undecided = matches!(outcome, RequestOutcome::NoQuorum { .. } | RequestOutcome::Busy);
        self.undecided.extend(self.sent.remove(&request_id).filter(|_| is_undecided));
    }

    /// Sends the commands with unknown outcome again.
    pub(super) fn resend(&mut self, actions: &mut PortActions) {
        std::mem::take(&mut self.undecided).into_iter().for_each(|command| self.send(command, actions));
    }
}
