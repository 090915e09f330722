//! Tests with real processes. Started with the argument `keeper`, the test executable runs as a supervisor. With `node-of-test`,
//! it runs as a node that only runs attempts, so that a test can kill it.

mod accounts;
mod built_in;
mod channels;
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
mod programs;
mod reuse;
mod scripts;
mod starts;
mod surroundings;
mod terminated;
mod time_limits;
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

/// Prints the pids of the shell, of a child that ignores TERM and has an empty environment, and of a
/// grandchild below a daemon with its own session.
const FAMILY: &str = "trap '' TERM; env -i sleep 1000 & one=$!; \
    setsid sh -c 'sleep 1000 & echo $!; exec sleep 1000' & \
    echo $$ $one; wait";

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
        Some(crate::supervisor::channel::CHANNEL) => {
            let code = crate::supervisor::channel::main(args.into_iter().skip(1));
            std::process::exit((0..=u8::MAX).find(|number| code == (*number).into()).map_or(1, i32::from));
        }
        Some(crate::starter::RUNNER) => {
            std::process::exit(i32::from(crate::run_as_runner(|| {}) != std::process::ExitCode::SUCCESS));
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

    fn with_settings(mut settings: ExecutorSettings, handover: Option<super::ExecutorHandover>) -> Self {
        let scratch = accounts::for_all_tests(&mut settings);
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
        accounts: None,
        is_of_account: false,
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
