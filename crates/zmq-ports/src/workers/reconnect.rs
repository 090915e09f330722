//! Recognises a worker on a new connection. Its program does not notice a reconnect, so it does not register again.
//!
//! Two things are unknown then. While the old connection seems open, the new one may be a second worker of the same name: it takes
//! over only if it stays silent and the old one ends or is late. And a job may have been lost with the old connection: the worker
//! counts as free once the result is overdue, but may still return it.

use std::collections::BTreeMap;

use broker::RoutingId;
use bytes::Bytes;
use node_core::{Input, WorkerId};
use protocol::limits::LAB_RECONNECT_MS;

use super::{LabWorkerSession, LabWorkerSessions};

/// Checks that a connection must stay silent for. A registration or a result that waited for it arrives sooner.
const SILENT_CHECKS: u64 = 2;

impl LabWorkerSessions {
    /// Gives a connection the attempt or the class of a disconnected worker with its identity.
    pub(super) fn recognize(&mut self, peer: RoutingId, identity: &Bytes, inputs: &mut Vec<Input>) {
        let busy = self.named(identity).find(|id| self.disconnected.contains(id));
        if let Some(id) = busy {
            self.move_session(id, &peer);
            self.silent.entry(peer).or_default();
        } else if let Some(worker) = self.registry.take_disconnected(identity) {
            self.silent.remove(&peer);
            self.attach(LabWorkerSession::new(peer, worker, true), None, inputs);
        } else if self.named(identity).next().is_some() {
            self.silent.entry(peer).or_default();
        }
    }

    /// Lets the newest silent connection with this identity take the place of one that has ended.
    pub(super) fn hand_over(&mut self, identity: &Bytes, inputs: &mut Vec<Input>) {
        let waits =
            |peer: &&RoutingId| !self.by_peer.contains_key(*peer) && self.peers.identity(peer) == *identity;
        if let Some(peer) = self.silent.keys().rfind(waits).cloned() {
            self.recognize(peer, identity, inputs);
        }
    }

    /// Moves the only worker with this identity to a new connection whose first message is the result of its attempt.
    pub(super) fn claim_attempt(&mut self, peer: &RoutingId, identity: &Bytes, client: &Bytes) {
        let named: Vec<WorkerId> = self.named(identity).collect();
        if let [id] = named[..]
            && self.sessions.get(&id).is_some_and(|session| session.works_for(client))
        {
            self.move_session(id, peer);
        }
    }

    /// Gives a worker its previous id back if it returns the result of that one's attempt. Returns the id that it had meanwhile.
    pub(super) fn restore_previous(&mut self, peer: &RoutingId, client: &Bytes) -> Option<WorkerId> {
        let interim = *self.by_peer.get(peer)?;
        let (id, _) =
            self.sessions.get_mut(&interim)?.previous.take_if(|(_, given_for)| given_for == client)?;
        let session = self.sessions.remove(&interim)?;
        self.sessions.insert(id, session);
        self.by_peer.insert(peer.clone(), id)
    }

    /// Frees the workers of silent connections whose results are overdue. To be called once a second.
    pub(crate) fn check_reconnected(&mut self) -> Vec<Input> {
        let mut inputs = Vec::new();
        self.silent.values_mut().for_each(|seconds| *seconds += 1);
        for peer in self.replaced_connections() {
            self.disconnect(&peer, &mut inputs);
        }
        let overdue = self.silent.iter().filter_map(|(peer, seconds)| {
            let id = self.by_peer.get(peer)?;
            let most = if self.sessions.get(id)?.is_late { SILENT_CHECKS } else { LAB_RECONNECT_MS / 1_000 };
            (*seconds >= most).then_some(*id)
        });
        for id in overdue.collect::<Vec<_>>() {
            self.free_under_new_id(id, &mut inputs);
        }
        inputs
    }

    /// The connections of late workers that a silent one has followed. Of several workers with one name, any may have reconnected.
    fn replaced_connections(&self) -> Vec<RoutingId> {
        let waiting = self
            .silent
            .iter()
            .filter(|(peer, seconds)| **seconds >= SILENT_CHECKS && !self.by_peer.contains_key(*peer));
        // Routing ids increase, so the newest connection of each identity stays.
        let mut named: BTreeMap<Bytes, (&RoutingId, Vec<&LabWorkerSession>)> = BTreeMap::new();
        named.extend(waiting.map(|(peer, _)| (self.peers.identity(peer), (peer, Vec::new()))));
        for session in self.sessions.values() {
            if let Some((_, sessions)) = named.get_mut(&session.worker.identity) {
                sessions.push(session);
            }
        }
        let replaced = named.into_values().filter_map(|(newest, sessions)| match sessions[..] {
            [only] if only.is_late && only.peer < *newest => Some(only.peer.clone()),
            _ => None,
        });
        replaced.collect()
    }

    /// The node core keeps the attempt under the old id for a while, in case the result still comes.
    fn free_under_new_id(&mut self, id: WorkerId, inputs: &mut Vec<Input>) {
        let Some(session) = self.sessions.remove(&id) else { return };
        let previous = session.assigned.clone().map(|(_, client)| (id, client));
        let free = LabWorkerSession::new(session.peer.clone(), session.worker.clone(), true);
        self.last_id += 1;
        self.silent.remove(&session.peer);
        self.by_peer.insert(session.peer.clone(), WorkerId::Lab(self.last_id));
        self.sessions.insert(WorkerId::Lab(self.last_id), session);
        self.attach(LabWorkerSession { previous, ..free }, None, inputs);
    }

    fn move_session(&mut self, id: WorkerId, peer: &RoutingId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let old = std::mem::replace(&mut session.peer, peer.clone());
        self.by_peer.remove(&old);
        self.silent.remove(&old);
        self.disconnected.remove(&id);
        self.by_peer.insert(peer.clone(), id);
    }

    fn named(&self, identity: &Bytes) -> impl Iterator<Item = WorkerId> {
        self.sessions
            .iter()
            .filter(move |(_, session)| session.worker.identity == *identity)
            .map(|(id, _)| *id)
    }
}
