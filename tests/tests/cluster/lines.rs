//! A cluster with a log store: jobs do not depend on the store, and the store gets every line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use tests::client::{answer, http, id, job, problem};
use tests::ports::Ports;
use tests::{Client, Cluster, Node, Plan, eventually};

/// Jobs that run while the store is down.
const MEANWHILE: usize = 100;

/// Jobs that run while the store and a worker are down.
const FACTS_OF: usize = 2_000;
/// How long the store is down at least.
const STORE_OUTAGE: Duration = Duration::from_secs(8);

/// Starts a log store whose database is in `folder`.
fn store(ports: &Ports, folder: &Path) -> Node {
    store_with(ports, folder, Vec::new())
}

fn store_with(ports: &Ports, folder: &Path, mut words: Vec<String>) -> Node {
    let database = format!("--database=sqlite:{}", folder.join("logs.sqlite").display());
    words.extend([format!("--pull={}", logger(ports)), database]);
    let mut store = Node::service("logdb", &format!("127.0.0.1:{}", ports.http(1)), folder, words);
    store.start();
    store
}

async fn lines(store: &Node) -> Option<String> {
    let asked = http().get(format!("{}/logging?limit=10000", store.url())).send().await;
    asked.ok()?.text().await.ok()
}

fn logger(ports: &Ports) -> String {
    format!("tcp://127.0.0.1:{}", ports.http(2))
}

#[tokio::test]
async fn a_log_store_that_is_killed_for_10_seconds_delays_no_job_and_misses_no_line() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let mut store = store(&ports, folder.path());
    let mut plan = Plan::of(3);
    plan.flags.push(format!("--logger={}", logger(&ports)));
    let cluster = Cluster::start(plan).await;
    let client = cluster.client(1);
    let mut jobs = vec![id(&client.run(&job("echo", "before")).await).to_string()];
    store.kill();
    for _ in 0..MEANWHILE {
        let done = client.run(&job("echo", "meanwhile")).await;
        assert_eq!(done["state"], "succeeded", "{done}");
        jobs.push(id(&done).to_string());
    }
    store.start();
    let text = eventually("the store has every job's result", async || {
        let text = lines(&store).await?;
        jobs.iter().all(|job| text.contains(&format!("Received result: {job}"))).then_some(text)
    })
    .await;
    for job in &jobs {
        for said in ["Created payload: ", "Received result: "] {
            assert_eq!(text.matches(&format!("{said}{job}>")).count(), 1, "{said}{job}\n{text}");
        }
    }
    for (at, line) in text.lines().enumerate() {
        assert!(line.starts_with(&format!("<Log {}, Container ", at + 1)), "line {at}: {line}");
    }
}

/// The log lines of a job, read from client-web or a node, oldest first:
/// time, node, message. Returns `None` if the request fails.
async fn log_lines(base: &str, path: &str) -> Option<Vec<(String, String, String)>> {
    let (status, page) = answer(http().get(format!("{base}{path}"))).await.ok()?;
    let text = |line: &Value, field: &str| line[field].as_str().unwrap_or_default().to_string();
    let line = |line: &Value| (text(line, "time"), text(line, "node"), text(line, "message"));
    status.is_success().then(|| page["items"].as_array().expect("lines").iter().rev().map(line).collect())
}

