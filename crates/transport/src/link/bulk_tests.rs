use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use protocol::limits::{BULK_REPLY_BYTES, BULK_REQUEST_BYTES};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::tests::{identity, message, no_services};
use super::*;
use crate::bulk::{BulkError, BulkResponse};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Answers a number with that many bytes, `no` with an error, and any other text with the id of the asking node.
#[derive(Default)]
struct TestHandler {
    requests: AtomicUsize,
    concurrent: AtomicUsize,
    /// If set, each answer waits for a permit.
    permits: Option<Arc<Semaphore>>,
}

impl TestHandler {
    async fn respond(self: Arc<Self>, from: NodeId, request: Bytes) -> Result<Bytes, String> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        assert_eq!(self.concurrent.fetch_add(1, Ordering::SeqCst), 0, "one question at a time");
        if let Some(permits) = &self.permits {
            let _permit = permits.acquire().await.map_err(|error| error.to_string())?;
        }
        self.concurrent.fetch_sub(1, Ordering::SeqCst);
        let text = String::from_utf8_lossy(&request).into_owned();
        match text.parse::<usize>() {
            Ok(bytes) => Ok(Bytes::from(vec![b'x'; bytes])),
            Err(_) if text == "no" => Err("not kept here".to_owned()),
            Err(_) => Ok(Bytes::from(format!("node {} asked {text:?}", from.0))),
        }
    }
}

struct SharedHandler(Arc<TestHandler>);

impl BulkHandler for SharedHandler {
    fn respond(&self, from: NodeId, request: Bytes) -> BulkResponse {
        Box::pin(Arc::clone(&self.0).respond(from, request))
    }
}

fn link(node: u64, listen: &str, services: LinkServices) -> (ConsensusLink, mpsc::Receiver<LinkEvent>) {
    let (sender, events) = mpsc::channel(4096);
    (
        ConsensusLink::start(&Handle::current(), listen, identity(node, 1), sender, services, None).unwrap(),
        events,
    )
}

fn services_with(handler: &Arc<TestHandler>) -> LinkServices {
    LinkServices { bulk: Arc::new(SharedHandler(Arc::clone(handler))), ..no_services() }
}

/// Node 1 sends requests, node 2 answers them.
struct Pair {
    client: ConsensusLink,
    _client_events: mpsc::Receiver<LinkEvent>,
    server: ConsensusLink,
    server_events: mpsc::Receiver<LinkEvent>,
    handler: Arc<TestHandler>,
}

fn pair(handler: TestHandler) -> Pair {
    let handler = Arc::new(handler);
    let (client, client_events) = link(1, "127.0.0.1:0", no_services());
    let (server, server_events) = link(2, "127.0.0.1:0", services_with(&handler));
    client.dial(vec![(NodeId(2), server.address().to_string())]);
    Pair { client, _client_events: client_events, server, server_events, handler }
}

async fn ask(link: &ConsensusLink, request: impl Into<Bytes>) -> Result<Bytes, BulkError> {
    timeout(TIMEOUT, link.bulk().request(NodeId(2), request.into())).await.expect("it ends")
}

