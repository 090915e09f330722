//! Schedules whose previous job does not end. The ledger's clock is years behind, so an open job is old.

use http_service::GuardedService;
use protocol::{Command, Fire, JobId};
use serde_json::{Value, json};

use super::fake_node::{FakeNode, start};
use super::{JSON, call, get};
use crate::cluster::skipped;

const HOUR_MS: u64 = 60 * 60 * 1_000;

/// Lets the next time of a schedule come.
fn fire(node: &FakeNode, name: &str) {
    let ledger = node.view().ledger;
    let schedule = ledger.schedule(name).unwrap();
    let after_ms = schedule.settled_ms;
    let upto_ms = after_ms + 1;
    let change = schedule.change;
    let fire = Fire { name: name.into(), change, after_ms, upto_ms, slots: vec![upto_ms], missed: 0 };
    node.apply(vec![Command::Fire(fire)]);
}

/// Makes a schedule and its first job.
async fn begin(app: &GuardedService, node: &FakeNode, name: &str, job: Value) -> JobId {
    let schedule = json!({"name": name, "cron": "* * * * * *", "overlap": "skip", "job": job});
    call(app, "POST /api/v1/schedules", &[JSON], schedule.to_string()).await;
    fire(node, name);
    node.view().ledger.schedule(name).unwrap().last_job.unwrap()
}

async fn warnings(app: &GuardedService) -> Value {
    get(app, "/api/v1/status").await.json()["warnings"].clone()
}

#[tokio::test]
async fn status_and_metrics_name_a_schedule_that_skips_until_its_job_ends() {
    let (app, node) = start();
    let job = begin(&app, &node, "backup", json!({"class": "echo"})).await;
    assert_eq!(warnings(&app).await, Value::Null, "no time is skipped yet");

    fire(&node, "backup");
    fire(&node, "backup");
    let shown = warnings(&app).await;
    assert_eq!(shown[0]["code"], "schedule-skipped");
    let text = shown[0]["text"].as_str().unwrap();
    for part in ["schedule backup", "last 2 times", &format!("understudy cancel {job}"), "--timeout"] {
        assert!(text.contains(part), "{text}");
    }
    assert!(get(&app, "/metrics").await.text().contains("\nunderstudy_schedules_stuck 1\n"));

    node.run(job, b"");
    assert_eq!(warnings(&app).await, Value::Null);
    assert!(get(&app, "/metrics").await.text().contains("\nunderstudy_schedules_stuck 0\n"));
}

#[tokio::test]
async fn a_job_that_is_merely_slow_or_runs_with_a_timeout_gets_no_warning() {
    let (app, node) = start();
    let job = begin(&app, &node, "sync", json!({"class": "echo", "timeout": "12h"})).await;
    fire(&node, "sync");
    let warns_after = |hours: u64| {
        let ledger = node.view().ledger;
        let now_ms = ledger.job(job).unwrap().submitted_wall_ms + hours * HOUR_MS;
        skipped::warning_at(&ledger, ledger.schedule("sync").unwrap(), now_ms).is_some()
    };
    assert!(!warns_after(5));
    assert!(warns_after(6), "a timeout does not end a job that never starts");
    node.assign(job);
    assert!(!warns_after(6));
}

#[tokio::test]
async fn a_status_names_a_few_schedules_and_only_those_that_the_caller_sees() {
    let (app, node) = start();
    for number in 0..8 {
        let name = format!("s{number}");
        begin(&app, &node, &name, json!({"class": "echo"})).await;
        fire(&node, &name);
    }
    let shown = warnings(&app).await;
    assert_eq!(shown.as_array().unwrap().len(), 6);
    assert!(shown[5]["text"].as_str().unwrap().starts_with("8 schedules in all"), "{shown}");
    let seen = skipped::all(&node.view().ledger, |schedule| schedule.spec.name == "s7");
    assert_eq!(seen.len(), 1);
}
