//! Tests with real processes. Started with the argument `keeper`, the test executable runs as a supervisor. With `node-of-test`,
//! it runs as a node that only runs attempts, so that a test can kill it.

mod built_in;
mod chunks;
mod conda;
mod containers;
mod forked;
mod handover;
mod hung_shares;
mod killed_node;
mod lacking;
mod limits;
mod packages;
mod reuse;
mod scripts;
mod starts;
mod surroundings;
mod terminated;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use protocol::limits::{OUTPUT_BYTES, OUTPUT_HEAD_BYTES, STDERR_TAIL_BYTES};
use protocol::{
    AttemptEnd, AttemptRef, Dispatch, FailureReason, IfUnsatisfiable, JobExtensions, JobId, JobSpec, Outcome,
};
use system::processes::{PROC, stat, tree};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{Executor, ExecutorEvent};
use crate::output::AttemptOutputs;
use crate::runner::settings::{ExecutorSettings, ProgramClass};

/// Long enough for a busy machine. An event that has not arrived by then is missing.
const TIMEOUT: Duration = Duration::from_secs(30);
const TEST_NODE: &str = "node-of-test";
/// A variable with the requirements of that node's job.
const TEST_PACKAGES: &str = "PACKAGES_OF_TEST";

/// Runs before the `main` of the tests and takes over if the process was started as a supervisor or node.
#[used]
#[expect(unsafe_code, reason = "the test executable has no main of its own to answer to its arguments")]
// SAFETY: the section holds functions that the C library calls once, on the main thread, before `main`.
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = before_main;

extern "C" fn before_main() {
    if crate::run_if_called_as_docker().is_some() {
        std::process::exit(1);
    }
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    match args.first().and_then(|word| word.to_str()) {
        Some("keeper") => {
            let code = crate::supervisor::main();
            std::process::exit(i32::from(code != std::process::ExitCode::SUCCESS));
        }
        Some(chunk::RUNNER) => {
            let code = crate::supervisor::chunk::main(args.into_iter().skip(1));
            std::process::exit((0..=u8::MAX).find(|number| code == (*number).into()).map_or(1, i32::from));
        }
        Some("slurm-job") => starts::show_own_start(),
        Some(starts::RECORDER) => starts::record(args[1].to_str().unwrap()),
        Some(TEST_NODE) => run_test_node(&args[1..]),
        _ => {}
    }
}

/// Runs the given script as a node, then waits to be killed. With a further argument, runs the script five times in sequence, and
/// exits with the number of child processes.
fn run_test_node(args: &[OsString]) -> ! {
    let fixture = Fixture::new(Path::new(&args[0]));
    let script = args[1].to_str().unwrap();
    if args.len() > 2 {
        for number in 0..5 {
            fixture.run_to_end(number, sh(script));
        }
        let children = tree(Path::new(PROC), nix::unistd::getpid().as_raw(), 100).len() - 1;
        std::process::exit(i32::try_from(children).unwrap());
    }
    let spec = match std::env::var(TEST_PACKAGES) {
        Ok(lines) => packages::with_packages(&lines, sh(script)),
        Err(_) => sh(script),
    };
    fixture.executor.run(&dispatch(1, spec));
    loop {
        std::thread::park();
    }
}

/// An executor with its outputs, events, runtime and folder.
struct Fixture {
    executor: Executor,
    outputs: AttemptOutputs,
    outcomes: Receiver<(AttemptRef, Outcome)>,
    runtime: Runtime,
    scratch: PathBuf,
}

impl Fixture {
    fn new(scratch: &Path) -> Self {
        Self::with_classes(scratch, BTreeMap::new())
    }

    fn with_classes(scratch: &Path, classes: BTreeMap<String, ProgramClass>) -> Self {
        Self::adopting(scratch, classes, None)
    }

    fn adopting(
        scratch: &Path,
        classes: BTreeMap<String, ProgramClass>,
        handover: Option<super::ExecutorHandover>,
    ) -> Self {
        Self::with_settings(settings(scratch, classes), handover)
    }

    fn with_settings(settings: ExecutorSettings, handover: Option<super::ExecutorHandover>) -> Self {
        let scratch = settings.scratch.clone();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let (outputs, (sender, outcomes)) = (AttemptOutputs::default(), channel());
        let on_event = move |event| match event {
            ExecutorEvent::Ended(attempt, outcome) => sender.send((attempt, outcome)).unwrap(),
            ExecutorEvent::Killed(attempt, cause) => {
                sender.send((attempt, Outcome::failure(FailureReason::Lost, format!("{cause:?}")))).unwrap();
            }
            other => panic!("{other:?}"),
        };
        let executor =
            Executor::start(runtime.handle().clone(), settings, outputs.clone(), handover, on_event).unwrap();
        Self { executor, outputs, outcomes, runtime, scratch }
    }

