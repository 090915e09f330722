//! Compares `docs/http-api.md` and `docs/jobs.md` with the API's description and types: requests, parameters, problem types, and
//! the fields and states of a job.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use api_types::{OPENAPI, ProblemKind};
use protocol::{FailureReason, JobState};
use serde_json::Value;
use tests::source::root;

const API: &str = "docs/http-api.md";
const JOBS: &str = "docs/jobs.md";

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|e| panic!("reading {}: {e}", path.display()))
}

/// Texts between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The rows of the first table with this header, each as a list of cells.
fn table<'a>(page: &str, text: &'a str, head: &str) -> Vec<Vec<&'a str>> {
    let at = text.find(&format!("\n{head}")).unwrap_or_else(|| panic!("{page} has no table {head:?}"));
    let lines = text[at + 1..].lines().skip(2).take_while(|line| line.starts_with('|'));
    lines.map(|line| line.trim_matches('|').split(" | ").map(str::trim).collect()).collect()
}

/// The names between backquotes in the first column of the table with this header.
fn first_column(page: &str, head: &str) -> BTreeSet<String> {
    let text = read(&root().join(page));
    let rows = table(page, &text, head);
    let names: BTreeSet<String> =
        rows.iter().filter_map(|row| row.first()).flat_map(|cell| quoted(cell)).map(String::from).collect();
    assert!(!names.is_empty(), "{page}: the table {head:?} names nothing");
    names
}

/// Checks that both sets are equal.
fn same(page: &str, what: &str, listed: &BTreeSet<String>, there: &BTreeSet<String>) {
    let absent = there.difference(listed).map(|item| format!("{page} lacks the {what} {item}"));
    let surplus =
        listed.difference(there).map(|item| format!("{page} lists the {what} {item}, which no code has"));
    let faults: Vec<String> = absent.chain(surplus).collect();
    assert!(faults.is_empty(), "\n  {}\n", faults.join("\n  "));
}

fn description() -> Value {
    serde_json::from_str(OPENAPI).expect("JSON")
}

/// Each operation as `METHOD PATH`, with the names of the parameters in its query.
fn operations() -> Vec<(String, Vec<String>)> {
    let (description, mut all) = (description(), Vec::new());
    for (path, methods) in description["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            let parameters = operation["parameters"].as_array().expect("parameters").iter();
            let names = parameters.filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str());
            all.push((format!("{} {path}", method.to_uppercase()), names.map(String::from).collect()));
        }
    }
    all
}

#[test]
fn the_page_lists_every_request_that_is_answered_and_no_other() {
    let page = read(&root().join(API)).replace("{*", "{");
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let is_request =
        |text: &&str| ["GET /", "POST /", "PUT /", "DELETE /"].iter().any(|start| text.starts_with(start));
    // Pages are for browsers.
    let is_page = |text: &&str| text.ends_with(" /login") || text.ends_with(" /docs");
    let listed =
        cells.flat_map(quoted).filter(is_request).filter(|text| !is_page(text)).map(String::from).collect();
    same(API, "request", &listed, &operations().into_iter().map(|(request, _)| request).collect());
}

#[test]
fn the_page_names_every_parameter_of_a_request() {
    let page = read(&root().join(API)).replace("{*", "{");
    let names = |text: &str| -> BTreeSet<String> {
        quoted(text)
            .filter_map(|name| name.trim_start_matches('?').split('=').next())
            .map(String::from)
            .collect()
    };
    let of_table = |head: &str| -> BTreeSet<String> {
        table(API, &page, head).iter().flat_map(|row| names(row[0])).collect()
    };
    for (request, parameters) in operations() {
        let row = page.lines().find(|line| line.starts_with("| `") && line.contains(&format!("`{request}`")));
        let cell =
            row.and_then(|row| row.split('|').nth(2)).unwrap_or_else(|| panic!("{API} lacks {request}"));
        let listed = match request.as_str() {
            _ if cell.contains("no cursor") => &of_table("| parameter | selects |") - &names("`after`"),
            _ if cell.contains("those of") && cell.contains("list") => {
                &of_table("| parameter | selects |") | &names(cell)
            }
            "GET /api/v1/logs" => of_table("| Parameter | Meaning |"),
            "GET /logging" => of_table("| Parameter of `GET /logging` |"),
            "GET /stop" | "GET /livez" => BTreeSet::new(),
            _ if cell.trim_start().starts_with("body") => BTreeSet::new(),
            _ => names(cell),
        };
        same(API, &format!("parameter of {request}"), &listed, &parameters.into_iter().collect());
    }
}

#[test]
fn the_page_lists_every_problem_type_with_its_status() {
    let there =
        ProblemKind::ALL.iter().map(|kind| format!("{} ({})", kind.parts().0, kind.parts().1)).collect();
    let page = read(&root().join(API));
    let rows = table(API, &page, "| type | status |");
    let listed = rows.iter().map(|row| format!("{} ({})", row[0].trim_matches('`'), row[1])).collect();
    same(API, "problem type", &listed, &there);
}

#[test]
fn the_page_lists_every_field_of_a_job() {
    let schemas = &description()["components"]["schemas"];
    for (head, name) in [
        ("| field | value |", "JobFields"),
        ("| member of `retry` |", "RetryFields"),
        ("| member of `limits` |", "SharedLimits"),
    ] {
        let there = schemas[name]["properties"].as_object().expect("an object").keys().cloned().collect();
        same(JOBS, "field", &first_column(JOBS, head), &there);
    }
}

#[test]
fn the_page_lists_every_state_and_reason_of_a_job() {
    same(
        JOBS,
        "state",
        &first_column(JOBS, "| state |"),
        &JobState::ALL.map(|state| state.name().to_string()).into(),
    );
    // Reasons are stored by their position, so counting finds them all.
    let reasons = (0..=127).map_while(|position| protocol::codec::decode::<FailureReason>(&[position]).ok());
    same(
        JOBS,
        "reason",
        &first_column(JOBS, "| reason |"),
        &reasons.map(|reason| reason.name().to_string()).collect(),
    );
}
