use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::ResultTable;

fn item(state: &str) -> Item {
    Item::of_job(Job { state: state.into(), ..Job::default() }, 1)
}

fn printed(output: &str) -> Values {
    ValueSource::Output.values(&item("succeeded"), output.as_bytes(), None)
}

fn saved(file: &[u8]) -> Values {
    ValueSource::named("r.json").values(&item("succeeded"), b"{\"printed\": 1}", Some(file))
}

fn pairs(values: &Values) -> Vec<String> {
    values.members.iter().map(|cell| format!("{}={}", cell.name, cell.text)).collect()
}

#[test]
fn members_keep_their_order_and_their_digits() {
    let line = r#"{"z": 1.50, "val": {"loss": NaN, "n": 123456789012345678901}, "l": [1, 2], "i": -Infinity, "o": null}"#;
    let expected = ["z=1.50", "val.loss=NaN", "val.n=123456789012345678901", "l=[1, 2]", "i=-Infinity", "o="];
    for output in [format!("epoch 2\r\n{line}\r\n\n"), format!("50%\r\x1b[1m{line}\x1b[0m")] {
        assert_eq!(pairs(&printed(&output)), expected);
    }
}

#[test]
fn other_output_and_failed_jobs_have_no_values() {
    for output in ["", "3", "[1]", "{\"a\": 1}\ndone", "loss {\"a\": 1}"] {
        assert_eq!(printed(output), Values::default(), "{output}");
    }
    for values in ["{'a': 1}", "{\"a\": 1} {\"a\": 2}"].map(printed) {
        assert!(values.members.is_empty() && values.problem.unwrap().contains("is not JSON"));
    }
    assert_eq!(ValueSource::Output.values(&item("failed"), b"{\"a\": 1}", None), Values::default());
}

#[test]
fn an_object_past_the_limit_is_named() {
    let object = |bytes: usize| format!("{{\"a\":\"{}\"}}", "x".repeat(bytes - 8));
    for read in [printed, |text: &str| saved(text.as_bytes())] {
        assert_eq!(read(&object(VALUES_BYTES)).members.len(), 1);
        assert!(read(&object(VALUES_BYTES + 1)).problem.unwrap().ends_with("more than 4 KiB"));
    }
    assert_eq!(printed(&format!("{}1{}", "{\"\":".repeat(800), "}".repeat(800))).members.len(), 1);
}

#[test]
fn a_file_is_read_as_people_save_it() {
    let text = "\u{feff}{\r\n  \"größe\": [\r\n    1,\r\n    2\r\n  ]\r\n}\r\n";
    let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(pairs(&saved(text.as_bytes())), ["größe=[1,2]"]);
    assert_eq!(pairs(&saved(&utf_16)), ["größe=[1,2]"]);
    assert_eq!(saved(b"{\"a\": 1,\n}").problem.unwrap(), "the file is not a JSON object; see its line 2");
}

#[test]
fn the_name_of_a_file_takes_each_parameter_once() {
    let mut item = item("succeeded");
    item.job.labels = serde_json::from_value(json!({"columns": "a,b", "a": "{b}", "b": "in/2.txt"})).unwrap();
    assert_eq!(ValueSource::named("./{a}-{b/.}{c}.json").path_of(&item).unwrap(), "{b}-2{c}.json");
}

#[test]
fn values_follow_all_other_columns_and_are_no_formulas() {
    let all = [printed(r#"{"a": "=1+1", "x;=2": -3}"#), printed("none"), printed(r#"{"c": 1, "a": "<b>"}"#)];
    let mut table = ResultTable::new(',');
    for values in &all {
        table.add_values(values).unwrap();
    }
    assert_eq!(
        table.header().replace('"', ""),
        "output,state,exit_code,seconds,error,id,value.a,value.x;'=2,value.c"
    );
    assert_eq!(all.map(|values| table.value_cells(&values)), [",'=1+1,-3,", ",,,", ",<b>,,1"]);
}

#[test]
fn a_python_dictionary_names_json_dumps() {
    for values in [printed("{'loss': 0.3}"), saved(b"{'loss': 0.3}\n")] {
        assert!(values.problem.unwrap().ends_with("with json.dumps"));
    }
}

#[test]
fn minus_infinity_is_a_number_and_arguments_come_last() {
    let mut values = printed(r#"{"a": -Infinity, "b": "-Infinity+1", "c": "-inf"}"#);
    values.call = Some("f(-1)".into());
    values.returned = Some("-inf".into());
    values.arguments =
        [("n", "-1"), ("t", "=1")].map(|(name, text)| Cell { name: name.into(), text: text.into() }).into();
    let mut table = ResultTable::new(',');
    table.add_values(&values).unwrap();
    assert!(table.header().ends_with(",id,call,value,value.a,value.b,value.c,parameter.n,parameter.t"));
    assert_eq!(table.value_cells(&values), ",f(-1),-inf,-Infinity,'-Infinity+1,'-inf,-1,'=1");
}

proptest! {
    #[test]
    fn texts_stay_as_they_are(object in prop::collection::btree_map(TEXT, TEXT, 0..20)) {
        let members = printed(&json!(object).to_string()).members;
        prop_assert_eq!(members.into_iter().map(|cell| (cell.name, cell.text)).collect::<BTreeMap<_, _>>(), object);
    }
}

const TEXT: &str = r#"(NaN|-Infinity|["\\{}\nä ]){0,6}"#;
