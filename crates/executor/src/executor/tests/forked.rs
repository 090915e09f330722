//! Tests of attempts that a fork server starts.

use super::*;

/// Each attempt prints its parent, then runs its argument. `PRELOAD` is run by the server alone.
const SCRIPT: &str = "# understudy: preload
import json, os, signal, subprocess, sys, time
if __name__ == '__preload__':
    exec(os.environ.get('PRELOAD', ''))
    json.is_preloaded = True
else:
    print(os.getppid() if hasattr(json, 'is_preloaded') else 0)
    exec(sys.argv[1])
";

pub(super) fn call(code: &str) -> JobSpec {
    JobSpec { args: vec![code.to_owned()], ..job("python", SCRIPT) }
}

fn with_variable(name: &str, value: &str, spec: JobSpec) -> JobSpec {
    JobSpec { env: BTreeMap::from([(name.to_owned(), value.to_owned())]), ..spec }
}

/// Runs a call. Returns the pid of its server or 0, the rest of its output, and its outcome.
pub(super) fn run(fixture: &Fixture, job: u128, spec: JobSpec) -> (i32, String, Outcome) {
    fixture.executor.run(&dispatch(job, spec));
    let outcome = fixture.wait_for_end(attempt(job));
    let text = String::from_utf8(outcome.output.to_vec()).unwrap();
    let (pid, rest) = text.split_once('\n').unwrap_or_else(|| panic!("{outcome:?}"));
    (pid.parse().unwrap(), rest.to_owned(), outcome)
}

#[test]
fn calls_share_a_server_and_each_finds_what_an_interpreter_of_its_own_would() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let look = "print(hasattr(json, 'mark'), os.environ.get('MARK'), os.listdir(), os.environ['TMPDIR'])
print(os.environ['UNDERSTUDY_JOB'], sys.stdin.read(), os.nice(0), os.getpgrp() == os.getpid(), os.listdir('/proc/self/fd'))
print(os.path.samefile('.', os.environ['HOME']), __name__, signal.pthread_sigmask(0, []), os.umask(0))";
    let spoil = "json.mark = os.environ['MARK'] = os.environ['TMPDIR'] = 'x'; open('file', 'w')
os.umask(0o777); os.nice(5); os.chdir('/')";
    let looking = || {
        let extensions = JobExtensions { nice: 2, ..JobExtensions::default() };
        JobSpec { stdin: Some(Bytes::from_static(b"input")), extensions, ..call(look) }
    };
    let (server, ..) =
        run(&fixture, 1, JobSpec { stdin: Some(Bytes::from_static(b"unread")), ..call(spoil) });
    let warm = run(&fixture, 2, looking());
    let cold = run(&fixture, 2, JobSpec { payload: format!("\n{SCRIPT}").into(), ..looking() });
    assert!(server > 0 && warm.1.contains(" input "), "{warm:?}");
    assert_eq!((warm.0, cold.0, warm.1), (server, 0, cold.1));
    assert_eq!(run(&fixture, 3, call("")).0, server, "another program has not displaced it");
    let others = [JobSpec { submitter: "eva".into(), ..call("") }, with_variable("A", "1", call(""))];
    let servers: BTreeSet<i32> = others.into_iter().map(|spec| run(&fixture, 4, spec).0).collect();
    assert!(servers.len() == 2 && !servers.contains(&server) && !servers.contains(&0), "{servers:?}");
    fixture.executor.kill_all();
    wait_until_gone(&servers.into_iter().chain([server]).collect::<Vec<_>>());
}

#[test]
fn a_call_ends_as_a_script_does_and_leaves_no_process() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let (server, _, outcome) = run(&fixture, 1, call("sys.exit(3)"));
    assert_eq!(outcome.exit_code, Some(3));
    assert_eq!(run(&fixture, 2, call("os.abort()")).2.signal, Some(Signal::SIGABRT as i32));
    let late =
        "import atexit, threading; atexit.register(print, 2); threading.Timer(0.01, print, [1]).start()";
    assert_eq!(run(&fixture, 3, call(late)).1, "1\n2\n");
    assert_eq!(run(&fixture, 4, call("kept = open(os.dup(1), 'w'); kept.write('buffered')")).1, "buffered");
    let daemon = "print(subprocess.Popen(['sleep', '600'], start_new_session=True).pid)";
    let (same, pid, _) = run(&fixture, 5, call(daemon));
    assert_eq!((same, stat(Path::new(PROC), pid.trim().parse().unwrap())), (server, None));
    let (same, rest, outcome) =
        run(&fixture, 6, call("os.kill(os.getppid(), 9); print('alone'); sys.exit(4)"));
    assert_eq!((same, rest.as_str(), outcome.exit_code), (server, "alone\n", Some(4)));
    assert!(![0, server].contains(&run(&fixture, 7, call("")).0));
}

