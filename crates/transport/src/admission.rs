//! Which of several processes with one node id may have a connection ([`protocol::copies`]).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use protocol::NodeId;
use protocol::copies::{Connections, IS_COPY, Process, Reach, Verdict};
use protocol::limits::MEMBERS;
use tokio::sync::oneshot;

use crate::handshake::{ConnectionPurpose, Hello};
use crate::peers::{IncomingConnection, PeerState, PeerTable, SendQueue};

/// The end of a refusal if it is certain that the caller is the copy. Otherwise the copy may only have called first.
pub const OTHER_IS_MEMBER: &str = ", and the other one answers at the member's address";

/// Why a connection is not admitted.
pub(super) enum NotAdmitted {
    /// It is closed without an answer, so that the caller tries again soon and logs nothing.
    NotYet,
    /// The caller is told this reason.
    Refused(String),
}

/// A process that has been made to wait.
pub(super) struct WaitingCaller {
    instance: u64,
    since: Instant,
}

impl PeerTable {
    /// Admits an incoming connection for messages. The receiver ends when another connection replaces this one.
    pub(super) fn admit(&self, hello: &Hello, source: IpAddr) -> Result<oneshot::Receiver<()>, NotAdmitted> {
        let mut peers = self.peers.lock();
        let peer = peer_entry(&mut peers, hello.node)?;
        if let Some(dialer) = &peer.dialer {
            dialer.retry_now.notify_one();
        }
        peer.judge(hello)?;
        let process = hello.process();
        // A virtual machine that was cloned with its memory has the same process. A connection that is broken ends in a moment.
        if peer.incoming.as_ref().is_some_and(|open| open.process == process && open.source != source) {
            return Err(NotAdmitted::NotYet);
        }
        let (guard, replaced) = oneshot::channel();
        peer.incoming = Some(IncomingConnection { process, source, session: hello.session, _guard: guard });
        Ok(replaced)
    }

    /// Admits an incoming bulk connection. Each node can have one, and a new one replaces the old one.
    pub(super) fn admit_bulk(&self, hello: &Hello) -> Result<oneshot::Receiver<()>, NotAdmitted> {
        let mut peers = self.peers.lock();
        let peer = peer_entry(&mut peers, hello.node)?;
        peer.judge(hello)?;
        let (guard, replaced) = oneshot::channel();
        peer.bulk = Some((hello.session, guard));
        Ok(replaced)
    }

    /// Admits an incoming connection for files.
    pub(super) fn admit_files(&self, hello: &Hello) -> Result<(), NotAdmitted> {
        self.peers.lock().get_mut(&hello.node).map_or(Ok(()), |peer| peer.judge(hello))
    }

    /// Notes the process that has answered the dialler. The connection of another one with its id ends. Returns false if the peer is
    /// not wanted any more.
    pub(super) fn set_answering(&self, node: NodeId, process: Process, queue: Arc<SendQueue>) -> bool {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&node).filter(|peer| peer.dialer.is_some()) else { return false };
        peer.incoming.take_if(|open| open.process != process);
        peer.outgoing = Some(queue);
        peer.set_reach(Reach::Answers(process));
        true
    }
}

impl PeerState {
    pub(super) fn set_reach(&mut self, reach: Reach) {
        self.reach = reach;
        self.is_unreachable = false;
    }

    fn judge(&mut self, hello: &Hello) -> Result<(), NotAdmitted> {
        let address = self.dialer.as_ref().map(|dialer| dialer.address.borrow().clone());
        let connections = Connections {
            // The address in a hello for files is not used.
            address: address.as_deref().filter(|_| hello.purpose != ConnectionPurpose::Files),
            reach: &self.reach,
            incoming: self.incoming.as_ref().map(|open| &open.process),
        };
        let waiting = self.waiting.as_ref().filter(|waiting| waiting.instance == hello.instance);
        let since = waiting.map_or_else(Instant::now, |waiting| waiting.since);
        let waited_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let verdict = connections.judge_caller(&hello.process(), waited_ms, None);
        match (verdict, connections.holder()) {
            (Verdict::Accept, _) => {
                self.waiting.take_if(|waiting| waiting.instance == hello.instance);
                Ok(())
            }
            (Verdict::Copy, Some(holder)) => {
                let mut text = format!(
                    "a node with the id {} is connected already, of boot {}; this one has boot {}: {IS_COPY}",
                    hello.node, holder.boot.0, hello.boot.0
                );
                if matches!(self.reach, Reach::Answers(_)) {
                    text.push_str(OTHER_IS_MEMBER);
                }
                Err(NotAdmitted::Refused(text))
            }
            (Verdict::Wait | Verdict::Copy, _) => {
                self.waiting = Some(WaitingCaller { instance: hello.instance, since });
                Err(NotAdmitted::NotYet)
            }
        }
    }
}

/// The entry of a node, created if necessary. The number of entries is limited, so that unknown nodes cannot fill the memory.
fn peer_entry(peers: &mut BTreeMap<NodeId, PeerState>, node: NodeId) -> Result<&mut PeerState, NotAdmitted> {
    if !peers.contains_key(&node) && peers.len() >= MEMBERS {
        return Err(NotAdmitted::Refused(format!("{MEMBERS} nodes are connected here already")));
    }
    Ok(peers.entry(node).or_default())
}
