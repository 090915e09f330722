//! The program and the Python client of the last release beside those of this version. `scripts/test last-release` builds them.

mod ledgers;
mod selection;

use std::path::PathBuf;

use nix::sys::signal::Signal;
use serde_json::json;
use tests::client::id;
use tests::process::program;
use tests::shell::Bash;
use tests::source::root;
use tests::wait::PATIENCE;
use tests::{Cluster, Load, Plan, eventually};

use ledgers::{compare_digests, compare_snapshots};

/// Submissions with keys. They print the ids of their jobs.
const WITH_KEYS: &str = "
u submit --key job --here -- echo once
seq 3 | u submit --key batch --each - -- echo {}
seq 3 | u submit --key chunks --each - --chunk 2 -- echo {}
";

#[test]
fn the_jobs_of_accounts_outlast_an_upgrade() {
    if !tests::machines::can_run() {
        return;
    }
    let mut run = std::process::Command::new(root().join("tests/accounts/run"));
    let ended = run.arg("upgrade").env("UNDERSTUDY_BIN", program()).output().expect("bash runs");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}

struct Version {
    program: PathBuf,
    /// An interpreter that has the client of this version.
    python: PathBuf,
    level: u16,
}

fn path_in(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    path.unwrap_or_else(|| panic!("{variable} is not set; run scripts/test last-release")).into()
}

fn old() -> Version {
    Version { program: path_in("OLD_PROGRAM"), python: path_in("OLD_PYTHON"), level: protocol::LEVEL - 1 }
}

fn new() -> Version {
    Version { program: program().to_path_buf(), python: path_in("NEW_PYTHON"), level: protocol::LEVEL }
}

impl Version {
    /// Starts three nodes.
    async fn start(&self) -> Cluster {
        let mut cluster =
            Cluster::laid_out(Plan::of(3).settings("[limits.submitter.anna]\ntimeout = \"1h\"\n"));
        let key_file = cluster.folder().join("secrets.key");
        std::fs::write(&key_file, tests::random_key()).expect("a file");
        for k in cluster.all() {
            cluster.node_mut(k).words.push(format!("--secrets-key-file={}", key_file.display()));
            self.install(&mut cluster, k);
            cluster.restart(k);
        }
        cluster.whole().await;
        self.wait_for_level(&cluster).await;
        cluster
    }

    /// Puts this program where node `k` finds it at its next start or restart.
    fn install(&self, cluster: &mut Cluster, k: usize) {
        let installed = cluster.folder().join(format!("understudy-{k}"));
        let _ = std::fs::remove_file(&installed);
        std::os::unix::fs::symlink(&self.program, &installed).expect("a link");
        cluster.node_mut(k).program = installed;
    }

    /// Ends node `k` as its service manager does, and starts this program on its folder.
    async fn stop_and_start(&self, cluster: &mut Cluster, k: usize) {
        cluster.node(k).signal(Signal::SIGTERM);
        assert!(cluster.node_mut(k).wait_end(PATIENCE).success());
        self.install(cluster, k);
        cluster.restart(k);
        cluster.whole().await;
    }

    /// Lets this program take over node `k`, and a job that runs there.
    async fn restart_in_place(&self, cluster: &mut Cluster, k: usize) {
        let name = cluster.node(k).name.clone();
        let folder = tempfile::tempdir().expect("a folder");
        let script = "echo before; touch began; until [ -e end ]; do sleep 0.05; done; echo after";
        let job = json!({
            "class": "sh", "payload": script, "workdir": folder.path(), "nodes": [name], "at_most_once": true,
        });
        let job = cluster.client(k).submit(&job).await;
        eventually("the job runs", async || folder.path().join("began").exists().then_some(())).await;
        self.install(cluster, k);
        self.bash(cluster).printed(&format!("u restart {name}"));
        cluster.whole().await;
        let running = std::fs::read_link(format!("/proc/{}/exe", cluster.node(k).pid()));
        assert_eq!(running.expect("a process"), self.program.canonicalize().expect("a program"));
        std::fs::write(folder.path().join("end"), "").expect("a file");
        let ended = cluster.client(k).ended(id(&job)).await;
        assert_eq!(ended["result"]["output"], "before\nafter\n", "{ended}");
    }

    async fn wait_for_level(&self, cluster: &Cluster) {
        for k in cluster.all() {
            eventually(&format!("node {k} has level {}", self.level), async || {
                (cluster.status(k).await?["level"] == self.level).then_some(())
            })
            .await;
        }
    }

    fn bash<'a>(&'a self, cluster: &'a Cluster) -> Bash<'a> {
        Bash { program: &self.program, server: cluster.urls(), folder: cluster.folder() }
    }