async fn owned_request(bulk: BulkClient, request: Bytes) -> Result<Bytes, BulkError> {
    bulk.request(NodeId(2), request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_is_answered_by_whom_it_was_asked_and_so_are_the_next_ones() {
    let pair = pair(TestHandler::default());
    assert_eq!(ask(&pair.client, "why").await.unwrap(), "node 1 asked \"why\"");
    assert_eq!(ask(&pair.client, "").await.unwrap(), "node 1 asked \"\"");
    let response = ask(&pair.client, BULK_REPLY_BYTES.to_string()).await.unwrap();
    assert!(response.len() == BULK_REPLY_BYTES && response.iter().all(|byte| *byte == b'x'));
    let refusal = BulkError::Refused { peer: NodeId(2), text: "not kept here".to_owned() };
    assert_eq!(ask(&pair.client, "no").await, Err(refusal));
    assert_eq!(ask(&pair.client, "0").await.unwrap(), "");
    assert_eq!(pair.handler.requests.load(Ordering::SeqCst), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_askers_of_one_peer_take_turns() {
    let pair = pair(TestHandler::default());
    let bulk = pair.client.bulk();
    let requests = (0..50).map(|n| {
        let bulk = bulk.clone();
        tokio::spawn(async move { bulk.request(NodeId(2), Bytes::from((n * 1_000).to_string())).await })
    });
    for (n, request) in requests.collect::<Vec<_>>().into_iter().enumerate() {
        assert_eq!(timeout(TIMEOUT, request).await.unwrap().unwrap().unwrap().len(), n * 1_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_too_large_is_refused_at_the_end_where_it_is_made() {
    let pair = pair(TestHandler::default());
    let bytes = BULK_REQUEST_BYTES + 1;
    assert_eq!(ask(&pair.client, vec![b'q'; bytes]).await, Err(BulkError::TooLarge { bytes }));
    let large = ask(&pair.client, (BULK_REPLY_BYTES + 1).to_string()).await;
    assert!(matches!(&large, Err(BulkError::Refused { text, .. }) if text.contains("limit")), "{large:?}");
    assert!(ask(&pair.client, vec![b'q'; BULK_REQUEST_BYTES]).await.is_ok(), "the connection goes on");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_a_dead_peer_and_another_node_are_told_apart() {
    let pair = pair(TestHandler::default());
    let (client, _events) = link(3, "127.0.0.1:0", no_services());
    assert_eq!(ask(&client, "why").await, Err(BulkError::Unknown(NodeId(2))));
    client.dial(vec![(NodeId(2), pair.client.address().to_string())]);
    let error = ask(&client, "why").await.unwrap_err().to_string();
    assert!(error.contains(&format!("this is node {}", NodeId(1))), "{error}");
    let address = pair.server.address().to_string();
    pair.server.close().await;
    client.dial(vec![(NodeId(2), address.clone())]);
    let error = ask(&client, "why").await.unwrap_err().to_string();
    assert!(error.contains("nobody listens") && error.contains(&address), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_given_up_does_not_give_its_answer_to_the_next() {
    let permits = Arc::new(Semaphore::new(0));
    let pair = pair(TestHandler { permits: Some(Arc::clone(&permits)), ..TestHandler::default() });
    let cancelled = owned_request(pair.client.bulk(), Bytes::from_static(b"first"));
    let cancelled = tokio::spawn(cancelled);
    while pair.handler.requests.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    cancelled.abort();
    assert!(cancelled.await.unwrap_err().is_cancelled());
    permits.add_permits(1);
    assert_eq!(ask(&pair.client, "second").await.unwrap(), "node 1 asked \"second\"");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_was_started_again_is_dialled_again() {
    let pair = pair(TestHandler::default());
    assert!(ask(&pair.client, "why").await.is_ok());
    let address = pair.server.address().to_string();
    pair.server.close().await;
    let (_server, _events) = link(2, &address, services_with(&Arc::default()));
    assert_eq!(ask(&pair.client, "why").await.unwrap(), "node 1 asked \"why\"");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_pass_while_bulk_waits_and_a_closed_link_asks_no_more() {
    let permits = Arc::new(Semaphore::new(0));
    let mut pair = pair(TestHandler { permits: Some(permits), ..TestHandler::default() });
    let bulk = pair.client.bulk();
    let waiting = tokio::spawn(owned_request(pair.client.bulk(), Bytes::from_static(b"why")));
    while pair.handler.requests.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    while !pair.client.send(NodeId(2), vec![message(7, Vec::new())]) {
        tokio::task::yield_now().await;
    }
    let received = async {
        loop {
            if let Some(LinkEvent::Message { message, .. }) = pair.server_events.recv().await {
                return message;
            }
        }
    };
    assert_eq!(timeout(TIMEOUT, received).await.expect("it passes").term(), 7);
    assert!(!waiting.is_finished());
    pair.client.close().await;
    assert_eq!(timeout(TIMEOUT, waiting).await.unwrap().unwrap(), Err(BulkError::Closed));
    assert_eq!(bulk.request(NodeId(2), Bytes::new()).await, Err(BulkError::Closed));
}
