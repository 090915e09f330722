//! Everyday situations: failing programs, long output, closed terminals, input files.

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tests::client::{answer, http, id, job};
use tests::ports::Ports;
use tests::process::{program, without_settings};
use tests::{Cluster, Plan, understudy, until};

fn run(cluster: &Cluster, words: &[&str]) -> Output {
    let mut command = understudy();
    command.args(["--server", &cluster.node(1).url()]).args(words).stdin(Stdio::null());
    command.output().expect("the program runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test]
async fn what_a_failed_program_wrote_to_standard_error_is_seen_where_people_look() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let script = "echo out; echo 'no such table: users' >&2; exit 3";
    let ran = run(&cluster, &["run", "sh", script, "--max-attempts", "1"]);
    assert_eq!((ran.status.code(), text(&ran.stdout).as_str()), (Some(3), "out\n"));
    assert!(text(&ran.stderr).contains("\nno such table: users\n"), "{}", text(&ran.stderr));
    let (_, list) = cluster.get(1, "/api/v1/jobs").await.expect("a list");
    assert_eq!(list["items"][0]["result"]["stderr_tail"], "no such table: users");
    let id = id(&list["items"][0]).to_owned();
    assert!(text(&run(&cluster, &["job", &id]).stdout).contains("no such table: users"));
    for path in ["/", &format!("/jobs/{id}")] {
        let page = cluster.request(reqwest::Method::GET, 1, path).header("Accept", "text/html").send().await;
        let page = page.expect("a page").text().await.expect("text");
        let before_payload = page.split("<h2>Input</h2>").next().unwrap_or_default();
        assert!(before_payload.contains("no such table: users</"), "{path}: {page}");
    }
    let (_, fine) =
        cluster.get(1, &format!("/api/v1/jobs/{}", succeeded(&cluster).await)).await.expect("a job");
    assert_eq!(fine["result"]["stderr_tail"], Value::Null, "{fine}");
}

async fn succeeded(cluster: &Cluster) -> String {
    let job = cluster.client(1).run(&job("sh", "echo warning >&2")).await;
    assert_eq!(job["state"], "succeeded", "{job}");
    id(&job).to_owned()
}

#[tokio::test]
async fn an_output_whose_middle_is_missing_says_so() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let long = cluster.client(1).run(&job("sh", "head -c 1400000 /dev/zero | tr '\\0' x")).await;
    let path = format!("/api/v1/jobs/{}/output", id(&long));
    let sent = cluster.request(reqwest::Method::GET, 1, &path).send().await.expect("an answer");
    assert_eq!(sent.headers()["x-understudy-truncated-from"], "1400000");
    let printed = run(&cluster, &["output", id(&long)]);
    assert_eq!((printed.status.code(), printed.stdout.len()), (Some(0), 1 << 20));
    assert!(text(&printed.stderr).contains("the middle of 1400000 bytes of output is missing"));
}

#[tokio::test]
async fn the_output_of_a_job_on_a_silent_node_is_not_taken_for_empty() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(1);
    let running =
        client.submit(&json!({"class": "sh", "payload": "echo one; sleep 600", "lost_after": "1h"})).await;
    let (runner, _) = cluster.runner(&client, id(&running), 1).await;
    cluster.kill(runner);
    let asked = cluster.node(runner % 3 + 1).url();
    let printed = understudy().args(["--server", &asked, "output", id(&running)]).output().expect("it runs");
    assert_eq!(printed.status.code(), Some(1));
    assert!(text(&printed.stderr).contains("the node that runs the job does not answer"), "{printed:?}");
}

#[tokio::test]
async fn a_cluster_started_with_nohup_survives_its_terminal_and_keeps_its_files_private() {
    let (ports, folder) =
        (Ports::take(), tempfile::TempDir::with_prefix("understudy-nohup-").expect("a folder"));
    let mut command = without_settings("nohup");
    command.arg(program()).args(["up", "--workers", "0", "--port", &ports.base().to_string(), "--dir"]);
    let command = command.arg(folder.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut up = command.spawn().expect("nohup runs");
    let url = format!("http://127.0.0.1:{}/api/v1/jobs", ports.base() + 1);
    let ran = async || {
        let request =
            http().post(format!("{url}?wait=10s")).json(&json!({"class": "echo", "payload": "here"}));
        let (_, job) = answer(request).await.ok()?;
        (job["result"]["output"] == "here").then_some(())
    };
    until("a job runs", Duration::from_secs(90), ran).await;
    let pid = Pid::from_raw(i32::try_from(up.id()).expect("a process number"));
    kill(pid, Signal::SIGHUP).expect("the end of a terminal");
    // Signals are handled in order. If SIGHUP had ended the node, the next job would fail.
    until("a job runs after it", Duration::from_secs(30), ran).await;
    assert!(up.try_wait().expect("a child").is_none(), "it runs on");
    let mode = folder.path().join("master").metadata().expect("the node's folder").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    kill(pid, Signal::SIGTERM).expect("it is told to end");
    until("it has ended", Duration::from_secs(60), async || up.try_wait().expect("a child")).await;
}

#[tokio::test]
async fn files_go_with_a_job_and_come_back() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("in.txt"), "b\na\n").expect("a file");
    let mut command = understudy();
    command.current_dir(folder.path()).args(["--server", &cluster.node(1).url()]).stdin(Stdio::null());
    let script = "mkdir out && sort in.txt > 'out/sorted 1.txt'";
    let ran = command
        .args(["run", "sh", script, "--input", "in.txt", "--output", "out/sorted 1.txt"])
        .output()
        .expect("the program runs");
    assert!(ran.status.success(), "{}", text(&ran.stderr));
    let sorted = std::fs::read_to_string(folder.path().join("out/sorted 1.txt")).expect("it came back");
    assert_eq!(sorted, "a\nb\n");
}

#[tokio::test]
async fn programs_get_the_nodes_time_zone_and_the_limit_of_open_files_it_was_started_with() {
    let (ports, folder) =
        (Ports::take(), tempfile::TempDir::with_prefix("understudy-limits-").expect("a folder"));
    // A shell usually allows fewer open files than the system. The node raises its own limit to the maximum.
    let mut command = without_settings("sh");
    command.args(["-c", "ulimit -Sn 512; exec \"$@\"", "sh"]).arg(program()).env("TZ", "Asia/Tokyo");
    command.args(["up", "--workers", "0", "--port", &ports.base().to_string(), "--dir"]).arg(folder.path());
    let mut up =
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("sh runs");
    let url = format!("http://127.0.0.1:{}/api/v1/jobs?wait=10s", ports.base() + 1);
    // The node is the parent of the program's supervisor.
    let script = "echo $TZ; ulimit -Sn; set -- $(grep PPid /proc/$PPID/status); \
                  set -- $(grep 'open files' /proc/$2/limits); [ $4 = $5 ] && echo raised";
    let ended = until("the job has ended", Duration::from_secs(90), async || {
        let request = http().post(&url).json(&json!({"class": "sh", "payload": script}));
        let (_, job) = answer(request).await.ok()?;
        (job["state"] == "succeeded" || job["state"] == "failed").then_some(job)
    })
    .await;
    kill(Pid::from_raw(i32::try_from(up.id()).expect("a process number")), Signal::SIGTERM)
        .expect("it is told to end");
    until("it has ended", Duration::from_secs(60), async || up.try_wait().expect("a child")).await;
    assert_eq!(ended["result"]["output"], "Asia/Tokyo\n512\nraised\n", "{ended}");
}