    /// Runs a job to its end and checks that it left nothing on disk.
    fn run_to_end(&self, job: u128, spec: JobSpec) -> Outcome {
        let dispatch = dispatch(job, spec);
        self.executor.run(&dispatch);
        let outcome = self.wait_for_end(dispatch.attempt);
        self.assert_nothing_left();
        outcome
    }

    fn wait_for_end(&self, attempt: AttemptRef) -> Outcome {
        let (ended, outcome) = self.outcomes.recv_timeout(TIMEOUT).unwrap();
        assert_eq!(ended, attempt);
        outcome
    }

    /// Checks that only idle supervisors have a folder, which is empty, and a record.
    fn assert_nothing_left(&self) {
        let names = |folder: &Path| -> Vec<OsString> {
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect()
        };
        let (attempts, records) = (self.scratch.join("attempts"), self.scratch.join("groups"));
        for pid in names(&records) {
            let pid = pid.to_str().unwrap().parse().unwrap();
            assert_eq!(tree(Path::new(PROC), pid, 100), [pid], "a supervisor has child processes");
        }
        for supervisor in names(&attempts) {
            let folder = attempts.join(supervisor);
            assert_eq!(names(&folder), ["work"]);
            assert!(names(&folder.join("work")).is_empty());
        }
        assert!(names(&attempts).len() <= names(&records).len());
    }

    /// Waits until the attempt has printed whole lines with at least `lines` pids, and returns the pids.
    fn printed_pids(&self, attempt: AttemptRef, lines: usize) -> Vec<i32> {
        eventually(|| {
            let stdout = self.outputs.read(attempt)?.output;
            let text = String::from_utf8(stdout.to_vec()).unwrap();
            let whole = &text[..=text.rfind('\n')?];
            let pids: Vec<i32> = whole.split_whitespace().map(|pid| pid.parse().unwrap()).collect();
            (pids.len() >= lines).then_some(pids)
        })
    }
}

fn settings(scratch: &Path, classes: BTreeMap<String, ProgramClass>) -> ExecutorSettings {
    let allow = BTreeSet::from(["sh".to_owned(), "python".to_owned()]);
    ExecutorSettings {
        node_name: "b".to_owned(),
        secrets_key_file: None,
        isolation: crate::IsolationSettings::default(),
        docker: None,
        files: None,
        is_ephemeral: false,
        allow,
        classes,
        inherit_env: vec!["CARGO_MANIFEST_D*".to_owned()],
        resources: BTreeMap::from([("gpu".to_owned(), 2_000)]),
        gpus: crate::GpuSettings::default(),
        scratch: scratch.to_path_buf(),
        environments: crate::EnvironmentSettings {
            folder: scratch.join(crate::ENVIRONMENTS_FOLDER),
            limit_bytes: u64::MAX,
            find_uv: packages::uv,
        },
        supervisor: std::env::current_exe().unwrap(),
    }
}

fn job(class: &str, payload: &str) -> JobSpec {
    JobSpec {
        class: class.to_owned(),
        payload: Bytes::copy_from_slice(payload.as_bytes()),
        args: Vec::new(),
        env: BTreeMap::new(),
        stdin: None,
        requires: BTreeMap::new(),
        cpu_milli: 0,
        memory_bytes: 0,
        priority: 5,
        submitter: String::new(),
        timeout_ms: None,
        max_attempts: 1,
        max_lost: 10,
        retry_base_ms: 0,
        retry_max_ms: 0,
        labels: BTreeMap::new(),
        if_unsatisfiable: IfUnsatisfiable::Wait,
        extensions: JobExtensions::default(),
    }
}

fn sh(script: &str) -> JobSpec {
    job("sh", script)
}

fn dispatch(job: u128, spec: JobSpec) -> Dispatch {
    Dispatch { attempt: AttemptRef { job: JobId(job), attempt: 1 }, term: 1, spec: Arc::new(spec) }
}

fn attempt(job: u128) -> AttemptRef {
    AttemptRef { job: JobId(job), attempt: 1 }
}

/// Returns the pid of the only supervisor recorded in a scratch folder.
fn supervisor_pid(scratch: &Path) -> i32 {
    let mut records = fs::read_dir(scratch.join("groups")).unwrap();
    records.next().unwrap().unwrap().file_name().to_str().unwrap().parse().unwrap()
}

fn eventually<T>(mut check: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < end, "it never came");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn is_running(pid: i32) -> bool {
    stat(Path::new(PROC), pid).is_some_and(|stat| !stat.zombie)
}

fn wait_until_gone(pids: &[i32]) {
    eventually(|| (!pids.iter().any(|pid| is_running(*pid))).then_some(()));
}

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

/// Prints the pids of the shell, of a child that ignores TERM and has an empty environment, and of a
/// grandchild below a daemon with its own session.
const FAMILY: &str = "trap '' TERM; env -i sleep 1000 & one=$!; \
    setsid sh -c 'sleep 1000 & echo $!; exec sleep 1000' & \
    echo $$ $one; wait";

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
    let supervisor = supervisor_pid(folder.path());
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
