//! Stored files in the node's data folder, and jobs and files that a person has deleted.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{answer, id, job};

use crate::node::Writer;

/// A job whose result has the folder `out` as a stored file.
pub fn leaves_folder(text: &str) -> Value {
    json!({"class": "sh", "payload": format!("mkdir out; echo {text} > out/text"), "outputs": ["out/"]})
}

impl Writer {
    /// Deletes all ended jobs, and then only the files of another. Returns what is gone, as paths below `/api/v1/jobs`.
    pub async fn clean(&mut self) -> [String; 2] {
        let deleted = self.cluster().client(1).run(&job("echo", "deleted by hand")).await;
        self.clean_until_now(false).await;
        let kept = self.end("its files are deleted", leaves_folder("pryč")).await;
        self.clean_until_now(true).await;
        [id(&deleted).to_string(), format!("{}/files/out", id(&kept))]
    }

    async fn clean_until_now(&self, files_only: bool) {
        // The last end must be in the past.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let cleaned = self.post(&format!("/disk/clean?before=-0s&files_only={files_only}"), &json!({})).await;
        assert!(cleaned["jobs"] != 0 && cleaned["remaining_jobs"] == 0, "{cleaned}");
    }

    /// Stores a file of each kind. Returns a job that prints a line of each.
    pub async fn reader_of_files(&mut self) -> Value {
        let made = self.end("leaves a folder", leaves_folder("složka")).await;
        let files = json!({
            "run": {"file": self.upload("echo spuštěno; cat - scéna in/text\n").await, "executable": true},
            "scéna": {"file": self.upload("soubor\n").await},
            "in": {"archive": made["result"]["files"][0]["file"]},
        });
        json!({"class": "sh", "payload": "./run", "files": files, "stdin": {"file": self.upload("vstup\n").await}})
    }

    /// Runs `reader` on the worker outside consensus, where it also leaves a file that is too large for the log.
    pub async fn end_with_files(&mut self, reader: &Value) {
        let mut job = reader.clone();
        job["payload"] = json!("./run && head -c 1100000 /dev/zero > large && echo malý > small");
        job["outputs"] = json!(["large", "small"]);
        job["requires"] = json!({"at": "worker2"});
        let ended = self.end("stored files", job).await;
        assert_eq!(ended["state"], "succeeded", "{ended}");
    }

    /// Returns the sum of the stored file.
    async fn upload(&self, content: &'static str) -> Value {
        let request = self.cluster().request(Method::POST, 1, "/api/v1/files").body(content);
        let (status, stored) = answer(request).await.expect("an answer");
        assert!(status.is_success(), "{stored}");
        stored["file"].clone()
    }
}
