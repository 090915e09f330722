//! Secrets in the node's data folder, and a job that needs one together with the results of another job.

use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{answer, id};

use crate::node::Writer;
use crate::pipelines::gate;

/// The key of the secrets: 32 times the byte 1.
pub const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
/// Leaves an entry of each kind that a manifest has.
const LEAVES: &str = "mkdir out; echo složka > out/text; ln -s text out/link; echo malý > small; \
                      chmod 440 out/text small; touch -d @1000000000 out/text small";
/// The secret is masked where it is printed as it is.
const READS: &str =
    "echo $HESLO | tr a-z A-Z; echo $SKRYTA; cat out/link small; stat -c '%a %Y' out/text small";

impl Writer {
    /// Returns a job that prints a secret, a private variable and results of another job. One copy ends, and two are held.
    pub async fn reader_of_secrets_and_results(&mut self) -> Value {
        self.change_secret(Method::PUT, "HESLO").await;
        self.change_secret(Method::PUT, "PRYC").await;
        self.change_secret(Method::DELETE, "PRYC").await;
        let source = json!({"class": "sh", "payload": LEAVES, "outputs": ["out/", "small"]});
        let source = self.end("leaves inputs", source).await;
        let reader = json!({
            "class": "sh", "payload": READS, "submitter": "anna", "secrets": ["HESLO"], "private_env": {"SKRYTA": "žlutá"},
            "input_from": [{"job": id(&source)}], "kill_grace": "1s", "credential": true,
        });
        let ended = self.end("reads a secret and results", reader.clone()).await;
        assert_eq!(ended["state"], "succeeded", "{ended}");
        let mut held = reader.clone();
        held["held"] = json!(true);
        self.submit("submitted held", held).await;
        let keeper = self.close_gate().await;
        let mut waiting = reader.clone();
        waiting["limits"] = gate();
        let waiting = self.submit("held with its manifest", waiting).await;
        self.hold_when_resolved(&waiting).await;
        self.post(&format!("/jobs/{keeper}/cancel"), &json!({})).await;

        let lacking = json!({"class": "sh", "payload": "true", "input_from": [{"job": id(&source), "pattern": "nic/*"}]});
        let failed = self.end("lacks an input", lacking).await;
        assert_eq!(failed["reason"], "input", "{failed}");
        let after = json!([{"job": id(&failed), "on": "unsuccessful"}]);
        self.end("after an unsuccessful job", json!({"class": "echo", "after": after})).await;
        reader
    }

    async fn change_secret(&self, method: Method, name: &str) {
        let has_value = method == Method::PUT;
        let mut request =
            self.cluster().request(method, 1, &format!("/api/v1/secrets/{name}?submitter=anna"));
        if has_value {
            request = request.json(&json!({"value": "correct-horse-battery"}));
        }
        let (status, secret) = answer(request).await.expect("an answer");
        assert!(status.is_success(), "{secret}");
    }
}
