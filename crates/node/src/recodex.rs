//! Ports for ReCodEx: its front ends request evaluations at one port, its workers register at the other. Both work at any node,
//! which need not be the leader. The node also connects to ReCodEx's monitor and sends it the progress of evaluations.
//!
//! ```text
//! front end ══▶ eval ─▶ clients ─ a submission ─▶ the leader … decided ─▶ accept | reject
//!                           └─ no decision in time: it is withdrawn ─▶ reject, and the job never exists
//! worker ══▶ init ─▶ workers ─ registered ─▶ the node core's Worker ─ an evaluation ─▶ eval
//!            done ─▶         ─ done ───────▶
//!            progress ──────────────────────────────────▶ monitor
//! done of an evaluation that no ledger knows ────────────▶ front end (`earlier_results`)
//! facts of the ledger ─ on the leader only ──────────────▶ monitor (ABORTED, FAILED)
//! ```
//! An evaluation is an ordinary job: a majority of the voters has it on disk before its front end receives `accept`. Requests and
//! registrations do not survive the end of this run. A worker that registers again says which evaluation it is working on.
//!
//! **Decides:** nothing about jobs. It maps routing ids to peers, decodes messages, and
//! decides when a front end has waited too long.

pub(crate) mod actions;
mod clients;
mod commands;
mod earlier_results;
mod freeze;
mod monitor;
mod wire;
mod workers;

use std::time::Instant;

use broker::{OutgoingMessage, PortError, PortOptions, PortSide, RouterPorts};
use bytes::Bytes;
use master::Ledger;
use node_core::{Input, RecodexWorkerId};
use protocol::{AttemptRef, Dispatch, FactKind, JobId, Progress};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use self::clients::FrontEnds;
use self::wire::{RecodexCodec, RecodexMessage, rules};
use self::workers::RecodexWorkerSessions;
use crate::handle::NodeHandle;
use crate::recodex::actions::{ClusterSnapshot, PortActions, RecodexLog};
use crate::settings::RecodexSettings;
use commands::PendingCommands;
use earlier_results::{EarlierContext, EarlierResults};

/// Event from ReCodEx's ports.
pub(crate) type RecodexEvent = broker::PortEvent<RecodexMessage>;
/// Such events of one connection.
pub(crate) type RecodexBatch = broker::PortBatch<RecodexMessage>;

/// Both ports during one run of the node. Dropping this value closes them at once.
pub(crate) struct RecodexPorts {
    ports: RouterPorts,
    clients: FrontEnds,
    workers: RecodexWorkerSessions,
    commands: PendingCommands,
    /// `None` if no front end is configured for notifications.
    earlier_results: Option<EarlierResults>,
    has_monitor: bool,
}

impl RecodexPorts {
    /// Opens the ports. Their events are sent to `inbox`. `node` gives access to the cluster's state.
    pub(crate) fn open(
        handle: &Handle,
        settings: &RecodexSettings,
        log: &logdb::Log,
        node: &NodeHandle,
        inbox: mpsc::Sender<RecodexBatch>,
    ) -> Result<Self, PortError> {
        let address = |(host, port): &(String, u16)| format!("{host}:{port}");
        let options = PortOptions {
            clients: address(&settings.clients),
            workers: address(&settings.workers),
            rules,
            outward: settings.monitor.as_ref().map(|(host, port)| format!("tcp://{host}:{port}")),
        };
        let ports = RouterPorts::open(handle, options, RecodexCodec, inbox)?;
        let log = RecodexLog(log.clone());
        let notify = settings.notifier.is_some();
        let clients = FrontEnds::new(log.clone(), notify, settings.max_request_failures);
        let workers = RecodexWorkerSessions::new(log.clone(), notify);
        let earlier_results = settings.notifier.clone().map(|front_end| {
            let (requests, history) = (node.requests.clone(), node.history.clone());
            EarlierResults::open(handle, EarlierContext { front_end, requests, history }, log)
        });
        let has_monitor = settings.monitor.is_some();
        Ok(Self {
            ports,
            clients,
            workers,
            commands: PendingCommands::default(),
            earlier_results,
            has_monitor,
        })
    }

