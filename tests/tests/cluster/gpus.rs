//! GPUs: which ones a job sees, how `init` counts them, and how many are free.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use reqwest::Method;
use serde_json::json;
use tests::account::Account;
use tests::client::{id, job};
use tests::ports::Ports;
use tests::{Cluster, Plan, eventually, understudy};

const SHOW: &str = "echo ${CUDA_VISIBLE_DEVICES-all}/${CUDA_DEVICE_ORDER-none}";
const NVIDIA_SMI: &str = "#!/bin/sh\nfor n in 0 1 2; do echo \"GPU $n: Tesla T4 (UUID: GPU-0$n)\"; done\n";

#[tokio::test]
async fn init_counts_the_allowed_gpus_and_a_later_start_keeps_to_them() {
    let (ports, account) = (Ports::take(), Account::default());
    fs::write(account.path("show.sh"), SHOW).expect("a script");
    fs::write(account.path("nvidia-smi"), NVIDIA_SMI).expect("a program");
    fs::set_permissions(account.path("nvidia-smi"), fs::Permissions::from_mode(0o755)).expect("its mode");
    let path = format!("{}:{}", account.path("").display(), std::env::var("PATH").expect("a PATH"));
    let variables = [("PATH", &*path), ("CUDA_VISIBLE_DEVICES", "2,1"), ("CUDA_DEVICE_ORDER", "PCI_BUS_ID")];
    let mut node = account.start_with("init", &ports, 1, &variables).await;
    assert!(node.printed().contains("GPUs:     2\n"), "{}", node.printed());
    node.kill();
    // 0.5.0 would refuse these settings.
    let search =
        Command::new("grep").args(["-rl", "--include=*.toml", "cuda_"]).arg(account.path("")).output();
    let files = String::from_utf8(search.expect("grep runs").stdout).expect("a text");
    assert!(files.ends_with("/cuda.toml\n") && !files.contains("node.toml"), "{files}");

    // As systemd starts it: without the variables of the shell.
    let _node = account.start_with("join", &ports, 1, &variables[..1]).await;
    assert_eq!(account.must("run sh --script show.sh"), "2,1/PCI_BUS_ID");
    assert_eq!(account.must("run sh --script show.sh --gpus 1"), "2/PCI_BUS_ID");
    assert!(account.must("nodes --json").contains("\"gpu\": 2"));
}

#[tokio::test]
async fn a_node_offers_no_more_gpus_than_it_may_use_and_can_hide_them() {
    let plan =
        Plan::of(1).flag("--gpus=2").flag("--hide-gpus").environment_of(1, "CUDA_VISIBLE_DEVICES", "3");
    let cluster = Cluster::start(plan).await;
    let (client, mut asked) = (cluster.client(1), job("sh", SHOW));
    assert_eq!(client.run(&asked).await["result"]["output"], "/none\n");
    asked["resources"] = json!({"gpu": 1});
    assert_eq!(client.run(&asked).await["result"]["output"], "3/none\n");
    assert_eq!(cluster.status(1).await.expect("a status")["nodes"][0]["resources"], json!({"gpu": 1}));
    assert!(cluster.node(1).printed().contains("offers 1 GPU instead of 2"));
}

#[tokio::test]
async fn every_node_shows_the_free_and_reserved_units() {
    let plan = Plan::of(4).flag("--replicas=3").flag("--gpus=2").flag("--resource=a\"b=1");
    let cluster = Cluster::start(plan).await;
    let worker = eventually("one node is no replica", async || {
        let status = cluster.status(1).await?;
        let worker = status["nodes"].as_array()?.iter().find(|node| node["replica"] == false)?;
        Some(worker["name"].as_str()?.to_string())
    })
    .await;
    let mut asked = job("sh", "sleep 600");
    (asked["nodes"], asked["resources"]) = (json!([worker]), json!({"gpu": 1.5}));
    let running = id(&cluster.client(1).submit(&asked).await).to_owned();
    asked["resources"] = json!({"gpu": 3});
    let waiting = id(&cluster.client(1).submit(&asked).await).to_owned();

    let page = async |k, path| cluster.request(Method::GET, k, path).send().await.ok()?.text().await.ok();
    let printed = |k, words: &[&str]| {
        let ended = understudy().args(["--server", &cluster.node(k).url()]).args(words).output();
        String::from_utf8(ended.expect("the program runs").stdout).expect("a text")
    };
    for k in cluster.all() {
        let (free, reserved) = if k == cluster.numbered(&worker) { (0.5, 1.5) } else { (2.0, 0.0) };
        let lines = [
            format!("understudy_resources_free{{resource=\"gpu\"}} {free}\n"),
            format!("understudy_resources_reserved{{resource=\"gpu\"}} {reserved}\n"),
            "understudy_resources_free{resource=\"a\\\"b\"} 1\n".to_string(),
        ];
        eventually("the node shows them", async || {
            let metrics = page(k, "/metrics").await?;
            let is_shown = lines.iter().all(|line| metrics.contains(line))
                && page(k, "/cluster").await?.contains("gpu: 0.5 free, 1.5 reserved")
                && printed(k, &["nodes"]).contains("a\"b: 1 free, 0 reserved; gpu: 0.5 free, 1.5 reserved")
                && printed(k, &["job", &running]).contains("gpu: 1.5 reserved, 0.5 free on its node")
                && printed(k, &["job", &waiting]).contains("gpu: 3 needed, at most 2 free on a node");
            is_shown.then_some(())
        })
        .await;
    }
    assert!(!printed(1, &["nodes", "--json"]).contains("understudy.reserved"));
}
