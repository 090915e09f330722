//! Pipelines in the node's data folder, a batch with common fields, and a retry with other files.

use serde_json::{Value, json};
use tests::client::id;
use tests::eventually;

use crate::node::Writer;
use crate::stored_files::leaves_folder;

/// The limit by which a job waits, with its manifest, while the gate is closed. A held job would get no manifest.
pub fn gate() -> Value {
    json!({"key": "brána", "concurrency": 1})
}

/// Three steps, of which the second has a job for each of two items.
fn steps(is_held: bool) -> Value {
    let split = "mkdir části; echo jedna > části/a; echo dvě > části/b";
    let mut steps = json!([
        {"name": "split", "payload": split, "outputs": ["části/*"]},
        {"name": "fit", "payload": "sed s/^/+/ $EACH > $EACH.out", "each": "split:části/*", "outputs": ["{}.out"]},
        {"name": "merge", "payload": "cat části/*.out", "needs": ["fit"], "after": ["split"]},
    ]);
    for step in steps.as_array_mut().expect("steps") {
        step["class"] = json!("sh");
        step["submitter"] = json!("anna");
    }
    if is_held {
        steps[1]["limits"] = gate();
    } else {
        steps[1]["cache"] = json!("366d");
    }
    steps
}

impl Writer {
    /// Two runs that end, of which the second has cached results, one whose items are held, and a schedule.
    pub async fn run_pipelines(&mut self, name: &str) {
        for _ in 0..2 {
            let run = self.submit_batch(json!({"name": "zpráva", "steps": steps(false)})).await;
            self.batch_ended(&run, 1).await;
            self.note_items(&run).await;
        }
        let keeper = self.close_gate().await;
        let held = self.submit_batch(json!({"name": "zadržená", "steps": steps(true)})).await;
        for item in self.note_items(&held).await {
            self.hold_when_resolved(&item).await;
        }
        self.post(&format!("/jobs/{keeper}/cancel"), &json!({})).await;
        let pipeline = json!({"steps": steps(false)});
        self.make_schedule(
            json!({"name": format!("{name}-pipeline"), "cron": "@yearly", "pipeline": pipeline}),
        )
        .await;
    }

    /// Waits until a run has the jobs of both items. Returns their ids.
    async fn note_items(&mut self, run: &str) -> Vec<String> {
        let ids = eventually("the items are known", async || {
            let found = self.get(&format!("/jobs?batch={run}&label=step=fit")).await;
            let ids: Vec<String> = found["items"].as_array()?.iter().map(|job| id(job).to_string()).collect();
            (ids.len() == 2).then_some(ids)
        })
        .await;
        for id in &ids {
            self.note("item of a step", None, json!(null), id);
        }
        ids
    }

    /// Returns the id of a running job. Jobs with the limit [`gate`] wait until it is cancelled.
    pub async fn close_gate(&mut self) -> String {
        let keeper = json!({"class": "sleep", "payload": "10m", "limits": gate()});
        self.begin(vec![("keeps others waiting", keeper)]).await.remove(0)
    }

    /// Holds a job as soon as it has its manifest.
    pub async fn hold_when_resolved(&self, id: &str) {
        eventually("the job is resolved", async || {
            let job = self.get(&format!("/jobs/{id}")).await;
            (job["state"] == "queued").then_some(())
        })
        .await;
        self.post(&format!("/jobs/{id}/hold"), &json!({})).await;
    }

    /// A batch whose jobs share payload and variables. The last one is held, and its values are not written again.
    pub async fn share_fields(&mut self) {
        let common =
            json!({"class": "sh", "payload": "echo společný $SKRYTA $1", "private_env": {"SKRYTA": "modrá"}});
        let jobs = json!([{"args": ["1"]}, {"args": ["2"], "held": true}]);
        self.submit_batch(json!({"name": "společná", "common": common, "jobs": jobs})).await;
        let [first, last] = self.jobs.last_chunk_mut::<2>().expect("two jobs");
        last.name = "shares its payload".to_string();
        let first = first.id.clone();
        self.cluster().client(1).ended(&first).await;
    }

    /// A job that is repeated with a file laid over its folder.
    pub async fn change_files(&mut self) {
        let made = self.end("leaves a folder to change", leaves_folder("stará")).await;
        let files = json!({"in": {"archive": made["result"]["files"][0]["file"]}});
        let fails = json!({"class": "sh", "payload": "grep new in/text", "files": files, "max_attempts": 1});
        let failed = self.end("fails with its files", fails).await;
        let changes = json!({"files": {"in/text": "bmV3Cg=="}});
        let again = self.post(&format!("/jobs/{}/resubmit", id(&failed)), &changes).await;
        self.note("has its files changed", None, json!(null), id(&again));
        let ended = self.cluster().client(1).ended(id(&again)).await;
        assert_eq!(ended["state"], "succeeded", "{ended}");
    }
}
