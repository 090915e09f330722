//! The metrics as Prometheus checks them, and the queries of the dashboard for Grafana.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tests::client::job;
use tests::source::root;
use tests::{Cluster, Plan, eventually};

/// All that `promtool` prints about this input.
fn promtool(words: &[&str], input: &str) -> String {
    let mut command = Command::new("promtool");
    command.args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool runs; Debian has it in the package prometheus");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it is sent");
    let ended = child.wait_with_output().expect("it ends");
    String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
}

fn sum(metrics: &str, series: &str) -> u64 {
    metrics.lines().filter_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<u64>().ok()).sum()
}

#[tokio::test]
async fn metrics_follow_the_conventions_count_each_attempt_once_and_have_all_that_the_dashboard_asks_for() {
    if !tests::needs::installed("promtool") {
        return;
    }
    let cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(1);
    for one in
        [job("echo", ""), job("sh", "true"), json!({"class": "sh", "payload": "false", "max_attempts": 1})]
    {
        client.run(&one).await;
    }
    let mut all = String::new();
    for k in cluster.all() {
        let (_, metrics) = eventually("it answers", async || cluster.get(k, "/metrics").await).await;
        assert_eq!(promtool(&["check", "metrics"], metrics.as_str().expect("text")), "");
        all += metrics.as_str().expect("text");
    }
    assert!(
        promtool(&["check", "metrics"], "# TYPE a_ms counter\na_ms 1\n").contains("_total"),
        "it finds faults"
    );
    let series = [
        "understudy_attempts_total{state=\"succeeded\"}",
        "understudy_attempts_total{state=\"failed\"}",
        "understudy_attempt_duration_seconds_count",
        "understudy_job_wait_seconds_bucket{le=\"+Inf\"}",
        "understudy_http_requests_total{operation=\"SubmitJob\",status=\"201\"}",
    ];
    assert_eq!(series.map(|series| sum(&all, series)), [2, 1, 3, 3, 3]);
    for series in [
        "understudy_leader_changes_total",
        "understudy_log_sync_duration_seconds_count",
        "process_resident_memory_bytes",
    ] {
        assert!(sum(&all, series) > 0, "{series}");
    }

    let names: BTreeSet<&str> = all.lines().filter_map(|line| line.split([' ', '{']).next()).collect();
    let dashboard = std::fs::read(root().join("packaging/grafana/understudy.json")).expect("a file");
    let dashboard: Value = serde_json::from_slice(&dashboard).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let mut rules = Vec::new();
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().expect("queries")) {
        let query = target["expr"]
            .as_str()
            .expect("a query")
            .replace("$__rate_interval", "1m")
            .replace("$__range", "1h");
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: Vec<&str> =
            words.filter(|word| word.starts_with("understudy_") || word.starts_with("process_")).collect();
        assert!(!used.is_empty() && used.iter().all(|name| names.contains(name)), "{query}");
        rules.push(json!({"record": format!("query:{}", rules.len()), "expr": query}));
    }
    let checked = promtool(
        &["check", "rules", "/dev/stdin"],
        &json!({"groups": [{"name": "all", "rules": rules}]}).to_string(),
    );
    assert!(rules.len() >= 12 && checked.contains(&format!("SUCCESS: {} rules", rules.len())), "{checked}");
}
