//! Recorded answers to gateways. A repeated request with the same number gets the same answer.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use protocol::{Answer, Boot, ForwardId, NodeId};

/// Number range of one piece of a gateway's record.
const CHUNK: u64 = 256;

/// The answered requests of every gateway.
#[derive(Clone, Debug, Default)]
pub(crate) struct GatewaySessions {
    sessions: BTreeMap<NodeId, GatewaySession>,
}

/// The answered requests of one gateway in one run.
#[derive(Clone, Debug)]
struct GatewaySession {
    boot: Boot,
    /// Lower numbers are closed: their answers are removed, and such requests are refused as stale.
    floor: u64,
    chunks: Arc<BTreeMap<u64, Arc<BTreeMap<u64, Answer>>>>,
    len: usize,
}

/// The state of a request.
pub(crate) enum RequestStatus {
    /// Not answered yet.
    Unanswered,
    /// Answered.
    Answered(Answer),
    /// The request is from an earlier run, or its number is closed.
    Stale,
}

impl GatewaySessions {
    pub(crate) fn status(&self, origin: &ForwardId) -> RequestStatus {
        let Some(session) = self.sessions.get(&origin.gateway) else { return RequestStatus::Unanswered };
        if origin.boot > session.boot {
            return RequestStatus::Unanswered;
        }
        if origin.boot < session.boot || origin.number < session.floor {
            return RequestStatus::Stale;
        }
        let chunk = session.chunks.get(&(origin.number / CHUNK));
        chunk
            .and_then(|c| c.get(&origin.number))
            .map_or(RequestStatus::Unanswered, |answer| RequestStatus::Answered(answer.clone()))
    }

    /// Records an answer. Keeps at most `keep` of one gateway and removes the lowest numbers first.
    pub(crate) fn record(&mut self, origin: &ForwardId, answer: Answer, keep: usize) {
        let new_session = || GatewaySession { boot: origin.boot, floor: 0, chunks: Arc::default(), len: 0 };
        let session = self.sessions.entry(origin.gateway).or_insert_with(new_session);
        if origin.boot > session.boot {
            *session = new_session();
        }
        // The number of this request is open, whatever floor the gateway has sent.
        session.prune(origin.floor.min(origin.number));
        let chunk = Arc::make_mut(&mut session.chunks).entry(origin.number / CHUNK).or_default();
        if Arc::make_mut(chunk).insert(origin.number, answer).is_none() {
            session.len += 1;
        }
        while session.len > keep.max(1) {
            let lowest = session.chunks.values().next().and_then(|c| c.keys().next()).copied();
            session.prune(lowest.unwrap_or(origin.number) + 1);
        }
    }

    /// Closes all answered numbers of a node that has left the cluster.
    pub(crate) fn retire(&mut self, gateway: NodeId) {
        if let Some(session) = self.sessions.get_mut(&gateway) {
            session.prune(session.last_answered().map_or(session.floor, |number| number + 1));
        }
    }

    pub(crate) fn boot_of(&self, gateway: NodeId) -> Option<Boot> {
        self.sessions.get(&gateway).map(|session| session.boot)
    }

    pub(crate) fn last_answered(&self, gateway: NodeId, boot: Boot) -> Option<u64> {
        self.sessions.get(&gateway).filter(|session| session.boot == boot)?.last_answered()
    }

    /// The recorded answers of a gateway in this run, from the highest number down.
    pub(crate) fn newest_answers(
        &self,
        gateway: NodeId,
        boot: Boot,
    ) -> impl Iterator<Item = (&u64, &Answer)> {
        let session = self.sessions.get(&gateway).filter(|session| session.boot == boot);
        let chunks = session.into_iter().flat_map(|session| session.chunks.values());
        chunks.flat_map(|chunk| chunk.iter()).rev()
    }

    /// Every gateway with its id, run, floor and recorded answers.
    pub(crate) fn sessions(
        &self,
    ) -> impl Iterator<Item = (NodeId, Boot, u64, impl Iterator<Item = (u64, Answer)> + '_)> + '_ {
        self.sessions.iter().map(|(node, session)| {
            let answers = session.chunks.values().flat_map(|chunk| chunk.iter());
            (*node, session.boot, session.floor, answers.map(|(number, answer)| (*number, answer.clone())))
        })
    }

    pub(crate) fn len(&self) -> u64 {
        self.sessions.len() as u64
    }

    /// Total number of recorded answers.
    pub(crate) fn answers(&self) -> u64 {
        self.sessions.values().map(|session| session.len as u64).sum()
    }

    /// Restores answers of one gateway from a snapshot. Returns false if they contradict earlier ones.
    pub(crate) fn restore(
        &mut self,
        node: NodeId,
        boot: Boot,
        floor: u64,
        answers: alloc::vec::Vec<(u64, Answer)>,
    ) -> bool {
        let new_session = || GatewaySession { boot, floor, chunks: Arc::default(), len: 0 };
        let session = self.sessions.entry(node).or_insert_with(new_session);
        let chunks = Arc::make_mut(&mut session.chunks);
        let new = answers.into_iter().all(|(number, answer)| {
            session.len += 1;
            let chunk = Arc::make_mut(chunks.entry(number / CHUNK).or_default());
            number >= floor && chunk.insert(number, answer).is_none()
        });
        new && session.boot == boot && session.floor == floor
    }

    /// Returns true if this gateway acknowledged the job.
    pub(crate) fn acknowledged(&self, gateway: NodeId, job: protocol::JobId) -> bool {
        let chunks = self.sessions.get(&gateway).into_iter().flat_map(|session| session.chunks.values());
        chunks
            .flat_map(|chunk| chunk.values())
            .any(|answer| matches!(answer, Answer::Accepted { job: known, .. } if *known == job))
    }

    pub(crate) fn check(&self) {
        for session in self.sessions.values() {
            let count: usize = session.chunks.values().map(|c| c.len()).sum();
            assert!(count == session.len, "a gateway's answers are counted right");
            assert!(
                session.chunks.values().all(|c| c.keys().all(|number| *number >= session.floor)),
                "no answer is kept below a gateway's floor"
            );
        }
    }
}

impl GatewaySession {
    fn last_answered(&self) -> Option<u64> {
        self.chunks.values().next_back()?.keys().next_back().copied()
    }

    fn prune(&mut self, floor: u64) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        let lowest = self.chunks.keys().next().copied();
        if lowest.is_none_or(|chunk| chunk * CHUNK >= floor) {
            return;
        }
        let chunks = Arc::make_mut(&mut self.chunks);
        while let Some(mut chunk) = chunks.first_entry() {
            if *chunk.key() * CHUNK >= floor {
                break;
            }
            let answers = Arc::make_mut(chunk.get_mut());
            let kept = answers.split_off(&floor);
            self.len -= answers.len();
            if kept.is_empty() {
                chunk.remove();
            } else {
                *answers = kept;
                break;
            }
        }
    }
}
