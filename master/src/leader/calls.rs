//! The leader's part in calls to webhooks: it hands each owed call to its node once, and proposes to record what became of it.
//!
//! A new leader begins with all calls that are still owed. So a call is made again if its delivery was not recorded, always with
//! the same id.

use alloc::vec::Vec;

use protocol::limits::{CALL_AGE_MS, SETTLED_CALLS};
use protocol::{CallLoss, Command, Mutant};

use crate::leader::{Action, Master};
use crate::ledger::Ledger;
use crate::limits::CALLS_IN_TICK;

/// Calls of the current term.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallState {
    /// Calls up to this number were handed to the node.
    handed_over: u64,
    /// Calls up to this number are being given up because of their age.
    expired: u64,
    delivered: Vec<u64>,
    lost: Vec<(u64, CallLoss)>,
}

impl Master {
    /// Handles the node's report of what became of calls.
    pub fn on_calls_settled(&mut self, delivered: &[u64], lost: &[(u64, CallLoss)]) {
        self.calls.delivered.extend_from_slice(delivered);
        self.calls.lost.extend_from_slice(lost);
    }

    /// Hands over new calls, gives up old ones, and proposes to record all that are settled. Called once a tick, so that one
    /// command settles many calls.
    pub(crate) fn advance_calls(&mut self, ledger: &Ledger) {
        let is_old = |owed_ms: u64| self.now_ms.saturating_sub(owed_ms) >= CALL_AGE_MS;
        let old = ledger.owed_calls(self.calls.expired).take(SETTLED_CALLS);
        let old: Vec<u64> = old.take_while(|call| is_old(call.owed_ms)).map(|call| call.number).collect();
        self.calls.expired = old.last().copied().unwrap_or(self.calls.expired);
        self.calls.lost.extend(old.into_iter().map(|number| (number, CallLoss::Late)));
        for call in ledger.owed_calls(self.calls.handed_over.max(self.calls.expired)).take(CALLS_IN_TICK) {
            self.calls.handed_over = call.number;
            if self.breaks(Mutant::DeliveredUnsent) {
                self.calls.delivered.push(call.number);
            }
            self.outputs.push(Action::Call(call.clone()));
        }
        while !(self.calls.delivered.is_empty() && self.calls.lost.is_empty()) {
            let delivered = self.calls.delivered.len().min(SETTLED_CALLS);
            let delivered = self.calls.delivered.drain(..delivered).collect();
            let lost = self.calls.lost.len().min(SETTLED_CALLS);
            let lost = self.calls.lost.drain(..lost).collect();
            self.push(Command::SettleCalls { delivered, lost });
        }
    }
}
