//! Nodes that only run jobs, and come and go.

use std::fs;
use std::time::UNIX_EPOCH;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tests::client::{attempts, id, job};
use tests::ports::Ports;
use tests::wait::PATIENCE;
use tests::{Cluster, Load, Node, Plan, eventually, understudy};

/// One voter without slots, which would take two more. It forgets a lost node as early as it can.
async fn one_voter() -> Cluster {
    Cluster::start(Plan::of(1).slots(0).flag("--replace-after=1s")).await
}

/// Starts an ephemeral worker on place `k` of these ports, with an empty data folder.
fn start(cluster: &Cluster, ports: &Ports, k: usize, name: &str, flags: &[&str]) -> Node {
    let mut node = plan(cluster, ports, k, name, flags);
    node.start();
    node
}

fn plan(cluster: &Cluster, ports: &Ports, k: usize, name: &str, flags: &[&str]) -> Node {
    let address = format!("127.0.0.1:{}", ports.http(k));
    let fixed = ["worker", "--ephemeral", "--allow=sh", "--slots=2"].iter().chain(flags);
    let own = [
        format!("--name={name}"),
        format!("--listen={address}"),
        format!("--join={}", cluster.node(1).address),
    ];
    let words = fixed.map(ToString::to_string).chain(own).chain(ports.flags(k)).collect();
    let node = Node::new(name, &address, cluster.folder(), words);
    // Only a name that was used before has a folder.
    let _ = fs::remove_dir_all(&node.data);
    node
}

/// The members beside the voter. Each must be ephemeral, and neither a voter nor a replica.
async fn workers(cluster: &Cluster) -> Option<Vec<Value>> {
    let workers = cluster.status(1).await?["nodes"].as_array()?[1..].to_vec();
    for node in &workers {
        assert_eq!([&node["ephemeral"], &node["voter"], &node["replica"]], [true, false, false], "{node}");
    }
    Some(workers)
}

async fn until_none_is_left(cluster: &Cluster) {
    eventually("no ephemeral node is left", async || workers(cluster).await?.is_empty().then_some(())).await;
}

/// Sends SIGTERM to a process and all below it, the programs of jobs first.
fn terminate_all(pid: u32) {
    let is_child = |other: &u32| {
        fs::read_to_string(format!("/proc/{other}/status"))
            .is_ok_and(|text| text.contains(&format!("\nPPid:\t{pid}\n")))
    };
    let all = fs::read_dir("/proc").expect("/proc").flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_child).for_each(terminate_all);
    // It may have ended with its children.
    let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
}

/// A job with one attempt that runs until the file `end` exists, and leaves a file for each start.
fn waiting_job(cluster: &Cluster) -> Value {
    let folder = cluster.folder().display();
    let script = format!(
        "trap 'exit 1' TERM; touch '{folder}/started-'$UNDERSTUDY_JOB; until [ -e '{folder}/end' ]; do sleep 0.2; done"
    );
    let mut job = job("sh", &script);
    job["max_attempts"] = json!(1);
    job
}

#[tokio::test]
async fn twenty_ephemeral_workers_come_and_go_under_load_beside_one_voter() {
    let (cluster, ports) = (one_voter().await, Ports::take());
    let term = cluster.status(1).await.expect("a status")["term"].clone();
    let load = Load::start(cluster.client(1));
    let mut ids = std::collections::BTreeSet::new();
    let mut last = Vec::new();
    for round in 0..4 {
        // From the second round on, the first of them has the name and the ports of one that was just killed.
        let name = |k| if k == 1 { "again".to_string() } else { format!("e{round}-{k}") };
        let mut nodes: Vec<Node> = (1..=5).map(|k| start(&cluster, &ports, k, &name(k), &[])).collect();
        let joined = eventually("five new workers take jobs", async || {
            let mut new = workers(&cluster).await?;
            new.retain(|node| node["alive"] == true && !ids.contains(&node["id"].to_string()));
            (new.len() == 5).then_some(new)
        });
        let joined = joined.await;
        ids.extend(joined.iter().map(|node| node["id"].to_string()));
        load.goes_on(10).await;
        if round == 3 {
            last = nodes;
            break;
        }
        nodes[0].kill();
        nodes[1].signal(Signal::SIGTERM);
        nodes[2..].iter().for_each(|node| terminate_all(node.pid()));
        for node in &mut nodes[1..] {
            assert!(node.wait_end(PATIENCE).success(), "{}", node.printed());
        }
        let verified = understudy().args(["status", "--verify", "--server", &cluster.urls()]).output();
        assert!(verified.as_ref().is_ok_and(|output| output.status.success()), "{verified:?}");
    }
    load.all_succeeded_once().await;
    let table = understudy().args(["nodes", "--server", &cluster.urls()]).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&table.stdout).matches(" ephemeral ").count(), 5, "{table:?}");
    last[0].kill();
    last[1..].iter().for_each(|node| node.signal(Signal::SIGTERM));
    until_none_is_left(&cluster).await;
    let status = cluster.status(1).await.expect("a status");
    assert_eq!((ids.len(), &status["term"], &status["voters"]), (20, &term, &json!(1)));
    assert_eq!(status["jobs"]["failed"].as_u64().unwrap_or(0), 0, "{status}");
}

