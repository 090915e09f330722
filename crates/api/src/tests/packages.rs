//! The field `packages`: its passwords, its size, the cache and its warnings.

use axum::body::Body;
use http_service::GuardedService;
use protocol::{FailureReason, JobId, Outcome, packages};
use serde_json::{Value, json};

use super::fake_node::{FakeNode, start, start_at_level, start_with_history};
use super::{Answer, JSON, call, get};

const INDEX: &str = "--index-url https://ann:s3cret@host/simple";
const SCRIPT: &str = "# /// script\n# dependencies = ['a']\n# ///\nimport a\n";

/// `line` is the method and the path below `/api/v1`.
async fn send(app: &GuardedService, line: &str, body: &Value) -> Answer {
    call(app, &line.replacen(' ', " /api/v1", 1), &[JSON], body.to_string()).await
}

async fn accepted(app: &GuardedService, line: &str, body: &Value) -> Value {
    let answer = send(app, line, body).await;
    assert!(answer.status.is_success(), "{line}: {}", answer.text());
    answer.json()
}

fn id(text: &Value) -> JobId {
    text.as_str().unwrap().parse().unwrap()
}

fn fail(node: &FakeNode, job: JobId) {
    node.assign(job);
    node.finish(job, Outcome::failure(FailureReason::Exit, "exit code 1".into()));
}

fn requirements(node: &FakeNode, job: JobId) -> String {
    node.view().ledger.spec(job).unwrap().extensions.packages.as_ref().unwrap().requirements.clone()
}

