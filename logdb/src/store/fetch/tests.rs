//! Tests fetching with containers that send nothing by themselves.

use std::collections::HashSet;
use std::path::Path;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderValue, Request, header};
use axum::middleware::map_response;
use axum::response::Response;
use serde_json::Value;
use tokio::task::JoinHandle;
use tower::ServiceExt as _;

use super::*;
use crate::record::{Level, Record};
use crate::store::{LogStore, LogStoreSettings};
use crate::{ClusterFactPage, ClusterFacts, Line, Log, OtherLogger, Shipper, logging_router};

const PATIENCE: Duration = Duration::from_secs(60);

/// Ends each connection after its answer, because it would outlive the server.
async fn close(mut answer: Response) -> Response {
    answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    answer
}

/// A container that answers `/logging`. Its address stays the same over restarts.
struct Source {
    url: String,
    serving: JoinHandle<()>,
}

impl Source {
    async fn start(address: &str, log: &Log, facts: Option<ClusterFacts>) -> Self {
        let listener = tokio::net::TcpListener::bind(address).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let app: Router = logging_router(log.clone(), facts, Arc::new(Vec::new)).layer(map_response(close));
        Self { url, serving: tokio::spawn(async move { axum::serve(listener, app).await.unwrap() }) }
    }

    /// Ends the server. Its address is free when this returns.
    async fn end(self) -> String {
        self.serving.abort();
        let _ = self.serving.await;
        self.url.trim_start_matches("http://").to_string()
    }
}

async fn store(folder: &Path, sources: Vec<String>) -> LogStore {
    let settings = LogStoreSettings {
        name: "logdb".to_string(),
        listen_host: "127.0.0.1".to_string(),
        http_port: 0,
        pull: "tcp://127.0.0.1:*".to_string(),
        database: folder.join("logs.sqlite"),
        file: None,
        chaos: true,
        allowed_hosts: Vec::new(),
        security: Default::default(),
        sources,
    };
    LogStore::open(&settings, None).await.unwrap()
}

async fn search(store: &LogStore, query: &str) -> Value {
    let request = Request::get(format!("/api/v1/logs?{query}")).header("host", "localhost");
    let answer = store.router().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    serde_json::from_slice(&to_bytes(answer.into_body(), 64 << 20).await.unwrap()).unwrap()
}

