//! Server-sent events.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::{Request, StatusCode};
use futures_util::StreamExt as _;
use http_service::GuardedService;
use serde_json::Value;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::tests::fake_node::{start, start_with_ended_jobs};

/// One client that reads events one by one.
struct Reader {
    body: BodyDataStream,
    buffer: String,
}

#[derive(Debug, PartialEq)]
struct SentEvent {
    kind: String,
    id: String,
    data: Value,
}

impl Reader {
    async fn open(app: &GuardedService, query: &str, last_event_id: &str) -> Self {
        let request = Request::get(format!("/api/v1/events{query}")).header("last-event-id", last_event_id);
        let response = app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self { body: response.into_body().into_data_stream(), buffer: String::new() }
    }

    /// The next block between blank lines, or `None` at the end.
    async fn block(&mut self) -> Option<String> {
        loop {
            if let Some((block, rest)) = self.buffer.split_once("\n\n") {
                let block = block.to_string();
                self.buffer = rest.to_string();
                return Some(block);
            }
            let next =
                timeout(Duration::from_secs(60), self.body.next()).await.expect("an event within a minute");
            self.buffer.push_str(std::str::from_utf8(&next?.unwrap()).unwrap());
        }
    }

    async fn next(&mut self) -> Option<SentEvent> {
        loop {
            let block = self.block().await?;
            let field =
                |name: &str| block.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("").trim();
            if !block.starts_with(':') {
                return Some(SentEvent {
                    kind: field("event:").to_string(),
                    id: field("id:").to_string(),
                    data: serde_json::from_str(field("data:")).unwrap(),
                });
            }
        }
    }
}

#[tokio::test]
async fn a_reader_gets_leader_and_nodes_at_once_and_jobs_as_they_change() {
    let (app, node) = start();
    let mut reader = Reader::open(&app, "", "").await;
    let leader = reader.next().await.unwrap();
    assert_eq!(
        (leader.kind.as_str(), leader.id.as_str(), &leader.data["leader"]),
        ("leader", "", &"n1".into())
    );
    for name in ["n1", "n2"] {
        let event = reader.next().await.unwrap();
        assert_eq!((event.kind.as_str(), &event.data["name"]), ("node", &name.into()));
    }
    let id = node.accept(1, "echo", b"<b>");
    node.run(id, b"secret output");
    for (rev, state) in [("0.2.0", "queued"), ("0.3.0", "running"), ("0.4.0", "succeeded")] {
        let event = reader.next().await.unwrap();
        assert_eq!((event.kind.as_str(), event.id.as_str()), ("job", rev));
        assert_eq!(event.data["state"], state);
        assert!(!event.data.to_string().contains("secret") && event.data.get("payload_excerpt").is_none());
    }
}

#[tokio::test]
async fn beats_tell_where_the_node_stands_at_once_and_after_changes() {
    let (app, node) = start();
    let mut reader = Reader::open(&app, "?kinds=beat", "").await;
    let first = reader.next().await.unwrap();
    assert_eq!((first.kind.as_str(), first.id.as_str()), ("beat", ""));
    assert_eq!(
        (&first.data["node"], &first.data["leader"], &first.data["quorum"]),
        (&"n1".into(), &"n1".into(), &true.into())
    );
    let id = node.accept(1, "echo", b"");
    node.run(id, b"");
    loop {
        let beat = reader.next().await.unwrap();
        assert_eq!(beat.kind, "beat", "changes of jobs are not told one by one");
        if beat.data["rev"] == "0.4.0" {
            break;
        }
    }
}

#[tokio::test]
async fn a_reader_that_comes_back_misses_nothing_and_hears_nothing_twice() {
    let (app, node) = start();
    let id = node.accept(1, "echo", b"");
    node.run(id, b"");
    let mut reader = Reader::open(&app, "?kinds=job&since=0.1.0", "0.2.0").await;
    node.accept(2, "echo", b"");
    let mut ids = Vec::new();
    for _ in 0..2 {
        ids.push(reader.next().await.unwrap().id);
    }
    assert_eq!(ids, ["0.4.0", "0.5.0"], "what was missed of one job comes as one, under its newest revision");
}

