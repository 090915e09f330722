//! Clusters with more nodes than replicas. The others keep no jobs, forward requests, and take the place of lost replicas.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{id, job};
use tests::lab::{Lab, echoes, replies};
use tests::load::Load;
use tests::{Cluster, Plan, eventually, understudy};

const REPLICAS: usize = 3;

/// Starts a cluster of three replicas and these workers. Returns it with the numbers of the workers.
async fn with_workers(workers: usize, flags: &[&str]) -> (Cluster, Vec<usize>) {
    let plan = Plan::of(REPLICAS + workers).flag(format!("--replicas={REPLICAS}"));
    let mut cluster = Cluster::laid_out(flags.iter().fold(plan, |plan, flag| plan.flag(*flag)));
    // The workers come later, so that none of them is a replica for a moment.
    for first in [true, false] {
        cluster.all().filter(|k| (*k <= REPLICAS) == first).for_each(|k| cluster.restart(k));
        cluster.whole().await;
    }
    assert_eq!(replicas(&cluster, 1).await, Some(vec![1, 2, 3]));
    (cluster, (REPLICAS + 1..=REPLICAS + workers).collect())
}

/// The numbers of the replicas, as node `k` shows them.
async fn replicas(cluster: &Cluster, k: usize) -> Option<Vec<usize>> {
    let status = cluster.status(k).await?;
    let replicas = status["nodes"].as_array()?.iter().filter(|node| node["replica"] == true);
    let mut numbers: Vec<usize> =
        replicas.filter_map(|node| Some(cluster.numbered(node["name"].as_str()?))).collect();
    numbers.sort_unstable();
    Some(numbers)
}

async fn text(cluster: &Cluster, k: usize, path: &str) -> String {
    let answer = cluster.request(Method::GET, k, path).send().await.expect("an answer");
    assert!(answer.status().is_success(), "{path}: {answer:?}");
    answer.text().await.expect("a body")
}

async fn metric(cluster: &Cluster, k: usize, name: &str) -> Option<u64> {
    let metrics = text(cluster, k, "/metrics").await;
    metrics.lines().find_map(|line| line.strip_prefix(&format!("understudy_{name} "))?.parse().ok())
}

/// Whether a file in this folder has this text.
fn holds(folder: &Path, text: &str) -> bool {
    std::fs::read_dir(folder).expect("a folder").flatten().any(|entry| match std::fs::read(entry.path()) {
        Ok(bytes) => bytes.windows(text.len()).any(|part| part == text.as_bytes()),
        Err(_) => entry.path().is_dir() && holds(&entry.path(), text),
    })
}

/// Leaves only node `k` to run jobs.
async fn drain_all_but(cluster: &Cluster, k: usize) {
    for other in cluster.all().filter(|other| *other != k) {
        let (status, body) =
            cluster.post(other, "/api/v1/nodes/self/drain", &json!({})).await.expect("an answer");
        assert_eq!((status.as_u16(), body["node"].as_str()), (200, Some(&*cluster.node(other).name)));
    }
}

