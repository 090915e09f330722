//! A node that sends its lines in blocks, to a log store that also fetches the lines of the cluster.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tests::client::{answer, http, job};
use tests::ports::Ports;
use tests::tap::Tap;
use tests::{Cluster, LogStore, Plan, eventually};

use crate::log_store::search;

/// Jobs that are accepted together. From 8 lines of a kind on, the store packs them into one row.
const JOBS: usize = 16;
/// Finds one line for each of them.
pub const RESULTS: &str = "q=source:cluster%20result";

/// Runs a batch beside a log store in `folder`. Returns the id of its last job, and the blocks that the node has sent.
pub async fn run_batch(folder: &Path) -> (String, Vec<Vec<u8>>) {
    let ports = Ports::take();
    let (listen, pull_port) = (format!("127.0.0.1:{}", ports.http(1)), ports.http(2));
    // A node sends blocks only if it sees the handshake of a log store, so a ZeroMQ socket cannot pass them on.
    let tap = Tap::between("127.0.0.2", "127.0.0.1", [pull_port]).await;
    let cluster = Cluster::start(Plan::of(1).flag(format!("--logger=tcp://127.0.0.2:{pull_port}"))).await;
    let mut store = tests::understudy()
        .args(["logdb", "--name=logdb", "--leash", "--listen", &listen, "--pull", &LogStore::logger(&ports)])
        .arg(format!("--sources={}", cluster.urls()))
        .arg(format!("--database=sqlite:{}", folder.join("logs.sqlite").display()))
        .arg(format!("--file={}", folder.join("logs").display()))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("the program starts");
    let batch = json!(vec![job("echo", ""); JOBS]);
    let (_, accepted) = cluster.post(1, "/api/v1/jobs/batch", &batch).await.expect("an answer");
    eventually("the store has all results", async || {
        let (_, found) = answer(http().get(format!("http://{listen}/api/v1/logs?{RESULTS}"))).await.ok()?;
        (found["items"].as_array()?.len() == JOBS).then_some(())
    })
    .await;
    let blocks = eventually("the node has sent blocks", async || {
        let streams = tap.streams(pull_port).into_iter().filter(|stream| stream.inward);
        streams.map(|stream| blocks_in(&stream.bytes)).find(|blocks| !blocks.is_empty())
    })
    .await;
    store.kill().expect("the store can be ended");
    store.wait().expect("the store ends");
    (accepted["ids"][JOBS - 1].as_str().expect("an id").to_string(), blocks)
}

/// The blocks in a stream of ZMTP 3: a greeting of 64 bytes, then frames with flags and a short or long size.
fn blocks_in(stream: &[u8]) -> Vec<Vec<u8>> {
    let mut unread = stream.get(64..).unwrap_or_default();
    let frames = std::iter::from_fn(move || {
        let (flags, rest) = unread.split_first()?;
        let (size, rest) = rest.split_at_checked(if flags & 2 == 0 { 1 } else { 8 })?;
        let size = size.iter().fold(0, |size, byte| (size << 8) | usize::from(*byte));
        let (frame, rest) = rest.split_at_checked(size)?;
        unread = rest;
        Some(frame.to_vec())
    });
    frames.filter(|frame| frame.starts_with(b"\xffULB")).collect()
}

/// The blocks, and the lines that an empty store makes of them.
pub async fn expected(blocks: &[Vec<u8>]) -> Value {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let store = LogStore::start(&ports, folder.path());
    let push = zmq::Context::new().socket(zmq::PUSH).expect("a socket");
    push.connect(&LogStore::logger(&ports)).expect("an address");
    blocks.iter().for_each(|block| push.send(block.as_slice(), 0).expect("a block can be sent"));
    push.send("poslední", 0).expect("a line can be sent");
    eventually("the store has all lines", async || store.lines().await?.contains("poslední").then_some(()))
        .await;
    let mut lines = search(&store, "node=master").await["items"].take();
    for line in lines.as_array_mut().expect("lines") {
        // Lines of the store itself may come between them.
        line.as_object_mut().expect("a line").remove("n");
    }
    let sent: Vec<String> = blocks.iter().map(|block| fixtures::to_hex(block)).collect();
    json!({"sent": sent, "lines": lines})
}
