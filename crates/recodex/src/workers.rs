//! Workers registered at this node: their connections and the evaluations they hold.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use broker::{OutgoingMessage, PortSide, RoutingId};
use bytes::Bytes;
use master::Ledger;
use node_core::{AttachedEvent, Input, WorkerId};
use protocol::limits::{HEADERS_BYTES, RECODEX_HEADERS};
use protocol::recodex::{self, Headers, RecodexCommand, truncate};
use protocol::{AttemptRef, Dispatch, JobId, Outcome, Progress};

use crate::actions::{PortActions, RecodexLog};
use crate::commands::PendingCommand;
use crate::wire::{self, RecodexWorkerMessage};

mod display;

use display::{EvaluationProgress, display_name};

/// Most different registrations of one connection. Each creates a pool in the node's offer and a call to the front end.
pub(super) const REGISTRATIONS: usize = 8;
/// Most remembered connections of workers that were given up while they held an evaluation. They may still
/// return it. The oldest is forgotten first.
const MAX_LATE: usize = 4_096;
/// Most ended evaluations for which late progress is still passed to the monitor.
const MAX_ENDED: usize = 1_024;
/// Most frames and bytes of one progress message to the monitor.
const STATES: usize = 8;
const STATE_BYTES: usize = 4 << 10;

/// All workers of one node.
#[derive(Debug)]
pub(super) struct RecodexWorkerSessions {
    log: RecodexLog,
    notify: bool,
    /// Worker of each connection.
    peers: BTreeMap<RoutingId, WorkerId>,
    sessions: BTreeMap<WorkerId, RecodexWorkerSession>,
    last_id: u64,
    /// Evaluations of workers that were given up, by connection. Routing ids increase, so the first is the oldest.
    late: BTreeMap<RoutingId, LateEvaluation>,
    /// Evaluations that ended last, newest at the end.
    ended: VecDeque<(RoutingId, String)>,
    /// All connections. True if a problem with the connection was logged.
    connected: BTreeMap<RoutingId, bool>,
}

/// Evaluation that a worker held when it was given up.
#[derive(Debug)]
struct LateEvaluation {
    /// `None` if the cluster does not know the evaluation.
    attempt: Option<AttemptRef>,
    id: String,
}

#[derive(Debug)]
struct RecodexWorkerSession {
    peer: RoutingId,
    is_connected: bool,
    description: String,
    /// All different header sets that the worker has registered.
    registrations: Vec<Headers>,
    assigned: Option<AssignedEvaluation>,
}

/// Evaluation that a worker is working on.
#[derive(Clone, Debug)]
struct AssignedEvaluation {
    /// The front end's id of the job.
    id: String,
    /// `None` if the worker already had the evaluation when it registered.
    attempt: Option<AttemptRef>,
    progress: EvaluationProgress,
}

impl AssignedEvaluation {
    fn new(id: String, attempt: Option<AttemptRef>) -> Self {
        Self { id, attempt, progress: EvaluationProgress::default() }
    }

    fn job(&self, ledger: &Ledger) -> Option<JobId> {
        self.attempt.map(|attempt| attempt.job).or_else(|| ledger.evaluation(&self.id))
    }

    fn progress(&self, ledger: &Ledger) -> Option<Progress> {
        let current = || {
            let job = ledger.job(ledger.evaluation(&self.id)?)?;
            Some(AttemptRef { job: job.id, attempt: job.current()?.number })
        };
        self.progress.progress(self.attempt.or_else(current)?)
    }
}

impl RecodexWorkerSessions {
    pub(super) fn new(log: RecodexLog, notify: bool) -> Self {
        let (peers, sessions, late, ended, connected) = Default::default();
        Self { log, notify, peers, sessions, last_id: 0, late, ended, connected }
    }

    pub(super) fn opened(&mut self, peer: RoutingId) {
        self.connected.insert(peer, false);
    }

