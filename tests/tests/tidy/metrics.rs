//! Metrics: each one in the sources is on its page, and each one on the page exists in the sources.

use std::collections::BTreeMap;
use std::fs;

use tests::source::{self, root};

/// Methods that add metrics to an answer, and the types of these metrics.
const METRIC_CALLS: [(&str, &str); 6] = [
    ("gauge", "gauge"),
    ("gauges", "gauge"),
    ("counter", "counter"),
    ("counters", "counter"),
    ("histogram", "histogram"),
    ("histograms", "histogram"),
];

fn none_of(faults: &[String]) {
    assert!(faults.is_empty(), "\n  {}\n", faults.join("\n  "));
}

/// The text of all Rust files of the packages, except `tests` and test modules.
fn sources() -> Vec<String> {
    let files = source::files(&root(), &[".rs"]).into_iter();
    let files = files.filter(|file| !file.starts_with(root().join("tests")));
    let texts = files.map(|file| fs::read_to_string(&file).expect("a source file can be read"));
    texts.map(|text| source::without_tests(&text).to_string()).collect()
}

fn page(name: &str) -> String {
    let path = root().join("docs").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Rows of the page's tables whose first header begins with `head`.
fn rows(page: &str, head: &str) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    let (mut in_table, mut wanted) = (false, false);
    for line in page.lines() {
        if !line.starts_with('|') {
            in_table = false;
            continue;
        }
        let cells: Vec<String> =
            line.trim_matches('|').split('|').map(|cell| cell.trim().to_string()).collect();
        if !in_table {
            (in_table, wanted) = (true, cells[0].starts_with(head));
        } else if wanted && !cells[0].starts_with("---") {
            rows.push(cells);
        }
    }
    rows
}

/// Texts between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The first word of a text.
fn word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// Metrics and their types, as the sources add them to an answer.
fn metrics() -> BTreeMap<String, &'static str> {
    let mut found = BTreeMap::new();
    for text in sources() {
        for (call, kind) in METRIC_CALLS {
            let calls = text.split(&format!(".{call}(")).skip(1).collect::<Vec<_>>();
            let names = calls.iter().filter_map(|rest| rest.trim_start().strip_prefix('"'));
            found.extend(names.map(|name| (format!("understudy_{}", word(name)), kind)));
        }
        let of_process =
            text.split(".process(").skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"')).map(word);
        found.extend(
            of_process
                .map(|name| (name.to_string(), if name.ends_with("_total") { "counter" } else { "gauge" })),
        );
    }
    found
}

#[test]
fn the_monitoring_page_lists_each_metric_with_its_type_and_no_other() {
    let known = metrics();
    for name in ["understudy_jobs", "understudy_relay_calls_total", "understudy_log_store_ready"] {
        let found = known.contains_key(name);
        assert!(found, "the search for metrics in the sources is broken: no {name} in {known:?}");
    }
    let page = page("monitoring.md");
    let rows = rows(&page, "Metric");
    assert!(!rows.is_empty(), "docs/monitoring.md has no table whose first column is headed Metric");
    let listed: BTreeMap<&str, &str> =
        rows.iter().filter_map(|row| Some((quoted(&row[0]).next()?, row.get(1)?.as_str()))).collect();
    let mut faults = Vec::new();
    for (name, kind) in &known {
        match listed.get(name.as_str()) {
            None => faults.push(format!("{name} is in no table of docs/monitoring.md")),
            Some(said) if said != kind => {
                faults.push(format!("docs/monitoring.md says that {name} is a {said}; it is a {kind}"));
            }
            Some(_) => {}
        }
    }
    let unknown = listed.keys().filter(|name| !known.contains_key(**name));
    faults.extend(unknown.map(|name| format!("docs/monitoring.md lists {name}, which no process reports")));
    none_of(&faults);
}
