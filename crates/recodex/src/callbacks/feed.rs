//! Pending callbacks to ReCodEx's front end. After each iteration the leader compares the ledger's list with what the notifier
//! has. Each delivery is recorded by a command in the log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use master::Ledger;
use tokio::runtime::Handle;

use super::{CallbackSender, DeliveryHook};
use crate::settings::FrontEndApi;

/// With more pending callbacks than this, the list is handed over less often.
const LONG_LIST: usize = 1_000;
/// Shortest time between two such long lists.
const LIST_INTERVAL: Duration = Duration::from_millis(100);

/// Summary of a list: its length, its first number, and the highest number ever given. Numbers only grow, so different lists have
/// different summaries.
type CallbackSummary = (usize, Option<u64>, u64);

/// Hands the ledger's list of pending callbacks to the notifier when it has changed.
pub struct CallbackFeed {
    sender: CallbackSender,
    sent: CallbackSummary,
    sent_at: Instant,
}

impl CallbackFeed {
    /// Starts the notifier. Returns `None` and logs the reason if the front end cannot be called.
    #[must_use]
    pub fn open(handle: &Handle, front_end: &FrontEndApi, delivered: DeliveryHook) -> Option<Self> {
        let failed = |why| tracing::error!(name: "notifier", "no front end is told how jobs end: {why}");
        let sender = CallbackSender::start(handle, front_end, delivered).map_err(failed).ok()?;
        Some(Self { sender, sent: (0, None, 0), sent_at: Instant::now() })
    }

    /// Compares the lists after an iteration. A node that does not lead has no pending callbacks.
    pub fn on_iteration_end(&mut self, ledger: &Ledger, is_leader: bool) {
        let calls = || ledger.pending_calls();
        let first = calls().next().map(|call| call.number);
        let summary = if is_leader { (calls().len(), first, ledger.last_call()) } else { (0, None, 0) };
        let must_wait = summary.0 > LONG_LIST && self.sent.0 > 0 && self.sent_at.elapsed() < LIST_INTERVAL;
        if summary != self.sent && !must_wait {
            (self.sent, self.sent_at) = (summary, Instant::now());
            self.sender.set_pending(if is_leader { calls().map(Arc::clone).collect() } else { Vec::new() });
        }
    }
}
