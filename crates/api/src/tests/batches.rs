//! `POST /jobs/batch`, and `/batches`.

use axum::http::StatusCode;
use http_service::GuardedService;

use protocol::{FailureReason, JobId, Outcome, Refusal};
use serde_json::{Value, json};

use super::{Answer, JSON, call, get};
use crate::tests::fake_node::{FakeNode, start, start_with_history};

const LINES: (&str, &str) = ("content-type", "application/x-ndjson");
const TWO: &str = "{\"class\":\"echo\",\"payload\":\"a\"}\n\n{\"class\":\"hash\",\"payload\":\"b\"}\n";

async fn batch(app: &GuardedService, header: (&str, &str), body: &str) -> Answer {
    call(app, "POST /api/v1/jobs/batch", &[header], body.to_string()).await
}

#[tokio::test]
async fn lines_a_list_and_an_object_are_the_same_batch_and_its_jobs_are_there_in_order() {
    let (app, _node) = start();
    let list = r#"[{"class":"echo","payload":"a"},{"class":"hash","payload":"b"}]"#;
    for (header, body) in
        [(LINES, TWO.to_string()), (JSON, list.to_string()), (JSON, format!("{{\"jobs\":{list}}}"))]
    {
        let answer = batch(&app, header, &body).await;
        assert_eq!(answer.status, StatusCode::CREATED, "{}", answer.text());
        let ids = answer.json()["ids"].as_array().unwrap().clone();
        assert_eq!(ids.len(), 2);
        for (id, (class, payload)) in ids.iter().zip([("echo", "a"), ("hash", "b")]) {
            let path = format!("/api/v1/jobs/{}", id.as_str().unwrap());
            assert_eq!(get(&app, &path).await.json()["class"], class);
            assert_eq!(get(&app, &format!("{path}/payload")).await.text(), payload);
        }
    }
}

