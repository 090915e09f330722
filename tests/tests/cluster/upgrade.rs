//! A running cluster gets a newer program, node by node. That program is this one with one level more, which has another field of
//! a job and another command. `scripts/test upgrade` builds it; without it these tests are skipped.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tests::load::Load;
use tests::process::program;
use tests::{Cluster, Plan, eventually};

/// Time limit for the end of a node. Running attempts have seven seconds by default.
const FAREWELL: Duration = Duration::from_secs(30);

fn next_program() -> Option<PathBuf> {
    let next = std::env::var_os("UNDERSTUDY_NEXT_BIN").map(PathBuf::from);
    if next.is_none() {
        tests::needs::not_run("UNDERSTUDY_NEXT_BIN names no newer program");
    }
    next
}

/// Ends a node as its service manager does, and starts this program on the same folder.
async fn replace(cluster: &mut Cluster, k: usize, program: &Path) {
    cluster.node(k).signal(Signal::SIGTERM);
    assert!(cluster.node_mut(k).wait_end(FAREWELL).success());
    cluster.node_mut(k).program = program.to_path_buf();
    cluster.restart(k);
    cluster.whole().await;
}

async fn level(cluster: &Cluster, k: usize) -> Option<u64> {
    cluster.status(k).await?["level"].as_u64()
}

fn noted() -> Value {
    json!({"class": "echo", "payload": "x", "note": "newer"})
}

#[tokio::test]
async fn a_cluster_gets_a_newer_program_node_by_node_and_loses_no_job() {
    let Some(next) = next_program() else { return };
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let before = level(&cluster, 1).await.expect("a level");
    let load = Load::start(cluster.client(1));
    load.goes_on(20).await;
    // Node 2 goes back once, which is possible until the last node is updated.
    for (k, program) in [(2, next.as_path()), (2, program()), (2, &next), (3, &next)] {
        replace(&mut cluster, k, program).await;
        load.goes_on(20).await;
        let (status, refusal) = cluster.post(k, "/api/v1/jobs", &noted()).await.expect("an answer");
        assert_eq!((status.as_u16(), &refusal["errors"][0]["field"]), (422, &"note".into()), "{refusal}");
        assert_eq!(level(&cluster, k).await, Some(before));
    }
    eventually("the last one is named", async || {
        (cluster.status(2).await?["outdated"] == json!(["master"])).then_some(())
    })
    .await;
    replace(&mut cluster, 1, &next).await;
    for k in cluster.all() {
        eventually("the level has risen", async || (level(&cluster, k).await? == before + 1).then_some(()))
            .await;
    }
    let ended = cluster.client(2).run(&noted()).await;
    let path = format!("/api/v1/jobs/{}/fields", ended["id"].as_str().expect("an id"));
    let (_, fields) = cluster.get(2, &path).await.expect("an answer");
    assert_eq!(
        (&ended["state"], &fields["note"]),
        (&"succeeded".into(), &"newer".into()),
        "{ended} {fields}"
    );
    load.goes_on(20).await;
    assert!(load.all_succeeded_once().await >= 100);

    cluster.node(3).signal(Signal::SIGTERM);
    assert!(cluster.node_mut(3).wait_end(FAREWELL).success());
    cluster.node_mut(3).program = program().to_path_buf();
    let ended = cluster.node(3).start_and_end();
    let why = format!("a newer program is needed: the level is {} here", before + 1);
    assert!(ended.status.code() == Some(1) && ended.err.contains(&why), "{ended:?}");
}
