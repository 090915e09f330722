//! Fields that programs add by themselves: who submits a job, and from which environment.

use axum::body::Body;
use protocol::level::{CLIENT_FIELDS_LEVEL, EXCLUDE_LEVEL};
use protocol::{FailureReason, Outcome};
use serde_json::{Value, json};

use super::{JSON, call, get, submit};
use crate::tests::fake_node::{start, start_at_level};

fn ids(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|job| job["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_job_shows_its_user_and_is_found_by_it() {
    let (app, _) = start();
    let mut jobs = Vec::new();
    for user in ["anna", "bert", ""] {
        let job = submit(&app, &json!({"class": "echo", "user": user}).to_string()).await.json();
        assert_eq!(job["user"].as_str().unwrap_or_default(), user);
        jobs.push(job["id"].as_str().unwrap().to_string());
    }
    let list = get(&app, "/api/v1/jobs?user=anna").await.json();
    assert_eq!((ids(&list), &list["items"][0]["user"]), (vec![jobs[0].as_str()], &json!("anna")));
    assert_eq!(ids(&get(&app, "/api/v1/jobs?user=").await.json()), [jobs[2].as_str()], "jobs of nobody");
    let cancelled = call(&app, "POST /api/v1/jobs/cancel?user=bert", &[], Body::empty()).await.json();
    assert_eq!(cancelled["ids"], json!([jobs[1]]));
    let long = submit(&app, &json!({"class": "echo", "user": "x".repeat(201)}).to_string()).await;
    assert_eq!(
        (long.problem(), &long.json()["errors"][0]["field"]),
        ((422, "invalid".into()), &json!("user"))
    );
}

#[tokio::test]
async fn a_request_that_another_user_repeats_is_the_same_request() {
    let (app, _) = start();
    type Wrapper = fn(Value) -> Value;
    let cases: [(&str, Wrapper); 3] = [
        ("/api/v1/jobs", |job: Value| job),
        ("/api/v1/jobs/batch", |job: Value| json!([job])),
        ("/api/v1/jobs/batch", |job: Value| json!({"jobs": [{"class": "echo"}], "final": job})),
    ];
    for (path, body) in cases {
        let key = format!("{path} {}", body(Value::Null));
        let headers = [JSON, ("idempotency-key", key.as_str())];
        let send =
            async |job: Value| call(&app, &format!("POST {path}"), &headers, body(job).to_string()).await;
        let first = send(json!({"class": "echo", "user": "anna", "home": "node"})).await;
        let second =
            send(json!({"class": "echo", "user": "bert", "client_env": {"VIRTUAL_ENV": "/srv/venv"}})).await;
        assert_eq!((first.status.as_u16(), second.status.as_u16()), (201, 200), "{}", second.text());
        assert_eq!(second.header("idempotent-replayed"), "true");
        let other = send(json!({"class": "hash"})).await;
        assert_eq!(other.problem(), (422, "key-reused".into()));
    }
}

#[tokio::test]
async fn while_some_nodes_do_not_know_the_fields_they_are_left_out() {
    let (app, _) = start_at_level(CLIENT_FIELDS_LEVEL - 1);
    let job =
        || json!({"class": "echo", "user": "anna", "client_env": {"VIRTUAL_ENV": "/srv"}, "home": "node"});
    let submitted = submit(&app, &job().to_string()).await;
    let id = submitted.json()["id"].as_str().unwrap().to_string();
    let batch = call(&app, "POST /api/v1/jobs/batch", &[JSON], json!([job()]).to_string()).await;
    let in_batch = batch.json()["ids"][0].as_str().unwrap().to_string();
    for id in [id, in_batch] {
        let fields = get(&app, &format!("/api/v1/jobs/{id}/fields")).await.json();
        assert_eq!(fields, json!({"class": "echo"}));
    }
    let schedule = json!({"name": "a", "cron": "@daily", "job": job()});
    let made = call(&app, "POST /api/v1/schedules", &[JSON], schedule.to_string()).await;
    assert_eq!((made.status.as_u16(), &made.json()["job"]), (201, &json!({"class": "echo"})));
}

#[tokio::test]
async fn the_patterns_of_exclude_are_kept_once_all_nodes_know_them() {
    for (level, kept) in [(EXCLUDE_LEVEL - 1, Value::Null), (EXCLUDE_LEVEL, json!([".git"]))] {
        let (app, _) = start_at_level(level);
        let job = submit(&app, &json!({"class": "sh", "exclude": [".git"]}).to_string()).await;
        assert_eq!((job.status.as_u16(), &job.json()["exclude"]), (201, &kept));
        let steps = json!([{"name": "one", "class": "sh", "exclude": [".git"]}]);
        let schedule = json!({"name": "a", "cron": "@daily", "pipeline": {"steps": steps}});
        let made = call(&app, "POST /api/v1/schedules", &[JSON], schedule.to_string()).await;
        assert_eq!((made.status.as_u16(), &made.json()["pipeline"]["steps"][0]["exclude"]), (201, &kept));
    }
}

#[tokio::test]
async fn a_compact_chunk_is_refused_until_all_nodes_can_run_it() {
    let payload = format!("{}item 1\nformat 2\n", chunk::FIRST_LINE);
    let batch = json!([{"class": "sh", "payload": payload}]).to_string();
    for (level, status) in [(chunk::compact::LEVEL - 1, 422), (chunk::compact::LEVEL, 201)] {
        let (app, _) = start_at_level(level);
        let answer = call(&app, "POST /api/v1/jobs/batch", &[JSON], batch.clone()).await;
        assert_eq!(answer.status.as_u16(), status, "{}", answer.text());
    }
}

#[tokio::test]
async fn a_retry_keeps_the_user_unless_it_names_another() {
    let (app, node) = start();
    let failed = async || {
        let job =
            submit(&app, &json!({"class": "echo", "user": "anna", "max_attempts": 1}).to_string()).await;
        let id = job.json()["id"].as_str().unwrap().to_string();
        node.assign(id.parse().unwrap());
        node.finish(id.parse().unwrap(), Outcome::failure(FailureReason::Exit, "exit code 1".to_string()));
        id
    };
    let user = async |id: &Value| {
        get(&app, &format!("/api/v1/jobs/{}", id.as_str().unwrap())).await.json()["user"].clone()
    };
    let (first, second, third) = (failed().await, failed().await, failed().await);
    let same = call(&app, &format!("POST /api/v1/jobs/{first}/retry"), &[JSON], Body::empty()).await.json();
    assert_eq!(same["user"], "anna");
    let bert = json!({"user": "bert"}).to_string();
    let other = call(&app, &format!("POST /api/v1/jobs/{second}/retry"), &[JSON], bert.clone()).await.json();
    assert_eq!(other["user"], "bert");
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let ignored = call(&app, &format!("POST /api/v1/jobs/{second}/retry"), &form, "user=x").await.json();
    assert_eq!(ignored["user"], "anna");
    let path = "POST /api/v1/jobs/retry?user=anna&state=failed&limit=1";
    let bulk = call(&app, path, &[JSON], bert).await.json();
    assert_eq!(user(&bulk["ids"][0]).await, "bert");
    let wrong = json!({"payload": "x"}).to_string();
    let wrong = call(&app, &format!("POST /api/v1/jobs/{third}/retry"), &[JSON], wrong).await;
    assert_eq!(
        (wrong.problem(), &wrong.json()["errors"][0]["field"]),
        ((422, "invalid".into()), &json!("payload"))
    );
}

#[tokio::test]
async fn the_id_of_a_folder_is_left_out_until_all_nodes_know_it() {
    use protocol::workdir_id::{FileSystem, LEVEL, SeenFolder, WorkdirId};

    let (app, _) = start_at_level(LEVEL - 1);
    let folder =
        SeenFolder { machine: "a".into(), file_system: FileSystem::Local, inode: 7, kernel_stamp: 1 };
    let id = WorkdirId::new("/code", "a".into(), folder).text();
    let job = submit(&app, &json!({"class": "sh", "workdir": "/code", "workdir_id": id}).to_string()).await;
    assert_eq!(job.status.as_u16(), 201, "{}", job.text());
    let fields = get(&app, &format!("/api/v1/jobs/{}/fields", job.json()["id"].as_str().unwrap())).await;
    assert_eq!(fields.json(), json!({"class": "sh", "workdir": "/code"}));
}
