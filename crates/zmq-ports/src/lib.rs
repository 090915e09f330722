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
mod codec;
mod peers;
mod registry;
mod wire;
mod workers;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker::{OutgoingMessage, PortError, PortEvent, PortOptions, PortSide, RouterPorts};
use master::Ledger;
use node_core::{AttachedAction, Input, WorkerId};
use protocol::{Job, JobId, closed_classes};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use worker::RequestOutcome;

use clients::LabClients;
use codec::{LabCodec, LabMessage, rules};
use workers::LabWorkerSessions;

/// Events of one connection at the lab's ports.
pub type LabBatch = broker::PortBatch<LabMessage>;

/// What the ports need of their node.
pub struct LabOptions<'a> {
    /// `HOST:PORT` for clients.
    pub clients: String,
    /// `HOST:PORT` for workers.
    pub workers: String,
    /// Configured classes that clients may name.
    pub allow: BTreeSet<String>,
    /// The node's data folder.
    pub data: &'a Path,
    /// The node's log.
    pub log: &'a logdb::Log,
    /// Counts dropped messages.
    pub stats: LabStats,
    /// Requests to the node core get the ids after this one.
    pub last_request_id: u64,
}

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

/// Both ports during one run of the node. Dropping this value closes them at once.
pub struct LabPorts {
    ports: RouterPorts,
    clients: LabClients,
    workers: LabWorkerSessions,
    stats: LabStats,
    /// Classes that programs may not name, according to the newest roster.
    closed: BTreeSet<String>,
}

impl LabPorts {
    /// Opens the ports. Their events are sent to `inbox`.
    ///
    /// # Errors
    /// [`PortError`], naming the port.
    pub fn open(
        handle: &Handle,
        options: LabOptions<'_>,
        inbox: mpsc::Sender<LabBatch>,
    ) -> Result<Self, PortError> {
        let LabOptions { clients, workers, allow, data, log, stats, last_request_id } = options;
        let options = PortOptions { clients, workers, rules, outward: None };
        let ports = RouterPorts::open(handle, options, LabCodec::default(), inbox)?;
        // The lab's original broker writes this line once, without name and class.
        peers::Peers::new(log).info(None, "CONNECTED", b"", "");
        let (workers, clients) =
            (LabWorkerSessions::open(data, log), LabClients::new(log, allow, last_request_id));
        Ok(Self { ports, clients, workers, stats, closed: closed_classes(std::iter::empty()) })
    }

    /// Handles an event from the ports. Returns the id of the new job, if the event is a request that becomes one.
    pub fn on_event(&mut self, event: PortEvent<LabMessage>, inputs: &mut Vec<Input>) -> Option<JobId> {
        let Self { clients, workers, closed, .. } = self;
        match event {
            PortEvent::Opened { side: PortSide::Clients, peer, identity } => {
                clients.peers.opened(peer, identity)
            }
            PortEvent::Opened { side: PortSide::Workers, peer, identity } => {
                workers.opened(peer, identity, inputs)
            }
            PortEvent::Closed { side: PortSide::Clients, peer } => clients.closed(&peer),
            PortEvent::Closed { side: PortSide::Workers, peer } => workers.closed(&peer, inputs),
            PortEvent::Undelivered { side: PortSide::Workers, peer } => {
                workers.delivery_failed(&peer, inputs)
            }
            PortEvent::Undelivered { side: PortSide::Clients, .. } => {}
            PortEvent::Message { peer, message } => match message {
                LabMessage::Unreadable(side) => {
                    self.stats.0.fetch_add(1, Ordering::Relaxed);
                    let (peers, who, why) = match side {
                        PortSide::Clients => {
                            (&mut clients.peers, "client", "there is no empty one before the request")
                        }
                        PortSide::Workers => {
                            (&mut workers.peers, "worker", "neither a registration nor a result")
                        }
                    };
                    peers.warn_once(&peer, |name| format!("dropped frames of {who} {name}: {why}"));
                }
                LabMessage::Request(job, request) => match clients.on_request(peer, job, request, closed) {
                    Ok(input) => {
                        inputs.extend(input);
                        return Some(job);
                    }
                    Err(message) => self.ports.send(message),
                },
                LabMessage::Worker(tags, message) => workers.on_message(&peer, tags, message, closed, inputs),
            },
        }
        None
    }

