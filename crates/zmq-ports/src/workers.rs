//! Lab workers connected to this node: their connections and the attempts they hold.

mod reconnect;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use broker::{OutgoingMessage, PortSide, RoutingId};
use bytes::Bytes;
use node_core::{AttachedEvent, Input, WorkerId};
use protocol::limits::{CLASS_BYTES, OUTPUT_BYTES};
use protocol::{AttemptRef, Dispatch, FailureReason, JobId, Outcome};

use crate::peers::{Peers, display_name};
use crate::registry::{WaitingWorker, WorkerRegistry};
use crate::wire::{self, LabWorkerMessage};

/// All lab workers of one node.
#[derive(Debug)]
pub(super) struct LabWorkerSessions {
    pub(super) peers: Peers,
    registry: WorkerRegistry,
    sessions: BTreeMap<WorkerId, LabWorkerSession>,
    by_peer: BTreeMap<RoutingId, WorkerId>,
    last_id: u64,
    /// Disconnected workers that hold an attempt.
    disconnected: BTreeSet<WorkerId>,
    /// Connections that have the identity of an earlier one and have sent nothing yet, with their age in seconds.
    silent: BTreeMap<RoutingId, u64>,
}

#[derive(Debug)]
struct LabWorkerSession {
    peer: RoutingId,
    worker: WaitingWorker,
    /// True if the worker may still work on an old attempt, such as one of an earlier run of this node. Its next attempt
    /// then carries the job's id instead of the client's name, so that an old result is not taken for the new one.
    may_be_busy: bool,
    assigned: Option<(AttemptRef, Bytes)>,
    /// The time window of that attempt has ended.
    is_late: bool,
    /// The id under which the worker held an attempt on its previous connection, and the client that its result would name.
    previous: Option<(WorkerId, Bytes)>,
}

impl LabWorkerSession {
    fn new(peer: RoutingId, worker: WaitingWorker, may_be_busy: bool) -> Self {
        Self { peer, worker, may_be_busy, assigned: None, is_late: false, previous: None }
    }

    fn works_for(&self, client: &Bytes) -> bool {
        self.assigned.as_ref().is_some_and(|(_, given_for)| given_for == client)
    }
}

impl LabWorkerSessions {
    pub(super) fn open(data: &Path, log: &logdb::Log) -> Self {
        let (sessions, by_peer, disconnected, silent) = Default::default();
        Self {
            peers: Peers::new(log),
            registry: WorkerRegistry::open(data),
            sessions,
            by_peer,
            last_id: 0,
            disconnected,
            silent,
        }
    }

    /// Handles a new connection. A worker registers only once. If its identity is known, it
    /// keeps its class or the attempt it holds.
    pub(super) fn opened(&mut self, peer: RoutingId, identity: Bytes, inputs: &mut Vec<Input>) {
        self.peers.opened(peer.clone(), identity.clone());
        if !identity.is_empty() {
            self.recognize(peer, &identity, inputs);
        }
    }

    /// Handles the end of a connection. A worker that holds an attempt may reconnect and return the result.
    pub(super) fn closed(&mut self, peer: &RoutingId, inputs: &mut Vec<Input>) {
        self.disconnect(peer, inputs);
        self.peers.closed(peer);
    }

    /// Disconnects a worker that could not be reached with an attempt.
    pub(super) fn delivery_failed(&mut self, peer: &RoutingId, inputs: &mut Vec<Input>) {
        if let Some(session) = self.by_peer.get(peer).and_then(|id| self.sessions.get_mut(id)) {
            session.assigned = None;
        }
        self.disconnect(peer, inputs);
    }

    fn disconnect(&mut self, peer: &RoutingId, inputs: &mut Vec<Input>) {
        self.silent.remove(peer);
        let Some(id) = self.by_peer.remove(peer) else { return };
        inputs.push(Input::Attached(id, AttachedEvent::Disconnected));
        if self.sessions.get(&id).is_some_and(|session| session.assigned.is_some()) {
            self.disconnected.insert(id);
        } else {
            self.end_session(id);
        }
        self.hand_over(&self.peers.identity(peer), inputs);
    }

