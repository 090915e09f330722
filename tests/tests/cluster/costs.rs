//! What a short job costs, by count. The node has process numbers of its own, so they show how many processes and threads have begun.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use tests::process::program;
use tests::shell::Bash;
use tests::{Cluster, Plan};

use crate::stored_files::metric;

const JOBS: usize = 21;
const APART: &str = "unshare --pid --kill-child --mount-proc";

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
    let mut cluster = Cluster::laid_out(Plan::of(1).without_chaos());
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
        let (mut pids, mut syncs) = (Vec::new(), Vec::new());
        for _ in 0..JOBS {
            pids.extend(pids_of(&format!("u run {flags} -- readlink /proc/self")));
            syncs.push(metric(&cluster, 1, "log_sync_duration_seconds_count").await);
        }
        assert_eq!((usual_step(&pids), usual_step(&syncs)), (processes, 2), "{flags}: {pids:?} {syncs:?}");
    }
    let submit =
        format!("seq {JOBS} > list; u submit sh ': {{}}; echo $$' --each list --chunk {JOBS} --name b");
    let pids = pids_of(&format!("{submit} >&2; u wait --batch b >&2; u output --batch b"));
    assert_eq!(usual_step(&pids), 1, "{pids:?}");
}
