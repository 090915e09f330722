//! Messages after common mistakes say what to type instead.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use tests::ports::Ports;
use tests::process::{program, wait_for_exit, without_settings};
use tests::wait::PATIENCE;
use tests::{Cluster, Plan, ProcessOutput, eventually};

use crate::terminal::Terminal;

/// Types a line into a shell in this folder.
fn typed(server: &str, folder: &Path, line: &str) -> ProcessOutput {
    let mut shell = without_settings("bash");
    shell.args(["-c", &format!("understudy() {{ exec \"$U\" \"$@\"; }}; {line}")]).current_dir(folder);
    shell.env("U", program()).env("UNDERSTUDY_SERVER", server).stdin(Stdio::null());
    wait_for_exit(
        shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bash runs"),
        PATIENCE,
        line,
    )
}

#[tokio::test]
async fn the_name_of_a_script_is_told_the_command_that_runs_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let type_in = |line: &str| typed(&cluster.urls(), cluster.folder(), line);
    for name in ["x.py", "Übung 1.py"] {
        fs::write(cluster.folder().join(name), "import sys\nprint(*sys.argv[1:], 'ran')\n").expect("a file");
    }
    fs::write(cluster.folder().join("x.sh"), "echo ran\n").expect("a file");
    for (line, code, out) in [
        ("understudy run --max-attempts 1 python x.py", 1, "ran\n"),
        ("understudy run --max-attempts 1 python 'Übung 1.py' -- 'a b'", 1, "a b ran\n"),
        ("understudy run python 'Übung 1.py' 'a b'", 2, "a b ran\n"),
        ("understudy run python x.py --epochs 3", 2, "--epochs 3 ran\n"),
        ("understudy run --max-attempts 1 sh x.sh", 127, "ran\n"),
    ] {
        let ProcessOutput { status, err, .. } = type_in(line);
        assert!(status.code() == Some(code) && !err.contains("--input"), "{line}: {status}: {err}");
        let (before, advice) = err.split_once("understudy exec ").unwrap_or_else(|| panic!("{line}: {err}"));
        assert!(!before.contains("job "), "the advice comes before the job: {err}");
        let advice = format!("understudy exec {}", advice.lines().next().unwrap_or_default());
        assert_eq!(type_in(&advice).out, out, "{advice}");
    }
    assert_eq!(type_in("understudy run python 'print(\"x.py\")'").err, "");
}

#[tokio::test]
async fn without_a_cluster_on_this_machine_commands_name_up() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a folder"));
    let server = format!("http://127.0.0.1:{}", ports.http(1));
    for line in ["understudy status", "understudy jobs", "understudy health", "understudy top"] {
        let told = typed(&server, folder.path(), line);
        assert!(told.status.code() == Some(1) && told.err.contains("start one: understudy up"), "{told:?}");
    }
    let shown = Terminal::open(&server, "understudy run echo hi").shows("start one: understudy up").await;
    assert!(!shown.contains("no node answered"), "it is said while the command still tries: {shown}");
}

#[tokio::test]
async fn a_stopped_server_is_not_taken_for_the_whole_cluster() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let type_in = |line: &str| typed(&cluster.urls(), cluster.folder(), line);
    assert_eq!(type_in("understudy logs --cluster").err, "");
    assert!(type_in("understudy stop self").status.success());
    let told = type_in("understudy status");
    assert!(told.err.contains("name several with --server"), "{told:?}");
    let told = type_in("understudy logs --cluster");
    assert!(told.status.success() && told.err.contains("newer events may be missing"), "{told:?}");
}

#[tokio::test]
async fn health_names_the_check_that_failed_and_forget_how_long_to_wait() {
    let mut cluster = Cluster::start(Plan::of(3).flag("--replace-after=1h")).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = cluster.all().filter(|k| *k != leader).collect();
    let (server, folder) = (cluster.node(leader).url(), cluster.folder().to_path_buf());
    let forget = format!("understudy forget {}", cluster.node(others[0]).name);
    let alive = typed(&server, &folder, &forget);
    assert!(alive.err.contains("stop it first, and wait 3 s"), "{alive:?}");
    cluster.kill(others[0]);
    eventually("it is silent", async || {
        typed(&server, &folder, "understudy nodes").out.contains("silent").then_some(())
    })
    .await;
    let shown = Terminal::open(&server, &forget).shows("(503 no-quorum)").await;
    let seconds =
        shown.split("wait about ").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u32>().ok());
    assert!(seconds.is_some_and(|seconds| (3_000..=3_600).contains(&seconds)), "{shown}");
    cluster.kill(others[1]);
    let health = eventually("it is not ready", async || {
        Some(typed(&server, &folder, "understudy health")).filter(|health| !health.status.success())
    })
    .await;
    assert!(health.err.contains("is not ready: leader: no contact with a leader"), "{health:?}");
    assert!(!health.err.contains("understudy up"), "a node runs here: {health:?}");
}

#[tokio::test]
async fn a_missing_or_wrong_token_names_its_flag() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("token"), "a".repeat(32)).expect("a file");
    fs::write(folder.path().join("other"), "b".repeat(32)).expect("a file");
    let flag = format!("--token-file={}", folder.path().join("token").display());
    let mut cluster = Cluster::laid_out(Plan::of(1).flag(flag));
    cluster.restart(1);
    let type_in = |line: &str| typed(&cluster.urls(), folder.path(), line);
    eventually("it runs", async || {
        type_in("understudy top --token-file token").status.success().then_some(())
    })
    .await;
    for line in ["understudy jobs", "understudy run echo hi", "understudy top --token-file other"] {
        let told = type_in(line);
        assert!(told.status.code() == Some(1) && told.err.contains("--token-file FILE"), "{told:?}");
    }
}

#[tokio::test]
async fn an_input_just_over_what_a_submission_holds_is_sent_too() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let type_in = |flag| {
        typed(&cluster.urls(), cluster.folder(), &format!("understudy run sh 'wc -c < large.bin' {flag}"))
    };
    // The first is over the limit only together with the script.
    for bytes in [1 << 20, 2 << 20] {
        File::create(cluster.folder().join("large.bin"))
            .and_then(|file| file.set_len(bytes))
            .expect("a file");
        for flags in ["--input large.bin", "--here", "--input large.bin < large.bin"] {
            let told = type_in(flags);
            assert_eq!(told.out, format!("{bytes}\n"), "{flags}: {told:?}");
        }
    }
}

#[tokio::test]
async fn up_says_at_once_that_its_folder_has_more_workers() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a folder"));
    let up = |workers| {
        format!(
            "understudy up --port {} --dir '{}' --workers {workers}",
            ports.base(),
            folder.path().display()
        )
    };
    let run_and_end = async |workers| {
        let mut terminal = Terminal::open("", &format!("{}; echo code $?", up(workers)));
        terminal.shows("Ctrl-C ends everything").await;
        terminal.press("\u{3}");
        terminal.shows("code 0").await
    };
    assert!(!run_and_end(2).await.contains("warning"));
    let refused = typed("", folder.path(), &up(0));
    assert!(
        refused.status.code() == Some(1) && refused.err.contains("Start all with --workers 2"),
        "{refused:?}"
    );
    assert!(!refused.err.contains("stopping all nodes"), "no node was started: {refused:?}");
    let shown = run_and_end(1).await;
    assert!(shown.starts_with("warning: --workers 1 does not start worker2 of "), "{shown}");
}
