//! The leader is killed. Front ends and workers at other nodes do not notice.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tests::client::attempts;
use tests::eventually;
use tests::recodex::{Backend, FrontEnd, OK, WorkerConfig, Workers};

use crate::callback_body;

const JOBS: usize = 50;
const HEADERS: [&str; 2] = ["hwgroup=group1", "env=c"];

fn ids(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("j{number}")).collect()
}

/// Connects this number of workers to these nodes in turn. Waits until all nodes know them.
async fn start_workers(backend: &Backend, nodes: &[usize], count: usize, work_ms: Option<u64>) -> Workers {
    let mut workers = Workers::new();
    for k in nodes.iter().cycle().take(count) {
        let config = WorkerConfig::new("group1", &backend.workers(*k));
        workers.add(match work_ms {
            Some(ms) => config.job_ms(ms),
            None => config,
        });
    }
    for k in nodes {
        backend.counts(*k, "worker-count", count as u64).await;
    }
    workers
}

async fn another_leads(backend: &Backend, killed: usize) -> usize {
    eventually("another node leads", async || {
        let leader = backend.cluster.leader().await;
        (leader != killed).then_some(leader)
    })
    .await
}

/// Returns the id that node `k` has accepted. On a busy machine, even a healthy cluster can miss the time limit for a verdict.
async fn submit_until_accepted(backend: &Backend, k: usize, prefix: &str) -> String {
    let mut tries = 0;
    eventually("a new job is accepted", async || {
        tries += 1;
        let id = format!("{prefix}-{tries}");
        let verdict = FrontEnd::eval(&backend.clients(k), &id, &HEADERS);
        verdict.rejected.is_none().then_some(id)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_running_jobs_end_once_each_when_the_leader_is_killed() {
    let mut backend = Backend::start(3).await;
    let (leader, others) = backend.leader_and_others().await;
    let workers = start_workers(&backend, &others, JOBS, None).await;
    let ids = ids(JOBS);
    for (number, id) in ids.iter().enumerate() {
        FrontEnd::accepted(&backend.clients(others[number % 2]), id, &HEADERS);
    }
    for id in &ids {
        workers.wait_for_start(id, 1).await;
    }
    backend.cluster.kill(leader);
    let began = Instant::now();
    workers.finish_all();
    let mut calls = 0;
    for id in &ids {
        assert_eq!(backend.notifier.wait_for_callback(id).await, OK, "{id}");
    }
    println!("{JOBS} jobs were told {:?} after the leader's death", began.elapsed());
    backend.counts(others[0], "evaluated-jobs", JOBS as u64).await;
    let mut runs = 0;
    for id in &ids {
        let job = backend.ended(others[1], id).await;
        assert_eq!((attempts(&job, "succeeded"), &job["state"]), (1, &"succeeded".into()), "{job}");
        assert_eq!(callback_body(&backend, id), OK);
        calls += backend.notifier.callbacks(id).values().sum::<usize>();
        runs += workers.assigned(id).len();
    }
    println!("{JOBS} jobs, {runs} runs, {calls} calls to the notifier");
    assert_eq!(runs, JOBS, "their workers and their workers' nodes live: nothing runs twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_accepted_ends_and_what_was_rejected_is_withdrawn_when_the_leader_is_killed_between() {
    let mut backend = Backend::start(3).await;
    let (leader, others) = backend.leader_and_others().await;
    let workers = start_workers(&backend, &others, 6, None).await;
    let mut accepted = Vec::new();
    // These occupy all workers. A free one could run a rejected evaluation before it is withdrawn (decision 14).
    for number in 0..10 {
        accepted.push(submit_until_accepted(&backend, others[number % 2], &format!("early{number}")).await);
    }
    let mut rejected = Vec::new();
    let calls: Vec<_> = ids(200)
        .into_iter()
        .enumerate()
        .map(|(number, id)| {
            let call = FrontEnd::new(&backend.clients(others[number % 2]));
            let asked = Instant::now();
            call.request_evaluation(&id, &HEADERS);
            if number == 100 {
                // At this point some evaluations are accepted and some are under way. The
                // rest is submitted while there is no leader.
                backend.cluster.kill(leader);
            }
            (call, id, asked)
        })
        .collect();
    let mut slowest = Duration::ZERO;
    for (call, id, asked) in calls {
        let verdict = call.verdict(&id, asked);
        slowest = slowest.max(verdict.took);
        if verdict.rejected.is_none() { accepted.push(id) } else { rejected.push((id, verdict.rejected)) }
    }
    println!("{} accepted, {} rejected, the last read after {slowest:?}", accepted.len(), rejected.len());
    println!("reasons: {:?}", rejected.iter().map(|(_, why)| why).collect::<BTreeSet<_>>());
    another_leads(&backend, leader).await;
    // Submitted last, so all earlier requests of the node are decided.
    for k in &others {
        accepted.push(submit_until_accepted(&backend, *k, &format!("last{k}")).await);
    }
    for (id, _) in &rejected {
        eventually(&format!("{id} is withdrawn"), async || {
            let jobs = backend.jobs(others[0], id).await;
            jobs.iter().all(|job| job["state"] == "cancelled").then_some(())
        })
        .await;
    }
    workers.finish_all();
    for id in &accepted {
        assert_eq!(backend.notifier.wait_for_callback(id).await, OK, "{id} was accepted");
        let job = backend.ended(others[0], id).await;
        assert_eq!((attempts(&job, "succeeded"), callback_body(&backend, id).as_str()), (1, OK), "{job}");
    }
    backend.counts(others[0], "queued-jobs", 0).await;
    backend.counts(others[0], "jobs-in-progress", 0).await;
    for (id, why) in &rejected {
        assert!(workers.assigned(id).is_empty(), "{id} was rejected with {why:?} and ran");
        let callbacks = backend.notifier.callbacks(id);
        assert!(callbacks.is_empty(), "{id} was rejected and the notifier told of an end");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evaluation_that_comes_while_nobody_leads_waits_for_the_next_leader() {
    /// The front end's time limit for a verdict, minus some time for the way back.
    const PATIENCE: Duration = Duration::from_millis(900);
    let backend = Backend::start(3).await;
    let (leader, others) = backend.leader_and_others().await;
    let workers = start_workers(&backend, &others, 2, Some(0)).await;
    // The leader's connections stay open, so the other nodes only react after
    // an election timeout. The first evaluation waits for that.
    backend.cluster.pause(leader);
    let mut accepted = None;
    for number in 0..100 {
        let id = format!("j{number}");
        let verdict = FrontEnd::eval(&backend.clients(others[number % 2]), &id, &HEADERS);
        println!("{id}: {verdict:?}");
        match verdict.rejected {
            None => {
                accepted = Some(id);
                break;
            }
            Some(why) => assert!(verdict.took >= PATIENCE, "{id} was refused at once: {why}"),
        }
    }
    let id = accepted.expect("another node leads at last");
    assert_eq!(backend.notifier.wait_for_callback(&id).await, OK);
    assert_eq!(workers.assigned(&id).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_counts_the_same_and_frozen_stays_frozen_over_a_promotion() {
    let mut backend = Backend::start(3).await;
    let (leader, others) = backend.leader_and_others().await;
    let workers = start_workers(&backend, &others, 2, Some(0)).await;
    for id in ids(3) {
        FrontEnd::accepted(&backend.clients(leader), &id, &HEADERS);
        assert_eq!(backend.notifier.wait_for_callback(&id).await, OK);
    }
    for k in backend.cluster.all() {
        backend.counts(k, "evaluated-jobs", 3).await;
        backend.counts(k, "idle-worker-count", 2).await;
        let stats = backend.stats(k);
        assert_eq!(
            (stats["worker-count"], stats["is-frozen"], stats.len()),
            (2, 0, 7),
            "node {k}: {stats:?}"
        );
    }
    FrontEnd::freeze(&backend.clients(others[0]), true);
    backend.cluster.kill(leader);
    another_leads(&backend, leader).await;
    for k in &others {
        backend.counts(*k, "is-frozen", 1).await;
        backend.counts(*k, "evaluated-jobs", 3).await;
        let refused = FrontEnd::eval(&backend.clients(*k), &format!("frozen-{k}"), &HEADERS);
        assert_eq!(refused.rejected.as_deref(), Some("The broker is frozen."), "node {k}");
    }
    FrontEnd::freeze(&backend.clients(others[1]), false);
    backend.counts(others[0], "is-frozen", 0).await;
    FrontEnd::accepted(&backend.clients(others[0]), "thawed", &HEADERS);
    assert_eq!(backend.notifier.wait_for_callback("thawed").await, OK);
    assert!(others.iter().all(|k| workers.assigned(&format!("frozen-{k}")).is_empty()));
}
