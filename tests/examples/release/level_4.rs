//! What level 4 adds to the node's data folder. Chunks and the items of a pipeline are made by the command line.

use serde_json::json;
use tests::client::{id, job};
use tests::process::program;
use tests::shell::Bash;

use crate::node::Writer;

/// Three of six items succeed at first, and two more in a retry. Each prints the limit of the round in which it succeeded.
const CHUNKS: &str = r#"
seq 6 | u submit --each - --chunk 2 --name "$name-chunks" --max-attempts 1 --env LIMIT=3 --output '{}.txt' \
  sh 'test {} -le $LIMIT && echo {}/$LIMIT | tee {}.txt'
u wait --batch "$name-chunks" | grep -x '3 succeeded, 3 did not'
u batch retry "$name-chunks" --env LIMIT=5
u wait --batch "$name-chunks" | grep -x '5 succeeded, 1 did not'
"#;

/// A run that ends, and a schedule, which keeps the items.
const PIPELINE: &str = r#"
mkdir části; echo jedna > části/a.csv; echo dvě > 'části/b c.csv'
cat > steps.yaml <<END
name: $name-listed
shell: bash
steps:
  files:
    each: části/*.csv
    run: sed s/^/+/ {} > out/{/.}.txt
    outputs: out/{/.}.txt
  values:
    each: [0.5, x]
    run: echo {} > values/{}
    outputs: values/{}
  merge:
    needs: [files, values]
    run: cat out/* values/*
END
u pipeline run steps.yaml
echo 'cron: "@yearly"' >> steps.yaml
u pipeline apply steps.yaml
"#;

impl Writer {
    /// The names of the batches and of the schedule begin with `name`.
    pub async fn use_level_4(&mut self, name: &str) {
        self.end("has a warning", json!({"class": "echo", "files": {"in": "aGk="}})).await;
        self.end("has a result with a warning", job("sh", "echo x > snímek")).await;
        let bounded = json!({"class": "sh", "payload": "true", "submitter": "anna", "kill_grace": "10m"});
        self.end("has its grace bounded", bounded).await;
        self.end("avoided a node", json!({"class": "echo", "exclude_nodes": ["worker2"]})).await;
        let batch = self.submit_batch(json!({"jobs": [job("echo", "1")], "final": {"class": "echo"}})).await;
        self.batch_ended(&batch, 1).await;
        self.post(&format!("/batches/{batch}/retry?final=true"), &json!({})).await;
        self.batch_ended(&batch, 2).await;

        let folder = tempfile::tempdir().expect("a folder");
        let bash = Bash { program: program(), server: self.cluster().node(1).url(), folder: folder.path() };
        let pinned = bash.printed("u submit --node worker2 echo tam");
        self.cluster().client(1).ended(pinned.trim()).await;
        self.note("ran on its node", None, json!(null), pinned.trim());
        for node in ["master", "worker2"] {
            let held = json!({"class": "echo", "payload": "tady", "nodes": [node], "held": true});
            self.submit(&format!("bound to {node}"), held).await;
        }
        bash.printed(&format!("name={name}{CHUNKS}"));
        self.note_newest_batch("chunk").await;
        bash.printed(&format!("name={name}{PIPELINE}"));
        self.note_newest_batch("of a pipeline with listed items").await;
        self.schedules.push((None, json!({"name": format!("{name}-listed")})));
    }

    async fn note_newest_batch(&mut self, name_of_jobs: &str) {
        let newest = self.get("/batches?limit=1").await;
        let jobs = self.get(&format!("/jobs?batch={}", id(&newest["items"][0]))).await;
        for job in jobs["items"].as_array().expect("jobs") {
            self.note(name_of_jobs, None, json!(null), id(job));
        }
    }
}
