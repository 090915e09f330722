//! The command line in everyday use: loops, pipes, many jobs and typing errors.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use tests::client::{id, job};
use tests::process::{program, without_settings};
use tests::{Cluster, Plan, eventually, understudy};

struct CommandOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Self { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }
}

fn run_command(cluster: &Cluster, words: &[&str]) -> CommandOutput {
    let mut command = understudy();
    command.args(words).env("UNDERSTUDY_SERVER", cluster.node(1).url()).stdin(Stdio::null());
    command.output().expect("the program runs").into()
}

/// Runs a `bash` script in which `$U` is the program.
fn script(cluster: &Cluster, text: &str) -> CommandOutput {
    let mut command: Command = without_settings("bash");
    command.args(["-c", text]).env("U", program()).env("UNDERSTUDY_SERVER", cluster.node(1).url());
    command.stdin(Stdio::null()).output().expect("bash runs").into()
}

#[tokio::test]
async fn standard_input_stays_with_whoever_reads_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let said = |text: &str| {
        let CommandOutput { code, out, err } = script(&cluster, text);
        assert_eq!(code, Some(0), "{text}: {err}");
        out
    };
    let folder = tempfile::tempdir().expect("a folder");
    let list = folder.path().join("list");
    std::fs::write(&list, "a\nb\nc\n").expect("a file");
    let list = list.display();
    // A loop and a piped script keep their own input.
    let in_loop = "while read -r name; do \"$U\" submit sh 'cat' --name \"$name\"; done";
    assert_eq!(said(&format!("{in_loop} <{list}")).lines().count(), 3);
    assert_eq!(said(&format!("cat {list} | {in_loop}")).lines().count(), 3);
    assert_eq!(said("printf '%s\\n' '\"$U\" run sh cat' 'echo next' | bash 2>/dev/null"), "next\n");
    // Input for this command is used, even if another program starts the command.
    for own in ["echo 6 7 | \"$U\" run sh", "echo 6 7 | timeout 60 \"$U\" run sh"] {
        assert_eq!(said(&format!("{own} 'read a b; echo $((a*b))'")), "42\n", "{own}");
    }
    assert_eq!(said(&format!("bash -c '\"$U\" run sh \"sort -r\"' <{list}")), "c\nb\na\n");
    assert_eq!(said("printf 'hello\\n' | gzip | \"$U\" run sh gunzip"), "hello\n", "bytes are no text");
    // Flags override the decision.
    assert_eq!(said("echo x | \"$U\" run sh cat --no-stdin"), "");
    assert_eq!(said(&format!("cat {list} | bash -c 'read a; \"$U\" run sh cat --stdin; true'")), "b\nc\n");
    let left = script(&cluster, "echo x | \"$U\" run echo hi --verbose");
    assert!(
        left.out == "hi" && left.err.contains("standard input was not passed to the job"),
        "{}",
        left.err
    );
}

#[tokio::test]
async fn many_jobs_come_from_a_file_and_are_dealt_with_together() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let mut list = tempfile::NamedTempFile::new().expect("a file");
    write!(list, "\u{feff}0\r\n3\r\n\r\n0\r\n'4'\r\n").expect("it is written");
    let list = list.path().to_str().expect("a path");
    let words = [
        "submit",
        "sh",
        "exit $(echo {} | tr -d \\')",
        "--each",
        list,
        "--name",
        "of {}",
        "--label",
        "run=one",
    ];
    let submitted = run_command(&cluster, &[&words[..], &["--max-attempts", "1"]].concat());
    let ids: Vec<&str> = submitted.out.lines().collect();
    assert_eq!((submitted.code, ids.len()), (Some(0), 4), "{}", submitted.err);
    let waited = run_command(&cluster, &["wait", "--label", "run=one"]);
    assert_eq!(
        (waited.code, waited.out.lines().last()),
        (Some(3), Some("2 succeeded, 2 did not")),
        "{}",
        waited.out
    );
    assert!(waited.out.contains(&format!("{} failed: exit code 3", ids[1])), "{}", waited.out);
    let two = run_command(&cluster, &["wait", ids[0], &ids[2][18..]]);
    assert_eq!((two.code, two.out.as_str()), (Some(0), "2 succeeded, 0 did not\n"), "{}", two.err);
    // Each failed job is retried only once, however often the command runs.
    let retry =
        || run_command(&cluster, &["retry", "--label", "run=one", "--state", "failed"]).out.lines().count();
    assert_eq!(retry(), 2);
    assert_eq!(run_command(&cluster, &["wait", "--label", "run=one"]).code, Some(3));
    assert_eq!(retry(), 2, "those that failed again");
    let waited = run_command(&cluster, &["wait", "--label", "run=one"]).out;
    assert!(waited.ends_with("2 succeeded, 2 did not\n"), "each counts once: {waited}");
    // A script from a file gets the further arguments and the line.
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "import sys\nd = {}\nprint(sys.argv[1:], d)\n").expect("it is written");
    let file = file.path().to_str().expect("a path");
    let words = ["submit", "--each", list, "--label", "run=two", "python", "--script", file, "a b", "c"];
    assert_eq!(run_command(&cluster, &words).out.lines().count(), 4);
    assert_eq!(run_command(&cluster, &["wait", "--label", "run=two"]).code, Some(0));
    let printed = run_command(&cluster, &["output", "--label", "run=two"]).out;
    assert!(printed.contains("['a b', 'c', '3'] {}"), "{printed}");
    let shown = run_command(&cluster, &["jobs", "--name", "of 3", "--since", "1h"]);
    let row = shown.out.lines().nth(1).expect("a row");
    assert!(row.contains("of 3") && row.contains("exit $(echo 3"), "{}", shown.out);
    assert_eq!(run_command(&cluster, &["job", "latest", "--json"]).code, Some(0));
    let unknown = run_command(&cluster, &["job", "7777777"]);
    assert!(
        unknown.code == Some(1) && unknown.err.contains("no job or batch has an id that begins or ends with"),
        "{}",
        unknown.err
    );
}

