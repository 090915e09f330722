//! Tests of grids, and of the jobs that are made of them.

use std::process::Command;

use serde_json::json;

use super::*;
use crate::jobs::tests::batch_of;
use crate::{Items, PlaceholderFlags};

fn grid(axes: &[&str]) -> Result<Items, Message> {
    Items::grid(axes, false, &mut Vec::new())
}

fn values(text: &str) -> Vec<String> {
    let items = grid(&[&format!("x={text}")]).unwrap();
    (0..items.count()).map(|index| items.cells(index)[0].clone()).collect()
}

#[test]
fn values_stay_text_and_only_an_unquoted_range_of_integers_expands() {
    assert_eq!(values("0.10, 1e-3 ,a=b;c,../d,7..8,7"), ["0.10", "1e-3", "a=b;c", "../d", "7", "8", "7"]);
    assert_eq!(values(" \"1..3\",\"\",\"a,\"\"b\r\n\"\r"), ["1..3", "", "a,\"b\r\n"]);
    for (axis, count) in [("x=0.1..0.5", 1), ("x=1..9..2", 1), ("x=\"0.1..0.5\",v1..v2,..,1..2,3", 0)] {
        let mut warnings = Vec::new();
        Items::grid(&[axis], false, &mut warnings).unwrap();
        assert_eq!(warnings.len(), count, "{axis}");
    }
}

#[test]
fn a_range_has_the_numbers_of_bash() {
    let ends = ["-011", "-10", "-02", "-1", "-0", "0", "00", "+1", "+02", "3", "08", "10", "011", "100"];
    let mut script = String::new();
    let mut ours = String::new();
    for (index, first) in ends.iter().enumerate() {
        for last in &ends[index..] {
            script += &format!("echo {{{first}..{last}}}\n");
            ours += &(values(&format!("{first}..{last}")).join(" ") + "\n");
        }
    }
    let printed = Command::new("bash").args(["-c", &script]).output().unwrap().stdout;
    assert_eq!(ours, String::from_utf8(printed).unwrap());
}

#[test]
fn a_refusal_names_the_parameter_and_the_cause() {
    for (axes, cause) in [
        (&[][..], "needs 1 to 63"),
        (&["a"], "a is not NAME=VALUES"),
        (&[" =1"], "is not NAME=VALUES"),
        (&["a=\0"], "is not NAME=VALUES"),
        (&["a="], "a: a value is missing"),
        (&["a=1,"], "a: a value is missing"),
        (&["a=1\n2"], "a: separate the values by commas"),
        (&["a=\"1"], "a: quotes must"),
        (&["a=3..1"], "a: 3..1 counts down"),
        (&["a=1", " a =2"], "the name a twice"),
    ] {
        let refused = grid(axes).unwrap_err();
        assert!(refused.plain.contains(cause), "{refused:?}");
        assert_eq!(refused.with_flags, format!("--grid: {}", refused.plain));
    }
}

#[test]
fn a_grid_that_is_too_large_is_refused_before_it_is_made() {
    let long = "0".repeat(100_000);
    for (axes, cause) in [
        (&["a=1..1000", "b=1..1000", "c=1..1000"][..], "1,000,000,000 combinations"),
        (&["a=1..99999999999999999999,1"], "too many combinations"),
        (&["a=1..4294967296", "b=1..4294967296"], "too many combinations"),
        (&[&format!("a={long}..1")], "too many digits"),
        (&["a=1..10000", &format!("b={long}")], "shorter values"),
    ] {
        for has_chunks in [false, true] {
            let refused = Items::grid(axes, has_chunks, &mut Vec::new()).unwrap_err();
            assert!(refused.plain.contains(cause), "{cause}");
        }
    }
    assert_eq!(grid(&["a=1..100", "b=1..100"]).unwrap().count(), BATCH_JOBS);
    assert!(grid(&["a=0..10000"]).unwrap_err().with_flags.ends_with("--chunk auto"));
    assert!(Items::grid(&["a=0..10000"], true, &mut Vec::new()).is_ok());
}

#[test]
fn a_refusal_of_the_jobs_speaks_of_the_grid() {
    let items = grid(&["n=1..2", "v=1,a b"]).unwrap();
    for (job, start) in [
        (json!({"class": "sh", "payload": "echo $(({v}))"}), "--grid: n=1 v='a b': {v} stands where"),
        (json!({"class": "sh", "payload": "echo {seed}"}), "--grid: {seed} is not a column: the grid has"),
        (json!({"class": "echo", "payload": "x"}), "--grid: neither"),
    ] {
        let refused = batch_of(&job, None, &items, &PlaceholderFlags::default()).unwrap_err();
        assert!(refused.with_flags.starts_with(start) && !refused.plain.contains("--"), "{refused:?}");
    }
}

#[test]
fn a_list_that_commas_cut_apart_gets_its_quoted_form() {
    for (axis, quoted) in [
        ("size=[2,4],[4,8]", Some(r#"size="[2,4]","[4,8]""#)),
        ("size=1,((2, 4),8),f(3)", Some(r#"size=1,"((2, 4),8)",f(3)"#)),
        ("size=a),(b", Some(r#"size="a)","(b""#)),
        ("size='a,b',it's,'c,d'", Some(r#"size="'a,b'",it's,"'c,d'""#)),
        ("size=[1,2]", Some(r#"them as in size=0,2,4 or size=1..5; for a single value, write size="[1,2]""#)),
        ("size='a',dogs',5'", None),
        (r#"size="[2,4]","(",[3],f(x)"#, None),
    ] {
        let mut warnings = Vec::new();
        Items::grid(&[axis], false, &mut warnings).unwrap();
        let advice = warnings.first().and_then(|warning| warning.message.plain.split_once(", write "));
        assert_eq!(advice.map(|(_, form)| form), quoted, "{axis}");
    }
}

#[test]
fn each_name_that_reaches_no_job_gets_a_warning() {
    for (job, unused) in [
        (json!({"payload": "fit {a}", "labels": {"name": "{b}"}, "outputs": ["{c}"]}), &["b", "c"][..]),
        (json!({"payload": "fit", "args": ["{a}"], "env": {"B": "{b}"}, "memory": "{c}G"}), &[]),
        (json!({"payload": "fit $1"}), &[]),
    ] {
        let mut job = job.as_object().unwrap().clone();
        job.insert("class".into(), "sh".into());
        let mut warnings = Vec::new();
        let items = grid(&["a=1,2", "b=1,2", "c=1"]).unwrap();
        crate::request(job, &items, &PlaceholderFlags::default(), true, &mut warnings).unwrap();
        let named: Vec<&str> =
            warnings.iter().filter_map(|warning| warning.message.plain.split([' ', ',']).nth(5)).collect();
        assert_eq!(named, unused);
    }
}
