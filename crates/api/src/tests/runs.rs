//! What follows from the runs of a job: whose they are, and which one a retry waits for.

use http_service::{GuardedService, TokenList};
use master::Ledger;
use protocol::{Command, JobId};
use serde_json::{Value, json};

use super::fake_node::{FakeNode, start};
use super::{JSON, call};

fn id(job: &Value) -> JobId {
    job.as_str().unwrap().parse().unwrap()
}

fn token(name: &str) -> String {
    format!("{name:-<32}")
}

/// Sends a request with the token of this person. `line` is `METHOD PATH`.
async fn ask(app: &GuardedService, name: &str, line: &str, body: Value) -> Value {
    let bearer = format!("Bearer {}", token(name));
    let line = line.replacen(' ', " /api/v1", 1);
    let answer = call(app, &line, &[JSON, ("authorization", &bearer)], body.to_string()).await;
    assert!(answer.status.is_success(), "{line}: {}", answer.text());
    answer.json()
}

/// Makes a job as the admin, and cancels it.
async fn cancelled(app: &GuardedService, node: &FakeNode, line: &str, body: Value) -> Value {
    let job = ask(app, "ops", line, body).await["id"].clone();
    node.apply(vec![Command::Cancel { job: id(&job) }]);
    job
}

#[tokio::test]
async fn the_role_own_is_told_of_no_run_of_somebody_else() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{}\nanna own {}\n", token("ops"), token("anna"))).unwrap();
    let mut settings = node_services::tests::settings(false, None);
    settings.security.tokens = Some(TokenList::of_server(file.path()).unwrap());
    let (client, node) = node_services::tests::start(settings, Ledger::new(), None, protocol::LEVEL);
    let app = crate::service(client, |_| axum::Router::new());
    let mut runs =
        vec![cancelled(&app, &node, "POST /jobs", json!({"class": "echo", "submitter": "bert"})).await];
    for submitter in ["anna", "anna", "bert"] {
        let line = format!("POST /jobs/{}/resubmit", id(runs.last().unwrap()));
        runs.push(cancelled(&app, &node, &line, json!({"submitter": submitter})).await);
    }
    let shown = async |name: &str, run: &Value| {
        let job = ask(&app, name, &format!("GET /jobs/{}", id(run)), Value::Null).await;
        json!([job["first_run"], job["retried_as"]])
    };
    assert_eq!(shown("ops", &runs[2]).await, json!([runs[0], runs[3]]));
    assert_eq!(shown("anna", &runs[1]).await, json!([null, runs[2]]));
    assert_eq!(shown("anna", &runs[2]).await, json!([runs[1], null]));
    let retries = ask(&app, "anna", &format!("GET /jobs/{}/retries", id(&runs[2])), Value::Null).await;
    assert_eq!(retries["ids"], json!([]));
}

#[tokio::test]
async fn a_retry_waits_for_the_newest_run_of_a_source_and_of_a_parent_outside_its_batch() {
    let (app, node) = start();
    let post = async |path: &str, body: Value| {
        let answer = call(&app, &format!("POST /api/v1{path}"), &[JSON], body.to_string()).await;
        assert!(answer.status.is_success(), "{path}: {}", answer.text());
        answer.json()
    };
    let parent = post("/jobs", json!({"class": "sh", "outputs": ["a"]})).await["id"].clone();
    let batch = post("/jobs/batch", json!([{"class": "echo", "after": [parent]}])).await;
    let reader = post("/jobs", json!({"class": "sh", "input_from": [{"job": parent}]})).await;
    node.apply(vec![Command::Cancel { job: id(&parent) }]);
    node.apply([&batch["ids"][0], &reader["id"]].map(|job| Command::Ready { job: id(job) }).into());
    let again = post(&format!("/jobs/{}/retry", id(&parent)), json!({})).await;
    let round = post(&format!("/batches/{}/retry", id(&batch["batch"])), json!({})).await;
    let reader = post(&format!("/jobs/{}/retry", id(&reader["id"])), json!({})).await;
    for job in [&round["ids"][0], &reader["id"]] {
        let job = node.view().ledger.job(id(job)).unwrap();
        let parents: Vec<JobId> = job.spec.extensions.after.iter().map(|parent| parent.job).collect();
        assert_eq!((job.state.name(), parents), ("blocked", vec![id(&again["id"])]));
    }
}
