//! Scenarios for the state machines of the worker and the gateway.

use std::sync::Arc;

use protocol::limits::{PROGRESS_SHOWN, REPORT_MS, RESEND_MS, WRITE_TIMEOUT_MS};
use protocol::{
    Answer, AttemptRef, Dispatch, ExpectedAttempts, JobId, LossCause, NodeId, Offer, Outcome, Progress,
    Refusal, Request, ResultVerdict, ToMaster, ToNode, submit,
};
use worker::{Action, AttachedAction, Gateway, GatewayAction, MissingResources, RequestOutcome, Worker};

const ANNA: NodeId = NodeId(1);
const BERT: NodeId = NodeId(2);
const CARL: NodeId = NodeId(3);

pub(crate) fn attempt(job: u128, attempt: u32) -> AttemptRef {
    AttemptRef { job: JobId(job), attempt }
}

pub(crate) fn dispatch(attempt_ref: AttemptRef) -> ToNode {
    ToNode::Dispatch(Dispatch { attempt: attempt_ref, term: 1, spec: Arc::new(submit::defaults("echo")) })
}

pub(crate) fn answered(number: u64, expected: &[AttemptRef]) -> ToNode {
    ToNode::Expected(ExpectedAttempts { number, report: number, expected: expected.to_vec(), roster: vec![] })
}

pub(crate) fn worker(slots: u32) -> Worker {
    let mut worker = Worker::new(Offer { slots, classes: ["echo".to_string()].into(), ..Offer::default() });
    worker.on_session(true);
    worker.drain();
    worker
}

fn done() -> Outcome {
    Outcome::success("ok".into())
}

pub(crate) fn results(outputs: &[Action]) -> Vec<AttemptRef> {
    let result = |output: &Action| match output {
        Action::Send(ToMaster::Result { attempt, .. }) => Some(*attempt),
        _ => None,
    };
    outputs.iter().filter_map(result).collect()
}

pub(crate) fn runs(outputs: &[Action]) -> Vec<AttemptRef> {
    let run = |output: &Action| match output {
        Action::Run(dispatch) => Some(dispatch.attempt),
        _ => None,
    };
    outputs.iter().filter_map(run).collect()
}

#[test]
fn a_dispatch_heard_twice_runs_once() {
    let mut worker = worker(4);
    worker.on_message(dispatch(attempt(1, 1)));
    worker.on_message(dispatch(attempt(1, 1)));
    assert_eq!(runs(&worker.drain()), [attempt(1, 1)]);
    worker.on_end(attempt(1, 1), done());
    worker.on_message(dispatch(attempt(1, 1)));
    assert_eq!(runs(&worker.drain()), []);
}

#[test]
fn a_dispatch_beyond_the_slots_waits_for_a_free_one() {
    let mut worker = worker(1);
    worker.on_message(dispatch(attempt(1, 1)));
    worker.on_message(dispatch(attempt(2, 1)));
    assert_eq!(runs(&worker.drain()), [attempt(1, 1)]);
    assert_eq!(worker.running(), 1);
    worker.on_end(attempt(1, 1), done());
    assert_eq!(runs(&worker.drain()), [attempt(2, 1)]);
}

#[test]
fn what_the_leader_no_longer_lists_is_ended_once_and_keeps_its_slot_until_it_is_gone() {
    let mut worker = worker(1);
    worker.on_message(dispatch(attempt(1, 1)));
    worker.on_message(dispatch(attempt(2, 1)));
    worker.drain();
    worker.on_message(answered(1, &[attempt(2, 1)]));
    worker.on_message(answered(2, &[attempt(2, 1)]));
    let outputs = worker.drain();
    assert_eq!(outputs, [Action::Kill(attempt(1, 1))]);
    worker.on_end(attempt(1, 1), done());
    assert_eq!(runs(&worker.drain()), [attempt(2, 1)]);
}

#[test]
fn a_late_answer_of_the_same_session_changes_nothing() {
    let mut worker = worker(4);
    worker.on_message(answered(5, &[]));
    worker.on_message(dispatch(attempt(1, 1)));
    worker.drain();
    worker.on_message(answered(4, &[]));
    assert_eq!(worker.drain(), []);
}

