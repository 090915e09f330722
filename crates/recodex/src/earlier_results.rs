//! Results of evaluations that workers had received from another broker, which this cluster has replaced.
//!
//! The cluster has no such job, so its log contains no pending callback. The node of the worker informs the front end itself, as
//! long as this run lasts. First a majority must confirm that the job does not exist: a node that has just started may not know
//! it yet, and another worker may already have returned the result.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use protocol::Outcome;
use protocol::recodex::{CallContent, FrontEndCall};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::actions::RecodexLog;
use crate::callbacks::{CallbackSender, DeliveryHook};
use crate::settings::FrontEndApi;

/// Most results that wait for the front end. Further ones are dropped with a log line.
const RESULTS: usize = 1_000;
/// Pause before the cluster's state or the job history is read again after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// Queue for results to report.
#[derive(Debug)]
pub(super) struct EarlierResults {
    results: mpsc::Sender<CallContent>,
    log: RecodexLog,
}

/// Finds out, as confirmed by a majority, whether the cluster has or had an evaluation with this id. `None` after an error.
pub type EvaluationLookup =
    Box<dyn Fn(String) -> Pin<Box<dyn Future<Output = Option<bool>> + Send>> + Send + Sync>;

impl EarlierResults {
    /// Starts a task that reports results until this value is dropped.
    pub(super) fn open(
        handle: &Handle,
        front_end: FrontEndApi,
        lookup: EvaluationLookup,
        log: RecodexLog,
    ) -> Self {
        let (results, receiver) = mpsc::channel(RESULTS);
        handle.spawn(Reporter { front_end, lookup, log: log.clone() }.serve(receiver));
        Self { results, log }
    }

    /// Reports the outcome of an evaluation that the cluster does not know.
    pub(super) fn report(&self, id: &str, outcome: &Outcome) {
        if self.results.try_send(content(id, outcome)).is_err() {
            self.log.warn(None, &format!("the front end is not told how {id:?} ended: too much else waits"));
        }
    }
}

/// Returns the status for the front end. Any failure is final, because no other worker can run an
/// evaluation that the cluster does not know.
fn content(id: &str, outcome: &Outcome) -> CallContent {
    let failed = || {
        outcome.error.clone().filter(|why| !why.is_empty()).unwrap_or_else(|| "no reason given".to_owned())
    };
    let failed = (outcome.end != protocol::AttemptEnd::Success).then(failed);
    CallContent::Status { id: id.to_owned(), failed }
}

struct Reporter {
    front_end: FrontEndApi,
    lookup: EvaluationLookup,
    log: RecodexLog,
}

impl Reporter {
    async fn serve(self, mut results: mpsc::Receiver<CallContent>) {
        let (reports, mut delivered) = mpsc::channel(RESULTS);
        let (mut sender, mut pending, mut last_number) = (None, BTreeMap::new(), 0);
        loop {
            tokio::select! {
                result = results.recv(), if pending.len() < RESULTS => {
                    let Some(result) = result else { return };
                    let Some(is_known) = self.is_known(&result, &results).await else { return };
                    if is_known {
                        continue;
                    }
                    last_number += 1;
                    pending.insert(last_number, Arc::new(FrontEndCall { number: last_number, content: result }));
                }
                Some(number) = delivered.recv() => drop(pending.remove(&number)),
            }
            if sender.is_none() {
                sender = self.start_sender(reports.clone());
            }
            sender.iter().for_each(|sender| sender.set_pending(pending.values().cloned().collect()));
        }
    }

    fn start_sender(&self, reports: mpsc::Sender<u64>) -> Option<CallbackSender> {
        let delivered: DeliveryHook = Box::new(move |number| {
            // If the channel is full, the callback is repeated and reported again.
            let _ = reports.try_send(number);
        });
        let sender = CallbackSender::start(&Handle::current(), &self.front_end, delivered);
        sender
            .map_err(|why| self.log.warn(None, &format!("no front end is told how evaluations end: {why}")))
            .ok()
    }

    /// Returns true if the cluster has or had a job with this id, which has its own result. Returns `None` if this run has ended.
    async fn is_known(&self, result: &CallContent, results: &mpsc::Receiver<CallContent>) -> Option<bool> {
        let CallContent::Status { id, .. } = result else { return Some(true) };
        while !results.is_closed() {
            if let Some(is_known) = (self.lookup)(id.clone()).await {
                let what = if is_known {
                    "the cluster has told how it ended, or will"
                } else {
                    "the front end is told"
                };
                self.log.info(None, &format!("{id:?} was not at work here: {what}"));
                return Some(is_known);
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }
}