#[tokio::test]
async fn a_worker_answers_as_a_replica_does_and_stores_no_job() {
    let (mut cluster, workers) = with_workers(2, &[]).await;
    let (asked, runner) = (workers[0], workers[1]);
    drain_all_but(&cluster, runner).await;
    let client = cluster.client_of([asked]);
    let end = cluster.folder().join("end");
    let script =
        format!("echo quartz-4711; until [ -e '{}' ]; do sleep 0.05; done; echo done", end.display());
    let submitted = client.submit(&job("sh", &script)).await;
    let path = format!("/api/v1/jobs/{}", id(&submitted));

    // The output comes from the running worker, through a replica, to the asked worker.
    let follow = cluster.request(Method::GET, asked, &format!("{path}/output?follow=1"));
    let mut stream = follow.send().await.expect("a stream");
    assert_eq!(stream.chunk().await.expect("a part").as_deref(), Some(&b"quartz-4711\n"[..]));
    assert_eq!(text(&cluster, asked, &format!("{path}/output")).await, "quartz-4711\n");
    std::fs::write(&end, "").expect("a file");
    assert_eq!(stream.text().await.expect("the rest"), "done\n");
    assert_eq!(client.ended(id(&submitted)).await, cluster.client_of([1]).ended(id(&submitted)).await);
    assert_eq!(client.errors().len(), 0, "{:?}", client.errors());

    let name = cluster.node(asked).name.clone();
    let status = cluster.status(asked).await.expect("a status");
    assert_eq!((status["node"].as_str(), &status["role"]), (Some(&*name), &json!("worker")));
    let (_, own) = cluster.get(asked, "/api/v1/nodes/self").await.expect("an answer");
    assert_eq!(
        (own["name"].as_str(), &own["replica"], &own["draining"]),
        (Some(&*name), &json!(false), &json!(true))
    );
    assert!(text(&cluster, asked, "/jobs").await.contains(id(&submitted)));
    assert!(text(&cluster, asked, "/logging?source=cluster&format=jsonl").await.contains(id(&submitted)));
    for k in cluster.all() {
        eventually("every node shows all views, and the cluster's metrics", async || {
            let views = cluster.get(k, "/api/v1/views").await?.1.as_object()?.len();
            let mut values = Vec::new();
            for name in
                ["jobs{state=\"succeeded\"}", "nodes", "nodes_alive", "voters", "has_leader", "is_replica"]
            {
                values.push(metric(&cluster, k, name).await?);
            }
            (views == 5 && values == [1, 5, 5, 3, 1, u64::from(k <= REPLICAS)]).then_some(())
        })
        .await;
    }
    let verified = understudy().args(["status", "--verify", "--server", &cluster.node(asked).url()]).output();
    assert!(verified.as_ref().is_ok_and(|output| output.status.success()), "{verified:?}");

    // A drain lasts over a restart, although no ledger here says so.
    cluster.node(asked).signal(Signal::SIGTERM);
    assert!(cluster.node_mut(asked).wait_end(Duration::from_secs(30)).success());
    cluster.restart(asked);
    assert_eq!(client.run(&job("echo", "again")).await["state"], "succeeded");
    assert_eq!(metric(&cluster, asked, "takes_no_jobs{reason=\"drained\"}").await, Some(1));
    assert_eq!(replicas(&cluster, asked).await, Some(vec![1, 2, 3]));
    assert!(holds(&cluster.node(1).data, "quartz-4711"));
    assert!(!holds(&cluster.node(asked).data, "quartz-4711"));
}

#[tokio::test]
async fn workers_take_the_place_of_all_replicas_one_after_another() {
    let (mut cluster, workers) = with_workers(4, &["--replace-after=2s"]).await;
    let last = workers[3];
    let load = Load::start(cluster.client_of([last]));
    for lost in 1..=REPLICAS {
        load.goes_on(10).await;
        cluster.kill(lost);
        eventually("another node has taken its place", async || {
            let status = cluster.status(last).await?;
            let votes = |node: &&Value| node["voter"] == true && node["alive"] == true;
            let voters = status["nodes"].as_array()?.iter().filter(votes).count();
            (voters == REPLICAS && !replicas(&cluster, last).await?.contains(&lost)).then_some(())
        })
        .await;
    }
    // A surplus replica stays until enough others are complete.
    let settled = async || replicas(&cluster, last).await.filter(|now| now.len() == REPLICAS);
    let now = eventually("only the voters are replicas", settled).await;

    // The founder still regards itself as a voter.
    cluster.restart(1);
    cluster.whole().await;
    load.goes_on(10).await;
    assert!(load.all_succeeded_once().await >= 40);
    assert_eq!(replicas(&cluster, 1).await, Some(now));
    assert_eq!(metric(&cluster, 1, "is_replica").await, Some(0));
}

