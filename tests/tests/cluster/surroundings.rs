//! The environment of a program: working folder, input files, variables and its share of the node's resources.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use serde_json::json;
use tests::client::{id, job};
use tests::{Cluster, Plan, eventually, understudy};

/// Runs a command line in a folder. Returns the exit code and both outputs.
fn typed(cluster: &Cluster, folder: &Path, words: &[&str]) -> (Option<i32>, String, String) {
    let mut command = understudy();
    command.current_dir(folder).env("PWD", folder).args(["--server", &cluster.node(1).url()]).args(words);
    let Output { status, stdout, stderr } = command.stdin(Stdio::null()).output().expect("the program runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (status.code(), text(stdout), text(stderr))
}

#[tokio::test]
async fn a_command_runs_in_the_folder_in_which_it_was_typed() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("data.txt"), "b\na\n").expect("a file");
    let sorted = typed(&cluster, folder.path(), &["exec", "sort", "-r", "data.txt", "-o", "sorted.txt"]);
    assert_eq!((sorted.0, sorted.1.as_str()), (Some(0), ""), "{}", sorted.2);
    assert_eq!(fs::read_to_string(folder.path().join("sorted.txt")).expect("it is here"), "b\na\n");
    let own = fs::canonicalize(folder.path()).expect("its path").display().to_string() + "\n";
    for words in [
        &["exec", "--", "pwd", "-P"] as &[&str],
        &["run", "sh", "pwd -P", "--here"],
        &["run", "python", "--workdir", ".", "import os; print(os.getcwd())"],
    ] {
        assert_eq!(typed(&cluster, folder.path(), words).1, own, "{words:?}");
    }
    assert_eq!(typed(&cluster, folder.path(), &["exec", "sh", "-c", "exit 7"]).0, Some(7));
}

#[tokio::test]
async fn whoever_misses_a_file_is_told_where_it_is() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("data.txt"), "42\n").expect("a file");
    let words = ["run", "sh", "cat data.txt", "--max-attempts", "1"];
    let (code, _, said) = typed(&cluster, folder.path(), &words);
    assert!(code == Some(1) && said.contains("--input data.txt"), "{said}");
    let (code, _, said) =
        typed(&cluster, folder.path(), &["run", "sh", "echo 42 > result.txt; touch .cache", "--verbose"]);
    assert!(code == Some(0) && said.contains("--output result.txt") && !said.contains(".cache"), "{said}");
    let (_, id, said) = typed(&cluster, folder.path(), &["submit", "sh", "wc -l <data.txt", "--verbose"]);
    assert!(said.contains("--input data.txt"), "{said}");
    cluster.client(1).ended(id.trim()).await;
    fs::write(folder.path().join("tool"), "echo made of $1").expect("a file");
    let own = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(folder.path().join("tool"), own).expect("it can be executed");
    let words = ["run", "sh", "./tool wood", "--input", "tool"];
    assert_eq!(
        typed(&cluster, folder.path(), &words).1,
        "made of wood\n",
        "a program without a first line `#!`"
    );
    fs::write(folder.path().join("args.py"), "import sys\nprint(sys.argv[1:])\n").expect("a file");
    let words = ["run", "python", "--script", "args.py", "--", "-a", "b c"];
    assert_eq!(typed(&cluster, folder.path(), &words).1, "['-a', 'b c']\n");
}

