//! The series over time, compared with counts that the test makes from the records of the jobs.

use serde_json::{Value, json};
use tests::client::id;
use tests::{Cluster, Plan, eventually};

fn ms(time: &Value) -> Option<u64> {
    text::parse_time(time.as_str()?)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

async fn get(cluster: &Cluster, k: usize, path: &str) -> Option<Value> {
    cluster.get(k, &format!("/api/v1{path}")).await.filter(|(status, _)| *status == 200).map(|(_, body)| body)
}

/// Checks one step, from `from_ms` to `to_ms`.
fn assert_step(step: &Value, jobs: &[Value], from_ms: u64, to_ms: u64) {
    let is_within = |time: &Value| ms(time).is_some_and(|ms| (from_ms..to_ms).contains(&ms));
    let overlap = |begin: &Value, end: &Value| {
        ms(end).unwrap_or(to_ms).min(to_ms).saturating_sub(ms(begin).expect("a time").max(from_ms))
    };
    let (mut waiting_ms, mut running_ms, mut waits) = (0, 0, Vec::new());
    for job in jobs {
        let mut waits_from = Some(&job["submitted_at"]);
        for attempt in list(&job["attempts"]) {
            let end = if attempt["state"] == "superseded" { job } else { attempt };
            waiting_ms += waits_from.map_or(0, |from| overlap(from, &attempt["started_at"]));
            running_ms += overlap(&attempt["started_at"], &end["finished_at"]);
            waits_from = (attempt["state"] == "lost").then(|| &attempt["finished_at"]);
        }
        waiting_ms += waits_from.map_or(0, |from| overlap(from, &job["finished_at"]));
        if is_within(&job["started_at"]) {
            waits.extend(ms(&job["started_at"]).zip(ms(&job["submitted_at"])).map(|(end, from)| end - from));
        }
    }
    for state in ["succeeded", "failed", "cancelled"] {
        let ended = jobs.iter().filter(|job| job["state"] == state && is_within(&job["finished_at"]));
        assert_eq!(step[state], ended.count(), "{state} in {step}");
    }
    assert_eq!(
        [&step["waiting_ms"], &step["running_ms"], &step["started"]],
        [&json!(waiting_ms), &json!(running_ms), &json!(waits.len())],
        "{step}"
    );
    waits.sort_unstable();
    let median_ms = waits.get(waits.len().saturating_sub(1) / 2).copied();
    match (step["wait_median_ms"].as_u64(), median_ms) {
        (Some(told), Some(counted)) => {
            assert!(told.abs_diff(counted) * 100 <= counted * 7, "{counted}: {step}")
        }
        (told, counted) => assert_eq!(told, counted),
    }
}

/// Checks all ranges at every node against the same records. No job may change meanwhile.
async fn assert_right(cluster: &Cluster, ended: usize) -> Value {
    let mut last = Value::Null;
    let jobs = eventually("the jobs have ended", async || {
        let page = get(cluster, 1, "/jobs?limit=500").await.filter(|page| page["next"].is_null())?;
        let jobs = list(&page["items"]).to_vec();
        (jobs.iter().filter(|job| !job["finished_at"].is_null()).count() == ended).then_some(jobs)
    })
    .await;
    for k in cluster.all() {
        for (range, steps) in [("1h", 60), ("6h", 72), ("24h", 72), ("7d", 84)] {
            let series = eventually("the node has counted all", async || {
                let series = get(cluster, k, &format!("/series?range={range}")).await?;
                (series["as_of"] == ended.to_string().as_str() && series["incomplete"].is_null())
                    .then_some(series)
            })
            .await;
            let (step_ms, now_ms) =
                (series["step_ms"].as_u64().expect("a step"), ms(&series["to"]).expect("now"));
            assert_eq!(list(&series["items"]).len(), steps);
            for step in list(&series["items"]) {
                let from_ms = ms(&step["at"]).expect("a time");
                assert_step(step, &jobs, from_ms, now_ms.min(from_ms + step_ms));
            }
            last = series;
        }
    }
    last
}

#[tokio::test]
async fn series_equal_the_records_on_every_node_over_a_change_of_leader_and_a_restart() {
    let mut cluster = Cluster::start(Plan::of(3).slots(2).flag(crate::history::HELD)).await;
    let client = cluster.client(1);
    // These two stay: one waits, and one is cancelled while it waits.
    client.submit(&json!({"class": "nobody"})).await;
    let cancelled = client.submit(&json!({"class": "nobody"})).await;
    cluster.post(1, &format!("/api/v1/jobs/{}/cancel", id(&cancelled)), &json!({})).await.expect("an answer");
    client.run(&json!({"class": "sh", "payload": "exit 1", "max_attempts": 1})).await;
    assert_right(&cluster, 2).await;

    let leader = cluster.leader().await;
    let jobs = vec![json!({"class": "sleep", "payload": "0.3"}); 30];
    let (status, accepted) =
        cluster.post(leader, "/api/v1/jobs/batch", &json!(jobs)).await.expect("an answer");
    assert_eq!(status, 201, "{accepted}");
    cluster.kill(leader);
    for job in list(&accepted["ids"]) {
        client.ended(job.as_str().expect("an id")).await;
    }
    cluster.restart(leader);
    cluster.whole().await;
    let series = assert_right(&cluster, 32).await;
    let leaders = list(&series["leaders"]);
    assert!(leaders.len() >= 2 && leaders[0]["name"] != leaders[1]["name"], "{leaders:?}");

    cluster.all().for_each(|k| cluster.kill(k));
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    assert_right(&cluster, 32).await;
    assert_eq!(cluster.get(1, "/api/v1/series?range=8d").await.expect("an answer").0, 422);
}

#[tokio::test]
async fn steps_whose_jobs_were_deleted_are_left_out() {
    let cluster = Cluster::start(Plan::of(1).settings("[retention]\ncount = 3\n")).await;
    let (client, echo) = (cluster.client(1), json!({"class": "echo"}));
    client.run(&echo).await;
    assert_eq!(get(&cluster, 1, "/series").await.map(|series| list(&series["items"]).len()), Some(60));
    let mut ends = Vec::new();
    for _ in 0..5 {
        ends.push(ms(&client.run(&echo).await["finished_at"]));
    }
    let series = eventually("jobs are deleted", async || {
        get(&cluster, 1, "/series").await.filter(|series| series["incomplete"] == "retention")
    })
    .await;
    assert!(list(&series["items"]).iter().all(|step| ms(&step["at"]) > ends[0]), "{series}");
}
