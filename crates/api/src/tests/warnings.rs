//! Warnings in answers, and the retries that keep the order of jobs instead of warning.

use axum::body::Body;
use bytes::Bytes;
use http_service::GuardedService;
use protocol::{Boot, Command, FailureReason, JobId, JobState, Outcome};
use serde_json::{Value, json};

use super::fake_node::{FakeNode, start, start_at_level, start_with_history};
use super::{JSON, call, get};

async fn post(app: &GuardedService, path: &str, body: Value) -> Value {
    let answer = call(app, &format!("POST /api/v1{path}"), &[JSON], body.to_string()).await;
    assert!(answer.status.is_success(), "{path}: {}", answer.text());
    answer.json()
}

fn id(text: &Value) -> JobId {
    text.as_str().unwrap().parse().unwrap()
}

fn ids(answer: &Value) -> Vec<JobId> {
    answer["ids"].as_array().unwrap().iter().map(id).collect()
}

fn codes(answer: &Value) -> Vec<&str> {
    let warnings = answer["warnings"].as_array().into_iter().flatten();
    warnings.map(|warning| warning["code"].as_str().unwrap()).collect()
}

fn fail(node: &FakeNode, job: JobId) {
    node.assign(job);
    node.finish(job, Outcome::failure(FailureReason::Exit, "exit code 1".into()));
}

fn parents(node: &FakeNode, job: JobId) -> Vec<JobId> {
    node.view().ledger.spec(job).unwrap().extensions.after.iter().map(|parent| parent.job).collect()
}

/// A build that has failed or was cancelled, and the job that has failed because it was to publish it.
async fn failed_build(app: &GuardedService, node: &FakeNode, is_cancelled: bool) -> [JobId; 2] {
    let build =
        id(&post(app, "/jobs", json!({"class": "echo", "max_attempts": 1, "labels": {"a": "build"}})).await
            ["id"]);
    let publish = json!({"class": "echo", "after": [build.to_string()], "labels": {"a": "publish"}});
    let publish = id(&post(app, "/jobs", publish).await["id"]);
    if is_cancelled {
        node.apply(vec![Command::Cancel { job: build }]);
    } else {
        fail(node, build);
    }
    node.apply(vec![Command::Ready { job: publish }]);
    assert_eq!(node.view().ledger.state(publish), Some(JobState::Failed));
    [build, publish]
}

