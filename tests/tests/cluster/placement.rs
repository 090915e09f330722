//! Placement: the leader chooses the worker with the most free capacity, and explains why a job waits.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tests::client::{attempts, has_ended, id, job};
use tests::{Cluster, Plan, eventually};

fn ran_on(job: &Value) -> &str {
    let all = job["attempts"].as_array().expect("attempts");
    all.iter()
        .find(|a| a["state"] == "succeeded")
        .and_then(|a| a["node"].as_str())
        .unwrap_or_else(|| panic!("{job}"))
}

#[tokio::test]
async fn a_burst_of_12_jobs_on_3_idle_workers_lands_4_each() {
    let cluster = Cluster::start(Plan::of(4).slots(4)).await;
    let client = cluster.client(cluster.leader().await);
    let one = job("sleep", "1");
    let one = &one;
    let client = &client;
    let submitted = futures_of(12, async || client.submit(one).await).await;
    let mut count: BTreeMap<String, usize> = BTreeMap::new();
    for job in submitted {
        let ended = client.ended(id(&job)).await;
        *count.entry(ran_on(&ended).to_string()).or_default() += 1;
    }
    assert_eq!(count.values().copied().collect::<Vec<_>>(), [4, 4, 4], "{count:?}");
}

/// Runs the same operation `count` times concurrently.
async fn futures_of<T>(count: usize, each: impl AsyncFn() -> T) -> Vec<T> {
    let mut waiting: Vec<_> = (0..count).map(|_| Box::pin(each())).collect();
    let mut done: Vec<Option<T>> = (0..count).map(|_| None).collect();
    std::future::poll_fn(|context| {
        for (future, slot) in waiting.iter_mut().zip(&mut done) {
            if slot.is_none()
                && let std::task::Poll::Ready(value) = future.as_mut().poll(context)
            {
                *slot = Some(value);
            }
        }
        if done.iter().all(Option::is_some) { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
    done.into_iter().flatten().collect()
}

#[tokio::test]
async fn no_node_runs_more_jobs_than_it_has_slots() {
    let cluster = Cluster::start(Plan::of(3).slots(2)).await;
    let leader = cluster.leader().await;
    let client = cluster.client(leader);
    let mut ids = Vec::new();
    for _ in 0..10 {
        ids.push(id(&client.submit(&job("sleep", "0.3")).await).to_string());
    }
    let mut ended = Vec::new();
    eventually("all have ended", async || {
        let (_, list) = cluster.get(leader, "/api/v1/jobs?limit=50").await?;
        let items = list["items"].as_array()?.clone();
        let mut running: BTreeMap<String, usize> = BTreeMap::new();
        for job in &items {
            let at = job["attempts"].as_array()?.iter().filter(|a| a["state"] == "running");
            at.for_each(|a| *running.entry(a["node"].to_string()).or_default() += 1);
        }
        assert!(running.values().all(|n| *n <= 2), "{running:?}");
        ended = items;
        (ended.len() == 10 && ended.iter().all(has_ended)).then_some(())
    })
    .await;
    assert!(ended.iter().all(|job| job["state"] == "succeeded"));
}

#[tokio::test]
async fn a_job_of_an_unknown_class_waits_and_says_why_until_a_worker_comes() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(1);
    let waiting = client.submit(&job("words", "one two three")).await;
    let j = id(&waiting).to_string();
    assert_eq!(waiting["state"], "queued", "{waiting}");
    let (status, why) = cluster.get(2, &format!("/api/v1/jobs/{j}/why")).await.expect("an answer");
    assert_eq!((status.as_u16(), &why["state"]), (200, &json!("queued")), "{why}");
    assert!(why["chosen"].is_null(), "{why}");
    assert!(why["text"].as_str().expect("a text").contains("words"), "it names the class: {why}");
    for node in why["nodes"].as_array().expect("nodes") {
        assert_eq!(node["fits"], false, "{node}");
        assert!(!node["reasons"].as_array().expect("reasons").is_empty(), "{node}");
    }
    let settings = cluster.folder().join("words.toml");
    std::fs::write(&settings, "[class.words]\ncommand = [\"wc\", \"-w\"]\n").expect("a file");
    let k = cluster.add();
    cluster.node_mut(k).words.push(format!("--config={}", settings.display()));
    cluster.restart(k);
    let ended = client.ended(&j).await;
    assert_eq!(ended["result"]["output"].as_str().map(str::trim), Some("3"), "{ended}");
    assert_eq!(ran_on(&ended), cluster.node(k).name);
}

/// The answer of `why` for a job. Also prints it.
async fn why(cluster: &Cluster, job: &str) -> Value {
    let (_, why) = cluster.get(1, &format!("/api/v1/jobs/{job}/why")).await.expect("an answer");
    println!("{}: {}", why["state"].as_str().unwrap_or_default(), why["text"].as_str().unwrap_or_default());
    why
}

/// Waits until `why` returns this text for a job.
async fn wait_for_text(cluster: &Cluster, job: &str, text: &str) {
    let (_, first) = cluster.get(1, &format!("/api/v1/jobs/{job}/why")).await.expect("an answer");
    eventually(&format!("why says {text:?}; it said {}", first["text"]), async || {
        let (_, why) = cluster.get(1, &format!("/api/v1/jobs/{job}/why")).await?;
        (why["text"].as_str()? == text).then_some(())
    })
    .await;
    why(cluster, job).await;
}

#[tokio::test]
async fn why_tells_five_situations_apart_and_then_where_it_runs() {
    // Node 1 leads and leaves jobs to node 2. Only node 2 has the requested headers and resources.
    let plan = Plan::of(2).slots(2).environment_of(2, "UNDERSTUDY_HEADER", "env=c,env=python,threads=8");
    let cluster = Cluster::start(plan.environment_of(2, "UNDERSTUDY_RESOURCE", "gpu=1.5")).await;
    let client = cluster.client(1);
    let submit = async |job: Value| id(&client.submit(&job).await).to_string();
    let node = eventually("it has reported", async || {
        let (_, node) = cluster.get(1, "/api/v1/nodes/worker1").await?;
        (node["alive"] == true && node["slots"] == 2).then_some(node)
    })
    .await;
    assert_eq!(node["resources"], json!({"gpu": 1.5}), "{node}");
    assert_eq!(node["headers"]["env"], json!(["c", "python"]), "{node}");

    let unserved = client.submit(&json!({"class": "knit"})).await;
    let none = "no present node serves class knit; known classes: python, sh, burn, echo, hash, sleep";
    assert_eq!(unserved["warning"], format!("no present node could ever run this job: {none}"));
    wait_for_text(&cluster, id(&unserved), &format!("waits: {none}")).await;

    let header = submit(json!({"class": "echo", "requires": {"env": "java|c#"}})).await;
    let lacks = "waits: no present node that serves class echo carries the header env=java|c#";
    wait_for_text(&cluster, &header, lacks).await;

    let huge =
        submit(json!({"class": "echo", "resources": {"gpu": 2}, "requires": {"threads": ">=4"}})).await;
    let has = "no present node that serves class echo and carries what it requires has more than 1.5";
    wait_for_text(&cluster, &huge, &format!("waits: it asks for 2 gpu, and {has}")).await;

    let holder = submit(json!({"class": "sh", "payload": "sleep 600", "resources": {"gpu": "1"}})).await;
    cluster.runner(&client, &holder, 1).await;
    let asks =
        json!({"class": "sh", "payload": "sleep 600", "resources": {"gpu": 0.75}, "requires": {"env": "*"}});
    let waits = submit(asks).await;
    let left = "waits: only worker1 could run it, and there 0.5 of 1.5 gpu left, 0.75 asked for";
    wait_for_text(&cluster, &waits, left).await;

    let failing =
        json!({"class": "sh", "payload": "exit 3", "retry": {"base": "5m"}, "requires": {"env": "python"}});
    let pausing = submit(failing).await;
    eventually("its first attempt has failed", async || {
        (client.get_job(&pausing).await["state"] == "scheduled").then_some(())
    })
    .await;
    let pause = why(&cluster, &pausing).await;
    let text = pause["text"].as_str().expect("a text");
    let begins = "waits: attempt 1 failed (exit), and the pause before the next one ends in ";
    let left = text.strip_prefix(begins).and_then(|left| left.strip_suffix('s')).expect(text);
    let seconds: f64 = left.parse().expect("seconds");
    assert!(seconds > 0.0 && seconds <= 300.0, "{text}");

    let other = submit(json!({"class": "sh", "payload": "sleep 600"})).await;
    cluster.runner(&client, &other, 1).await;
    let slots = submit(json!({"class": "echo", "requires": {"env": "c"}})).await;
    wait_for_text(&cluster, &slots, "waits: only worker1 could run it, and there 2 of 2 slots are in use")
        .await;

    let cancel = format!("/api/v1/jobs/{holder}/cancel");
    assert_eq!(cluster.post(1, &cancel, &json!({})).await.expect("an answer").0, 200);
    cluster.runner(&client, &waits, 1).await;
    wait_for_text(&cluster, &waits, "runs on worker1 because it is the only present node that could run it")
        .await;
    let running = why(&cluster, &waits).await;
    assert_eq!((&running["state"], &running["chosen"]), (&json!("running"), &json!("worker1")), "{running}");
}

#[tokio::test]
async fn what_a_job_asks_of_its_node_is_checked_and_named() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let table = [
        (json!({"requires": {"env": ">=x"}}), "requires.env"),
        (json!({"requires": {"env": "a||b"}}), "requires.env"),
        (json!({"requires": {"env": "<8"}}), "requires.env"),
        (json!({"requires": {"env": ["a"]}}), "requires.env"),
        (json!({"resources": {"gpu": -1}}), "resources.gpu"),
        (json!({"resources": {"gpu": 1e30}}), "resources.gpu"),
        (json!({"resources": {"gpu": 0.0001}}), "resources.gpu"),
        (json!({"resources": {"gpu": "2GB"}}), "resources.gpu"),
        (json!({"cpu": -1}), "cpu"),
        (json!({"cpu": "2GHz"}), "cpu"),
        (json!({"memory": "-5MiB"}), "memory"),
        (json!({"memory": "5 parsecs"}), "memory"),
    ];
    for (fields, named) in table {
        let mut body = fields.clone();
        body["class"] = json!("echo");
        let (status, problem) = cluster.post(1, "/api/v1/jobs", &body).await.expect("an answer");
        assert_eq!(
            (status.as_u16(), &problem["errors"][0]["field"]),
            (422, &json!(named)),
            "{fields}: {problem}"
        );
        println!("{fields}: {} {}", named, problem["errors"][0]["detail"]);
    }
}

#[tokio::test]
async fn a_job_that_nobody_can_run_ends_at_once_when_it_asks_for_that() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(1);
    let ended = client.run(&json!({"class": "nobody", "if_unsatisfiable": "fail"})).await;
    assert_eq!((&ended["state"], &ended["reason"]), (&json!("failed"), &json!("unsatisfiable")), "{ended}");
    assert_eq!(attempts(&ended, "succeeded"), 0);
}

