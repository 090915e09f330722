//! Limits of submitters and their usage, in a cluster that many share.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tests::client::{answer, id};
use tests::process::understudy;
use tests::{Cluster, Plan, eventually};
use tokio::task::JoinSet;

use crate::team::{Visitor, token_file};

const USERS: usize = 60;
const LONG_JOBS: usize = 5_000;
const SETTINGS: &str = "[limits.default]\nrunning = 1\nopen = 4\ntimeout = '1m'\n\
                        [limits.submitter.'a.greedy']\nrunning = 3\nopen = 5000\ntimeout = 'none'\n";
const GREEDY: &str = "a.greedy";

fn sleeps(jobs: usize, time: &str) -> Value {
    vec![json!({"class": "sleep", "payload": time, "cpu": 0.01}); jobs].into()
}

async fn leader(cluster: &Cluster, asked: usize, alive: usize) -> usize {
    let ops = Visitor::with_token(&cluster.node(asked).url(), "ops");
    eventually("a leader has all live nodes as voters", async || {
        let (_, status) = answer(ops.request("GET", "/api/v1/status")).await.ok()?;
        let nodes = status["nodes"].as_array()?.iter().filter(|node| node["alive"] == true);
        (status["open"] == true && nodes.clone().count() == alive).then_some(())?;
        Some(cluster.numbered(nodes.clone().find(|node| node["role"] == "leader")?["name"].as_str()?))
    })
    .await
}

/// All users submit two jobs at the same time, and try more than they may.
async fn crowd(url: &str, users: &[String]) {
    let mut all = JoinSet::new();
    for user in users.iter().map(|name| Visitor::with_token(url, name)) {
        all.spawn(async move {
            user.may("POST", "/jobs/batch", sleeps(2, "300ms")).await;
            assert_eq!(user.send("POST", "/api/v1/jobs/batch", sleeps(5, "1ms")).await.0, 422);
            assert_eq!(
                user.send("POST", "/api/v1/jobs", json!({"class": "echo", "timeout": "2m"})).await.0,
                422
            );
        });
    }
    all.join_all().await;
    let (status, refusal) =
        Visitor::with_token(url, GREEDY).send("POST", "/api/v1/jobs", json!({"class": "echo"})).await;
    let why = "a.greedy has 5,000 open jobs, and 1 more would exceed the limit of 5,000";
    assert_eq!((status, &refusal["detail"]), (429, &json!(why)));
}

/// The jobs that have started, with their attempts.
async fn records(ops: &Visitor) -> Vec<Value> {
    let (mut all, mut after) = (Vec::new(), Some(String::new()));
    while let Some(query) = after {
        let page = ops.may("GET", &format!("/jobs?limit=500{query}"), Value::Null).await;
        for job in page["items"].as_array().expect("jobs").iter().filter(|job| job["started_at"].is_string())
        {
            all.push(ops.may("GET", &format!("/jobs/{}?stale=1", id(job)), Value::Null).await);
        }
        after = page["next"].as_str().map(|next| format!("&after={next}"));
    }
    all
}