#[tokio::test]
async fn a_retry_of_all_failed_jobs_keeps_their_order_also_over_several_calls() {
    for limit in [1, 100] {
        let (app, node) = start();
        failed_build(&app, &node, false).await;
        let mut made = Vec::new();
        let mut after = String::new();
        loop {
            let line = format!("POST /api/v1/jobs/retry?state=failed&limit={limit}{after}");
            let answer = call(&app, &line, &[("idempotency-key", "k")], Body::empty()).await.json();
            assert_eq!(codes(&answer), [""; 0]);
            made.extend(ids(&answer));
            let Some(next) = answer["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        assert_eq!(made.len(), 2);
        assert_eq!(parents(&node, made[1]), [made[0]]);
    }
}

#[tokio::test]
async fn a_retry_by_filter_takes_no_dependent_that_is_not_selected() {
    let (app, node) = start();
    failed_build(&app, &node, false).await;
    let build = ids(&post(&app, "/jobs/retry?label=a=build", json!({})).await);
    assert_eq!(build.len(), 1);
    let publish = post(&app, "/jobs/retry?label=a=publish", json!({})).await;
    assert_eq!((parents(&node, ids(&publish)[0]), codes(&publish)), (build, vec![]));
}

#[tokio::test]
async fn a_retry_of_all_failed_jobs_starts_none_whose_parent_is_cancelled() {
    let (app, node) = start();
    let [build, _] = failed_build(&app, &node, true).await;
    let made = ids(&post(&app, "/jobs/retry?state=failed", json!({})).await);
    assert_eq!(parents(&node, made[0]), [build]);
}

#[tokio::test]
async fn a_retry_by_filter_skips_a_job_that_was_retried_by_its_id_unless_it_asks_for_it() {
    for limit in [1, 100] {
        let folder = tempfile::tempdir().unwrap();
        let (app, node) = start_with_history(folder.path(), 100).await;
        let [build, _] = failed_build(&app, &node, false).await;
        let again = id(&post(&app, &format!("/jobs/{build}/retry"), json!({})).await["id"]);
        let made = ids(&post(&app, &format!("/jobs/retry?state=failed&limit={limit}"), json!({})).await);
        assert_eq!(made.len(), 1);
        assert_eq!(parents(&node, made[0]), [again]);
        assert_eq!(ids(&post(&app, "/jobs/resubmit?state=failed", json!({"timeout": "1m"})).await), []);
        let query = if limit == 1 { format!("id={build}") } else { "state=failed&retried=true".into() };
        assert_eq!(ids(&post(&app, &format!("/jobs/retry?{query}"), json!({})).await).len(), 1);
    }
}

#[tokio::test]
async fn a_change_by_filter_warns_of_the_dependents_that_it_skips() {
    let (app, node) = start();
    failed_build(&app, &node, false).await;
    for (filter, made, expected) in [
        ("reason=dependency", 0, vec!["retry-skipped"]),
        ("state=failed", 2, vec![]),
        ("reason=dependency", 0, vec![]),
    ] {
        let answer = post(&app, &format!("/jobs/resubmit?{filter}"), json!({"timeout": "1m"})).await;
        assert_eq!((ids(&answer).len(), codes(&answer)), (made, expected), "{filter}");
    }
}

#[tokio::test]
async fn a_named_job_goes_without_its_parent_only_with_a_warning_or_on_request() {
    let (app, node) = start();
    let [build, publish] = failed_build(&app, &node, false).await;
    let warned = post(&app, &format!("/jobs/{publish}/retry"), json!({})).await;
    assert_eq!((&warned["state"], codes(&warned)), (&json!("queued"), vec!["retry-without-parent"]));
    let asked = post(&app, &format!("/jobs/{publish}/resubmit?dependents=0"), json!({})).await;
    assert_eq!((&asked["state"], codes(&asked)), (&json!("queued"), vec![]));
    let again = id(&post(&app, &format!("/jobs/{build}/retry"), json!({})).await["id"]);
    let waiting = post(&app, &format!("/jobs/{publish}/retry"), json!({})).await;
    assert_eq!((parents(&node, id(&waiting["id"])), codes(&waiting)), (vec![again], vec![]));
}

#[tokio::test]
async fn a_retry_keeps_a_time_that_is_still_to_come() {
    let (app, node) = start();
    let at = text::text_of_time(system::clock::wall_ms() + 3_600_000);
    for (field, value, state) in [("run_at", at.as_str(), "scheduled"), ("delay", "1h", "queued")] {
        let job = id(&post(&app, "/jobs", json!({"class": "echo", field: value})).await["id"]);
        node.apply(vec![Command::Cancel { job }]);
        assert_eq!(post(&app, &format!("/jobs/{job}/retry"), json!({})).await["state"], state);
    }
}

#[tokio::test]
async fn a_warning_is_stored_with_its_job_once_all_nodes_can_read_it() {
    for (level, stored) in [(3, vec![]), (4, vec!["files-ignored"])] {
        let (app, _) = start_at_level(level);
        let answer = post(&app, "/jobs", json!({"class": "echo", "files": {"a": ""}})).await;
        assert_eq!(codes(&answer), ["files-ignored"]);
        assert_eq!(codes(&get(&app, &format!("/api/v1/jobs/{}", id(&answer["id"]))).await.json()), stored);
    }
}

#[tokio::test]
async fn a_cache_hit_says_what_was_not_compared() {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), 100).await;
    let plain = json!({"class": "sleep", "cache": true, "client_env": {"VIRTUAL_ENV": "/one"}});
    let other_environment = json!({"class": "sleep", "cache": true, "client_env": {"VIRTUAL_ENV": "/two"}});
    let in_folder = json!({"class": "sleep", "cache": true, "workdir": "/srv"});
    for job in [&plain, &in_folder] {
        let first = post(&app, "/jobs", job.clone()).await;
        assert_eq!(codes(&first), [""; 0]);
        node.run(id(&first["id"]), b"done");
    }
    for (job, expected) in
        [(plain, vec![]), (other_environment, vec!["cache-environment"]), (in_folder, vec!["cache-workdir"])]
    {
        let hit = post(&app, "/jobs", job).await;
        assert_eq!((hit["answered_by"].is_string(), codes(&hit)), (true, expected));
    }
}

