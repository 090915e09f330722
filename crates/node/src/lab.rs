//! Ports for unmodified programs of a client-broker-worker lab. Clients connect to port 9998 and workers to port
//! 9999, at any node. It need not be the leader.
//!
//! ```text
//! client ══ROUTER══▶ port ─ request ──────▶ clients ─ a submission ─▶ the leader … the job ends ─ reply ─▶ client
//! worker ══ROUTER══▶ port ─ registration ─▶ workers ─ free ─▶ the node core's Worker ─ an attempt ─▶ worker
//!                           result ───────▶         ─ done ▶
//! ```
//! A client's request becomes an ordinary job: a majority of the voters has it on disk before any worker gets it. This node keeps
//! the request until the job has ended, also when the leader changes, so a client gets one reply. Open requests and connected
//! workers do not survive the end of this run.
//!
//! **Decides:** nothing about jobs. It maps routing ids to clients and workers, decodes
//! messages, and checks which classes they may name.

mod clients;
mod lab_log;
mod registry;
mod wire;
mod workers;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker::{PortError, PortOptions, PortSide, RouterPorts};
use master::Ledger;
use node_core::{Input, LabWorkerId, NodeCore};
use protocol::{AttemptRef, Dispatch, Job, JobId, Request};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use worker::RequestOutcome;

use self::clients::LabClients;
use self::wire::{LabCodec, LabMessage, rules};
use self::workers::LabWorkerSessions;
use crate::lab::lab_log::LabLog;
use crate::settings::Settings;

/// Event from the lab's ports.
pub(crate) type LabEvent = broker::PortEvent<LabMessage>;
/// Such events of one connection.
pub(crate) type LabBatch = broker::PortBatch<LabMessage>;

/// Count of messages that the lab's ports dropped, over all runs of this process. Used for metrics.
#[derive(Clone, Debug, Default)]
pub struct LabStats(Arc<AtomicU64>);

