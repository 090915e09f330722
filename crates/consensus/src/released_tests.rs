//! Data written by released versions: messages between peers, and changes of members in the log.

use bytes::Bytes;
use fixtures::{V0_1_0, V0_3_0};

use crate::members::{self, ChangePart};
use crate::{
    Config, Consensus, Entry, InitialState, Kind, Message, MessageKind, MessageRead, PeerId, SnapshotMeta,
};

const KINDS: [MessageKind; 12] = [
    MessageKind::Append,
    MessageKind::AppendResponse,
    MessageKind::Vote,
    MessageKind::VoteResponse,
    MessageKind::PreVote,
    MessageKind::PreVoteResponse,
    MessageKind::Heartbeat,
    MessageKind::HeartbeatResponse,
    MessageKind::TimeoutNow,
    MessageKind::ReadIndex,
    MessageKind::ReadIndexResponse,
    MessageKind::Snapshot,
];

fn base() -> SnapshotMeta {
    let peers = |ids: &[u64]| ids.iter().copied().map(PeerId).collect();
    SnapshotMeta {
        index: 4_000,
        term: 11,
        voters: peers(&[2, 5]),
        learners: peers(&[9]),
        outgoing: peers(&[1, 2]),
        learners_next: peers(&[1]),
        auto_leave: true,
    }
}

fn message(kind: MessageKind) -> Message {
    let change =
        members::encode(&[ChangePart::Voter(5), ChangePart::Learner(u64::MAX), ChangePart::Removed(300)]);
    let entry = |index, kind, data| Entry { term: 12, index, kind, data };
    Message {
        kind,
        from: PeerId(0xfedc_ba98_7654_3210),
        to: PeerId(5),
        term: 12,
        log_term: 11,
        index: 4_095,
        commit: 4_090,
        commit_term: 10,
        reject: true,
        reject_hint: 4_080,
        context: Bytes::from_static(&[0, 0xff]),
        entries: vec![
            entry(4_096, Kind::Normal, Bytes::from_static(b"command")),
            entry(4_097, Kind::Members, Bytes::from(change)),
        ],
        base: (kind == MessageKind::Snapshot).then(|| Box::new(base())),
    }
}

#[test]
fn messages_of_every_kind_are_read() {
    let messages: Vec<Message> = KINDS.into_iter().map(message).collect();
    let bytes = Bytes::from(V0_1_0.check("messages of consensus", &messages));
    let read: Vec<MessageRead<'_>> = postcard::from_bytes(&bytes).unwrap();
    let shared: Vec<Message> = read.into_iter().map(|read| read.share(&bytes)).collect();
    assert_eq!(shared, messages, "as a link reads them");
}

#[test]
fn a_change_of_members_is_read() {
    let parts = [ChangePart::Voter(5), ChangePart::Learner(u64::MAX), ChangePart::Removed(300)];
    let bytes = V0_1_0.check("change of members", &parts.to_vec());
    assert_eq!(members::decode(&bytes), Some(members::change(&parts)));
}

#[test]
fn a_heartbeat_to_a_worker_tells_it_that_it_is_outside() {
    let heartbeat = Message {
        log_term: 0,
        index: 0,
        commit: 0,
        commit_term: 0,
        reject: false,
        reject_hint: 0,
        context: Bytes::from_static(b"outside"),
        entries: Vec::new(),
        ..message(MessageKind::Heartbeat)
    };
    V0_3_0.check("heartbeat to a node outside", &heartbeat);
    let config = Config { id: heartbeat.to, seed: 1, heartbeat_ticks: 1, election_ticks: 10, mutant: None };
    let state = InitialState { base: SnapshotMeta::initial(heartbeat.from), ..InitialState::default() };
    let mut worker = Consensus::open(config, state).unwrap();
    worker.step(heartbeat).unwrap();
    assert_eq!(worker.outside_ticks(), Some(0));
}