async fn until(store: &LogStore, query: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let page = search(store, query).await;
        if is_met(&page) {
            return page;
        }
        let count = page["items"].as_array().map(Vec::len);
        assert!(
            Instant::now() < deadline,
            "{count:?} lines, behind {}, lost {}",
            page["behind"],
            page["lost"]
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn items(page: &Value) -> &Vec<Value> {
    page["items"].as_array().unwrap()
}

/// Source and number of each line on the page.
fn names(page: &Value) -> HashSet<(String, u64)> {
    let name = |line: &Value| (line["source"].as_str().unwrap().to_string(), line["seq"].as_u64().unwrap());
    items(page).iter().map(name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_never_came_are_fetched_once_each_also_those_of_earlier_runs() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let log = Log::open("w1", Some(data.path()), None).unwrap();
    for n in 0..4_000 {
        log.record(Level::Info, "test", None, format!("first run {n}"));
    }
    log.flush(PATIENCE);
    let first_run = format!("w1/{}", log.incarnation());
    drop(log);
    let log = Log::open("w1", Some(data.path()), None).unwrap();
    log.flush(PATIENCE);
    let source = Source::start("127.0.0.1:0", &log, None).await;
    for n in 0..3_000 {
        log.record(Level::Info, "test", None, format!("second run {n}"));
    }
    let store_of = async || store(folder.path(), vec![source.url.clone(), source.url.clone()]).await;
    let opened = store_of().await;
    let page = until(&opened, "limit=10000", |page| items(page).len() >= 7_000).await;
    assert_eq!((items(&page).len(), names(&page).len()), (7_000, 7_000));
    assert_eq!(names(&page).iter().filter(|(source, _)| *source == first_run).count(), 4_000);
    opened.end().await;
    log.record(Level::Info, "test", None, "while the store was away");
    let opened = store_of().await;
    let page = until(&opened, "q=away&limit=9", |page| !items(page).is_empty()).await;
    assert_eq!(items(&page).len(), 1);
    let page = until(&opened, "limit=10000", |page| page["behind"] == serde_json::json!([])).await;
    assert_eq!((items(&page).len(), &page["lost"]), (7_001, &serde_json::json!([])));
    opened.end().await;
    source.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_its_container_has_no_more_is_shown_with_its_size() {
    let folder = tempfile::tempdir().unwrap();
    // In memory only, and too many for it.
    let log = Log::in_memory("w1");
    let source = Source::start("127.0.0.1:0", &log, None).await;
    let opened = store(folder.path(), vec![source.url.clone()]).await;
    log.record(Level::Info, "test", None, "the first");
    until(&opened, "", |page| items(page).len() == 1).await;
    for n in 0..limits::RING_LINES as u64 + 500 {
        log.record(Level::Info, "test", None, format!("line {n}"));
    }
    let newest = format!("q=\"line {}\"", limits::RING_LINES + 499).replace(' ', "%20").replace('"', "%22");
    until(&opened, &newest, |page| items(page).len() == 1).await;
    let page = until(&opened, "q=first", |page| page["lost"] != serde_json::json!([])).await;
    assert_eq!((&page["lost"][0]["missing"], &page["lost"][0]["first"]), (&500.into(), &2.into()), "{page}");
    // The next run does not know what the last one said at its end.
    let ended = source.end().await;
    for n in 0..7 {
        log.record(Level::Info, "test", None, format!("unheard {n}"));
    }
    let next = Log::in_memory("w1");
    let source = Source::start(&ended, &next, None).await;
    next.record(Level::Info, "test", None, "started anew");
    until(&opened, "q=anew", |page| items(page).len() == 1).await;
    assert_eq!(search(&opened, "q=unheard").await["items"], serde_json::json!([]));
    opened.end().await;
    source.end().await;
}

/// Facts `first` to `last` of a ledger.
fn facts(ledger: &str, first: u64, last: u64, time_ms: u64) -> ClusterFacts {
    let ledger = Some(ledger.to_string());
    Arc::new(move |after, limit, _| {
        let fact =
            |seq| Record::new("cluster", seq, time_ms + seq, Level::Info, "accepted", None, "n", "Created");
        let from = after.map_or(last.saturating_sub(limit as u64), |after| after.max(first - 1)) + 1;
        let page = ClusterFactPage {
            first,
            last,
            lines: (from..=last).take(limit).map(|seq| Line::of_record(fact(seq), None)).collect(),
            ledger: ledger.clone(),
        };
        Box::pin(async move { page })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn facts_of_the_ledger_are_there_once_from_whichever_node() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = (Log::in_memory("n1"), Log::in_memory("n2"));
    let first = Source::start("127.0.0.1:0", &one, Some(facts("a", 1, 5_000, 1_000))).await;
    let second = Source::start("127.0.0.1:0", &two, Some(facts("a", 1, 5_500, 1_000))).await;
    let opened = store(folder.path(), vec![first.url.clone(), second.url.clone()]).await;
    let cluster = "q=source:cluster&limit=10000";
    until(&opened, cluster, |page| items(page).len() >= 5_000).await;
    first.end().await;
    let page = until(&opened, cluster, |page| items(page).len() >= 5_500).await;
    assert_eq!((items(&page).len(), names(&page).len()), (5_500, 5_500));
    assert!(items(&page).iter().all(|line| line["source"] == "cluster"));
    // A recovery by hand goes on from fact 5,400 under another name, and gives the later numbers again.
    let address = second.end().await;
    let recovered: ClusterFacts = {
        let (old, new) = (facts("b", 1, 5_400, 1_000), facts("b", 5_401, 5_600, 100_000));
        Arc::new(move |after, limit, wording| {
            let (old, new) = (old(after, limit, wording), new(after, limit, wording));
            Box::pin(async move {
                let (mut page, new) = (old.await, new.await);
                (page.last, page.lines) =
                    (new.last, page.lines.into_iter().chain(new.lines).take(limit).collect());
                page
            })
        })
    };
    let second = Source::start(&address, &two, Some(recovered)).await;
    let page = until(&opened, cluster, |page| items(page).len() >= 5_700).await;
    assert_eq!(items(&page).len(), 5_700, "5,500 of the old ledger and 200 new ones");
    opened.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_that_repeats_a_fact_is_kept_only_if_the_store_cannot_fetch_the_fact() {
    let folder = tempfile::tempdir().unwrap();
    let (known, stranger) = (Log::in_memory("n1"), Log::in_memory("other"));
    let source = Source::start("127.0.0.1:0", &known, Some(facts("a", 1, 1, 1_000))).await;
    let opened = store(folder.path(), vec![source.url.clone()]).await;
    let (_stop, stopped) = watch::channel(false);
    let _shippers = [&known, &stranger].map(|log| {
        log.set_number(1);
        log.record_fact(Level::Info, "received", None, &format!("repeated by {}", log.name()));
        log.record(Level::Info, "answered", None, format!("said by {}", log.name()));
        Shipper::start(log, opened.pull_address(), OtherLogger::Json, stopped.clone()).unwrap()
    });
    let messages = |page: &Value| -> HashSet<String> {
        items(page).iter().map(|line| line["message"].as_str().unwrap().to_string()).collect()
    };
    let kept =
        HashSet::from(["Created", "said by n1", "repeated by other", "said by other"].map(String::from));
    let page = until(&opened, "", |page| messages(page).is_superset(&kept)).await;
    assert_eq!(messages(&page), kept);
    assert_eq!((&page["behind"], &page["lost"]), (&Value::Array(Vec::new()), &Value::Array(Vec::new())));
    opened.end().await;
    source.end().await;
}
