//! The same job again is answered with its earlier result, by every node and after every restart.

use serde_json::{Value, json};
use tests::client::id;
use tests::{Cluster, Plan, understudy};

#[tokio::test]
async fn an_identical_job_runs_once_whatever_happens_to_the_nodes() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let runs = cluster.folder().join("runs");
    let count = || std::fs::read_to_string(&runs).map_or(0, |text| text.lines().count());
    let script = format!("echo ran >> {}; echo made > out.txt; echo done", runs.display());
    let job = json!({"class": "sh", "payload": script, "outputs": ["out.txt"], "cache": true});
    let first = cluster.client(1).run(&job).await;
    assert_eq!((&first["state"], count()), (&json!("succeeded"), 1), "{first}");
    let is_answered = |answer: &Value| {
        assert_eq!((&answer["answered_by"], count()), (&first["id"], 1), "{answer}");
        assert_eq!((&answer["state"], &answer["result"]["output"]), (&json!("succeeded"), &json!("done\n")));
        assert_eq!(answer["attempts"], json!([]));
    };
    // Each node finds the result at once, although it has just been recorded.
    for k in cluster.all() {
        is_answered(&cluster.client_of([k]).submit(&job).await);
    }
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let others: Vec<usize> = cluster.all().filter(|k| *k != leader).collect();
    is_answered(&cluster.client_of(others).submit(&job).await);
    for k in cluster.all() {
        cluster.kill(k);
    }
    for k in cluster.all() {
        cluster.restart(k);
    }
    cluster.whole().await;
    let answered = cluster.client_of([leader]).submit(&job).await;
    is_answered(&answered);
    let path = format!("/api/v1/jobs/{}/files/out.txt", id(&answered));
    let file = cluster.get(leader, &path).await.expect("an answer");
    assert_eq!(file.1, json!("made\n"), "the files of the result are there too");
    let renewed = cluster
        .client(1)
        .run(&json!({"class": "sh", "payload": script, "outputs": ["out.txt"], "cache": "0s"}))
        .await;
    assert_eq!((&renewed["answered_by"], count()), (&Value::Null, 2), "{renewed}");
}

#[tokio::test]
async fn the_command_line_says_whose_result_it_prints() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let runs = cluster.folder().join("runs");
    let server = cluster.node(1).url();
    let script = format!("echo ran >> {}; echo done", runs.display());
    let run = |words: &[&str]| {
        let ran =
            understudy().args(["--verbose", "--server", &server]).args(words).output().expect("it runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        assert!(ran.status.success(), "{words:?}: {}", text(&ran.stderr));
        (text(&ran.stdout), text(&ran.stderr))
    };
    let count = || std::fs::read_to_string(&runs).map_or(0, |text| text.lines().count());
    let (output, notices) = run(&["run", "sh", &script, "--cache"]);
    assert_eq!((output.as_str(), count()), ("done\n", 1));
    let first = notices.lines().find_map(|line| line.strip_prefix("job ")).expect("the id").to_string();
    let notice = format!("not run again: this is the result of job {first}");
    let (output, notices) = run(&["run", "sh", &script, "--cache", "1h"]);
    assert!(output == "done\n" && notices.contains(&notice) && count() == 1, "{notices}");
    let (printed, notices) = run(&["submit", "--cache", "sh", &script]);
    assert!(notices.contains(&notice) && count() == 1, "{notices}");
    let (shown, _) = run(&["job", printed.trim()]);
    assert!(shown.lines().any(|line| line.starts_with("answered by") && line.ends_with(&first)), "{shown}");
    let lines = cluster.folder().join("lines");
    std::fs::write(&lines, "a\nb\n").expect("a file");
    let each = ["submit", "sh", "echo {}", "--cache", "--name", "each", "--each"];
    let each: Vec<&str> = each.into_iter().chain([lines.to_str().expect("UTF-8")]).collect();
    let (ids, _) = run(&each);
    run(&[&["wait"], &ids.lines().collect::<Vec<_>>()[..]].concat());
    let (ids, _) = run(&each);
    assert_eq!(ids.lines().count(), 2);
    for (id, output) in ids.lines().zip(["a\n", "b\n"]) {
        let job = cluster.client(1).get_job(id).await;
        assert!(job["answered_by"].is_string() && job["result"]["output"] == output, "{job}");
    }
    let command = ["exec", "--cache", "sh", "-c", &script];
    run(&command);
    let (output, notices) = run(&command);
    assert!(output == "done\n" && notices.contains("not run again") && count() == 2, "{notices}");
}
