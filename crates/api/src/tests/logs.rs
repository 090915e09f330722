//! Records from the log store, together with the node's own.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::routing::get as route;
use logdb::{Level, Record};
use protocol::JobId;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::get;
use crate::tests::fake_node::{start, start_with_log_store};

const JOB: JobId = JobId(1);

/// Records of the fake log store.
type Lines = Arc<Mutex<Vec<Record>>>;

/// Starts a log store that has these records about [`JOB`].
async fn store(lines: &Lines) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let lines = Arc::clone(lines);
    let logs = move |uri: Uri| async move {
        let names_job = uri.query().is_some_and(|query| query.contains(&format!("job={JOB}")));
        let page = serde_json::json!({"items": *lines.lock().unwrap()}).to_string();
        if names_job { page } else { format!("asked {uri}") }
    };
    let app = Router::new().route("/api/v1/logs", route(logs));
    (url, tokio::spawn(async move { axum::serve(listener, app).await.unwrap() }))
}

#[tokio::test]
async fn a_jobs_lines_come_from_the_store_and_from_here_each_once_and_without_the_store_from_here() {
    let lines = Lines::default();
    let (url, serving) = store(&lines).await;
    let (app, node) = start_with_log_store(url);
    node.accept(1, "echo", b"x");
    node.log.record(Level::Info, "started", Some(JOB), "Received payload");
    let messages = async || -> Vec<String> {
        let page = get(&app, &format!("/api/v1/jobs/{JOB}/logs")).await.json();
        let items = page["items"].as_array().unwrap().iter();
        items.map(|item| item["message"].as_str().unwrap().to_string()).collect()
    };
    let here = messages().await;
    assert!(here.len() >= 2, "a fact of the ledger and a line of this node: {here:?}");
    let elsewhere = Record::new("client-web/1", 1, 1, Level::Info, "x", Some(JOB), "c", "Said elsewhere");
    lines.lock().unwrap().extend([elsewhere, (*node.log.newest(1)[0]).clone()]);
    let all = messages().await;
    assert_eq!((&all[..here.len()], all.last().unwrap().as_str()), (&here[..], "Said elsewhere"));
    assert_eq!(all.len(), here.len() + 1, "what both have is told once: {all:?}");
    serving.abort();
    let _ = serving.await;
    assert_eq!(messages().await, here, "the store is away: what is known here");
}

#[tokio::test]
async fn all_lines_are_the_stores_to_tell_and_its_absence_is_named() {
    let (url, serving) = store(&Lines::default()).await;
    let (app, _node) = start_with_log_store(url);
    let answer = get(&app, "/api/v1/logs?level=warn").await;
    assert_eq!(answer.text(), "asked /api/v1/logs?level=warn");
    assert_eq!(answer.header("x-understudy-node"), "n1");
    serving.abort();
    let _ = serving.await;
    assert_eq!(get(&app, "/api/v1/logs").await.problem(), (503, "log-store-away".into()));
    let (app, _node) = start();
    let none = get(&app, "/api/v1/logs").await;
    assert_eq!((none.status, none.problem().1.as_str()), (StatusCode::NOT_FOUND, "not-found"));
}

#[tokio::test]
async fn without_a_store_facts_and_own_lines_are_searched_and_a_silent_member_is_named() {
    let (app, node) = start();
    node.accept(1, "echo", b"x");
    node.log.record(Level::Info, "started", Some(JOB), "Said here");
    node.log.record(Level::Info, "audit", None, "About no job");
    let found = get(&app, &format!("/api/v1/logs/recent?q={JOB}")).await.json();
    let items = found["items"].as_array().unwrap();
    assert!(items.iter().all(|line| line["job"] == JOB.to_string()), "{found}");
    assert!(items.iter().any(|line| line["source"] == "cluster"), "{found}");
    assert!(items.iter().any(|line| line["message"] == "Said here"), "{found}");
    assert_eq!(found["unanswered"], serde_json::json!(["n2"]));
    assert_eq!(get(&app, "/api/v1/logs/recent?q=or").await.problem(), (400, "malformed".into()));
}
