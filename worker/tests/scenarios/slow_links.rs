//! Large results and requests that are long on their way.

use std::sync::Arc;

use protocol::flow::WINDOW_BYTES;
use protocol::limits::{RESEND_MS, WRITE_TIMEOUT_MS};
use protocol::{
    Answer, JobId, JobSpec, NodeId, Outcome, Refusal, Request, ResultVerdict, ToMaster, ToNode, submit,
};
use worker::{Action, Gateway, GatewayAction, RequestOutcome};

use crate::minds::{answered, attempt, dispatch, results, runs, sent, worker};

fn large_output() -> Outcome {
    Outcome::success(vec![0; WINDOW_BYTES].into())
}

fn large_request(job: u128) -> Request {
    let spec = Arc::new(JobSpec { payload: vec![0; WINDOW_BYTES].into(), ..submit::defaults("echo") });
    Request::Submit { job: JobId(job), spec, key: None, fingerprint: [0; 32] }
}

#[test]
fn a_large_result_is_repeated_only_if_the_leader_answers_a_later_report_without_having_it() {
    let (mut worker, only) = (worker(1), attempt(1, 1));
    worker.on_message(answered(1, &[]));
    worker.on_message(dispatch(only));
    worker.on_end(only, large_output());
    assert_eq!(results(&worker.drain()), [only]);
    // Each of these ticks sends a report.
    (2..=9).for_each(|_| worker.tick(RESEND_MS));
    worker.on_message(ToNode::Pending { requests: Vec::new(), results: vec![only] });
    worker.on_message(answered(9, &[only]));
    (10..=11).for_each(|_| worker.tick(RESEND_MS));
    assert_eq!(results(&worker.drain()), []);
    worker.on_message(answered(11, &[only]));
    assert_eq!(results(&worker.drain()), [only]);
}

#[test]
fn a_new_session_repeats_a_large_result_unless_the_leader_names_it_as_pending() {
    let (mut worker, only) = (worker(1), attempt(1, 1));
    worker.on_message(answered(1, &[]));
    worker.on_message(dispatch(only));
    worker.on_end(only, large_output());
    assert_eq!(results(&worker.drain()), [only]);
    worker.on_session(true);
    worker.on_message(ToNode::Pending { requests: Vec::new(), results: vec![only] });
    worker.on_message(answered(1, &[only]));
    assert_eq!(results(&worker.drain()), []);
    worker.on_session(true);
    worker.on_message(answered(1, &[only]));
    assert_eq!(results(&worker.drain()), [only]);
}

#[test]
fn a_large_request_that_was_pending_in_a_new_session_is_repeated_if_its_answer_is_lost() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(NodeId(1)));
    gateway.forward(1, large_request(1)).unwrap();
    gateway.on_report_answered(1);
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
    gateway.set_leader(Some(NodeId(1)));
    gateway.on_report_sent(1);
    gateway.on_pending(&[1]);
    gateway.on_report_answered(1);
    gateway.tick(RESEND_MS);
    assert_eq!(sent(&gateway.drain()), []);
    gateway.on_report_sent(2);
    gateway.on_report_answered(2);
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
}

#[test]
fn a_result_that_waits_for_the_link_keeps_its_slot() {
    let mut worker = worker(1);
    worker.on_message(answered(1, &[]));
    let [first, second, third] = [1, 2, 3].map(|job| attempt(job, 1));
    for next in [first, second, third] {
        worker.on_message(dispatch(next));
    }
    worker.on_end(first, large_output());
    worker.on_end(second, large_output());
    worker.tick(RESEND_MS);
    let outputs = worker.drain();
    assert_eq!((runs(&outputs), results(&outputs)), (vec![first, second], vec![first]));
    assert!(
        matches!(outputs.last(), Some(Action::Send(ToMaster::Report(report))) if report.held.contains(&second))
    );
    worker.on_message(ToNode::Settled { attempt: first, verdict: ResultVerdict::Recorded });
    let outputs = worker.drain();
    assert_eq!((runs(&outputs), results(&outputs)), (vec![third], vec![second]));
}

#[test]
fn large_requests_wait_while_data_travels_and_one_that_was_never_sent_says_so() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(NodeId(1)));
    gateway.forward(1, large_request(1)).unwrap();
    gateway.forward(2, large_request(2)).unwrap();
    assert_eq!(sent(&gateway.drain()), []);
    gateway.on_report_answered(1);
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
    gateway.set_transferring(true);
    gateway.tick(3 * WRITE_TIMEOUT_MS);
    assert!(gateway.drain().is_empty());
    gateway.set_transferring(false);
    gateway.tick(WRITE_TIMEOUT_MS);
    let reply = |request_id, handed_over| GatewayAction::Reply {
        request_id,
        outcome: RequestOutcome::NoQuorum { handed_over },
    };
    assert_eq!(gateway.drain(), [reply(1, true), reply(2, false)]);
}

#[test]
fn only_a_late_answer_before_waiting_requests_shows_that_a_long_queue_moves() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(NodeId(1)));
    for request_id in 1..=3 {
        gateway.forward(request_id, Request::Restart).unwrap();
    }
    gateway.tick(WRITE_TIMEOUT_MS / 2 - 1);
    gateway.on_answer(1, Answer::Done);
    assert!(!gateway.take_queue_progress(), "an answer in good time");
    gateway.tick(1);
    gateway.on_answer(2, Answer::Refused(Refusal::NotLeader));
    assert!(!gateway.take_queue_progress(), "no leader has answered");
    gateway.on_answer(2, Answer::Done);
    assert!(gateway.take_queue_progress());
    assert!(!gateway.take_queue_progress(), "an answer counts once");
    gateway.on_answer(3, Answer::Done);
    assert!(!gateway.take_queue_progress(), "nothing waits");
}