#[tokio::test]
async fn a_slip_of_the_pen_is_told_what_was_meant() {
    let cluster = Cluster::start(Plan::of(1)).await;
    eventually("it is known what the node can do", async || {
        let nodes: Value = serde_json::from_str(&run_command(&cluster, &["nodes", "--json"]).out).ok()?;
        nodes["items"][0]["classes"].as_array().is_some_and(|classes| !classes.is_empty()).then_some(())
    })
    .await;
    let meant = [
        (&["run", "sh", "ls", "-la"] as &[&str], 2, "understudy exec ls -la"),
        (&["run", "echo", "hello", "world"], 2, "understudy exec echo hello world"),
        (&["submit", "hostname"], 0, "understudy exec hostname"),
        (&["submit", "Echo", "hi"], 0, "did you mean echo?"),
        (&["submit", "echo", "hi", "--timeout", "soon"], 2, "timeout must be a duration such as"),
        (&["jobs", "--state", "waiting"], 2, "did you mean queued?"),
    ];
    for (words, code, text) in meant {
        let said = run_command(&cluster, words);
        assert!(
            said.code == Some(code) && said.err.contains(text),
            "{words:?}: {:?} {}",
            said.code,
            said.err
        );
        assert_eq!(said.err.matches(text).count(), 1, "{words:?}: once is enough: {}", said.err);
    }
    // If no node answers, the user is told soon, not only after the time limit.
    let mut alone = understudy();
    let server = "http://127.0.0.1:1";
    alone
        .args(["submit", "echo", "hi", "--verbose", "--server", server])
        .stdin(Stdio::null())
        .stderr(Stdio::piped());
    let mut alone = alone.stdout(Stdio::null()).spawn().expect("the program runs");
    let mut said = String::new();
    let mut reader = std::io::BufReader::new(alone.stderr.take().expect("its standard error"));
    std::io::BufRead::read_line(&mut reader, &mut said).expect("a line");
    alone.kill().expect("it can be killed");
    assert_eq!(alone.wait().expect("it has ended").code(), None, "it was still trying: {said}");
    assert!(said.contains(server) && said.contains("trying again for 30 s"), "{said}");
}

#[tokio::test]
async fn a_node_that_left_is_forgotten_when_somebody_says_so() {
    let mut cluster = Cluster::start(Plan::of(4).flag("--replace-after=1s")).await;
    let name = cluster.node(4).name.clone();
    let alive = run_command(&cluster, &["forget", &name]);
    assert!(alive.code == Some(2) && alive.err.contains("stop it first"), "{}", alive.err);
    cluster.kill(4);
    eventually("it is silent", async || {
        run_command(&cluster, &["nodes"]).out.contains("silent").then_some(())
    })
    .await;
    assert_eq!(run_command(&cluster, &["forget", &name]).code, Some(0));
    let status = cluster.status(1).await.expect("a status");
    let names: Vec<&Value> =
        status["nodes"].as_array().into_iter().flatten().map(|node| &node["name"]).collect();
    assert!(names.len() == 3 && !names.contains(&&json!(name)), "{status}");
    assert_eq!(run_command(&cluster, &["forget", &name]).code, Some(1), "nobody is called so");
}

#[tokio::test]
async fn a_body_is_read_as_shells_and_libraries_send_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = json!({"class": "echo", "payload": "ñ"}).to_string();
    let utf_16: Vec<u8> =
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    std::fs::write(file.path(), utf_16).expect("it is written");
    let url = format!("{}/api/v1/jobs/?wait=10s", cluster.node(1).url());
    let post = format!(
        "gzip <{} | curl -s -H 'content-type: application/json' -H 'content-encoding: gzip' --data-binary @- '{url}'",
        file.path().display()
    );
    let answer: Value = serde_json::from_str(&script(&cluster, &post).out).expect("JSON");
    assert_eq!(answer["result"]["output"], "ñ", "{answer}");
    let seen = cluster.client(1).submit(&job("echo", "x")).await;
    assert!(id(&seen).len() == 26);
}

#[tokio::test]
async fn job_shows_what_a_terminal_would_and_output_has_every_byte() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let printed = " 40%\r 41%\r100%\n\u{1b}[1;31mdone\u{1b}[0m\n";
    let ended = cluster.client(1).run(&job("echo", printed)).await;
    let shown = run_command(&cluster, &["job", id(&ended)]).out;
    assert!(shown.ends_with("output ends with:\n  100%\n  done\n"), "{shown}");
    assert_eq!(run_command(&cluster, &["output", id(&ended)]).out, printed);
    assert_eq!(ended["result"]["output"], printed);
}
