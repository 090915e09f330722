//! The released command line and this one take the same jobs for the same words.

use std::path::Path;

use tests::shell::Bash;
use tests::source::root;
use tests::tap::Tap;
use tests::{Cluster, Plan, eventually};

use crate::{new, old};

const READS: [&str; 11] = [
    "jobs",
    "job",
    "job --json",
    "why",
    "wait",
    "wait --json",
    "output",
    "output --follow",
    "output --json",
    "output --csv",
    "output --files got",
];

/// The variables are those of `jobs.sh`.
const WHOLE_IDS: [&str; 8] =
    ["$good", "$bad", "$flaky", "$batch", "$chunks", "$chunk", "$run", "$good $bad $broken"];

const WORDS: [&str; 34] = [
    "${good: -9}",
    "${batch: -9}",
    "${good:0:2}",
    "%2",
    "%999",
    "latest",
    "good",
    "flaky",
    "twins",
    "items",
    "chunks",
    "flow",
    "report",
    "nightly",
    "idle",
    "berts",
    "both",
    "good items",
    "report %2",
    "$good $good",
    "unknown",
    "not-known",
    "01ARZ3NDEKTSV4RRFFQ69G5FAV",
    "--batch items",
    "--batch items --state failed",
    "--batch chunks --state succeeded",
    "--batch chunks --label item=3",
    "--batch $run --label step=count",
    "--batch unknown",
    "--name flaky",
    "--name items",
    "--name nightly",
    "--state failed",
    "--user bert",
];

/// In this order. A step that begins with `y:` or `n:` runs on a terminal, and gives that answer.
const CHANGES: [&str; 58] = [
    "hold $waits",
    "hold $runs $later",
    "hold $runs",
    "hold $waiting --json",
    "hold --name waiting",
    "hold --name waiting",
    "n:hold $others",
    "y:hold $other $waits",
    "release ${waits: -9} latest --json",
    "release --batch waiting",
    "y:release --state queued",
    "release 01ARZ3NDEKTSV4RRFFQ69G5FAV",
    "priority 9 $waits $waiting",
    "priority 2 --batch waiting --json",
    "n:priority 1 --batch others",
    "priority 3 $good",
    "priority 3 %999",
    "requeue $runs",
    "requeue $waits $good",
    "requeue $running",
    "requeue --name runs --json",
    "requeue --name runs",
    "retry $good",
    "n:retry $berts",
    "y:retry $bad",
    "retry $twin $good $berts",
    "retry $broken",
    "retry $chunks --json",
    "retry --name nightly",
    "retry --user bert",
    "cancel $good $waits",
    "cancel $waits $later",
    "cancel latest --json",
    "cancel $waiting",
    "cancel --name waiting",
    "cancel --name waiting",
    "cancel --batch unknown",
    "cancel --name nightly",
    "n:cancel --batch others",
    "n:batch cancel others",
    "y:batch cancel others",
    "batch cancel $broken --json",
    "batch cancel $good",
    "batch retry others",
    "batch retry broken --priority 7",
    "batch retry items",
    "batch retry $good",
    "retry $bad $follower --env A=1",
    "retry $waiting --payload other",
    "retry $good --payload other",
    "retry --name waiting --priority 8 --json",
    "retry $later --no-dependents",
    "retry $waits --input flow.yml --exclude x",
    "retry 01ARZ3NDEKTSV4RRFFQ69G5FAV --env A=1",
    "cancel --class echo",
    "y:cancel --state queued",
    "y:retry --state cancelled",
    "cancel --state failed",
];

/// A node with the jobs of `jobs.sh`, behind a proxy that counts requests.
struct Sample {
    cluster: Cluster,
    tap: Tap,
}

/// What a command has shown, and how many requests it has sent.
struct Ran {
    shown: String,
    requests: usize,
}

impl Sample {
    async fn with(functions: &str) -> Self {
        let cluster = Cluster::start(Plan::of(1).slots(4)).await;
        let tap = Tap::between("127.0.0.2", "127.0.0.1", [cluster.port(1, "http")]).await;
        let sample = Self { cluster, tap };
        let script = root().join("tests/tests/last_release/jobs.sh");
        sample.bash(&old().program).printed(&format!("source {script:?}; {functions}"));
        sample
    }

    fn bash<'a>(&'a self, program: &'a Path) -> Bash<'a> {
        let server = format!("http://127.0.0.2:{}", self.cluster.port(1, "http"));
        Bash { program, server, folder: self.cluster.folder() }
    }

    fn requests(&self) -> usize {
        let mut requests = 0;
        for stream in self.tap.streams(self.cluster.port(1, "http")) {
            requests += String::from_utf8_lossy(&stream.bytes).matches(" HTTP/1.1\r\n").count();
        }
        requests
    }