    /// Handles the end of a connection.
    pub(super) fn closed(&mut self, peer: &RoutingId, actions: &mut PortActions) {
        self.connected.remove(peer);
        self.delivery_failed(peer, actions);
    }

    /// Handles a worker that cannot be reached. A free worker is removed. A busy one may register again on another connection,
    /// and its last messages may still arrive here.
    pub(super) fn delivery_failed(&mut self, peer: &RoutingId, actions: &mut PortActions) {
        let Some(id) = self.peers.get(peer).copied() else { return };
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if std::mem::take(&mut session.is_connected) {
            actions.inputs.push(Input::Attached(id, AttachedEvent::Disconnected));
        }
        if session.assigned.is_none() {
            self.peers.remove(peer);
            self.sessions.remove(&id);
        }
    }

    /// Handles a message of a worker.
    pub(super) fn on_message(
        &mut self,
        peer: &RoutingId,
        message: RecodexWorkerMessage,
        ledger: &Ledger,
        actions: &mut PortActions,
    ) {
        if let Some(worker) = self.peers.get(peer)
            && self.sessions.get(worker).is_some_and(|session| session.is_connected)
        {
            actions.inputs.push(Input::Attached(*worker, AttachedEvent::Seen));
        }
        match message {
            RecodexWorkerMessage::Init { headers, description, current_job } => {
                self.on_registration(peer, headers, description, current_job, ledger, actions);
            }
            RecodexWorkerMessage::Ping => {
                let word = if self.peers.contains_key(peer) { "pong" } else { "intro" };
                actions.messages.push(outgoing(peer, wire::one_word_message(word)));
            }
            RecodexWorkerMessage::Progress { id, states } => self.on_progress(peer, &id, states, actions),
            RecodexWorkerMessage::Done { id, status, message } => match recodex::outcome(&status, &message) {
                Some(outcome) => self.on_done(peer, (&id, &status), outcome, ledger, actions),
                None => {
                    self.log_problem(peer, &format!("says that a job is done, with the status {status:?}"))
                }
            },
            RecodexWorkerMessage::Nothing => self.log_problem(peer, "says something that is no command"),
        }
    }

    fn on_registration(
        &mut self,
        peer: &RoutingId,
        headers: Headers,
        description: String,
        current_job: Option<String>,
        ledger: &Ledger,
        actions: &mut PortActions,
    ) {
        if let Some(id) = self.peers.get(peer) {
            return self.on_repeated_registration(*id, headers, actions);
        }
        if !self.connected.contains_key(peer) {
            // The connection ended before this message was read.
            return;
        }
        self.late.remove(peer);
        self.last_id += 1;
        let worker = WorkerId::Recodex(self.last_id);
        let name = display_name(peer, &description);
        let work = current_job.as_ref().map_or(String::new(), |id| format!(", at work at {id:?}"));
        let job = current_job.as_ref().and_then(|id| ledger.evaluation(id));
        self.log.info(job, &format!("worker {name} is registered: {}{work}", headers_text(&headers)));
        let registrations = vec![headers.clone()];
        let assigned = current_job.clone().map(|id| AssignedEvaluation::new(id, None));
        actions.inputs.push(Input::Attached(worker, AttachedEvent::Registered { headers, current_job }));
        self.peers.insert(peer.clone(), worker);
        let session = RecodexWorkerSession {
            peer: peer.clone(),
            is_connected: true,
            description,
            registrations,
            assigned,
        };
        self.sessions.insert(worker, session);
    }

