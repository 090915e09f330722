//! Messages of released versions beside the two links: bulk data, stored files, and what a node that joins sends and gets.

use std::fmt::Debug;

use bytes::Bytes;
use file_policy::{CopyState, FileNode, FileNodes, FileOwner, Purpose, Question, Reply, Room};
use fixtures::{V0_1_0, V0_2_0, V0_3_0};
use protocol::{FileSum, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::SyncRequest;

use crate::bulk::BulkRequest;
use crate::membership::{ClusterInfo, JoinRequest, MemberInfo};

const SUM: FileSum = FileSum([0xa5; 32]);

#[test]
fn questions_for_bulk_data_are_read() {
    let requests = [
        BulkRequest::Snapshot { index: 4_000, offset: 1 << 20 },
        BulkRequest::History(SyncRequest::Ends { after: 300, upto: 900 }),
        BulkRequest::History(SyncRequest::Facts { after: 1_000, upto: 9_000 }),
        BulkRequest::History(SyncRequest::Body { order: 17, offset: 70_000 }),
    ];
    V0_1_0.check("link: questions for bulk data", &requests.to_vec());
}

fn file_nodes() -> Vec<FileNode> {
    let node = |id, name: &str, is_alive| FileNode {
        id: NodeId(id),
        name: name.to_owned(),
        link: format!("{name}.example:9991"),
        is_alive,
    };
    vec![node(7, "master", true), node(0xfedc_ba98_7654_3210, "worker1", false)]
}

#[test]
fn questions_about_files_are_read() {
    let fetch = |purpose| Question::Fetch { sum: SUM, bytes: 5 << 30, from: file_nodes(), purpose };
    let questions = vec![
        Question::Have(SUM),
        fetch(Purpose::Upload),
        fetch(Purpose::Accepted),
        Question::Read { sum: SUM, offset: 1 << 20 },
        Question::Check(SUM),
        Question::Room(5 << 30),
        Question::Nodes,
        Question::Named(vec![SUM, FileSum([1; 32])]),
        Question::Owners,
    ];
    V0_3_0.check("link: questions about files", &questions);
}

#[test]
fn replies_about_files_are_read() {
    let owner = |until_ms| FileOwner {
        what: "batch převod".to_owned(),
        who: "zoë".to_owned(),
        files: 300,
        bytes: 5 << 30,
        until_ms,
    };
    let replies = vec![
        Reply::Copy(CopyState::Synced { bytes: 5 << 30 }),
        Reply::Copy(CopyState::Lacking { part_bytes: 300 }),
        Reply::Copy(CopyState::Fetching { part_bytes: 1 << 20 }),
        Reply::Copy(CopyState::NoRoom),
        Reply::Copy(CopyState::Failed),
        Reply::Copy(CopyState::Silent),
        Reply::Piece(Bytes::from_static(&[0, 0xff, b'\n'])),
        Reply::Room(Room { left_bytes: 50 << 30, most_bytes: 400 << 30 }),
        Reply::Nodes(FileNodes { nodes: file_nodes(), voters: vec![NodeId(7)] }),
        Reply::Named(vec![SUM]),
        Reply::Owners(vec![owner(None), owner(Some(1_750_000_000_123))]),
    ];
    V0_3_0.check("link: replies about files", &replies);
}

/// Checks that JSON of released versions is read. It may be written with further members.
fn check_json<T: Serialize + DeserializeOwned + Debug>(name: &str, value: &T) {
    let encoded = serde_json::to_vec(value).unwrap();
    for release in V0_2_0.and_later() {
        let read: T = serde_json::from_slice(&release.message(name, value, &encoded)).unwrap();
        // These types have no `PartialEq`.
        assert_eq!(format!("{read:?}"), format!("{value:?}"), "{name} of {release:?}");
    }
}

#[test]
fn a_request_to_join_and_its_answer_are_read() {
    let member = MemberInfo {
        id: "fedcba9876543210".to_owned(),
        boot: 3,
        name: "worker1".to_owned(),
        http: "[::1]:3004".to_owned(),
        link: "node.example:9991".to_owned(),
        broker: "10.0.0.7:9990".to_owned(),
    };
    let answer = ClusterInfo {
        cluster: "fffffffffffffffffffffffffffffffe".to_owned(),
        founder: "7".to_owned(),
        members: vec![member.clone()],
        former: vec!["5".to_owned()],
    };
    assert!(member.member().is_some() && answer.ids().is_some());
    check_json("join: request", &JoinRequest { member, level: 1 });
    check_json("join: answer", &answer);
}
