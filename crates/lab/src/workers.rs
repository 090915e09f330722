//! Lab workers connected to this node: their connections and the attempts they hold.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use broker::{OutgoingMessage, PortSide, RoutingId};
use bytes::Bytes;
use node_core::{AttachedEvent, Input, WorkerId};
use protocol::limits::{CLASS_BYTES, OUTPUT_BYTES};
use protocol::{AttemptRef, Dispatch, FailureReason, JobId, Outcome};

use crate::peers::{Peers, display_name};
use crate::registry::WorkerRegistry;
use crate::wire;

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
}

#[derive(Debug)]
struct LabWorkerSession {
    peer: RoutingId,
    identity: Bytes,
    class: String,
    /// True if the worker registered in an earlier run of this node and may still work on an old attempt. Its first attempt in
    /// this run then carries the job's id instead of the client's name, so that an old result is not taken for the new one.
    from_earlier_run: bool,
    assigned: Option<(AttemptRef, Bytes)>,
}

impl LabWorkerSessions {
    pub(super) fn open(data: &Path, log: &logdb::Log) -> Self {
        let (sessions, by_peer, disconnected) = Default::default();
        Self {
            peers: Peers::new(log),
            registry: WorkerRegistry::open(data),
            sessions,
            by_peer,
            last_id: 0,
            disconnected,
        }
    }

    /// Handles a new connection. A worker registers only once. If its identity is known, it
    /// keeps its class or the attempt it holds.
    pub(super) fn opened(&mut self, peer: RoutingId, identity: Bytes, inputs: &mut Vec<Input>) {
        self.peers.opened(peer.clone(), identity.clone());
        if identity.is_empty() {
            return;
        }
        let mut sessions = self.sessions.iter_mut();
        if let Some((id, session)) =
            sessions.find(|(id, session)| session.identity == identity && self.disconnected.contains(id))
        {
            session.peer = peer.clone();
            self.disconnected.remove(id);
            self.by_peer.insert(peer, *id);
        } else if let Some(class) = self.registry.connected(&identity) {
            self.attach(peer, identity, class, true, inputs);
        }
    }

    /// Handles the end of a connection. A worker that holds an attempt may reconnect and return the result.
    pub(super) fn closed(&mut self, peer: &RoutingId, inputs: &mut Vec<Input>) {
        self.peers.closed(peer);
        let Some(id) = self.by_peer.remove(peer) else { return };
        inputs.push(Input::Attached(id, AttachedEvent::Disconnected));
        if self.sessions.get(&id).is_some_and(|session| session.assigned.is_some()) {
            self.disconnected.insert(id);
        } else {
            self.end_session(id);
        }
    }

    /// Removes a disconnected worker. It keeps its class if it returns.
    fn end_session(&mut self, id: WorkerId) {
        self.disconnected.remove(&id);
        if let Some(session) = self.sessions.remove(&id) {
            self.registry.disconnected(&session.identity, &session.class);
        }
    }

    /// Removes a worker that could not be reached with an attempt.
    pub(super) fn delivery_failed(&mut self, peer: &RoutingId, inputs: &mut Vec<Input>) {
        let Some(id) = self.by_peer.remove(peer) else { return };
        inputs.push(Input::Attached(id, AttachedEvent::Disconnected));
        if let Some(session) = self.sessions.remove(&id) {
            self.registry.forget(&session.identity, &session.class);
        }
    }

    /// Handles a worker's registration: the worker is free.
    pub(super) fn on_registration(
        &mut self,
        peer: &RoutingId,
        class: Bytes,
        closed: &BTreeSet<String>,
        inputs: &mut Vec<Input>,
    ) {
        let Some(class) = self.allowed(peer, &class, closed) else { return };
        let identity = self.peers.identity(peer);
        self.peers.info(None, "REGISTERING Worker", &identity, &class);
        self.release_name(peer, &identity, inputs);
        self.attach(peer.clone(), identity, class, false, inputs);
    }

    /// Handles a worker's result, however late. The worker is free afterwards.
    pub(super) fn on_result(
        &mut self,
        peer: &RoutingId,
        client: &Bytes,
        text: Bytes,
        class: Bytes,
        closed: &BTreeSet<String>,
        inputs: &mut Vec<Input>,
    ) {
        let Some(class) = self.allowed(peer, &class, closed) else { return };
        let identity = self.peers.identity(peer);
        if let Some(worker) = self.by_peer.get(peer)
            && let Some(session) = self.sessions.get_mut(worker)
            && session.assigned.take().is_some_and(|(_, given_for)| given_for == client)
        {
            session.class.clone_from(&class);
            self.peers.info(None, "QUEUEING Worker", &identity, &class);
            inputs.push(Input::Attached(*worker, AttachedEvent::Done(outcome(text), Some(class))));
        } else {
            // The attempt is from an earlier run of this node, or another worker has the same
            // identity. The result is not needed here.
            self.attach(peer.clone(), identity, class, false, inputs);
        }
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
        self.peers.info(job, "UNQUEUEING Worker", &session.identity, class);
        self.peers.info(job, "TO Worker", &session.identity, class);
        self.peers.info(job, "TOUT HANDLER", &session.identity, "");
        let client = match std::mem::take(&mut session.from_earlier_run) {
            true => Bytes::from(dispatch.attempt.job.to_string()),
            false => client,
        };
        session.assigned = Some((dispatch.attempt, client.clone()));
        let frames = wire::job_frames(client, dispatch.spec.payload.clone());
        Some(OutgoingMessage { side: PortSide::Workers, to: session.peer.clone(), frames })
    }

    /// Logs that a worker has exceeded its time window. The job is then offered to other workers too.
    pub(super) fn on_late(&mut self, id: WorkerId, attempt: AttemptRef) {
        if let Some(session) = self.sessions.get(&id) {
            self.peers.info(Some(attempt.job), "TOUT EXPIRED", &session.identity, &session.class);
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
            let name = display_name(&session.identity);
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
            .filter(|(_, session)| session.identity == *identity && session.peer != *peer);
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

    fn attach(
        &mut self,
        peer: RoutingId,
        identity: Bytes,
        class: String,
        from_earlier_run: bool,
        inputs: &mut Vec<Input>,
    ) {
        self.peers.info(None, "QUEUEING Worker", &identity, &class);
        let id = *self.by_peer.entry(peer.clone()).or_insert_with(|| {
            self.last_id += 1;
            WorkerId::Lab(self.last_id)
        });
        if let Some(previous) = self.sessions.get(&id) {
            self.registry.forget(&previous.identity, &previous.class);
        }
        self.registry.remember(&identity, &class);
        inputs.push(Input::Attached(id, AttachedEvent::Free(class.clone())));
        let session = LabWorkerSession { peer, identity, class, from_earlier_run, assigned: None };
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