#[test]
fn cancel_and_limits_end_the_call_and_spare_the_server() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let (server, _, busy) = run(&fixture, 1, call("held = b'x' * (200 << 20); sum(range(9000000))"));
    let (_, _, quick) = run(&fixture, 2, call(""));
    assert!(quick.memory_peak_bytes < Some(100 << 20) && busy.memory_peak_bytes > Some(200 << 20));
    assert!(quick.cpu_ms < busy.cpu_ms, "{quick:?} {busy:?}");
    let limited = [
        (FailureReason::Timeout, JobSpec { timeout_ms: Some(2_000), ..call("time.sleep(600)") }),
        (
            FailureReason::Memory,
            JobSpec { memory_bytes: 50 << 20, ..call("x = b'x' * (99 << 20); time.sleep(600)") },
        ),
    ];
    for (reason, spec) in limited {
        let (same, _, outcome) = run(&fixture, 3, spec);
        assert_eq!((same, outcome.end), (server, AttemptEnd::Failure(reason)));
    }
    let mut stubborn = call("signal.signal(15, signal.SIG_IGN); print(os.getpid()); time.sleep(600)");
    stubborn.extensions.kill_grace_ms = Some(10);
    fixture.executor.run(&dispatch(4, stubborn));
    assert_eq!(fixture.printed_pids(attempt(4), 2)[0], server);
    fixture.executor.kill(attempt(4));
    assert_eq!(fixture.wait_for_end(attempt(4)).signal, Some(Signal::SIGKILL as i32));
    assert_eq!(run(&fixture, 5, call("")).0, server);
}

#[test]
fn cancel_and_memory_limit_hold_during_the_imports() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let slow = "x = b'x' * (99 << 20); print(os.getpid()); time.sleep(600)";
    fixture.executor.run(&dispatch(1, with_variable("PRELOAD", slow, call("time.sleep(600)"))));
    let server = fixture.printed_pids(attempt(1), 1);
    fixture.executor.kill(attempt(1));
    assert_eq!(fixture.wait_for_end(attempt(1)).signal, Some(Signal::SIGTERM as i32));
    wait_until_gone(&server);
    let large = with_variable("PRELOAD", "x = b'x' * (99 << 20); time.sleep(600)", call(""));
    assert_eq!(run(&fixture, 2, JobSpec { memory_bytes: 50 << 20, ..large }).0, 0);
}

#[test]
fn a_server_is_replaced_when_its_modules_change() {
    let (folder, packages) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let fixture = Fixture::new(folder.path());
    let env = [("PYTHONPATH", packages.path().to_str().unwrap()), ("PRELOAD", "import lab")];
    let mut spec = call("import lab; print(lab.version)");
    spec.env = env
        .into_iter()
        .chain([("PYTHONDONTWRITEBYTECODE", "1")])
        .map(|(a, b)| (a.into(), b.into()))
        .collect();
    for version in 1..3 {
        fs::write(packages.path().join("lab.py"), format!("version = {version}")).unwrap();
        let (server, printed, _) = run(&fixture, 1, spec.clone());
        assert_eq!((server > 0, printed), (true, format!("{version}\n")));
    }
}

#[test]
fn a_call_gets_an_interpreter_of_its_own_if_a_fork_would_differ() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let thread = "import threading; threading.Thread(target=time.sleep, args=[600]).start()";
    let mut shadowing = call("");
    shadowing.extensions.files.insert("json.py".into(), Bytes::new());
    let preloads = ["1 / 0", "os.abort()", thread, "subprocess.Popen(['sleep', '600'])"];
    for spec in preloads.map(|code| with_variable("PRELOAD", code, call(""))).into_iter().chain([shadowing]) {
        let (server, _, outcome) = run(&fixture, 1, spec);
        assert_eq!((server, outcome.end), (0, AttemptEnd::Success));
        fixture.assert_nothing_left();
    }
}

/// A call in a reused process. It prints its own pid first.
fn reused(code: &str) -> JobSpec {
    let mut spec = JobSpec { payload: SCRIPT.replace("getppid", "getpid").into(), ..call(code) };
    spec.extensions.client_env.insert("_UNDERSTUDY_REUSE".into(), "client".into());
    spec
}

#[test]
fn a_reused_process_ends_after_a_call_that_fails_or_leaves_something() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let (mut pid, _, busy) = run(&fixture, 1, reused("sum(range(9000000))"));
    let (same, _, last) = run(&fixture, 2, reused("os._exit(3)"));
    assert_eq!((same, last.exit_code), (pid, Some(3)));
    assert!(last.cpu_ms < busy.cpu_ms, "{last:?} {busy:?}");
    for (code, printed) in [
        ("1 / 0", ""),
        ("import threading; threading.Timer(0.01, print, [1]).start()", "1\n"),
        ("subprocess.Popen(['sleep', '600'])", ""),
        ("json.kept = open('/dev/null')", ""),
        ("signal.signal(15, signal.SIG_IGN)", ""),
        ("open('own.py', 'w').close(); sys.path.append(os.getcwd()); import own", ""),
        ("json.held = b'x' * (320 << 20)", ""),
    ] {
        let next = run(&fixture, 3, reused("")).0;
        assert!(next > 0 && next != pid, "before {code}");
        let (same, rest, _) = run(&fixture, 4, reused(code));
        assert_eq!((same, rest.as_str()), (next, printed), "{code}");
        pid = next;
    }
    assert_ne!(run(&fixture, 5, reused("")).0, pid);
}

#[test]
fn a_call_with_a_memory_limit_or_nice_is_not_reused() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let mut nice = reused("");
    nice.extensions.nice = 1;
    for spec in [JobSpec { memory_bytes: 500 << 20, ..reused("") }, nice] {
        assert_ne!(run(&fixture, 1, spec.clone()).0, run(&fixture, 2, spec).0);
    }
}