/// Checks how many attempts of each submitter ever ran at once, and that `usage` has the sums of those that have ended.
async fn compare_with_records(ops: &Visitor) {
    const FIELDS: [&str; 5] = ["attempts", "lost_attempts", "cpu_ms", "slot_ms", "core_ms"];
    let time = |text: &Value| text::parse_time(text.as_str()?);
    let (mut sums, mut spans) = (BTreeMap::<_, [u64; 5]>::new(), BTreeMap::<_, Vec<_>>::new());
    for job in records(ops).await {
        let name = job["submitter"].as_str().expect("a name").to_string();
        for attempt in job["attempts"].as_array().expect("attempts") {
            let (start, end) =
                (time(&attempt["started_at"]).expect("a start"), time(&attempt["finished_at"]));
            spans.entry(name.clone()).or_default().push(start..end.unwrap_or(u64::MAX));
            let Some(end) = end else { continue };
            let (cpu, slot) = (attempt["cpu_ms"].as_u64().unwrap_or(0), end - start);
            let own = [1, (attempt["state"] == "lost").into(), cpu, slot, slot / 100];
            let row = sums.entry((text::text_of_month(text::month_of(end)), name.clone())).or_default();
            row.iter_mut().zip(own).for_each(|(sum, own)| *sum += own);
        }
    }
    assert_eq!(spans.len(), USERS + 1);
    for (name, spans) in &spans {
        let at_once = spans.iter().map(|one| spans.iter().filter(|span| span.contains(&one.start)).count());
        assert_eq!(at_once.max(), Some(if name == GREEDY { 3 } else { 1 }), "{name}: {spans:?}");
    }
    let mut reported = BTreeMap::new();
    for month in ops.may("GET", "/usage", Value::Null).await["months"].as_array().expect("months") {
        let month = month.as_str().expect("a month");
        for row in ops.may("GET", &format!("/usage?month={month}"), Value::Null).await["items"]
            .as_array()
            .expect("rows")
        {
            let name = row["submitter"].as_str().expect("a name").to_string();
            reported
                .insert((month.to_string(), name), FIELDS.map(|field| row[field].as_u64().expect("a sum")));
        }
    }
    assert_eq!(reported, sums);
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_hold_for_sixty_users_across_a_change_of_leader_and_usage_equals_the_records() {
    let users: Vec<String> = (0..USERS).map(|number| format!("user{number}")).collect();
    let mut roles = vec![("ops", "admin"), (GREEDY, "submit")];
    roles.extend(users.iter().map(|name| (name.as_str(), "submit")));
    let tokens = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&tokens, token_file(&roles)).expect("it is written");
    let flag = format!("--token-file={}", tokens.path().display());
    let settings = format!("{SETTINGS}[master]\nruns_jobs = 'always'\n");
    let mut cluster =
        Cluster::laid_out(Plan::of(3).slots(40).without_chaos().flag(&flag).settings(&settings));
    cluster.all().for_each(|k| cluster.restart(k));
    let first = leader(&cluster, 1, 3).await;
    let other = first % 3 + 1;
    let url = cluster.node(other).url();
    let (ops, greedy) = (Visitor::with_token(&url, "ops"), Visitor::with_token(&url, GREEDY));
    let long = greedy.may("POST", "/jobs/batch", sleeps(LONG_JOBS, "1h")).await;
    crowd(&url, &users).await;
    cluster.kill(first);
    assert_ne!(leader(&cluster, other, 2).await, first);
    crowd(&url, &users).await;
    let gone = format!("/jobs?state=running&node={}", cluster.node(first).name);
    eventually("only long jobs are left, on live nodes", async || {
        (ops.may("GET", &gone, Value::Null).await["items"] == json!([])).then_some(())?;
        let status = ops.may("GET", "/status", Value::Null).await;
        (status["jobs"]["succeeded"] == 4 * USERS && status["jobs"]["running"] == 3).then_some(())
    })
    .await;
    compare_with_records(&ops).await;

    let typed = |words: &[&str]| {
        let ended = understudy().args(["--server", &url, &flag]).args(words).output().expect("it runs");
        String::from_utf8([ended.stdout, ended.stderr].concat()).expect("text")
    };
    let why = typed(&["why", long["ids"][LONG_JOBS - 1].as_str().expect("an id")]);
    assert!(why.contains("a.greedy has 3 running jobs, and the limit is 3"), "{why}");
    let month =
        ops.may("GET", "/usage", Value::Null).await["months"][0].as_str().expect("a month").to_string();
    let row = ops.may("GET", &format!("/usage?month={month}"), Value::Null).await["items"][0].take();
    let name = row["submitter"].as_str().expect("a name");
    let csv = typed(&["usage", "--csv", "--month", &month]);
    assert!(csv.contains(&format!("gpu_hours\n{month},{name},{},", row["attempts"])), "{csv}");
    assert!(ops.page(&format!("/usage?month={month}")).await.contains(name));
    assert!(typed(&["usage", "--month", "March"]).contains("must be a month such as"));

    std::fs::write(cluster.folder().join("understudy.toml"), "").expect("it is written");
    cluster.restart(first);
    let warning = format!("limits differs from the leader's on {}:", cluster.node(first).name);
    eventually("status warns", async || typed(&["status"]).contains(&warning).then_some(())).await;
}
