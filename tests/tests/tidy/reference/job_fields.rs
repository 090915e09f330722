//! Generates `docs/reference/job-fields.md`: the fields from `openapi.json`, states and reasons from their enums.

use serde_json::Value;
use tests::reference::Page;
use tests::source::root;

use super::schemas::{FIELD_COLUMNS, OF_JOBS, description, field_row, meaning, members, type_of};

const INTRODUCTION: &str = "A job is a JSON object with these fields. The [flags of the command line](commands.md#job-flags) \
    and the [Python client](../python.md) set the same ones. Only `class` is required. An unknown field, or a value \
    beyond a [limit](limits.md), is refused.";
const STATES: &str = "crates/protocol/src/job/states.rs";

fn add_fields(page: &mut Page, schema: &Value) {
    page.text(&meaning(schema));
    let mut rows = Vec::new();
    for (name, field) in members(&schema["properties"]) {
        let kind = type_of(field).replace("](#", "](http.md#").replace("](job-fields.md#", "](#");
        rows.push(field_row(name, field, kind));
    }
    page.table(FIELD_COLUMNS, &rows);
}

/// Adds a table of the variants of an enum, each with its comment.
fn add_variants(page: &mut Page, column: &str, name: &str) {
    let code = std::fs::read_to_string(root().join(STATES)).expect("a source file can be read");
    let start = format!("pub enum {name} {{\n");
    let (_, body) = code.split_once(&start).unwrap_or_else(|| panic!("{STATES} has no enum {name}"));
    let mut rows = Vec::new();
    let mut comment = Vec::new();
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if let Some(variant) = line.strip_suffix(',') {
            rows.push([format!("`{}`", variant.to_lowercase()), comment.join(" ")]);
            comment.clear();
        }
    }
    page.table([column, "Meaning"], &rows);
}

#[test]
fn the_reference_of_the_job_fields_is_up_to_date() {
    let description = description();
    let mut page = Page::new("Job fields, states and reasons");
    page.text(INTRODUCTION);
    for (name, heading) in OF_JOBS {
        if name == "JobFields" {
            page.heading(2, "Fields");
        } else {
            page.heading(3, &format!("`{heading}`"));
        }
        add_fields(&mut page, &description["components"]["schemas"][name]);
    }
    page.heading(2, "States");
    page.text("The `state` of a [job](http.md#job). The last three are final.");
    add_variants(&mut page, "State", "JobState");
    page.heading(2, "Reasons");
    page.text("The `reason` of a job or an attempt that has failed.");
    add_variants(&mut page, "Reason", "FailureReason");
    page.heading(2, "States of an attempt");
    page.text("An [attempt](http.md#attempt) is one run of a job on a node.");
    add_variants(&mut page, "State", "AttemptState");
    page.check("job-fields.md", "`openapi.json` and the definitions of the states");
}
