//! Snapshots: a node that was away for long gets all data back, and the others go on serving.

use std::cell::Cell;
use std::time::{Duration, Instant};

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tests::client::answer;
use tests::{Cluster, Plan, eventually};

use crate::job_secrets::key_file;

/// Default number of jobs submitted while one node is away. `UNDERSTUDY_TEST_AWAY_JOBS` sets another.
const AWAY_JOBS: usize = 3_000;
/// Most concurrent requests.
const OUTSTANDING: usize = 32;

fn away_jobs() -> usize {
    std::env::var("UNDERSTUDY_TEST_AWAY_JOBS").ok().and_then(|n| n.parse().ok()).unwrap_or(AWAY_JOBS)
}

/// Submits this number of jobs of a class without workers. All must be acknowledged. Returns the duration.
async fn submit(cluster: &Cluster, through: usize, first: usize, count: usize) -> Duration {
    let began = Instant::now();
    let ask = |n: usize| {
        let body = json!({"class": "nobody", "payload": format!("job {n}"), "labels": {"n": n.to_string()}});
        let request = cluster.request(Method::POST, through, "/api/v1/jobs").json(&body);
        async move {
            let (status, body) = answer(request).await.expect("an answer");
            assert_eq!(status, StatusCode::CREATED, "{body}");
        }
    };
    let mut waiting = tokio::task::JoinSet::new();
    for n in first..first + count {
        while waiting.len() >= OUTSTANDING {
            waiting.join_next().await.expect("one is under way").expect("it is acknowledged");
        }
        waiting.spawn(ask(n));
    }
    while let Some(done) = waiting.join_next().await {
        done.expect("it is acknowledged");
    }
    began.elapsed()
}

fn rate(count: usize, took: Duration) -> u128 {
    count as u128 * 1_000 / took.as_millis().max(1)
}

async fn log_of(cluster: &Cluster, k: usize) -> String {
    let asked =
        cluster.request(Method::GET, k, "/logging?limit=10000").send().await.expect("/logging answers");
    asked.text().await.expect("text")
}

async fn queued(cluster: &Cluster, k: usize) -> Option<u64> {
    let (_, status) = cluster.get(k, "/api/v1/status").await?;
    status["jobs"]["queued"].as_u64().or_else(|| status["counts"]["queued"].as_u64())
}

/// The newest jobs on a node: ids, states, revisions and labels.
async fn history(cluster: &Cluster, k: usize) -> Vec<Value> {
    let (status, page) = cluster.get(k, "/api/v1/jobs?limit=500").await.expect("a list");
    assert_eq!(status, StatusCode::OK, "{page}");
    let items = page["items"].as_array().cloned().unwrap_or_default();
    items.into_iter().map(|job| json!([job["id"], job["state"], job["rev"], job["labels"]])).collect()
}

/// The log entry up to which the newest snapshot on the disk of node `k` goes.
fn snapshot_index(cluster: &Cluster, k: usize) -> Option<u64> {
    let files = std::fs::read_dir(cluster.node(k).data.join("snap")).expect("a folder of snapshots");
    files.filter_map(|file| file.ok()?.file_name().to_str()?.strip_suffix(".snap")?.parse().ok()).max()
}

#[tokio::test]
async fn a_follower_away_for_many_jobs_comes_back_by_snapshot() {
    let count = away_jobs();
    // Small enough that the leader deletes old log segments many times.
    let bytes = (count * 40).clamp(32 << 10, 16 << 20);
    let mut cluster = Cluster::start(Plan::of(3).flag(format!("--snapshot-bytes={bytes}"))).await;
    let leader = cluster.leader().await;
    let away = cluster.all().find(|k| *k != leader).expect("three nodes");
    let before = submit(&cluster, leader, 0, count / 2).await;
    cluster.kill(away);
    let alone = submit(&cluster, leader, count / 2, count / 2).await;
    // A snapshot that began before these jobs may be the only one so far, and leaves the log that the follower needs.
    let (_, newest) = cluster.get(leader, "/api/v1/nodes/self/digest").await.expect("a digest");
    let index = newest["index"].as_u64().expect("an index");
    let extra = Cell::new(0);
    // A snapshot is numbered, and the log before it deleted, only after the history is safely on disk up to there.
    eventually("the leader has let its log go", async || {
        if snapshot_index(&cluster, leader) >= Some(index) {
            return Some(());
        }
        submit(&cluster, leader, 2 * count + extra.replace(extra.get() + count / 50), count / 50).await;
        None
    })
    .await;

    cluster.restart(away);
    // The leader continues to accept jobs meanwhile.
    let more = count / 4;
    let during = submit(&cluster, leader, count, more).await;
    let whole = (count / 2 * 2 + extra.get() + more) as u64;
    let began = Instant::now();
    eventually("the follower has every job", async || (queued(&cluster, away).await? == whole).then_some(()))
        .await;
    let log = log_of(&cluster, away).await;
    assert!(log.contains("by a snapshot"), "it came back by a snapshot, not by the log: {log}");
    println!(
        "{count} jobs: {} a second with three nodes, {} with two, {} while one comes back; it had all {} ms after the last",
        rate(count / 2, before),
        rate(count / 2, alone),
        rate(more, during),
        began.elapsed().as_millis(),
    );
    for k in cluster.all() {
        assert_eq!(queued(&cluster, k).await, Some(whole), "node {k}");
        assert_eq!(history(&cluster, k).await, history(&cluster, leader).await, "node {k}");
    }

    // After a restart, each node still has all jobs.
    for k in cluster.all() {
        cluster.kill(k);
    }
    for k in cluster.all() {
        cluster.restart(k);
    }
    cluster.whole().await;
    for k in cluster.all() {
        eventually("every node has every job again", async || {
            (queued(&cluster, k).await? == whole).then_some(())
        })
        .await;
    }
    // The node is a full voter: jobs are accepted with it and without one of the others.
    let leader = cluster.leader().await;
    let third = cluster.all().find(|k| *k != leader && *k != away).expect("three nodes");
    cluster.kill(third);
    let through = if leader == third { away } else { leader };
    eventually("jobs are taken with it", async || {
        let body = json!({"class": "nobody", "payload": "one more"});
        let request = cluster.request(Method::POST, through, "/api/v1/jobs").json(&body);
        answer(request).await.ok().filter(|(status, _)| *status == StatusCode::CREATED)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_finishes_its_snapshot() {
    let key = key_file();
    let plan = Plan::of(1).environment_of(1, "UNDERSTUDY_SECRETS_KEY_FILE", &key.path().to_string_lossy());
    let cluster = Cluster::start(plan.flag("--snapshot-bytes=8192")).await;
    // A secret makes a snapshot due, and gives the history nothing to write. During the first, that may still be busy with the start.
    for _ in 0..2 {
        let before = snapshot_index(&cluster, 1);
        let secret = json!({"value": "x".repeat(16_000)});
        let request = cluster.request(Method::PUT, 1, "/api/v1/secrets/DB").json(&secret);
        let response = request.send().await.expect("an answer");
        assert!(response.status().is_success(), "{response:?}");
        eventually("a snapshot is finished", async || (snapshot_index(&cluster, 1) > before).then_some(()))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_the_cluster_has_not_reached_is_not_found() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let leader = cluster.leader().await;
    let path = "/api/v1/nodes/self/digest?index=1000000";
    let (status, problem) = cluster.get(leader, path).await.expect("an answer");
    assert_eq!(status, 404, "{problem}");
    assert!(problem["detail"].as_str().is_some_and(|text| text.ends_with("not yet 1000000")), "{problem}");
}
