use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec;

use super::*;
use crate::{JobId, Revision, StderrRun, submit};

fn failed(reason: FailureReason, result: Option<Outcome>) -> Job {
    Job {
        id: JobId(1),
        spec: Arc::new(submit::defaults("sh")),
        order: 1,
        state: JobState::Failed,
        reason: Some(reason),
        not_before_ms: None,
        not_before_wall_ms: None,
        submitted_wall_ms: 0,
        started_wall_ms: None,
        finished_wall_ms: None,
        attempts: Vec::new(),
        failures: 0,
        lost: 0,
        result: result.map(Arc::new),
        ending: None,
        rev: Revision { epoch: 0, index: 1, n: 0 },
    }
}

fn exited(code: i32, output: &str, stderr: &str) -> Job {
    let failure = Outcome::failure(FailureReason::Exit, format!("exit code {code}"));
    let (output, stderr) = (output.to_string().into(), stderr.to_string().into());
    failed(FailureReason::Exit, Some(Outcome { exit_code: Some(code), output, stderr, ..failure }))
}

fn cause(stderr: &str) -> Cause {
    Cause::of(&exited(1, "", stderr)).unwrap()
}

/// The lines of one row are one cause, and no two rows are.
const GROUPS: &[&[&str]] = &[
    &[
        "FileNotFoundError: [Errno 2] No such file or directory: 'data/a.csv'",
        "FileNotFoundError: [Errno 2] No such file or directory: 'my notes'",
    ],
    &[
        "ValueError: invalid literal for int() with base 10: 'abc'",
        "ValueError: invalid literal for int() with base 10: \"it's 7\"",
    ],
    &["ModuleNotFoundError: No module named 'numpy'"],
    &["ModuleNotFoundError: No module named 'pandas'"],
    &["KeyError: 'price'"],
    &["KeyError: 'amount'"],
    &["KeyError: 17", "KeyError: 'user_4711'"],
    &["AttributeError: 'NoneType' object has no attribute 'get'"],
    &["AttributeError: 'list' object has no attribute 'get'"],
    &[
        "json.decoder.JSONDecodeError: Expecting value: line 1 column 1 (char 0)",
        "json.decoder.JSONDecodeError: Expecting value: line 31 column 12 (char 1044)",
    ],
    &[
        "requests.exceptions.HTTPError: 404 Client Error: Not Found for url: https://shop.example.com/items/red?page=2",
        "requests.exceptions.HTTPError: 404 Client Error: Not Found for url: https://shop.example.com/about",
    ],
    &["requests.exceptions.HTTPError: 404 Client Error: Not Found for url: https://mail.example.com/about"],
    &["curl: (22) The requested URL returned error: 404"],
    &["curl: (22) The requested URL returned error: 503"],
    &["sh: 1: convert: not found", "/tmp/attempt-3/script: 12: convert: not found"],
    &["sh: 1: ffmpeg: not found"],
    &["cat: alpha: No such file or directory", "cat: 'my notes.txt': No such file or directory"],
    &["cat: alpha: Permission denied"],
    &[
        "ls: cannot access 'a b': No such file or directory",
        "ls: cannot access 'c': No such file or directory",
    ],
    &["cp: can't stat ‘/in/x’", "cp: can't stat ‘holiday in Rome.JPG’"],
    &[
        "s03e05.mov: Invalid data found when processing input",
        "intro.mkv: Invalid data found when processing input",
    ],
    &["connection refused: db.internal:5432", "connection refused: db.internal:5433"],
    &["connection refused: cache.internal:6379"],
    &[
        "2026-12-23T10:00:01Z order 550e8400-e29b-41d4-a716-446655440000 of ann@example.com failed after 1.5s",
        "Sat Dec 26 09:00:00 2026 order 01MAGJWB09B9Y73MY63FCH26W1 of bo@example.org failed after 320ms",
    ],
    &["fatal: bad object deadbeef", "fatal: bad object 36ab97b"],
    &["shapes (3,4) and (5,) not aligned", "shapes (10,) and (2,2,2) not aligned"],
];

#[test]
fn lines_that_differ_in_values_are_one_cause_and_others_are_not() {
    let mut seen = BTreeSet::new();
    for group in GROUPS {
        let patterns: BTreeSet<String> = group.iter().map(|line| pattern(line, &[])).collect();
        assert_eq!(patterns.len(), 1, "{patterns:?}");
        assert!(seen.insert(cause(group[0]).key), "{group:?}");
    }
}

