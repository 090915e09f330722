//! The data folder of `understudy logdb`: lines of a cluster, of nodes, of one that is away, and of a program that sends plain text.

use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tests::client::{answer, http, id, job};
use tests::ports::Ports;
use tests::{Cluster, LogStore, Plan, eventually};

use crate::log_blocks;

/// Lines in the format of a container without a node.
const PLAIN: [&str; 2] = ["7,Grüße aus Container 7 \u{1b}[31m", "žádné číslo"];

/// Numbers of the lines that the store gets of a node that is away. It lacks those before and between them.
const LINES_OF_AWAY: [u64; 3] = [3, 4, 9];

/// Passes the lines of nodes on to the store, and keeps them as they were sent.
struct Relay {
    from: zmq::Socket,
    to: zmq::Socket,
    frames: Vec<String>,
}

impl Relay {
    /// Returns the relay and the address for the nodes.
    fn start(store: &str) -> (Self, String) {
        let socket = |kind| zmq::Context::new().socket(kind).expect("a socket");
        let (from, to) = (socket(zmq::PULL), socket(zmq::PUSH));
        from.bind("tcp://127.0.0.1:*").expect("a free port");
        to.connect(store).expect("an address");
        let address = from.get_last_endpoint().expect("an address").expect("text");
        (Self { from, to, frames: Vec::new() }, address)
    }

    fn send(&self, line: &str) {
        self.to.send(line, 0).expect("a line can be sent");
    }

    /// Passes on what has arrived.
    fn pass_on(&mut self) {
        while let Ok(frame) = self.from.recv_string(zmq::DONTWAIT) {
            let frame = frame.expect("lines are text");
            self.send(&frame);
            self.frames.push(frame);
        }
    }
}

pub async fn write(release: &Path) {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let (packed_job, blocks) = log_blocks::run_batch(folder.path()).await;
    let store = LogStore::start(&ports, folder.path());
    let (mut relay, logger) = Relay::start(&LogStore::logger(&ports));
    let cluster = Cluster::start(Plan::of(1).flag(format!("--logger={logger}"))).await;
    let client = cluster.client(1);
    let done = client.run(&job("echo", "hello")).await;
    client.run(&json!({"class": "sh", "payload": "exit 3", "max_attempts": 1})).await;
    PLAIN.iter().for_each(|line| relay.send(line));
    for number in LINES_OF_AWAY {
        let line = json!({
            "source": "dílna/1a-7", "seq": number, "time": "2026-12-01T10:00:00.500Z", "level": "warn", "event": "lost",
            "job": id(&done), "node": "dílna", "message": format!("Ztracený řádek {number}"), "number": 9,
        });
        relay.send(&line.to_string());
    }
    let last = format!("Received result: {}", id(&done));
    eventually("the store has all lines", async || {
        relay.pass_on();
        let lines = store.lines().await?;
        let has_all = [last.as_str(), PLAIN[1], "řádek 9"].into_iter().all(|line| lines.contains(line));
        has_all.then_some(())
    })
    .await;
    drop(cluster);
    let mut expected = quiet(&store, &mut relay).await;
    // Grüße, node:dílna, and lines with one word and without another.
    let job = format!("job={}", id(&done));
    let packed = format!("job={packed_job}");
    let searches = [
        "q=Gr%C3%BC%C3%9Fe",
        "q=node%3Ad%C3%ADlna",
        "level=warn",
        "q=result%20-hello",
        &job,
        &packed,
        log_blocks::RESULTS,
    ];
    expected["searches"] = found(&store, &searches).await;
    expected["frames"] = json!(relay.frames);
    expected["blocks"] = log_blocks::expected(&blocks).await;
    let (_, jsonl) =
        answer(http().get(format!("{}/logging?format=jsonl", store.url()))).await.expect("an answer");
    expected["jsonl"] = jsonl.as_str().expect("several lines").lines().collect();
    drop(store);
    let files: Vec<String> = std::fs::read_dir(folder.path())
        .expect("the folder")
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("a name"))
        .filter(|name| name.starts_with("logs") && !name.ends_with(".port"))
        .collect();
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    crate::keep(release, "logdb", folder.path(), &files, &expected);
}

pub async fn search(store: &LogStore, query: &str) -> Value {
    let asked = answer(http().get(format!("{}/api/v1/logs?limit=500&{query}", store.url()))).await;
    let (status, found) = asked.expect("the store answers");
    assert_eq!(status, 200, "{query}: {found}");
    found
}

/// Numbers of the lines that each search finds.
async fn found(store: &LogStore, searches: &[&str]) -> Value {
    let mut all = Map::new();
    for query in searches {
        let found = search(store, query).await;
        let lines = found["items"].as_array().expect("lines").iter().map(|line| line["n"].clone());
        let lines: Value = lines.collect();
        assert_ne!(lines, json!([]), "{query} finds something");
        all.insert((*query).to_string(), lines);
    }
    Value::Object(all)
}

/// Everything that the store returns, once no more lines arrive.
async fn quiet(store: &LogStore, relay: &mut Relay) -> Value {
    let mut before = json!(null);
    loop {
        relay.pass_on();
        let found = search(store, "").await;
        let now = json!({
            "records": found["items"], "lost": found["lost"],
            "lines": store.lines().await.expect("the store answers").lines().collect::<Vec<_>>(),
        });
        if now == before {
            return now;
        }
        before = now;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
