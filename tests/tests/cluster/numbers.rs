//! Numbers of jobs, and batches with common fields and private variables.

use serde_json::{Value, json};
use tests::client::id;
use tests::{Plan, eventually};

use crate::team::{Team, Visitor, token_file};

/// Ended jobs leave the ledger at once, so they are read from the history.
async fn team() -> (Team, Visitor) {
    let plan = Plan::of(2).flag("--allow=sh").flag("--ended-jobs=1");
    let team = Team::of(plan, &token_file(&[("ops", "admin"), ("anna", "own")])).await;
    let ops = Visitor::with_token(&team.node(2), "ops");
    (team, ops)
}

async fn listed(visitor: &Visitor, numbers: &str) -> Value {
    let page = visitor.may("GET", &format!("/jobs?number={numbers}"), Value::Null).await;
    page["items"].as_array().expect("jobs").iter().map(|job| job["number"].clone()).collect()
}

#[tokio::test]
async fn a_number_names_a_job_for_those_who_may_see_it() {
    let (team, ops) = team().await;
    let anna = Visitor::with_token(&team.node(2), "anna");
    let first = ops
        .may("POST", "/jobs?wait=30s", json!({"class": "sh", "payload": "echo $UNDERSTUDY_JOB_NUMBER"}))
        .await;
    assert_eq!(json!([first["number"], first["result"]["output"]]), json!([1, "1\n"]));
    let batch = anna
        .may("POST", "/jobs/batch", json!({"common": {"class": "echo", "held": true}, "jobs": [{}, {}, {}]}))
        .await;
    assert_eq!(batch["first_number"], 2);
    let script = "understudy submit echo next --after %3:unsuccessful >id; understudy cancel %3; understudy wait %5 >id; understudy output %5";
    assert_eq!(team.shell("anna", script).trim(), "cancelled\nnext");
    assert_eq!(ops.may("POST", "/jobs/release?number=2", Value::Null).await["ids"], json!([batch["ids"][0]]));
    assert_eq!(ops.may("POST", "/jobs/cancel?number=0,99", Value::Null).await["ids"], json!([]));
    assert_eq!(listed(&ops, "1,3,4,99").await, json!([4, 3, 1]));
    assert_eq!(listed(&anna, "1,3,4,99").await, json!([4, 3]));
    assert!(team.shell("anna", "! understudy job %1 2>&1").contains("no job has the number %1"));
    assert!(!team.shell("ops", "understudy jobs").contains('%'), "a pipe gets ids");
    let page = ops.page("/jobs?q=%251").await;
    assert!(page.contains(">%1 sh") && !page.contains(">%2 "), "{page}");
    assert!(!anna.page("/jobs?q=%251").await.contains(id(&first)));
    assert_eq!(ops.send("POST", "/api/v1/jobs/cancel?number=", Value::Null).await.0, 422);
}

#[tokio::test]
async fn a_number_works_in_addresses() {
    let (team, ops) = team().await;
    let anna = Visitor::with_token(&team.node(2), "anna");
    let job = json!({"class": "sh", "payload": "echo kept >out", "outputs": ["out"]});
    let first = ops.may("POST", "/jobs?wait=30s", job).await;
    let held = anna.may("POST", "/jobs", json!({"class": "echo", "held": true})).await;
    for word in ["1", "%251"] {
        assert_eq!(ops.may("GET", &format!("/jobs/{word}"), Value::Null).await["id"], first["id"]);
        assert!(ops.page(&format!("/jobs/{word}")).await.contains(id(&first)));
    }
    assert_eq!(ops.page("/api/v1/jobs/1/files/out").await, "kept\n");
    let hidden = anna.send("GET", "/api/v1/jobs/1", Value::Null).await;
    assert_eq!((hidden.0, &hidden), (404, &anna.send("GET", "/api/v1/jobs/99", Value::Null).await));
    // This is the encoding of 2, but whoever types it means the job %32.
    let (status, refusal) = ops.send("POST", "/api/v1/jobs/%32/cancel", Value::Null).await;
    assert!(status == 400 && refusal.to_string().contains("without the % sign"), "{refusal}");
    assert_eq!(ops.form("/jobs/%32/cancel", "").await, 404);
    assert_eq!(anna.may("POST", "/jobs/2/release", Value::Null).await["id"], held["id"]);
}

#[tokio::test]
async fn digits_that_are_the_number_of_one_job_and_end_the_id_of_another_are_refused() {
    let (team, ops) = team().await;
    // Each last character occurs once among 32 consecutive ids.
    let jobs = json!({"common": {"class": "echo", "held": true}, "jobs": vec![json!({}); 32]});
    let ids = ops.may("POST", "/jobs/batch", jobs).await["ids"].take();
    let is_same = ids[6].as_str().expect("an id").ends_with('7');
    let said = team.shell("ops", "understudy cancel 7 2>&1 || echo exit $?");
    assert!(said.ends_with(if is_same { "cancelled\n" } else { "that number is %7\nexit 2\n" }), "{said}");
}

#[tokio::test]
async fn a_thousand_jobs_share_a_long_script_and_variables_that_no_answer_shows() {
    let (_team, ops) = team().await;
    let payload = format!("#!/bin/bash\nmodule ${{#KEY}} $TASK $LANG; exit 1\n#{}", "x".repeat(12_000));
    let private_env = json!({"KEY": "hush".repeat(25_000), "TASK": "none", "LANG": "C", "BASH_FUNC_module%%": "() { echo $*; }"});
    let common = json!({"class": "sh", "payload": payload, "private_env": private_env, "max_attempts": 1});
    let jobs: Value = (0..1_000).map(|task| json!({"env": {"TASK": task}, "held": task < 999})).collect();
    let batch = ops.may("POST", "/jobs/batch", json!({"common": common, "jobs": jobs})).await;
    let last = format!("/jobs/{}", batch["ids"][999].as_str().expect("an id"));
    eventually("the last job ends", async || {
        (ops.may("GET", &last, Value::Null).await["state"] == "failed").then_some(())
    })
    .await;
    ops.may("POST", "/jobs?wait=30s", json!({"class": "echo"})).await;
    for (route, changes, output) in
        [("retry", Value::Null, "100000 999 C\n"), ("resubmit", json!({"env": null}), "100000 none C\n")]
    {
        assert_eq!(
            ops.may("POST", &format!("{last}/{route}?wait=30s"), changes).await["result"]["output"],
            output
        );
    }
    for path in [format!("/api/v1{last}"), format!("/api/v1{last}/fields"), "/api/v1/jobs".to_string(), last]
    {
        let (status, shown) = ops.send("GET", &path, Value::Null).await;
        assert!(status == 200 && !shown.to_string().contains("hush"), "{path}");
    }
    assert_eq!(ops.may("GET", "/jobs?search=hush", Value::Null).await["items"], json!([]));
    let (_, refused) =
        ops.send("POST", "/api/v1/schedules", json!({"name": "s", "cron": "@daily", "job": common})).await;
    assert_eq!(refused["errors"][0]["field"], "job.private_env");
}
