//! Checks that nodes of both versions have made the same ledger of the same log.

use std::process::Command;

use reqwest::Method;
use serde_json::Value;
use tests::{Cluster, eventually};

/// Compares the digests at the newest entry. Jobs may go on meanwhile.
pub async fn compare_digests(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let (_, newest) = cluster.get(leader, "/api/v1/nodes/self/digest").await.expect("an answer");
    let index = newest["index"].as_u64().expect("an index");
    for k in cluster.all() {
        let own = eventually("the node has applied the entry", async || {
            let (status, own) = cluster.get(k, &format!("/api/v1/nodes/self/digest?index={index}")).await?;
            status.is_success().then_some(own)
        })
        .await;
        assert_eq!(own["digest"], newest["digest"], "the digests differ: {own} and {newest}");
    }
}

/// The ledger of a node, as its backup has it.
struct Snapshot {
    index: u64,
    bytes: Vec<u8>,
}

async fn snapshot(cluster: &Cluster, k: usize) -> Option<Snapshot> {
    let response = cluster.request(Method::GET, k, "/api/v1/backup?files=false").send().await.ok()?;
    let backup = response.error_for_status().ok()?.bytes().await.ok()?;
    let file = cluster.folder().join("backup");
    std::fs::write(&file, backup).expect("a file");
    let members = |pattern: &str| {
        let read = Command::new("tar").arg("-xOf").arg(&file).args(["--wildcards", pattern]).output();
        let read = read.expect("tar runs");
        assert!(read.status.success(), "{read:?}");
        read.stdout
    };
    let head: Value = serde_json::from_slice(&members("backup.json")).expect("JSON");
    assert_eq!(head["node"], cluster.node(k).name);
    Some(Snapshot { index: head["index"].as_u64().expect("an index"), bytes: members("ledger/*") })
}

/// Compares the whole ledgers of an idle cluster. A digest covers entries and facts, so it misses a rule that changes only stored values.
pub async fn compare_snapshots(cluster: &Cluster) {
    for k in cluster.all().skip(1) {
        let is_same = eventually("two nodes are at the same entry", async || {
            let first = snapshot(cluster, 1).await?;
            let other = snapshot(cluster, k).await?;
            (first.index == other.index).then_some(first.bytes == other.bytes)
        })
        .await;
        assert!(
            is_same,
            "the snapshots of nodes 1 and {k} differ: has a rule or a format changed without a level?"
        );
    }
}
