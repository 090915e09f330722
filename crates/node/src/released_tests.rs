//! Messages of released versions beside the two links: bulk data, stored files, and what a node that joins sends and gets.

use std::fmt::Debug;

use bytes::Bytes;
use file_policy::{CopyState, FileNode, FileNodes, FileOwner, Purpose, Question, Reply, Room};
use fixtures::{V0_1_0, V0_2_0, V0_3_0, V0_4_0, V0_6_0};
use http_service::invitation::{
    Admission, Applicant, Application, InvitationCode, InvitationKind, NewNode, NodeAdmission, Replica,
    invitation_id,
};
use http_service::{CertificateRequest, PeopleList};
use protocol::{FileSum, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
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
        moved: None,
        cluster: "fffffffffffffffffffffffffffffffe".to_owned(),
        founder: "7".to_owned(),
        members: vec![member.clone()],
        former: vec!["5".to_owned()],
    };
    assert!(member.member().is_some() && answer.ids().is_some());
    check_json("join: request", &JoinRequest { member, level: 1 });
    check_json("join: answer", &answer);
}

/// Checks that JSON of 0.4.0 and later releases is read as `value`, for types that have no `Debug`.
fn check_json_of_setup<T: Serialize + DeserializeOwned>(name: &str, value: &T) {
    let shown = serde_json::to_value(value).unwrap();
    let text = shown.to_string();
    for release in V0_4_0.and_later() {
        let read: T = serde_json::from_slice(&release.message(name, &text, text.as_bytes())).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), shown, "{name} of {release:?}");
    }
}

#[test]
fn applications_with_an_invitation_and_their_answers_are_read() {
    let node = NewNode {
        working_address: None,
        name: "worker1".to_owned(),
        is_ephemeral: true,
        hosts: vec!["node.example".to_owned(), "10.0.0.7".to_owned()],
        ports: vec![3002, 9990],
        greeting: "a5".repeat(16),
    };
    let applicants = [Applicant::Person("01".repeat(32)), Applicant::Node(node)];
    let applications = applicants.map(|applicant| Application { secret: "02".repeat(16), applicant });
    check_json_of_setup("admission: applications", &applications);
    let links = vec!["node.example:9990".to_owned(), "node.example:9991".to_owned()];
    let admission = Admission {
        authority: "certificate".to_owned(),
        replicas: vec![Replica { name: "master".to_owned(), http: "node.example:3002".to_owned(), links }],
        person: Some(("zoë".to_owned(), "own".to_owned())),
        node: Some(NodeAdmission {
            is_moving: false,
            host: "10.0.0.7".to_owned(),
            cluster_key: "key of the cluster".to_owned(),
            secrets_key: Some("key of the secrets".to_owned()),
            token: "token".to_owned(),
            authority_key: Some("key of the authority".to_owned()),
            settings: "[cluster]\nvoters = 5\n".to_owned(),
        }),
    };
    check_json_of_setup("admission: answer", &admission);
    let request = json!({"public_key": "a5".repeat(32), "hosts": ["node.example", "10.0.0.7"]});
    let request: CertificateRequest = serde_json::from_value(request).unwrap();
    check_json_of_setup("request for a certificate", &request);
}

/// Checks that JSON of 0.6.0 and later releases is read with all the values of `sent`.
fn check_json_of_moves<T: Serialize + DeserializeOwned>(name: &str, sent: &Value) {
    let value: T = serde_json::from_value(sent.clone()).unwrap();
    let text = serde_json::to_string(&value).unwrap();
    for release in V0_6_0.and_later() {
        let read: T = serde_json::from_slice(&release.message(name, &text, text.as_bytes())).unwrap();
        for (member, expected) in sent.as_object().unwrap() {
            assert_eq!(json!(read)[member], *expected, "{member} in {name} of {release:?}");
        }
    }
}

#[test]
fn messages_about_new_addresses_are_read() {
    let member = json!({
        "id": "7", "boot": 3, "name": "master", "http": "10.0.0.8:3002", "link": "10.0.0.8:9991",
        "broker": "10.0.0.8:9990",
    });
    let moved = json!({"members": [member], "proof": "a5".repeat(32)});
    let answer = json!({"cluster": "fe", "founder": "7", "members": [], "moved": moved});
    check_json_of_moves::<ClusterInfo>("join: answer with moved members", &answer);
    let node = json!({
        "name": "worker1", "is_ephemeral": false, "hosts": ["10.0.0.7"], "ports": [3002], "greeting": "a5",
        "working_address": "10.0.0.8",
    });
    check_json_of_moves::<NewNode>("admission: node with a working address", &node);
    let admission =
        json!({"host": "10.0.0.7", "cluster_key": "", "token": "", "settings": "", "is_moving": true});
    check_json_of_moves::<NodeAdmission>("admission: answer of a moving node", &admission);
}

#[test]
fn printed_invitations_are_read_with_their_secret_and_their_authority() {
    for release in V0_4_0.and_later() {
        let (home, expected) = (release.unpack("setup"), release.expected("setup"));
        let authority = http_service::Authority::fingerprint_in(&home.path().join("node/ca.pem")).unwrap();
        let open = expected["invitations"].as_array().unwrap();
        for kind in [InvitationKind::Node, InvitationKind::Ephemeral, InvitationKind::User] {
            let code: InvitationCode = expected["codes"][kind.word()].as_str().unwrap().parse().unwrap();
            assert_eq!((code.kind, code.authority), (kind, authority));
            let id = invitation_id(&code.hash());
            assert!(
                open.iter().any(|open| open["id"] == id && open["kind"] == kind.word()),
                "{id}: {open:?}"
            );
        }
    }
}

#[test]
fn the_copy_of_the_people_is_read_with_the_token_of_a_saved_login() {
    for release in V0_4_0.and_later() {
        let (home, expected) = (release.unpack("setup"), release.expected("setup"));
        let read = |name: &str| std::fs::read_to_string(home.path().join(name)).unwrap();
        let list: PeopleList = serde_json::from_str(&read("n1/people.json")).unwrap();
        assert!(list.of.cluster == expected["cluster"] && list.of.version > 0, "{list:?}");
        let people = expected["people"].as_array().unwrap();
        for person in people {
            let is_theirs =
                |(name, role): &&(String, String)| person["name"] == *name && person["role"] == *role;
            assert_eq!(
                Value::from(list.tokens.values().filter(is_theirs).count()),
                person["tokens"],
                "{person}"
            );
        }
        let token = read(&format!("config/understudy/logins/{}/token", expected["login"].as_str().unwrap()));
        let hash = http_service::secret::hash_text(token.trim().as_bytes());
        assert_eq!(list.tokens[&hash], ("anna".to_owned(), "submit".to_owned()));
    }
}
