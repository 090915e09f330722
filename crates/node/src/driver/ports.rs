//! Connects the ports of the lab's and ReCodEx's programs with the node core.

use std::time::Instant;

use master::Ledger;
use node_core::{AttachedAction, Input, NodeCore, WorkerId};
use protocol::recodex::{CLASS, LABEL, RecodexCommand};
use protocol::{Progress, Request};
use recodex::callbacks::CallbackFeed;
use recodex::{ClusterSnapshot, EvaluationLookup, RecodexBatch, RecodexPorts};
use storage::JobFilter;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use zmq_ports::{LabBatch, LabOptions, LabPorts};

use super::Driver;
use crate::error::NodeError;
use crate::handle::{NodeContext, NodeHandle};
use crate::inbox::EventSenders;
use crate::requests::NodeRequest;

/// Request ids tell who waits for the answer. Those of HTTP count from 1, those of the lab's ports from here.
pub(super) const LAB_REQUESTS: u64 = 1 << 61;
/// Those of ReCodEx's ports count from here.
pub(super) const RECODEX_REQUESTS: u64 = 1 << 62;

pub(super) fn open_lab(
    context: &NodeContext,
    handle: &Handle,
    senders: &EventSenders,
) -> Result<LabPorts, NodeError> {
    let NodeContext { settings, log, .. } = context;
    let options = LabOptions {
        clients: format!("{}:{}", settings.listen_host, settings.clients_port),
        workers: format!("{}:{}", settings.listen_host, settings.workers_port),
        allow: settings.lab.allow.clone(),
        data: &settings.data,
        log,
        stats: context.handle.lab.clone(),
        last_request_id: LAB_REQUESTS,
    };
    let mut ports = LabPorts::open(handle, options, senders.lab.clone())?;
    if settings.ephemeral {
        ports.refuse_clients();
    }
    Ok(ports)
}

/// Returns `None` without settings for ReCodEx.
pub(super) fn open_recodex(
    context: &NodeContext,
    handle: &Handle,
    senders: &EventSenders,
) -> Result<Option<RecodexPorts>, NodeError> {
    let Some(settings) = &context.settings.recodex else { return Ok(None) };
    let (node, inbox) = (context.handle.clone(), senders.recodex.clone());
    let lookup: EvaluationLookup = Box::new(move |id| Box::pin(has_evaluation(node.clone(), id)));
    let ports = RecodexPorts::open(handle, settings, &context.log, lookup, RECODEX_REQUESTS, inbox);
    usable(ports.map_err(NodeError::from), settings.is_required)
}

async fn has_evaluation(node: NodeHandle, id: String) -> Option<bool> {
    let (reply, answer) = oneshot::channel();
    node.requests.send(NodeRequest::View { linearizable: true, reply }).await.ok()?;
    let ledger = answer.await.ok()?.ledger;
    let filter = JobFilter {
        class: Some(CLASS.to_owned()),
        labels: vec![(LABEL.to_owned(), id)],
        ..JobFilter::default()
    };
    let mut below = None;
    loop {
        let page =
            storage::list_jobs(ledger.clone(), node.history.now(), filter.clone(), below, 1).await.ok()?;
        if !page.jobs.is_empty() || page.next.is_none() {
            return Some(!page.jobs.is_empty());
        }
        below = page.next;
    }
}

/// Starts the callbacks to ReCodEx's front end, if one is named. Deliveries are reported as requests, like those from HTTP.
pub(super) fn open_callbacks(context: &NodeContext, handle: &Handle) -> Option<CallbackFeed> {
    let (front_end, requests) =
        (context.settings.recodex.as_ref()?.notifier.as_ref()?, context.handle.requests.clone());
    let delivered = move |number| {
        // The answer is not needed: a callback that stays pending is reported again, also if the request queue is full now.
        let (request, (reply, _)) =
            (Request::Recodex(RecodexCommand::Delivered { number }), oneshot::channel());
        let _ = requests.try_send(NodeRequest::Request { request, with_job: false, reply });
    };
    CallbackFeed::open(handle, front_end, Box::new(delivered))
}

/// Returns the opened ports. If they failed to open and are not required, logs the error and returns `None`.
fn usable<T>(opened: Result<T, NodeError>, is_required: bool) -> Result<Option<T>, NodeError> {
    match opened {
        Err(error) if !is_required => {
            tracing::warn!(
                name: "recodex",
                "{error}. Nobody asked for ReCodEx here, so the node goes on without it"
            );
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

impl Driver {
    /// Handles messages from programs at the lab's ports.
    pub(crate) fn on_lab_events(&mut self, batch: LabBatch, inputs: &mut Vec<Input>) {
        for event in batch {
            if let Some(job) = self.lab.on_event(event, inputs) {
                self.observer.created(job);
                self.on_lab_request();
            }
        }
    }

    /// Handles messages from programs at ReCodEx's ports.
    pub(crate) fn on_recodex_events(
        &mut self,
        batch: RecodexBatch,
        core: &NodeCore,
        inputs: &mut Vec<Input>,
    ) {
        let Some(recodex) = &mut self.recodex else { return };
        let cluster = ClusterSnapshot { ledger: core.ledger(), roster: core.roster() };
        let jobs = batch.into_iter().filter_map(|event| recodex.on_event(event, cluster, inputs));
        jobs.for_each(|job| self.observer.created(job));
    }

    /// Returns when the next request of a front end times out. `None` if no request waits.
    pub(crate) fn recodex_deadline(&self) -> Option<Instant> {
        self.recodex.as_ref().and_then(RecodexPorts::deadline)
    }

    /// Rejects requests of front ends that waited too long for a decision, and withdraws their jobs.
    pub(crate) fn reject_overdue(&mut self, inputs: &mut Vec<Input>) {
        self.recodex.iter_mut().for_each(|recodex| recodex.reject_overdue(inputs));
    }

    /// Returns the progress that ReCodEx workers report.
    pub(crate) fn recodex_progress<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Progress> + 'a {
        self.recodex.iter().flat_map(|recodex| recodex.progress(ledger))
    }

    /// Passes a decision of the core to the port of its worker.
    pub(super) fn execute_attached(&mut self, worker: WorkerId, action: AttachedAction) {
        if let AttachedAction::Assign(dispatch) = &action {
            self.observer.logger.started(dispatch.attempt.job);
        }
        match (worker, &mut self.recodex) {
            (WorkerId::Lab(_), _) => self.lab.execute(worker, action),
            (WorkerId::Recodex(_), Some(recodex)) => recodex.execute(worker, action),
            (WorkerId::Recodex(_), None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_nobody_asked_for_may_stay_closed() {
        let log = logdb::diagnostics::shared_log();
        let is_told =
            || log.after(0, usize::MAX).iter().any(|line| line.message.contains("the port is taken"));
        let taken = || Err::<(), _>(NodeError::Fatal("the port is taken".to_string()));
        assert!(usable(taken(), true).is_err() && !is_told());
        assert!(matches!(usable(taken(), false), Ok(None)));
        assert!(is_told());
        assert!(matches!(usable(Ok(()), false), Ok(Some(()))));
    }
}
