//! Results of jobs as inputs of others, over HTTP. The right values come from the same scripts in a local shell.

use std::process::Command;

use serde_json::{Value, json};
use tests::client::id;
use tests::{Cluster, Plan, eventually};

/// More than a result can name, so that some are in an archive. `PIPELINE_ITEMS` overrides it.
const ITEMS: usize = 1_100;

fn locally(script: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let output = Command::new("sh")
        .args(["-ec", script])
        .env("LC_ALL", "C")
        .current_dir(&folder)
        .output()
        .expect("a shell");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// A script with further fields.
fn sh(script: &str, mut fields: Value) -> Value {
    (fields["class"], fields["payload"], fields["max_attempts"]) = (json!("sh"), json!(script), json!(1));
    fields["env"] = json!({"LC_ALL": "C"});
    fields
}

async fn post(cluster: &Cluster, k: usize, path: &str, body: Value) -> Value {
    let (status, answer) = cluster.post(k, &format!("/api/v1/{path}"), &body).await.expect("an answer");
    assert!(status.is_success(), "{answer}");
    answer
}

fn text(value: &Value) -> &str {
    value.as_str().expect("text")
}

fn assert_input_error(job: &Value, part: &str) {
    assert!(
        job["reason"] == "input" && job["attempts"] == json!([]) && text(&job["text"]).contains(part),
        "{job}"
    );
}

/// The batch when it has ended. There is no time limit while it makes progress.
async fn ended(cluster: &Cluster, k: usize, accepted: &Value) -> Value {
    let (path, mut batch) = (format!("/api/v1/batches/{}?wait=2s", text(&accepted["batch"])), Value::Null);
    while batch["finished_at"].is_null() {
        let is_newer = |new: &Value| new["counts"].is_object() && new["counts"] != batch["counts"];
        batch =
            eventually("the batch goes on", async || Some(cluster.get(k, &path).await?.1).filter(is_newer))
                .await;
    }
    batch
}

#[tokio::test]
async fn files_folders_and_links_arrive_as_they_were_made() {
    const SMALL: &str = "umask 27; mkdir -p bin; echo x > \"it's ä[1]\"; echo true > bin/run; chmod +x bin/run; touch -d @5 it* bin/run";
    const LARGE: &str = "umask 22; mkdir -p d/empty d/e; seq 1300000 > d/large; seq 9 > d/e/$(seq -s- 50); : > d/.none; ln -s large d/link; \
        chmod 750 d/e; find d -exec touch -hd @7.5 {} +";
    const SHOW: &str =
        "find d it* bin/run -printf '%p %y %m %T@ %l\\n' | sort; find * -type f -exec cksum {} + | sort";
    let cluster = Cluster::start(Plan::of(3)).await;
    let jobs = json!([
        sh(SHOW, json!({"input_from": ["#small", "#large"], "files": {"d/large": "b2xk"}})),
        sh("find * -type f", json!({"input_from": [{"job": "#large", "pattern": "d/**/1-*"}]})),
        sh(SMALL, json!({"ref": "small", "outputs": ["it*", "bin/*"]})),
        sh(LARGE, json!({"ref": "large", "outputs": ["d"]})),
    ]);
    let (accepted, client) = (post(&cluster, 2, "jobs/batch", jobs).await, cluster.client(2));
    let of_batch = client.run(&sh(SHOW, json!({"input_from": [accepted["batch"]]}))).await;
    let right = locally(&format!("{SMALL}; {LARGE}; {SHOW}"));
    assert_eq!(of_batch["result"]["output"], right, "{of_batch}");
    assert_eq!(client.ended(text(&accepted["ids"][0])).await["result"]["output"], right);
    assert_eq!(
        client.ended(text(&accepted["ids"][1])).await["result"]["output"],
        locally("echo d/e/$(seq -s- 50)")
    );
}

#[tokio::test]
async fn inputs_are_compared_by_content_and_kept_while_they_are_needed() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(1);
    let make =
        async |script, output| client.run(&sh(script, json!({"outputs": [output]}))).await["id"].take();
    let (inline, archived) =
        (make("mkdir d; echo 1 > d/x", "d/x").await, make("mkdir d; echo 1 > d/x", "d").await);
    let other = make("mkdir d; echo 2 > d/x", "d").await;
    let read = |sources: Value, after: Value| {
        sh("cat d/x", json!({"input_from": sources, "after": after, "cache": true}))
    };
    let first = client.run(&read(json!([inline]), json!([]))).await;
    assert_eq!(client.run(&read(json!([archived, inline]), json!([]))).await["answered_by"], first["id"]);
    assert_eq!(client.run(&read(json!([other]), json!([]))).await["result"]["output"], "2\n");
    assert_eq!(client.run(&read(json!([inline]), json!([other]))).await["attempts"][0]["state"], "succeeded");
    assert_input_error(
        &client.run(&read(json!([inline, other]), json!([]))).await,
        "different results named \"d/x\"",
    );
    assert_input_error(&client.run(&read(json!([first["id"]]), json!([]))).await, "there is no result file");

    let late = client.submit(&json!({"class": "echo", "delay": "1h"})).await;
    let waiting = client.submit(&read(json!([other]), json!([{"job": late["id"], "on": "ended"}]))).await;
    post(&cluster, 1, "disk/clean?before=2100-01-01T00:00:00Z&files_only=true", json!({})).await;
    post(&cluster, 1, &format!("jobs/{}/cancel", id(&late)), json!({})).await;
    assert_eq!(client.ended(id(&waiting)).await["result"]["output"], "2\n");
    assert_input_error(&client.run(&read(json!([archived]), json!([]))).await, "d is no longer kept");
}

