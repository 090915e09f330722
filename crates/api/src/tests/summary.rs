//! `GET /jobs/summary`, and the filters that lead to just what a page has shown.

use std::collections::BTreeSet;

use bytes::Bytes;
use http_service::GuardedService;
use protocol::{Command, FailureReason, JobId, Outcome};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{call, get, submit};
use crate::tests::fake_node::{FakeNode, start, start_with_history};

fn ids(items: &Value) -> Vec<String> {
    let id = |job: &Value| job.get("id").unwrap_or(job).as_str().unwrap().to_string();
    items.as_array().unwrap_or_else(|| panic!("{items}")).iter().map(id).collect()
}

async fn queued(app: &GuardedService, class: &str, name: &str) -> JobId {
    let fields = json!({"class": class, "payload": format!("Convert {name}.png"), "max_attempts": 1, "labels": {"of": class}});
    submit(app, &fields.to_string()).await.json()["id"].as_str().unwrap().parse().unwrap()
}

async fn post(app: &GuardedService, path: &str) -> Vec<String> {
    ids(&call(app, &format!("POST /api/v1/jobs{path}"), &[], "").await.json()["ids"])
}

/// Forty jobs, of which thirty end, in another order than they came. Returns those in the order of their ends.
async fn mixed(app: &GuardedService, node: &FakeNode) -> Vec<String> {
    let mut jobs = Vec::new();
    for number in 0..40 {
        jobs.push(
            queued(app, if number % 2 == 0 { "echo" } else { "hash" }, &format!("Ärger{number}")).await,
        );
    }
    let ended: Vec<JobId> = (0..30).map(|turn| jobs[turn * 7 % 30]).collect();
    for (turn, job) in ended.iter().copied().enumerate() {
        // Every second failure prints so much that its row lacks the line.
        let stderr = Bytes::from("progress\n".repeat(turn % 2 * 500) + "Disk is FULL\n");
        let failure = Outcome {
            stderr,
            exit_code: Some(1),
            ..Outcome::failure(FailureReason::Exit, "exit code 1".into())
        };
        match turn % 5 {
            0 => drop(node.apply(vec![Command::Cancel { job }])),
            1 | 2 => {
                node.assign(job);
                node.finish(job, failure);
            }
            _ => node.run(job, b"full of success"),
        }
    }
    jobs[30..33].iter().for_each(|job| node.assign(*job));
    assert_eq!(post(app, &format!("/hold?id={},{}", jobs[35], jobs[36])).await.len(), 2);
    assert_eq!(post(app, &format!("/retry?id={}&id={}&id={}", ended[0], ended[1], ended[27])).await.len(), 3);
    ended.iter().map(ToString::to_string).collect()
}

/// All pages of the groups of these states.
async fn pages(app: &GuardedService, query: &str) -> Vec<String> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let summary = get(app, &format!("/api/v1/jobs/summary?limit=4&{query}{after}")).await.json();
        all.extend(ids(&summary["groups"][0]["items"]));
        let Some(next) = summary["groups"][0]["next"].as_str() else { return all };
        after = format!("&after={next}");
    }
}

async fn agrees_with_the_list(app: &GuardedService, filter: &str) -> u64 {
    let summary = get(app, &format!("/api/v1/jobs/summary?{filter}")).await.json();
    let listed = async |more: &str| {
        ids(&get(app, &format!("/api/v1/jobs?limit=500&{filter}&{more}")).await.json()["items"])
    };
    for (state, count) in summary["counts"].as_object().unwrap_or_else(|| panic!("{summary}")) {
        let (list, paged) =
            (listed(&format!("state={state}")).await, pages(app, &format!("{filter}&state={state}")).await);
        assert_eq!((count, paged.len()), (&json!(list.len()), list.len()), "{filter}: {state}");
        assert_eq!(BTreeSet::from_iter(paged), BTreeSet::from_iter(list), "{filter}: {state}");
    }
    if !filter.contains("retried") {
        assert_eq!(
            summary["groups"][0]["count"],
            listed("state=failed&retried=false").await.len(),
            "{filter}"
        );
    }
    assert_eq!(summary["complete"], true);
    summary["total"].as_u64().unwrap()
}

#[tokio::test]
async fn counts_and_groups_are_those_of_the_list_wherever_the_jobs_are_kept() {
    let folder = TempDir::new().unwrap();
    let (app, node) = start_with_history(folder.path(), 3).await;
    let ended = mixed(&app, &node).await;
    let newest_first: Vec<String> = ended.iter().rev().cloned().collect();
    let mut progress = node.handle.history.now().unwrap().progress();
    // First while most of them are in the backlog, then in the tables.
    for _ in 0..2 {
        assert_eq!(pages(&app, "state=succeeded,failed,cancelled").await, newest_first);
        for (filter, total) in [
            ("", 43),
            ("class=hash&label=of%3Dhash", 22),
            ("retried=false", 40),
            ("retried=true", 3),
            ("held=true", 2),
            ("node=n2", 27),
            ("search=is+full", 12),
            ("search=convert+%C3%A4rger1", 11),
            ("search=success", 0),
            ("reason=exit", 12),
            ("as_of=10", 10),
            (&format!("id={},{}", ended[3], ended[29]), 2),
        ] {
            assert_eq!(agrees_with_the_list(&app, filter).await, total, "{filter}");
        }
        let applied = node.view().ledger.applied();
        progress.wait_for(|progress| progress.applied >= applied).await.unwrap();
    }
    let summary = get(&app, "/api/v1/jobs/summary").await.json();
    let names: Vec<&Value> =
        summary["groups"].as_array().unwrap().iter().map(|group| &group["name"]).collect();
    assert_eq!(names, ["failed", "running", "waiting", "ended"]);
    assert_eq!((&summary["unretried"], &summary["held"]), (&json!(10), &json!(2)));
    assert_eq!(ids(&summary["groups"][0]["items"])[0], ended[26], "the last failure has a retry");
    let second = &summary["groups"][3]["items"][28];
    assert!(second["retried_as"].is_string() && second["cause"]["text"] == "Disk is FULL", "{second}");
    node.apply(vec![Command::Forget { after: 0, upto: 20 }]);
    assert_eq!(agrees_with_the_list(&app, "").await, 23);
}

#[tokio::test]
async fn a_bulk_call_can_leave_out_what_came_after_a_summary() {
    let (app, node) = start();
    let (first, second) = (queued(&app, "echo", "a").await, queued(&app, "echo", "b").await);
    node.assign(first);
    let summary = get(&app, "/api/v1/jobs/summary?state=running").await.json();
    let (rev, start) = (summary["rev"].as_str().unwrap(), summary["start"].as_str().unwrap());
    node.assign(second);
    queued(&app, "echo", "later").await;
    assert_eq!(
        post(&app, &format!("/cancel?state=running&unchanged_since={rev}")).await,
        [first.to_string()]
    );
    assert_eq!(post(&app, &format!("/cancel?class=echo&after={start}")).await, [second.to_string()]);
}

#[tokio::test]
async fn a_filter_that_names_nothing_is_refused() {
    let (app, _node) = start();
    for (query, words) in [
        ("id=", "ids of jobs"),
        ("search=", "1 to 1000 bytes"),
        ("node=n22", "did you mean n2"),
        ("after=o1", "of a group"),
    ] {
        let answer = get(&app, &format!("/api/v1/jobs/summary?{query}")).await;
        assert!(answer.status == 422 && answer.text().contains(words), "{query}: {}", answer.text());
    }
    assert_eq!(call(&app, "POST /api/v1/jobs/cancel?class=echo&id=", &[], "").await.status, 422);
}
