//! What every program gets, and how it ends.

use super::*;

#[test]
fn a_script_gets_its_arguments_and_input_and_gives_its_output_and_code() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let stdin = Some(Bytes::from_static(b"from stdin"));
    let args = vec!["a b".to_owned(), "c".to_owned()];
    let spec = JobSpec { args, stdin, ..sh("echo \"$1|$2\"; cat; echo oops >&2; exit 3") };
    let outcome = fixture.run_to_end(1, spec);
    assert_eq!(outcome.end, AttemptEnd::Failure(FailureReason::Exit));
    assert_eq!((outcome.exit_code, outcome.signal), (Some(3), None));
    assert_eq!(&outcome.output[..], b"a b|c\nfrom stdin");
    assert_eq!(&outcome.stderr[..], b"oops\n");
    assert!(outcome.memory_peak_bytes.unwrap() > 0);
    let good = fixture.run_to_end(2, sh("exit 0"));
    assert_eq!((good.end, good.exit_code, good.error), (AttemptEnd::Success, Some(0), None));
    let python = JobSpec {
        args: vec!["x".to_owned()],
        stdin: Some(Bytes::from_static(b"42")),
        ..job("python", "import sys\nprint(sys.argv[1:], sys.stdin.read())")
    };
    assert_eq!(&fixture.run_to_end(3, python).output[..], b"['x'] 42\n");
    let signal = fixture.run_to_end(4, sh("kill -USR1 $$"));
    assert_eq!((signal.end, signal.signal), (AttemptEnd::Failure(FailureReason::Signal), Some(10)));
    assert_eq!((signal.exit_code, signal.error.as_deref()), (None, Some("ended by signal 10 (SIGUSR1)")));
    let busy = fixture.run_to_end(5, sh("i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done"));
    assert!(busy.cpu_ms.unwrap() > 10, "{busy:?}");
}

#[test]
fn a_configured_command_gets_the_payload_and_one_that_cannot_start_is_named() {
    let folder = TempDir::new().unwrap();
    let command = |words: &[&str]| ProgramClass {
        command: words.iter().map(|word| (*word).to_owned()).collect(),
        env: BTreeMap::from([("WHO".to_owned(), "operator".to_owned())]),
        timeout_ms: Some(60_000),
        memory_bytes: None,
    };
    let classes = BTreeMap::from([
        ("count".to_owned(), command(&["wc", "-c"])),
        ("who".to_owned(), command(&["sh", "-c", "printf %s $WHO"])),
        ("deaf".to_owned(), command(&["true"])),
        ("missing".to_owned(), command(&["/no/such/program"])),
        ("slow".to_owned(), ProgramClass { timeout_ms: Some(50), ..command(&["sleep", "1000"]) }),
    ]);
    let fixture = Fixture::with_classes(folder.path(), classes.clone());
    assert_eq!(&fixture.run_to_end(1, job("count", &"x".repeat(1 << 20))).output[..], b"1048576\n");
    let env = BTreeMap::from([("WHO".to_owned(), "job".to_owned())]);
    assert_eq!(&fixture.run_to_end(2, JobSpec { env, ..job("who", "") }).output[..], b"operator");
    assert_eq!(fixture.run_to_end(3, job("deaf", &"x".repeat(1 << 20))).end, AttemptEnd::Success);
    let missing = fixture.run_to_end(4, job("missing", ""));
    assert_eq!((missing.end, missing.exit_code), (AttemptEnd::Failure(FailureReason::Exit), None));
    assert!(missing.error.unwrap().contains("/no/such/program"));
    assert_eq!(fixture.run_to_end(5, job("slow", "")).end, AttemptEnd::Failure(FailureReason::Timeout));
    let served = Executor::classes(&settings(folder.path(), classes));
    assert!(["echo", "sleep", "burn", "hash", "sh", "count"].iter().all(|class| served.contains(*class)));
}