    /// Handles an event from the ports. `next_request_id` returns a new request id for each request. Returns the id
    /// of the new job, if the event requests one.
    pub(crate) fn on_event(
        &mut self,
        event: RecodexEvent,
        cluster: ClusterSnapshot<'_>,
        next_request_id: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) -> Option<JobId> {
        let mut actions = PortActions::default();
        let mut job = None;
        match event {
            RecodexEvent::Opened { side: PortSide::Clients, peer, .. } => self.clients.opened(peer),
            RecodexEvent::Opened { side: PortSide::Workers, peer, .. } => self.workers.opened(peer),
            RecodexEvent::Closed { side: PortSide::Clients, peer } => self.clients.closed(&peer),
            RecodexEvent::Closed { side: PortSide::Workers, peer } => {
                self.workers.closed(&peer, &mut actions)
            }
            RecodexEvent::Undelivered { side: PortSide::Workers, peer } => {
                self.workers.delivery_failed(&peer, &mut actions)
            }
            RecodexEvent::Undelivered { side: PortSide::Clients, .. } => {}
            RecodexEvent::Message { peer, message: RecodexMessage::FrontEnd { message, at } } => {
                let has_room = self.commands.has_room();
                job = self.clients.on_message(
                    peer,
                    message,
                    at,
                    has_room,
                    cluster,
                    next_request_id,
                    &mut actions,
                );
            }
            RecodexEvent::Message { peer, message: RecodexMessage::Worker(message) } => {
                self.workers.on_message(&peer, message, cluster.ledger, &mut actions);
            }
        }
        self.execute(actions, next_request_id, inputs);
        job
    }

    /// Handles the outcome of a request. Returns true if the request id belongs to these ports.
    pub(crate) fn on_outcome(&mut self, request_id: u64, outcome: &crate::requests::RequestOutcome) -> bool {
        let mut actions = PortActions::default();
        let is_mine = self.clients.on_outcome(request_id, outcome, &mut actions)
            || self.commands.on_outcome(request_id, outcome);
        actions.commands.drain(..).for_each(|command| self.commands.retry_later(command));
        self.send(actions.messages, actions.monitor_messages);
        is_mine
    }

    /// Returns the time at which [`RecodexPorts::reject_overdue`] must run next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.clients.deadline()
    }

    /// Rejects and withdraws evaluations that have no verdict in time.
    pub(crate) fn reject_overdue(
        &mut self,
        now: Instant,
        next_request_id: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) {
        let mut actions = PortActions::default();
        self.clients.reject_overdue(now, next_request_id, &mut actions);
        self.execute(actions, next_request_id, inputs);
    }

    /// Returns the commands whose outcome is unknown, each with a new request id. To be called once a second.
    pub(crate) fn resend_commands(&mut self, next_request_id: &mut dyn FnMut() -> u64) -> Vec<Input> {
        self.commands.resend(next_request_id)
    }

    /// Sends an evaluation to a worker, as decided by the node core.
    pub(crate) fn assign(&mut self, worker: RecodexWorkerId, dispatch: &Dispatch) {
        let message = self.workers.assign(worker, dispatch);
        message.into_iter().for_each(|message| self.ports.send(message));
    }

    /// Removes a worker that the node core has given up.
    pub(crate) fn remove_worker(&mut self, worker: RecodexWorkerId, attempt: Option<AttemptRef>) {
        self.workers.give_up(worker, attempt);
    }

    /// Rejects a worker or registration, because there are too many.
    pub(crate) fn too_many(&mut self, worker: RecodexWorkerId) {
        self.workers.too_many(worker);
    }

    /// Tells the monitor about a fact that no worker reports. Must be called on the leader only.
    pub(crate) fn on_fact(&self, what: &FactKind, ledger: &Ledger) {
        if self.has_monitor
            && let Some(message) = monitor::of_fact(what, ledger)
        {
            self.ports.send_outward(monitor::addressed(message));
        }
    }

    /// Returns the progress that workers have reported.
    pub(crate) fn progress<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Progress> + 'a {
        self.workers.progress(ledger)
    }

    fn execute(
        &mut self,
        actions: PortActions,
        next_request_id: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) {
        let PortActions { messages, monitor_messages, inputs: more, commands, earlier_results } = actions;
        if let Some(results) = &self.earlier_results {
            earlier_results.iter().for_each(|(id, outcome)| results.report(id, outcome));
        }
        self.send(messages, monitor_messages);
        inputs.extend(more);
        inputs.extend(
            commands.into_iter().filter_map(|command| self.commands.send(command, next_request_id())),
        );
    }

    fn send(&self, messages: Vec<OutgoingMessage>, monitor_messages: Vec<Vec<Bytes>>) {
        messages.into_iter().for_each(|message| self.ports.send(message));
        if self.has_monitor {
            monitor_messages
                .into_iter()
                .for_each(|message| self.ports.send_outward(monitor::addressed(message)));
        }
    }
}

#[cfg(test)]
mod tests;
