//! The logs tell the way of a payload: each step once, by the container that took it, and in the order in which it happened.

use serde_json::Value;
use tests::client::{answer, http, id, job};
use tests::ports::Ports;
use tests::{Client, Cluster, Node, Plan, eventually};

/// Four nodes, client-web and a log store, as `understudy up` starts them.
struct Containers {
    cluster: Cluster,
    door: Node,
    store: Node,
    _ports: Ports,
}

impl Containers {
    async fn start() -> Self {
        let ports = Ports::take();
        let (pull, address) =
            (format!("tcp://127.0.0.1:{}", ports.http(2)), format!("127.0.0.1:{}", ports.http(1)));
        let flags = [format!("--logger={pull}"), format!("--logdb=http://{address}")];
        let cluster = Cluster::start(Plan::of(4).flag(&flags[0]).flag(&flags[1])).await;
        let mut door = cluster.client_web(&[&flags[0], &flags[1]]);
        door.start();
        let database = format!("--database=sqlite:{}", cluster.folder().join("logs.sqlite").display());
        let words = vec![format!("--pull={pull}"), database, format!("--servers={}", cluster.node(1).url())];
        let mut store = Node::service("logdb", &address, cluster.folder(), words);
        store.start();
        let containers = Self { cluster, door, store, _ports: ports };
        let first = containers.client().run(&job("echo", "everything is there")).await;
        containers.told(id(&first)).await;
        containers
    }

    fn client(&self) -> Client {
        Client::new(vec![self.door.url()])
    }

    /// The number of a node in log lines.
    async fn number(&self, k: usize) -> u64 {
        let (_, nodes) =
            answer(http().get(format!("{}/api/v1/nodes", self.door.url()))).await.expect("an answer");
        let is_it = |node: &&Value| node["name"] == self.cluster.node(k).name;
        nodes["items"]
            .as_array()
            .expect("nodes")
            .iter()
            .find(is_it)
            .and_then(|node| node["number"].as_u64())
            .expect("a number")
    }

    /// The store's lines in the order of time as `I,message`, when the last steps of this job are among them. Its id is `J`.
    async fn told(&self, job: &str) -> Vec<String> {
        eventually(&format!("the store has the end of {job}"), async || {
            let page =
                http().get(format!("{}/logging?format=jsonl&order=time&limit=10000", self.store.url()));
            let page = page.send().await.ok()?.text().await.ok()?;
            let lines = page.lines().skip(1).map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
            let lines: Vec<Value> =
                lines.filter(|line| line["job"] == job || line["job"].is_null()).collect();
            let has = |event: &str, is_fact: bool| {
                lines.iter().any(|line| line["event"] == event && (line["source"] == "cluster") == is_fact)
            };
            let is_over = has("finished", false)
                && has("finished", true)
                && has("answered", false)
                && has("delivered", false);
            let text =
                |line: &Value| format!("{},{}", line["container"], line["message"].as_str().expect("text"));
            is_over.then(|| lines.iter().map(|line| text(line).replace(job, "J")).collect())
        })
        .await
    }
}

fn port(node: &Node) -> String {
    node.url().rsplit(':').next().expect("a port").to_string()
}

fn of_the_job(lines: &[String]) -> Vec<&str> {
    lines.iter().map(String::as_str).filter(|line| line.split([' ', ':']).any(|word| word == "J")).collect()
}

