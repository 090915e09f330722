//! Batches on real nodes: counts, the final job, retries and cancels, also over the loss of the leader.

use std::fs;

use serde_json::{Value, json};
use tests::client::job;
use tests::{Cluster, Plan, eventually, understudy};

/// Jobs in the large batch.
const JOBS: usize = 1_000;

/// Runs a command against the first of these servers that answers. Returns exit code, standard output and standard error.
fn typed(servers: &str, words: &[&str]) -> (Option<i32>, String, String) {
    let told = understudy().args([&["--server", servers], words].concat()).output().expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
    (told.status.code(), text(&told.stdout), text(&told.stderr))
}

async fn batch(cluster: &Cluster, k: usize, id: &str, query: &str) -> Value {
    let path = format!("/api/v1/batches/{id}{query}");
    eventually("the batch is shown", async || {
        cluster.get(k, &path).await.filter(|(status, _)| *status == 200).map(|(_, batch)| batch)
    })
    .await
}

/// Succeeded and failed items, and the state of the final job.
fn outcome(batch: &Value) -> (u64, u64, &str) {
    let count = |state: &str| batch["counts"][state].as_u64().unwrap_or_default();
    (count("succeeded"), count("failed"), batch["final"]["state"].as_str().unwrap_or_default())
}

#[tokio::test]
async fn a_batch_of_a_thousand_ends_with_right_counts_although_the_leader_is_killed() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let gateway = cluster.all().find(|k| *k != leader).expect("another node");
    let folder = tempfile::tempdir().expect("a folder");
    let (mended, rounds) = (folder.path().join("mended"), folder.path().join("rounds"));
    let script = |name: &str, after: &[&str], text: String| json!({"class": "sh", "payload": text, "ref": name, "after": after, "max_attempts": 1});
    let fails = format!("test -e '{}'", mended.display());
    // A diamond with a bad side, and one more that fails.
    let mut jobs = vec![
        script("end", &["#good", "#bad"], "true".into()),
        script("begin", &[], "true".into()),
        script("good", &["#begin"], "true".into()),
        script("bad", &["#begin"], fails.clone()),
        script("alone", &[], fails.clone()),
    ];
    jobs.resize(JOBS, job("sleep", "0.05"));
    let last = json!({"class": "sh", "payload": format!("echo ran >> '{}'; {fails}", rounds.display()), "max_attempts": 1});
    let request = json!({"name": "thousand", "jobs": jobs, "final": last});
    let (status, accepted) = cluster.post(gateway, "/api/v1/jobs/batch", &request).await.expect("an answer");
    assert_eq!((status.as_u16(), accepted["ids"].as_array().map(Vec::len)), (201, Some(JOBS)), "{accepted}");
    let id = accepted["batch"].as_str().expect("an id");

    eventually("a third has ended", async || {
        let batch = batch(&cluster, gateway, id, "").await;
        (outcome(&batch).0 > 300).then_some(())
    })
    .await;
    cluster.kill(leader);
    let ended = eventually("it ends", async || {
        let batch = batch(&cluster, gateway, id, "?wait=5s").await;
        batch["finished_at"].is_string().then_some(batch)
    })
    .await;
    assert_eq!(outcome(&ended), (997, 3, "failed"), "{ended}");
    assert_eq!(
        (&ended["state"], &ended["total"], &ended["round"]),
        (&json!("failed"), &json!(1000), &json!(1))
    );
    let ran = || fs::read_to_string(&rounds).expect("the final job ran").lines().count();
    assert_eq!(ran(), 1);

    fs::write(&mended, "").expect("a file");
    let servers = cluster.node(gateway).url();
    let (code, retried, error) = typed(&servers, &["batch", "retry", id]);
    assert_eq!((code, retried.as_str()), (Some(0), "retried 3 and the final job, round 2"), "{error}");
    let (code, waited, error) = typed(&servers, &["wait", id]);
    assert_eq!(
        (code, waited.as_str()),
        (Some(0), "succeeded: 1000 succeeded, final job succeeded"),
        "{error}"
    );
    assert_eq!(ran(), 2, "once in each round");
    let path = format!("/api/v1/batches/{id}/retry");
    let (status, refused) = cluster.post(gateway, &path, &json!({})).await.expect("an answer");
    assert_eq!((status.as_u16(), &refused["type"]), (409, &json!("/problems/ended")), "{refused}");

    cluster.restart(leader);
    cluster.whole().await;
    let shown = batch(&cluster, leader, id, "").await;
    assert_eq!((outcome(&shown), &shown["round"]), ((1000, 0, "succeeded"), &json!(2)));
    // The first runs of the three and of the final job are still there.
    let path = format!("/api/v1/jobs?batch={id}&state=failed");
    let (_, page) = cluster.get(leader, &path).await.expect("an answer");
    assert_eq!(page["items"].as_array().map(Vec::len), Some(4), "{page}");
}

#[tokio::test]
async fn lines_become_a_batch_that_is_typed_as_one() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let server = cluster.node(1).url();
    let folder = tempfile::tempdir().expect("a folder");
    let lines = folder.path().join("lines.txt");
    fs::write(&lines, "600\n0.01\n700\n").expect("a file");
    let each = lines.to_str().expect("text");
    let (code, ids, notice) =
        typed(&server, &["submit", "sleep", "--each", each, "--name", "naps", "--verbose"]);
    assert_eq!((code, ids.lines().count()), (Some(0), 3), "{notice}");
    let id = notice.strip_prefix("batch ").and_then(|rest| rest.strip_suffix(", 3 jobs")).expect("a batch");
    let (code, _, error) = typed(&server, &["wait", id, "--timeout", "200ms"]);
    assert_eq!(code, Some(4), "{error}");

    let (_, after, _) = typed(&server, &["submit", "echo", "x", "--after", &format!("{id}:ended")]);
    let short = eventually("the short one has ended", async || {
        let (_, list, _) = typed(&server, &["batch", "list"]);
        list.lines().nth(1).filter(|line| line.contains(" running  3     1 ")).map(String::from)
    })
    .await;
    assert!(short.starts_with(id) && short.contains("naps"), "{short}");
    let (code, cancelled, error) = typed(&server, &["batch", "cancel", "latest"]);
    assert_eq!((code, cancelled.as_str()), (Some(0), "cancelled: 1 succeeded, 2 cancelled"), "{error}");
    let (code, waited, _) = typed(&server, &["wait", id]);
    assert_eq!((code, waited), (Some(3), cancelled));
    assert_eq!(cluster.client(1).ended(&after).await["state"], "succeeded");
    let (_, jobs, _) = typed(&server, &["jobs", "--batch", id, "--state", "cancelled"]);
    assert_eq!(jobs.lines().count(), 3, "{jobs}");
    let (code, _, error) = typed(&server, &["batch", "show", "01ARZ3NDEKTSV4RRFFQ69G5FAV"]);
    assert!(code == Some(1) && error.contains("no such batch"), "{error}");
}
