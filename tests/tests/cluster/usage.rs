//! What a job uses: while it runs, at its peak, and as a suggestion for `--memory`.

use std::fs;

use serde_json::{Value, json};
use tests::client::{id, job};
use tests::{Cluster, Plan, eventually, understudy};

const MIB: u64 = 1 << 20;
/// Three processes share 60 MiB and have 40 MiB each. When the file `less` exists, two of them end; with `end`, the last.
const FAMILY: &str = "
import os, sys, time
def wait(name):
    while not os.path.exists(f'{sys.argv[1]}/{name}'): time.sleep(0.02)
shared = b'x' * (60 << 20)
is_child = os.fork() == 0 or os.fork() == 0
own = b'y' * (40 << 20)
while not is_child and time.process_time() < 0.5: pass
wait('less' if is_child else 'end')
";

/// Standard output and standard error of a command.
fn typed(cluster: &Cluster, k: usize, words: &[&str]) -> String {
    let ran = understudy().args(["--server", &cluster.node(k).url()]).args(words).output().expect("it runs");
    String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned()
}

async fn page(cluster: &Cluster, k: usize, path: &str) -> String {
    let answer = cluster.request(reqwest::Method::GET, k, path).send().await.expect("an answer");
    answer.text().await.expect("a page")
}

fn mib(bytes: &Value) -> u64 {
    bytes.as_u64().unwrap_or(0) / MIB
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_shows_what_all_processes_of_a_job_use_and_the_peak_outlasts_a_restart() {
    let cluster = Cluster::start(Plan::of(3)).await;
    let (client, folder) = (cluster.client_of(cluster.all()), cluster.folder());
    let submitted = client.submit(&json!({"class": "python", "payload": FAMILY, "args": [folder]})).await;
    let id = id(&submitted);
    let (runner, _) = cluster.runner(&client, id, 1).await;
    let other = runner % 3 + 1;
    let usage = async |what: &str, holds: fn(&Value) -> bool| {
        let read = async || Some(cluster.get(other, &format!("/api/v1/jobs/{id}")).await?.1["usage"].take());
        eventually(what, async || read().await.filter(holds)).await
    };
    let is_full = |usage: &Value| mib(&usage["memory_bytes"]) >= 180 && usage["cpu_ms"].as_u64() >= Some(480);
    let full = usage("it has all its memory", is_full).await;
    // The resident sizes add up to more than 300 MiB.
    assert!(mib(&full["memory_bytes"]) < 230 && full["cpu_peak"].as_f64() > Some(0.0), "{full}");
    eventually("commands and pages show it", async || {
        let shown = typed(&cluster, other, &["job", id]);
        let top = typed(&cluster, other, &["top"]);
        let is_shown = shown.contains(" cores, peak ")
            && top.lines().any(|line| line.starts_with(id) && line.ends_with(" MiB"))
            && page(&cluster, other, &format!("/jobs/{id}")).await.contains(" MiB of memory, peak ")
            && page(&cluster, other, "/jobs").await.contains(" cores, ");
        is_shown.then_some(())
    })
    .await;

    fs::write(folder.join("less"), "").expect("a file");
    let is_alone = |usage: &Value| (100..130).contains(&mib(&usage["memory_bytes"]));
    let before = usage("the children have ended", is_alone).await;
    let restarted = typed(&cluster, other, &["restart", &cluster.node(runner).name]);
    assert!(restarted.contains("restarted"), "{restarted}");
    usage("it is measured again", is_alone).await;
    fs::write(folder.join("end"), "").expect("a file");
    let ended = client.ended(id).await;
    assert!(mib(&before["memory_peak_bytes"]) >= 180, "{before}");
    assert_eq!(ended["attempts"][0]["memory_peak_bytes"], before["memory_peak_bytes"], "{ended}");
    assert!(ended["usage"].is_null() && ended["suggested_memory_bytes"].is_null(), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_memory_kill_and_a_batch_suggest_a_limit_that_is_enough() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let script = "held = b'x' * (70 << 20)";
    let flag = |text: &str| {
        let value = text.split_once("--memory ").and_then(|(_, rest)| rest.split_whitespace().next());
        value.unwrap_or_else(|| panic!("no suggestion: {text}")).to_string()
    };
    let run = |limit: &str, script: &str| typed(&cluster, 1, &["run", "--memory", limit, "python", script]);
    let suggested = flag(&run("50MiB", &format!("{script}; import signal; signal.pause()")));
    for command in ["job", "why"] {
        assert_eq!(flag(&typed(&cluster, 1, &[command, "latest"])), suggested);
    }
    let (_, list) = cluster.get(1, "/api/v1/jobs").await.expect("an answer");
    let shown = page(&cluster, 1, &format!("/jobs/{}", id(&list["items"][0]))).await;
    assert!(shown.contains(&format!("<code>{suggested}</code> in the field Memory")), "{shown}");
    assert_eq!(run(&suggested, script), "");

    let jobs = json!([job("python", "pass"), job("python", script)]);
    let (_, accepted) = cluster.post(1, "/api/v1/jobs/batch", &jobs).await.expect("an answer");
    let batch = accepted["batch"].as_str().expect("an id");
    typed(&cluster, 1, &["wait", batch]);
    let suggested = flag(&typed(&cluster, 1, &["batch", "show", batch]));
    // 70 MiB and the interpreter, and a quarter more.
    assert!(["96MiB", "112MiB", "128MiB"].contains(&suggested.as_str()), "{suggested}");
    assert!(
        page(&cluster, 1, &format!("/batches/{batch}")).await.contains(&format!("Memory: <code>{suggested}"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peak_of_a_small_program_is_not_that_of_its_supervisor() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let (client, end) = (cluster.client(1), cluster.folder().join("end"));
    let small =
        client.submit(&job("sh", &format!("until [ -e {} ]; do sleep 0.1; done", end.display()))).await;
    eventually("it is measured", async || {
        client.get_job(id(&small)).await["usage"].is_object().then_some(())
    })
    .await;
    fs::write(end, "").expect("a file");
    let ended = client.ended(id(&small)).await;
    assert!(mib(&ended["attempts"][0]["memory_peak_bytes"]) < 8, "{ended}");
}