#[tokio::test]
async fn a_worker_with_a_lab_client_becomes_a_replica_and_one_with_a_lab_worker_does_not() {
    let (cluster, workers) = with_workers(2, &[]).await;
    let lab = Lab::new();
    let _worker = lab.worker(&cluster.workers_url(workers[1]), "B", "w", 0);
    let lines = lab.client(&cluster.clients_url(workers[0]), "B", "c", 3).succeeds().await;
    assert_eq!(replies(&lines), echoes("c", 3));
    assert_eq!(replicas(&cluster, 1).await, Some(vec![1, 2, 3, workers[0]]));
}

#[tokio::test]
async fn surplus_replicas_become_workers_after_their_open_requests_and_delete_jobs_when_told() {
    let mut cluster = Cluster::start(Plan::of(4)).await;
    let status = cluster.status(1).await.expect("a status");
    let standby = status["nodes"].as_array().into_iter().flatten().find(|node| node["voter"] == false);
    let standby =
        cluster.numbered(standby.and_then(|node| node["name"].as_str()).expect("a node without a vote"));
    // So long that the word lies in a page of its own. SQLite does not overwrite what is deleted from a page that stays.
    let script = format!("#{0} basalt-0815 {0}", "x".repeat(20_000));
    cluster.client_of([standby]).run(&job("sh", &script)).await;
    let delayed = cluster.client(1).submit(&json!({"class": "echo", "payload": "late", "delay": "1h"})).await;
    let path = format!("/api/v1/jobs/{}", id(&delayed));
    let follow = cluster.request(Method::GET, standby, &format!("{path}/output?follow=1"));
    let open = follow.timeout(Duration::from_secs(300)).send().await.expect("a stream");

    for k in cluster.all().filter(|k| *k != standby) {
        cluster.kill(k);
        cluster.node_mut(k).words.push("--replicas=3".to_string());
        cluster.restart(k);
    }
    eventually("it forwards new requests", async || {
        (metric(&cluster, standby, "is_replica").await? == 0).then_some(())
    })
    .await;
    cluster.whole().await;
    assert_eq!(replicas(&cluster, standby).await.map(|all| all.len()), Some(4));
    cluster.post(standby, &format!("{path}/cancel"), &json!({})).await.expect("an answer");
    assert_eq!(open.text().await.expect("the end of the stream"), "");
    let has_left = async || (!replicas(&cluster, standby).await?.contains(&standby)).then_some(());
    eventually("it is a worker", has_left).await;

    assert!(holds(&cluster.node(standby).data.join("archive"), "basalt-0815"));
    let words = ["disk", "clean", "--before", "0s", "--yes", "--server", &cluster.node(standby).url()];
    let cleaned = understudy().args(words).output();
    assert!(cleaned.as_ref().is_ok_and(|output| output.status.success()), "{cleaned:?}");
    eventually("it is a worker again", has_left).await;
    assert!(!holds(&cluster.node(standby).data.join("archive"), "basalt-0815"));
}

#[tokio::test]
async fn a_worker_without_a_leader_forwards_no_job_to_another_cluster() {
    let (mut cluster, workers) = with_workers(1, &[]).await;
    let worker = workers[0];
    for k in cluster.all() {
        cluster.kill(k);
    }
    std::fs::remove_dir_all(&cluster.node(1).data).expect("its disk is gone");
    cluster.node_mut(1).words.retain(|word| !word.starts_with("--expect"));
    cluster.restart(1);
    cluster.restart(worker);
    let has_warned = || cluster.node(worker).printed().contains("skipping this address");
    eventually("the worker warns", async || has_warned().then_some(())).await;
    let (status, body) =
        cluster.post(worker, "/api/v1/jobs", &job("echo", "astray")).await.expect("an answer");
    assert!(status.is_server_error(), "{status}: {body}");
}
