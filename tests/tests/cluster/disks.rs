//! Kills of all nodes at once under load, with and without a simulated power cut: no acknowledged job or file is lost. If no disk can be
//! mounted, the test prints `not run: …` and passes.

use std::time::{Duration, Instant};

use serde_json::Value;
use tests::loop_disk::can_run;
use tests::{Cluster, Load, LoopDisk, Plan, eventually};

use crate::backup::succeeds;
use crate::stored_files::{begin_upload, follower, holders, make};

/// Size of each node's disk, enough for the log of a test.
const DISK_MIB: u64 = 192;

/// Size of each node's disk for the log and some large files.
const FILES_DISK_MIB: u64 = 512;

/// Starts each node on a disk of its own.
async fn start_on_disks(cluster: &mut Cluster, mib: u64) -> Vec<LoopDisk> {
    let mut disks = Vec::new();
    for k in cluster.all() {
        let image = cluster.folder().join(format!("disk{k}.img"));
        disks.push(LoopDisk::new(&image, &cluster.node(k).data, mib));
    }
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    disks
}

/// Kills all nodes, and leaves them only what their disks have.
fn cut_power(cluster: &mut Cluster, disks: &mut Vec<LoopDisk>, round: u32) {
    // The nodes are paused while the images are copied. Bytes that are not in an image yet are lost, as in a power cut.
    cluster.all().for_each(|k| cluster.pause(k));
    let copies: Vec<_> = disks.iter().map(LoopDisk::copy).collect();
    cluster.all().for_each(|k| cluster.kill(k));
    disks.clear();
    for (k, copy) in cluster.all().zip(copies) {
        let image = copy.with_file_name(format!("disk{k}.{round}.img"));
        std::fs::rename(copy, &image).expect("a new name");
        disks.push(LoopDisk::of(&image, &cluster.node(k).data));
    }
}

/// Four concurrent loads of jobs.
fn loads(cluster: &Cluster) -> Vec<Load> {
    (0..4).map(|n| Load::start(cluster.client(n % 3 + 1))).collect()
}

async fn all_kept(loads: Vec<Load>) {
    let mut jobs = 0;
    for load in loads {
        load.goes_on(5).await;
        jobs += load.all_succeeded_once().await;
    }
    println!("{jobs} jobs, each once");
}

/// The fields that must be equal on all nodes after a job has ended.
fn end_of(job: &Value) -> [&Value; 4] {
    ["id", "state", "finished_at", "attempts"].map(|field| &job[field])
}