#[test]
fn a_program_sees_nothing_of_the_node() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    // A descriptor without close-on-exec, which child processes inherit.
    let leaked = nix::unistd::dup(fs::File::open("/dev/null").unwrap()).unwrap();
    let env = BTreeMap::from([
        ("MINE".to_owned(), "yes".to_owned()),
        ("UNDERSTUDY_JOB".to_owned(), "forged".to_owned()),
    ]);
    let script = "env | cut -d= -f1 | sort | tr '\\n' ' '; echo; echo $MINE $UNDERSTUDY_JOB $UNDERSTUDY_ATTEMPT; \
        [ \"$HOME\" = \"$UNDERSTUDY_DIR\" ] && [ \"$(pwd)\" = \"$HOME\" ] && echo home; \
        ls /proc/self/fd | tr '\\n' ' '; echo; cat /proc/self/oom_score_adj; nice; ulimit -c";
    let outcome = fixture.run_to_end(7, JobSpec { env, memory_bytes: 512 << 20, ..sh(script) });
    drop(leaked);
    let text = String::from_utf8(outcome.output.to_vec()).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let names: Vec<&str> =
        lines[0].split(' ').filter(|name| !["", "OLDPWD", "PWD", "_", "SHLVL"].contains(name)).collect();
    // The program inherits these variables if the test's own environment has them.
    let names: Vec<&str> = names
        .into_iter()
        .filter(|name| *name != "TZ" && !name.starts_with("LC_") && !name.to_lowercase().ends_with("_proxy"))
        .collect();
    let expected = [
        "CARGO_MANIFEST_DIR",
        "HOME",
        "LANG",
        "LOGNAME",
        "MINE",
        "PATH",
        "PYTHONUNBUFFERED",
        "SHELL",
        "TMPDIR",
        "UNDERSTUDY_ATTEMPT",
        "UNDERSTUDY_DIR",
        "UNDERSTUDY_JOB",
        "USER",
    ];
    assert_eq!(names, expected);
    assert_eq!(lines[1], format!("yes {} 1", JobId(7)));
    assert_eq!(lines[2], "home");
    // The fourth descriptor belongs to `ls` itself.
    assert_eq!(lines[3].trim(), "0 1 2 3");
    assert_eq!(&lines[4..], ["1000", "10", "0"]);
}

#[test]
fn a_huge_output_is_counted_and_its_ends_are_kept() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let script =
        "echo first; head -c 10485760 /dev/zero; echo last; head -c 100000 /dev/zero >&2; printf end >&2";
    let outcome = fixture.run_to_end(1, sh(script));
    assert_eq!(outcome.end, AttemptEnd::Success);
    assert_eq!((outcome.output.len(), outcome.output_bytes), (OUTPUT_BYTES, 10_485_760 + 6 + 5));
    assert!(outcome.truncated);
    assert!(outcome.output.starts_with(b"first\n\0") && outcome.output.ends_with(b"\0last\n"));
    let marker = String::from_utf8_lossy(&outcome.output[OUTPUT_HEAD_BYTES..][..70]).into_owned();
    assert!(marker.starts_with("\n[understudy:  9437") && marker.contains("are missing here]\n"), "{marker}");
    assert_eq!(outcome.stderr.len(), STDERR_TAIL_BYTES);
    assert!(outcome.stderr.ends_with(b"\0end"));
}

#[test]
fn output_can_be_read_while_it_runs_and_no_longer() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, sh("echo $$; exec sleep 1000")));
    let pids = fixture.printed_pids(attempt(1), 1);
    fixture.executor.run(&dispatch(1, sh("echo never: it runs already")));
    fixture.executor.kill(attempt(1));
    let outcome = fixture.wait_for_end(attempt(1));
    assert_eq!(
        (outcome.end, outcome.error.as_deref()),
        (AttemptEnd::Failure(FailureReason::Signal), Some("cancelled"))
    );
    assert_eq!(outcome.signal, Some(Signal::SIGTERM as i32));
    assert_eq!(fixture.outputs.read(attempt(1)).unwrap().output, outcome.output, "it did not succeed");
    assert!(!is_running(pids[0]));
    assert_eq!(fixture.outcomes.recv_timeout(Duration::from_millis(100)), Err(RecvTimeoutError::Timeout));
}

