//! A retry of a cancelled chunk waits for the result that says which items have finished.

use std::time::Duration;

use chunk::{Item, ItemEnd, Plan, Record};
use http_service::GuardedService;
use protocol::{Command, FailureReason, JobId, Outcome};
use serde_json::json;
use system::clock::wall_ms;

use super::fake_node::{FakeNode, start};
use super::{Answer, JSON, call};

const WAYS: [&str; 3] = ["/jobs/JOB/retry", "/jobs/retry?state=cancelled", "/batches/BATCH/retry"];

/// A running job with three items, which has been cancelled.
struct Cancelled {
    app: GuardedService,
    node: FakeNode,
    job: JobId,
    batch: String,
}

impl Cancelled {
    /// `label` makes it a chunk.
    async fn new(label: &str, ago_ms: u64) -> Self {
        let (app, node) = start();
        node.set_wall_ms(wall_ms() - ago_ms);
        node.change_other(|other| other.running = 1);
        let items = (1..=3).map(|number| Item { number, ..Item::default() }).collect();
        let payload = Plan { items, ..Plan::default() }.payload();
        let jobs = json!([{"class": "sh", "payload": payload, "labels": {label: "3"}, "kill_grace": "30m"}]);
        let made = call(&app, "POST /api/v1/jobs/batch", &[JSON], jobs.to_string()).await.json();
        let job = made["ids"][0].as_str().unwrap().parse().unwrap();
        node.assign(job);
        node.apply(vec![Command::Cancel { job }]);
        Self { app, node, job, batch: made["batch"].as_str().unwrap().to_string() }
    }

    async fn retry(&self, way: &str) -> Answer {
        let path = way.replace("JOB", &self.job.to_string()).replace("BATCH", &self.batch);
        call(&self.app, &format!("POST /api/v1{path}"), &[("idempotency-key", "k")], "").await
    }

    /// The node reports that the first item has succeeded.
    fn report(&self) {
        let output = Record { number: 1, end: ItemEnd::Succeeded, ..Record::default() }.to_bytes().into();
        self.node
            .finish(self.job, Outcome { output, ..Outcome::failure(FailureReason::Signal, String::new()) });
    }

    fn repeated_items(&self) -> Vec<u32> {
        let newest = self.node.view().ledger.newest(None).next().unwrap();
        assert_eq!(newest.spec.extensions.retry_of, Some(self.job));
        Plan::parse(&newest.spec.payload).unwrap().items.iter().map(|item| item.number).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn each_way_of_retrying_waits_for_the_result() {
    for way in WAYS {
        let chunk = Cancelled::new(chunk::LABEL, 0).await;
        let report = async {
            // The paused clock advances only when the request waits.
            tokio::time::sleep(Duration::from_millis(1_500)).await;
            chunk.report();
        };
        let (answer, ()) = tokio::join!(chunk.retry(way), report);
        assert!(answer.status.is_success(), "{way}: {}", answer.text());
        assert_eq!(chunk.repeated_items(), [2, 3], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn during_a_long_grace_a_retry_is_refused_and_can_be_repeated() {
    for way in WAYS {
        let chunk = Cancelled::new(chunk::LABEL, 600_000).await;
        let refused = chunk.retry(way).await;
        assert_eq!(refused.problem(), (409, "stopping".into()), "{way}");
        assert_eq!((&refused.json()["accepted"], refused.header("retry-after")), (&json!(false), "1"));
        chunk.report();
        chunk.retry(way).await;
        assert_eq!(chunk.repeated_items(), [2, 3], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_goes_on_if_no_result_is_to_be_expected() {
    let lost = Cancelled::new(chunk::LABEL, 0).await;
    lost.node.change_other(|other| other.alive = false);
    let never_started = Cancelled::new(chunk::LABEL, 0).await;
    never_started.node.change_other(|other| other.running = 0);
    let overdue = Cancelled::new(chunk::LABEL, 3_600_000).await;
    let no_chunk = Cancelled::new("other", 0).await;
    for job in [lost, never_started, overdue, no_chunk] {
        job.retry(WAYS[0]).await;
        assert_eq!(job.repeated_items(), [1, 2, 3]);
    }
}
