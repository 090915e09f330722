//! Several processes with one node id.

use protocol::copies::IS_COPY;

use super::tests::{TestNode, identity, send_hello};
use super::*;
use crate::handshake::{ConnectionPurpose, Hello, HelloReply};

fn hello(purpose: ConnectionPurpose, boot: u64, instance: u64) -> Hello {
    Hello::new(&identity(2, boot), purpose, NodeId(1), instance, instance)
}

fn process(boot: u64) -> TestNode {
    TestNode::with_identity(identity(2, boot), "127.0.0.1:0")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_live_node_is_refused_and_a_redial_of_the_same_process_is_not() {
    let node = TestNode::with_identity(identity(1, 1), "127.0.0.1:0");
    let call =
        async |boot, instance| send_hello(&node, &hello(ConnectionPurpose::Messages, boot, instance)).await;
    let (_live, reply) = call(3, 10).await;
    assert!(matches!(reply, Ok(HelloReply::Welcome(_))));
    for (boot, instance) in [(3, 11), (2, 12)] {
        let (_, reply) = call(boot, instance).await;
        assert!(matches!(&reply, Ok(HelloReply::Refused(text)) if text.ends_with(IS_COPY)), "{reply:?}");
    }
    let (_redialled, reply) = call(3, 10).await;
    assert!(matches!(reply, Ok(HelloReply::Welcome(_))));
    let own_id = Hello::new(&identity(1, 9), ConnectionPurpose::Messages, NodeId(1), 1, 1);
    let (_, reply) = send_hello(&node, &own_id).await;
    assert!(matches!(&reply, Ok(HelloReply::Refused(text)) if text.contains("two nodes")), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_boot_gets_no_connection_of_any_kind_until_the_earlier_one_has_ended() {
    let mut node = TestNode::with_identity(identity(1, 1), "127.0.0.1:0");
    let original = process(3);
    node.link.dial(vec![(NodeId(2), original.target())]);
    node.up(2).await;
    for purpose in [ConnectionPurpose::Messages, ConnectionPurpose::Bulk, ConnectionPurpose::Files] {
        let (_, reply) = send_hello(&node, &hello(purpose, 9, 11)).await;
        assert!(!matches!(reply, Ok(HelloReply::Welcome(_))), "{purpose:?}");
    }
    let mut later = process(9);
    later.link.dial(vec![(NodeId(1), node.target())]);
    original.link.close().await;
    later.up(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_process_at_the_address_of_a_member_displaces_a_copy_that_has_called_first() {
    let node = TestNode::with_identity(identity(1, 1), "127.0.0.1:0");
    let mut copy = process(9);
    copy.link.dial(vec![(NodeId(1), node.target())]);
    copy.up(1).await;
    let mut original = process(3);
    node.link.dial(vec![(NodeId(2), original.target())]);
    original.link.dial(vec![(NodeId(1), node.target())]);
    original.up(1).await;
    while !copy.refused().await.ends_with(crate::OTHER_IS_MEMBER) {}
}
