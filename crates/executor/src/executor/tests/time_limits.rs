//! Attempts whose time limit changes while they run.

use protocol::TimeLimit;

use super::handover::{restarted, until};
use super::*;

/// Long enough for a change that follows the start at once.
const FIRST_MS: u64 = 1_500;
const HOUR_MS: u64 = 3_600_000;
const TIMED_OUT: AttemptEnd = AttemptEnd::Failure(FailureReason::Timeout);

fn limit(timeout_ms: u64) -> TimeLimit {
    TimeLimit { timeout_ms: Some(timeout_ms), kill_after_ms: None }
}

fn short(spec: JobSpec) -> JobSpec {
    JobSpec { timeout_ms: Some(FIRST_MS), ..spec }
}

impl Fixture {
    /// Changes a limit, and waits until it holds.
    pub(super) fn change_limit(&self, attempt: AttemptRef, limit: TimeLimit) {
        self.executor.set_time_limit(attempt, limit);
        eventually(|| self.executor.time_limits().contains(&(attempt, limit)).then_some(()));
    }

    /// Waits until the first limit of all earlier attempts has passed. None of them may end meanwhile.
    fn outlast_first_limit(&self) {
        self.executor.run(&dispatch(99, short(sh("sleep 600"))));
        assert_eq!(self.wait_for_end(attempt(99)).end, TIMED_OUT);
    }
}

#[test]
fn an_extension_outlasts_a_handover_and_can_change_again() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    for (number, spec) in [(1, sh("echo $$; sleep 600")), (2, job("sleep", "600"))] {
        fixture.executor.run(&dispatch(number, short(spec)));
        fixture.change_limit(attempt(number), limit(HOUR_MS));
    }
    fixture.printed_pids(attempt(1), 1);
    let fixture = restarted(fixture, || {});
    fixture.outlast_first_limit();
    for number in [1, 2] {
        fixture.executor.set_time_limit(attempt(number), limit(7));
        let outcome = fixture.wait_for_end(attempt(number));
        assert_eq!(outcome.error.as_deref(), Some("ran longer than its timeout of 7 ms"));
    }
}

#[test]
fn the_grace_period_moves_with_the_limit() {
    let (folder, marks) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (fixture, go) = (Fixture::new(folder.path()), marks.path().join("go"));
    let mut spec =
        sh(&format!("trap 'echo 1; {}; exit 7' TERM; echo $$; while :; do sleep 0.05; done", until(&go)));
    (spec.extensions.kill_grace_ms, spec.extensions.kill_after_ms) = (Some(HOUR_MS), Some(1));
    for (number, kill_after_ms) in [(1, HOUR_MS), (2, 1)] {
        fixture.executor.run(&dispatch(number, spec.clone()));
        fixture.printed_pids(attempt(number), 1);
        let timeout_ms = Some(1);
        fixture
            .executor
            .set_time_limit(attempt(number), TimeLimit { timeout_ms, kill_after_ms: Some(kill_after_ms) });
        spec.extensions.kill_after_ms = Some(HOUR_MS);
    }
    assert_eq!(fixture.wait_for_end(attempt(2)).signal, Some(9));
    fixture.printed_pids(attempt(1), 2);
    fixture.executor.set_time_limit(attempt(1), limit(HOUR_MS));
    fs::write(&go, "").unwrap();
    let outcome = fixture.wait_for_end(attempt(1));
    assert_eq!((outcome.end, outcome.exit_code), (TIMED_OUT, Some(7)));
    assert_eq!(
        outcome.error.as_deref(),
        Some("ran longer than its timeout of 1 ms"),
        "a later change is refused"
    );
}

#[test]
fn without_a_limit_that_of_the_class_holds_unless_it_has_passed() {
    let folder = TempDir::new().unwrap();
    let command = ["sleep", "600"].map(String::from).into();
    let class =
        ProgramClass { command, env: BTreeMap::new(), timeout_ms: Some(FIRST_MS), memory_bytes: None };
    let fixture = Fixture::with_classes(folder.path(), [("slow".to_owned(), class)].into());
    let none = TimeLimit { timeout_ms: None, kill_after_ms: None };
    for number in [1, 2] {
        fixture.executor.run(&dispatch(number, JobSpec { timeout_ms: Some(HOUR_MS), ..job("slow", "") }));
    }
    fixture.executor.set_time_limit(attempt(2), none);
    assert_eq!(
        fixture.wait_for_end(attempt(2)).error.as_deref(),
        Some("ran longer than its timeout of 1500 ms")
    );
    fixture.executor.set_time_limit(attempt(1), none);
    assert_eq!(fixture.executor.time_limits(), []);
}

#[test]
fn an_attempt_that_is_being_stopped_takes_no_limit() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let mut spec = sh("trap 'echo 1' TERM; echo $$; while :; do sleep 0.05; done");
    (spec.extensions.kill_grace_ms, spec.extensions.quiet_limit_ms) = (Some(HOUR_MS), Some(FIRST_MS));
    fixture.executor.run(&dispatch(1, spec));
    fixture.printed_pids(attempt(1), 2);
    fixture.executor.set_time_limit(attempt(1), limit(HOUR_MS));
    assert_eq!(fixture.executor.time_limits(), []);
}

#[test]
fn an_attempt_from_before_the_upgrade_keeps_its_limit() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture.executor.run(&dispatch(1, sh("echo $$; sleep 600")));
    fixture.printed_pids(attempt(1), 1);
    let fixture = restarted(fixture, || {});
    fixture.executor.set_time_limit(attempt(1), limit(1));
    fixture.outlast_first_limit();
    assert_eq!(fixture.executor.time_limits(), []);
}