#[tokio::test]
async fn one_bad_job_refuses_all_and_each_fault_names_its_place() {
    let (app, _node) = start();
    let answer = batch(&app, JSON, r#"[{"class":"echo"},{"class":"echo","timeout":7},3]"#).await;
    assert_eq!(answer.problem(), (422, "invalid".into()));
    let fields: Vec<String> = answer.json()["errors"]
        .as_array()
        .unwrap()
        .iter()
        .map(|e| e["field"].as_str().unwrap().into())
        .collect();
    assert_eq!(fields, ["[1].timeout", "[2]"]);
    assert_eq!(answer.json()["accepted"], false);
    assert!(get(&app, "/api/v1/jobs").await.json()["items"].as_array().unwrap().is_empty());
}

#[tokio::test]
async fn what_is_no_batch_is_refused_in_words() {
    let (app, _node) = start();
    let many = "{\"class\":\"echo\"}\n".repeat(10_001);
    for (header, body, field) in [
        (JSON, "[]", "jobs"),
        (LINES, "\n", "jobs"),
        (LINES, many.as_str(), "jobs"),
        (JSON, r#"{"jobs":7}"#, "jobs"),
        (JSON, "7", "body"),
        (JSON, r#"{"jobs":[{"class":"echo"}],"final":{}}"#, "final.class"),
        (JSON, r#"{"jobs":[{"class":"echo"}],"final":{"class":"echo","after":[]}}"#, "final.after"),
        (JSON, r#"{"jobs":[{"class":"echo"}],"name":7}"#, "name"),
        (JSON, r#"{"jobs":[{"class":"echo"}],"webhook":"http://localhost"}"#, "webhook"),
        (("content-type", "text/plain"), "x", "Content-Type"),
    ] {
        let answer = batch(&app, header, body).await;
        assert_eq!(answer.status, StatusCode::UNPROCESSABLE_ENTITY, "{body:.40}: {}", answer.text());
        assert_eq!(answer.json()["errors"][0]["field"], field, "{body:.40}");
    }
}

#[tokio::test]
async fn a_batch_has_one_key_and_a_repeat_makes_nothing_new() {
    let (app, _node) = start();
    let key = ("idempotency-key", "nightly");
    let first = call(&app, "POST /api/v1/jobs/batch", &[LINES, key], TWO).await;
    let again = call(&app, "POST /api/v1/jobs/batch", &[LINES, key], TWO).await;
    assert_eq!((first.status, again.status), (StatusCode::CREATED, StatusCode::OK));
    assert_eq!(again.header("idempotent-replayed"), "true");
    assert_eq!(first.json()["ids"], again.json()["ids"]);
    let other = call(&app, "POST /api/v1/jobs/batch", &[LINES, key], "{\"class\":\"echo\"}").await;
    assert_eq!(other.problem(), (422, "key-reused".into()));
}

/// A graph: `b` after `a`, then the final job.
const GRAPH: &str = r##"{"name": "import", "jobs": [{"class": "echo", "ref": "a", "max_attempts": 1},
    {"class": "echo", "after": ["#a"], "max_attempts": 1}, {"class": "echo"}],
    "final": {"on": "succeeded", "class": "hash", "max_attempts": 1}}"##;

fn id(value: &Value) -> JobId {
    value.as_str().unwrap().parse().unwrap()
}

async fn post(app: &GuardedService, path: &str) -> Answer {
    call(app, &format!("POST /api/v1/batches/{path}"), &[], String::new()).await
}

/// Ends a job that is queued.
fn end(node: &FakeNode, job: &Value, succeeds: bool) {
    node.assign(id(job));
    let failure = || Outcome::failure(FailureReason::Exit, "bad".into());
    node.finish(id(job), if succeeds { Outcome::success("".into()) } else { failure() });
}

#[tokio::test]
async fn a_batch_is_shown_with_its_counts_and_listed_newest_first() {
    let (app, node) = start();
    let made = batch(&app, JSON, GRAPH).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text());
    let made = made.json();
    let path = format!("/api/v1/batches/{}", made["batch"].as_str().unwrap());
    let shown = get(&app, &path).await.json();
    assert_eq!(
        (&shown["name"], &shown["state"], &shown["total"]),
        (&json!("import"), &json!("running"), &json!(3))
    );
    assert_eq!((&shown["counts"]["queued"], &shown["counts"]["blocked"]), (&json!(2), &json!(1)));
    let last = json!({"id": made["final"], "on": "succeeded", "state": "blocked"});
    assert_eq!(
        (&shown["final"], &shown["finished_at"], &shown["progress"]),
        (&last, &Value::Null, &json!(0.0))
    );
    let job = get(&app, &format!("/api/v1/jobs/{}", made["final"].as_str().unwrap())).await.json();
    assert_eq!((&job["batch"], &job["after"][0]["job"]), (&made["batch"], &made["batch"]));

    end(&node, &made["ids"][2], true);
    assert_eq!(get(&app, &path).await.json()["progress"], 0.333);
    let other = batch(&app, LINES, TWO).await.json();
    let page = get(&app, "/api/v1/batches?limit=1").await.json();
    assert_eq!((&page["items"][0]["id"], page["items"].as_array().unwrap().len()), (&other["batch"], 1));
    let next = format!("/api/v1/batches?after={}", page["next"].as_str().unwrap());
    let page = get(&app, &next).await.json();
    assert_eq!((&page["items"][0]["id"], &page["next"]), (&made["batch"], &Value::Null));
    let listed = get(&app, &format!("/api/v1/jobs?batch={}", made["batch"].as_str().unwrap())).await.json();
    assert_eq!(listed["items"].as_array().unwrap().len(), 4);
    assert_eq!(get(&app, "/api/v1/jobs?batch=x").await.problem(), (422, "invalid".into()));
}

#[tokio::test]
async fn a_retry_repeats_the_graph_and_the_final_job_once() {
    let (app, node) = start();
    let made = batch(&app, JSON, GRAPH).await.json();
    let name = made["batch"].as_str().unwrap();
    assert_eq!(post(&app, &format!("{name}/retry")).await.problem(), (409, "batch-open".into()));
    end(&node, &made["ids"][0], false);
    end(&node, &made["ids"][2], true);
    node.apply(vec![protocol::Command::Ready { job: id(&made["ids"][1]) }]);
    let shown = get(&app, &format!("/api/v1/batches/{name}?wait=5s")).await.json();
    assert_eq!((&shown["state"], &shown["counts"]["failed"]), (&json!("failed"), &json!(2)));
    assert_eq!(shown["final"]["state"], "failed");

    let key = ("idempotency-key", "again");
    let retry = format!("POST /api/v1/batches/{name}/retry");
    let (first, again) = (call(&app, &retry, &[key], "").await, call(&app, &retry, &[key], "").await);
    assert_eq!((first.status, again.status), (StatusCode::CREATED, StatusCode::OK), "{}", first.text());
    let mut next = first.json();
    // No node has the class. Only the first answer says so.
    assert_eq!(next.as_object_mut().unwrap().remove("warnings").unwrap()[0]["code"], "unsatisfiable");
    assert_eq!((&next, &next["round"], next["ids"].as_array().unwrap().len()), (&again.json(), &json!(2), 2));
    let child = get(&app, &format!("/api/v1/jobs/{}", next["ids"][1].as_str().unwrap())).await.json();
    assert_eq!((&child["retry_of"], &child["after"][0]["job"]), (&made["ids"][1], &next["ids"][0]));
    end(&node, &next["ids"][0], true);
    node.apply(vec![protocol::Command::Ready { job: id(&next["ids"][1]) }]);
    end(&node, &next["ids"][1], true);
    end(&node, &next["final"], true);
    let shown = get(&app, &format!("/api/v1/batches/{name}")).await.json();
    assert_eq!(
        (&shown["state"], &shown["round"], &shown["progress"]),
        (&json!("succeeded"), &json!(2), &json!(1.0))
    );
    assert_eq!(post(&app, &format!("{name}/retry")).await.problem(), (409, "ended".into()));
    assert_eq!(post(&app, &format!("{name}/cancel")).await.problem(), (409, "ended".into()));
}

#[tokio::test]
async fn a_cancel_can_be_repeated_and_an_unknown_batch_says_so() {
    let (app, _node) = start();
    let made = batch(&app, JSON, GRAPH).await.json();
    let path = format!("{}/cancel", made["batch"].as_str().unwrap());
    for _ in 0..2 {
        let cancelled = post(&app, &path).await;
        assert_eq!(cancelled.status, StatusCode::OK, "{}", cancelled.text());
        assert_eq!(cancelled.json()["counts"]["cancelled"], 3);
    }
    let unknown = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
    for verb in ["cancel", "retry"] {
        assert_eq!(post(&app, &format!("{unknown}/{verb}")).await.problem(), (404, "not-found".into()));
    }
    assert_eq!(get(&app, &format!("/api/v1/batches/{unknown}")).await.problem(), (404, "not-found".into()));
}

#[tokio::test]
async fn a_wait_for_a_batch_ends_with_it() {
    let (app, node) = start();
    let made = batch(&app, LINES, TWO).await.json();
    let path = format!("/api/v1/batches/{}?wait=60s", made["batch"].as_str().unwrap());
    let ending = async {
        tokio::task::yield_now().await;
        made["ids"].as_array().unwrap().iter().for_each(|job| end(&node, job, true));
    };
    let (shown, ()) = tokio::join!(get(&app, &path), ending);
    assert_eq!(shown.json()["state"], "succeeded");
    node.refuse(Refusal::BatchOpen { batch: id(&made["batch"]) });
    let retry = format!("{}/retry", made["batch"].as_str().unwrap());
    assert_eq!(post(&app, &retry).await.problem(), (409, "ended".into()), "nothing is left to retry");
}

/// One member of each object in a list.
fn each(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[name].clone()).collect()
}

#[tokio::test]
async fn a_summary_has_the_newest_job_of_each_item_in_its_place_also_from_history() {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), 1).await;
    let made = batch(&app, JSON, GRAPH).await.json();
    let name = made["batch"].as_str().unwrap();
    let summary =
        async |query: &str| get(&app, &format!("/api/v1/batches/{name}/summary{query}")).await.json();
    end(&node, &made["ids"][0], false);
    end(&node, &made["ids"][2], true);
    node.apply(vec![protocol::Command::Ready { job: id(&made["ids"][1]) }]);
    let ended = summary("").await;
    assert_eq!(each(&ended["parts"], "state"), json!(["failed", "failed", "succeeded", "failed"]), "{ended}");
    assert_eq!(json!([&ended["counts"]["failed"], &ended["not_started"]]), json!([3, 2]));
    assert_eq!(
        json!([each(&ended["nodes"], "succeeded"), each(&ended["nodes"], "failed")]),
        json!([[1], [1]])
    );

    let next = post(&app, &format!("{name}/retry")).await.json();
    node.assign(id(&next["ids"][0]));
    let again = summary("?stale=1").await;
    let jobs = json!([&next["ids"][0], &next["ids"][1], &made["ids"][2], &next["final"]]);
    assert_eq!((each(&again["parts"], "job"), &again["counts"]["failed"]), (jobs, &json!(0)));
    assert_eq!(each(&again["steps"], "after"), json!([[], [0], [], []]));
    assert_eq!(each(&again["running"], "id"), json!([&next["ids"][0]]));
    let coarse = summary("?parts=2&skip=3").await;
    assert_eq!(
        (each(&coarse["parts"], "state"), &coarse["jobs_per_part"]),
        (json!(["running", "blocked"]), &json!(2))
    );
    assert_eq!(each(&coarse["steps"], "position"), json!([3]));
}

