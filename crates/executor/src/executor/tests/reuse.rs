//! Tests of supervisors that run one attempt after another.

use super::*;
use crate::plan::control::{ExitReport, start_message};
use crate::plan::{CommandLine, StartPlan};
use crate::runner::pool::SupervisorPool;

/// Runs a script that prints the pid of its supervisor first. Returns that pid and the rest of the output.
fn supervisor_of(fixture: &Fixture, job: u128, script: &str) -> (i32, String) {
    let outcome = fixture.run_to_end(job, sh(&format!("echo $PPID; {script}")));
    assert_eq!(outcome.end, AttemptEnd::Success, "{outcome:?}");
    let text = String::from_utf8(outcome.output.to_vec()).unwrap();
    let (pid, rest) = text.split_once('\n').unwrap();
    (pid.parse().unwrap(), rest.to_owned())
}

#[test]
fn one_supervisor_runs_attempts_in_sequence_and_each_finds_an_empty_folder() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let look = "ls -A . ..; grep SigBlk /proc/self/status; umask";
    let first = supervisor_of(&fixture, 1, look);
    assert!(
        first.1.starts_with(".:\n\n..:\nscript\nwork\n") && first.1.contains("SigBlk:\t0000000000000000\n"),
        "{first:?}"
    );
    for (job, script) in
        [(2, "echo x >file; mkdir -p a/b"), (3, "echo x >../beside"), (4, "chmod 500 .; rm ../script")]
    {
        assert_eq!(supervisor_of(&fixture, job, script).0, first.0);
        assert_eq!(supervisor_of(&fixture, 10 + job, look), first, "after {script}");
    }
}

#[test]
fn usage_is_that_of_the_attempt_alone() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let busy = fixture.run_to_end(1, job("python", "held = b'x' * (200 << 20)\nsum(range(3000000))"));
    let quick = fixture.run_to_end(2, sh("true"));
    assert!(busy.memory_peak_bytes.unwrap() > 200 << 20, "{busy:?}");
    assert!(quick.memory_peak_bytes.unwrap() < 100 << 20, "{quick:?}");
    assert!(quick.cpu_ms.unwrap() < busy.cpu_ms.unwrap(), "{quick:?} {busy:?}");
}

#[test]
fn a_supervisor_that_is_killed_while_idle_costs_no_attempt() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let (first, _) = supervisor_of(&fixture, 1, "true");
    kill(Pid::from_raw(first), Signal::SIGKILL).unwrap();
    wait_until_gone(&[first]);
    assert_ne!(supervisor_of(&fixture, 2, "true").0, first);
}

#[test]
fn a_late_request_to_end_an_attempt_does_not_end_the_next_one() {
    let folder = TempDir::new().unwrap();
    let records = folder.path().join("records");
    let attempts = folder.path().join("attempts");
    let pool = Arc::new(SupervisorPool::new(std::env::current_exe().unwrap(), attempts, records));
    let message = |text: &str| {
        let command =
            CommandLine { program: "sh".into(), args: vec!["-c".into(), text.into()], ..Default::default() };
        start_message(&StartPlan { command, ..Default::default() }).unwrap()
    };
    let exit_code = async |supervisor: &mut crate::runner::pool::Supervisor| {
        supervisor.wait_for_report().await;
        match supervisor.take_report().unwrap().exit {
            ExitReport::Ended { exit_code, term_sent, .. } => (exit_code, term_sent),
            other => panic!("{other:?}"),
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (mut supervisor, _pipes) = pool.start(&message("exit 3"), None).await.unwrap();
        assert_eq!(exit_code(&mut supervisor).await, (Some(3), false));
        supervisor.terminate().await;
        pool.give_back(supervisor).await;
        let (mut supervisor, _pipes) = pool.start(&message("sleep 0.1; exit 4"), None).await.unwrap();
        assert_eq!(exit_code(&mut supervisor).await, (Some(4), false));
        supervisor.end().await;
    });
}

#[test]
fn an_unused_supervisor_ends_after_a_minute() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let (pid, _) = supervisor_of(&fixture, 1, "true");
    let pool = &fixture.executor.shared.runner.supervisors;
    let now = tokio::time::Instant::now();
    assert!(pool.expire(now).0.is_empty());
    let (expired, next) = pool.expire(now + Duration::from_secs(61));
    assert_eq!((expired.len(), next), (1, None));
    fixture.runtime.block_on(async {
        for supervisor in expired {
            supervisor.end().await;
        }
    });
    assert!(!is_running(pid));
    assert_eq!(fs::read_dir(folder.path().join("attempts")).unwrap().count(), 0);
    assert_eq!(fs::read_dir(folder.path().join("groups")).unwrap().count(), 0);
}
