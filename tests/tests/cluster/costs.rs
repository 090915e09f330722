//! What a short job costs, by count. The node has process numbers of its own, so they show how many processes and threads have begun.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Instant;

use tests::process::program;
use tests::shell::Bash;
use tests::{Cluster, Plan};

use crate::stored_files::metric;

const JOBS: usize = 21;
const APART: &str = "unshare --pid --kill-child --mount-proc";
const SYNCS: &str = "log_sync_duration_seconds_count";
/// Long, so that few heartbeats pass while the jobs run.
const HEARTBEAT_MS: u128 = 500;

/// The median of the steps between these counts. Timers and new threads add to a few of them.
fn usual_step(counts: &[u64]) -> u64 {
    assert_eq!(counts.len(), JOBS);
    let mut steps: Vec<u64> = counts.windows(2).map(|pair| pair[1] - pair[0]).collect();
    steps.sort_unstable();
    steps[steps.len() / 2]
}

#[tokio::test]
async fn a_job_takes_one_process_and_two_syncs_of_the_log() {
    if !Command::new("sh").args(["-c", &format!("{APART} true")]).status().is_ok_and(|end| end.success()) {
        return tests::needs::not_run("no root");
    }
    let settings = format!("[raft]\nheartbeat_ms = {HEARTBEAT_MS}\nelection_ms = {}\n", 3 * HEARTBEAT_MS);
    let mut cluster = Cluster::laid_out(Plan::of(1).without_chaos().settings(&settings));
    let starter = cluster.folder().join("start");
    let script = format!("#!/bin/sh\nexec {APART} {} \"$@\"\n", program().display());
    std::fs::write(&starter, script).expect("a file");
    std::fs::set_permissions(&starter, std::fs::Permissions::from_mode(0o755)).expect("its mode");
    cluster.node_mut(1).program = starter;
    cluster.restart(1);
    cluster.whole().await;
    let folder = tempfile::tempdir().expect("a folder");
    let bash = Bash { program: program(), server: cluster.node(1).url(), folder: folder.path() };
    let pids_of = |script: &str| -> Vec<u64> {
        bash.printed(script).lines().map(|pid| pid.parse().expect("a number")).collect()
    };

    // A child process makes the first call on a working folder, which may hang.
    for (flags, processes) in [("", 1), ("--workdir $PWD", 2)] {
        let began = Instant::now();
        let first_entry = metric(&cluster, 1, "commit_index").await;
        let first_sync = metric(&cluster, 1, SYNCS).await;
        let (mut pids, mut entries) = (Vec::new(), Vec::new());
        for _ in 0..JOBS {
            pids.extend(pids_of(&format!("u run {flags} -- readlink /proc/self")));
            entries.push(metric(&cluster, 1, "commit_index").await);
        }
        assert_eq!(usual_step(&pids), processes, "{flags}: {pids:?}");
        assert_eq!(usual_step(&entries), 2, "{flags}: {entries:?}");
        let syncs = metric(&cluster, 1, SYNCS).await - first_sync;
        let entries = metric(&cluster, 1, "commit_index").await - first_entry;
        // After a heartbeat without entries, the log also syncs its commit index. One may have begun before the jobs.
        let heartbeats = u64::try_from(began.elapsed().as_millis() / HEARTBEAT_MS).expect("a count") + 1;
        assert!(syncs <= entries + heartbeats, "{syncs} syncs, {entries} entries, {heartbeats} heartbeats");
    }
    let submit =
        format!("seq {JOBS} > list; u submit sh ': {{}}; echo $$' --each list --chunk {JOBS} --name b");
    let pids = pids_of(&format!("{submit} >&2; u wait --batch b >&2; u output --batch b"));
    assert_eq!(usual_step(&pids), 1, "{pids:?}");
}
