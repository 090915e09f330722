//! Reports finished jobs to a ReCodEx front end over HTTP. The ledger holds the pending callbacks, the leader sends them.
//!
//! ```text
//!   ledger.calls() ──set_pending──▶ CallbackSender ─▶ CallQueue ─▶ at most 8 concurrent calls ═POST═▶ front end
//!                                                      └─ delivered(number) ─▶ log entry ─▶ no longer pending
//! ```
//! `set_pending` always gets the complete list, so no callback can be lost: each is tried until the list no longer contains it.
//! If the delivery of a callback could not be recorded, only the report is repeated, not the callback. A new leader may send
//! the callback once more. An answer of 404 ends a callback, because the front end does not know the evaluation.

mod call;
mod feed;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http_callbacks::{Call, CallLimits, CallOutcome, CallQueue, Caller, NO_SPREAD, SharedPacer};
use protocol::recodex::{CallContent, FrontEndCall};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::settings::FrontEndApi;
pub use call::check;
use call::{CallError, CallbackTarget};
pub use feed::CallbackFeed;

/// Pause before a delivery is reported again if the callback is still pending.
const REPORT_PAUSE: Duration = Duration::from_secs(5);
/// Minimum time between two log lines about failing calls.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Called with the number of a callback that is done. May be called more than once for the same one.
pub type DeliveryHook = Box<dyn Fn(u64) + Send + Sync>;

/// Sends callbacks until they are no longer pending. Dropping this value cancels all of them.
pub(crate) struct CallbackSender {
    queue: CallQueue<Callback>,
    /// Numbers of the pending callbacks, in order.
    pending: watch::Sender<Vec<u64>>,
}

impl CallbackSender {
    /// Starts without pending callbacks. They are sent by tasks on `handle`.
    ///
    /// # Errors
    /// What is wrong with the address of the front end, as a text for people.
    pub(crate) fn start(
        handle: &Handle,
        front_end: &FrontEndApi,
        delivered: DeliveryHook,
    ) -> Result<Self, String> {
        let target = CallbackTarget::new(front_end)?;
        if target.has_no_authorities() {
            tracing::warn!(
                name: "notifier",
                "this machine has no CA certificates, so no certificate of the front end is good: install them, or name their file \
                 in SSL_CERT_FILE"
            );
        }
        Ok(Self::start_with(handle, target, delivered, CallLimits::CALLBACKS, REPORT_PAUSE))
    }

    fn start_with(
        handle: &Handle,
        target: CallbackTarget,
        delivered: DeliveryHook,
        limits: CallLimits,
        report_pause: Duration,
    ) -> Self {
        let (pending, numbers) = watch::channel(Vec::new());
        let caller = FrontEndCaller { target, delivered, report_pause, pending: numbers, quiet_until: None };
        Self { queue: CallQueue::start(handle, limits, async { Some(caller) }), pending }
    }

    /// Sets all pending callbacks, in order of their numbers. Starts the new ones and drops those that are missing.
    pub(crate) fn set_pending(&self, calls: Vec<Arc<FrontEndCall>>) {
        let before = self.pending.send_replace(calls.iter().map(|call| call.number).collect());
        let is_gone = |number: &&u64| calls.binary_search_by_key(*number, |call| call.number).is_err();
        before.iter().filter(is_gone).for_each(|number| self.queue.remove(*number));
        // Numbers only grow.
        let new = calls.into_iter().filter(|call| Some(&call.number) > before.last());
        self.queue.add(new.map(|call| Arc::new(Callback { call, is_delivered: AtomicBool::new(false) })));
    }
}

struct Callback {
    call: Arc<FrontEndCall>,
    /// When it is due again, only the report is repeated.
    is_delivered: AtomicBool,
}

impl Call for Callback {
    fn number(&self) -> u64 {
        self.call.number
    }
}

struct FrontEndCaller {
    target: CallbackTarget,
    delivered: DeliveryHook,
    report_pause: Duration,
    pending: watch::Receiver<Vec<u64>>,
    /// Set while calls fail: the time from which the next log line may report it.
    quiet_until: Option<Instant>,
}

impl Caller for FrontEndCaller {
    type Call = Callback;
    /// `None` if the front end was not asked: it has the callback already, or that is no longer pending.
    type Answer = Option<Result<(), CallError>>;

    fn make(&self, callback: Arc<Callback>) -> impl Future<Output = Self::Answer> + use<> {
        let (target, mut pending) = (self.target.clone(), self.pending.clone());
        async move {
            if callback.is_delivered.load(Ordering::Relaxed) {
                return None;
            }
            tokio::select! {
                biased;
                _ = pending.wait_for(|numbers| numbers.binary_search(&callback.number()).is_err()) => None,
                answer = target.make(&callback.call) => Some(answer),
            }
        }
    }

    fn finished(&mut self, callback: &Callback, answer: Self::Answer, pacer: &SharedPacer<Callback>) {
        let is_done = matches!(answer, Some(Ok(()) | Err(CallError::Unknown(_))));
        let is_done = callback.is_delivered.fetch_or(is_done, Ordering::Relaxed) || is_done;
        let (outcome, now) = (
            if is_done { CallOutcome::Kept(self.report_pause) } else { CallOutcome::Failed },
            Instant::now(),
        );
        let is_pending = pacer.lock().finished(callback, outcome, now, NO_SPREAD).is_some();
        let front_end = || format!("The front end at {}", self.target.host_port());
        match answer {
            Some(Ok(())) if self.quiet_until.take().is_some() => {
                tracing::info!(name: "notifier", "{} is told again how jobs end", front_end());
            }
            Some(Err(CallError::Unknown(why))) => {
                let about = match &callback.call.content {
                    CallContent::Status { id, .. } => format!("how {id:?} ended"),
                    CallContent::Error { .. } => "of an error".to_string(),
                };
                tracing::warn!(
                    name: "notifier",
                    "{} answered {why} when it was told {about}: it does not know that, and is not told again",
                    front_end()
                );
            }
            Some(Err(CallError::Failed(why))) if self.quiet_until.is_none_or(|until| now >= until) => {
                self.quiet_until = Some(now + LOG_INTERVAL);
                let count = self.pending.borrow().len();
                tracing::warn!(
                    name: "notifier",
                    "{} could not be told how a job ended: {why}. {count} calls are owed; each is tried again",
                    front_end()
                );
            }
            _ => {}
        }
        if is_done && is_pending {
            (self.delivered)(callback.number());
        }
    }
}

#[cfg(test)]
mod tests;
