//! Failures of the leader: stopped, killed and paused. Users only notice a delay.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tests::client::{attempts, id, job};
use tests::{Client, Cluster, Plan, eventually};

/// Runs jobs one after the other. Returns the ended jobs.
async fn one_clients_jobs(client: &Client, jobs: usize, done: &AtomicUsize) -> Vec<Value> {
    let mut ended = Vec::new();
    for _ in 0..jobs {
        ended.push(client.run(&job("sleep", "0.2")).await);
        done.fetch_add(1, Ordering::Relaxed);
    }
    ended
}

/// Stops the first leader and kills the second while jobs run. Returns the addresses of both nodes.
async fn stop_one_master_and_kill_the_next(cluster: &mut Cluster, done: &AtomicUsize) -> [String; 2] {
    let reached = async |count: usize| {
        let what = format!("{count} jobs have ended");
        eventually(&what, async || (done.load(Ordering::Relaxed) >= count).then_some(())).await;
    };
    reached(20).await;
    let first = cluster.leader().await;
    cluster.stop(first).await;
    let second = eventually("another node leads", async || {
        let now = cluster.leader().await;
        (now != first).then_some(now)
    })
    .await;
    reached(done.load(Ordering::Relaxed) + 20).await;
    cluster.kill(second);
    // Two of three voters are down, so writes wait for this one.
    cluster.resume(first).await;
    reached(done.load(Ordering::Relaxed) + 20).await;
    cluster.restart(second);
    cluster.whole().await;
    [cluster.node(first).url(), cluster.node(second).url()]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_hundred_jobs_survive_a_stopped_and_a_killed_master() {
    let mut cluster = Cluster::start(Plan::of(4)).await;
    let clients: Vec<Client> = cluster.all().map(|k| cluster.client(k)).collect();
    let done = AtomicUsize::new(0);
    let (a, b, c, d, hit) = tokio::join!(
        one_clients_jobs(&clients[0], 50, &done),
        one_clients_jobs(&clients[1], 50, &done),
        one_clients_jobs(&clients[2], 50, &done),
        one_clients_jobs(&clients[3], 50, &done),
        stop_one_master_and_kill_the_next(&mut cluster, &done),
    );
    for response in clients.iter().flat_map(Client::errors) {
        // A node that is stopped during a request cannot know the outcome. One that resumes is starting while it reads its data folder.
        let was_hit =
            hit.contains(&response.url) && ["outcome-unknown", "starting"].contains(&&*response.problem);
        assert!(was_hit, "a live node answered with an error: {response:?}");
    }
    let ended: Vec<Value> = [a, b, c, d].concat();
    assert_eq!(ended.len(), 200);
    for job in &ended {
        assert_eq!(job["state"], "succeeded", "{job}");
        assert_eq!(attempts(job, "succeeded"), 1, "{job}");
    }
    // All nodes must have the same history: exactly these jobs, each with its only result.
    for k in cluster.all() {
        let list = eventually("a node has applied all jobs", async || {
            let list = cluster.get(k, "/api/v1/jobs?limit=500").await?.1["items"].as_array()?.clone();
            (list.len() >= 200).then_some(list)
        })
        .await;
        assert_eq!(list.len(), 200, "node {k} knows more jobs than were asked for");
        for job in &ended {
            let there = list.iter().find(|listed| listed["id"] == job["id"]);
            let there = there.unwrap_or_else(|| panic!("node {k} lost {job}"));
            assert_eq!(there["finished_at"], job["finished_at"], "node {k}: {there} and {job}");
            assert_eq!(there["result"]["output"], job["result"]["output"], "node {k}");
        }
    }
}

#[tokio::test]
async fn a_paused_leader_is_replaced_and_follows_when_it_wakes() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let paused = cluster.leader().await;
    let client = cluster.client_of(cluster.all().filter(|k| *k != paused));
    cluster.pause(paused);
    let job = client.submit(&json!({"class": "echo", "payload": "while it sleeps"})).await;
    assert_eq!(client.ended(id(&job)).await["state"], "succeeded");
    cluster.unpause(paused);
    cluster.whole().await;
    let seen = eventually("the one that slept knows the job", async || {
        let (status, job) = cluster.get(paused, &format!("/api/v1/jobs/{}", id(&job))).await?;
        status.is_success().then_some(job)
    })
    .await;
    assert_eq!(seen["state"], "succeeded");
    let roles = async |k: usize| cluster.status(k).await.map(|s| s["role"].clone());
    eventually("exactly one node leads", async || {
        let mut leaders = 0;
        for k in cluster.all() {
            leaders += usize::from(roles(k).await? == "leader");
        }
        (leaders == 1).then_some(())
    })
    .await;
}
