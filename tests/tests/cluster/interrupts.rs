//! What becomes of the job when a signal ends `exec` or `run`.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::process::{understudy, wait_for_exit};
use tests::wait::PATIENCE;
use tests::{Cluster, Plan, eventually};

#[tokio::test]
async fn a_signal_cancels_the_job_only_on_request() {
    let cluster = Cluster::start(Plan::of(1).flag("--allow=sh")).await;
    let cases = [
        ("exec --cancel-on-interrupt sleep 600", "", Signal::SIGTERM, "cancelled"),
        ("run sleep 600s", "1", Signal::SIGINT, "cancelled"),
        ("exec sleep 600", "0", Signal::SIGTERM, "running"),
    ];
    for (number, (words, variable, signal, state)) in (1..).zip(cases) {
        let mut command = understudy();
        command.args(["--server", &cluster.urls()]).args(words.split(' ')).current_dir(cluster.folder());
        command.env("UNDERSTUDY_CANCEL_ON_INTERRUPT", variable);
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let job = async || Some(cluster.get(1, &format!("/api/v1/jobs/{number}")).await?.1);
        eventually("the job runs", async || job().await.filter(|job| job["state"] == "running")).await;
        // `timeout` sends its signal twice: to the command, and to the process group.
        for _ in 0..2 {
            kill(Pid::from_raw(child.id() as i32), signal).expect("it is not reaped yet");
        }
        let ended = wait_for_exit(child, PATIENCE, words);
        let expected = if signal == Signal::SIGINT { (Some(130), None) } else { (None, Some(15)) };
        assert_eq!((ended.status.code(), ended.status.signal()), expected, "{words}: {ended:?}");
        assert_eq!(job().await.expect("an answer")["state"], state, "{words}");
        assert_eq!(ended.err.contains("was cancelled"), state == "cancelled", "{words}: {ended:?}");
    }
}
