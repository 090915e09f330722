//! Scenarios with lab workers that are attached to a node.

use std::sync::Arc;

use protocol::limits::{ANSWER_WINDOW_MS, LAB_RECONNECT_MS};
use protocol::{
    AttemptEnd, AttemptRef, Dispatch, ExpectedAttempts, FailureReason, JobId, JobSpec, LossCause, Offer,
    Outcome, ToMaster, ToNode, WorkerReport, submit,
};
use worker::{Action, AnswerTimeouts, AttachedAction, Worker, WorkerId};

const ANNA: WorkerId = WorkerId::Lab(1);
const BERT: WorkerId = WorkerId::Lab(2);

fn attempt(job: u128, attempt: u32) -> AttemptRef {
    AttemptRef { job: JobId(job), attempt }
}

fn give(worker: &mut Worker, attempt_ref: AttemptRef, spec: JobSpec) {
    worker.on_message(ToNode::Dispatch(Dispatch { attempt: attempt_ref, term: 1, spec: Arc::new(spec) }));
}

/// A node with one own slot that serves the class `echo`.
fn node() -> Worker {
    let offer = Offer { slots: 1, classes: ["echo".to_string()].into(), ..Offer::default() };
    let mut worker = Worker::new(offer).with_answer_timeouts(AnswerTimeouts::default());
    worker.on_session(true);
    worker.drain();
    worker
}

fn handed(outputs: &[Action]) -> Vec<(WorkerId, AttemptRef)> {
    let hand = |output: &Action| match output {
        Action::Attached(worker, AttachedAction::Assign(dispatch)) => Some((*worker, dispatch.attempt)),
        _ => None,
    };
    outputs.iter().filter_map(hand).collect()
}

fn last_report(outputs: &[Action]) -> WorkerReport {
    let report = |output: &Action| match output {
        Action::Send(ToMaster::Report(report)) => Some((**report).clone()),
        _ => None,
    };
    outputs.iter().filter_map(report).next_back().unwrap_or_else(|| unreachable!("every change is reported"))
}

fn results(outputs: &[Action]) -> Vec<(AttemptRef, AttemptEnd)> {
    let result = |output: &Action| match output {
        Action::Send(ToMaster::Result { attempt, outcome }) => Some((*attempt, outcome.end)),
        _ => None,
    };
    outputs.iter().filter_map(result).collect()
}

fn done() -> Outcome {
    Outcome::success("Done!".into())
}

#[test]
fn the_longest_free_worker_of_the_class_gets_the_job_and_others_of_it_wait() {
    let mut node = node();
    node.attach_lab_worker(ANNA, "B");
    node.attach_lab_worker(BERT, "B");
    for job in 1..=3 {
        give(&mut node, attempt(job, 1), submit::defaults("B"));
    }
    assert_eq!(handed(&node.drain()), [(ANNA, attempt(1, 1)), (BERT, attempt(2, 1))]);
    node.on_lab_result(BERT, "B", done());
    let outputs = node.drain();
    assert_eq!(results(&outputs), [(attempt(2, 1), AttemptEnd::Success)]);
    assert_eq!(handed(&outputs), [(BERT, attempt(3, 1))]);
}

#[test]
fn an_attached_worker_is_offered_and_open_to_strangers_and_no_slot_of_the_node() {
    let mut node = node();
    node.attach_lab_worker(ANNA, "B");
    let offer = last_report(&node.drain()).offer;
    assert_eq!(
        (offer.workers_for("B"), offer.runs_itself("B"), offer.is_open_without_token("B")),
        (1, false, true)
    );
    give(&mut node, attempt(1, 1), submit::defaults("B"));
    give(&mut node, attempt(2, 1), submit::defaults("echo"));
    let outputs = node.drain();
    assert_eq!(handed(&outputs).len(), 1);
    assert_eq!(outputs.iter().filter(|output| matches!(output, Action::Run(_))).count(), 1);
    assert_eq!(node.running(), 1, "its own slot is for echo");
}

#[test]
fn a_late_worker_keeps_its_job_which_is_given_back_and_its_answer_still_counts() {
    let mut node = node();
    node.attach_lab_worker(ANNA, "B");
    give(&mut node, attempt(1, 1), submit::defaults("B"));
    node.drain();
    node.tick(ANSWER_WINDOW_MS - 1);
    assert!(
        !node.drain().iter().any(|output| matches!(output, Action::Attached(_, AttachedAction::Late(_))))
    );
    node.tick(1);
    let outputs = node.drain();
    assert!(outputs.contains(&Action::Attached(ANNA, AttachedAction::Late(attempt(1, 1)))));
    let report = last_report(&outputs);
    assert_eq!(report.returned, [(attempt(1, 1), LossCause::Late)]);
    assert_eq!(report.held, [attempt(1, 1)], "a slow worker is not forgotten");
    // The leader has requeued the job and expects nothing from this node. An attempt on a lab worker cannot be stopped.
    node.on_message(ToNode::Expected(ExpectedAttempts {
        number: 1,
        report: 1,
        expected: vec![],
        roster: vec![],
    }));
    assert!(!node.drain().iter().any(|output| matches!(output, Action::Kill(_))));
    node.on_lab_result(ANNA, "B", done());
    assert_eq!(results(&node.drain()), [(attempt(1, 1), AttemptEnd::Success)]);
}

