//! What pods meet in Kubernetes: the variables and names of Services, and peers that cannot be reached yet. The stage `kubernetes`
//! tests the chart.

use reqwest::StatusCode;
use tests::client::{id, job};
use tests::{Cluster, Plan, eventually};

/// Three nodes that all have the same command and the same list, as the pods of a `StatefulSet` do.
fn stateful_set() -> Cluster {
    let mut cluster = Cluster::laid_out(Plan::of(3).flag("--wait-for-all").flag("--replace-after=3s"));
    let addresses: Vec<String> = cluster.all().map(|k| cluster.node(k).address.clone()).collect();
    for k in cluster.all() {
        let words = &mut cluster.node_mut(k).words;
        words[0] = "master".into();
        words.retain(|word| !word.starts_with("--join="));
        words.push(format!("--join={}", addresses.join(",")));
    }
    cluster
}

/// Waits until node `k` says that it waits for node `other`, which is long after a plain `master` would have founded a cluster.
async fn waits_for(cluster: &Cluster, k: usize, other: usize) {
    let line = format!("waiting for a cluster to join: {} does not answer", cluster.node(other).address);
    eventually(&line, async || cluster.node(k).printed().contains(&line).then_some(())).await;
}

#[tokio::test]
async fn equal_nodes_found_one_cluster_however_late_they_reach_each_other() {
    let mut cluster = stateful_set();
    cluster.restart(1);
    cluster.restart(2);
    waits_for(&cluster, 1, 3).await;
    waits_for(&cluster, 2, 3).await;
    cluster.restart(3);
    cluster.whole().await;
}

#[tokio::test]
async fn the_first_node_founds_no_second_cluster_when_it_returns_alone_with_an_empty_folder() {
    let mut cluster = stateful_set();
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    let before = cluster.client(1).run(&job("echo", "kept")).await;
    cluster.all().for_each(|k| cluster.kill(k));
    std::fs::remove_dir_all(&cluster.node(1).data).expect("its volume is gone");
    cluster.restart(1);
    waits_for(&cluster, 1, 2).await;
    cluster.restart(2);
    cluster.restart(3);
    cluster.whole().await;
    assert_eq!(cluster.client_of([1]).get_job(id(&before)).await["state"], "succeeded");
}

#[test]
fn the_variable_of_a_service_is_no_setting_even_if_a_flag_has_its_name() {
    let mut show = tests::understudy();
    show.args(["config", "show", "worker"]).envs([
        ("UNDERSTUDY_WEB_PORT", "tcp://10.0.0.7:3001"),
        ("UNDERSTUDY_WORKERS_PORT", "tcp://10.0.0.8:3002"),
        ("UNDERSTUDY_BROKER_PORT", "7990"),
        ("UNDERSTUDY_LOGGER", "tcp://127.0.0.1:7995"),
    ]);
    let shown = show.output().expect("the program starts");
    let (out, err) = (String::from_utf8_lossy(&shown.stdout), String::from_utf8_lossy(&shown.stderr));
    for line in ["workers_port = 9999", "broker_port = 7990", "tcp://127.0.0.1:7995"] {
        assert!(out.contains(line), "{line}: {out}{err}");
    }
}

#[tokio::test]
async fn a_node_answers_to_the_names_in_its_variable() {
    let plan = Plan::of(1).environment_of(1, "UNDERSTUDY_ALLOWED_HOSTS", "jobs,jobs.team.svc");
    let cluster = Cluster::start(plan).await;
    for (host, status) in [("jobs.team.svc:3002", StatusCode::OK), ("other", StatusCode::MISDIRECTED_REQUEST)]
    {
        let request = cluster.request(reqwest::Method::GET, 1, "/api/v1/status").header("host", host);
        assert_eq!(request.send().await.expect("an answer").status(), status, "{host}");
    }
}
