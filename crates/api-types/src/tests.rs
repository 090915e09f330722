//! Tests of the types, and the making of `openapi.json`.

mod description;
mod released;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::*;
pub(crate) use description::{Description, media};

#[test]
fn the_committed_description_is_that_of_the_types() {
    let made = format!("{:#}\n", Description::document());
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        return std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), made).unwrap();
    }
    assert!(made == OPENAPI, "openapi.json is out of date: UPDATE_OPENAPI=1 scripts/test unit writes it");
}

#[test]
fn a_submission_has_the_fields_that_a_node_reads() {
    let schema = Description::document()["components"]["schemas"]["JobFields"].take();
    let described: BTreeSet<&str> =
        schema["properties"].as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(described, protocol::submit::field_names().collect());
}

#[test]
fn an_answer_keeps_what_a_newer_node_adds() {
    let sent = json!({"items": [{"id": "A", "state": "held", "colour": "red", "result": {"weight": 3}}], "total": 1});
    let page: Answer<Page<Answer<Job>>> = serde_json::from_value(sent.clone()).unwrap();
    assert_eq!((page.items[0].state.as_str(), page.items[0].has_ended()), ("held", false));
    assert_eq!((to_json(&page), to_json(&page.items)), (sent.clone(), sent["items"].clone()));
}

#[test]
fn output_is_the_bytes_of_the_job() {
    let output = |result: Value| serde_json::from_value::<Job>(json!({"result": result})).unwrap().output();
    assert_eq!(output(json!({"output": "42\n"})).unwrap(), b"42\n");
    assert_eq!(output(json!({"output": null, "output_base64": "//4="})).unwrap(), [0xff, 0xfe]);
    assert!(output(Value::Null).unwrap().is_empty());
    assert!(output(json!({"output_base64": "?"})).is_err());
}

#[test]
fn bytes_that_are_no_text_travel_as_base64() {
    assert_eq!(
        to_json(&JobFields::new("sh", [0xff, 0xfe])),
        json!({"class": "sh", "payload_base64": "//4="})
    );
    assert_eq!(to_json(&JobFields::new("sh", "")), json!({"class": "sh", "payload": ""}));
}

#[test]
fn the_final_states_are_those_of_the_ledger() {
    for state in protocol::JobState::ALL {
        assert_eq!(is_final(state.name()), state.is_terminal(), "{state:?}");
    }
}

#[test]
fn a_receipt_counts_facts_once_and_says_what_is_missing_or_there_twice() {
    let fact = |job: &str, event: &str, seq| LogLine {
        source: "cluster".to_string(),
        job: Some(job.to_string()),
        event: event.to_string(),
        seq,
        ..LogLine::default()
    };
    let own = |job| LogLine { source: "n1/1".to_string(), ..fact(job, "finished", 9) };
    let lines = [
        [fact("A", "accepted", 1), fact("A", "accepted", 1), fact("A", "finished", 2), own("A")],
        [fact("B", "accepted", 3), fact("B", "requeued", 7), fact("other", "requeued", 8), own("B")],
        [
            fact("C", "accepted", 4),
            fact("C", "finished", 5),
            fact("C", "finished", 6),
            fact("D", "finished", 9),
        ],
    ];
    let receipt = Receipt::of(&["A", "B", "C", "D"].map(String::from), &lines.concat(), Some(5));
    let expected = json!({"accepted": 4, "done": 1, "lost": ["B", "D"], "recorded_twice": ["C"], "run_again": 1, "silent_ms": 5});
    assert_eq!(to_json(&receipt), expected);
}
