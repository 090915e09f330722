//! Generates `docs/reference/metrics.md` from the calls in the sources that add metrics.

use std::collections::BTreeMap;
use std::fs;

use tests::reference::Page;
use tests::source::{self, root};

/// Methods that add metrics to an answer, and the types of these metrics.
const METRIC_CALLS: [(&str, &str); 7] = [
    ("gauge", "gauge"),
    ("gauges", "gauge"),
    ("counter", "counter"),
    ("counters", "counter"),
    ("histogram", "histogram"),
    ("histograms", "histogram"),
    ("process", "gauge"),
];

const INTRODUCTION: &str = "`GET /metrics` answers in the text format of Prometheus. [Monitoring](../monitoring.md) has \
    alerts and a dashboard. Counters and histograms count for one process since its start, so take their `sum`. Values \
    of the whole cluster, such as `understudy_jobs`, are equal on all nodes, so take their `max`.";

/// The processes, each with the beginnings of the names of its metrics. The first that fits counts.
const PROCESSES: [(&str, &[&str]); 4] = [
    ("Every process", &["process_", "understudy_build_info", "understudy_tls_"]),
    ("client-web", &["understudy_relay_"]),
    ("Log store", &["understudy_log_store_"]),
    ("Nodes", &["understudy_"]),
];

/// The text of all Rust files of the packages, except `tests` and test modules.
fn sources() -> Vec<String> {
    let files = source::files(&root(), &[".rs"]).into_iter();
    let files = files.filter(|file| !file.starts_with(root().join("tests")));
    let texts = files.map(|file| fs::read_to_string(&file).expect("a source file can be read"));
    texts.map(|text| source::without_tests(&text).to_string()).collect()
}

/// The string literal at the start of some code, and the code after it. Lines that end in a backslash are joined.
fn literal(code: &str) -> Option<(String, &str)> {
    let (text, rest) = code.trim_start().strip_prefix('"')?.split_once('"')?;
    Some((text.split("\\\n").map(str::trim_start).collect(), rest))
}

/// Name, type and help text of the metric that a call adds, given the code after its opening parenthesis.
fn metric(call: &str, kind: &'static str, arguments: &str) -> Option<(String, (&'static str, String))> {
    let (name, rest) = literal(arguments)?;
    let (help, _) = literal(rest.strip_prefix(',')?)?;
    let kind = if name.ends_with("_total") && call == "process" { "counter" } else { kind };
    Some((if call == "process" { name } else { format!("understudy_{name}") }, (kind, help)))
}

#[test]
fn the_reference_of_the_metrics_is_up_to_date() {
    let mut metrics = BTreeMap::new();
    for text in sources() {
        for (call, kind) in METRIC_CALLS {
            metrics
                .extend(text.split(&format!(".{call}(")).skip(1).filter_map(|rest| metric(call, kind, rest)));
        }
    }
    for name in
        ["understudy_jobs", "understudy_relay_calls_total", "understudy_log_store_ready", "process_open_fds"]
    {
        assert!(metrics.contains_key(name), "the search for metrics in the sources is broken: no {name}");
    }
    let mut page = Page::new("Metrics");
    page.text(INTRODUCTION);
    for (process, starts) in PROCESSES {
        let is_its = |name: &str| starts.iter().any(|start| name.starts_with(start));
        let mut rows = Vec::new();
        for (name, (kind, help)) in metrics.iter().filter(|(name, _)| is_its(name)) {
            rows.push([format!("`{name}`"), kind.to_string(), help.trim_end_matches('.').to_string()]);
        }
        metrics.retain(|name, _| !is_its(name));
        page.heading(2, process);
        page.table(["Metric", "Type", "Meaning"], &rows);
    }
    page.check("metrics.md", "the help texts of the metrics");
}
