//! What level 3 added to the data of released versions is still used: secrets, manifests, pipelines, logins and invitations.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use fixtures::{Release, V0_4_0};
use http_service::Authority;
use http_service::invitation::InvitationCode;
use serde_json::{Value, json};
use tests::client::{answer, http, id, job};
use tests::ports::Ports;
use tests::process::wait_for_exit;
use tests::wait::PATIENCE;
use tests::{Clocks, Cluster, Node, Plan, eventually, understudy};

use super::{both, check_lab_worker, holds, items};

/// What a job prints that reads a secret, a private variable, and results of another job with their modes and times.
const READ_INPUTS: &str = "CORRECT-HORSE-BATTERY\nžlutá\nsložka\nmalý\n440 1000000000\n440 1000000000\n";

fn text_of(value: &Value) -> &str {
    value.as_str().expect("text")
}

pub(super) async fn post(cluster: &Cluster, path: &str) -> Value {
    let (status, answer) = cluster.post(1, &format!("/api/v1{path}"), &json!({})).await.expect("an answer");
    assert!(status.is_success(), "{path}: {answer}");
    answer
}

/// The key is not in the data folder.
pub(super) fn give_secrets_key(cluster: &mut Cluster, expected: &Value) {
    let file = cluster.folder().join("secrets.key");
    fs::write(&file, text_of(&expected["secrets_key"])).expect("the key can be written");
    cluster.node_mut(1).words.push(format!("--secrets-key-file={}", file.display()));
}

/// Checks that held jobs and pipelines run with what the release has stored for them, and that silent nodes are still waited for.
pub(super) async fn check(cluster: &Cluster, expected: &Value) {
    let (client, jobs) = (cluster.client(1), items(&expected["jobs"]));
    for (name, output) in [
        ("submitted held", READ_INPUTS),
        ("held with its manifest", READ_INPUTS),
        ("shares its payload", "společný modrá 2\n"),
    ] {
        for id in both(jobs, name) {
            post(cluster, &format!("/jobs/{id}/release")).await;
            let ended = client.ended(id).await;
            assert_eq!(ended["result"]["output"], output, "{ended}");
        }
    }
    check_pipelines(cluster, items(&expected["batches"])).await;
    check_lab_worker(cluster, &expected["tagged_lab_worker"]).await;
    let status = cluster.status(1).await.expect("it serves");
    for id in both(jobs, "is waited for") {
        let awaited = client.get_job(id).await;
        assert!(
            holds(&awaited, &json!({"state": "running", "attempts": [{"state": "running"}]})),
            "{awaited}"
        );
        let silent = json!({"name": awaited["attempts"][0]["node"], "ephemeral": true, "alive": false});
        assert!(items(&status["nodes"]).iter().any(|node| holds(node, &silent)), "{status}");
    }
    let newest = jobs.iter().filter_map(|job| job["job"]["number"].as_u64()).max();
    assert!(client.submit(&job("echo", "")).await["number"].as_u64() > newest);
}

/// Checks that open runs go on, and that the run of a schedule finds the results of the release in the cache.
async fn check_pipelines(cluster: &Cluster, batches: &[Value]) {
    let mut runs = Vec::new();
    for held in batches.iter().filter(|batch| batch["request"]["name"] == "zadržená") {
        post(cluster, &format!("/jobs/release?batch={}", id(&held["batch"]))).await;
        runs.push((held["batch"]["id"].clone(), 0));
    }
    assert_eq!(runs.len(), 2, "one is in the snapshot, and one in the log behind it");
    runs.push((post(cluster, "/schedules/brzy-pipeline/run").await["batch"].clone(), 2));
    for (run, cached) in runs {
        let run = text_of(&run);
        let path = format!("/api/v1/jobs?batch={run}&label=step=merge");
        let (_, found) = cluster.get(1, &path).await.expect("an answer");
        let merged = cluster.client(1).ended(id(&found["items"][0])).await;
        assert_eq!(merged["result"]["output"], "+jedna\n+dvě\n", "{merged}");
        let (_, batch) = cluster.get(1, &format!("/api/v1/batches/{run}")).await.expect("an answer");
        assert_eq!(batch["steps"][1]["cached"], cached, "{batch}");
    }
}

#[tokio::test]
async fn a_node_with_the_files_of_a_released_init_takes_its_saved_login_and_its_invitation() {
    for release in V0_4_0.and_later() {
        check_setup(release).await;
    }
}

