//! Further members in the node's data folder: a worker that restarts in place, and ephemeral nodes.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tests::eventually;
use tests::process::program;
use tests::wait::PATIENCE;

use crate::jobs::LOST_ONCE;
use crate::node::Writer;

/// The name of the job that runs while its node restarts.
const RESTARTED: &str = "outlasts a restart, and is requeued";
/// Stands in for the installed program. It keeps the plan and the first handover record beside itself. Later records have the
/// large outputs of the jobs that fill the log.
const COPYING_PROGRAM: &str = r#"#!/bin/sh
case "$*" in *--check-restart) "$0.real" "$@" | tee "$0.plan"; exit;; esac
for file in /proc/$$/fd/*; do
    case $(readlink "$file") in *understudy-handover*) [ -e "$0.record" ] || cat "$file" > "$0.record";; esac
done
exec "$0.real" "$@"
"#;

impl Writer {
    /// Where the program of the worker outside consensus is installed.
    fn installed(&self) -> PathBuf {
        self.cluster().folder().join("understudy")
    }

    /// Adds the worker outside consensus.
    pub async fn add_worker(&mut self) {
        let (k, installed) = (self.add_node(), self.installed());
        symlink(program(), &installed).expect("a link can be made");
        let cluster = self.cluster_mut();
        cluster.node_mut(k).program.clone_from(&installed);
        cluster.restart(k);
        cluster.whole().await;
        fs::rename(&installed, installed.with_extension("real")).expect("the link can be moved");
        fs::write(&installed, COPYING_PROGRAM).expect("the script can be written");
        fs::set_permissions(&installed, fs::Permissions::from_mode(0o755)).expect("its mode can be set");
    }

    /// Restarts that worker while it runs a job like `reader`, and then requeues the job.
    pub async fn restart_worker(&mut self, reader: &Value) {
        let mut job = reader.clone();
        job["payload"] = json!(format!("echo běží; {LOST_ONCE}"));
        job["requires"] = json!({"at": "worker2"});
        job["resources"] = json!({"gpu": 1});
        // The worker may count as silent for a while after its restart.
        job["lost_after"] = json!("10m");
        let id = self.begin(vec![(RESTARTED, job)]).await.remove(0);
        eventually("the program has started", async || {
            let (_, output) = self.cluster().get(1, &format!("/api/v1/jobs/{id}/output")).await?;
            (output == "běží\n").then_some(())
        })
        .await;
        self.post("/nodes/worker2/restart", &json!({})).await;
        eventually("the next run has taken the attempt over", async || {
            let lines = self.get(&format!("/jobs/{id}/logs")).await;
            lines["items"].as_array()?.iter().any(|line| line["event"] == "continued").then_some(())
        })
        .await;
        self.cluster_mut().whole().await;
        self.post(&format!("/jobs/{id}/requeue"), &json!({})).await;
        let ended = self.cluster().client(1).ended(&id).await;
        assert!(ended["state"] == "succeeded" && ended["attempts"][0]["state"] == "cancelled", "{ended}");
    }

    /// Writes `restart.json`, of the first restart.
    pub fn keep_handover(&self, release: &Path) {
        let installed = self.installed();
        let read = |ending| fs::read(installed.with_extension(ending)).expect("the script has kept it");
        let plan: Value = serde_json::from_slice(&read("plan")).expect("JSON");
        let job = self.jobs.iter().find(|job| job.name == RESTARTED).expect("a job");
        let record = fixtures::to_hex(&read("record"));
        let expected = json!({"job": job.id, "program": installed, "plan": plan, "record": record});
        crate::describe(release, "restart", &expected);
    }

    /// One ephemeral node runs a job and leaves. Another is killed, and stays a member because its attempt is waited for.
    pub async fn use_ephemeral_nodes(&mut self) {
        let (k, requires) = self.add_ephemeral().await;
        self.end("ran on an ephemeral node", json!({"class": "echo", "requires": requires})).await;
        let leaving = self.cluster_mut().node_mut(k);
        leaving.signal(Signal::SIGTERM);
        assert!(leaving.wait_end(PATIENCE).success(), "{}", leaving.printed());

        let (k, requires) = self.add_ephemeral().await;
        let job = json!({"class": "sleep", "payload": "10m", "requires": requires, "lost_after": "300d"});
        self.begin(vec![("is waited for", job)]).await;
        self.cluster_mut().kill(k);
        let path = format!("/nodes/{}", self.cluster().node(k).name);
        eventually("the node is silent", async || (self.get(&path).await["alive"] == false).then_some(()))
            .await;
    }

    /// Returns the number of the node, and what a job must require to run there.
    async fn add_ephemeral(&mut self) -> (usize, Value) {
        let k = self.add_node();
        let node = self.cluster_mut().node_mut(k);
        node.words.extend(["--ephemeral".to_string(), format!("--header=at={}", node.name)]);
        node.start();
        let requires = json!({"at": node.name});
        self.cluster_mut().whole().await;
        (k, requires)
    }
}