#[test]
fn a_result_is_kept_and_said_again_until_it_is_settled() {
    let mut worker = worker(4);
    worker.on_message(dispatch(attempt(1, 1)));
    worker.on_end(attempt(1, 1), done());
    assert_eq!(results(&worker.drain()), [attempt(1, 1)]);
    worker.tick(RESEND_MS);
    assert_eq!(results(&worker.drain()), [attempt(1, 1)]);
    worker.on_session(false);
    worker.tick(RESEND_MS);
    assert_eq!(results(&worker.drain()), []);
    worker.on_session(true);
    assert_eq!(results(&worker.drain()), [attempt(1, 1)]);
    worker.on_message(ToNode::Settled { attempt: attempt(1, 1), verdict: ResultVerdict::Recorded });
    worker.tick(RESEND_MS);
    assert_eq!(results(&worker.drain()), []);
}

#[test]
fn a_report_lists_all_that_is_held_and_kept_and_the_newest_answer_seen() {
    let mut worker = worker(4);
    worker.on_message(dispatch(attempt(1, 1)));
    worker.on_message(dispatch(attempt(2, 1)));
    worker.on_end(attempt(2, 1), done());
    worker.on_message(answered(7, &[attempt(1, 1)]));
    worker.drain();
    worker.tick(REPORT_MS);
    let outputs = worker.drain();
    let [Action::Send(ToMaster::Report(report))] = &outputs[..] else { panic!("{outputs:?}") };
    assert_eq!(
        (report.last_answer, &report.held[..], &report.unsettled[..]),
        (7, &[attempt(1, 1)][..], &[attempt(2, 1)][..])
    );
}

fn submit(job: u128) -> Request {
    Request::Submit {
        job: JobId(job),
        spec: Arc::new(submit::defaults("echo")),
        key: None,
        fingerprint: [0; 32],
    }
}

pub(crate) fn sent(outputs: &[GatewayAction]) -> Vec<(u64, u64)> {
    let forward = |output: &GatewayAction| match output {
        GatewayAction::Send(ToMaster::Forward(forward)) => Some((forward.number, forward.floor)),
        _ => None,
    };
    outputs.iter().filter_map(forward).collect()
}

#[test]
fn a_request_waits_for_a_leader_and_goes_to_the_next_one_under_the_same_number() {
    let mut gateway = Gateway::new();
    gateway.forward(10, submit(1)).unwrap();
    assert_eq!(gateway.drain(), []);
    gateway.set_leader(Some(ANNA));
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
    gateway.set_leader(None);
    gateway.set_leader(Some(ANNA));
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
}

#[test]
fn a_request_takes_only_an_answer_that_was_made_for_it() {
    let accepted = |job, replayed| Answer::Accepted { job: JobId(job), replayed };
    let mut gateway = Gateway::new().with_base(500);
    gateway.forward(10, submit(1)).unwrap();
    gateway.on_answer(1, accepted(9, false));
    assert_eq!(gateway.drain(), [], "that was the first request of another run");
    for other in [accepted(9, false), accepted(9, true), Answer::Done] {
        gateway.on_answer(501, other);
        assert_eq!(gateway.drain(), [GatewayAction::WrongAnswer]);
    }
    gateway.on_answer(501, accepted(1, false));
    let outcome = RequestOutcome::Answer(accepted(1, false));
    assert_eq!(gateway.drain(), [GatewayAction::Reply { request_id: 10, outcome }]);
}

#[test]
fn not_leader_is_no_answer_for_the_user() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(ANNA));
    gateway.forward(10, submit(1)).unwrap();
    gateway.drain();
    gateway.on_answer(1, Answer::Refused(Refusal::NotLeader));
    assert_eq!(gateway.drain(), []);
    gateway.tick(50);
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
}

#[test]
fn a_lead_to_be_handed_to_anybody_is_asked_of_one_leader() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(ANNA));
    gateway.forward(10, Request::Transfer { to: None }).unwrap();
    gateway.forward(11, Request::Transfer { to: Some(CARL) }).unwrap();
    gateway.drain();
    gateway.set_leader(None);
    gateway.set_leader(Some(ANNA));
    assert_eq!(sent(&gateway.drain()), [(1, 1), (2, 1)], "the first session may have carried nothing");
    gateway.set_leader(Some(BERT));
    let outputs = gateway.drain();
    let done = GatewayAction::Reply { request_id: 10, outcome: RequestOutcome::Answer(Answer::Done) };
    assert_eq!((&outputs[0], outputs.len()), (&done, 2), "another leads, and keeps the lead");
    assert_eq!(sent(&outputs), [(2, 2)], "Carl does not lead yet");
}