#[tokio::test]
async fn jobs_move_when_all_processes_get_the_signal() {
    // The voter would wait for an hour before it forgot a silent node.
    let cluster = Cluster::start(Plan::of(1).slots(0).flag("--replace-after=1h")).await;
    let (ports, client) = (Ports::take(), cluster.client(1));
    let mut once = waiting_job(&cluster);
    once["at_most_once"] = json!(true);
    let (moving, once) = (client.submit(&waiting_job(&cluster)).await, client.submit(&once).await);
    let mut first = start(&cluster, &ports, 1, "first", &[]);
    let has_started = |job| cluster.folder().join(format!("started-{}", id(job))).exists();
    eventually("both programs run", async || (has_started(&moving) && has_started(&once)).then_some(()))
        .await;
    terminate_all(first.pid());
    assert!(first.wait_end(PATIENCE).success(), "{}", first.printed());
    until_none_is_left(&cluster).await;

    fs::write(cluster.folder().join("end"), "").expect("a file");
    let _second = start(&cluster, &ports, 2, "second", &[]);
    let (moving, once) = (client.ended(id(&moving)).await, client.ended(id(&once)).await);
    assert_eq!((&moving["state"], attempts(&moving, "failed")), (&json!("succeeded"), 0), "{moving}");
    assert_eq!([&moving["attempts"][0]["node"], &moving["attempts"][1]["node"]], ["first", "second"]);
    assert_eq!([&once["state"], &once["reason"]], ["failed", "lost"], "{once}");
    assert_eq!(once["attempts"].as_array().map(Vec::len), Some(1), "{once}");
}

#[tokio::test]
async fn the_idle_timeout_and_the_time_limit_end_a_worker_with_exit_code_0() {
    let (cluster, ports) = (one_voter().await, Ports::take());
    let mut idle = start(&cluster, &ports, 1, "idle", &["--idle-timeout=2s"]);
    let mut limited = start(&cluster, &ports, 2, "limited", &["--time-limit=2s"]);
    for (node, why) in [(&mut idle, "idle timeout"), (&mut limited, "time limit")] {
        assert!(node.wait_end(PATIENCE).success() && node.printed().contains(why), "{}", node.printed());
    }
    until_none_is_left(&cluster).await;
}

#[tokio::test]
async fn a_worker_that_was_forgotten_while_it_was_cut_off_joins_again() {
    let (cluster, ports) = (one_voter().await, Ports::take());
    let worker = start(&cluster, &ports, 1, "paused", &[]);
    let client = tests::Client::new(vec![worker.url()]);
    assert_eq!(client.run(&job("sh", "true")).await["state"], "succeeded");
    worker.signal(Signal::SIGSTOP);
    until_none_is_left(&cluster).await;
    worker.signal(Signal::SIGCONT);
    assert_eq!(client.run(&job("sh", "true")).await["state"], "succeeded");
    assert_eq!(workers(&cluster).await.map(|all| all.len()), Some(1));
}

#[tokio::test]
async fn a_job_of_an_hour_avoids_nodes_with_five_minutes_left_and_a_node_offers_its_allocation() {
    let (cluster, ports) = (Cluster::start(Plan::of(1)).await, Ports::take());
    let _limited = start(&cluster, &ports, 1, "limited", &["--time-limit=5m"]);
    let mut allocated = plan(&cluster, &ports, 2, "allocated", &[]);
    let end = (UNIX_EPOCH.elapsed().expect("a time").as_secs() + 390).to_string();
    for (name, value) in
        [("JOB_ID", "7"), ("CPUS_ON_NODE", "1"), ("MEM_PER_CPU", "500"), ("JOB_END_TIME", &end)]
    {
        allocated.environment.push((format!("SLURM_{name}"), value.into()));
    }
    allocated.start();
    let node = eventually("both have reported", async || {
        let nodes = workers(&cluster).await?;
        let reported = nodes.iter().filter(|node| node["cpu_total_milli"].as_u64() > Some(0)).count();
        nodes.into_iter().find(|node| reported == 2 && node["name"] == "allocated")
    })
    .await;
    assert_eq!([&node["cpu_total_milli"], &node["memory_total_bytes"]], [1_000, 500 << 20], "{node}");

    let client = cluster.client(1);
    let long = client.submit(&json!({"class": "sleep", "payload": "600", "timeout": "1h"})).await;
    let why = eventually("it runs, and both nodes have said how long they stay", async || {
        let (_, why) = cluster.get(1, &format!("/api/v1/jobs/{}/why", id(&long))).await?;
        let text = why["text"].to_string();
        (why["state"] == "running" && text.matches(" left").count() == 2).then_some(text)
    })
    .await;
    let runs = format!("runs on {}", cluster.node(1).name);
    assert!([&runs, "limited (has ", "allocated (has "].iter().all(|part| why.contains(part)), "{why}");
    let short = client.run(&json!({"class": "echo", "timeout": "1m"})).await;
    assert_ne!(short["attempts"][0]["node"], *cluster.node(1).name, "the leader leaves jobs to others");
}