    /// Uses node `k` with the command line and the Python client of this version.
    fn work(&self, cluster: &Cluster, k: usize, round: &str) {
        let folder = cluster.folder().join(round);
        std::fs::create_dir(&folder).expect("a folder");
        let bash = Bash { program: &self.program, server: cluster.node(k).url(), folder: &folder };
        let scripts = root().join("tests/tests/last_release");
        bash.printed(&format!("round={round}; source {:?}", scripts.join("work.sh")));
        bash.printed(&format!("{:?} {:?}", self.python, scripts.join("work.py")));
    }
}

/// Submits from a thread of the runtime, so that it goes on while the test waits for a command.
async fn start_load(cluster: &Cluster) -> Load {
    let load = Load::start(cluster.client(1));
    load.goes_on(20).await;
    load
}

/// Checks that no job of the load is lost, and that all nodes have the same ledger.
async fn end_load(cluster: &Cluster, load: Load) {
    load.goes_on(20).await;
    compare_digests(cluster).await;
    println!("{} jobs of the load have succeeded once", load.all_succeeded_once().await);
    compare_snapshots(cluster).await;
}

async fn post_status(cluster: &Cluster, k: usize, path: &str) -> u16 {
    cluster.request(reqwest::Method::POST, k, path).send().await.expect("an answer").status().as_u16()
}

async fn make_leader(cluster: &Cluster, k: usize) {
    if cluster.leader().await != k {
        new().bash(cluster).printed(&format!("u transfer {}", cluster.node(k).name));
    }
    assert_eq!(cluster.leader().await, k);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_released_nodes_are_upgraded_one_by_one_under_load_and_keep_one_ledger() {
    let mut cluster = old().start().await;
    let with_keys = old().bash(&cluster).printed(WITH_KEYS);
    assert!(with_keys.lines().count() >= 3, "{with_keys}");

    let load = start_load(&cluster).await;
    new().stop_and_start(&mut cluster, 2).await;
    make_leader(&cluster, 1).await;
    new().work(&cluster, 2, "old-leader");
    new()
        .bash(&cluster)
        .printed("seq 2 | u submit --each - --name shot -- echo {} > frames; u wait --batch shot");
    let frames = std::fs::read_to_string(cluster.folder().join("frames")).expect("the ids");
    let force = format!("/api/v1/jobs/{}/retry?force=1", frames.lines().next().expect("an id"));
    assert_eq!(post_status(&cluster, 2, &force).await, 422);
    end_load(&cluster, load).await;

    let load = start_load(&cluster).await;
    new().restart_in_place(&mut cluster, 3).await;
    make_leader(&cluster, 3).await;
    old().work(&cluster, 1, "new-leader");
    // Until the last node is updated, each can go back.
    old().restart_in_place(&mut cluster, 2).await;
    end_load(&cluster, load).await;
    old().wait_for_level(&cluster).await;

    let load = start_load(&cluster).await;
    new().stop_and_start(&mut cluster, 2).await;
    make_leader(&cluster, 1).await;
    new().restart_in_place(&mut cluster, 1).await;
    new().wait_for_level(&cluster).await;
    new().work(&cluster, 1, "upgraded");
    assert_eq!(post_status(&cluster, 2, &force).await, 201);
    assert_eq!(new().bash(&cluster).printed("u wait --batch shot"), "2 succeeded, 0 did not\n");
    end_load(&cluster, load).await;
    for client in [old(), new()] {
        assert_eq!(client.bash(&cluster).printed(WITH_KEYS), with_keys, "keys find their jobs");
    }

    cluster.kill(3);
    old().install(&mut cluster, 3);
    let ended = cluster.node(3).start_and_end();
    assert!(!ended.status.success() && ended.err.contains("a newer program is needed"), "{ended:?}");
}

#[tokio::test]
async fn restart_advises_an_update_only_for_nodes_that_still_run_the_release() {
    let mut cluster = old().start().await;
    let is_advised = |cluster: &Cluster, k: usize| {
        let bash = Bash { program: program(), server: cluster.node(1).url(), folder: cluster.folder() };
        bash.printed(&format!("u restart {} 2>&1", cluster.node(k).name)).contains("to update it")
    };
    assert!(is_advised(&cluster, 2), "all nodes are old");
    new().install(&mut cluster, 2);
    assert!(!is_advised(&cluster, 2), "only other nodes are old");
    new().stop_and_start(&mut cluster, 1).await;
    assert!(is_advised(&cluster, 3), "only this node is old");
    new().install(&mut cluster, 3);
    assert!(!is_advised(&cluster, 3), "all nodes are new");
}

#[tokio::test]
async fn the_released_clients_work_with_new_nodes() {
    old().work(&new().start().await, 2, "old-clients");
}

#[tokio::test]
async fn the_new_clients_work_with_released_nodes() {
    new().work(&old().start().await, 2, "new-clients");
}
