//! The table of metrics in the manual is generated from the sources.

use std::collections::BTreeMap;
use std::fs;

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

const TABLE_HEAD: &str = "| Metric | Type | Meaning |\n| --- | --- | --- |\n";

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

fn table() -> String {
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
    let rows = metrics
        .iter()
        .map(|(name, (kind, help))| format!("| `{name}` | {kind} | {} |\n", help.trim_end_matches('.')));
    rows.fold(TABLE_HEAD.to_string(), |table, row| table + &row)
}

#[test]
fn the_monitoring_page_has_the_table_of_all_metrics() {
    let path = root().join("docs/monitoring.md");
    let page = fs::read_to_string(&path).expect("the page can be read");
    let start = page.find(TABLE_HEAD).expect("the page has a table of metrics");
    let end = start + page[start..].find("\n\n").expect("the table ends") + 1;
    if std::env::var_os("UPDATE_MANUAL").is_some() {
        fs::write(&path, [&page[..start], &table(), &page[end..]].concat()).expect("the page can be written");
    } else {
        let hint = "docs/monitoring.md is out of date: UPDATE_MANUAL=1 scripts/test tidy writes its table";
        assert!(page[start..end] == table(), "{hint}");
    }
}