/// Generates the keys that the recorded folder leaves out. Returns the new certificate authority.
fn generate_keys(home: &Path, expected: &Value) -> Authority {
    let write = |file: &str, text: &str| fs::write(home.join(file), text).expect("it is written");
    let recorded_ms = 1_000 * expected["recorded_s"].as_u64().expect("a time");
    let authority = Authority::generate(recorded_ms).expect("an authority");
    write("node/ca.key", &authority.key_pem());
    write("node/ca.pem", &authority.certificate_pem());
    let login = text_of(&expected["login"]);
    write(&format!("config/understudy/logins/{login}/ca.pem"), &authority.certificate_pem());
    for file in ["node/cluster.key", "node/secrets.key", "node/token"] {
        write(file, &tests::random_key());
    }
    authority
}

/// Checks that the log store in the node has its recorded lines, and takes those of a new job.
async fn check_embedded_store(node: &Node, home: &Path, recorded: &[Value], new_job: &str) {
    let token = fs::read_to_string(home.join("node/token")).expect("a token");
    let page = eventually("the store has a line of the new job", async || {
        let request = http().get(format!("{}/api/v1/logs?limit=500", node.url()));
        let (_, page) = answer(request.bearer_auth(token.trim())).await.ok()?;
        items(&page["items"]).iter().any(|line| line["job"] == new_job).then_some(page)
    })
    .await;
    for line in recorded {
        let is_same = |found: &&Value| holds(found, line) && found["text"] == line["text"];
        assert_eq!(items(&page["items"]).iter().filter(is_same).count(), 1, "{line} in {page}");
    }
}

async fn check_setup(release: Release) {
    let (home, expected, ports) = (release.unpack("setup"), release.expected("setup"), Ports::take());
    let (home, login) = (home.path(), text_of(&expected["login"]));
    let address = format!("127.0.0.1:{}", ports.http(1));
    for file in ["node/node.toml".to_string(), format!("config/understudy/logins/{login}/servers")] {
        let text = fs::read_to_string(home.join(&file)).expect("a file of the release");
        let text = text.replace(text_of(&expected["home"]), &format!("{}/", home.display()));
        fs::write(home.join(file), text.replace(text_of(&expected["address"]), &address))
            .expect("it is written");
    }
    let mut invitation: InvitationCode = text_of(&expected["codes"]["user"]).parse().expect("an invitation");
    if release != V0_4_0 {
        invitation.authority = generate_keys(home, &expected).fingerprint();
    }
    // Invitations expire. The commands get the clock of the node, whose certificate they check.
    let clocks = Clocks::new(1);
    clocks.set_all(expected["recorded_s"].as_i64().expect("a time"));
    let environment = clocks.of(Plan::of(1)).environment.into_iter().map(|(_, name, value)| (name, value));
    let mut words = vec!["master".to_string(), format!("--config={}", home.join("node/node.toml").display())];
    words.extend(ports.flags(1));
    let mut node = Node::new("n1", &address, home, words);
    node.environment = environment.collect();
    node.environment.push(("XDG_CONFIG_HOME".to_string(), home.join("config").display().to_string()));
    node.start();
    eventually("the node is ready", async || {
        assert!(node.runs(), "{}", node.last_lines(10));
        let asked = http().get(format!("{}/readyz", node.url())).send().await;
        asked.ok()?.status().is_success().then_some(())
    })
    .await;
    let run = |words: &[&str]| {
        let mut command = understudy();
        command.args(words).envs(node.environment.iter().cloned()).stdin(Stdio::null());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let ended = wait_for_exit(child.expect("the program starts"), PATIENCE, words[0]);
        assert!(ended.status.success(), "{words:?}: {ended:?}");
        ended.out
    };
    let submitted: Value = serde_json::from_str(&run(&["submit", "echo", "hi", "--json"])).expect("JSON");
    assert_eq!(submitted["submitter"], "anna", "{submitted}");
    if release != V0_4_0 {
        let recorded = expected["log_store"].as_array().expect("lines");
        check_embedded_store(&node, home, recorded, id(&submitted)).await;
    }
    let said = run(&["login", &address, &invitation.to_string()]);
    assert!(said.starts_with("logged in as bert, with the role own"), "{said}");
}
