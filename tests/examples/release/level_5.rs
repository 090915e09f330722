//! What level 5 adds to the node's data folder. Chunks and the id of a folder are made by the command line.

use serde_json::json;
use tests::client::id;
use tests::eventually;
use tests::process::program;
use tests::shell::Bash;

use crate::node::Writer;

/// With its long argument for each item, the request fits only in the compact format. The last two items fail.
const COMPACT: &str = r#"
seq 600 | u submit --each - --chunk 600 --name "$name-compact" --max-attempts 1 --env LIMIT=598 \
  -- sh -c 'test $1 -le $LIMIT && echo $1/$LIMIT' "{}$(printf %015000d 0)" {}
u wait --batch "$name-compact" | grep -x '598 succeeded, 2 did not'
"#;
/// The second item fails in its first attempt. Each prints the attempt in which it succeeded.
const CARRIED: &str = r#"
seq 2 | u submit --each - --chunk 2 --name "$name-carried" --retry-base 10s \
  sh 'test {} -le $UNDERSTUDY_ATTEMPT && echo {}/$UNDERSTUDY_ATTEMPT'
"#;
/// Names of jobs that end, and the commands that print their ids.
const ENDING: [(&str, &str); 5] = [
    ("ran in its very folder", "u submit --here sh true"),
    ("left files out", "mkdir in; touch in/a in/b.tmp; u submit --input in --exclude '*.tmp' sh 'ls in'"),
    ("avoids a failed node", "j=$(u submit --max-attempts 1 sh false); u wait $j >&2 || u retry $j"),
    (
        "has lasting files",
        "seq 2 | u submit --each - --chunk 2 --output 'd{}/' sh 'mkdir -p d{}; echo {} > d{}/n'",
    ),
    (
        "moved an item",
        "seq 2 | u submit --each - --chunk 2 --retry-base 10ms sh 'test {} -le $UNDERSTUDY_ATTEMPT'",
    ),
];

impl Writer {
    /// The names of the batches and of the schedule begin with `name`.
    pub async fn use_level_5(&mut self, name: &str) {
        let folder = tempfile::tempdir().expect("a folder");
        let bash = Bash { program: program(), server: self.cluster().node(1).url(), folder: folder.path() };
        for (name_of_job, script) in ENDING {
            let job = bash.printed(script);
            self.cluster().client(1).ended(job.trim()).await;
            self.note(name_of_job, None, json!(null), job.trim());
        }
        // Its payload is too long for the description.
        bash.printed(&format!("name={name}{COMPACT}"));
        let chunk = bash.printed(&format!("name={name}{CARRIED}"));
        self.hold_between_rounds(chunk.trim()).await;
        self.ask_for_packages().await;

        bash.printed(&format!("u schedule add @yearly --name {name}-by-hand echo ručně"));
        let started = self.post(&format!("/schedules/{name}-by-hand/run?user=zoë"), &json!({})).await;
        self.cluster().client(1).ended(id(&started)).await;
        self.note("was started by a person", None, json!(null), id(&started));
    }

    async fn hold_between_rounds(&mut self, chunk: &str) {
        eventually("the first round has failed", async || {
            let job = self.get(&format!("/jobs/{chunk}")).await;
            (job["attempts"][0]["state"] == "failed").then_some(())
        })
        .await;
        self.post(&format!("/jobs/{chunk}/hold"), &json!({})).await;
        eventually("the pause before the next round is over", async || {
            let job = self.get(&format!("/jobs/{chunk}")).await;
            (job["state"] == "queued").then_some(())
        })
        .await;
        self.note("carries a round", None, json!(null), chunk);
    }

    /// Neither job runs, so nothing is downloaded.
    async fn ask_for_packages(&mut self) {
        let packages = json!({
            "requirements": ["--index-url https://ci:heslo@index.example/simple", "six==1.17.0"],
            "python": ">=3.11", "preferred_python": "3.12",
        });
        let job = json!({"class": "sh", "payload": "python -V", "packages": packages, "held": true});
        self.submit("waits with packages", job.clone()).await;
        let cancelled = self.submit("ended with packages", job).await;
        self.post(&format!("/jobs/{cancelled}/cancel"), &json!({})).await;
    }
}
