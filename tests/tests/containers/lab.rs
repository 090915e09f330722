//! The lab's service from its compose file: several clients, workers and classes, inside and outside of its network.

use serde_json::Value;
use tests::containers::docker;
use tests::lab_containers::LabContainers;
use tests::{Lab, eventually};

/// Number of log lines of class B that contain these words.
fn count(lines: &[String], words: &str) -> usize {
    lines.iter().filter(|line| line.contains(words) && line.ends_with("(class \"B\")>")).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_clients_two_workers_a_broker_and_a_logger_start_from_the_labs_compose_file() {
    let Some(service) = LabContainers::laid_out() else { return };
    // The first cluster has no worker for class D. Each request takes longer than the answer window of two seconds.
    let service = service.with("WORK_MS", "1000").with("DELAY", "1200").with("CHAIN_CLASS", "D");
    let mut service = service.with("REQUESTS", "3");
    service.compose(&[
        "--profile",
        "chain",
        "up",
        "-d",
        "--no-build",
        "--scale",
        "cli=4",
        "--scale",
        "wor=2",
    ]);
    // Each class is a project of its own. The first one uses the workers of the second cluster.
    service.up_class("D", 2, 0);
    service.up_class("a class of today", 1, 1);
    assert_eq!(service.clients_succeed().await, vec!["resp: Done!\n".repeat(3); 7]);
    let far = docker(&["logs", &service.ids("far").remove(0)]);
    assert_eq!(
        far.matches("TO Worker W_").count(),
        6,
        "worcli took each of D's there, and it was done once: {far}"
    );
    the_log_outlives_its_container(&service).await;
    who_is_outside_reaches_the_clients_port_alone(&service).await;
}

async fn the_log_outlives_its_container(service: &LabContainers) {
    let lines = eventually("the log has every reply", async || {
        let lines = service.log();
        (count(&lines, ": TO Client C_") == 12).then_some(lines)
    })
    .await;
    assert_eq!(count(&lines, ": FROM Client C_"), 12, "{lines:?}");
    assert_eq!(count(&lines, ": REGISTERING Worker W_"), 2, "{lines:?}");
    service.compose(&["rm", "--force", "--stop", "log"]);
    service.up(&["log"]);
    let again = eventually("the log is there again", async || {
        let again = service.log();
        (again.len() >= lines.len()).then_some(again)
    })
    .await;
    assert_eq!(again[..lines.len()], lines[..]);
}

async fn who_is_outside_reaches_the_clients_port_alone(service: &LabContainers) {
    let lab = Lab::new();
    let words = ["B", "--requests", "3", "--identity", "C_outside"];
    let url = service.clients_url();
    let mut client = lab.example("client.py", &[&[url.as_str()], &words[..]].concat());
    assert_eq!(client.succeeds().await, vec!["resp: Done!"; 3]);
    let mut published = Vec::new();
    for name in ["bro", "bro2", "bro3", "log", "wor"] {
        for id in service.ids(name) {
            let told = docker(&["inspect", "--format", "{{json .HostConfig.PortBindings}}", &id]);
            let bindings: Value = serde_json::from_str(&told).expect("JSON");
            published.extend(bindings.as_object().into_iter().flat_map(|all| all.keys().cloned()));
        }
    }
    assert_eq!(published, ["9998/tcp"], "the only way in is the clients' port");
    // Containers in other networks cannot reach the logger either, even by its address.
    let log = service.ids("log").remove(0);
    let address =
        docker(&["inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", &log]);
    let reach = "import socket, sys; s = socket.socket(); s.settimeout(3)\n\
                 print(s.connect_ex((sys.argv[1], 9995)) == 0)";
    let from = |network: &str| {
        let image = "understudy-lab-client:test";
        docker(&["run", "--rm", "--network", network, image, "python3", "-c", reach, address.trim()])
    };
    assert_eq!(from(service.network()).trim(), "True", "who is inside reaches it");
    // While Docker creates a network, here for the test beside this one, it deletes its rule that isolates all networks and inserts it
    // again. One connection can pass in that moment; a port that is open lets both pass.
    assert!((0..2).any(|_| from("bridge").trim() == "False"), "who is outside does not");
}
