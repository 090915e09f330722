//! Open jobs are updated, as users type it.

use std::fs;

use serde_json::{Value, json};
use tests::client::{id, problem};
use tests::{Cluster, Plan, eventually};

use super::holds::{printed, typed};

fn refusal(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String) {
    let (code, _, errors) = typed(cluster, &[&["update"], words].concat());
    (code, errors)
}

fn assert_refused(cluster: &Cluster, words: &[&str], code: i32, text: &str) {
    let (exit, errors) = refusal(cluster, words);
    assert!(exit == Some(code) && errors.contains(text), "{words:?}: {exit:?} {errors}");
}

#[tokio::test]
async fn a_limit_is_confirmed_by_its_node_or_the_command_fails() {
    // The fourth node is no replica, and has no ledger.
    let mut cluster = Cluster::start(Plan::of(4).flag("--replicas=3")).await;
    let client = cluster.client_of(1..=3);
    let node = cluster.node(4).name.clone();
    let job = json!({"class": "sh", "payload": "sleep 600", "timeout": "1h", "max_attempts": 1, "nodes": [node], "lost_after": "10m"});
    let job = id(&client.submit(&job).await).to_string();
    cluster.runner(&client, &job, 1).await;
    assert_eq!(printed(&cluster, &["update", "--timeout", "+90m", &job]), "updated");
    let shown = printed(&cluster, &["job", &job]);
    let line = shown.lines().find(|line| line.starts_with("timeout")).expect("a line");
    assert!(line.contains(" 150m, 2h ") && line.ends_with(" left"), "{line}");

    cluster.pause(4);
    let (status, answer) = cluster
        .post(1, &format!("/api/v1/jobs/{job}/update"), &json!({"timeout": "3h"}))
        .await
        .expect("an answer");
    assert_eq!(
        json!([status.as_u16(), answer["timeout"], answer["warnings"][0]["code"]]),
        json!([200, "3h", "limit-not-confirmed"])
    );
    cluster.unpause(4);
    cluster.whole().await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    // A repetition is confirmed too.
    eventually("the node has it", async || {
        (refusal(&cluster, &["--timeout", "3h", &job]).0 == Some(0)).then_some(())
    })
    .await;

    assert_refused(&cluster, &["--timeout", "1s", &job], 2, "use --timeout +1s");
    assert_refused(&cluster, &["--timeout", "4h", "--memory", "1GiB", &job], 1, "the job is running");
    assert_eq!(client.get_job(&job).await["timeout"], "3h");
    // The first limit that has not passed ends the job.
    let mut seconds = 1;
    while refusal(&cluster, &["--timeout", &format!("{seconds}s"), &job]).1.contains("longer than") {
        seconds += 1;
    }
    assert_eq!(client.ended(&job).await["reason"], "timeout");
    assert_refused(&cluster, &["--timeout", "+1h", &job], 1, "has ended");
}

#[tokio::test]
async fn a_script_fails_if_the_limit_comes_too_late() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let (client, told) = (cluster.client(1), cluster.folder().join("told"));
    let script = format!("trap \"touch '{}'\" TERM; while :; do sleep 0.05; done", told.display());
    // The shell must have set its trap by then.
    let job =
        json!({"class": "sh", "payload": script, "timeout": "3s", "kill_grace": "10m", "max_attempts": 1});
    let job = id(&client.submit(&job).await).to_string();
    eventually("it gets TERM", async || told.exists().then_some(())).await;
    assert_refused(&cluster, &["--timeout", "1h", "--class", "sh"], 1, "[limit-not-confirmed]");
    assert_eq!(client.get_job(&job).await["timeout"], "1h");
}

#[tokio::test]
async fn waiting_jobs_are_changed_by_id_and_by_filter() {
    let cluster = Cluster::start(Plan::of(1).slots(4)).await;
    let (client, order) = (cluster.client(1), cluster.folder().join("order"));
    let script = format!("echo x >> '{}'", order.display());
    let large = printed(&cluster, &["submit", "sh", &script, "--memory", "900TiB", "--key", "k"]);
    let next = printed(&cluster, &["submit", "echo", "next", "--after", &large]);
    let (code, errors) = refusal(&cluster, &["--cpu", "900", &large]);
    assert!(code == Some(0) && errors.contains("[unsatisfiable]"), "{errors}");
    assert_refused(&cluster, &[&large], 2, "nothing to change");
    assert_refused(&cluster, &["--timeout", "+1h", &large], 1, "has no time limit");
    assert_refused(&cluster, &["--timeout", "+1h", "--class", "sh"], 2, "needs ids");
    assert_refused(&cluster, &["--limit-concurrency", "2", &large], 2, "key is required");
    let (status, refused) = cluster
        .post(1, &format!("/api/v1/jobs/{large}/update"), &json!({"payload": "true"}))
        .await
        .expect("an answer");
    assert_eq!((status.as_u16(), problem(&refused)), (422, "invalid"));
    printed(&cluster, &["update", "--memory", "none", "--cpu", "0.5", &large]);
    assert_eq!(client.ended(&next).await["state"], "succeeded");
    assert_eq!(printed(&cluster, &["submit", "sh", &script, "--memory", "900TiB", "--key", "k"]), large);
    assert_eq!(fs::read_to_string(&order).expect("a file"), "x\n");

    let sleeper = |held| json!({"class": "sleep", "payload": "600", "held": held});
    let (_, batch) = cluster
        .post(1, "/api/v1/jobs/batch", &json!([false, true, true].map(sleeper)))
        .await
        .expect("an answer");
    let ids: Vec<&str> = batch["ids"].as_array().expect("ids").iter().filter_map(Value::as_str).collect();
    let batch = batch["batch"].as_str().expect("a batch");
    cluster.runner(&client, ids[0], 1).await;
    let (code, out, errors) = typed(&cluster, &["update", "--batch", batch, "--priority", "9"]);
    assert!(
        code == Some(0) && out == ids[1..].join("\n") && errors.contains("[update-skipped]"),
        "{out} {errors}"
    );
    assert_refused(&cluster, &["--state", "running", "--priority", "9"], 1, "nothing was changed");
    assert_refused(&cluster, &["--name", "nobody", "--priority", "9"], 1, "nothing was changed");
    assert_eq!(refusal(&cluster, &["--batch", batch, "--priority", "9"]).0, Some(0), "a repetition");
    // The running job refuses, and the next is changed all the same.
    assert_refused(&cluster, &["--timeout", "1ms", ids[0], ids[2]], 2, ids[0]);
    assert_eq!(client.get_job(ids[2]).await["timeout"], "1ms");
    printed(&cluster, &["update", "--timeout", "none", ids[2]]);
    assert_eq!(printed(&cluster, &["update", batch, "--limit-concurrency", "2"]), ids.join("\n"));
    printed(&cluster, &["release", batch]);
    cluster.runner(&client, ids[1], 1).await;
    let last = client.get_job(ids[2]).await;
    assert_eq!(json!([last["state"], last["limits"]["key"]]), json!(["queued", format!("batch-{batch}")]));
    printed(&cluster, &["update", batch, "--limit-concurrency", "none"]);
    cluster.runner(&client, ids[2], 1).await;
}
