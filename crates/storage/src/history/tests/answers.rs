//! Results that answer later, identical jobs.

use protocol::submit::parse;
use serde_json::json;
use sqlx::Connection as _;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use super::*;

const ENOUGH_BYTES: u64 = 32 << 20;

/// A job with `cache` and this payload.
fn cached(payload: &str) -> JobSpec {
    parse(json!({"class": "echo", "payload": payload, "cache": true}).as_object().unwrap(), 0).unwrap()
}

/// The jobs whose results answer jobs with these payloads.
async fn answers(history: &History, payloads: &[&str], limit_bytes: u64) -> Vec<Option<JobId>> {
    let keys: Vec<_> = payloads.iter().map(|payload| cached(payload).cache_key()).collect();
    let found = history.answers(&keys, limit_bytes).await.unwrap();
    keys.iter().map(|key| found.get(key).map(|job| job.id)).collect()
}

fn found(ids: &[u128]) -> Vec<Option<JobId>> {
    ids.iter().map(|id| Some(JobId(*id)).filter(|id| id.0 > 0)).collect()
}

#[tokio::test]
async fn the_newest_whole_success_answers_whether_it_is_written_or_not() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    model.run(1, cached("a"));
    model.run(2, cached("a"));
    model.run(3, submit::raw("echo", Bytes::from_static(b"b")).unwrap());
    let failure = || Outcome::failure(FailureReason::Exit, "no".into());
    for (id, outcome) in [(4, failure()), (5, Outcome { truncated: true, ..Outcome::success(Bytes::new()) })]
    {
        let job = model.submit(id, JobSpec { max_attempts: 1, ..cached("c") });
        model.assign(job);
        model.finish(job, outcome);
    }
    // This lock keeps the writer from emptying the backlog.
    let options = SqliteConnectOptions::new().filename(folder.path().join("archive/history.sqlite"));
    let mut lock = SqliteConnection::connect_with(&options).await.unwrap();
    sqlx::query("BEGIN IMMEDIATE").execute(&mut lock).await.unwrap();
    push_all(&mut model, &history);
    let all = ["a", "b", "c"];
    assert_eq!(answers(&history, &all, 0).await, found(&[2, 0, 0]), "from the backlog");
    lock.close().await.unwrap();
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(answers(&history, &all, ENOUGH_BYTES).await, found(&[2, 0, 0]));
    let key = cached("a").cache_key();
    let job = history.answers(&[key], ENOUGH_BYTES).await.unwrap().remove(&key).unwrap();
    assert_eq!(job.result.as_ref().map(|outcome| &outcome.output[..]), Some(&b"out 2"[..]));
    // A newer result replaces the one on disk, first in the backlog and then in the table.
    model.run(6, cached("a"));
    push_all(&mut model, &history);
    assert_eq!(answers(&history, &["a"], ENOUGH_BYTES).await, found(&[6]));
    wait_written(&history, model.ledger.applied()).await;
    history.close().await;
    let history = open(folder.path()).await;
    assert_eq!(answers(&history, &["a"], ENOUGH_BYTES).await, found(&[6]), "after a restart");
    history.close().await;
}

#[tokio::test]
async fn what_is_read_from_disk_is_limited_and_forgotten_results_answer_nothing() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let long = "x".repeat(100_000);
    model.run(1, cached(&long));
    model.run(2, cached("a"));
    model.run(3, cached("b"));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let payloads = ["a", &long, "b"];
    assert_eq!(answers(&history, &payloads, ENOUGH_BYTES).await, found(&[2, 1, 3]));
    assert_eq!(answers(&history, &payloads, 50_000).await, found(&[2, 0, 3]));
    model.entry(vec![Command::Forget { after: 0, upto: 2 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(answers(&history, &payloads, ENOUGH_BYTES).await, found(&[0, 0, 3]));
    history.close().await;
}

#[tokio::test]
async fn an_older_result_from_a_peer_does_not_replace_a_newer_one() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    (1..=2).for_each(|id| model.run(id, cached("a")));
    let (early, late): (Vec<_>, Vec<_>) =
        model.batches.drain(..).partition(|batch| batch.jobs.iter().any(|job| job.id == JobId(1)));
    late.into_iter().for_each(|batch| assert!(!history.push(batch)));
    wait_written(&history, model.ledger.applied()).await;
    early.into_iter().for_each(|batch| assert!(!history.push(HistoryBatch { is_whole: true, ..batch })));
    assert_eq!(answers(&history, &["a"], ENOUGH_BYTES).await, found(&[2]));
    // Batches are written in order.
    model.run(3, cached("b"));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert!(history.job(JobId(1)).await.unwrap().is_some());
    assert_eq!(answers(&history, &["a", "b"], ENOUGH_BYTES).await, found(&[2, 3]));
    history.close().await;
}
