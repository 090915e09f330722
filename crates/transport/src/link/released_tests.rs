//! Checks that messages of released versions on the consensus link can be read, apart from the handshake.

use broker::KEY_BYTES;
use fixtures::{V0_1_0, V0_3_0};
use protocol::{Boot, ClusterId, NodeId, codec};

use crate::handshake::{ConnectionPurpose, Hello, HelloReply, PeerAddresses};
use crate::session_keys::{ListenerMessage, ReceivedMessage, SentMessage, SessionKeyMessage};

fn hello(purpose: ConnectionPurpose) -> Hello {
    Hello {
        purpose,
        cluster: ClusterId(u128::MAX - 1),
        node: NodeId(0xfedc_ba98_7654_3210),
        boot: Boot(3),
        to: NodeId(7),
        instance: 70_000,
        session: 4,
        addresses: PeerAddresses {
            name: "worker1".to_owned(),
            http: "[::1]:3004".to_owned(),
            link: "node.example:9991".to_owned(),
            broker: "10.0.0.7:9990".to_owned(),
            pubsub: "10.0.0.7:9997".to_owned(),
        },
    }
}

#[test]
fn hellos_and_replies_are_read() {
    V0_1_0.check("link: hello for messages", &hello(ConnectionPurpose::Messages));
    V0_1_0.check("link: hello for bulk data", &hello(ConnectionPurpose::Bulk));
    V0_3_0.check("link: hello for files", &hello(ConnectionPurpose::Files));
    V0_1_0.check("link: welcome", &HelloReply::Welcome(hello(ConnectionPurpose::Messages)));
    V0_1_0.check("link: refusal", &HelloReply::Refused("another cluster".to_owned()));
    V0_1_0.check("link: key taken", &ListenerMessage::KeyConfirmed { tag: u64::MAX - 5 });
}

#[test]
fn a_session_key_is_read() {
    for (name, key) in [("link: key", Some([0xa5; KEY_BYTES])), ("link: no key", None)] {
        let message = SentMessage::Key(SessionKeyMessage { session: 4, tag: u64::MAX - 5, key });
        let encoded = codec::encode(&message);
        for release in V0_1_0.and_later() {
            let bytes = release.message(name, &key, &encoded);
            assert_eq!(encoded, bytes, "{name} is written as in {release:?}");
            let Ok(ReceivedMessage::Key(read)) = codec::decode(&bytes) else { panic!("{name} is a key") };
            assert_eq!((read.session, read.tag, read.key), (4, u64::MAX - 5, key));
        }
    }
}
