//! Answers wait briefly for a node whose first reports are incomplete.

use std::time::Duration;

use protocol::{Load, NodeLoad, Offer};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::fake_node::{FakeNode, start_at_level};
use super::{JSON, call, get};

/// Returns the answer to a request that comes before `n2` has told its name, as a node does that has just joined.
async fn before_the_name(node: &FakeNode, request: impl Future<Output = Value>) -> Value {
    node.change_other(|other| other.offer.remove_names());
    let report = async {
        sleep(Duration::from_millis(protocol::limits::REPORT_MS)).await;
        node.change_other(|other| other.offer.set_name("n2".into()));
    };
    tokio::join!(request, report).0
}

#[tokio::test(start_paused = true)]
async fn the_status_waits_for_the_whole_report_of_a_new_node() {
    let (app, node) = start_at_level(protocol::LEVEL);
    let status = before_the_name(&node, async { get(&app, "/api/v1/status").await.json() }).await;
    assert_eq!(status["nodes"][1]["reported"], true);

    let (app, node) = start_at_level(protocol::LEVEL);
    let whole = node.view().roster[1].clone();
    node.change_other(|other| (other.alive, other.level, other.load) = (false, None, Load::default()));
    let first_report = async {
        sleep(Duration::from_millis(protocol::limits::REPORT_MS)).await;
        node.change_other(|other| *other = whole);
    };
    let (status, ()) = tokio::join!(get(&app, "/api/v1/status"), first_report);
    assert_eq!(status.json()["nodes"][1]["reported"], true, "before its first report, it is not alive");
}

#[tokio::test(start_paused = true)]
async fn a_job_for_a_new_node_gets_no_warning() {
    let (app, node) = start_at_level(protocol::LEVEL);
    let job = r#"{"class":"echo","nodes":["n2"]}"#;
    let accepted =
        before_the_name(&node, async { call(&app, "POST /api/v1/jobs", &[JSON], job).await.json() }).await;
    assert_eq!((accepted["state"].as_str(), accepted.get("warning")), (Some("queued"), None));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_never_reports_delays_one_answer_and_no_job_that_another_could_run() {
    let (app, node) = start_at_level(protocol::LEVEL);
    node.change_other(|other| {
        *other = NodeLoad { level: None, load: Load::default(), offer: Offer::default(), ..other.clone() };
    });
    let began = Instant::now();
    call(&app, "POST /api/v1/jobs", &[JSON], r#"{"class":"echo"}"#).await;
    assert_eq!(get(&app, "/api/v1/status").await.json()["nodes"][1]["reported"], false);
    assert_eq!(Instant::now(), began);
    get(&app, "/api/v1/nodes").await;
    let after_first = Instant::now();
    get(&app, "/api/v1/nodes").await;
    assert!(after_first > began && Instant::now() == after_first);
}
