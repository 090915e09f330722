//! What commands write to standard error: on a terminal, for cron, after a failure and after a signal.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::client::id;
use tests::process::{program, wait_for_exit, without_settings};
use tests::wait::PATIENCE;
use tests::{Cluster, Plan, ProcessOutput, eventually, understudy};

use crate::terminal::Terminal;

fn start(command: &mut Command) -> Child {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts")
}

/// Runs a line as cron does: in a shell, without a terminal.
fn from_cron(cluster: &Cluster, line: &str) -> ProcessOutput {
    let mut shell = without_settings("bash");
    shell.args(["-c", &format!("understudy() {{ \"$U\" \"$@\"; }}; {line}")]).current_dir(cluster.folder());
    wait_for_exit(start(shell.env("U", program()).env("UNDERSTUDY_SERVER", cluster.urls())), PATIENCE, line)
}

/// The id of the newest job, once that runs.
async fn running(cluster: &Cluster) -> String {
    eventually("a job runs", async || {
        let (_, page) = cluster.get(1, "/api/v1/jobs?limit=1").await?;
        (page["items"][0]["state"] == "running").then(|| id(&page["items"][0]).to_string())
    })
    .await
}

#[tokio::test]
async fn without_a_terminal_a_success_prints_its_output_and_nothing_else() {
    let cluster = Cluster::start(Plan::of(1)).await;
    for (line, out, err) in [
        ("understudy exec true", "", ""),
        ("understudy exec sh -c 'echo out; echo own >&2'", "out\n", "own\n"),
        ("understudy exec echo -q --quiet --verbose", "-q --quiet --verbose\n", ""),
        ("understudy run sh 'echo 1 > kept; touch removed' --output kept; cat kept", "1\n", ""),
        ("echo unread | understudy run echo late --in 100ms", "late", ""),
        ("understudy run echo a --cache; understudy run echo a --cache", "aa", ""),
        ("understudy exec --max-attempts 2 --retry-base 1ms sh -c '[ $UNDERSTUDY_ATTEMPT = 2 ]'", "", ""),
        (
            "seq 2 | understudy submit echo --each - | wc -l; understudy wait latest",
            "2\nsucceeded: 2 succeeded\n",
            "",
        ),
        ("understudy retry --state failed", "", ""),
    ] {
        let ran = from_cron(&cluster, line);
        assert_eq!((ran.status.code(), ran.out.as_str(), ran.err.as_str()), (Some(0), out, err), "{line}");
    }
    assert!(from_cron(&cluster, "understudy run echo a --verbose").err.starts_with("job "));
    let never = from_cron(&cluster, "understudy submit nobody a");
    assert!(
        never.status.success() && never.err.starts_with("warning: "),
        "it would wait for ever: {never:?}"
    );
}

#[tokio::test]
async fn a_failure_names_its_job_however_quiet_the_command_is() {
    let cluster = Cluster::start(Plan::of(1)).await;
    for flag in ["", "--quiet", "--json"] {
        let failed = from_cron(&cluster, &format!("understudy exec {flag} sh -c 'echo broken >&2; exit 7'"));
        let (_, page) = cluster.get(1, "/api/v1/jobs?limit=1").await.expect("a list");
        let begin =
            format!("job {}\n{}", id(&page["items"][0]), if flag == "--json" { "" } else { "broken\n" });
        assert!(failed.status.code() == Some(7) && failed.err.starts_with(&begin), "{flag}: {failed:?}");
    }
    // The job succeeds, and the command fails afterwards.
    let failed = from_cron(&cluster, "mkdir taken; understudy run sh 'touch taken' --output taken");
    assert!(failed.status.code() == Some(1) && failed.err.starts_with("job "), "{failed:?}");
}

#[tokio::test]
async fn a_terminal_shows_the_id_and_progress_unless_it_is_to_be_quiet() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let commands = |flag: &str| {
        format!(
            "understudy run echo hi {flag}; understudy wait {flag} $(seq 2 | understudy submit echo --each - {flag}); echo end"
        )
    };
    let shown = Terminal::open(&cluster.urls(), &commands("")).shows("\nend\n").await;
    assert!(
        shown.starts_with("job ") && shown.contains(", 2 jobs") && shown.contains("2 of 2 have ended"),
        "{shown}"
    );
    let shown = Terminal::open(&cluster.urls(), &commands("-q")).shows("\nend\n").await;
    assert_eq!(shown, "hi\n2 succeeded, 0 did not\nend\n");
}

#[tokio::test]
async fn ctrl_c_names_the_job_and_a_command_that_ends_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let server = cluster.node(1).url();
    let typed =
        format!("understudy exec --quiet --server {server} sh -c 'echo begun; exec sleep 600'; echo code $?");
    let mut terminal = Terminal::open("", &typed);
    terminal.shows("begun").await;
    terminal.press("\u{3}");
    let (shown, id) = (terminal.shows("code 130").await, running(&cluster).await);
    let advice = shown.lines().find_map(|line| line.strip_prefix("  to end it: ")).expect("a command");
    assert_eq!(advice, format!("understudy cancel {id} --server {server}"));
    assert_eq!(from_cron(&cluster, advice).out, "cancelled\n");

    let typed = "seq 600 601 | understudy submit sleep --each - --name 'long naps'; understudy submit echo x --name 'long naps'; \
                 understudy wait --timeout 1h --name 'long naps'; echo code $?";
    let mut terminal = Terminal::open(&server, typed);
    terminal.shows("1 of 3 have ended").await;
    terminal.press("\u{3}");
    let shown = terminal.shows("code 130").await;
    let advice = shown.lines().find_map(|line| line.strip_prefix("  to end them: ")).expect("a command");
    assert_eq!(from_cron(&cluster, advice).out.lines().count(), 2, "{advice}");
}