fn pipeline(split: &str, fit: &str, output: &str) -> Value {
    json!({"steps": [
        sh("cat parts/*.out | cksum", json!({"name": "merge", "needs": ["fit"]})),
        sh(fit, json!({"name": "fit", "each": "split:parts/*", "outputs": [output]})),
        sh(split, json!({"name": "split", "outputs": ["*/*"]})),
    ]})
}

#[tokio::test]
async fn a_step_that_cannot_get_its_inputs_says_why() {
    let cluster = Cluster::start(Plan::of(1)).await;
    for (split, step, error) in [
        (
            "mkdir part; touch part/a",
            1,
            "step split: no result file matches \"parts/*\"; the results include part/a",
        ),
        (
            "mkdir parts; cd parts; seq 9999 | xargs touch",
            1,
            "each has 9999 items, but a run has at most 10000 jobs",
        ),
        ("mkdir parts; touch parts/a parts/b", 0, "different results named \"out\""),
    ] {
        let accepted = post(&cluster, 1, "pipelines", pipeline(split, "echo $EACH > out", "out")).await;
        assert_eq!(ended(&cluster, 1, &accepted).await["state"], "failed");
        assert_input_error(&cluster.client(1).get_job(text(&accepted["ids"][step])).await, error);
    }
}

#[tokio::test]
async fn the_steps_and_jobs_after_a_resubmitted_job_follow_it() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let fixed = json!({"payload": "mkdir parts; seq 3 | split -l1 - parts/"});
    let jobs = json!([
        sh("cat parts/* | cksum", json!({"input_from": ["#split"], "after": ["#other"]})),
        sh("true", json!({"ref": "other"})),
        sh("false", json!({"ref": "split", "outputs": ["parts"]}))
    ]);
    for (path, body) in
        [("pipelines", pipeline("false", "cp $EACH $EACH.out", "{}.out")), ("jobs/batch", jobs)]
    {
        let accepted = post(&cluster, 1, path, body).await;
        assert_eq!(ended(&cluster, 1, &accepted).await["state"], "failed");
        let new =
            post(&cluster, 1, &format!("jobs/{}/resubmit", text(&accepted["ids"][2])), fixed.clone()).await;
        let merge = cluster.client(1).ended(text(&new["dependents"][text(&accepted["ids"][0])])).await;
        assert_eq!(merge["result"]["output"], locally("seq 3 | cksum"), "{merge}");
        assert_eq!(ended(&cluster, 1, &accepted).await["state"], "succeeded");
    }
}

#[tokio::test]
async fn each_item_has_one_job_although_the_leader_is_killed_during_the_expansion() {
    let items = std::env::var("PIPELINE_ITEMS").map_or(ITEMS, |text| text.parse().expect("a number"));
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let gateway = cluster.all().find(|k| *k != leader).expect("another node");
    let split = format!("mkdir parts; seq {items} | split -l1 -a4 - 'parts/a b'");
    // With more than its own part, a job would write more.
    let fit = "set -- parts/*; read n < \"$1\"; echo $# $n > \"$EACH.out\"";
    let accepted = post(&cluster, gateway, "pipelines", pipeline(&split, fit, "{}.out")).await;
    cluster.client(leader).ended(text(&accepted["ids"][2])).await;
    cluster.kill(leader);
    cluster.restart(leader);
    // The next one is killed when the jobs are there, and get their inputs.
    let (path, second) = (format!("/api/v1/batches/{}", text(&accepted["batch"])), cluster.leader().await);
    eventually("the step is expanded", async || {
        cluster.get(second, &path).await.filter(|(_, run)| run["total"].as_u64() > Some(3))
    })
    .await;
    cluster.kill(second);
    cluster.restart(second);
    let run = ended(&cluster, gateway, &accepted).await;
    assert_eq!((&run["state"], &run["steps"][1]["total"]), (&json!("succeeded"), &json!(items)), "{run}");
    let merge = cluster.client(gateway).get_job(text(&accepted["ids"][0])).await;
    assert_eq!(merge["result"]["output"], locally(&format!("seq -f '1 %g' {items} | cksum")));
}