#[test]
fn a_lead_to_be_handed_on_is_asked_of_the_next_if_the_first_had_it_no_longer() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(ANNA));
    gateway.forward(10, Request::Transfer { to: None }).unwrap();
    gateway.drain();
    gateway.on_answer(1, Answer::Refused(Refusal::NotLeader));
    gateway.set_leader(Some(BERT));
    assert_eq!(sent(&gateway.drain()), [(1, 1)]);
}

#[test]
fn the_first_answer_counts_and_the_floor_rises_past_it() {
    let mut gateway = Gateway::new();
    gateway.set_leader(Some(ANNA));
    gateway.forward(10, submit(1)).unwrap();
    gateway.forward(11, submit(2)).unwrap();
    gateway.drain();
    let accepted = Answer::Accepted { job: JobId(1), replayed: false };
    gateway.on_answer(1, accepted.clone());
    gateway.on_answer(1, accepted.clone());
    assert_eq!(
        gateway.drain(),
        [GatewayAction::Reply { request_id: 10, outcome: RequestOutcome::Answer(accepted) }]
    );
    gateway.forward(12, submit(3)).unwrap();
    assert_eq!(sent(&gateway.drain()), [(3, 2)]);
}

#[test]
fn patience_ends_with_the_truth_about_what_may_have_happened() {
    let mut gateway = Gateway::new();
    gateway.forward(10, submit(1)).unwrap();
    gateway.tick(WRITE_TIMEOUT_MS);
    assert_eq!(
        gateway.drain(),
        [GatewayAction::Reply { request_id: 10, outcome: RequestOutcome::NoQuorum { handed_over: false } }]
    );
    gateway.set_leader(Some(ANNA));
    gateway.forward(11, submit(2)).unwrap();
    gateway.drain();
    gateway.tick(WRITE_TIMEOUT_MS);
    assert_eq!(
        gateway.drain(),
        [GatewayAction::Reply { request_id: 11, outcome: RequestOutcome::NoQuorum { handed_over: true } }]
    );
}

#[test]
fn an_attempt_that_is_asked_back_before_it_began_never_begins_here() {
    let mut worker = worker(1);
    let [first, second, third] = [attempt(1, 1), attempt(2, 1), attempt(3, 1)];
    [first, second, third].into_iter().for_each(|attempt_ref| worker.on_message(dispatch(attempt_ref)));
    assert_eq!(worker.waiting().collect::<Vec<_>>(), [second, third]);
    worker.drain();
    // The first attempt is running, so it is not given back.
    worker.on_message(ToNode::Recall { attempts: vec![first, second] });
    let outputs = worker.drain();
    let report = outputs.iter().find_map(|output| match output {
        Action::Send(ToMaster::Report(report)) => Some((**report).clone()),
        _ => None,
    });
    let report = report.unwrap();
    assert_eq!((report.returned, report.held), (vec![(second, LossCause::NotStarted)], vec![first, third]));
    assert_eq!(report.waiting, [third]);
    // A late repetition of its dispatch has no effect.
    worker.on_message(dispatch(second));
    worker.on_end(first, done());
    assert_eq!(runs(&worker.drain()), [third]);
    worker.on_end(third, done());
    assert_eq!(runs(&worker.drain()), []);
    // The worker forgets the attempt once the leader has taken it back.
    worker.on_message(answered(9, &[]));
    worker.tick(REPORT_MS);
    let back = worker.drain().into_iter().find_map(|output| match output {
        Action::Send(ToMaster::Report(report)) => Some(report.returned),
        _ => None,
    });
    assert_eq!(back, Some(vec![]));
}