impl LabStats {
    /// Returns the number of messages that do not follow the lab's protocol.
    #[must_use]
    pub fn unreadable(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Both ports during one run of the node.
pub(crate) struct LabPorts {
    ports: RouterPorts,
    clients: LabClients,
    workers: LabWorkerSessions,
    stats: LabStats,
}

impl LabPorts {
    /// Opens the ports. Their events are sent to `inbox`.
    pub(crate) fn open(
        handle: &Handle,
        settings: &Settings,
        data: &Path,
        log: &logdb::Log,
        stats: LabStats,
        inbox: mpsc::Sender<LabBatch>,
    ) -> Result<Self, PortError> {
        let log = LabLog(log.clone());
        let address = |port: u16| format!("{}:{port}", settings.listen_host);
        let (clients, workers) = (address(settings.clients_port), address(settings.workers_port));
        let options = PortOptions { clients, workers, rules, outward: None };
        let ports = RouterPorts::open(handle, options, LabCodec::default(), inbox)?;
        // The lab's original broker writes this line once, without name and class.
        log.info(None, "CONNECTED", b"", "");
        let workers = LabWorkerSessions::open(data, log.clone());
        let clients = LabClients::new(log, settings.lab.allow.clone());
        Ok(Self { ports, clients, workers, stats })
    }

    /// Handles an event from the ports. `next_request_id` returns a new request id for each request. Returns the id of the new
    /// job, if the event is a request that becomes one.
    pub(crate) fn on_event(
        &mut self,
        event: LabEvent,
        closed: &BTreeSet<String>,
        mut next_request_id: impl FnMut() -> u64,
        inputs: &mut Vec<Input>,
    ) -> Option<JobId> {
        match event {
            LabEvent::Opened { side: PortSide::Clients, peer, identity } => {
                self.clients.opened(peer, identity)
            }
            LabEvent::Opened { side: PortSide::Workers, peer, identity } => {
                self.workers.opened(peer, identity, inputs)
            }
            LabEvent::Closed { side: PortSide::Clients, peer } => self.clients.closed(&peer),
            LabEvent::Closed { side: PortSide::Workers, peer } => self.workers.closed(&peer, inputs),
            LabEvent::Undelivered { side: PortSide::Workers, peer } => {
                self.workers.delivery_failed(&peer, inputs)
            }
            LabEvent::Undelivered { side: PortSide::Clients, .. } => {}
            LabEvent::Message { peer, message: said } => match said {
                LabMessage::Unreadable(side) => {
                    self.stats.0.fetch_add(1, Ordering::Relaxed);
                    match side {
                        PortSide::Clients => self.clients.unreadable(&peer),
                        PortSide::Workers => self.workers.unreadable(&peer),
                    }
                }
                LabMessage::Request(request) => {
                    let job = request.job;
                    match self.clients.on_request(request, closed) {
                        Ok(request) => {
                            let request_id = next_request_id();
                            self.clients.add_request_id(request_id, job);
                            inputs.push(Input::Request { request_id, request });
                            return Some(job);
                        }
                        Err(message) => self.ports.send(message),
                    }
                }
                LabMessage::Registration { class } => {
                    self.workers.on_registration(&peer, class, closed, inputs)
                }
                LabMessage::Result { client, text, class } => {
                    self.workers.on_result(&peer, &client, text, class, closed, inputs);
                }
            },
        }
        None
    }

    /// Handles the outcome of a request. Returns true if the request id belongs to a lab client.
    pub(crate) fn on_outcome(&mut self, request_id: u64, outcome: &RequestOutcome) -> bool {
        let (is_mine, message) = self.clients.on_outcome(request_id, outcome);
        message.into_iter().for_each(|message| self.ports.send(message));
        is_mine
    }

    /// Handles a changed job. If the job has ended, its client gets the reply.
    pub(crate) fn on_job_changed(&mut self, job: &Job) {
        if job.state.is_terminal() {
            self.workers.on_job_ended(job.id);
        }
        let message = self.clients.on_job_changed(job);
        message.into_iter().for_each(|message| self.ports.send(message));
    }

    /// Checks all open jobs after the ledger has been replaced by a snapshot, which reports no single changes.
    pub(crate) fn recheck_jobs(&mut self, ledger: &Ledger) {
        for id in self.clients.open_jobs().chain(self.workers.held_jobs()).collect::<BTreeSet<_>>() {
            if let Some(job) = ledger.job(id) {
                self.on_job_changed(&job);
            }
        }
    }

    /// Returns true if the outcome of some requests is unknown, so that they must be sent again.
    pub(crate) fn has_undecided(&self) -> bool {
        self.clients.has_undecided()
    }

    /// Returns the requests with unknown outcome, each with a new request id.
    pub(crate) fn retry_requests(&mut self, mut next_request_id: impl FnMut() -> u64) -> Vec<(u64, Request)> {
        let undecided = self.clients.take_undecided();
        let retries = undecided.into_iter().map(|(job, request)| {
            let request_id = next_request_id();
            self.clients.add_request_id(request_id, job);
            (request_id, request)
        });
        retries.collect()
    }

    /// Sends an attempt to a lab worker, as decided by the node core.
    pub(crate) fn assign(&mut self, worker: LabWorkerId, dispatch: &Dispatch) {
        let client = self.clients.name_for(dispatch);
        if let Some(message) = self.workers.assign(worker, dispatch, client) {
            self.ports.send(message);
        }
    }

    /// Logs that a lab worker has exceeded its time window. The job is then offered to other workers too.
    pub(crate) fn on_late(&mut self, worker: LabWorkerId, attempt: AttemptRef) {
        self.workers.on_late(worker, attempt);
    }

    /// Forgets a lab worker, because this node already has the most that it may have. It gets no jobs.
    pub(crate) fn too_many(&mut self, worker: LabWorkerId) {
        self.workers.too_many(worker);
    }

    /// Closes the ports at once.
    pub(crate) fn close(self) {
        self.ports.close();
    }
}

/// Returns the classes that lab programs must not name: classes that some node serves but no operator opened to the lab.
pub(crate) fn closed_classes(core: &NodeCore) -> Arc<BTreeSet<String>> {
    let offers = || core.roster().iter().map(|line| &line.offer);
    let mut closed: BTreeSet<String> = ["sh", "python"].map(String::from).into();
    closed.extend(
        offers().flat_map(|offer| {
            offer.classes.iter().filter(|class| !offer.is_open_without_token(class)).cloned()
        }),
    );
    let open: BTreeSet<&String> = offers()
        .flat_map(|offer| offer.classes.iter().filter(|class| offer.is_open_without_token(class)))
        .collect();
    closed.retain(|class| !open.contains(class));
    Arc::new(closed)
}

#[cfg(test)]
mod tests;
