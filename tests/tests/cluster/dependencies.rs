//! Jobs that start after others, on real nodes.

use serde_json::{Value, json};
use tests::client::{id, job};
use tests::{Cluster, Plan, understudy};

fn with(mut job: Value, more: &Value) -> Value {
    let fields = job.as_object_mut().expect("an object");
    fields.extend(more.as_object().expect("an object").clone());
    job
}

#[tokio::test]
async fn a_diamond_runs_in_order_although_the_leader_is_killed() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(cluster.all().filter(|k| *k != leader));
    let gateway = cluster.all().find(|k| *k != leader).expect("another node");
    let jobs = json!([
        with(job("echo", "end"), &json!({"after": ["#left", "#right"]})),
        with(job("sleep", "5"), &json!({"ref": "begin"})),
        with(job("echo", "left"), &json!({"ref": "left", "after": ["#begin"]})),
        with(job("sleep", "0.5"), &json!({"ref": "right", "after": ["#begin"]})),
        with(job("sh", "exit 3"), &json!({"ref": "bad", "after": ["#begin"], "max_attempts": 1})),
        with(job("echo", "never"), &json!({"ref": "lost", "after": ["#right", "#bad"]})),
        with(job("echo", "mended"), &json!({"after": [{"job": "#lost", "on": "failed"}]})),
    ]);
    let (status, accepted) = cluster.post(gateway, "/api/v1/jobs/batch", &jobs).await.expect("an answer");
    assert_eq!(status, 201, "{accepted}");
    let ids: Vec<&str> = accepted["ids"].as_array().expect("ids").iter().filter_map(Value::as_str).collect();
    let waiting = client.get_job(ids[0]).await;
    let parent = |at: usize, ended: Value| json!({"job": ids[at], "on": "succeeded", "ended": ended});
    assert_eq!((&waiting["state"], &waiting["after"][0]), (&json!("blocked"), &parent(2, Value::Null)));
    cluster.kill(leader);
    let mut ended = Vec::new();
    for id in &ids {
        ended.push(client.ended(id).await);
    }
    let states: Vec<&str> = ended.iter().filter_map(|job| job["state"].as_str()).collect();
    let good = "succeeded";
    assert_eq!(states, [good, good, good, good, "failed", "failed", good], "{ended:?}");
    // All times have the same form, so their texts have the order of the times.
    for (child, parents) in [(0, &[2, 3][..]), (2, &[1]), (3, &[1]), (4, &[1]), (6, &[5])] {
        let start = ended[child]["started_at"].as_str().expect("a time");
        assert!(
            parents.iter().all(|parent| ended[*parent]["finished_at"].as_str() <= Some(start)),
            "{ended:?}"
        );
    }
    assert_eq!(ended[0]["after"], json!([parent(2, json!(good)), parent(3, json!(good))]));
    let lost = &ended[5];
    assert_eq!((&lost["reason"], &lost["attempts"]), (&json!("dependency"), &json!([])), "{lost}");
    let error = lost["result"]["error"].as_str().expect("an error");
    assert!(error.starts_with(&format!("job {} failed, and had to succeed", ids[4])), "{error}");
}

#[tokio::test]
async fn a_job_is_typed_after_open_and_ended_ones_and_says_what_it_waits_for() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(1);
    let server = cluster.node(1).url();
    let submit = |words: &[&str]| {
        let typed = [&["--verbose", "--server", &server, "submit"], words].concat();
        let told = understudy().args(typed).output().expect("it runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
        (told.status.code(), text(&told.stdout), text(&told.stderr))
    };
    let done = client.run(&job("echo", "done")).await;
    let running = client.submit(&job("sleep", "600")).await;
    let (code, waiting, notice) = submit(&["echo", "x", "--after", id(&done), "--after", "latest:ended"]);
    assert_eq!((code, notice.as_str()), (Some(0), "blocked by 1 job"));
    let (_, why) = cluster.get(1, &format!("/api/v1/jobs/{waiting}/why")).await.expect("an answer");
    assert_eq!(why["text"], format!("waits for {} to end", id(&running)), "{why}");
    let cancel = format!("/api/v1/jobs/{}/cancel", id(&running));
    cluster.post(1, &cancel, &json!({})).await.expect("an answer");
    assert_eq!(client.ended(&waiting).await["state"], "succeeded");
    let unknown = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
    let (code, _, error) = submit(&["echo", "x", "--after", id(&done), "--after", unknown]);
    assert!(code == Some(2) && error.contains("after[1] names no known job"), "{error}");
    let cycle = json!([
        with(job("echo", "a"), &json!({"ref": "a", "after": ["#b"]})),
        with(job("echo", "b"), &json!({"ref": "b", "after": ["#a"]})),
    ]);
    let (status, refused) = cluster.post(1, "/api/v1/jobs/batch", &cycle).await.expect("an answer");
    assert_eq!(status, 422, "{refused}");
    let error = &refused["errors"][0];
    assert_eq!((&error["field"], &error["detail"]), (&json!("[0].after[0]"), &json!("a cycle: a, b, a")));
}