#[tokio::test]
async fn batches_are_listed_and_counted_by_state() {
    let (app, _node) = start();
    let (cancelled, open) = (batch(&app, LINES, TWO).await.json(), batch(&app, LINES, TWO).await.json());
    post(&app, &format!("{}/cancel", cancelled["batch"].as_str().unwrap())).await;
    for (state, made) in [("cancelled", cancelled), ("running", open)] {
        let page = get(&app, &format!("/api/v1/batches?state={state}&limit=1")).await.json();
        assert_eq!((each(&page["items"], "id"), &page["next"]), (json!([made["batch"]]), &Value::Null));
        assert_eq!(page["counts"], json!({"running": 1, "succeeded": 0, "failed": 0, "cancelled": 1}));
    }
    assert_eq!(get(&app, "/api/v1/batches?state=queued").await.problem(), (422, "invalid".into()));
}

#[tokio::test]
async fn dependents_are_found_while_they_are_blocked_and_in_history() {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), 1).await;
    let jobs =
        r##"[{"class":"echo","after":["#b"]},{"class":"echo","ref":"b","max_attempts":1},{"class":"echo"}]"##;
    let made = batch(&app, JSON, jobs).await.json();
    let [child, parent, other] = [0, 1, 2].map(|at| &made["ids"][at]);
    let of = async |job: &Value| get(&app, &format!("/api/v1/jobs/{}/dependencies", id(job))).await.json();
    assert_eq!(each(&of(parent).await["dependents"], "state"), json!(["blocked"]));
    end(&node, parent, false);
    node.apply(vec![protocol::Command::Ready { job: id(child) }]);
    end(&node, other, true);
    let found = of(parent).await;
    assert_eq!(
        json!([each(&found["dependents"], "id"), found["dependents_found"], found["complete"]]),
        json!([[child], 1, true])
    );
    assert_eq!(each(&of(child).await["parents"], "id"), json!([parent]));
    assert_eq!(of(other).await["dependents"], json!([]));
}
