//! Tests of the limits that end a program.

use super::*;

fn quiet(quiet_limit_ms: u64, script: &str) -> JobSpec {
    JobSpec {
        extensions: JobExtensions { quiet_limit_ms: Some(quiet_limit_ms), ..JobExtensions::default() },
        ..sh(script)
    }
}

#[test]
fn a_program_that_prints_nothing_for_its_quiet_limit_is_ended_with_its_family() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, quiet(1_000, FAMILY)));
    let pids = fixture.printed_pids(attempt(1), 3);
    let outcome = fixture.wait_for_end(attempt(1));
    assert_eq!(
        (outcome.end, outcome.signal),
        (AttemptEnd::Failure(FailureReason::Quiet), Some(Signal::SIGKILL as i32))
    );
    assert_eq!(outcome.error.as_deref(), Some("printed nothing for longer than its quiet_limit of 1000 ms"));
    assert!(!pids.iter().any(|pid| is_running(*pid)), "{pids:?}");
    fixture.assert_nothing_left();
}

#[test]
fn a_program_that_prints_on_either_stream_is_not_quiet() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    // Runs three times as long as its quiet limit, but always prints in time to one of the two streams.
    let script = "for _ in 1 2 3 4 5; do sleep 0.6; printf o; sleep 0.6; printf e >&2; done";
    let outcome = fixture.run_to_end(1, quiet(2_000, script));
    assert_eq!(
        (outcome.end, &outcome.output[..], &outcome.stderr[..]),
        (AttemptEnd::Success, &b"ooooo"[..], &b"eeeee"[..])
    );
    // Built-in classes print nothing, so the quiet limit does not apply to them.
    let spec = JobSpec { class: "sleep".to_owned(), ..quiet(50, "0.3") };
    assert_eq!(fixture.run_to_end(2, spec).end, AttemptEnd::Success);
}

#[test]
fn a_family_that_ignores_term_is_gone_within_5_seconds_after_a_cancel() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, sh(FAMILY)));
    let pids = fixture.printed_pids(attempt(1), 3);
    let start = Instant::now();
    fixture.executor.kill(attempt(1));
    let outcome = fixture.wait_for_end(attempt(1));
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    assert_eq!((outcome.error.as_deref(), outcome.signal), (Some("cancelled"), Some(Signal::SIGKILL as i32)));
    assert!(!pids.iter().any(|pid| is_running(*pid)), "{pids:?}");
    fixture.assert_nothing_left();
}

/// Takes 1 GiB of memory page by page, then prints.
const GIBIBYTE: &str =
    "held = bytearray(1 << 30)\nfor at in range(0, len(held), 4096): held[at] = 1\nprint('has it')";

fn limited(limit_bytes: u64, spec: JobSpec) -> JobSpec {
    JobSpec { memory_bytes: limit_bytes, ..spec }
}

fn killed_for(limit_bytes: u64) -> (AttemptEnd, Option<String>) {
    let text = format!("killed: it took more than its memory limit of {limit_bytes} bytes");
    (AttemptEnd::Failure(FailureReason::Memory), Some(text))
}

#[test]
fn a_program_that_takes_a_gibibyte_under_a_limit_of_256_mib_fails_for_memory() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let limit = 256 << 20;
    let outcome = fixture.run_to_end(1, limited(limit, job("python", GIBIBYTE)));
    assert_eq!((outcome.end, outcome.error), killed_for(limit));
    assert_eq!((&outcome.output[..], outcome.signal), (&b""[..], Some(Signal::SIGKILL as i32)));
    assert!(outcome.memory_peak_bytes.unwrap() > limit / 2);
    // Memory of child processes counts too, even if the program itself only waits.
    let spec = job("sh", "python3 -c \"$1\"; echo never");
    let outcome = fixture.run_to_end(2, limited(limit, JobSpec { args: vec![GIBIBYTE.to_owned()], ..spec }));
    assert_eq!((outcome.end, outcome.error), killed_for(limit));
}

#[test]
fn what_a_program_only_reserves_or_shares_is_not_held_against_it() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let reserves = "import mmap\nheld = mmap.mmap(-1, 8 << 30, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)\nprint('has it')";
    let outcome = fixture.run_to_end(1, limited(256 << 20, job("python", reserves)));
    assert_eq!(
        (outcome.end, &outcome.output[..]),
        (AttemptEnd::Success, &b"has it\n"[..]),
        "{:?}",
        outcome.error
    );
    // Four processes share the same 100 MiB for several measurements.
    let script = "import os, time\nheld = b'x' * (100 << 20)\nfor _ in range(3): os.fork() or (time.sleep(0.6), os._exit(0))\n\
        [os.wait() for _ in range(3)]\nprint('shared')";
    let outcome = fixture.run_to_end(2, limited(256 << 20, job("python", script)));
    assert_eq!(
        (outcome.end, &outcome.output[..]),
        (AttemptEnd::Success, &b"shared\n"[..]),
        "{:?}",
        outcome.error
    );
}

#[test]
fn progress_is_told_while_a_program_runs_and_is_no_output() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let script = "echo one; echo ::progress 0.25 a quarter; echo two; printf '::prog'; exec sleep 1000";
    fixture.executor.run(&dispatch(1, sh(script)));
    let progress = eventually(|| fixture.outputs.progress().pop());
    assert_eq!((progress.attempt, progress.permille, progress.text.as_str()), (attempt(1), 250, "a quarter"));
    eventually(|| (fixture.outputs.read(attempt(1))?.output == "one\ntwo\n").then_some(()));
    fixture.executor.kill(attempt(1));
    let outcome = fixture.wait_for_end(attempt(1));
    assert_eq!((&outcome.output[..], outcome.output_bytes), (&b"one\ntwo\n::prog"[..], 14));
    assert_eq!(fixture.outputs.progress(), []);
    let outcome = fixture.run_to_end(2, sh("echo ::progress 1 >&2; echo oops >&2"));
    assert_eq!(&outcome.stderr[..], b"oops\n");
}

#[test]
fn a_command_of_a_script_gets_the_grace_period_of_its_job_and_no_more() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    // The outer shell ends at once. Saving takes longer than the usual period and the wait for its report.
    for (job, grace_ms, saving, saved) in [(1, 600_000, "8", true), (2, 100, "600", false)] {
        let mut spec = sh(&format!(
            "sh -c 'trap \"sleep {saving}; echo saved; exit\" TERM; echo $$; while :; do sleep 0.05; done'; echo after"
        ));
        spec.extensions.kill_grace_ms = Some(grace_ms);
        fixture.executor.run(&dispatch(job, spec));
        let pid = fixture.printed_pids(attempt(job), 1)[0];
        fixture.executor.kill(attempt(job));
        let outcome = fixture.wait_for_end(attempt(job));
        assert_eq!(outcome.output, format!("{pid}\n{}", if saved { "saved\n" } else { "" }));
        fixture.assert_nothing_left();
    }
}

#[test]
fn the_grace_period_ends_where_the_ledger_has_bounded_it() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let mut spec = sh("trap '' TERM; echo $$; sleep 600");
    spec.extensions.kill_grace_ms = Some(600_000);
    spec.extensions.kill_after_ms = Some(300);
    fixture.executor.run(&dispatch(1, spec));
    fixture.printed_pids(attempt(1), 1);
    fixture.executor.kill(attempt(1));
    assert_eq!(fixture.wait_for_end(attempt(1)).signal, Some(9));
    fixture.assert_nothing_left();
}
