//! An ephemeral node asks for its own removal before it exits. If that fails, the leader removes it for its silence.

use protocol::Request;

use crate::core::NodeCore;
use crate::restart::ADOPTION_ID;

/// The id of that request. Its answer does not matter.
pub(crate) const DEPARTURE_ID: u64 = ADOPTION_ID + 1;

impl NodeCore {
    pub(crate) fn must_ask_for_removal(&self) -> bool {
        self.settings.is_ephemeral && !self.has_asked_for_removal
    }

    /// Asks once the ledger has no attempt on this node: at its removal, that would count as lost.
    pub(crate) fn ask_for_removal(&mut self) {
        let is_empty = self.is_ready_to_leave() && !self.worker.has_returned_attempts();
        if self.must_ask_for_removal() && is_empty && self.following.is_some() {
            let request = Request::Forget { node: self.me() };
            self.has_asked_for_removal = self.gateway.forward(DEPARTURE_ID, request).is_ok();
        }
    }
}
