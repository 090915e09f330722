//! Connects ReCodEx's ports with the node core, if they are open.

use std::time::Instant;

use master::Ledger;
use node_core::{Input, NodeCore, Output};
use protocol::{Fact, Progress};
use system::clock::wall_ms;
use tokio::runtime::Handle;
use worker::RequestOutcome;

use super::Driver;
use crate::error::NodeError;
use crate::handle::NodeContext;
use crate::inbox::EventSenders;
use crate::recodex::actions::ClusterSnapshot;
use crate::recodex::{RecodexBatch, RecodexPorts};

/// Opens the ports. Returns `None` without settings for them.
pub(super) fn open(
    context: &NodeContext,
    handle: &Handle,
    senders: &EventSenders,
) -> Result<Option<RecodexPorts>, NodeError> {
    let Some(settings) = &context.settings.recodex else { return Ok(None) };
    let inbox = senders.recodex.clone();
    let ports = RecodexPorts::open(handle, settings, &context.log, &context.handle, inbox);
    usable(ports.map_err(NodeError::from), settings.is_required, &context.log)
}

/// Returns the opened ports. If they failed to open and are not required, logs the error and returns `None`.
fn usable<T>(
    opened: Result<T, NodeError>,
    is_required: bool,
    log: &logdb::Log,
) -> Result<Option<T>, NodeError> {
    match opened {
        Err(error) if !is_required => {
            let line = format!("{error}. Nobody asked for ReCodEx here, so the node goes on without it");
            log.record(logdb::Level::Warn, "recodex", None, line);
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

impl Driver {
    /// Handles messages from programs at ReCodEx's ports.
    pub(crate) fn on_recodex_events(
        &mut self,
        batch: RecodexBatch,
        core: &NodeCore,
        inputs: &mut Vec<Input>,
    ) {
        let Some(recodex) = &mut self.recodex else { return };
        let cluster = ClusterSnapshot { ledger: core.ledger(), roster: core.roster() };
        for event in batch {
            let mut next_request_id = request_ids(&mut self.last_request_id);
            if let Some(job) = recodex.on_event(event, cluster, &mut next_request_id, inputs) {
                self.observer.created(job);
            }
        }
    }

    /// Returns when the next request of a front end times out. `None` if no request waits.
    pub(crate) fn recodex_deadline(&self) -> Option<Instant> {
        self.recodex.as_ref().and_then(RecodexPorts::deadline)
    }

    /// Rejects requests of front ends that waited too long for a decision, and withdraws their jobs.
    pub(crate) fn reject_overdue(&mut self, inputs: &mut Vec<Input>) {
        if let Some(recodex) = &mut self.recodex {
            recodex.reject_overdue(Instant::now(), &mut request_ids(&mut self.last_request_id), inputs);
        }
    }

    /// Returns the progress that ReCodEx workers report.
    pub(crate) fn recodex_progress<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Progress> + 'a {
        self.recodex.iter().flat_map(|recodex| recodex.progress(ledger))
    }

    /// Reports a fact of the ledger to the monitor. Only the leader does this.
    pub(super) fn notify_monitor(&self, fact: &Fact, core: &NodeCore) {
        if let Some(recodex) = self.recodex.as_ref().filter(|_| core.is_master()) {
            recodex.on_fact(&fact.kind, core.ledger());
        }
    }

    /// Repeats undecided requests of ReCodEx programs. Called once a second.
    pub(super) fn resend_commands(&mut self, core: &mut NodeCore) {
        let Some(recodex) = &mut self.recodex else { return };
        for input in recodex.resend_commands(&mut request_ids(&mut self.last_request_id)) {
            core.handle(input, wall_ms());
        }
    }

    /// Delivers the answer if the request came from ReCodEx's ports. Returns false if it did not.
    pub(super) fn answer_recodex(&mut self, request_id: u64, outcome: &RequestOutcome) -> bool {
        self.recodex.as_mut().is_some_and(|recodex| recodex.on_outcome(request_id, outcome))
    }

    /// Executes an output of the core that concerns a ReCodEx worker.
    pub(super) fn execute_recodex(&mut self, output: Output) {
        let Some(recodex) = &mut self.recodex else { return };
        match output {
            Output::SendToRecodexWorker { worker, dispatch } => {
                self.observer.started(dispatch.attempt.job);
                recodex.assign(worker, &dispatch);
            }
            Output::RecodexWorkerRemoved { worker, attempt } => recodex.remove_worker(worker, attempt),
            Output::TooManyRecodexWorkers { worker } => recodex.too_many(worker),
            _ => {}
        }
    }
}

/// Returns a generator of request ids.
fn request_ids(last_request_id: &mut u64) -> impl FnMut() -> u64 + '_ {
    || {
        *last_request_id += 1;
        *last_request_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_nobody_asked_for_may_stay_closed() {
        let log = logdb::Log::in_memory("n1");
        let taken = || Err::<(), _>(NodeError::Fatal("the port is taken".to_string()));
        assert!(usable(taken(), true, &log).is_err() && log.after(0, 10).is_empty());
        assert!(matches!(usable(taken(), false, &log), Ok(None)));
        assert!(log.after(0, 10)[0].message.contains("the port is taken"));
        assert!(matches!(usable(Ok(()), false, &log), Ok(Some(()))));
    }
}