    fn run(&self, program: &Path, words: &str) -> Ran {
        let command = match words.split_once(':') {
            Some((answer @ ("y" | "n"), words)) => format!(
                "echo {answer} | script -qec \"$U {words}\" /dev/null | sed -z 's/{answer}\\r\\n//'; exit ${{PIPESTATUS[1]}}"
            ),
            _ => format!("u --verbose {words}; [ ! -e got ] || grep -r '' got | sort"),
        };
        let before = self.requests();
        let ended = self.bash(program).run(&format!("export USER=anna; source ids; rm -rf got; {command}"));
        let shown = format!("{}\n{}--- messages\n{}", ended.status, ended.out, ended.err);
        Ran { shown, requests: self.requests() - before }
    }

    /// What a change can do to a job, for each of them.
    async fn states(&self) -> Vec<String> {
        let (_, page) = self.cluster.get(1, "/api/v1/jobs?limit=500").await.expect("an answer");
        let mut states = Vec::new();
        for job in page["items"].as_array().expect("a list") {
            let fields = ["labels", "command", "state", "held", "priority"];
            states.push(fields.map(|field| job[field].to_string()).join(" "));
        }
        states.sort();
        states
    }
}

/// The text without ages, and without the widths of columns, which depend on them.
fn without_ages(text: &str) -> String {
    let mut kept = String::new();
    for line in text.lines() {
        for word in line.split_whitespace() {
            let unit = word.trim_start_matches(|c: char| c.is_ascii_digit());
            if unit == word || !["ms", "s", "m"].contains(&unit) {
                kept += word;
                kept += " ";
            }
        }
        kept += "\n";
    }
    kept
}

/// What a command has shown, without the causes of failures, which 0.8.0 adds to its messages.
fn without_causes(shown: &str) -> String {
    let (out, messages) = shown.split_once("--- messages\n").expect("both streams");
    let is_cause = |line: &&str| [" failed: ", " failed, such as "].iter().any(|words| line.contains(words));
    let others: String = messages.split_inclusive('\n').filter(|line| !is_cause(line)).collect();
    format!("{out}--- messages\n{others}")
}

/// The text without what differs between two clusters: ids, and the times and loads in JSON.
fn masked(text: &str) -> String {
    let mut kept = String::new();
    for line in text.lines() {
        let name = line.split('"').nth(1).unwrap_or_default();
        if ["_at", "_ms", "_percent", "_bytes", "not_before", "_used", "rev"]
            .iter()
            .any(|end| name.ends_with(end))
        {
            continue;
        }
        for piece in line.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
            let word = piece.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
            kept += &if word.len() == 26 { piece.replace(word, "ID") } else { piece.to_string() };
        }
        kept += "\n";
    }
    kept
}

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_read_the_same_jobs() {
    let sample = Sample::with("ended_jobs").await;
    let mut faults = Vec::new();
    for command in READS {
        for words in WHOLE_IDS.into_iter().chain(WORDS) {
            let typed = format!("{command} {words}");
            let [before, now] = [old(), new()].map(|version| sample.run(&version.program, &typed));
            let is_equal = match command {
                "jobs" => without_ages(&before.shown) == without_ages(&now.shown),
                "job" | "wait" => before.shown == without_causes(&now.shown),
                _ => before.shown == now.shown,
            };
            if !is_equal {
                faults.push(format!("{typed}\n{}\n=== now\n{}", before.shown, now.shown));
            }
            let for_causes = if is_equal && before.shown != now.shown && command != "jobs" { 2 } else { 0 };
            if WHOLE_IDS.contains(&words) && now.requests > before.requests + for_causes {
                faults.push(format!("{typed}: {} requests, and {} before", now.requests, before.requests));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    let ran = sample.run(&new().program, "output $batch");
    assert!(ran.shown.contains("1\n2\nrepaired\n3\n") && ran.requests > 0, "{}", ran.shown);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_change_the_same_jobs() {
    let of_old = Sample::with("ended_jobs; open_jobs").await;
    let of_new = Sample::with("ended_jobs; open_jobs").await;
    for typed in CHANGES {
        let before = of_old.run(&old().program, typed);
        let now = of_new.run(&new().program, typed);
        assert_eq!(masked(&before.shown), masked(&now.shown), "{typed}");
        assert!(!typed.starts_with("n:") || now.shown.contains("[y/N]"), "{typed}: {}", now.shown);
        if typed.contains(" $") && !typed.contains("${") {
            assert!(now.requests <= before.requests, "{typed}: {} for {}", now.requests, before.requests);
        }
        // A job that is requeued runs until its node has stopped it. The node is drained, so it then stays queued.
        let running = match typed {
            "requeue $runs" => Some(3),
            "requeue $running" => Some(1),
            "requeue --name runs --json" => Some(0),
            _ => None,
        };
        eventually(&format!("the jobs are equal after {typed}"), async || {
            let states = of_old.states().await;
            let count = states.iter().filter(|job| job.contains(r#" "running" "#)).count();
            (running.is_none_or(|running| running == count) && states == of_new.states().await).then_some(())
        })
        .await;
    }
}
