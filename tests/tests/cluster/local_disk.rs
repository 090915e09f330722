//! Data on a network file system gets a warning. The process finds such a mount in a list of mounts that is made for it.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use tests::process::program;
use tests::{Cluster, Node, Plan, eventually};

const WARNING: &str = "is on a network file system (nfs4)";

#[tokio::test]
async fn a_node_and_a_log_store_on_nfs_warn_and_run() {
    if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success()) {
        tests::needs::not_run("no root");
        return;
    }
    let mut cluster = Cluster::laid_out(Plan::of(1));
    let folder = cluster.folder().canonicalize().expect("a folder");
    let (mounts, starter) = (folder.join("mounts"), folder.join("start"));
    let own = std::fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    let remote = format!("999 1 0:99 / {} rw - nfs4 files:/home rw\n", folder.display());
    std::fs::write(&mounts, own + &remote).expect("a file");
    let inner = format!(r#"mount --bind {} /proc/$$/mountinfo && exec "$0" "$@""#, mounts.display());
    let script = format!("#!/bin/sh\nexec unshare --mount sh -c '{inner}' {} \"$@\"\n", program().display());
    std::fs::write(&starter, script).expect("a file");
    std::fs::set_permissions(&starter, std::fs::Permissions::from_mode(0o755)).expect("its mode");

    cluster.restart(1);
    cluster.whole().await;
    assert!(!cluster.node(1).printed().contains(WARNING));
    cluster.kill(1);
    cluster.node_mut(1).program.clone_from(&starter);
    cluster.restart(1);
    cluster.whole().await;
    assert!(cluster.node(1).printed().contains(WARNING), "{}", cluster.node(1).printed());

    let ports = tests::ports::Ports::take();
    let words = vec![
        format!("--database=sqlite:{}/logs.sqlite", folder.display()),
        format!("--pull=tcp://127.0.0.1:{}", ports.http(2)),
    ];
    let mut store = Node::service("logdb", &format!("127.0.0.1:{}", ports.http(1)), &folder, words);
    store.program = starter;
    store.start();
    eventually("the log store answers", async || {
        tests::client::http().get(store.url() + "/logging").send().await.ok()
    })
    .await;
    assert!(store.printed().contains(WARNING), "{}", store.printed());
}