#[tokio::test]
async fn a_result_that_was_made_with_other_packages_answers_no_job() {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), 100).await;
    let job =
        |sum: &str| json!({"class": "sleep", "cache": true, "client_env": {"_UNDERSTUDY_PACKAGES": sum}});
    node.run(id(&post(&app, "/jobs", job("1")).await["id"]), b"done");
    for (job, is_hit) in
        [(job("1"), true), (json!({"class": "sleep", "cache": true}), true), (job("2"), false)]
    {
        assert_eq!(post(&app, "/jobs", job).await["answered_by"].is_string(), is_hit);
    }
}

#[tokio::test]
async fn a_result_of_an_environment_with_unknown_packages_answers_no_job_that_names_them() {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), 100).await;
    let job = |name: &str, variables: &Value| json!({"class": "sleep", "args": [name], "cache": true, "max_attempts": 1, "client_env": variables});
    let is_hit = async |job: Value| post(&app, "/jobs", job).await["answered_by"].is_string();
    let of_0_5_0 = json!({"VIRTUAL_ENV": "/env"});
    let with_sum = json!({"VIRTUAL_ENV": "/env", "_UNDERSTUDY_PACKAGES": "1"});
    for (name, variables, expected) in [("old", &of_0_5_0, false), ("outside", &json!({}), true)] {
        node.run(id(&post(&app, "/jobs", job(name, variables)).await["id"]), b"done");
        assert!(is_hit(job(name, variables)).await);
        assert_eq!(is_hit(job(name, &with_sum)).await, expected, "{name}");
    }

    let failed = id(&post(&app, "/jobs", job("retried", &with_sum)).await["id"]);
    fail(&node, failed);
    node.run(id(&post(&app, &format!("/jobs/{failed}/retry"), json!({})).await["id"]), b"done");
    assert!(is_hit(job("retried", &of_0_5_0)).await);
    assert!(!is_hit(job("retried", &with_sum)).await);
}

/// A batch in which one job has succeeded, one has failed, and then the final job has succeeded.
async fn partial_batch(app: &GuardedService, node: &FakeNode) -> JobId {
    let job = json!({"class": "echo", "max_attempts": 1});
    let answer = post(app, "/jobs/batch", json!({"jobs": [job, job], "final": {"class": "echo"}})).await;
    node.run(ids(&answer)[0], b"1");
    fail(node, ids(&answer)[1]);
    node.run(id(&answer["final"]), b"sum");
    id(&answer["batch"])
}

#[tokio::test]
async fn a_final_job_that_lacks_retried_results_is_named_until_it_runs_again() {
    let (app, node) = start();
    let batch = partial_batch(&app, &node).await;
    let summary = async || get(&app, &format!("/api/v1/batches/{batch}/summary")).await.json();
    assert_eq!(codes(&summary().await), [""; 0]);
    let retried = post(&app, &format!("/batches/{batch}/retry"), json!({})).await;
    assert_eq!(codes(&retried), ["stale-final"]);
    node.run(ids(&retried)[0], b"2");
    assert_eq!(codes(&summary().await), ["stale-final"]);
    let again = post(&app, &format!("/batches/{batch}/retry?final=1"), json!({})).await;
    assert_eq!((ids(&again), codes(&again)), (vec![], vec![]));
    node.run(id(&again["final"]), b"whole sum");
    assert_eq!(codes(&summary().await), [""; 0]);
    node.view().ledger.check();
}

