//! A running cluster gets a newer program, node by node. That program is this one with one level more, which has another field of
//! a job and another command. `scripts/test upgrade` builds it; without it these tests are skipped.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tests::client::id;
use tests::load::Load;
use tests::process::program;
use tests::{Cluster, Plan, eventually, understudy};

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
async fn restart_brings_the_newer_program_to_all_nodes_while_a_job_runs() {
    let Some(next) = next_program() else { return };
    let mut cluster = Cluster::laid_out(Plan::of(3));
    let (installed, end) = (cluster.folder().join("installed"), cluster.folder().join("end"));
    let install = |program: &Path| {
        let _ = std::fs::remove_file(&installed);
        std::os::unix::fs::symlink(program, &installed).expect("a link");
    };
    install(program());
    for k in cluster.all() {
        cluster.node_mut(k).program.clone_from(&installed);
        cluster.restart(k);
    }
    cluster.whole().await;
    let (client, before) = (cluster.client(1), level(&cluster, 1).await.expect("a level"));
    let script = format!("echo before; until [ -e '{}' ]; do sleep 0.05; done; echo after", end.display());
    let job = client.submit(&json!({"class": "sh", "payload": script, "at_most_once": true})).await;
    cluster.runner(&client, id(&job), 1).await;
    let restart =
        |nodes| understudy().args(["--server", &cluster.urls(), "restart", nodes]).output().expect("it runs");

    install(&next);
    let restarted = restart("--all");
    assert!(restarted.status.success(), "{restarted:?}");
    eventually("the level has risen", async || (level(&cluster, 1).await? == before + 1).then_some(())).await;
    install(program());
    let refused = restart("master");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("cannot take running jobs over"),
        "{refused:?}"
    );
    std::fs::write(&end, "").expect("a file");
    assert_eq!(client.ended(id(&job)).await["result"]["output"], "before\nafter\n");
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
    let version = protocol::level::version(protocol::LEVEL);
    let why = format!("a newer program is needed: the cluster was updated to a version after {version}");
    assert!(ended.status.code() == Some(1) && ended.err.contains(&why), "{ended:?}");
}