/// Regression test from a simulated history: a list that was delayed for almost a second made a worker forget a
/// returned attempt, and the next leader dispatched it there again.
#[test]
fn what_goes_back_is_told_until_a_list_answers_a_report_of_it() {
    let mut worker = worker(1);
    let [runs_here, waits] = [attempt(1, 1), attempt(2, 1)];
    [runs_here, waits].into_iter().for_each(|attempt_ref| worker.on_message(dispatch(attempt_ref)));
    worker.tick(REPORT_MS);
    worker.on_message(ToNode::Recall { attempts: vec![waits] });
    let unbegun = Some(vec![(waits, LossCause::NotStarted)]);
    assert_eq!(given_back(&worker.drain()), unbegun);
    // The second report was the last one before the return.
    let list = |number, report| {
        ToNode::Expected(ExpectedAttempts { number, report, expected: vec![runs_here], roster: vec![] })
    };
    worker.on_message(list(1, 2));
    assert!(worker.has_returned_attempts(), "this list knows nothing of it");
    worker.on_message(list(2, 3));
    assert!(!worker.has_returned_attempts());
    // A new session restarts the numbering. Its first report contains everything.
    worker.on_message(ToNode::Recall { attempts: vec![] });
    worker.on_message(dispatch(waits));
    worker.on_message(ToNode::Recall { attempts: vec![waits] });
    worker.drain();
    worker.on_session(true);
    assert_eq!(given_back(&worker.drain()), unbegun);
    worker.on_message(list(1, 1));
    assert!(!worker.has_returned_attempts());
}

#[test]
fn what_waits_keeps_its_order_within_the_classes_that_can_begin() {
    let offer = Offer { slots: 1, classes: ["echo", "hash"].map(String::from).into(), ..Offer::default() };
    let mut worker = Worker::new(offer);
    worker.attach_lab_worker(worker::WorkerId::Lab(1), "lab");
    for (job, class) in [(1, "echo"), (2, "lab"), (3, "lab"), (4, "hash"), (5, "echo")] {
        let spec = Arc::new(submit::defaults(class));
        worker.on_message(ToNode::Dispatch(Dispatch { attempt: attempt(job, 1), term: 1, spec }));
    }
    assert_eq!(worker.waiting().map(|attempt_ref| attempt_ref.job.0).collect::<Vec<_>>(), [3, 4, 5]);
    worker.drain();
    worker.on_end(attempt(1, 1), done());
    assert_eq!(runs(&worker.drain()), [attempt(4, 1)], "what an attached worker is to do is passed by");
    worker.on_lab_result(worker::WorkerId::Lab(1), "lab", done());
    let handed = worker
        .drain()
        .into_iter()
        .filter(|output| matches!(output, Action::Attached(_, AttachedAction::Assign(_))));
    assert_eq!((handed.count(), worker.waiting().count()), (1, 1));
}

#[test]
fn a_report_tells_how_far_programs_say_they_are_and_never_of_too_many() {
    let mut worker = worker(4);
    let entry = |job| Progress { attempt: attempt(job, 1), permille: 400, text: "two of five".to_string() };
    worker.set_progress((1..=1_000).map(entry).collect());
    worker.tick(REPORT_MS);
    let reported = |outputs: Vec<Action>| {
        let report = |output: Action| match output {
            Action::Send(ToMaster::Report(report)) => Some(report.progress),
            _ => None,
        };
        outputs.into_iter().filter_map(report).next_back().expect("it reports")
    };
    let progress = reported(worker.drain());
    assert_eq!((progress.len(), &progress[0]), (PROGRESS_SHOWN, &entry(1)));
    worker.set_progress(Vec::new());
    worker.tick(REPORT_MS);
    assert_eq!(reported(worker.drain()), []);
}

/// The returned attempts in the last of these reports.
fn given_back(outputs: &[Action]) -> Option<Vec<(AttemptRef, LossCause)>> {
    outputs.iter().rev().find_map(|output| match output {
        Action::Send(ToMaster::Report(report)) => Some(report.returned.clone()),
        _ => None,
    })
}

