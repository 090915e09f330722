//! Waiting jobs are held, released and given another priority, as users type it.

use std::process::Stdio;

use serde_json::json;
use tests::client::{id, job, problem};
use tests::{Cluster, Plan, eventually, understudy};

/// Runs the program. Returns its exit code, its output and its errors.
pub(super) fn typed(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String, String) {
    let mut command = understudy();
    command.args(["--server", &cluster.urls()]).args(words).stdin(Stdio::null());
    let told = command.output().expect("the program runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
    (told.status.code(), text(&told.stdout), text(&told.stderr))
}

/// The output of a command that succeeds.
pub(super) fn printed(cluster: &Cluster, words: &[&str]) -> String {
    let (code, out, errors) = typed(cluster, words);
    assert_eq!(code, Some(0), "{words:?}: {errors}");
    out
}

#[tokio::test]
async fn a_held_job_waits_over_a_new_leader_and_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client_of(cluster.all());
    let parent = printed(&cluster, &["submit", "sleep", "600"]);
    let after = format!("{parent}:ended");
    let [held, free] =
        ["held", "free"].map(|text| printed(&cluster, &["submit", "echo", text, "--after", &after]));
    assert_eq!(printed(&cluster, &["hold", &held]), "held");
    assert_eq!(printed(&cluster, &["priority", "9", &held]), "priority 9");
    let why = printed(&cluster, &["why", &held]);
    assert!(
        why.starts_with("blocked: is held, and") && why.contains(&format!("waits for {parent}")),
        "{why}"
    );
    let leader = cluster.leader().await;
    cluster.kill(leader);
    printed(&cluster, &["cancel", &parent]);
    assert_eq!(client.ended(&free).await["state"], "succeeded");
    let why = printed(&cluster, &["why", &free]);
    assert!(why.contains("\n  attempt 1 ran on ") && !why.contains(" fits "), "{why}");
    cluster.all().filter(|k| *k != leader).for_each(|k| cluster.kill(k));
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    // A younger job of a lower priority has had its turn.
    client.run(&job("echo", "later")).await;
    let waiting = client.get_job(&held).await;
    let seen = [&waiting["state"], &waiting["held"], &waiting["priority"], &waiting["attempts"]];
    assert_eq!(json!(seen), json!(["queued", true, 9, []]));
    assert!(printed(&cluster, &["jobs", "--state", "queued"]).contains("queued (held)"));
    let page =
        cluster.request(reqwest::Method::GET, 1, &format!("/jobs/{held}")).header("Accept", "text/html");
    let page = page.send().await.expect("a page").text().await.expect("text");
    assert!(page.contains("queued (held)") && page.contains(">Release</button>"), "{page}");
    assert_eq!(printed(&cluster, &["release", &held]), "released");
    let ended = client.ended(&held).await;
    assert_eq!(json!([&ended["state"], &ended["held"]]), json!(["succeeded", null]));
}

#[tokio::test]
async fn jobs_are_held_and_moved_by_a_filter_or_a_batch_and_others_are_refused() {
    let cluster = Cluster::start(Plan::of(1).slots(1)).await;
    let client = cluster.client(1);
    let running = printed(&cluster, &["submit", "sleep", "600"]);
    eventually("it runs", async || (client.get_job(&running).await["state"] == "running").then_some(()))
        .await;
    let order = cluster.folder().join("order");
    let item = |name: &str| {
        let payload = format!("echo {name} >> '{}'", order.display());
        // Such a job waits in the queue until a slot is free, never on a node.
        json!({"class": "sh", "payload": payload, "labels": {"name": name}, "at_most_once": true})
    };
    let (_, batch) =
        cluster.post(1, "/api/v1/jobs/batch", &json!(["a", "b", "é"].map(item))).await.expect("an answer");
    let ids: Vec<&str> = batch["ids"].as_array().expect("ids").iter().filter_map(|id| id.as_str()).collect();
    let batch = batch["batch"].as_str().expect("a batch");
    let (code, out, errors) = typed(&cluster, &["hold", &running, ids[0]]);
    assert!(code == Some(1) && out == "held" && errors.contains("the job is running"), "{out} {errors}");
    assert_eq!(printed(&cluster, &["hold", batch]), ids[1..].join("\n"));
    assert_eq!(printed(&cluster, &["priority", "9", "--name", "é"]), ids[2]);
    let (code, _, errors) = typed(&cluster, &["priority", ids[0], "9"]);
    assert!(code == Some(2) && errors.contains("from 0 to 9 first"), "{errors}");
    let path = format!("/api/v1/jobs/{}/priority", ids[0]);
    let (status, refused) = cluster.post(1, &path, &json!({"priority": 10})).await.expect("an answer");
    assert_eq!((status.as_u16(), problem(&refused)), (422, "invalid"));
    let cancelled = client.submit(&item("never")).await;
    printed(&cluster, &["hold", id(&cancelled)]);
    assert_eq!(printed(&cluster, &["cancel", id(&cancelled)]), "cancelled");
    assert_eq!(printed(&cluster, &["release", "--class", "sh"]), ids.join("\n"));
    printed(&cluster, &["cancel", &running]);
    printed(&cluster, &["wait", batch]);
    assert_eq!(std::fs::read_to_string(&order).expect("a file"), "é\na\nb\n");
    let (code, _, errors) = typed(&cluster, &["hold", ids[0]]);
    assert!(code == Some(1) && errors.contains("has ended"), "{errors}");
    // The retry of a job that was cancelled while it was held is not held.
    assert_eq!(printed(&cluster, &["wait", &printed(&cluster, &["retry", id(&cancelled)])]), "succeeded");
}
