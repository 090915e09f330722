//! The jobs in the node's data folder: a name and a submission for each.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

pub type Case = (&'static str, Value);

/// A class without workers.
pub const NOBODY: &str = "nobody-serves-this";
/// Succeeds at its second attempt, after the first was lost with its node.
pub const LOST_ONCE: &str = "[ \"$UNDERSTUDY_ATTEMPT\" = 1 ] && exec sleep 600; echo again";

/// A job that adds 5 MiB to the log: outputs of failed attempts, which are stored in no other file.
pub fn filler() -> Value {
    let script =
        "[ \"$UNDERSTUDY_ATTEMPT\" = 6 ] && exec echo full; head -c 1048576 /dev/zero | tr '\\0' x; exit 1";
    json!({"class": "sh", "payload": script, "max_attempts": 6, "retry": {"base": "1ms", "max": "1ms"}})
}

/// Jobs that end without further requests.
pub fn ending() -> Vec<Case> {
    let sort =
        "sort in.txt > out/sorted.txt; printf '%s|' \"$@\" \"$GREETING\"; cat; echo 'pozor, chyba' >&2";
    let once = json!({"base": "10ms", "on": ["exit"], "not_exit_codes": [2]});
    vec![
        (
            "echo with every option",
            json!({
                "class": "echo", "payload": "Grüße, 世界 🌍", "submitter": "Zoë O'Neill <zoe@example.org> \\ \"dílna\"",
                "labels": {"štítek": "žlutý", "run": "17"}, "requires": {"env": "c|python", "threads": ">=4"},
                "priority": 9, "cpu": 0.5, "memory": "64MiB", "resources": {"gpu": 0.5}, "timeout": "1m",
                "max_attempts": 5, "max_lost": 7,
            }),
        ),
        (
            "script with files",
            json!({
                "class": "sh", "payload": sort, "args": ["-x", "ä b"], "env": {"GREETING": "Ahoj světe"},
                "stdin": "příkaz\n", "files": {"in.txt": "YgphCg==", "out/.keep": ""}, "outputs": ["out/sorted.txt"],
            }),
        ),
        ("output that is not text", json!({"class": "sh", "payload": "printf '\\377\\376\\000\\n'"})),
        ("long payload and output", json!({"class": "echo", "payload": "dlouhý text ".repeat(400)})),
        ("payload that is not text", json!({"class": "hash", "payload_base64": "AP8KgA=="})),
        ("empty", json!({"class": "echo"})),
        ("at most once", json!({"class": "sh", "payload": "echo once", "at_most_once": true})),
        (
            "retried",
            json!({
                "class": "sh", "payload": "[ \"$UNDERSTUDY_ATTEMPT\" = 3 ] && exec echo third; exit 1", "retry": once,
            }),
        ),
        ("exit code", json!({"class": "sh", "payload": "echo half; echo špatně >&2; exit 2", "retry": once})),
        ("signal", json!({"class": "sh", "payload": "kill -9 $$"})),
        ("timeout", json!({"class": "sleep", "payload": "10m", "timeout": "100ms", "max_attempts": 1})),
        ("quiet", json!({"class": "sh", "payload": "exec sleep 600", "quiet_limit": "200ms"})),
        (
            "memory",
            json!({"class": "sh", "payload": "x=$(head -c 300000000 /dev/zero | tr '\\0' x)", "memory": "64MiB"}),
        ),
        ("unsatisfiable", json!({"class": NOBODY, "if_unsatisfiable": "fail"})),
        ("first of its key", json!({"class": "echo", "payload": "1", "limits": one_an_hour()})),
    ]
}

fn one_an_hour() -> Value {
    json!({"key": "licence-é", "concurrency": 1, "rate": "1/h"})
}

/// Jobs that end without further requests, with what version 0.2.0 added.
pub fn ending_newer() -> Vec<Case> {
    let unsupervised = "[ \"$UNDERSTUDY_ATTEMPT\" = 2 ] && exec echo again; kill -9 $PPID; exec sleep 600";
    let executable = json!({"base64": "ZWNobyBzcHXFoXTEm25vCg==", "executable": true});
    vec![
        ("started later", json!({"class": "echo", "payload": "později", "delay": "1s", "expires": "1h"})),
        ("start in the past", json!({"class": "echo", "run_at": "2026-01-31T02:30:00+01:00"})),
        ("expired", json!({"class": NOBODY, "expires": "500ms"})),
        ("executable file", json!({"class": "sh", "payload": "./run", "files": {"run": executable}})),
        ("in a folder of the node", json!({"class": "sh", "payload": "pwd", "workdir": "/"})),
        ("leaves a file", json!({"class": "sh", "payload": "echo x > zbytek"})),
        ("supervisor killed", json!({"class": "sh", "payload": unsupervised})),
        ("answers others", cached()),
    ]
}

/// Jobs that end without further requests, with what level 2 added.
pub fn ending_of_level_2() -> Vec<Case> {
    let in_turns = "echo jedna; sleep 0.5; echo dvě >&2; sleep 0.5; echo tři";
    vec![
        (
            "fields of its user",
            json!({
                "class": "sh", "payload": "echo $GREETING; nice", "user": "zoë", "client_env": {"GREETING": "Ahoj světe"},
                "home": "node", "whole_output": true, "nice": 5,
            }),
        ),
        ("both streams", json!({"class": "sh", "payload": in_turns})),
        (
            "final failure",
            json!({"class": "sh", "payload": "exit 127", "requires": {"at": "master"}, "max_attempts": 5}),
        ),
    ]
}

/// Jobs that end without further requests, with what level 3 added.
pub fn ending_of_level_3() -> Vec<Case> {
    let metadata = json!({"in.txt": {"mode": "440", "mtime": "1000000000.5"}});
    vec![
        (
            "gets the limits of its submitter",
            json!({"class": "sleep", "payload": "100ms", "submitter": "anna", "cpu": 0.5, "resources": {"gpu": 0.5}}),
        ),
        (
            "modes and times",
            json!({
                "class": "sh", "payload": "cp -p in.txt out.txt", "files": {"in.txt": "YgphCg=="}, "file_metadata": metadata,
                "outputs": ["out.txt"], "lost_after": "auto",
            }),
        ),
    ]
}

/// Jobs that wait for a protection that no node offers.
pub fn waiting_of_level_3() -> Vec<Case> {
    vec![
        ("waits for isolation", json!({"class": "sh", "payload": "true", "isolated": true})),
        ("waits for an image", json!({"class": "sh", "payload": "true", "image": "debian-13"})),
    ]
}

/// A job that is answered with an earlier result if there is one.
pub fn cached() -> Value {
    let script = "echo jednou; echo výsledek > out.txt";
    json!({"class": "sh", "payload": script, "outputs": ["out.txt"], "cache": "366d"})
}

/// Jobs that lose their first attempt with node 2.
pub fn lost() -> Vec<Case> {
    let at = json!({"at": "worker1"});
    vec![
        ("lost once", json!({"class": "sh", "payload": LOST_ONCE, "requires": at})),
        (
            "at most once, lost",
            json!({"class": "sh", "payload": "exec sleep 600", "requires": at, "at_most_once": true}),
        ),
    ]
}

/// Jobs that wait for something that never becomes available.
pub fn waiting() -> Vec<Case> {
    vec![
        ("waits for a worker", json!({"class": NOBODY, "payload": "čeká", "submitter": "Łukasz"})),
        ("waits for a resource", json!({"class": "echo", "resources": {"gpu": 1000}})),
        ("waits for its key", json!({"class": "echo", "payload": "2", "limits": one_an_hour()})),
        (
            "waits before its next attempt",
            json!({"class": "sh", "payload": "exit 1", "retry": {"base": "300d", "max": "366d"}}),
        ),
    ]
}

/// Jobs that wait for a time.
pub fn waiting_newer() -> Vec<Case> {
    let now = Timestamp::from_second(Timestamp::now().as_second()).expect("a time");
    let after = |days: u64| (now + Duration::from_secs(days * 86_400)).to_string();
    vec![
        ("starts after 300 days", json!({"class": "echo", "payload": "za rok", "delay": "300d"})),
        ("starts after 200 days", json!({"class": "echo", "run_at": after(200), "expires": after(250)})),
    ]
}

/// Jobs that run when the node is killed, so that their attempts are lost.
pub fn running(at: &'static str) -> Vec<Case> {
    let (twice, once) = match at {
        "master" => ("runs on the master", "runs on the master, at most once"),
        _ => ("runs on the worker", "runs on the worker, at most once"),
    };
    let at = json!({"at": at});
    vec![
        (twice, json!({"class": "sh", "payload": LOST_ONCE, "requires": at})),
        (once, json!({"class": "sh", "payload": "exec sleep 600", "requires": at, "at_most_once": true})),
    ]
}