#[test]
fn an_argument_of_the_job_is_a_value_unless_it_is_a_missing_command() {
    let of = |line: &str, arg: &str| pattern(line, &[arg.to_string()]);
    assert_eq!(of("unknown city Oslo", "Oslo"), of("unknown city Lima", "Lima"));
    assert_eq!(of("no city 'New York' here", "New York"), of("no city 'Lima' here", "Lima"));
    assert_eq!(of("unknown city Oslo", "Oslo"), of("unknown city 7", "city"));
    assert_eq!(of("can't cd to my notes", "my notes"), of("can't cd to /in", "/in"));
    assert_ne!(of("exit code 3", "3"), of("exit code 4", "4"));
    assert_ne!(of("exec: convert: not found", "convert"), of("exec: ffmpeg: not found", "ffmpeg"));
}

#[test]
fn the_line_is_the_error_and_not_what_follows_it() {
    for (stderr, line) in [
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1\n    1/0\nZeroDivisionError: x\n\n",
            "ZeroDivisionError: x",
        ),
        ("Error: boom\n    at main (/a.js:1:7) {\n  code: 'E'\n}\n\nNode.js v20.1.0\n", "Error: boom"),
        (
            "ValueError: boom\n\nSet the environment variable HYDRA_FULL_ERROR=1 for a complete stack trace.\n",
            "ValueError: boom",
        ),
        ("java.io.IOException: a\n\tat A.b(A.java:1)\nCaused by: B: b\n\t... 3 more\n", "Caused by: B: b"),
        ("thread 'main' panicked at a.rs:2:5:\nboom\nnote: run with `RUST_BACKTRACE=1` to see\n", "boom"),
        (
            "panic: boom\n\ngoroutine 1 [running]:\nmain.main()\n\t/a.go:4 +0x25\nexit status 2\n",
            "panic: boom",
        ),
        (" 10%\r 20%\r\u{1b}[K\u{1b}[1;31mdisk full\n\u{1b}[0m", "disk full"),
        (
            "make: *** No rule to make target 'all'.  Stop.\n",
            "make: *** No rule to make target 'all'.  Stop.",
        ),
        ("/srv/data/scratch/attempts/3/script: 1: convert: not found", "script: 1: convert: not found"),
        ("tar: a: Cannot open\ntar: Error is not recoverable: exiting now\n", "tar: a: Cannot open"),
        ("  only this\n", "only this"),
    ] {
        assert_eq!(cause(stderr).text, line);
    }
    assert_eq!(cause(&"ä".repeat(20_000)).text.chars().count(), CAUSE_CHARS);
}

#[test]
fn without_standard_error_the_output_or_the_exit_code_counts() {
    let of = |code, output| Cause::of(&exited(code, output, "")).unwrap();
    assert_eq!(of(1, "reading\nno such table\n").text, "no such table");
    assert_eq!(of(1, "working on alpha\n"), of(1, "working on beta\n"));
    assert_ne!(of(1, "").key, of(2, "").key);
    assert_eq!(of(137, "").text, "exit code 137");
}

#[test]
fn what_a_program_printed_before_it_was_stopped_does_not_count() {
    let late = |ms: u64, stderr: &'static str| {
        let failure =
            Outcome::failure(FailureReason::Timeout, format!("ran longer than its timeout of {ms} ms"));
        Cause::of(&failed(FailureReason::Timeout, Some(Outcome { stderr: stderr.into(), ..failure })))
            .unwrap()
    };
    assert_eq!(late(500, "loading").key, late(60_000, "saving").key);
    assert!(Cause::of(&failed(FailureReason::Dependency, None)).unwrap().text.starts_with("did not start"));
    assert_eq!(Cause::of(&Job { state: JobState::Succeeded, ..exited(0, "", "") }), None);
}

#[test]
fn a_key_reads_back_and_nothing_else_does() {
    assert_eq!(CauseKey(42).to_string().parse(), Ok(CauseKey(42)));
    for bad in ["", "2a", "+00000000000002a", "000000000000002g"] {
        assert!(bad.parse::<CauseKey>().is_err(), "{bad}");
    }
}

#[test]
fn a_job_that_was_stopped_has_the_line_that_it_printed_last_beside_its_cause() {
    let stopped = |after_output_bytes| {
        let result = Outcome {
            output: "step 1\nstep 2\n".into(),
            output_bytes: 14,
            stderr: "slow\n".into(),
            stderr_runs: vec![StderrRun { after_output_bytes, bytes: 5 }],
            ..Outcome::failure(FailureReason::Timeout, "too long".into())
        };
        Cause::of(&failed(FailureReason::Timeout, Some(result))).unwrap()
    };
    assert_eq!([7, 14].map(|at| stopped(at).last_line.unwrap()), ["step 2", "slow"]);
    assert_eq!((stopped(7).key, cause("no").last_line), (stopped(14).key, None));
}