#[tokio::test]
async fn a_time_limit_ends_a_job_and_says_so() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let asked = json!({"class": "sh", "payload": "sleep 60", "timeout": "300ms", "max_attempts": 1});
    let ended = cluster.client(1).run(&asked).await;
    assert_eq!((&ended["state"], &ended["reason"]), (&json!("failed"), &json!("timeout")), "{ended}");
}

#[tokio::test]
async fn a_large_job_reserves_a_node_and_the_leader_takes_programs_that_wait() {
    let cluster =
        Cluster::start(Plan::of(2).slots(2).environment_of(2, "UNDERSTUDY_RESOURCE", "gpu=2")).await;
    let client = cluster.client(2);
    let submit = async |job: Value| id(&client.submit(&job).await).to_string();
    let blocker = submit(json!({"class": "sh", "payload": "sleep 600", "resources": {"gpu": 1}})).await;
    cluster.runner(&client, &blocker, 1).await;
    let large = submit(json!({"class": "echo", "resources": {"gpu": 2}})).await;
    let other = submit(json!({"class": "sh", "payload": "sleep 600"})).await;
    assert_eq!(cluster.runner(&client, &other, 1).await.0, 2);
    assert_eq!(ran_on(&client.run(&job("sh", "true")).await), cluster.node(1).name);
    cluster.post(2, &format!("/api/v1/jobs/{other}/cancel"), &json!({})).await.expect("an answer");

    let mut small = submit(json!({"class": "echo", "resources": {"gpu": 1}})).await;
    let refused = eventually("a small job is refused", async || {
        if has_ended(&client.get_job(&small).await) {
            small = submit(json!({"class": "echo", "resources": {"gpu": 1}})).await;
        }
        let (_, why) = cluster.get(2, &format!("/api/v1/jobs/{small}/why")).await?;
        why["text"].as_str()?.contains(&format!("reserved for job {large}")).then(|| small.clone())
    })
    .await;
    let (_, node) = cluster.get(2, "/api/v1/nodes/worker1").await.expect("an answer");
    assert!(!node["headers"].to_string().contains(&large), "{node}");
    cluster.post(2, &format!("/api/v1/jobs/{blocker}/cancel"), &json!({})).await.expect("an answer");
    let (large, small) = (client.ended(&large).await, client.ended(&refused).await);
    assert!(large["started_at"].as_str().expect("a time") <= small["started_at"].as_str().expect("a time"));
}