    /// Removes a disconnected worker. It keeps its class if it returns.
    fn end_session(&mut self, id: WorkerId) {
        self.disconnected.remove(&id);
        if let Some(session) = self.sessions.remove(&id) {
            self.registry.disconnected(&session.worker);
        }
    }

    /// Handles a worker's registration, or its result, however late. The worker is free afterwards.
    pub(super) fn on_message(
        &mut self,
        peer: &RoutingId,
        tags: Vec<Bytes>,
        message: LabWorkerMessage,
        closed: &BTreeSet<String>,
        inputs: &mut Vec<Input>,
    ) {
        let was_silent = self.silent.remove(peer).is_some();
        let (LabWorkerMessage::Registration { class } | LabWorkerMessage::Result { class, .. }) = &message;
        let Some(class) = self.allowed(peer, class, closed) else { return };
        let worker = WaitingWorker { identity: self.peers.identity(peer), class, tags };
        match message {
            LabWorkerMessage::Registration { .. } => {
                self.peers.info(None, "REGISTERING Worker", &worker.identity, &worker.class);
                self.release_name(peer, &worker.identity, inputs);
                // A restarted worker registers again with the same identity, which replaces its old entry.
                self.registry.take_disconnected(&worker.identity);
                self.attach(LabWorkerSession::new(peer.clone(), worker, false), None, inputs);
            }
            LabWorkerMessage::Result { client, text, .. } => {
                if was_silent {
                    self.claim_attempt(peer, &worker.identity, &client);
                }
                self.on_result(peer, worker, &client, text, inputs);
            }
        }
    }

    fn on_result(
        &mut self,
        peer: &RoutingId,
        worker: WaitingWorker,
        client: &Bytes,
        text: Bytes,
        inputs: &mut Vec<Input>,
    ) {
        let session = self.by_peer.get(peer).and_then(|id| self.sessions.get(id));
        let is_current = session.is_some_and(|session| session.works_for(client));
        let may_be_busy = !is_current && session.is_some_and(|session| session.assigned.is_some());
        let interim = if is_current { None } else { self.restore_previous(peer, client) };
        // Any other result is from an earlier run of this node, or for another worker with the same identity. It is not needed here.
        let result = (is_current || interim.is_some()).then(|| outcome(text));
        self.attach(LabWorkerSession::new(peer.clone(), worker, may_be_busy), result, inputs);
        inputs.extend(interim.map(|id| Input::Attached(id, AttachedEvent::Disconnected)));
    }

    /// Assigns an attempt to a worker and returns the message for it. Returns `None` if the worker is gone.
    pub(super) fn assign(
        &mut self,
        id: WorkerId,
        dispatch: &Dispatch,
        client: Bytes,
    ) -> Option<OutgoingMessage> {
        let session = self.sessions.get_mut(&id)?;
        let (job, class) = (Some(dispatch.attempt.job), &dispatch.spec.class);
        self.peers.info(job, "UNQUEUEING Worker", &session.worker.identity, class);
        self.peers.info(job, "TO Worker", &session.worker.identity, class);
        self.peers.info(job, "TOUT HANDLER", &session.worker.identity, "");
        let client = match std::mem::take(&mut session.may_be_busy) {
            true => Bytes::from(dispatch.attempt.job.to_string()),
            false => client,
        };
        session.assigned = Some((dispatch.attempt, client.clone()));
        let frames = wire::job_frames(&session.worker.tags, client, dispatch.spec.payload.clone());
        Some(OutgoingMessage { side: PortSide::Workers, to: session.peer.clone(), frames })
    }

