//! Tests of the jobs that are made of a table.

use std::process::Command;

use super::super::jobs::tests::batch_of;
use super::super::{Items, PlaceholderFlags};
use super::*;

fn made_with(flags: &PlaceholderFlags, job: &Value, table: &str) -> Result<Vec<Value>, String> {
    let items = Items::Table(Table::parse(table).unwrap());
    let batch = batch_of(job, None, &items, flags).map_err(|failure| failure.with_flags)?;
    Ok(batch["jobs"].as_array().unwrap().clone())
}

fn made(class: &str, payload: &str, table: &str) -> Result<Vec<Value>, String> {
    made_with(&PlaceholderFlags::default(), &json!({"class": class, "payload": payload}), table)
}

/// What the script prints for the first row.
fn printed(script: &str, table: &str) -> String {
    let (jobs, folder) = (made("sh", script, table).unwrap(), tempfile::tempdir().unwrap());
    let mut shell = Command::new("sh");
    let ran =
        shell.args(["-c", jobs[0]["payload"].as_str().unwrap()]).current_dir(folder.path()).output().unwrap();
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "a cell ran: {table}");
    String::from_utf8(ran.stdout).unwrap()
}

#[test]
fn a_cell_is_one_word_and_runs_nothing() {
    for cell in ["", "a b", "it's", "$(touch x); `touch y` \" > z", "two\ntouch x", "{n}", "0,5", "*"] {
        let table = format!("n,Größe in m\n{}\n", csv::row(["7", cell], ','));
        let script = "printf '[%s]' {Größe in m} \"{Größe in m}\" '{Größe in m}' $(({n} * 6))";
        assert_eq!(printed(script, &table), format!("[{cell}][{cell}][{cell}][42]"));
    }
}

#[test]
fn a_cell_that_would_be_code_is_refused_with_its_line() {
    for (class, payload, cell) in [
        ("sh", "awk 'BEGIN {print {v}}'", "system(\"x\")"),
        ("sh", "echo $(({v} * 2))", "0,5"),
        ("python", "print({v} * 2)", "0,5"),
        ("python", "print({v})", "exit"),
        ("python", "print(f'{len({v})}')", "exit()"),
        ("python", "# {v}", "a\nexit()"),
    ] {
        let refusal =
            made(class, payload, &format!("n,v\n1,1\n{}\n", csv::row(["2", cell], ','))).unwrap_err();
        assert!(refusal.contains("line 3: {v} ") && refusal.contains("-- '{v}'"), "{refusal}");
    }
    let jobs = made("python", "x = {n}; print(f'{x} {v}')", "n,v\n-1e3,a b\n").unwrap();
    assert_eq!(jobs[0]["payload"], "x = -1e3; print(f'{x} a b')");
}

#[test]
fn braces_of_other_programs_stay_and_an_unknown_column_is_refused() {
    let table = "rate,my name\n3,a b\n";
    let script =
        "rate=x; echo ${rate} '${rate}' ${NONE} %{code} {{rate}} {rate} {my name} {} | awk '{print} {n++}'";
    assert_eq!(printed(script, table), "x ${rate} %{code} {{rate}} 3 a b {}\n");
    for (class, payload, advice) in [
        ("sh", "echo {Rate}", "did you mean {rate}?"),
        ("sh", "echo {rate} {my_name}", "did you mean {my name}?"),
        ("python", "print({rates})", "did you mean {rate}?"),
        ("sh", "echo {rate} {steps}", "the table has {rate}, {my name}."),
        ("sh", "echo {}", "{} is not a column"),
        ("sh", "echo {2}", "{2} is not a column"),
        ("echo", "hello", "one of {rate}, {my name}"),
    ] {
        let refusal = made(class, payload, table).unwrap_err();
        assert!(refusal.contains(advice), "{payload}: {refusal}");
    }
    assert!(made("python", "for step in range({steps}): print(f'{step}')", "steps\n3\n").is_ok());
    let flags = PlaceholderFlags { replace: Some("@@".into()), replace_parts: false };
    let jobs = made_with(&flags, &json!({"class": "sh", "payload": "jq {rate} {id} @@rate@@"}), table);
    assert_eq!(jobs.unwrap()[0]["payload"], "jq {rate} {id} 3");
}

#[test]
fn cells_are_arguments_and_labels_and_replace_no_other_label() {
    let job = json!({"class": "sh", "payload": "./run \"$@\"", "labels": {"name": "of {z}"}});
    let table = "z,name,schedule,\"a,b\"\n1,{z},cosine,\n";
    let job = made_with(&PlaceholderFlags::default(), &job, table).unwrap().remove(0);
    assert_eq!(job["args"], json!(["1", "{z}", "cosine", ""]));
    let labels: std::collections::BTreeMap<String, String> =
        serde_json::from_value(job["labels"].clone()).unwrap();
    assert_eq!((labels["name"].as_str(), labels["z"].as_str(), labels.get("schedule")), ("of 1", "1", None));
    assert_eq!(
        json!(api_types::cells_of(&labels)),
        json!([["z", "1"], ["name", "{z}"], ["schedule", "cosine"], ["a,b", ""]])
    );
}

#[test]
fn a_column_has_the_parts_of_a_path() {
    let flags = PlaceholderFlags { replace: None, replace_parts: true };
    let job = json!({"class": "echo", "payload": "{#} {in} {in.} {in/} {in//} {in/.}"});
    assert_eq!(made_with(&flags, &job, "n,in\n5,a/b.c\n").unwrap()[0]["payload"], "1 a/b.c a/b b.c a b");
}

#[test]
fn limits_of_labels_are_named_before_anything_is_sent() {
    let wide = |columns: usize| {
        let row = csv::row((0..columns).map(|n| format!("c{n}")), ',');
        made("sh", "true", &format!("{row}\n{row}\n"))
    };
    assert!(wide(LABELS - 1).is_ok() && wide(LABELS).unwrap_err().contains("64 columns"));
    let long = made("sh", "echo {a}", &format!("a\nx\n{}\n", "x".repeat(HEADERS_BYTES + 1))).unwrap_err();
    assert!(long.contains("line 3") && long.contains("16384"), "{long}");
}
