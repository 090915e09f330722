//! A worker that gets the time limits of updated jobs.

use std::sync::Arc;

use protocol::{AttemptRef, Dispatch, JobId, JobSpec, Offer, Outcome, TimeLimit, ToMaster, ToNode, submit};
use worker::{Action, Worker, WorkerId};

fn attempt(job: u128) -> AttemptRef {
    AttemptRef { job: JobId(job), attempt: 1 }
}

fn limit(timeout_ms: u64) -> TimeLimit {
    TimeLimit { timeout_ms: Some(timeout_ms), kill_after_ms: None }
}

fn list(number: u64, job: u128, timeout_ms: u64) -> ToNode {
    ToNode::TimeLimits { number, limits: vec![(attempt(job), limit(timeout_ms))] }
}

/// Job 1 runs, 2 waits, and a lab worker has 3. Each has 100 ms.
fn worker() -> Worker {
    let mut worker =
        Worker::new(Offer { slots: 1, classes: ["echo".to_string()].into(), ..Offer::default() });
    worker.on_session(true);
    worker.attach_lab_worker(WorkerId::Lab(1), "lab");
    for (job, class) in [(1, "echo"), (2, "echo"), (3, "lab")] {
        let spec = Arc::new(JobSpec { timeout_ms: Some(100), ..submit::defaults(class) });
        worker.on_message(ToNode::Dispatch(Dispatch { attempt: attempt(job), term: 1, spec }));
    }
    worker.drain();
    worker
}

#[test]
fn the_runner_hears_each_change_once_and_no_older_list() {
    let mut worker = worker();
    for message in [list(1, 1, 500), list(2, 1, 500), list(4, 1, 900), list(3, 1, 500)] {
        worker.on_message(message);
    }
    assert_eq!(worker.drain(), [500, 900].map(|ms| Action::TimeLimit(attempt(1), limit(ms))));
    assert_eq!(worker.time_limits().count(), 0, "only the runner can confirm it");
    worker.on_session(true);
    worker.on_message(list(1, 1, 700));
    assert!(worker.drain().contains(&Action::TimeLimit(attempt(1), limit(700))));
}

#[test]
fn a_waiting_attempt_starts_with_its_new_limit() {
    let mut worker = worker();
    worker.on_message(list(1, 2, 500));
    assert_eq!(Vec::from_iter(worker.time_limits()), [(attempt(2), limit(500))]);
    worker.on_end(attempt(1), Outcome::success("ok".into()));
    let outputs = worker.drain();
    let [.., Action::Run(dispatch), told] = &outputs[..] else { panic!("{outputs:?}") };
    assert_eq!((dispatch.spec.timeout_ms, told), (Some(500), &Action::TimeLimit(attempt(2), limit(500))));
}

#[test]
fn the_limit_of_a_lab_worker_changes_until_it_is_over() {
    let mut worker = worker();
    let has_ended_after = |worker: &mut Worker, elapsed_ms| {
        worker.tick(elapsed_ms);
        worker.drain().iter().any(|action| matches!(action, Action::Send(ToMaster::Result { .. })))
    };
    worker.tick(50);
    worker.on_message(list(1, 3, 500));
    assert_eq!(Vec::from_iter(worker.time_limits()), [(attempt(3), limit(500))]);
    assert!(!has_ended_after(&mut worker, 449) && has_ended_after(&mut worker, 1));
    worker.on_message(list(2, 3, 900));
    assert_eq!(worker.time_limits().count(), 0);
}