#[tokio::test]
async fn quick_payloads_have_nine_lines_each_from_the_client_to_the_worker_and_back() {
    let containers = Containers::start().await;
    let (cluster, client) = (&containers.cluster, containers.client());
    let leader = cluster.leader().await;
    let mut ended = Vec::new();
    for _ in 0..20 {
        ended.push(client.run(&job("echo", "quick")).await);
    }
    for ended in &ended {
        let worker = cluster.numbered(ended["attempts"][0]["node"].as_str().expect("a worker"));
        let (m, w) = (containers.number(leader).await, containers.number(worker).await);
        let way = [
            "0,Created payload: J".to_string(),
            format!("0,Sent payload: J for execution to port: {}", port(cluster.node(leader))),
            format!("{m},Received payload: J"),
            format!("{m},Sent payload: J for execution to port: {}", port(cluster.node(worker))),
            format!("{w},Received payload: J"),
            format!("{w},Sent result: J for leader to port: {}", port(cluster.node(leader))),
            format!("{m},Received result: J"),
            format!("{m},Sent result: J for client to port: {}", port(&containers.door)),
            "0,Received result: J".to_string(),
        ];
        let told = containers.told(id(ended)).await;
        let mut lines = of_the_job(&told);
        // A leader that has stood still gives facts too early a time for a moment, as the manual says.
        if told.iter().any(|line| line.starts_with(&format!("{m},the event loop was"))) {
            lines.sort_by_key(|line| way.iter().position(|step| step == line));
        }
        assert_eq!(lines, way);
        let path = format!("{}/api/v1/jobs/{}/logs", containers.door.url(), id(ended));
        let (_, page) = answer(http().get(path)).await.expect("an answer");
        let (web, m, w) = ("client-web", &cluster.node(leader).name, &cluster.node(worker).name);
        let lines = page["items"].as_array().expect("lines");
        assert_eq!(lines.len(), way.len(), "{page}");
        for (name, step) in [web, web, m, m, w, w, m, m, web].iter().zip(&way) {
            let text = step.split_once(',').expect("a number before it").1.replacen('J', id(ended), 1);
            assert!(
                lines.iter().any(|line| line["node"] == *name && line["message"] == text),
                "{name} {text}: {page}"
            );
        }
    }
}

#[tokio::test]
async fn the_logs_tell_who_led_and_who_ran_a_payload_again_after_master_and_worker_were_stopped() {
    let containers = Containers::start().await;
    let (cluster, client) = (&containers.cluster, containers.client());
    let gate = cluster.folder().join("go on");
    let waits = job("sh", &format!("until [ -e '{}' ]; do sleep 0.05; done", gate.display()));
    let j = id(&client.submit(&waits).await).to_string();
    let (first, _) = cluster.runner(&client, &j, 1).await;
    let old = cluster.leader().await;
    eventually("the worker has begun", async || {
        let (_, log) = cluster.get(first, "/logging").await?;
        log.as_str()?.contains(&format!("Received payload: {j}")).then_some(())
    })
    .await;
    cluster.stop(first).await;
    let (second, _) = cluster.runner(&client, &j, 2).await;
    cluster.resume(first).await;
    eventually("the worker is back", async || (cluster.get(first, "/readyz").await?.0 == 200).then_some(()))
        .await;
    cluster.stop(old).await;
    let new = cluster.leader().await;
    std::fs::write(gate, "").expect("a file");
    assert_eq!(client.ended(&j).await["state"], "succeeded");
    let told = containers.told(&j).await;
    let mut numbers = Vec::new();
    for k in [old, new, first, second] {
        numbers.push(containers.number(k).await);
    }
    let [old, new, w1, w2] = numbers[..] else { unreachable!("there are four") };
    let name = &cluster.node(first).name;
    let happened = [
        format!("{w1},Received payload: J"),
        format!("{w1},CRASH :("),
        format!("{old},Lost attempt 1 of J: {name} "),
        format!("{old},Requeued J: {name} "),
        format!("{old},Sent payload: J for execution to port: {}", port(cluster.node(second))),
        format!("{old},CRASH :("),
        format!("{new},Is master container"),
        format!("{new},Received result: J"),
        "0,Received result: J".to_string(),
    ];
    let mut rest = told.iter();
    for line in &happened {
        assert!(rest.any(|told| told.starts_with(line)), "{line} is not in its place: {told:#?}");
    }
    assert!(
        told.iter().any(|line| line.starts_with(&format!("{w2},Sent result: J for leader"))),
        "{told:#?}"
    );
    let count = |text: &str| of_the_job(&told).iter().filter(|line| line.contains(text)).count();
    assert_eq!([count("Created"), count("Requeued"), count("Lost")], [1, 1, 1], "{told:#?}");
}
