//! Exchange of the broker link's session keys over the consensus link.
//!
//! ```text
//!   open_session(leader, session) ─▶ Key{session, tag, key} ══▶ SessionKeySink::key_received at the leader
//!   SessionKeySink::key_confirmed ◀─ KeyConfirmed{tag} ◀════════╛
//! ```
//!
//! A key is valid as long as the connection over which it was sent. When that ends, both ends forget the key, and the next
//! connection brings a new key with a new tag. So late messages on the broker link have an unknown tag and are refused.

use broker::{KEY_BYTES, SessionKey};
use consensus::{Message, MessageRead};
use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::peers::PeerTable;

/// The session that this node wants with a leader.
pub(super) struct WantedSession {
    peer: NodeId,
    session: u64,
    offered: Option<OfferedKey>,
}

/// A key that was sent to the leader. The leader may not have confirmed it yet.
struct OfferedKey {
    connection_id: u64,
    key: SessionKey,
}

impl PeerTable {
    /// Sets the wanted session, or none. Ends the previous one and its key.
    pub(super) fn want_session(&self, with: Option<(NodeId, u64)>) {
        {
            let mut wanted = self.wanted.lock();
            if wanted.as_ref().map(|wanted| (wanted.peer, wanted.session)) == with {
                return;
            }
            let old = wanted.take().and_then(|wanted| wanted.offered);
            *wanted = with.map(|(peer, session)| WantedSession { peer, session, offered: None });
            if let Some(old) = old {
                self.keys.key_ended(old.key.tag);
            }
        }
        let Some((peer, _)) = with else { return };
        let queue = self.peers.lock().get(&peer).and_then(|peer| peer.outgoing.clone());
        if let Some(queue) = queue
            && let Some(key) = self.offer_key(peer, queue.connection_id)
        {
            queue.put_key(key);
        }
    }

    /// Creates a new key for the wanted session with this peer, to be sent over this connection. Returns `None` if no session
    /// with the peer is wanted, or if no random numbers are available.
    pub(super) fn offer_key(&self, peer: NodeId, connection_id: u64) -> Option<SessionKeyMessage> {
        let mut wanted = self.wanted.lock();
        let wanted = wanted.as_mut().filter(|wanted| wanted.peer == peer)?;
        let log = |error: &getrandom::Error| tracing::error!(%error, "consensus link: drawing a key for the broker link");
        let tag = getrandom::u64().inspect_err(log).ok()?;
        let mut key = [0; KEY_BYTES];
        let key = match self.key.is_some() {
            true if getrandom::fill(&mut key).is_err() => return None,
            true => Some(key),
            false => None,
        };
        let session = wanted.session;
        let offered = OfferedKey { connection_id, key: SessionKey { peer, session, tag, key } };
        if let Some(old) = wanted.offered.replace(offered) {
            self.keys.key_ended(old.key.tag);
        }
        Some(SessionKeyMessage { session, tag, key })
    }

    /// Called when the peer has confirmed the key with this tag.
    pub(super) fn confirm_key(&self, peer: NodeId, tag: u64) {
        let wanted = self.wanted.lock();
        let offered =
            wanted.as_ref().filter(|wanted| wanted.peer == peer).and_then(|wanted| wanted.offered.as_ref());
        if let Some(offered) = offered.filter(|offered| offered.key.tag == tag) {
            self.keys.key_confirmed(offered.key.clone());
        }
    }

    /// Called when this connection, which this node dialled, has ended. Its session key ends too.
    pub(super) fn end_session_key(&self, peer: NodeId, connection_id: u64) {
        let mut wanted = self.wanted.lock();
        let Some(wanted) = wanted.as_mut().filter(|wanted| wanted.peer == peer) else { return };
        if let Some(old) = wanted.offered.take_if(|offered| offered.connection_id == connection_id) {
            self.keys.key_ended(old.key.tag);
        }
    }
}

/// A message from the dialler, for writing.
#[derive(Serialize)]
pub(super) enum SentMessage<'a> {
    Message(&'a Message),
    Key(SessionKeyMessage),
}

/// A message from the dialler, for reading.
#[derive(Deserialize)]
pub(super) enum ReceivedMessage<'a> {
    #[serde(borrow)]
    Message(MessageRead<'a>),
    Key(SessionKeyMessage),
}

/// A message from the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ListenerMessage {
    /// Confirms the session key with this tag: the listener can now decrypt what is encrypted with it.
    KeyConfirmed { tag: u64 },
}

/// Announces a session on the broker link, and the key that encrypts its messages. Not `Debug`, so that the key cannot appear in logs.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SessionKeyMessage {
    pub(super) session: u64,
    pub(super) tag: u64,
    /// `None` if this link is not encrypted either.
    pub(super) key: Option<[u8; KEY_BYTES]>,
}
