//! Jobs run again with changes, and those that failed because of them follow.

use serde_json::{Value, json};
use tests::client::{answer, id, problem};
use tests::{Cluster, Plan};

use super::holds::{printed, typed};

async fn fields(cluster: &Cluster, id: &str) -> Value {
    cluster.get(1, &format!("/api/v1/jobs/{id}/fields")).await.expect("an answer").1
}

/// Submits a shell script with one attempt, and returns its id.
fn step(cluster: &Cluster, script: &str, more: &[&str]) -> String {
    printed(cluster, &[&["submit", "sh", script, "--max-attempts", "1"], more].concat())
}

#[tokio::test]
async fn jobs_that_ran_out_of_time_get_more_and_keep_all_else() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(1);
    let options = ["--timeout", "10ms", "--env", "A=ä b", "--arg", "it's", "--name", "slow"];
    let old = [(); 2].map(|()| step(&cluster, "sleep 1; echo \"$A $B $1\"", &options));
    for id in &old {
        assert_eq!(client.ended(id).await["reason"], "timeout");
    }
    let (code, _, errors) = typed(&cluster, &["retry", "--name", "slow", "--timeout", "soon"]);
    assert!(code == Some(2) && errors.contains("timeout"), "{errors}");
    let new = printed(&cluster, &["retry", "--name", "slow", "--timeout", "10m", "--env", "B=c"]);
    assert_eq!(new.lines().count(), 2, "{new}");
    for (new, old) in new.lines().zip(old.iter().rev()) {
        let ended = client.ended(new).await;
        assert_eq!(json!([&ended["result"]["output"], &ended["retry_of"]]), json!(["ä b c it's\n", old]));
        let mut wanted = fields(&cluster, old).await;
        (wanted["timeout"], wanted["env"]["B"]) = (json!("10m"), json!("c"));
        assert_eq!(fields(&cluster, new).await, wanted);
    }
    let (code, _, errors) = typed(&cluster, &["wait", &old[1]]);
    let advice = format!("understudy wait {}", new.lines().next().expect("an id"));
    assert!(code == Some(3) && errors.ends_with(&advice), "{errors}");
    let errors = typed(&cluster, &["output", "--follow", &old[1]]).2;
    assert!(errors.ends_with(&advice.replace("wait", "output --follow")), "{errors}");
    let unlimited = printed(&cluster, &["retry", &old[0], "--timeout", "none"]);
    assert_eq!(fields(&cluster, &unlimited).await["timeout"], Value::Null);
    let (code, _, errors) =
        typed(&cluster, &["retry", new.lines().next().expect("an id"), "--timeout", "1h"]);
    assert!(code == Some(1) && errors.contains("this one is succeeded"), "{errors}");
}

#[tokio::test]
async fn a_pipeline_is_mended_in_the_middle_and_the_later_steps_follow() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(1);
    let first = step(&cluster, "echo first", &[]);
    let middle = step(&cluster, "sleep 1; exit 3", &["--after", &first]);
    let third = step(&cluster, "echo third", &["--after", &middle]);
    step(&cluster, "echo last", &["--after", &third, "--after", &first, "--name", "last"]);
    client.ended(&middle).await;
    // The first mending fails too, and the second one names the same old job.
    let (_, wrong, notices) = typed(&cluster, &["retry", &middle, "--verbose", "--payload", "exit 4"]);
    assert_eq!(notices.matches("follows unchanged").count(), 2, "{notices}");
    client.ended(&wrong).await;
    let mended = printed(&cluster, &["retry", &middle, "--json", "--", "echo", "a  b"]);
    let mended: Value = serde_json::from_str(&mended).expect("JSON");
    let mut before = client.ended(id(&mended)).await;
    assert_eq!(before["result"]["output"], "a  b\n");
    let followed = mended["dependents"].as_object().expect("dependents");
    assert_eq!(followed.len(), 2, "{mended}");
    for (new, output) in followed.values().zip(["third\n", "last\n"]) {
        let ended = client.ended(new.as_str().expect("an id")).await;
        assert_eq!(
            json!([&ended["result"]["output"], &ended["after"][0]["job"]]),
            json!([output, before["id"]])
        );
        before = ended;
    }
    assert_eq!(printed(&cluster, &["wait", "--name", "last"]), "succeeded");
}

#[tokio::test]
async fn changes_of_a_batch_or_a_filter_spare_the_jobs_that_only_follow() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let jobs = json!([
        {"class": "sh", "payload": "exit 3", "ref": "middle", "max_attempts": 1},
        {"class": "sh", "payload": "echo last", "after": ["#middle"]},
    ]);
    for by_filter in [false, true] {
        let (_, made) = cluster.post(1, "/api/v1/jobs/batch", &jobs).await.expect("an answer");
        let batch = made["batch"].as_str().expect("a batch");
        assert_eq!(typed(&cluster, &["wait", batch]).0, Some(3));
        if by_filter {
            let send = async || {
                let request = cluster.request(
                    reqwest::Method::POST,
                    1,
                    &format!("/api/v1/jobs/resubmit?batch={batch}"),
                );
                let request = request.header("idempotency-key", "mend").body(r#"{"payload": "echo mended"}"#);
                answer(request).await.expect("an answer").1
            };
            let made = send().await;
            assert_eq!(made["ids"].as_array().map(Vec::len), Some(2), "{made}");
            assert_eq!(send().await, made, "a repetition makes no further job");
        } else {
            printed(&cluster, &["batch", "retry", batch, "--payload", "echo mended"]);
        }
        printed(&cluster, &["wait", batch]);
        assert_eq!(printed(&cluster, &["output", "--batch", batch, "--state", "succeeded"]), "mended\nlast");
    }
}

#[tokio::test]
async fn a_job_that_is_edited_on_its_page_keeps_what_the_form_does_not_show() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(1);
    let old =
        json!({"class": "sh", "payload": "true", "args": ["a"], "env": {"B": "b"}, "files": {"in": "Yw=="}});
    let old = client.run(&old).await;
    let page = cluster
        .request(reqwest::Method::GET, 1, &format!("/jobs/new?from={}", id(&old)))
        .header("Accept", "text/html");
    let page = page.send().await.expect("a page").text().await.expect("text");
    assert!(page.contains(&format!("name=\"copy\" value=\"{}\"", id(&old))), "{page}");
    let form = cluster.request(reqwest::Method::POST, 1, "/submit").header("Accept", "application/json");
    let form = form.header("Content-Type", "application/x-www-form-urlencoded");
    let (status, new) = answer(form.body(format!("copy={}&class=sh&payload=echo+$1+$B+$(cat+in)", id(&old))))
        .await
        .expect("an answer");
    assert_eq!(status, 201, "{new}");
    let ended = client.ended(id(&new)).await;
    assert_eq!(json!([&ended["result"]["output"], &ended["retry_of"]]), json!(["a b c\n", null]));
    // Earlier versions ignore the body of this route, so it takes no changes.
    let path = format!("/api/v1/jobs/{}/retry", id(&old));
    let (_, refused) = cluster.post(1, &path, &json!({"timeout": "1m"})).await.expect("an answer");
    assert_eq!(problem(&refused), "invalid", "{refused}");
}