/// The texts of the warnings with this code.
fn warned<'a>(answer: &'a Value, code: &str) -> Vec<&'a str> {
    let all = answer["warnings"].as_array().into_iter().flatten();
    all.filter(|warning| warning["code"] == code).map(|warning| warning["text"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn no_answer_has_the_password_but_a_retry_does() {
    let (app, node) = start();
    let lines = json!([INDEX, "a==1", "b @ https://host/b.whl?token=s3cret"]);
    let job = json!({"class": "sh", "max_attempts": 1, "packages": lines});
    let first = accepted(&app, "POST /jobs", &job).await;
    assert_eq!(first["packages"], "a==1, b");
    let old = id(&first["id"]);
    fail(&node, old);
    let retry = accepted(&app, &format!("POST /jobs/{old}/resubmit"), &json!({"timeout": "1s"})).await;
    assert!(requirements(&node, id(&retry["id"])).starts_with(INDEX));

    let mut said = vec![first.to_string(), retry.to_string(), format!("{:?}", node.view().ledger.spec(old))];
    for path in ["", "/fields", "/why"].map(|rest| format!("/api/v1/jobs/{old}{rest}")) {
        said.push(get(&app, &path).await.text());
    }
    said.push(get(&app, "/api/v1/jobs").await.text());
    let wrong = json!({"class": "sh", "packages": [format!("{INDEX} --pre")]});
    said.push(send(&app, "POST /jobs", &wrong).await.text());
    assert!(!said.concat().contains("s3cret"), "{said:?}");

    let copy = get(&app, &format!("/api/v1/jobs/{old}/fields")).await.json();
    let refused = send(&app, "POST /jobs", &copy).await;
    assert!(refused.text().contains("give the whole address again"), "{}", refused.text());
}

#[tokio::test]
async fn a_schedule_that_is_sent_back_keeps_its_passwords_for_their_own_hosts() {
    let lines = [INDEX, "--find-links https://host/f?one", "--find-links https://host/f?two"];
    let step = json!({"class": "sh", "packages": lines, "name": "fit"});
    for (definition, place) in [
        (json!({"cron": "@daily", "job": {"class": "sh", "packages": lines}}), "/job"),
        (json!({"cron": "@daily", "pipeline": {"steps": [step]}}), "/pipeline/steps/0"),
    ] {
        let (app, node) = start();
        let mut shown = accepted(&app, "PUT /schedules/a", &definition).await;
        assert!(!shown.to_string().contains("s3cret"), "{shown}");
        let sent = shown.pointer_mut(&format!("{place}/packages/requirements")).unwrap();
        sent.as_array_mut().unwrap().push(json!("a==1"));
        accepted(&app, "PUT /schedules/a", &shown).await;
        let stored = node.view().ledger.schedule("a").unwrap().spec.jobs()[0].extensions.packages.clone();
        assert_eq!(stored.unwrap().requirements, lines.join("\n") + "\na==1\n");

        let moved = serde_json::from_str(&shown.to_string().replace("@host", "@other")).unwrap();
        assert_eq!(send(&app, "PUT /schedules/a", &moved).await.status, 422);
    }
}

#[tokio::test]
async fn packages_are_refused_until_all_nodes_are_updated() {
    let (app, _) = start_at_level(packages::LEVEL - 1);
    let job = json!({"class": "sh", "packages": "a"});
    let steps = json!({"steps": [{"name": "a", "class": "sh", "packages": "a"}]});
    for (line, body) in [
        ("POST /jobs", job.clone()),
        ("POST /jobs/batch", json!({"common": job, "jobs": [{}]})),
        ("POST /pipelines", steps.clone()),
        ("POST /pipelines?dry_run=1", steps.clone()),
        ("PUT /schedules/a", json!({"cron": "@daily", "job": job})),
        ("PUT /schedules/a", json!({"cron": "@daily", "pipeline": steps})),
    ] {
        let refused = send(&app, line, &body).await.json();
        let detail = refused["detail"].as_str().unwrap_or_default();
        assert!(detail.ends_with("packages works only after all nodes are updated"), "{line}: {refused}");
        assert_eq!(refused["errors"].as_array().unwrap().len(), 1, "{line}: {refused}");
    }
}

#[tokio::test]
async fn a_retry_of_a_batch_holds_new_packages_once_and_refuses_too_many_copies() {
    let (app, node) = start();
    let batch = json!({"common": {"class": "sh", "max_attempts": 1}, "jobs": vec![json!({}); 600]});
    let batch = accepted(&app, "POST /jobs/batch", &batch).await;
    let path = format!("/batches/{}", batch["batch"].as_str().unwrap());
    let cancelled = call(&app, &format!("POST /api/v1{path}/cancel"), &[], Body::empty()).await;
    assert!(cancelled.status.is_success(), "{}", cancelled.text());
    let line = format!("POST {path}/resubmit");
    let refused = send(&app, &line, &json!({"packages": "a".repeat(1_000_000)})).await;
    assert!(refused.text().contains("--no-hashes"), "{}", refused.text());

    let round = accepted(&app, &line, &json!({"packages": "a".repeat(100_000)})).await;
    let view = node.view();
    let ids = round["ids"].as_array().unwrap();
    let specs = ids.iter().map(|job| view.ledger.job(id(job)).unwrap().spec.clone()).collect();
    let written = protocol::Batch { first: id(&ids[0]), specs, key: None, fingerprint: [0; 32] };
    assert!(protocol::codec::encode(&written).len() < 200_000);
}

#[tokio::test]
async fn the_cache_compares_the_packages_and_not_the_environment_of_the_client() {
    let folder = tempfile::TempDir::new().unwrap();
    let (app, node) = start_with_history(folder.path(), 1).await;
    let job = |packages: &str, environment: &str| {
        let variables = json!({"VIRTUAL_ENV": environment, protocol::submit::PACKAGES_VARIABLE: environment});
        json!({"class": "sh", "cache": true, "packages": packages, "client_env": variables})
    };
    let first = accepted(&app, "POST /jobs", &job("a==1", "/one")).await;
    node.run(id(&first["id"]), b"out");
    let again = accepted(&app, "POST /jobs", &job("a==1 # pinned", "/two")).await;
    assert_eq!((&again["answered_by"], &again["warnings"]), (&first["id"], &Value::Null));
    assert_eq!(accepted(&app, "POST /jobs", &job("a==2", "/one")).await["state"], "queued");
}

#[tokio::test]
async fn a_block_that_is_not_followed_gets_one_warning_for_a_request() {
    let (app, _) = start();
    let job = json!({"class": "python", "payload": SCRIPT});
    let by_uv = format!("#!/usr/bin/env -S uv run --script\n{SCRIPT}");
    for (line, body, count) in [
        ("POST /jobs", job.clone(), 1),
        ("POST /jobs/batch", json!([{"class": "python"}, job, job]), 1),
        ("PUT /schedules/a", json!({"cron": "@daily", "job": job}), 1),
        ("POST /jobs", json!({"class": "python", "payload": SCRIPT, "packages": "a"}), 0),
        ("POST /jobs", json!({"class": "python", "payload": by_uv}), 0),
    ] {
        let answer = accepted(&app, line, &body).await;
        let texts = warned(&answer, "packages-ignored");
        assert_eq!(texts.len(), count, "{line} {body}");
        assert!(texts.iter().all(|text| text.contains("--packages SCRIPT")), "{texts:?}");
    }
}

#[tokio::test]
async fn an_open_version_gets_a_warning_only_if_several_nodes_may_install_it() {
    let job = json!({"class": "sh", "packages": [INDEX, "a==1", "b>=2"]});
    let two = |job: &Value| json!({"common": job, "jobs": [{}, {}]});
    let step = json!({"name": "a", "class": "sh", "packages": "b>=2", "each": ["1", "2"]});
    let function =
        json!({"class": "python", "packages": {"requirements": "b>=2", "preferred_python": "3.12"}});
    for (line, body, other_has_uv, count) in [
        ("POST /jobs/batch", two(&job), true, 1),
        ("POST /pipelines", json!({"steps": [step]}), true, 1),
        ("PUT /schedules/a", json!({"cron": "@daily", "job": job}), true, 1),
        ("POST /jobs", job.clone(), true, 0),
        ("POST /jobs/batch", two(&job), false, 0),
        ("POST /jobs/batch", two(&json!({"class": "sh", "packages": "a==1"})), true, 0),
        ("POST /jobs/batch", two(&function), true, 0),
    ] {
        let (app, node) = start();
        node.change_other(|other| other.offer.set_uv(other_has_uv));
        let answer = accepted(&app, line, &body).await;
        let texts = warned(&answer, "packages-unpinned");
        assert_eq!(texts.len(), count, "{line} {body}");
        assert!(texts.iter().all(|text| text.contains("`b>=2`") && text.contains("pip freeze")), "{texts:?}");
    }
}