#[tokio::test]
async fn a_job_for_a_folder_waits_until_a_node_has_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let folder = tempfile::tempdir().expect("a folder");
    let place = folder.path().join("later");
    let mut asked = job("sh", "echo $UNDERSTUDY_ATTEMPT; pwd");
    asked["workdir"] = json!(place);
    let client = cluster.client(1);
    let id = id(&client.submit(&asked).await).to_owned();
    let path = format!("/api/v1/jobs/{id}/why");
    eventually("it is said what the job waits for", async || {
        let (_, why) = cluster.get(1, &path).await?;
        why["text"].as_str()?.contains(&format!("has the folder {}", place.display())).then_some(())
    })
    .await;
    let (_, why) = cluster.get(1, &path).await.expect("an answer");
    let cause = format!("gave it back before it started: it lacks the folder {}", place.display());
    assert!(why["losses"][0]["text"].as_str().is_some_and(|text| text.ends_with(&cause)), "{why}");
    let follow = cluster.request(reqwest::Method::GET, 1, &format!("/api/v1/jobs/{id}/output?follow=1"));
    let followed = follow.send().await.expect("an answer");
    fs::create_dir(&place).expect("a folder");
    let ended = client.ended(&id).await;
    assert_eq!(ended["result"]["output"], followed.text().await.expect("text"), "nothing is announced");
    let shown = typed(&cluster, folder.path(), &["job", &id]).1;
    assert!(shown.contains(" not started ") && !shown.contains(" lost "), "{shown}");
    assert_eq!((&ended["state"], &ended["workdir"]), (&json!("succeeded"), &json!(place)), "{ended}");
    // A job that may run at most once is not moved to another node, so it fails here.
    asked["workdir"] = json!(folder.path().join("never"));
    asked["at_most_once"] = json!(true);
    let ended = client.run(&asked).await;
    assert!(ended["result"]["error"].as_str().is_some_and(|error| error.contains("no folder")), "{ended}");
}

#[tokio::test]
async fn jobs_with_a_gpu_each_get_different_ones() {
    let cluster = Cluster::start(Plan::of(1).flag("--resource=gpu=2")).await;
    let folder = tempfile::tempdir().expect("a folder");
    // Each job waits until both are running.
    let script = "touch $UNDERSTUDY_JOB; while [ $(ls | wc -l) -lt 2 ]; do sleep 0.05; done; \
                  echo $UNDERSTUDY_RESOURCE_GPU $CUDA_VISIBLE_DEVICES";
    let mut asked = job("sh", script);
    (asked["workdir"], asked["resources"]) = (json!(folder.path()), json!({"gpu": 1}));
    let client = cluster.client(1);
    let both = tokio::join!(client.run(&asked), client.run(&asked));
    let mut said = [&both.0, &both.1].map(|ended| ended["result"]["output"].clone());
    said.sort_by_key(|text| text.to_string());
    assert_eq!(said, ["0 0\n", "1 1\n"]);
}

#[tokio::test]
async fn programs_get_the_variables_that_settings_name() {
    let settings = "[worker]\ninherit_env = ['SITE_*']\n[class.sh]\nenv = { MODE = 'batch' }\n";
    let plan = Plan::of(1).settings(settings).environment_of(1, "SITE_ROOT", "/srv");
    let cluster = Cluster::start(plan).await;
    let mut asked = job("sh", "echo $SITE_ROOT $MODE $MINE");
    asked["env"] = json!({"MODE": "mine", "MINE": "too"});
    assert_eq!(cluster.client(1).run(&asked).await["result"]["output"], "/srv batch too\n");
}

#[tokio::test]
async fn what_a_cancelled_job_had_printed_is_kept() {
    let cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(1);
    let id = id(&client.submit(&job("sh", "echo so far; exec sleep 60")).await).to_owned();
    let path = format!("/api/v1/jobs/{id}/output");
    eventually("it prints", async || (cluster.get(1, &path).await?.1 == "so far\n").then_some(())).await;
    let (_, cancelled) =
        cluster.post(2, &format!("/api/v1/jobs/{id}/cancel"), &json!({})).await.expect("an answer");
    assert_eq!(cancelled["state"], "cancelled");
    for k in cluster.all() {
        eventually("every node has its output", async || {
            let (_, job) = cluster.get(k, &format!("/api/v1/jobs/{id}?stale=1")).await?;
            (job["state"] == "cancelled" && job["result"]["output"] == "so far\n").then_some(())
        })
        .await;
    }
}