#[tokio::test]
async fn one_jobs_lines_are_asked_of_any_door_in_order_and_a_log_store_that_is_away_is_named() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let mut store = store(&ports, folder.path());
    let mut plan = Plan::of(3);
    plan.flags.extend([format!("--logger={}", logger(&ports)), format!("--logdb={}", store.url())]);
    let cluster = Cluster::start(plan).await;
    // client-web gets its settings from a file, the nodes get theirs from flags.
    let file = folder.path().join("client-web.toml");
    let text = format!("[logs]\nlogger = '{}'\nstore = '{}'\n", logger(&ports), store.url());
    std::fs::write(&file, text).expect("a settings file");
    let mut door = cluster.client_web(&[&format!("--config={}", file.display())]);
    door.start();
    let client = Client::new(vec![door.url()]);
    let done = client.run(&job("echo", "whose walk is told")).await;
    let (j, leader) = (id(&done), cluster.node(cluster.leader().await).name.clone());
    let worker = done["attempts"][0]["node"].as_str().expect("a worker").to_string();
    let walk = [
        ("client-web", "Created payload: "),
        ("client-web", "Sent payload: "),
        (leader.as_str(), "Received payload: "),
        (leader.as_str(), "Sent payload: "),
        (worker.as_str(), "Received payload: "),
        (worker.as_str(), "Sent result: "),
        (leader.as_str(), "Received result: "),
    ];
    let (all, of_job) = (format!("/api/v1/logs?job={j}"), format!("/api/v1/jobs/{j}/logs"));
    for (base, path) in [(door.url(), &all), (cluster.node(2).url(), &all), (cluster.node(3).url(), &of_job)]
    {
        let lines = eventually(&format!("{base}{path} tells the whole walk"), async || {
            let lines = log_lines(&base, path).await?;
            let has = |(node, said): &(&str, &str)| {
                lines.iter().any(|(_, by, text)| by == node && text.starts_with(&format!("{said}{j}")))
            };
            walk.iter().all(has).then_some(lines)
        })
        .await;
        let at = |(node, said): &(&str, &str)| {
            // Takes the last matching line: the node that client-web uses logs the
            // first two messages again, and that node may be the leader.
            let found = lines.iter().rfind(|(_, by, text)| by == node && text.starts_with(said));
            found.map(|(time, _, _)| time.clone())
        };
        let times: Vec<_> = walk.iter().map(at).collect();
        assert!(times.is_sorted(), "{times:?} of {lines:?}");
        assert!(lines.iter().map(|line| &line.0).is_sorted(), "oldest first: {lines:?}");
    }

    store.kill();
    for base in [door.url(), cluster.node(2).url()] {
        let (status, body) = answer(http().get(format!("{base}{all}"))).await.expect("an answer");
        assert_eq!((status.as_u16(), problem(&body)), (503, "log-store-away"), "{base}: {body}");
    }
    let lines = log_lines(&cluster.node(3).url(), &of_job).await.expect("the nodes tell what they know");
    assert!(lines.iter().any(|(_, _, text)| text.contains(j)), "{lines:?}");
    let done = client.run(&job("echo", "without the log store")).await;
    assert_eq!(done["state"], "succeeded", "{done}");
    store.start();
    eventually("the store answers again", async || log_lines(&door.url(), &all).await).await;
}

/// All lines of the store that match, page by page.
async fn search(store: &Node, text: &str) -> Option<Vec<Value>> {
    let (mut lines, mut before) = (Vec::new(), String::new());
    loop {
        let path = format!("/api/v1/logs?limit=2000&q={text}{before}");
        let (status, page) = answer(http().get(format!("{}{path}", store.url()))).await.ok()?;
        assert!(status.is_success(), "{page}");
        lines.extend(page["items"].as_array().expect("lines").iter().cloned());
        let Some(next) = page["next"].as_u64() else { return Some(lines) };
        before = format!("&before={next}");
    }
}

/// How often each job is named by a fact of this kind.
async fn facts(store: &Node, event: &str) -> Option<BTreeMap<String, usize>> {
    let mut facts = BTreeMap::new();
    for line in search(store, &format!("source:cluster%20event:{event}")).await? {
        *facts.entry(line["job"].as_str()?.to_string()).or_default() += 1;
    }
    Some(facts)
}

#[tokio::test]
async fn the_store_has_each_fact_once_and_no_gap_after_it_and_a_worker_were_killed() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let mut cluster = Cluster::start(Plan::of(3).flag(format!("--logger={}", logger(&ports)))).await;
    let sources: Vec<String> = cluster.all().map(|k| cluster.node(k).url()).collect();
    let mut store = store_with(&ports, folder.path(), vec![format!("--sources={}", sources.join(","))]);
    let leader = cluster.leader().await;
    let worker = cluster.all().find(|k| *k != leader).expect("another node");
    let client = cluster.client_of([leader]);
    let (mut jobs, mut killed) = (Vec::new(), Instant::now());
    for at in 0..FACTS_OF {
        match at {
            400 => {
                store.kill();
                killed = Instant::now();
            }
            700 => cluster.kill(worker),
            1_000 => cluster.restart(worker),
            1_600 => {
                // The time has to pass.
                tokio::time::sleep(STORE_OUTAGE.saturating_sub(killed.elapsed())).await;
                store.start();
            }
            _ => {}
        }
        jobs.push(id(&client.submit(&job("echo", "told once")).await).to_string());
    }
    for job in &jobs {
        client.ended(job).await;
    }
    for event in ["accepted", "finished"] {
        let facts = eventually(&format!("each job has its fact {event}"), async || {
            let facts = facts(&store, event).await?;
            jobs.iter().all(|job| facts.contains_key(job)).then_some(facts)
        })
        .await;
        assert!(facts.values().all(|count| *count == 1), "{event}: {facts:?}");
    }
    let told = search(&store, "source:cluster").await.expect("an answer");
    let numbers: Vec<u64> = told.iter().rev().filter_map(|line| line["seq"].as_u64()).collect();
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>(), "each fact once, in order");
    // Each run of each container is there from its first line to its last, without those that the facts stand for.
    let mut runs = BTreeMap::new();
    for k in cluster.all() {
        let node = cluster.node(k);
        let head = head_of(node).await;
        for run in head["earlier"].as_array().expect("earlier runs").iter().chain([&head]) {
            let incarnation = run["incarnation"].as_str().expect("text");
            let last = run["last"].as_u64().expect("a number");
            runs.insert(format!("{}/{incarnation}", node.name), own_numbers(node, incarnation, last).await);
        }
    }
    assert_eq!(runs.len(), 4, "three nodes, one of them twice: {:?}", runs.keys());
    eventually("no line of a container is missing", async || {
        let mut numbers: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
        for line in search(&store, "").await? {
            let (source, seq) = (line["source"].as_str()?.to_string(), line["seq"].as_u64()?);
            assert!(numbers.entry(source).or_default().insert(seq), "twice: {line}");
        }
        let is_whole =
            |(source, wanted)| numbers.get(source).is_some_and(|numbers| numbers.is_superset(wanted));
        runs.iter().all(is_whole).then_some(())
    })
    .await;
    assert_eq!(search(&store, "%22Received%20result%22").await.expect("an answer").len(), FACTS_OF);
}

