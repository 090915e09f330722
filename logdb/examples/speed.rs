//! Measures how fast lines come in and how fast a search shows its first page:
//!
//! ```sh
//! cargo run --release --package logdb --example speed -- 2000000
//! ```
//! The argument is the number of lines in the store.

use std::io::Write as _;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::Request;
use logdb::record::now_ms;
use logdb::{Level, LogStore, LogStoreSettings, Record};
use protocol::JobId;
use serde_json::Value;
use tower::ServiceExt as _;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Lines a second that come in while searches are measured.
const PACE: u64 = 50_000;
/// For how long they come in.
const SECONDS: u64 = 20;
/// Containers that send.
const SENDERS: u64 = 4;
/// Measurements of each search.
const ROUNDS: usize = 30;
const SEARCHES: [&str; 8] = [
    "",
    "q=payload",
    "q=payload%20execution",
    "q=%22connection%20refused%22",
    "q=refus*",
    "q=level:error",
    "q=payload%20node:worker2%20-result",
    "q=event:rare",
];

/// Sends lines from `first` to `last` of one container, at most `pace` a second.
fn send(endpoint: &str, sender: u64, (first, last): (u64, u64), pace: u64) -> Outcome<()> {
    let context = zmq::Context::new();
    let push = context.socket(zmq::PUSH)?;
    push.set_linger(60_000)?;
    push.connect(endpoint)?;
    let (source, node) = (format!("worker{sender}/1"), format!("worker{sender}"));
    let (began, time_ms) = (Instant::now(), now_ms());
    for seq in first..=last {
        let sent = seq - first;
        let due = Duration::from_micros(sent * 1_000_000 / pace);
        if sent.is_multiple_of(100) && due > began.elapsed() {
            std::thread::sleep(due - began.elapsed());
        }
        let job = JobId(u128::from(time_ms + sent / 50) << 80 | u128::from(seq / 5 * SENDERS + sender));
        let (level, event, job, message) = match seq % 1_000 {
            0 => (Level::Error, "rare", None, format!("connection refused by orders-db, try {}", seq % 7)),
            500 => (Level::Warn, "lost", Some(job), format!("Lost attempt 1 of {job}: {node} is silent")),
            n if n.is_multiple_of(5) => {
                (Level::Info, "received", Some(job), format!("Received payload: {job}"))
            }
            n if n % 5 == 1 => (
                Level::Info,
                "dispatched",
                Some(job),
                format!("Sent payload: {job} for execution to port: 3004"),
            ),
            n if n % 5 == 2 => (Level::Info, "result", Some(job), format!("Received result: {job}")),
            n if n % 5 == 3 => {
                (Level::Info, "answered", Some(job), format!("Sent result: {job} for client to port: 3001"))
            }
            _ => (Level::Info, "load", None, format!("The CPU usage is: {}.{}", seq % 100, seq % 10)),
        };
        let record =
            Record::new(source.as_str(), seq, time_ms + sent / 50, level, event, job, &node, &message);
        push.send(record.json().as_bytes(), 0)?;
    }
    Ok(())
}

async fn get(store: &LogStore, path: &str) -> Outcome<String> {
    let request = Request::get(path).header("host", "localhost").body(Body::empty())?;
    let answer = store.router().oneshot(request).await?;
    Ok(String::from_utf8(to_bytes(answer.into_body(), 64 << 20).await?.to_vec())?)
}

/// Number of the newest line.
async fn last(store: &LogStore) -> Outcome<u64> {
    let text = get(store, "/logging?format=jsonl&limit=1").await?;
    let head: Value = serde_json::from_str(text.lines().next().unwrap_or_default())?;
    head["last"].as_u64().ok_or_else(|| format!("no head: {text}").into())
}

async fn wait_for_line(store: &LogStore, number: u64) -> Outcome<()> {
    while last(store).await? < number {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn measure_searches(store: &LogStore, what: &str) -> Outcome<()> {
    print(&format!("first page of 50 lines, {what}: median, longest"))?;
    for search in SEARCHES {
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            let began = Instant::now();
            let page = get(store, &format!("/api/v1/logs?limit=50&{search}")).await?;
            times.push(began.elapsed());
            if !page.contains("\"items\":[{") {
                return Err(format!("{search} finds nothing: {page}").into());
            }
        }
        times.sort();
        print(&format!("  {:>8.1?} {:>8.1?}  {search}", times[ROUNDS / 2], times[ROUNDS - 1]))?;
    }
    Ok(())
}

fn print(line: &str) -> std::io::Result<()> {
    writeln!(std::io::stdout(), "{line}")
}

fn a_second(lines: u64, since: Instant) -> u128 {
    u128::from(lines) * 1_000 / since.elapsed().as_millis().max(1)
}

/// Starts the senders of lines `first` to `last`, with this pace together.
fn start(store: &LogStore, range: (u64, u64), pace: u64) -> Vec<JoinHandle<Outcome<()>>> {
    let start = |sender| {
        let endpoint = store.pull_address().to_string();
        std::thread::spawn(move || send(&endpoint, sender, range, pace / SENDERS))
    };
    (1..=SENDERS).map(start).collect()
}

fn join(senders: Vec<JoinHandle<Outcome<()>>>) -> Outcome<()> {
    senders.into_iter().try_for_each(|sender| sender.join().map_err(|_| "a sender has panicked")?)
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let lines: u64 = std::env::args().nth(1).map_or(Ok(2_000_000), |lines| lines.parse())?;
    let folder = tempfile::tempdir()?;
    let settings = LogStoreSettings {
        name: "logdb".to_string(),
        listen_host: "127.0.0.1".to_string(),
        http_port: 0,
        pull: "tcp://127.0.0.1:*".to_string(),
        database: folder.path().join("logs.sqlite"),
        file: None,
        chaos: false,
        allowed_hosts: Vec::new(),
        security: Default::default(),
        sources: Vec::new(),
    };
    let store = LogStore::open(&settings, None).await?;
    let each = lines / SENDERS;
    let began = Instant::now();
    let senders = start(&store, (1, each), 1_000_000);
    wait_for_line(&store, each * SENDERS).await?;
    print(&format!("{} lines came in: {} a second", each * SENDERS, a_second(each * SENDERS, began)))?;
    join(senders)?;
    measure_searches(&store, "nothing comes in").await?;
    let began = Instant::now();
    let bars = get(&store, "/api/v1/logs?limit=1&bars=60&q=payload").await?;
    print(&format!("60 bars of a common word: {:.1?}, {} bytes", began.elapsed(), bars.len()))?;

    let senders = start(&store, (each + 1, each + PACE * SECONDS / SENDERS), PACE);
    // The searches take less than a second, so they could end before the first lines are stored.
    wait_for_line(&store, each * SENDERS + 2 * PACE).await?;
    let (began, before) = (Instant::now(), last(&store).await?);
    measure_searches(&store, &format!("{PACE} lines a second come in")).await?;
    let stored = last(&store).await? - before;
    print(&format!("{stored} lines came in meanwhile: {} a second", a_second(stored, began)))?;
    join(senders)?;
    store.end().await;
    Ok(())
}
