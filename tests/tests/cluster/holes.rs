//! Two failures that the earlier load balancer did not survive.

use serde_json::json;
use tests::client::{attempts, id, job};
use tests::{Cluster, Plan, eventually};

#[tokio::test]
async fn a_master_stopped_between_acknowledging_and_dispatching_loses_no_job() {
    // The hidden option keeps the founder from sending jobs to workers, so
    // the job is acknowledged but not dispatched when the founder stops.
    let mut cluster = Cluster::start(Plan::of(4).environment_of(1, "UNDERSTUDY_HOLD_DISPATCH", "true")).await;
    assert_eq!(cluster.leader().await, 1, "the founder leads at first");
    let others = cluster.client_of([2, 3, 4]);
    let acknowledged = others.submit(&job("echo", "through the hole")).await;
    let j = id(&acknowledged).to_string();
    let (_, seen) = cluster.get(2, &format!("/api/v1/jobs/{j}?wait=1s")).await.expect("an answer");
    assert!(seen["finished_at"].is_null(), "dispatch is held: {seen}");
    cluster.stop(1).await;
    let ended = others.ended(&j).await;
    assert_eq!(ended["state"], "succeeded", "{ended}");
    assert_eq!(ended["result"]["output"], "through the hole");
    assert_eq!(attempts(&ended, "succeeded"), 1, "{ended}");
    cluster.resume(1).await;
    cluster.whole().await;
}

#[tokio::test]
async fn a_late_result_of_a_paused_worker_does_not_appear_twice() {
    let mut cluster = Cluster::start(Plan::of(4)).await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(cluster.all().filter(|k| *k == leader));
    let effects = cluster.folder().join("effects");
    let script = format!("echo $UNDERSTUDY_ATTEMPT >> {}; sleep 3; echo done", effects.display());
    let j = id(&client.submit(&job("sh", &script)).await).to_string();
    let (worker, _) = cluster.runner(&client, &j, 1).await;
    let started = || std::fs::read_to_string(&effects).unwrap_or_default();
    eventually("the script has begun", async || (!started().is_empty()).then_some(())).await;
    cluster.pause(worker);
    let (second, number) = cluster.runner(&client, &j, 2).await;
    assert!(number == 2 && second != worker, "it runs elsewhere: attempt {number}");
    // The script ended while its node was paused. After the node continues, it sends a result that is too late.
    let ended = client.ended(&j).await;
    cluster.unpause(worker);
    cluster.whole().await;
    assert_eq!(ended["state"], "succeeded", "{ended}");
    let after = eventually("the late result is dealt with", async || {
        let job = client.get_job(&j).await;
        let status = cluster.status(leader).await?;
        let name = &cluster.node(worker).name;
        let node = status["nodes"].as_array()?.iter().find(|n| n["name"] == *name)?.clone();
        (node["alive"] == true && node["running"] == 0).then_some(job)
    })
    .await;
    assert_eq!(attempts(&after, "succeeded"), 1, "{after}");
    assert_eq!(after["finished_at"], ended["finished_at"], "an ended job does not change");
    assert_eq!(after["result"], ended["result"], "and keeps its result");
    assert_eq!(after["attempts"].as_array().map(Vec::len), Some(2), "{after}");
    assert_eq!(started().lines().count(), 2, "it ran twice, which is allowed, and no more");
}

#[tokio::test]
async fn a_paused_worker_is_waited_for_as_lost_after_says() {
    let cluster = Cluster::start(
        (1..=4).fold(Plan::of(4), |plan, k| plan.environment_of(k, "UNDERSTUDY_HEADER", &format!("at=n{k}"))),
    )
    .await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(cluster.all().filter(|k| *k == leader));
    let (effects, gate) = (cluster.folder().join("effects"), cluster.folder().join("gate"));
    let script = format!(
        "echo >> {}; until [ -e {} ]; do sleep 0.05; done; echo done",
        effects.display(),
        gate.display()
    );
    let j = id(&client
        .submit(&json!({"class": "sh", "payload": script, "at_most_once": true, "lost_after": "10m"}))
        .await)
    .to_string();
    let (worker, _) = cluster.runner(&client, &j, 1).await;
    let name = cluster.node(worker).name.clone();
    let hasty = json!({"class": "sleep", "payload": "600", "lost_after": "4s", "requires": {"at": format!("n{worker}")}});
    let hasty = id(&client.submit(&hasty).await).to_string();
    assert_eq!(cluster.runner(&client, &hasty, 1).await.0, worker);
    eventually("the script has begun", async || effects.exists().then_some(())).await;
    cluster.pause(worker);
    eventually("the job with the shorter wait is lost", async || {
        (attempts(&client.get_job(&hasty).await, "lost") == 1).then_some(())
    })
    .await;
    for path in [format!("/api/v1/jobs/{j}"), format!("/api/v1/jobs/{j}/why")] {
        let (_, shown) = cluster.get(leader, &path).await.expect("an answer");
        let text = shown["text"].as_str().unwrap_or_default();
        assert!(text.starts_with(&format!("runs on {name}, which has been silent for ")), "{shown}");
        assert!(text.ends_with("unless it answers within 9 min"), "{shown}");
    }
    cluster.unpause(worker);
    eventually("the node has answered", async || {
        (client.get_job(&j).await["text"] == format!("runs on {name}")).then_some(())
    })
    .await;
    std::fs::write(&gate, "").expect("the folder is writable");
    let ended = client.ended(&j).await;
    assert_eq!(
        (&ended["state"], &ended["result"]["output"]),
        (&json!("succeeded"), &json!("done\n")),
        "{ended}"
    );
    assert_eq!(std::fs::read_to_string(&effects).expect("it has begun"), "\n", "it ran once");
}
