//! Jobs in the node's data folder that were held, released or given another priority.

use serde_json::{Value, json};
use tests::client::job;

use crate::jobs::NOBODY;
use crate::node::Writer;

impl Writer {
    /// Submits `submission` twice. One job is released and ends. Only its hold keeps the other one from running.
    pub async fn adjust(&mut self, submission: &Value) {
        let parent = self.submit("blocks jobs until they are held", job(NOBODY, "")).await;
        let mut blocked = submission.clone();
        blocked["after"] = json!([{"job": parent, "on": "ended"}]);
        let held = self.submit("held", blocked.clone()).await;
        let released = self.submit("released", blocked).await;
        for (id, change) in
            [(&held, "hold"), (&released, "hold"), (&parent, "cancel"), (&released, "release")]
        {
            self.post(&format!("/jobs/{id}/{change}"), &json!({})).await;
        }
        self.post(&format!("/jobs/{held}/priority"), &json!({"priority": 8})).await;
        self.cluster().client(1).ended(&released).await;
    }
}