    /// Handles the outcome of a request of these ports.
    pub fn on_outcome(&mut self, request_id: u64, outcome: &RequestOutcome) {
        let reply = self.clients.on_outcome(request_id, outcome);
        self.send(reply);
    }

    /// Handles a changed job. If the job has ended, its client gets the reply.
    pub fn on_job_changed(&mut self, job: &Job) {
        if job.state.is_terminal() {
            self.workers.on_job_ended(job.id);
        }
        let reply = self.clients.on_job_changed(job);
        self.send(reply);
    }

    /// Checks all open jobs after the ledger has been replaced by a snapshot, which reports no single changes.
    pub fn recheck_jobs(&mut self, ledger: &Ledger) {
        let jobs: BTreeSet<JobId> = self.clients.open_jobs().chain(self.workers.held_jobs()).collect();
        jobs.into_iter().filter_map(|id| ledger.job(id)).for_each(|job| self.on_job_changed(&job));
    }

    /// Sets the classes that programs may not name ([`closed_classes`]).
    pub fn set_closed_classes(&mut self, closed: BTreeSet<String>) {
        self.closed = closed;
    }

    /// Sets whether this node's ledger is old or empty. It could then miss the end of a job, so new requests wait like undecided ones.
    pub fn set_ledger_old(&mut self, is_old: bool) {
        self.clients.is_ledger_old = is_old;
    }

    /// Refuses all requests of clients from now on, because the node is ephemeral.
    pub fn refuse_clients(&mut self) {
        self.clients.is_ephemeral = true;
    }

    /// Removes disconnected workers whose attempts the node has given up. For a node that hears of no job's end.
    pub fn forget_lost_workers(&mut self, is_held: impl Fn(JobId) -> bool) {
        self.workers.end_disconnected(|job| !is_held(job));
    }

    /// Frees workers that have reconnected and whose jobs may have been lost on the way. To be called once a second.
    pub fn check_reconnected(&mut self) -> Vec<Input> {
        self.workers.check_reconnected()
    }

    /// Whether a client waits for a job, whose end only a ledger tells.
    #[must_use]
    pub fn needs_ledger(&self) -> bool {
        self.clients.open_jobs().next().is_some()
    }

    /// Returns the read that must be confirmed before undecided requests are repeated. To be called once a second.
    ///
    /// After the read, this node's ledger has everything that was decided meanwhile. A request whose job has ended by then is
    /// answered and not repeated, because the leader's ledger may have dropped the job and would accept it as a new one.
    pub fn begin_retry(&mut self) -> Option<Input> {
        self.clients.begin_retry()
    }

    /// Handles the end of that read.
    pub fn on_read(&mut self, is_confirmed: bool) {
        self.clients.on_read(is_confirmed);
    }

    /// Returns the requests to repeat, once after each confirmed read. To be called after all outputs of an iteration.
    pub fn take_retries(&mut self) -> Vec<Input> {
        self.clients.take_retries()
    }

    /// Executes a decision of the node core about a lab worker.
    pub fn execute(&mut self, worker: WorkerId, action: AttachedAction) {
        match action {
            AttachedAction::Assign(dispatch) => {
                let message = self.workers.assign(worker, &dispatch, self.clients.name_for(&dispatch));
                self.send(message);
            }
            AttachedAction::Late(attempt) => self.workers.on_late(worker, attempt),
            AttachedAction::Refused => self.workers.too_many(worker),
            // A lab worker is not given up while it is connected.
            AttachedAction::Lost(_) => {}
        }
    }

    fn send(&self, message: Option<OutgoingMessage>) {
        message.into_iter().for_each(|message| self.ports.send(message));
    }
}

#[cfg(test)]
mod tests;
