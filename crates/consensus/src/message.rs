//! Messages between peers, and their conversion from and to the engine's types.

use bytes::Bytes;
use raft::eraftpb::{self, EntryType, MessageType};
use serde::{Deserialize, Serialize};

use crate::limits::ENTRY_OVERHEAD_BYTES;
use crate::{Entry, HardState, Kind, PeerId, SnapshotMeta};

/// Type of a message. Engine messages that are local or unused have no type here, so they cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs, clippy::allow_attributes, reason = "the names are the standard ones of the algorithm")]
pub enum MessageKind {
    Append,
    AppendResponse,
    Vote,
    VoteResponse,
    PreVote,
    PreVoteResponse,
    Heartbeat,
    HeartbeatResponse,
    TimeoutNow,
    ReadIndex,
    ReadIndexResponse,
    Snapshot,
}

/// A message from one peer to another. Any serde format can encode it (postcard is intended). Pass decoded messages
/// to [`crate::Consensus::step`], which checks every field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message<Data = Bytes> {
    pub(crate) kind: MessageKind,
    pub(crate) from: PeerId,
    pub(crate) to: PeerId,
    pub(crate) term: u64,
    pub(crate) log_term: u64,
    pub(crate) index: u64,
    pub(crate) commit: u64,
    pub(crate) commit_term: u64,
    pub(crate) reject: bool,
    pub(crate) reject_hint: u64,
    pub(crate) context: Data,
    pub(crate) entries: Vec<Entry<Data>>,
    /// For a snapshot message: position and members. The content of the snapshot is transferred separately.
    pub(crate) base: Option<Box<SnapshotMeta>>,
}

/// Commands of at least this many bytes share memory with the received message. Smaller ones are copied, so that they
/// do not keep the whole message in memory.
const SHARED_BYTES: usize = 16 * 1024;

/// A decoded message whose commands still borrow the received bytes.
pub type MessageRead<'a> = Message<&'a [u8]>;

impl MessageRead<'_> {
    /// Converts to an owned message. `bytes` must be the bytes that it was decoded from: large commands share them.
    #[must_use]
    pub fn share(self, bytes: &Bytes) -> Message {
        let data = |data: &[u8]| {
            if data.len() < SHARED_BYTES { Bytes::copy_from_slice(data) } else { bytes.slice_ref(data) }
        };
        let entries = self.entries.into_iter().map(|e| Entry {
            term: e.term,
            index: e.index,
            kind: e.kind,
            data: data(e.data),
        });
        Message {
            kind: self.kind,
            from: self.from,
            to: self.to,
            term: self.term,
            log_term: self.log_term,
            index: self.index,
            commit: self.commit,
            commit_term: self.commit_term,
            reject: self.reject,
            reject_hint: self.reject_hint,
            context: Bytes::copy_from_slice(self.context),
            entries: entries.collect(),
            base: self.base,
        }
    }
}

impl Message {
    /// A message that says nothing about the log.
    pub(crate) fn empty(kind: MessageKind, from: PeerId, to: PeerId, term: u64) -> Self {
        Self {
            kind,
            from,
            to,
            term,
            log_term: 0,
            index: 0,
            commit: 0,
            commit_term: 0,
            reject: false,
            reject_hint: 0,
            context: Bytes::new(),
            entries: Vec::new(),
            base: None,
        }
    }

    /// The sender.
    pub fn from(&self) -> PeerId {
        self.from
    }

    /// The receiver.
    pub fn to(&self) -> PeerId {
        self.to
    }

    /// Term of the sender, or the term that it asks votes for. 0 for a forwarded read.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The type of the message.
    pub fn kind(&self) -> MessageKind {
        self.kind
    }

    /// Approximate size in bytes, for the limits of queues.
    pub fn bytes(&self) -> u64 {
        let entries = self.entries.iter().map(|entry| entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES);
        entries.sum::<u64>() + self.context.len() as u64 + 64
    }

    /// Converts from the engine's type. `None` for types that are never sent to other nodes.
    pub(crate) fn from_engine(mut m: eraftpb::Message) -> Option<Message> {
        Some(Message {
            kind: kind_from(m.get_msg_type())?,
            from: PeerId(m.from),
            to: PeerId(m.to),
            term: m.term,
            log_term: m.log_term,
            index: m.index,
            commit: m.commit,
            commit_term: m.commit_term,
            reject: m.reject,
            reject_hint: m.reject_hint,
            context: m.take_context(),
            entries: m.take_entries().into_iter().map(Entry::from_engine).collect(),
            base: (!m.get_snapshot().is_empty())
                .then(|| Box::new(SnapshotMeta::from_engine(m.get_snapshot()))),
        })
    }

