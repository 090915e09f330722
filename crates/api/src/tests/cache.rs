//! Jobs that are answered with the results of earlier ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use http_service::GuardedService;
use protocol::{Command, JobId, Outcome};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{JSON, call, get, submit};
use crate::tests::fake_node::{FakeNode, start, start_with_history};

/// Starts a node whose ledger holds one ended job, so that results are found in history.
async fn node(folder: &TempDir) -> (GuardedService, FakeNode) {
    start_with_history(folder.path(), 1).await
}

fn job(more: &Value) -> Value {
    let mut job = json!({"class": "sh", "payload": "make", "cache": true});
    job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    job
}

/// Submits a job that runs, and lets it succeed.
async fn run(app: &GuardedService, node: &FakeNode, job: &Value, output: &'static [u8]) -> String {
    let queued = submit(app, &job.to_string()).await.json();
    assert_eq!((&queued["state"], &queued["answered_by"]), (&json!("queued"), &Value::Null), "{queued}");
    let id = queued["id"].as_str().unwrap().to_string();
    let files = BTreeMap::from([("out.txt".to_string(), Bytes::from_static(b"made"))]);
    node.assign(id.parse().unwrap());
    node.finish(id.parse().unwrap(), Outcome { files, ..Outcome::success(Bytes::from_static(output)) });
    id
}

#[tokio::test]
async fn the_same_job_again_has_the_earlier_result_and_says_so() {
    let folder = TempDir::new().unwrap();
    let (app, node) = node(&folder).await;
    let first = run(&app, &node, &job(&json!({"labels": {"run": "1"}})), b"out").await;
    let again = submit(&app, &job(&json!({"labels": {"run": "2"}, "priority": 9})).to_string()).await;
    assert_eq!(again.status, 201, "{}", again.text());
    let answered = again.json();
    assert_eq!((&answered["state"], &answered["answered_by"]), (&json!("succeeded"), &json!(first)));
    assert_eq!((&answered["result"]["output"], &answered["attempts"]), (&json!("out"), &json!([])));
    let path = format!("/api/v1/jobs/{}", answered["id"].as_str().unwrap());
    for output in ["output", "output?follow=1"] {
        assert_eq!(get(&app, &format!("{path}/{output}")).await.text(), "out", "{output}");
    }
    assert_eq!(get(&app, &format!("{path}/output?attempt=1")).await.status, 404);
    assert_eq!(get(&app, &format!("{path}/files/out.txt")).await.text(), "made");
    let why = get(&app, &format!("{path}/why")).await.json();
    assert!(why["text"].as_str().unwrap().contains(&first), "{why}");
    // The third names the job that ran, not the one that was answered.
    let third = submit(&app, &job(&json!({})).to_string()).await.json();
    assert_eq!(third["answered_by"], json!(first));
    let metrics = get(&app, "/metrics").await.text();
    assert!(metrics.contains("understudy_cache_lookups_total{result=\"hit\"} 2\n"), "{metrics}");
    assert!(metrics.contains("understudy_cache_lookups_total{result=\"miss\"} 1\n"), "{metrics}");
}

#[tokio::test]
async fn a_job_runs_unless_an_earlier_result_is_meant_for_it() {
    let folder = TempDir::new().unwrap();
    let (app, node) = node(&folder).await;
    let first = run(&app, &node, &job(&json!({})), b"old").await;
    for other in [
        json!({"payload": "make all"}),
        json!({"args": ["all"]}),
        json!({"env": {"A": "1"}}),
        json!({"submitter": "anna"}),
        json!({"cache": false}),
        // What it waits for may change the result.
        json!({"after": [first]}),
    ] {
        let ran = submit(&app, &job(&other).to_string()).await.json();
        assert_eq!((&ran["state"], &ran["answered_by"]), (&json!("queued"), &Value::Null), "{other}");
    }
    let later = submit(&app, &job(&json!({"delay": "1h"})).to_string()).await.json();
    assert_eq!(later["state"], "scheduled");
    let newer = run(&app, &node, &job(&json!({"cache": "0s"})), b"new").await;
    let answered = submit(&app, &job(&json!({"cache": "1h"})).to_string()).await.json();
    assert_eq!((&answered["answered_by"], &answered["result"]["output"]), (&json!(newer), &json!("new")));
    let refused = submit(&app, &job(&json!({"at_most_once": true})).to_string()).await;
    assert_eq!(
        (refused.problem(), &refused.json()["errors"][0]["field"]),
        ((422, "invalid".into()), &json!("cache"))
    );
}

