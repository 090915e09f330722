//! Batches in the node's data folder.

use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{answer, id, job};
use tests::eventually;

use crate::jobs::NOBODY;
use crate::node::Writer;

/// A submitted batch.
pub struct SubmittedBatch {
    key: Option<String>,
    request: Value,
    accepted: Value,
}

impl SubmittedBatch {
    pub fn id(&self) -> &str {
        self.accepted["batch"].as_str().expect("the id of a batch")
    }
}

impl Writer {
    /// A batch that failed twice, a cancelled one, an open one with jobs that wait for each other, and a job after several batches.
    pub async fn submit_batches(&mut self) {
        let fails = json!({"class": "sh", "payload": "exit 3", "max_attempts": 1, "after": ["#první"]});
        let request = json!({
            "name": "převod", "jobs": [{"ref": "první", "class": "echo", "payload": "1"}, fails],
            "final": {"class": "echo", "payload": "konec"}, "webhook": self.receivers.unwilling_url(),
        });
        let failing = self.submit_batch(request).await;
        self.batch_ended(&failing, 1).await;
        let path = format!("/api/v1/batches/{failing}/retry");
        let (status, retried) = self.cluster().post(1, &path, &json!({})).await.expect("an answer");
        assert_eq!(status, 201, "{retried}");
        self.note_batch(&retried);
        self.batch_ended(&failing, 2).await;
        (1..=2).for_each(|_| self.note_owed(&failing));

        let cancelled = self.submit_batch(json!({"name": "zrušená", "jobs": [job(NOBODY, "")]})).await;
        self.cancel_batch(&cancelled).await;

        let waits = json!({"class": "echo", "after": ["#čeká"]});
        let request = json!({
            "jobs": [job("echo", "1"), waits, {"class": NOBODY, "ref": "čeká"}], "final": {"class": "echo", "on": "succeeded"},
        });
        let open = self.submit_batch(request).await;

        let short = self.submit_batch(json!([job("sleep", "1")])).await;
        let after = json!([{"job": open, "on": "ended"}, {"job": failing, "on": "failed"}, short]);
        self.submit("waits for a batch", json!({"class": "echo", "after": after})).await;
        self.batch_ended(&short, 1).await;
    }

    /// Submits a batch, or a pipeline if the request has steps. Returns the id of the batch.
    pub async fn submit_batch(&mut self, request: Value) -> String {
        // Where tests repeat the request, no webhook is allowed.
        let key = request["webhook"].is_null().then(|| format!("batch {}", self.batches.len()));
        let path = if request["steps"].is_array() { "/api/v1/pipelines" } else { "/api/v1/jobs/batch" };
        let post = self.cluster().request(Method::POST, 1, path).json(&request);
        let post = key.iter().fold(post, |post, key| post.header("Idempotency-Key", key));
        let (status, accepted) = answer(post).await.expect("an answer");
        assert_eq!(status, 201, "{accepted}");
        self.note_batch(&accepted);
        let batch = SubmittedBatch { key, request, accepted };
        let id = batch.id().to_string();
        self.batches.push(batch);
        id
    }

    fn note_batch(&mut self, accepted: &Value) {
        let ids = accepted["ids"].as_array().expect("ids").iter().chain(accepted.get("final"));
        ids.for_each(|id| self.note("one of a batch", None, json!(null), id.as_str().expect("text")));
    }

    pub async fn cancel_batch(&self, id: &str) {
        let path = format!("/api/v1/batches/{id}/cancel");
        let (status, batch) = self.cluster().post(1, &path, &json!({})).await.expect("an answer");
        assert!(status.is_success() && batch["state"] == "cancelled", "{batch}");
    }

    pub async fn batch_ended(&self, batch: &str, round: u64) {
        eventually("the batch ends", async || {
            let (_, found) = self.cluster().get(1, &format!("/api/v1/batches/{batch}?wait=5s")).await?;
            assert_eq!(id(&found), batch);
            (found["round"] == round && found["finished_at"].is_string()).then_some(())
        })
        .await;
    }

    /// The batches as every later version must show them.
    pub async fn expected_batches(&self) -> Vec<Value> {
        let mut all = Vec::new();
        for batch in &self.batches {
            let path = format!("/api/v1/batches/{}", batch.id());
            let (_, mut found) = self.cluster().get(1, &path).await.expect("an answer");
            if found["finished_at"].is_null() {
                found.as_object_mut().expect("a batch").remove("elapsed_ms");
            }
            let SubmittedBatch { key, request, accepted } = batch;
            all.push(json!({"key": key, "request": request, "accepted": accepted, "batch": found}));
        }
        all
    }
}
