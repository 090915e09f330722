//! `understudy disk`: what takes room on the nodes, and cleaning by age.

use std::path::Path;

use fixtures::V0_2_0;
use serde_json::{Value, json};
use tests::client::{id, job};
use tests::{Cluster, Plan, eventually};

use crate::backup::{fails, succeeds, typed};

const MIB: u64 = 1 << 20;

/// The size of a folder as `du` finds it.
async fn du(cluster: &Cluster, folder: &Path) -> u64 {
    let said = typed(cluster, &format!("du -s --block-size=1 {}", folder.display())).await.out;
    said.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).expect("a size")
}

async fn usage(cluster: &Cluster, k: usize, part: &str) -> u64 {
    let disks: Value =
        serde_json::from_str(&succeeds(cluster, "understudy disk --json").await).expect("JSON");
    let disk =
        disks["items"].as_array().expect("items").iter().find(|disk| disk["node"] == cluster.node(k).name);
    disk.and_then(|disk| disk["usage"][part].as_u64()).unwrap_or_else(|| panic!("{part} in {disks}"))
}

async fn is_there(cluster: &Cluster, job: &Value) -> bool {
    let (status, _) = cluster.get(1, &format!("/api/v1/jobs/{}", id(job))).await.expect("an answer");
    assert!([200, 404, 410].contains(&status.as_u16()), "{status}");
    status == 200
}

/// Runs jobs that take about 1.8 MB each.
async fn fill(cluster: &Cluster, jobs: usize) -> Vec<Value> {
    let mut ended = Vec::new();
    for _ in 0..jobs {
        ended.push(cluster.client(1).run(&job("echo", &"x".repeat(900_000))).await);
    }
    ended
}

#[tokio::test]
async fn cleaning_deletes_old_jobs_and_their_room_comes_back_on_every_node() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(1);
    let open = client.submit(&job("waits", "older than all")).await;
    let old = fill(&cluster, 40).await;
    let new = client.run(&job("echo", "new")).await;
    let before = new["finished_at"].as_str().expect("a time");
    for k in cluster.all() {
        eventually("it is written", async || {
            (usage(&cluster, k, "history_bytes").await > 60 * MIB).then_some(())
        })
        .await;
        assert!(usage(&cluster, k, "log_bytes").await > 60 * MIB);
    }
    fails(&cluster, &format!("understudy disk clean --before {before}"), 2, "pass --yes to continue").await;
    assert!(is_there(&cluster, &old[0]).await);

    cluster.kill(3);
    assert!(succeeds(&cluster, "understudy disk").await.contains("worker2 is silent"));
    let clean = format!("understudy disk clean --before {before} --yes");
    let ended = typed(&cluster, &clean).await;
    assert!(ended.status.success() && ended.err.contains("worker2 is silent"), "{ended:?}");
    cluster.restart(3);
    cluster.whole().await;
    succeeds(&cluster, &clean).await;
    for k in cluster.all() {
        let data = &cluster.node(k).data;
        // Two files of the log stay: the current one and the next.
        assert!(du(&cluster, data).await < 40 * MIB, "{}", succeeds(&cluster, "understudy disk").await);
        assert!(du(&cluster, &data.join("archive")).await + du(&cluster, &data.join("snap")).await < 2 * MIB);
    }
    cluster.all().for_each(|k| cluster.kill(k));
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    assert!(!is_there(&cluster, &old[0]).await && !is_there(&cluster, &old[39]).await);
    assert!(is_there(&cluster, &open).await && is_there(&cluster, &new).await);
}

#[tokio::test]
async fn cleaning_keeps_what_open_jobs_need_and_the_disk_shows_their_files() {
    let cluster = Cluster::start(Plan::of(1).flag("--ended-jobs=1")).await;
    let client = cluster.client(1);
    let (first, parent) = (client.run(&job("echo", "first")).await, client.run(&job("echo", "parent")).await);
    let child = json!({"class": "sh", "after": [id(&parent)], "whole_output": true,
        "payload": "head -c 3M /dev/urandom > large; head -c 30M /dev/zero; exec sleep 600"});
    let child = client.submit(&child).await;
    eventually("its folder and its output count", async || {
        let (folders, output) =
            (usage(&cluster, 1, "job_folders_bytes").await, usage(&cluster, 1, "job_output_bytes").await);
        (folders >= 3 * MIB && output >= 10 * MIB).then_some(())
    })
    .await;
    let jobs = json!([job("echo", "item"), job("waits", "item")]);
    let (_, batch) = cluster.post(1, "/api/v1/jobs/batch", &jobs).await.expect("an answer");
    let item = client.ended(batch["ids"][0].as_str().expect("an id")).await;
    let clean = "understudy disk clean --before 0s --yes";
    let said = succeeds(&cluster, clean).await;
    assert!(said.contains("deleted 1 job ") && said.contains(&format!("open job {}", id(&child))), "{said}");
    assert!(!is_there(&cluster, &first).await && is_there(&cluster, &parent).await);

    succeeds(&cluster, &format!("understudy cancel {}", id(&child))).await;
    let said = succeeds(&cluster, clean).await;
    assert!(
        said.contains(&format!("batch {} has open jobs", batch["batch"].as_str().expect("an id"))),
        "{said}"
    );
    assert!(!is_there(&cluster, &parent).await && is_there(&cluster, &item).await);
}

#[tokio::test]
async fn cleaning_waits_for_all_updates_and_keeps_jobs_that_a_webhook_has_not_been_told_of() {
    let mut cluster = Cluster::laid_out(Plan::of(1));
    let data = cluster.node(1).data.clone();
    std::fs::create_dir(&data).expect("a data folder");
    V0_2_0.unpack_to("node", &data);
    cluster.restart(1);
    cluster.whole().await;
    let clean = "understudy disk clean --before 0s --yes";
    fails(&cluster, clean, 2, "only after all nodes are updated").await;
    succeeds(&cluster, "understudy schedule add @yearly echo hi --name rare").await;
    succeeds(&cluster, "understudy submit echo later --in 1h").await;
    for newer in ["schedule pause rare --until 2h", "hold latest", "priority 9 latest"] {
        let ended = crate::backup::typed(&cluster, &format!("understudy {newer}")).await;
        assert!(
            !ended.status.success() && ended.err.contains("only after all nodes are updated"),
            "{ended:?}"
        );
    }
    succeeds(&cluster, "understudy forget worker1").await;
    succeeds(&cluster, "understudy cancel --state queued,running,scheduled,blocked").await;
    eventually("the level has risen", async || (cluster.status(1).await?["level"] != 1).then_some(())).await;
    let said = succeeds(&cluster, clean).await;
    assert!(said.contains("because a webhook has not been told of job"), "{said}");
}

#[tokio::test]
async fn a_history_that_an_earlier_version_created_shrinks_too() {
    let mut cluster = Cluster::laid_out(Plan::of(1));
    // A file that exists gets its tables as in earlier versions: it cannot give single pages back.
    let archive = cluster.node(1).data.join("archive");
    std::fs::create_dir_all(&archive).expect("a folder");
    std::fs::write(archive.join("history.sqlite"), "").expect("a file");
    cluster.restart(1);
    cluster.whole().await;
    fill(&cluster, 5).await;
    eventually("they are written", async || (du(&cluster, &archive).await > 8 * MIB).then_some(())).await;
    let kept = cluster.client(1).run(&job("echo", "kept")).await;
    let before = kept["finished_at"].as_str().expect("a time");
    succeeds(&cluster, &format!("understudy disk clean --before {before} --yes")).await;
    assert!(du(&cluster, &archive).await < MIB && is_there(&cluster, &kept).await);
}