    /// Handles another registration of a known worker. Headers from earlier registrations stay valid.
    fn on_repeated_registration(&mut self, id: WorkerId, headers: Headers, actions: &mut PortActions) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if session.registrations.contains(&headers) {
            return;
        }
        let name = display_name(&session.peer, &session.description);
        let all = session.registrations.iter().chain([&headers]).flatten();
        let pairs: BTreeSet<(&String, &String)> =
            all.flat_map(|(header, values)| values.iter().map(move |value| (header, value))).collect();
        let bytes: usize = pairs.iter().map(|(header, value)| header.len() + value.len()).sum();
        if session.registrations.len() >= REGISTRATIONS
            || pairs.len() > RECODEX_HEADERS
            || bytes > HEADERS_BYTES
        {
            let peer = session.peer.clone();
            self.log_problem(&peer, "registers in too many different ways: what it says last does not count");
            return;
        }
        let line = format!("worker {name} registers again, with other headers: {}", headers_text(&headers));
        self.log.warn(None, &line);
        session.registrations.push(headers.clone());
        actions.inputs.push(Input::Attached(id, AttachedEvent::Registered { headers, current_job: None }));
        if self.notify {
            let text = format!("Received two different INIT messages from the same worker ({name})");
            actions.commands.push(PendingCommand::Cluster(RecodexCommand::Notify { text: truncate(&text) }));
        }
    }

    fn on_done(
        &mut self,
        peer: &RoutingId,
        (id, status): (&str, &str),
        outcome: Outcome,
        ledger: &Ledger,
        actions: &mut PortActions,
    ) {
        if self.late.get(peer).is_some_and(|late| late.id == id)
            && let Some(LateEvaluation { attempt, .. }) = self.late.remove(peer)
        {
            let line =
                format!("worker {} brings {id:?} after it was given up: {status}", display_name(peer, ""));
            self.log.info(attempt.map(|attempt| attempt.job), &line);
            self.add_ended(peer, id);
            match attempt {
                Some(attempt) => actions.inputs.push(Input::LateResult { attempt, outcome }),
                None => actions.earlier_results.push((id.to_owned(), outcome)),
            }
            return;
        }
        let Some(worker) = self.peers.get(peer).copied() else {
            return self.log_problem(peer, "is not registered, and says that a job is done");
        };
        let Some(session) = self.sessions.get_mut(&worker) else { return };
        let Some(evaluation) = session.assigned.take_if(|evaluation| evaluation.id == id) else {
            return self.log_problem(peer, &format!("says that {id:?} is done, which it does not have"));
        };
        let line =
            format!("worker {} is done with {id:?}: {status}", display_name(peer, &session.description));
        let (job, is_connected) = (evaluation.job(ledger), session.is_connected);
        self.log.info(job, &line);
        self.add_ended(peer, id);
        if job.is_none() {
            actions.earlier_results.push((evaluation.id, outcome.clone()));
        }
        actions.inputs.push(Input::Attached(worker, AttachedEvent::Done(outcome, None)));
        if !is_connected {
            actions.inputs.push(Input::Attached(worker, AttachedEvent::Disconnected));
            drop(self.remove(worker));
        }
    }

    fn add_ended(&mut self, peer: &RoutingId, id: &str) {
        if self.ended.len() >= MAX_ENDED {
            self.ended.pop_front();
        }
        self.ended.push_back((peer.clone(), id.to_owned()));
    }

    fn on_progress(&mut self, peer: &RoutingId, id: &str, states: Vec<Bytes>, actions: &mut PortActions) {
        let bytes: usize = states.iter().map(Bytes::len).sum();
        let session = self.peers.get(peer).and_then(|worker| self.sessions.get_mut(worker));
        let evaluation =
            session.and_then(|session| session.assigned.as_mut()).filter(|evaluation| evaluation.id == id);
        if evaluation.is_none() && !self.ended.iter().rev().any(|(other, ended)| other == peer && ended == id)
        {
            return;
        }
        if states.len() > STATES || bytes > STATE_BYTES {
            return self.log_problem(peer, "says too much of its progress at once");
        }
        evaluation.into_iter().for_each(|evaluation| evaluation.progress.update(&states));
        let id = Bytes::copy_from_slice(id.as_bytes());
        actions.monitor_messages.push(std::iter::once(id).chain(states).collect());
    }

    /// Assigns an evaluation to a worker and returns the message for it.
    pub(super) fn assign(&mut self, worker: WorkerId, dispatch: &Dispatch) -> Option<OutgoingMessage> {
        let evaluation = dispatch.spec.extensions.recodex.as_ref()?;
        let session = self.sessions.get_mut(&worker)?;
        let name = display_name(&session.peer, &session.description);
        self.log.info(Some(dispatch.attempt.job), &format!("worker {name} gets {:?}", evaluation.id));
        session.assigned = Some(AssignedEvaluation::new(evaluation.id.clone(), Some(dispatch.attempt)));
        let frames = wire::evaluation_message(&evaluation.id, evaluation.frames_of(&dispatch.spec.payload));
        Some(outgoing(&session.peer, frames))
    }

    /// Removes a worker that was silent for too long, or whose evaluation another connection claims. The worker must register
    /// again. It may still return its evaluation once.
    pub(super) fn give_up(&mut self, worker: WorkerId, attempt: Option<AttemptRef>) {
        let Some(session) = self.remove(worker) else { return };
        let name = display_name(&session.peer, &session.description);
        let suffix = session
            .assigned
            .as_ref()
            .map_or(String::new(), |evaluation| format!(", with {:?} in hand", evaluation.id));
        let job = attempt.map(|attempt| attempt.job);
        let same = |other: &AssignedEvaluation| {
            session.assigned.as_ref().is_some_and(|evaluation| evaluation.id == other.id)
        };
        if self.sessions.values().filter_map(|other| other.assigned.as_ref()).any(same) {
            self.log.info(job, &format!("worker {name} is here by another connection{suffix}"));
        } else {
            self.log.warn(job, &format!("worker {name} is lost: it was silent for too long{suffix}"));
        }
        if let (Some(evaluation), true) = (session.assigned, session.is_connected)
            && (attempt.is_some() || evaluation.attempt.is_none())
        {
            self.late.insert(session.peer, LateEvaluation { attempt, id: evaluation.id });
            if self.late.len() > MAX_LATE {
                self.late.pop_first();
            }
        }
    }

    /// Rejects a worker because there are too many workers, or too many different header sets.
    pub(super) fn too_many(&mut self, worker: WorkerId) {
        let Some(session) = self.sessions.get(&worker) else { return };
        let peer = session.peer.clone();
        if session.registrations.len() > 1 {
            return self.log_problem(
                &peer,
                "cannot have other headers as well: there are too many kinds of workers",
            );
        }
        self.log_problem(&peer, "gets no jobs: there are too many workers here, or too many kinds of them");
        drop(self.remove(worker));
    }

    /// Returns the progress of all evaluations whose workers have reported some.
    pub(super) fn progress<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Progress> + 'a {
        let evaluations = self.sessions.values().filter_map(|session| session.assigned.as_ref());
        evaluations.filter_map(|evaluation| evaluation.progress(ledger))
    }

    fn remove(&mut self, id: WorkerId) -> Option<RecodexWorkerSession> {
        let session = self.sessions.remove(&id)?;
        self.peers.remove(&session.peer);
        Some(session)
    }

    fn log_problem(&mut self, peer: &RoutingId, what: &str) {
        if let Some(complained @ false) = self.connected.get_mut(peer) {
            *complained = true;
            let session = self.peers.get(peer).and_then(|id| self.sessions.get(id));
            let name = display_name(peer, session.map_or("", |session| &session.description));
            self.log.warn(None, &format!("worker {name} {what}"));
        }
    }
}

fn outgoing(to: &RoutingId, frames: Vec<Bytes>) -> OutgoingMessage {
    OutgoingMessage { side: PortSide::Workers, to: to.clone(), frames }
}

/// Returns headers as readable text.
fn headers_text(headers: &Headers) -> String {
    let pairs = headers.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
    let text: Vec<String> = pairs.map(|(name, value)| format!("{name}={value}")).collect();
    truncate(&text.join("; "))
}