#[tokio::test]
async fn below_its_level_a_final_job_succeeds_only_once() {
    let (app, node) = start_at_level(3);
    let batch = partial_batch(&app, &node).await;
    let refused =
        call(&app, &format!("POST /api/v1/batches/{batch}/retry?final=1"), &[], Body::empty()).await;
    assert_eq!(refused.problem().0, 422);
}

#[tokio::test]
async fn other_code_for_a_part_of_a_batch_warns_and_more_time_does_not() {
    for (change, expected) in
        [(json!({"payload": "new"}), vec!["mixed-results"]), (json!({"timeout": "1h"}), vec![])]
    {
        let (app, node) = start();
        let batch = partial_batch(&app, &node).await;
        assert_eq!(codes(&post(&app, &format!("/batches/{batch}/resubmit?final=1"), change).await), expected);
    }
}

#[tokio::test]
async fn another_input_warns_only_if_a_successful_job_had_the_old_one() {
    for (input, expected) in [("shared", vec!["mixed-results"]), ("second", vec![])] {
        let (app, node) = start();
        let job =
            |own: &str| json!({"class": "sh", "max_attempts": 1, "files": {"shared": "YQ==", own: "YQ=="}});
        let jobs = ids(&post(&app, "/jobs/batch", json!([job("first"), job("second")])).await);
        node.run(jobs[0], b"1");
        fail(&node, jobs[1]);
        let answer =
            post(&app, &format!("/jobs/{}/resubmit", jobs[1]), json!({"files": {input: "Yg=="}})).await;
        let mut found = codes(&answer);
        // The fake node does not have the class.
        found.retain(|code| *code != "unsatisfiable");
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn a_success_after_a_failure_in_the_same_folder_warns_unless_attempts_were_chosen() {
    for (attempts, expected) in [(3, vec!["repeated-in-workdir"]), (5, vec![])] {
        let (app, node) = start();
        let job =
            id(&post(&app, "/jobs", json!({"class": "sleep", "workdir": "/srv", "max_attempts": attempts}))
                .await["id"]);
        fail(&node, job);
        // The fake clock moves by a millisecond with each entry.
        while node.view().ledger.state(job) == Some(JobState::Scheduled) {
            node.apply(vec![Command::Release { job }]);
        }
        let worker = node_services::tests::OTHER;
        let outcome = Outcome::success(Bytes::new()).into();
        node.apply(vec![
            Command::Assign { job, attempt: 2, node: worker, boot: Boot(1) },
            Command::Finish { job, attempt: 2, node: worker, outcome },
        ]);
        assert_eq!(codes(&get(&app, &format!("/api/v1/jobs/{job}")).await.json()), expected);
    }
}

#[tokio::test]
async fn a_requeue_warns_of_a_checkpoint_only_without_a_folder() {
    for (workdir, expected) in [(json!(null), vec!["requeue-loses-files"]), (json!("/srv"), vec![])] {
        let (app, node) = start();
        let job =
            id(&post(&app, "/jobs", json!({"class": "sleep", "kill_grace": "1m", "workdir": workdir})).await
                ["id"]);
        node.assign(job);
        assert_eq!(codes(&post(&app, &format!("/jobs/{job}/requeue"), json!({})).await), expected);
    }
}

#[tokio::test]
async fn a_run_by_hand_beside_an_open_job_of_the_schedule_warns() {
    let (app, _) = start();
    post(&app, "/schedules", json!({"name": "a", "cron": "@daily", "job": {"class": "echo"}})).await;
    assert_eq!(codes(&post(&app, "/schedules/a/run", json!({})).await), [""; 0]);
    assert_eq!(codes(&post(&app, "/schedules/a/run", json!({})).await), ["schedule-overlap"]);
}

#[tokio::test]
async fn a_job_with_stored_results_says_until_when_they_are_kept() {
    let (app, node) = start();
    let job = node.accept(1, "sleep", b"");
    let file = protocol::StoredFile {
        name: "a".into(),
        kind: protocol::FileKind::Plain,
        sum: protocol::FileSum([1; 32]),
        bytes: 1,
    };
    node.assign(job);
    node.finish(job, Outcome { stored_files: vec![file], ..Outcome::success(Bytes::new()) });
    let shown = get(&app, &format!("/api/v1/jobs/{job}")).await.json();
    assert_eq!(
        (&shown["finished_at"].as_str().unwrap()[..10], &shown["files_kept_until"].as_str().unwrap()[..10]),
        ("2023-11-14", "2023-11-21")
    );
}

#[tokio::test]
async fn inputs_from_jobs_with_one_output_get_a_warning_unless_it_is_left_out_or_a_folder() {
    let (app, _node) = start();
    let has_warning = |answer: Value| codes(&answer).contains(&"same-output");
    for (outputs, pattern, expected) in [
        (["a.json", "a.json"], None, true),
        (["a.json", "a.json"], Some("*.{csv,json}"), true),
        (["out/a.json", "out/a.json"], Some("out/"), true),
        (["a.json", "a.json"], Some("*.csv"), false),
        (["a.json", "b.json"], None, false),
        (["*.json", "*.json"], None, false),
        (["out/", "out"], None, false),
        (["lr0.1", "lr0.1"], None, false),
        (["a.zarr", "a.zarr"], Some("a.zarr/"), false),
    ] {
        let jobs = outputs.map(|name| json!({"class": "sh", "outputs": [name]}));
        let sweep = post(&app, "/jobs/batch", json!({"name": "sweep", "jobs": jobs})).await;
        let source = |job: &Value| json!({"job": job, "pattern": pattern});
        let [one, other] = [0, 1].map(|index| source(&sweep["ids"][index]));
        for (sources, expected) in [
            (json!([source(&sweep["batch"])]), expected),
            (json!([one, other]), expected),
            (json!([one, one]), false),
        ] {
            let answer = post(&app, "/jobs", json!({"class": "sh", "input_from": sources})).await;
            assert_eq!(has_warning(answer), expected, "{outputs:?} {sources}");
        }
    }
    for (output, expected) in [("a.json", true), ("{}.json", false)] {
        let fit = json!({"name": "fit", "class": "sh", "each": ["1", "2"], "outputs": [output]});
        let steps = json!([fit, {"name": "sum", "class": "sh", "needs": ["fit"]}]);
        assert_eq!(has_warning(post(&app, "/pipelines", json!({"steps": steps})).await), expected);
    }
}

#[tokio::test]
async fn jobs_that_may_write_one_file_at_once_get_a_warning() {
    let (app, _node) = start();
    let turns = json!({"limits": {"key": "k", "concurrency": 1}});
    for (first, second, expected) in [
        (json!({}), json!({}), true),
        (json!({}), turns.clone(), true),
        (turns.clone(), turns, false),
        (json!({}), json!({"workdir": "/other"}), false),
        (json!({}), json!({"outputs": ["b.json"]}), false),
        (json!({"outputs": ["out", "*.json"]}), json!({"outputs": ["out", "*.json"]}), false),
        (json!({"outputs": ["{a,b}.pt"]}), json!({"outputs": ["{a,b}.pt"]}), false),
        (json!({"outputs": ["a-{}.json"]}), json!({"outputs": ["a-{}.json"]}), true),
        (json!({"ref": "first"}), json!({"after": ["#first"]}), false),
        (json!({"nodes": ["a"]}), json!({"nodes": ["b"]}), false),
    ] {
        let common = json!({"class": "sh", "workdir": "/srv", "outputs": ["a.json"]});
        let batch = json!({"common": common, "jobs": [first, second]});
        let answer = post(&app, "/jobs/batch", batch.clone()).await;
        assert_eq!(codes(&answer).contains(&"same-output"), expected, "{batch}");
    }
    let row = json!({"class": "sh", "workdir": "/srv", "outputs": ["a.json"], "labels": {"columns": "x,y", "x": "1", "y": "2"}});
    let answer = post(&app, "/jobs/batch", json!({"common": row, "jobs": [{}, {}]})).await;
    assert!(answer.to_string().contains("as in a-{x}-{y}.json"), "{answer}");
}

fn succeed(node: &FakeNode, job: JobId) {
    node.assign(job);
    node.finish(job, Outcome::success(Bytes::new()));
}

#[tokio::test]
async fn a_forced_retry_is_made_once_and_names_the_dependents() {
    let (app, node) = start();
    let jobs = json!([{"ref": "frame"}, {"after": ["#frame"]}, {}]);
    let batch =
        post(&app, "/jobs/batch", json!({"name": "shot", "common": {"class": "echo"}, "jobs": jobs})).await;
    let [frame, film, other] = ids(&batch)[..] else { panic!("{batch}") };
    succeed(&node, frame);
    node.apply(vec![Command::Ready { job: film }]);
    succeed(&node, film);
    let force = async |job: JobId, key| {
        call(&app, &format!("POST /api/v1/jobs/{job}/retry?force=1"), &[("idempotency-key", key)], "").await
    };
    let new_frame = force(frame, "a").await.json();
    assert_eq!((&new_frame["batch"], codes(&new_frame)), (&batch["batch"], vec!["stale-dependents"]));
    assert_eq!(force(frame, "a").await.json()["id"], new_frame["id"]);
    assert!(force(frame, "b").await.text().contains(new_frame["id"].as_str().unwrap()));
    assert_eq!(force(other, "c").await.status, 409, "it is open");
    assert_eq!(get(&app, &format!("/api/v1/jobs/{frame}")).await.json()["retried_as"], new_frame["id"]);

    let new_film = force(film, "d").await.json();
    assert_eq!((parents(&node, id(&new_film["id"])), codes(&new_film)), (vec![id(&new_frame["id"])], vec![]));
}

#[tokio::test]
async fn a_dependent_that_is_forced_too_gets_no_warning() {
    let (app, node) = start();
    let frame = id(&post(&app, "/jobs", json!({"class": "echo"})).await["id"]);
    succeed(&node, frame);
    let film = id(&post(&app, "/jobs", json!({"class": "echo", "after": [frame.to_string()]})).await["id"]);
    post(&app, &format!("/jobs/{film}/cancel"), json!({})).await;
    let other = id(&post(&app, "/jobs", json!({"class": "echo", "after": [frame.to_string()]})).await["id"]);
    let new_frame = post(&app, &format!("/jobs/{frame}/retry?force=1&following={other}"), json!({})).await;
    assert_eq!(codes(&new_frame), [""; 0]);
    let new_film = post(&app, &format!("/jobs/{film}/retry?force=1"), json!({})).await;
    assert_eq!(parents(&node, id(&new_film["id"])), [id(&new_frame["id"])]);
}

#[tokio::test]
async fn a_forced_retry_is_refused_until_all_nodes_are_updated() {
    let (app, node) = start_at_level(6);
    let job = id(&post(&app, "/jobs", json!({"class": "echo"})).await["id"]);
    succeed(&node, job);
    let refused = call(&app, &format!("POST /api/v1/jobs/{job}/retry?force=1"), &[], "").await;
    assert!(
        refused.status == 422 && refused.text().contains("after all nodes are updated"),
        "{}",
        refused.text()
    );
}