    pub(crate) fn into_engine(self) -> eraftpb::Message {
        let mut m = eraftpb::Message::default();
        m.set_msg_type(kind_into(self.kind));
        m.from = self.from.0;
        m.to = self.to.0;
        m.term = self.term;
        m.log_term = self.log_term;
        m.index = self.index;
        m.commit = self.commit;
        m.commit_term = self.commit_term;
        m.reject = self.reject;
        m.reject_hint = self.reject_hint;
        m.context = self.context;
        m.set_entries(self.entries.into_iter().map(Entry::into_engine).collect::<Vec<_>>().into());
        if let Some(base) = self.base {
            m.set_snapshot(base.into_engine());
        }
        m
    }
}

impl Entry {
    /// The bytes of a change of members are in the engine's `context` field. Its `data` field has the engine's own
    /// format, which is never decoded here.
    pub(crate) fn from_engine(e: eraftpb::Entry) -> Entry {
        let (kind, data) = match e.get_entry_type() {
            EntryType::EntryNormal => (Kind::Normal, e.data),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => (Kind::Members, e.context),
        };
        Entry { term: e.term, index: e.index, kind, data }
    }

    pub(crate) fn into_engine(self) -> eraftpb::Entry {
        let mut e = eraftpb::Entry { term: self.term, index: self.index, ..eraftpb::Entry::default() };
        match self.kind {
            Kind::Normal => e.data = self.data,
            Kind::Members => {
                e.set_entry_type(EntryType::EntryConfChangeV2);
                e.context = self.data;
            }
        }
        e
    }
}

impl HardState {
    pub(crate) fn from_engine(hs: &eraftpb::HardState) -> HardState {
        HardState { term: hs.term, vote: PeerId::some(hs.vote), commit: hs.commit }
    }

    pub(crate) fn into_engine(self) -> eraftpb::HardState {
        let vote = self.vote.map_or(0, |peer| peer.0);
        eraftpb::HardState { term: self.term, vote, commit: self.commit, ..eraftpb::HardState::default() }
    }
}

fn kind_from(kind: MessageType) -> Option<MessageKind> {
    Some(match kind {
        MessageType::MsgAppend => MessageKind::Append,
        MessageType::MsgAppendResponse => MessageKind::AppendResponse,
        MessageType::MsgRequestVote => MessageKind::Vote,
        MessageType::MsgRequestVoteResponse => MessageKind::VoteResponse,
        MessageType::MsgRequestPreVote => MessageKind::PreVote,
        MessageType::MsgRequestPreVoteResponse => MessageKind::PreVoteResponse,
        MessageType::MsgHeartbeat => MessageKind::Heartbeat,
        MessageType::MsgHeartbeatResponse => MessageKind::HeartbeatResponse,
        MessageType::MsgTimeoutNow => MessageKind::TimeoutNow,
        MessageType::MsgReadIndex => MessageKind::ReadIndex,
        MessageType::MsgReadIndexResp => MessageKind::ReadIndexResponse,
        MessageType::MsgSnapshot => MessageKind::Snapshot,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader => return None,
    })
}

fn kind_into(kind: MessageKind) -> MessageType {
    match kind {
        MessageKind::Append => MessageType::MsgAppend,
        MessageKind::AppendResponse => MessageType::MsgAppendResponse,
        MessageKind::Vote => MessageType::MsgRequestVote,
        MessageKind::VoteResponse => MessageType::MsgRequestVoteResponse,
        MessageKind::PreVote => MessageType::MsgRequestPreVote,
        MessageKind::PreVoteResponse => MessageType::MsgRequestPreVoteResponse,
        MessageKind::Heartbeat => MessageType::MsgHeartbeat,
        MessageKind::HeartbeatResponse => MessageType::MsgHeartbeatResponse,
        MessageKind::TimeoutNow => MessageType::MsgTimeoutNow,
        MessageKind::ReadIndex => MessageType::MsgReadIndex,
        MessageKind::ReadIndexResponse => MessageType::MsgReadIndexResp,
        MessageKind::Snapshot => MessageType::MsgSnapshot,
    }
}