#[test]
fn a_worker_that_rests_ends_what_it_runs_and_begins_nothing() {
    let mut worker = worker(1);
    let [runs_here, waits, comes] = [attempt(1, 1), attempt(2, 1), attempt(3, 1)];
    [runs_here, waits].into_iter().for_each(|attempt_ref| worker.on_message(dispatch(attempt_ref)));
    worker.drain();
    worker.set_draining(true);
    assert_eq!(given_back(&worker.drain()), Some(vec![(waits, LossCause::NotStarted)]));
    assert!(worker.offer().draining);
    worker.on_end(runs_here, done());
    // This dispatch was in flight when the drain began. A slot is free, but the attempt must not start.
    worker.on_message(dispatch(comes));
    assert_eq!(runs(&worker.drain()), []);
    worker.tick(REPORT_MS);
    let unbegun = [waits, comes].map(|attempt_ref| (attempt_ref, LossCause::NotStarted));
    assert_eq!(given_back(&worker.drain()), Some(unbegun.to_vec()));
    worker.set_draining(false);
    assert!(!worker.offer().draining);
    worker.on_message(dispatch(attempt(4, 1)));
    assert_eq!(runs(&worker.drain()), [attempt(4, 1)]);
    // A node that is shutting down stays drained, whatever users request.
    worker.shut_down();
    worker.set_draining(true);
    worker.set_draining(false);
    assert!(worker.offer().draining);
}

#[test]
fn a_worker_that_lacks_something_gives_its_attempts_back_uncounted_and_takes_none_until_it_has_it() {
    let mut worker = worker(1);
    let [first, waits, comes] = [attempt(1, 1), attempt(2, 1), attempt(3, 1)];
    [first, waits].into_iter().for_each(|attempt_ref| worker.on_message(dispatch(attempt_ref)));
    worker.drain();
    worker.set_missing_resources(MissingResources {
        for_all: Some("file handles".to_string()),
        ..MissingResources::default()
    });
    worker.return_attempt(first, LossCause::NotStarted);
    let outputs = worker.drain();
    assert_eq!(
        (runs(&outputs), results(&outputs)),
        (vec![], vec![]),
        "nothing begins, and nothing has failed"
    );
    assert_eq!(
        given_back(&outputs),
        Some([first, waits].map(|attempt_ref| (attempt_ref, LossCause::NotStarted)).to_vec())
    );
    let offer = |outputs: &[Action]| match outputs.last() {
        Some(Action::Send(ToMaster::Report(report))) => report.offer.clone(),
        other => panic!("no report: {other:?}"),
    };
    assert_eq!(offer(&outputs).missing_resource(), Some("file handles"));
    worker.on_message(dispatch(comes));
    assert_eq!(runs(&worker.drain()), []);
    worker.set_missing_resources(MissingResources {
        for_all: None,
        folders: ["/srv/data".to_string()].into(),
        ..MissingResources::default()
    });
    let offered = offer(&worker.drain());
    assert_eq!((offered.draining, offered.missing_resource()), (false, None));
    assert_eq!(offered.headers[protocol::LACKS_FOLDER_HEADER], ["/srv/data".to_string()].into());
    worker.on_message(dispatch(attempt(4, 1)));
    assert_eq!(runs(&worker.drain()), [attempt(4, 1)]);
}

#[test]
fn what_is_given_up_goes_back_unless_it_succeeds_in_the_last_moment() {
    let mut worker = worker(2);
    let [quick, slow] = [attempt(1, 1), attempt(2, 1)];
    [quick, slow].into_iter().for_each(|attempt_ref| worker.on_message(dispatch(attempt_ref)));
    worker.shut_down();
    worker.drain();
    worker.stop_attempts();
    let killed: Vec<AttemptRef> = worker
        .drain()
        .into_iter()
        .filter_map(|output| match output {
            Action::Kill(attempt) => Some(attempt),
            _ => None,
        })
        .collect();
    assert_eq!(killed, [quick, slow]);
    worker.on_end(quick, done());
    assert!(worker.has_unsettled_results() && !worker.has_returned_attempts(), "a success is a result");
    worker.on_end(slow, Outcome::failure(protocol::FailureReason::Signal, "killed".into()));
    assert_eq!(given_back(&worker.drain()), Some(vec![(slow, LossCause::Abandoned)]));
    assert_eq!((worker.running(), worker.has_returned_attempts()), (0, true));
    worker.on_message(answered(9, &[]));
    assert!(!worker.has_returned_attempts(), "the leader has taken it back");
}