    /// Logs that a worker has exceeded its time window. The job is then offered to other workers too.
    pub(super) fn on_late(&mut self, id: WorkerId, attempt: AttemptRef) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.is_late = session.assigned.as_ref().is_some_and(|(held, _)| *held == attempt);
            self.peers.info(
                Some(attempt.job),
                "TOUT EXPIRED",
                &session.worker.identity,
                &session.worker.class,
            );
        }
    }

    /// Returns the jobs whose attempts lab workers hold.
    pub(super) fn held_jobs(&self) -> impl Iterator<Item = JobId> + '_ {
        self.sessions.values().filter_map(|session| session.assigned.as_ref().map(|(attempt, _)| attempt.job))
    }

    /// Removes disconnected workers that hold an attempt of this ended job. Their results are no longer needed.
    pub(super) fn on_job_ended(&mut self, job: JobId) {
        self.end_disconnected(|held| held == job);
    }

    /// Removes disconnected workers whose job is over.
    pub(super) fn end_disconnected(&mut self, is_over: impl Fn(JobId) -> bool) {
        let has = |session: &LabWorkerSession| {
            session.assigned.as_ref().is_some_and(|(attempt, _)| is_over(attempt.job))
        };
        let has_ended = |id: &WorkerId| self.sessions.get(id).is_none_or(has);
        let over: Vec<WorkerId> = self.disconnected.iter().copied().filter(has_ended).collect();
        over.into_iter().for_each(|id| self.end_session(id));
    }

    pub(super) fn too_many(&mut self, id: WorkerId) {
        if let Some(session) = self.sessions.remove(&id) {
            self.by_peer.remove(&session.peer);
            let most = protocol::limits::LAB_WORKERS;
            let name = display_name(&session.worker.identity);
            self.peers.warn(&format!("worker {name} gets no jobs: {most} workers are attached already"));
        }
    }

    /// Releases the attempts of other connections with this identity, so that other workers get them too. The
    /// old connection may still return a result.
    fn release_name(&mut self, peer: &RoutingId, identity: &Bytes, inputs: &mut Vec<Input>) {
        if identity.is_empty() {
            return;
        }
        let others = self
            .sessions
            .iter()
            .filter(|(_, session)| session.worker.identity == *identity && session.peer != *peer);
        let mut is_shared = false;
        for (id, session) in others {
            is_shared |= !self.disconnected.contains(id);
            if session.assigned.is_some() {
                inputs.push(Input::Attached(*id, AttachedEvent::Disconnected));
            }
        }
        if is_shared {
            let name = display_name(identity);
            self.peers.warn(&format!("two peers call themselves {name}: both get jobs, each keeps its own"));
        }
    }

    /// Makes the worker of a connection free, with the result of its attempt if there is one.
    fn attach(&mut self, session: LabWorkerSession, result: Option<Outcome>, inputs: &mut Vec<Input>) {
        let class = session.worker.class.clone();
        self.peers.info(None, "QUEUEING Worker", &session.worker.identity, &class);
        let id = *self.by_peer.entry(session.peer.clone()).or_insert_with(|| {
            self.last_id += 1;
            WorkerId::Lab(self.last_id)
        });
        self.registry.remember(&session.worker, self.sessions.get(&id).map(|previous| &previous.worker));
        let event = match result {
            Some(outcome) => AttachedEvent::Done(outcome, Some(class)),
            None => AttachedEvent::Free(class),
        };
        inputs.push(Input::Attached(id, event));
        self.sessions.insert(id, session);
    }

    /// Returns the class as text. Returns `None` and logs a warning once if the class is invalid or not open to lab workers.
    fn allowed(&mut self, peer: &RoutingId, class: &Bytes, closed: &BTreeSet<String>) -> Option<String> {
        let good = std::str::from_utf8(class).ok().filter(|class| class.len() <= CLASS_BYTES);
        let open = good.filter(|class| !closed.contains(*class));
        if open.is_none() {
            let why = if good.is_some() { "is a forbidden class" } else { "is no class" };
            self.peers.warn_once(peer, |name| {
                let class: String = display_name(class).chars().take(CLASS_BYTES).collect();
                format!("worker {name} gets no jobs: {class:?} {why}")
            });
        }
        open.map(str::to_owned)
    }
}

fn outcome(text: Bytes) -> Outcome {
    if text.len() > OUTPUT_BYTES {
        let bytes = text.len();
        return Outcome::failure(
            FailureReason::Exit,
            format!("the reply has {bytes} bytes, the limit is {OUTPUT_BYTES}"),
        );
    }
    Outcome::success(text)
}