/// The numbers up to `last` of the lines of a node's run that repeat no fact.
async fn own_numbers(node: &Node, incarnation: &str, last: u64) -> BTreeSet<u64> {
    let (mut numbers, mut after) = (BTreeSet::new(), 0);
    while after < last {
        let url = format!(
            "{}/logging?format=jsonl&limit=10000&incarnation={incarnation}&after={after}",
            node.url()
        );
        let text = http().get(url).send().await.expect("an answer").text().await.expect("text");
        assert!(text.lines().count() > 1, "nothing after {after} of {last}");
        for line in text.lines().skip(1).map(|line| serde_json::from_str::<Value>(line).expect("JSON")) {
            after += 1;
            assert_eq!(line["seq"], after);
            numbers.extend(line["redundant"].is_null().then_some(after));
        }
    }
    numbers
}

/// The first line of a node's own log.
async fn head_of(node: &Node) -> Value {
    let asked = http().get(format!("{}/logging?format=jsonl&limit=1", node.url())).send().await;
    let text = asked.expect("an answer").text().await.expect("text");
    serde_json::from_str(text.lines().next().expect("a head")).expect("JSON")
}

#[tokio::test]
async fn the_lines_of_a_job_are_found_by_its_short_id() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let store = store(&ports, folder.path());
    let plan =
        Plan::of(1).flag(format!("--logger={}", logger(&ports))).flag(format!("--logdb={}", store.url()));
    let cluster = Cluster::start(plan).await;
    let other = cluster.client(1).run(&job("echo", "other")).await;
    let ended = cluster.client(1).run(&job("echo", "meant")).await;
    let short = &id(&ended)[18..];
    for query in [short.to_string(), format!("job:{} Received", short.to_lowercase())] {
        let lines = eventually(&format!("logs {query} finds its result"), async || {
            let said =
                tests::understudy().args(["logs", &query, "--server", &cluster.node(1).url()]).output();
            let said = said.expect("it runs");
            assert!(said.status.success(), "{said:?}");
            let lines = String::from_utf8(said.stdout).expect("text");
            let is_of_store = said.stderr.is_empty();
            (is_of_store && lines.contains(&format!("Received result: {}", id(&ended)))).then_some(lines)
        })
        .await;
        assert!(!lines.contains(id(&other)), "{lines}");
    }
}

#[tokio::test]
async fn a_store_that_knows_one_node_finds_the_others_also_after_that_node_is_lost() {
    let (ports, folder) = (Ports::take(), tempfile::tempdir().expect("a temporary folder"));
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let store = store_with(&ports, folder.path(), vec![format!("--servers={}", cluster.node(3).url())]);
    let has_lines_of = async |name: String| {
        eventually(&format!("the store has lines of {name}"), async || {
            let is_its =
                |line: &Value| line["source"].as_str().is_some_and(|source| source.starts_with(&name));
            search(&store, "").await?.iter().any(is_its).then_some(())
        })
        .await;
    };
    for k in cluster.all() {
        has_lines_of(format!("{}/", cluster.node(k).name)).await;
    }
    cluster.kill(3);
    let new = cluster.add();
    cluster.restart(new);
    has_lines_of(format!("{}/", cluster.node(new).name)).await;
}