/// Waits until all nodes list the same newest jobs with the same results.
async fn same_everywhere(cluster: &Cluster) {
    let mut last = String::new();
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let mut lists: Vec<Vec<Value>> = Vec::new();
        for k in cluster.all() {
            let told = cluster.get(k, "/api/v1/jobs?limit=500").await;
            lists.push(told.and_then(|(_, list)| list["items"].as_array().cloned()).unwrap_or_default());
        }
        let differs = lists.iter().skip(1).find_map(|list| {
            let pairs = list.iter().zip(&lists[0]).find(|(a, b)| end_of(a) != end_of(b));
            pairs
                .map(|(a, b)| format!("{a} and {b}"))
                .or((list.len() != lists[0].len()).then(|| "length".into()))
        });
        match differs {
            None if !lists[0].is_empty() => return,
            other => last = other.unwrap_or(last),
        }
        assert!(Instant::now() < deadline, "nodes differ: {last}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_of_all_disks_at_once_loses_no_promised_job() {
    if !can_run() {
        return;
    }
    let mut cluster = Cluster::laid_out(Plan::of(3));
    let mut disks = start_on_disks(&mut cluster, DISK_MIB).await;
    let loads = loads(&cluster);
    for round in 1..=3 {
        for load in &loads {
            load.goes_on(20).await;
        }
        cut_power(&mut cluster, &mut disks, round);
        cluster.all().for_each(|k| cluster.restart(k));
        cluster.whole().await;
    }
    all_kept(loads).await;
    same_everywhere(&cluster).await;
    // Kills the nodes before their disks are unmounted.
    cluster.all().for_each(|k| cluster.kill(k));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_during_an_upload_and_a_result_loses_no_acknowledged_file() {
    if !can_run() {
        return;
    }
    let mut cluster = Cluster::laid_out(Plan::of(3));
    let mut disks = start_on_disks(&mut cluster, FILES_DISK_MIB).await;
    let folder = cluster.folder().to_path_buf();
    // The odd bytes at the end are in no step, so only the last sync of a file saves them.
    let make_odd = async |name: &str, bytes: usize| {
        let line = format!("head -c {bytes} /dev/urandom > {name} && sha256sum {name}");
        succeeds(&cluster, &line).await[..64].to_string()
    };
    let sent = make_odd("sent", (16 << 20) + 999).await;
    let made = make_odd("made", (16 << 20) + 999).await;
    let half_made = make_odd("half-made", (3 << 20) + 999).await;
    let half_sent = make(&cluster, "half-sent", 10).await;

    let submit = "understudy submit --node master --output out -- sh -c";
    let script =
        format!("cd {}; until [ -e go ]; do touch waits; sleep 0.05; done; cat half-made", folder.display());
    let open_job = succeeds(&cluster, &format!("{submit} '({script}) > out'")).await;
    let ended_job = succeeds(&cluster, &format!("{submit} 'cat {}/made > out'", folder.display())).await;
    assert_eq!(cluster.client(1).ended(ended_job.trim()).await["state"], "succeeded");
    succeeds(&cluster, &format!("curl -fsST sent {}/api/v1/files/{sent}", cluster.node(2).url())).await;
    eventually("the job runs", async || folder.join("waits").exists().then_some(())).await;

    let content = std::fs::read(folder.join("half-sent")).expect("it is there");
    let _upload = begin_upload(&cluster, 3, &half_sent, &content, 9 << 20);
    follower(&cluster, 3, &half_sent, 9 << 20).await;
    // Without other nodes, the result gets no second copy.
    [2, 3].into_iter().for_each(|k| cluster.pause(k));
    std::fs::write(folder.join("go"), "").expect("it can be written");
    eventually("the result has one copy", async || (holders(&cluster, &half_made) == [1]).then_some(()))
        .await;
    cut_power(&mut cluster, &mut disks, 1);

    // Checked before the nodes start, because they would repair copies.
    for (name, sum, least_copies) in [("sent", &sent, 2), ("made", &made, 2), ("half-made", &half_made, 0)] {
        let holders = holders(&cluster, sum);
        assert!(holders.len() >= least_copies, "{name} is on {holders:?}");
        for k in holders {
            succeeds(&cluster, &format!("cmp {name} {}/files/{sum}", cluster.node(k).data.display())).await;
        }
    }
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    for (name, job) in [("made", ended_job.trim()), ("half-made", open_job.trim())] {
        assert_eq!(cluster.client(1).ended(job).await["state"], "succeeded", "{name}");
        succeeds(&cluster, &format!("understudy output {job} --files {job} && cmp {name} {job}/out")).await;
    }
    let sums =
        succeeds(&cluster, "understudy run --input sent --input half-sent -- sha256sum sent half-sent").await;
    assert_eq!(sums, format!("{sent}  sent\n{half_sent}  half-sent\n"));
    // Kills the nodes before their disks are unmounted.
    cluster.all().for_each(|k| cluster.kill(k));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_of_all_nodes_at_once_under_load_loses_no_promised_job() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let loads = loads(&cluster);
    for _ in 0..3 {
        for load in &loads {
            load.goes_on(20).await;
        }
        // Pauses all nodes first, so that all are killed in the same state.
        cluster.all().for_each(|k| cluster.pause(k));
        cluster.all().for_each(|k| cluster.kill(k));
        cluster.all().for_each(|k| cluster.restart(k));
        cluster.whole().await;
    }
    all_kept(loads).await;
    same_everywhere(&cluster).await;
}