#[test]
fn a_timeout_takes_grandchildren_and_daemons_along() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let start = Instant::now();
    fixture.executor.run(&dispatch(1, JobSpec { timeout_ms: Some(500), ..sh(FAMILY) }));
    let pids = fixture.printed_pids(attempt(1), 3);
    let outcome = fixture.wait_for_end(attempt(1));
    assert_eq!(
        (outcome.end, outcome.signal),
        (AttemptEnd::Failure(FailureReason::Timeout), Some(Signal::SIGKILL as i32))
    );
    assert!(start.elapsed() >= Duration::from_millis(2_500), "the grace was cut short");
    assert!(!pids.iter().any(|pid| is_running(*pid)), "{pids:?}");
}

#[test]
fn a_program_that_ends_leaves_no_daemon_behind() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let outcome =
        fixture.run_to_end(1, sh("setsid sleep 1000 >/dev/null 2>&1 & echo $!; (sleep 1000 & echo $!)"));
    assert_eq!(outcome.end, AttemptEnd::Success);
    let text = String::from_utf8(outcome.output.to_vec()).unwrap();
    let pids: Vec<i32> = text.split_whitespace().map(|pid| pid.parse().unwrap()).collect();
    assert_eq!(pids.len(), 2);
    assert!(!pids.iter().any(|pid| is_running(*pid)), "{pids:?}");
}

#[test]
fn a_program_that_leaves_on_term_is_timed_out_all_the_same() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let script = "trap 'echo bye; exit 0' TERM; while :; do sleep 0.01; done";
    let outcome = fixture.run_to_end(1, JobSpec { timeout_ms: Some(300), ..sh(script) });
    assert_eq!((outcome.end, outcome.exit_code), (AttemptEnd::Failure(FailureReason::Timeout), Some(0)));
    assert_eq!(&outcome.output[..], b"bye\n");
}

#[test]
fn a_killed_supervisor_costs_its_attempt_and_its_family_goes_too() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, sh(FAMILY)));
    let pids = fixture.printed_pids(attempt(1), 3);
    let supervisor = supervisor_pid(&fixture.scratch);
    kill(Pid::from_raw(supervisor), Signal::SIGKILL).unwrap();
    let outcome = fixture.wait_for_end(attempt(1));
    assert_eq!(
        (outcome.end, outcome.error.as_deref()),
        (AttemptEnd::Failure(FailureReason::Lost), Some("Unsupervised"))
    );
    assert!(!pids.iter().any(|pid| is_running(*pid)), "{pids:?}");
    fixture.assert_nothing_left();
}

#[test]
fn a_stop_kills_everything_at_once_and_says_nothing_more() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, sh(FAMILY)));
    fixture.executor.run(&dispatch(2, job("burn", "1h")));
    fixture.executor.run(&dispatch(3, job("sleep", "1h")));
    let pids = fixture.printed_pids(attempt(1), 3);
    let start = Instant::now();
    fixture.executor.kill_all();
    assert!(start.elapsed() < Duration::from_secs(5), "it waited for something that was not gone");
    assert!(!pids.iter().any(|pid| is_running(*pid)), "{pids:?}");
    assert_eq!(fixture.outcomes.try_iter().count(), 0);
    drop(fixture.runtime);
}

#[test]
fn a_dropped_runner_kills_without_waiting() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, sh(FAMILY)));
    let pids = fixture.printed_pids(attempt(1), 3);
    drop(fixture.executor);
    wait_until_gone(&pids);
}