#[tokio::test]
async fn a_command_that_is_terminated_names_its_job_and_still_ends_by_the_signal() {
    let cluster = Cluster::start(Plan::of(1)).await;
    // The id says that the command has the answer to its submission.
    let errors = cluster.folder().join("errors");
    let mut command = understudy();
    command
        .args(["run", "sleep", "600", "--verbose"])
        .env("UNDERSTUDY_SERVER", cluster.urls())
        .stdin(Stdio::null());
    let child = command.stderr(std::fs::File::create(&errors).expect("a file")).spawn().expect("it starts");
    let said = || std::fs::read_to_string(&errors).expect("its messages");
    eventually("it waits", async || said().starts_with("job ").then_some(())).await;
    let (_, page) = cluster.get(1, "/api/v1/jobs").await.expect("a list");
    kill(Pid::from_raw(i32::try_from(child.id()).expect("a process number")), Signal::SIGTERM)
        .expect("a signal");
    assert_eq!(wait_for_exit(child, PATIENCE, "run").status.signal(), Some(Signal::SIGTERM as i32));
    assert!(
        said().contains(&format!("to end it: understudy cancel {}\n", id(&page["items"][0]))),
        "{}",
        said()
    );
}

/// The codes of the warnings on standard error.
fn codes(err: &str) -> Vec<&str> {
    let warnings = err.lines().filter(|line| line.starts_with("warning: "));
    warnings.filter_map(|line| line.rsplit_once(" [")?.1.strip_suffix(']')).collect()
}

#[tokio::test]
async fn a_warning_is_printed_once_without_a_terminal_unless_its_code_is_silenced() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let sweep = "seq 3 | understudy submit sh '[ {} != 2 ]' --each - --max-attempts 1 >ids";
    for (line, expected) in [
        ("understudy run sh 'touch model'", &["files-discarded"][..]),
        ("understudy run sh 'touch model' --no-warn list-cut,files-discarded", &[]),
        ("UNDERSTUDY_NO_WARN=files-discarded understudy run sh 'touch model'", &[]),
        ("understudy wait $(understudy submit sh 'touch model')", &["files-discarded"]),
        (
            "seq 3 | understudy submit sh 'touch model{}' --each - >ids; understudy wait latest",
            &["files-discarded"],
        ),
        ("understudy exec --cache true; understudy exec --cache true", &["cache-workdir"]),
        ("seq 3 | { understudy exec sort; true; }", &["stdin-not-passed"]),
        ("seq 3 | while read n; do understudy exec echo $n; done", &[]),
        (&format!("{sweep}; understudy output latest --csv --follow"), &["failed-results"]),
        ("seq 51 | understudy submit echo --each - >ids; understudy jobs --json >list", &["list-cut"]),
        ("understudy jobs --json --limit 50 >list", &[]),
        ("touch a; understudy run --input $PWD/a -- cat a", &[]),
        ("understudy run --input $PWD/a -- cat $PWD/a", &["input-renamed"]),
        (
            "USER=other LOGNAME=other understudy submit echo x --in 1h; USER=me understudy cancel --class echo",
            &["other-users"],
        ),
        (
            "mkdir l; ln -s /dev/null l/out; for _ in 1 2; do understudy run --no-warn link-outside --cache --input l -- true; done",
            &["cache-link"],
        ),
        (
            "echo 1 >in; understudy run --input in -- false; echo 2 >in; understudy retry latest",
            &["old-input"],
        ),
    ] {
        let ended = from_cron(&cluster, line);
        assert!(ended.status.success(), "{line}: {}", ended.err);
        assert_eq!(codes(&ended.err), expected, "{line}: {}", ended.err);
    }
}

#[tokio::test]
async fn a_result_replaces_an_excluded_file_only_if_an_output_names_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let line = "mkdir -p c/out; echo mine | tee c/a.db c/out/plot c/in >/dev/null
        understudy run --input c --exclude '*.db' --output c/ -- sh -c 'echo new >c/a.db'
        understudy run --input c --exclude out --output c/out -- sh -c 'mkdir c/out; echo new >c/out/plot'
        cat c/a.db.local c/a.db c/out/*";
    let ended = from_cron(&cluster, line);
    assert_eq!((ended.out.as_str(), codes(&ended.err)), ("mine\nnew\nnew\n", vec!["local-file-kept"]));
}

#[tokio::test]
async fn a_followed_job_that_fails_says_so() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let ended =
        from_cron(&cluster, "understudy output --follow $(understudy submit --max-attempts 1 sh 'exit 7')");
    assert!(ended.status.success() && ended.err.ends_with("failed (exit): exit code 7\n"), "{}", ended.err);
}

#[tokio::test]
async fn on_a_terminal_a_command_in_place_of_a_class_is_refused_and_a_batch_of_others_is_asked_for() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let commands = "understudy run 'echo hello'; echo code $?; understudy jobs | grep -c queued
        echo 1 | USER=other LOGNAME=other understudy submit echo --each - --in 1h; USER=me understudy batch cancel latest";
    let mut terminal = Terminal::open(&cluster.urls(), commands);
    let shown = terminal.shows("cancel them all? [y/N]").await;
    assert!(shown.contains("understudy exec echo hello\n") && shown.contains("code 2\n0\n"), "{shown}");
    terminal.press("n\n");
    terminal.shows("nothing was cancelled").await;
}
