//! Searches in nodes that answer `/logging`, directly and through a store that fetches from them.

use http_service::HttpSecurity;
use protocol::JobId;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::*;
use crate::client::http_client;
use crate::record::Level;
use crate::{ClusterFactPage, EmbeddedStore, logging_router};

const JOB: JobId = JobId(7);

async fn serve(log: &Log) -> NodeAddress {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let app = logging_router(log.clone(), None, Arc::new(Vec::new));
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    NodeAddress { name: log.name().to_string(), url, is_alive: true }
}

/// The same node at a port that closes each connection.
async fn silenced(node: &NodeAddress) -> NodeAddress {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    NodeAddress { url, ..node.clone() }
}

fn pairs(query: &str) -> Vec<(String, String)> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

async fn search(own: &Log, others: &[NodeAddress], query: &str) -> MergedLines {
    let facts: ClusterFacts = Arc::new(|_, _, _| Box::pin(async { ClusterFactPage::default() }));
    let client = http_client(&HttpSecurity::default());
    MergedSearch::read(pairs(query)).unwrap().run(own, &facts, &client, others).await
}

fn messages(found: &MergedLines) -> Vec<&str> {
    found.records.iter().map(|record| record.message.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn it_finds_what_a_store_finds_and_both_name_a_silent_node() {
    let (a, b) = (Log::in_memory("a"), Log::in_memory("b"));
    a.record_at(1_000, Level::Info, "audit", None, "ops from 10.0.0.7: POST /api/v1/people/ben, 201");
    b.record_at(2_000, Level::Warn, "lost", Some(JOB), format!("Connection refused: {JOB} at orders-db"));
    a.record_at(3_000, Level::Error, "disk", None, "the connection was refused; retry");
    b.record_at(4_000, Level::Debug, "term", Some(JOB), "Leads in term 2");
    b.record_fact(Level::Warn, "lost", Some(JOB), "Connection refused, as a fact says");
    let nodes = [serve(&a).await, serve(&b).await];
    let silent = NodeAddress { name: "c".to_string(), ..silenced(&nodes[1]).await };
    let nodes = [&nodes[..], &[silent]].concat();

    let folder = tempfile::tempdir().unwrap();
    let (_switch, stopped) = watch::channel(false);
    let store = EmbeddedStore::open(folder.path(), &HttpSecurity::default(), stopped).await.unwrap();
    store.set_nodes(nodes.clone());
    let is_filled = async {
        while store.search(Vec::new()).await.unwrap()["items"].as_array().unwrap().len() < 4 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), is_filled).await.unwrap();
    assert_eq!(store.of_job(JOB, 10).await.unwrap().len(), 2);

    let of_job = format!("q={JOB} level:info");
    for (query, count) in [
        ("", 4),
        ("limit=3", 3),
        ("q=REFUSED connection", 2),
        ("q=\"connection refused\"", 1),
        ("q=refus*", 2),
        ("q=refus", 0),
        ("q=fused*", 0),
        ("q=orders-db or people/ben", 2),
        ("q=refused -retry", 1),
        ("q=event:audit", 1),
        ("q=-node:a", 2),
        ("q=source:cluster", 0),
        ("node=a&level=warn", 1),
        ("level=error", 1),
        (&of_job, 1),
        ("from=1970-01-01T00:00:02Z&to=1970-01-01T00:00:04Z", 2),
    ] {
        let merged = search(&a, &nodes[1..], query).await;
        let stored = store.search(pairs(query)).await.unwrap();
        let items = stored["items"].as_array().unwrap();
        let expected: Vec<&str> = items.iter().map(|line| line["message"].as_str().unwrap()).collect();
        assert_eq!((messages(&merged), count), (expected, items.len()), "{query}");
        assert_eq!(merged.unanswered, ["c"]);
        assert_eq!(stored["unanswered"], serde_json::json!(["c"]));
    }
}

#[tokio::test]
async fn a_line_behind_many_others_is_found() {
    let (own, other) = (Log::in_memory("a"), Log::in_memory("b"));
    other.record(Level::Info, "audit", None, "the oldest");
    for _ in 0..limits::MERGE_PAGE_LINES + 500 {
        other.record(Level::Info, "noise", None, "noise");
    }
    let found = search(&own, &[serve(&other).await], "q=event:audit").await;
    assert_eq!(messages(&found), ["the oldest"]);
}

#[tokio::test]
async fn a_cursor_gives_each_line_once_whatever_its_time_and_counts_those_left_out() {
    let (own, other) = (Log::in_memory("a"), Log::in_memory("b"));
    let node = [serve(&other).await];
    own.record_at(9_000, Level::Info, "x", None, "a1");
    other.record_at(2_000, Level::Info, "x", None, "b1");
    let first = search(&own, &node, "").await;
    assert_eq!(messages(&first), ["a1", "b1"]);

    other.record_at(1_000, Level::Info, "x", None, "b2");
    let silent = search(&own, &[silenced(&node[0]).await], &format!("cursor={}", first.cursor)).await;
    assert_eq!((silent.records.len(), silent.unanswered), (0, vec!["b".to_string()]));
    let back = search(&own, &node, &format!("cursor={}", silent.cursor)).await;
    assert_eq!(messages(&back), ["b2"]);
    assert_eq!(back.skipped, []);

    for _ in 0..250 {
        other.record(Level::Info, "x", None, "many");
    }
    let many = search(&own, &node, &format!("limit=10&cursor={}", back.cursor)).await;
    assert_eq!(many.skipped, [SkippedLines { source: Arc::clone(other.source()), lines: 240 }]);
    assert!(MergedSearch::read(pairs("cursor=7")).unwrap_err().starts_with("parameter cursor"));
}
