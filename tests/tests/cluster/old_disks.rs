//! Machines that go back to a snapshot.

use std::fs;
use std::process::Command;

use tests::client::{id, job};
use tests::wait::PATIENCE;
use tests::{Cluster, Plan, eventually};

/// Switches a node off for a snapshot, and lets it work again.
async fn take_snapshot(cluster: &mut Cluster, k: usize) {
    cluster.kill(k);
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(&cluster.node(k).data).arg(cluster.folder().join("snapshot"));
    assert!(copy.status().expect("cp runs").success());
    cluster.restart(k);
    cluster.whole().await;
}

fn revert(cluster: &mut Cluster, k: usize) {
    cluster.kill(k);
    fs::remove_dir_all(&cluster.node(k).data).expect("the folder is removed");
    fs::rename(cluster.folder().join("snapshot"), &cluster.node(k).data)
        .expect("the snapshot takes its place");
}

fn repair(cluster: &mut Cluster, k: usize) {
    let mut repair = tests::understudy();
    repair.args(["repair", "--yes", "--data"]).arg(&cluster.node(k).data);
    assert!(repair.output().expect("the program runs").status.success());
    cluster.restart(k);
}

#[tokio::test]
async fn a_reverted_leader_ends_at_every_start_until_it_is_repaired() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    take_snapshot(&mut cluster, 2).await;
    // The next leader does not know how long this node's log was.
    eventually("the node leads", async || {
        let mut transfer = tests::understudy();
        transfer.args(["transfer", "worker1", "--server", &cluster.node(1).url()]);
        transfer.output().expect("the program runs").status.success().then_some(())
    })
    .await;
    let old = cluster.client(2).run(&job("echo", "old")).await;
    revert(&mut cluster, 2);
    cluster.client(1).run(&job("echo", "meanwhile")).await;

    let advice = format!("`understudy repair --data {} --yes`", cluster.node(2).data.display());
    // The second start has a boot number that the cluster has not seen.
    for _ in 0..2 {
        let ended = cluster.node(2).start_and_end();
        assert!(ended.status.code() == Some(1) && ended.err.contains(&advice), "{ended:?}");
    }
    repair(&mut cluster, 2);
    cluster.whole().await;
    assert_eq!(cluster.client(2).get_job(id(&old)).await["result"], old["result"]);
}

#[tokio::test]
async fn status_warns_of_two_histories_after_the_only_voter_was_reverted() {
    let mut cluster = Cluster::start(Plan::of(2)).await;
    take_snapshot(&mut cluster, 1).await;
    cluster.client(2).run(&job("echo", "old")).await;
    revert(&mut cluster, 1);
    cluster.restart(1);

    assert!(!cluster.node_mut(2).wait_end(PATIENCE).success());
    assert!(cluster.node(2).last_lines(3).contains("`understudy recover`"));
    let warning =
        eventually("status warns", async || cluster.status(1).await?["warnings"].get(0).cloned()).await;
    assert_eq!(warning["code"], "data-differs");
    assert!(warning.to_string().contains("`understudy repair --data DIR --yes` on worker1"), "{warning}");

    // A further start must not give the leader a chance to overwrite the other history.
    cluster.pause(1);
    assert!(cluster.node(2).start_and_end().err.contains("`understudy recover`"));
    cluster.unpause(1);

    repair(&mut cluster, 2);
    cluster.whole().await;
    assert_eq!(cluster.status(1).await.expect("a status")["warnings"].get(0), None);
}
