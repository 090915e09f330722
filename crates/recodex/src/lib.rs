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

mod actions;
pub mod callbacks;
mod clients;
mod codec;
mod commands;
mod earlier_results;
mod freeze;
mod monitor;
pub mod settings;
mod wire;
mod workers;

use std::time::Instant;

use broker::{PortError, PortEvent, PortOptions, PortSide, RouterPorts};
use master::Ledger;
use node_core::{AttachedAction, Input, WorkerId};
use protocol::{FactKind, JobId, Progress};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use worker::RequestOutcome;

pub use actions::ClusterSnapshot;
use actions::{PortActions, RecodexLog};
use clients::FrontEnds;
use codec::{RecodexCodec, RecodexMessage, rules};
use commands::PendingCommands;
use earlier_results::EarlierResults;
pub use earlier_results::EvaluationLookup;
use settings::RecodexSettings;
use workers::RecodexWorkerSessions;

/// Events of one connection at ReCodEx's ports.
pub type RecodexBatch = broker::PortBatch<RecodexMessage>;

/// Both ports during one run of the node. Dropping this value closes them at once.
pub struct RecodexPorts {
    ports: RouterPorts,
    clients: FrontEnds,
    workers: RecodexWorkerSessions,
    commands: PendingCommands,
    /// `None` if no front end is configured for notifications.
    earlier_results: Option<EarlierResults>,
    has_monitor: bool,
    /// Empty between two calls.
    actions: PortActions,
}

impl RecodexPorts {
    /// Opens the ports. Their events are sent to `inbox`. Requests to the node core get the ids after `last_request_id`.
    ///
    /// # Errors
    /// [`PortError`], naming the port.
    pub fn open(
        handle: &Handle,
        settings: &RecodexSettings,
        log: &logdb::Log,
        lookup: EvaluationLookup,
        last_request_id: u64,
        inbox: mpsc::Sender<RecodexBatch>,
    ) -> Result<Self, PortError> {
        let address = |(host, port): &(String, u16)| format!("{host}:{port}");
        let options = PortOptions {
            clients: address(&settings.clients),
            workers: address(&settings.workers),
            rules,
            outward: settings.monitor.as_ref().map(|(host, port)| format!("tcp://{host}:{port}")),
        };
        let (log, notify) = (RecodexLog(log.clone()), settings.notifier.is_some());
        Ok(Self {
            ports: RouterPorts::open(handle, options, RecodexCodec, inbox)?,
            clients: FrontEnds::new(log.clone(), notify, settings.max_request_failures),
            workers: RecodexWorkerSessions::new(log.clone(), notify),
            commands: PendingCommands::default(),
            earlier_results: settings
                .notifier
                .clone()
                .map(|front_end| EarlierResults::open(handle, front_end, lookup, log)),
            has_monitor: settings.monitor.is_some(),
            actions: PortActions { last_request_id, ..PortActions::default() },
        })
    }

    /// Handles an event from the ports. Returns the id of the new job, if the event requests one.
    pub fn on_event(
        &mut self,
        event: PortEvent<RecodexMessage>,
        cluster: ClusterSnapshot<'_>,
        inputs: &mut Vec<Input>,
    ) -> Option<JobId> {
        let Self { clients, workers, actions, .. } = self;
        let mut job = None;
        match event {
            PortEvent::Opened { side: PortSide::Clients, peer, .. } => clients.opened(peer),
            PortEvent::Opened { side: PortSide::Workers, peer, .. } => workers.opened(peer),
            PortEvent::Closed { side: PortSide::Clients, peer } => clients.closed(&peer),
            PortEvent::Closed { side: PortSide::Workers, peer } => workers.closed(&peer, actions),
            PortEvent::Undelivered { side: PortSide::Workers, peer } => {
                workers.delivery_failed(&peer, actions)
            }
            PortEvent::Undelivered { side: PortSide::Clients, .. } => {}
            PortEvent::Message { peer, message: RecodexMessage::FrontEnd { message, at } } => {
                job = clients.on_message(peer, message, at, self.commands.has_room(), cluster, actions);
            }
            PortEvent::Message { peer, message: RecodexMessage::Worker(message) } => {
                workers.on_message(&peer, message, cluster.ledger, actions);
            }
        }
        self.execute_actions(inputs);
        job
    }

    /// Handles the outcome of a request of these ports.
    pub fn on_outcome(&mut self, request_id: u64, outcome: &RequestOutcome) {
        self.clients.on_outcome(request_id, outcome, &mut self.actions);
        self.commands.on_outcome(request_id, outcome);
        self.commands.undecided.append(&mut self.actions.commands);
        self.send_messages();
    }

    /// Returns the time at which [`RecodexPorts::reject_overdue`] must run next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.clients.deadline()
    }

    /// Rejects and withdraws evaluations that have no verdict in time.
    pub fn reject_overdue(&mut self, inputs: &mut Vec<Input>) {
        self.clients.reject_overdue(Instant::now(), &mut self.actions);
        self.execute_actions(inputs);
    }

    /// Returns the commands whose outcome is unknown, each with a new request id. To be called once a second.
    pub fn resend_commands(&mut self) -> Vec<Input> {
        self.commands.resend(&mut self.actions);
        std::mem::take(&mut self.actions.inputs)
    }

    /// Executes a decision of the node core about a ReCodEx worker.
    pub fn execute(&mut self, worker: WorkerId, action: AttachedAction) {
        match action {
            AttachedAction::Assign(dispatch) => {
                self.actions.messages.extend(self.workers.assign(worker, &dispatch))
            }
            AttachedAction::Lost(attempt) => self.workers.give_up(worker, attempt),
            AttachedAction::Refused => self.workers.too_many(worker),
            // An evaluation has no time limit.
            AttachedAction::Late(_) => {}
        }
        self.send_messages();
    }

    /// Tells the monitor about a fact that no worker reports. Must be called on the leader only.
    pub fn on_fact(&mut self, what: &FactKind, ledger: &Ledger) {
        if self.has_monitor {
            self.actions.monitor_messages.extend(monitor::of_fact(what, ledger));
            self.send_messages();
        }
    }

    /// Returns the progress that workers have reported.
    pub fn progress<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Progress> + 'a {
        self.workers.progress(ledger)
    }

    fn execute_actions(&mut self, inputs: &mut Vec<Input>) {
        for (id, outcome) in self.actions.earlier_results.drain(..) {
            self.earlier_results.iter().for_each(|results| results.report(&id, &outcome));
        }
        self.send_messages();
        for command in std::mem::take(&mut self.actions.commands) {
            self.commands.send(command, &mut self.actions);
        }
        inputs.append(&mut self.actions.inputs);
    }

    /// Without a monitor, the ports drop the messages for it.
    fn send_messages(&mut self) {
        self.actions.messages.drain(..).for_each(|message| self.ports.send(message));
        self.actions
            .monitor_messages
            .drain(..)
            .for_each(|message| self.ports.send_outward(monitor::addressed(message)));
    }
}

#[cfg(test)]
mod tests;