#[test]
fn windows_differ_by_class() {
    let timeouts = AnswerTimeouts { default_ms: 50, by_class: [("slow".to_string(), 500)].into() };
    let mut node = node().with_answer_timeouts(timeouts);
    node.attach_lab_worker(ANNA, "slow");
    node.attach_lab_worker(BERT, "B");
    give(&mut node, attempt(1, 1), submit::defaults("slow"));
    give(&mut node, attempt(2, 1), submit::defaults("B"));
    node.tick(100);
    assert_eq!(last_report(&node.drain()).returned, [(attempt(2, 1), LossCause::Late)]);
    node.tick(400);
    assert_eq!(last_report(&node.drain()).returned.len(), 2);
}

#[test]
fn a_worker_that_leaves_gives_its_job_back_at_once_and_may_return_with_it_for_a_while() {
    let mut node = node();
    node.attach_lab_worker(ANNA, "B");
    give(&mut node, attempt(1, 1), submit::defaults("B"));
    node.on_worker_left(ANNA);
    let report = last_report(&node.drain());
    assert_eq!(
        (report.returned, report.held),
        (vec![(attempt(1, 1), LossCause::WorkerGone)], vec![attempt(1, 1)])
    );
    node.tick(LAB_RECONNECT_MS - 1);
    node.on_lab_result(ANNA, "B", done());
    assert_eq!(results(&node.drain()), [(attempt(1, 1), AttemptEnd::Success)]);
    give(&mut node, attempt(2, 1), submit::defaults("B"));
    node.on_worker_left(ANNA);
    node.tick(LAB_RECONNECT_MS);
    assert_eq!(last_report(&node.drain()).held, [], "it will not come back");
}

#[test]
fn a_worker_that_registers_anew_holds_nothing_and_a_free_one_that_leaves_is_forgotten() {
    let mut node = node();
    node.attach_lab_worker(ANNA, "B");
    give(&mut node, attempt(1, 1), submit::defaults("B"));
    node.attach_lab_worker(ANNA, "B");
    let report = last_report(&node.drain());
    assert_eq!((report.returned, report.held), (vec![(attempt(1, 1), LossCause::WorkerGone)], vec![]));
    give(&mut node, attempt(1, 1), submit::defaults("B"));
    assert_eq!(handed(&node.drain()), [], "what was given back is not taken again");
    node.on_worker_left(ANNA);
    assert_eq!(last_report(&node.drain()).offer.workers_for("B"), 0);
}

#[test]
fn a_job_for_a_worker_that_left_meanwhile_goes_back() {
    let mut node = node();
    give(&mut node, attempt(1, 1), submit::defaults("B"));
    node.tick(protocol::limits::REPORT_MS);
    let report = last_report(&node.drain());
    assert_eq!((report.returned, report.held), (vec![(attempt(1, 1), LossCause::NotStarted)], vec![]));
}

#[test]
fn a_jobs_own_timeout_ends_it_and_the_late_answer_is_dropped() {
    let mut node = node();
    node.attach_lab_worker(ANNA, "B");
    give(&mut node, attempt(1, 1), JobSpec { timeout_ms: Some(100), ..submit::defaults("B") });
    node.tick(100);
    assert_eq!(results(&node.drain()), [(attempt(1, 1), AttemptEnd::Failure(FailureReason::Timeout))]);
    node.on_message(ToNode::Settled { attempt: attempt(1, 1), verdict: protocol::ResultVerdict::Recorded });
    give(&mut node, attempt(2, 1), submit::defaults("B"));
    assert_eq!(handed(&node.drain()), [], "it is still busy with the first");
    node.on_lab_result(ANNA, "B", done());
    let outputs = node.drain();
    assert_eq!((results(&outputs), handed(&outputs)), (vec![], vec![(ANNA, attempt(2, 1))]));
}

#[test]
fn an_isolated_job_goes_to_no_attached_worker_and_back_unless_the_node_isolates_it() {
    for (isolates, class, runs) in [(true, "sh", true), (false, "sh", false), (true, "B", false)] {
        let mut offer = Offer { slots: 1, classes: ["sh".to_string()].into(), ..Offer::default() };
        offer.set_protection(isolates, [].into());
        let mut node = Worker::new(offer).with_answer_timeouts(AnswerTimeouts::default());
        node.on_session(true);
        node.attach_lab_worker(ANNA, class);
        let mut spec = submit::defaults(class);
        spec.extensions.isolated = true;
        give(&mut node, attempt(1, 1), spec);
        let outputs = node.drain();
        assert_eq!(handed(&outputs), []);
        assert_eq!((node.running() == 1, last_report(&outputs).returned.is_empty()), (runs, runs), "{class}");
    }
}
