//! Jobs that start later, and jobs that expire, on real nodes.

use jiff::Timestamp;
use serde_json::{Value, json};
use tests::client::{id, job};
use tests::{Clocks, Cluster, Plan, eventually, understudy};

fn with(mut job: Value, more: &Value) -> Value {
    let fields = job.as_object_mut().expect("an object");
    fields.extend(more.as_object().expect("an object").clone());
    job
}

#[tokio::test]
async fn a_delayed_job_starts_after_its_time_although_the_leader_is_killed() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(cluster.all().filter(|k| *k != leader));
    let delayed = client.submit(&with(job("echo", "later"), &json!({"delay": "6s"}))).await;
    let start = delayed["not_before"].as_str().expect("a time");
    assert_eq!((&delayed["state"], &delayed["started_at"]), (&json!("scheduled"), &Value::Null), "{delayed}");
    assert!(delayed["text"].as_str().is_some_and(|text| text.starts_with("starts at ")), "{delayed}");
    cluster.kill(leader);
    let ended = client.ended(id(&delayed)).await;
    assert_eq!((&ended["state"], &ended["result"]["output"]), (&json!("succeeded"), &json!("later")));
    // Both times have the same form, so their texts have the order of the times.
    assert!(ended["started_at"].as_str().expect("a time") >= start, "it was to start at {start}: {ended}");
}

/// How long a job took, and how long ago it ended, in seconds.
fn taken_and_ago_s(job: &Value) -> (f64, f64) {
    let time = |name: &str| -> Timestamp { job[name].as_str().expect("a time").parse().expect("a time") };
    let (started, finished) = (time("started_at"), time("finished_at"));
    let seconds = |from: Timestamp, to: Timestamp| to.duration_since(from).as_secs_f64();
    (seconds(started, finished), seconds(finished, Timestamp::now()))
}

#[tokio::test]
async fn jobs_have_the_right_times_again_after_a_clock_that_was_ahead_is_corrected() {
    let clocks = Clocks::new(1);
    clocks.set_ahead(1, 3 * 3_600);
    let cluster = Cluster::start(clocks.of(Plan::of(1))).await;
    let client = cluster.client(1);
    let early = client.run(&job("echo", "early")).await;
    assert!(taken_and_ago_s(&early).1 < -10_000.0, "the clock is ahead: {early}");
    clocks.set_ahead(1, 0);
    let late = eventually("the cluster follows its clock", async || {
        let late = client.run(&job("sleep", "0.5")).await;
        // A job that runs during the correction has begun by the wrong clock.
        let (taken_s, ago_s) = taken_and_ago_s(&late);
        (ago_s > -1.0 && taken_s > -10_000.0).then_some(late)
    })
    .await;
    let (taken_s, _) = taken_and_ago_s(&late);
    assert!(taken_s >= 0.4, "it began and ended at times of their own: {late}");
    let (_, jobs) = cluster.get(1, "/api/v1/jobs?limit=500").await.expect("a list");
    let jobs = jobs["items"].as_array().expect("jobs");
    assert_eq!((id(&jobs[0]), id(jobs.last().expect("a job"))), (id(&late), id(&early)), "in their order");
}

#[tokio::test]
async fn an_expired_job_has_failed_and_never_ran() {
    let cluster = Cluster::start(Plan::of(1).slots(1)).await;
    let client = cluster.client(1);
    let running = client.submit(&with(job("sleep", "600"), &json!({"expires": "5s"}))).await;
    eventually("the only slot is in use", async || {
        (client.get_job(id(&running)).await["state"] == "running").then_some(())
    })
    .await;
    let waiting = client.submit(&with(job("echo", "late"), &json!({"expires": "5s"}))).await;
    let ended = client.ended(id(&waiting)).await;
    assert_eq!((&ended["state"], &ended["reason"]), (&json!("failed"), &json!("expired")), "{ended}");
    assert_eq!(ended["attempts"], json!([]));
    assert!(ended["finished_at"].as_str() >= ended["expires"].as_str(), "{ended}");
    assert_eq!(client.get_job(id(&running)).await["state"], "running", "it began in time");
    let server = cluster.node(1).url();
    let typed = ["--verbose", "--server", &server, "submit", "echo", "x", "--in", "1h", "--expires", "2h"];
    let told = understudy().args(typed).output().expect("it runs");
    let notice = String::from_utf8_lossy(&told.stderr).into_owned();
    assert!(told.status.success() && notice.starts_with("scheduled, starts "), "{notice}");
    let printed = String::from_utf8_lossy(&told.stdout).into_owned();
    assert_eq!(client.get_job(printed.trim()).await["state"], "scheduled", "only the id is data");
}