#[tokio::test]
async fn only_the_wanted_job_is_told() {
    let (app, node) = start();
    let wanted = node.accept(1, "echo", b"");
    let mut reader = Reader::open(&app, &format!("?kinds=job&job={wanted}&since=0.1.0"), "").await;
    node.accept(2, "echo", b"");
    node.assign(wanted);
    let revs = [reader.next().await.unwrap().id, reader.next().await.unwrap().id];
    assert_eq!(revs, ["0.2.0", "0.4.0"]);
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_is_not_known_here_is_a_reset() {
    let (app, _node) = start();
    let mut reader = Reader::open(&app, "?kinds=job&since=0.99.0", "").await;
    let event = reader.next().await.unwrap();
    assert_eq!((event.kind.as_str(), &event.data["rev"]), ("reset", &"0.1.3".into()));
}

#[tokio::test(start_paused = true)]
async fn after_a_recovery_by_hand_a_reader_of_the_epoch_before_gets_a_reset() {
    let (app, node) = start();
    node.accept(1, "echo", b"");
    let previous = protocol::ClusterId(1);
    node.apply(vec![protocol::Command::Recover { epoch: 1, node: protocol::NodeId(1), previous }]);
    // Both revisions are from before the recovery. Only the second one was ever in this ledger.
    for since in ["0.99.0", "0.2.0"] {
        let mut reader = Reader::open(&app, &format!("?kinds=job&since={since}"), "").await;
        let event = reader.next().await.unwrap();
        assert_eq!((event.kind.as_str(), event.id.as_str()), ("reset", "1.3.0"), "after {since}");
    }
    let mut reader = Reader::open(&app, "?kinds=job&since=1.3.0", "").await;
    node.accept(2, "echo", b"");
    assert_eq!(reader.next().await.unwrap().id, "1.4.0");
}

#[tokio::test]
async fn a_slow_reader_gets_a_reset_instead_of_a_hole() {
    let (app, node) = start();
    let mut reader = Reader::open(&app, "?kinds=job", "").await;
    for id in 1..=1_000 {
        node.accept(id, "echo", b"");
    }
    let mut last = String::new();
    loop {
        let event = reader.next().await.unwrap();
        last = match event.kind.as_str() {
            "reset" => {
                assert_eq!(event.data["rev"], "0.1001.0");
                break;
            }
            _ => event.id,
        };
    }
    assert_ne!(last, "0.1001.0");
    node.accept(2_000, "echo", b"");
    assert_eq!(reader.next().await.unwrap().id, "0.1002.0");
}

#[tokio::test(start_paused = true)]
async fn a_quiet_stream_carries_comments_and_ends_when_the_node_is_stopped() {
    let (app, node) = start();
    let mut reader = Reader::open(&app, "?kinds=job", "").await;
    assert!(reader.block().await.unwrap().starts_with(':'));
    node.handle.stop_switch.set(true);
    while let Some(block) = reader.block().await {
        assert!(block.starts_with(':'), "{block}");
    }
}

#[tokio::test]
async fn a_reader_gets_a_reset_and_further_events_while_history_is_fetched() {
    let (folder, (app, node)) = (tempfile::tempdir().unwrap(), start_with_ended_jobs(1));
    (1..=9).for_each(|id| node.run(node.accept(id, "echo", b""), b""));
    let history = storage::History::open(folder.path(), protocol::ClusterId(0xabc)).await.unwrap();
    history.restored(&node.view().ledger);
    history.progress().wait_for(|progress| !progress.missing.is_empty()).await.unwrap();
    node.handle.history.set(Some(history));
    let mut reader = Reader::open(&app, "?kinds=job&since=0.2.0", "").await;
    assert_eq!(reader.next().await.expect("the stream goes on").kind, "reset");
    let id = node.accept(10, "echo", b"");
    assert_eq!(reader.next().await.unwrap().data["id"], id.to_string());
}