#[tokio::test]
async fn a_forgotten_result_answers_nothing_and_a_retried_job_runs() {
    let folder = TempDir::new().unwrap();
    let (app, node) = node(&folder).await;
    run(&app, &node, &job(&json!({})), b"out").await;
    let open = submit(&app, &job(&json!({"cache": "0s"})).to_string()).await.json();
    let id: JobId = open["id"].as_str().unwrap().parse().unwrap();
    node.apply(vec![Command::Cancel { job: id }]);
    let retried = call(&app, &format!("POST /api/v1/jobs/{id}/retry"), &[], "").await.json();
    assert_eq!((&retried["state"], &retried["answered_by"]), (&json!("queued"), &Value::Null), "{retried}");
    node.apply(vec![Command::Forget { after: 0, upto: 1 }]);
    assert_eq!(submit(&app, &job(&json!({})).to_string()).await.json()["state"], "queued");
}

#[tokio::test]
async fn jobs_of_a_batch_are_answered_each_for_itself() {
    let folder = TempDir::new().unwrap();
    let (app, node) = node(&folder).await;
    let first = run(&app, &node, &job(&json!({"args": ["a"]})), b"a").await;
    run(&app, &node, &job(&json!({"args": ["b"]})), b"b").await;
    let jobs: Vec<Value> = ["b", "c", "a", "a"].iter().map(|arg| job(&json!({"args": [arg]}))).collect();
    let key = ("idempotency-key", "once");
    let headers = [JSON, key];
    let send = || call(&app, "POST /api/v1/jobs/batch", &headers, json!(jobs).to_string());
    let accepted = send().await.json();
    let mut outputs = Vec::new();
    for id in accepted["ids"].as_array().unwrap() {
        let job = get(&app, &format!("/api/v1/jobs/{}", id.as_str().unwrap())).await.json();
        outputs.push((job["result"]["output"].clone(), job["answered_by"] == json!(first)));
    }
    let expected = [(json!("b"), false), (Value::Null, false), (json!("a"), true), (json!("a"), true)];
    assert_eq!(outputs, expected);
    assert_eq!(send().await.json()["ids"], accepted["ids"], "a repeated request makes no new jobs");
}

#[tokio::test]
async fn without_history_the_job_runs() {
    let (app, node) = start();
    run(&app, &node, &job(&json!({})), b"out").await;
    assert_eq!(submit(&app, &job(&json!({})).to_string()).await.json()["state"], "queued");
}

#[tokio::test]
async fn a_result_answers_nobody_once_its_retry_is_forced() {
    let folder = TempDir::new().unwrap();
    let (app, node) = node(&folder).await;
    let submitted = async || submit(&app, &job(&json!({})).to_string()).await.json();
    run(&app, &node, &job(&json!({})), b"wrong").await;
    let answered = submitted().await;
    let path = format!("POST /api/v1/jobs/{}/resubmit?force=1", answered["id"].as_str().unwrap());
    let forced = call(&app, &path, &[JSON], r#"{"args": ["other"]}"#).await.json();
    assert_eq!(submitted().await["state"], "queued", "while the retry is open");
    node.apply(vec![Command::Cancel { job: forced["id"].as_str().unwrap().parse().unwrap() }]);
    let right = run(&app, &node, &job(&json!({})), b"right").await;
    assert_eq!(submitted().await["answered_by"], json!(right));
}
