//! Tests of the lab's clients and workers without sockets.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker::RoutingId;
use bytes::Bytes;
use node_core::{AttachedEvent, Input, WorkerId};
use protocol::{AttemptRef, Dispatch, JobId, Request, limits, submit};
use worker::RequestOutcome;

use super::clients::LabClients;
use super::workers::LabWorkerSessions;
use crate::wire;

fn log() -> logdb::Log {
    logdb::Log::in_memory("n1")
}

fn peer(name: &'static str) -> RoutingId {
    RoutingId(Bytes::from_static(name.as_bytes()))
}

fn request(text: &'static str, class: &str) -> wire::LabRequest {
    let envelope = vec![Bytes::from_static(b"tag"), Bytes::new()];
    wire::LabRequest { envelope, text: text.into(), class: Bytes::from(class.to_owned()) }
}

fn clients() -> LabClients {
    let mut clients = LabClients::new(&log(), BTreeSet::new(), 0);
    clients.peers.opened(peer("c1"), "C_anna".into());
    clients
}

fn registration(class: &'static str) -> wire::LabWorkerMessage {
    wire::LabWorkerMessage::Registration { class: class.into() }
}

fn result(client: &'static str) -> wire::LabWorkerMessage {
    wire::LabWorkerMessage::Result { client: client.into(), text: "Done!".into(), class: "B".into() }
}

fn dispatch(job: u128) -> Dispatch {
    let attempt = AttemptRef { job: JobId(job), attempt: 1 };
    Dispatch { attempt, term: 1, spec: Arc::new(submit::defaults("B")) }
}

#[test]
fn a_strangers_request_is_a_job_that_only_open_nodes_may_run() {
    let Ok(Some(Input::Request { request: Request::Submit { job, spec, .. }, .. })) =
        clients().on_request(peer("c1"), JobId(7), request("Hello", "B"), &BTreeSet::new())
    else {
        panic!("it is taken");
    };
    assert_eq!((job, &spec.payload[..], spec.submitter.as_str()), (JobId(7), &b"Hello"[..], "C_anna"));
    assert_eq!(spec.requires[protocol::LAB_HEADER], "B");
}

#[test]
fn what_is_refused_is_answered_with_the_envelope_and_the_reason() {
    let closed: BTreeSet<String> = ["sh".to_string()].into();
    let long = "x".repeat(limits::CLASS_BYTES + 1);
    for (class, reply) in
        [("sh", "ERROR forbidden class"), (long.as_str(), "ERROR class is longer than 200 bytes")]
    {
        let message = clients()
            .on_request(peer("c1"), JobId(1), request("Hello", class), &closed)
            .expect_err("it is refused");
        assert_eq!(message.frames, [Bytes::from("tag"), Bytes::new(), Bytes::from(reply)]);
    }
    let just = "x".repeat(limits::CLASS_BYTES);
    assert!(clients().on_request(peer("c1"), JobId(1), request("Hello", &just), &closed).is_ok());
}

#[test]
fn what_nobody_decided_is_asked_again_under_the_same_id_while_its_client_is_there() {
    let mut clients = clients();
    assert!(clients.on_request(peer("c1"), JobId(7), request("Hello", "B"), &BTreeSet::new()).is_ok());
    let undecided = RequestOutcome::NoQuorum { handed_over: true };
    assert_eq!(clients.on_outcome(1, &undecided), None);
    assert!(matches!(clients.begin_retry(), Some(Input::Read { request_id: 2 })));
    assert!(clients.begin_retry().is_none() && clients.take_retries().is_empty(), "the read comes first");
    clients.on_read(true);
    let again = clients.take_retries();
    assert!(matches!(
        &again[..],
        [Input::Request { request_id: 3, request: Request::Submit { job: JobId(7), .. } }]
    ));
    assert_eq!(clients.on_outcome(3, &undecided), None);
    clients.closed(&peer("c1"));
    clients.on_read(true);
    assert!(clients.take_retries().is_empty());
    assert_eq!(clients.on_outcome(4, &RequestOutcome::Busy), None, "somebody else's ticket");
}

#[test]
fn a_trail_of_bridges_is_kept_and_named_to_a_worker_elsewhere() {
    let mut clients = LabClients::new(&log(), BTreeSet::new(), 0);
    clients.peers.opened(peer("c1"), "WC_host_1~0a1b2c3d.ffffffff".into());
    let Ok(Some(Input::Request { request: Request::Submit { spec, .. }, .. })) =
        clients.on_request(peer("c1"), JobId(7), request("Hello", "B"), &BTreeSet::new())
    else {
        panic!("it is taken");
    };
    let dispatch = Dispatch { spec, ..dispatch(7) };
    assert_eq!(
        clients.name_for(&dispatch),
        Bytes::from("WC_host_1~0a1b2c3d.ffffffff"),
        "it is connected here"
    );
    clients.closed(&peer("c1"));
    let named = clients.name_for(&dispatch);
    assert_eq!(named, Bytes::from(format!("{}~0a1b2c3d.ffffffff", JobId(7))));
}

#[test]
fn a_worker_keeps_its_attempt_over_a_broken_connection_and_its_name_over_a_restart() {
    let data = tempfile::tempdir().expect("a folder");
    let none = BTreeSet::new();
    let mut inputs = Vec::new();
    let mut workers = LabWorkerSessions::open(data.path(), &log());
    workers.opened(peer("w1"), "W_anna".into(), &mut inputs);
    workers.on_message(&peer("w1"), Vec::new(), registration("B"), &none, &mut inputs);
    assert!(
        matches!(&inputs[..], [Input::Attached(WorkerId::Lab(1), AttachedEvent::Free(class))] if class == "B")
    );
    let message = workers.assign(WorkerId::Lab(1), &dispatch(7), "C_anna".into()).expect("a letter");
    assert_eq!(message.frames, wire::job_frames(&[], "C_anna".into(), Bytes::new()));
    inputs.clear();
    workers.closed(&peer("w1"), &mut inputs);
    workers.opened(peer("w2"), "W_anna".into(), &mut inputs);
    workers.on_message(&peer("w2"), Vec::new(), result("C_anna"), &none, &mut inputs);
    let [
        Input::Attached(_, AttachedEvent::Disconnected),
        Input::Attached(WorkerId::Lab(1), AttachedEvent::Done(outcome, Some(_))),
    ] = &inputs[..]
    else {
        panic!("{inputs:?}");
    };
    assert_eq!(outcome.output, "Done!");
    // The node restarts. The worker waits and sends nothing.
    inputs.clear();
    drop(workers);
    let mut workers = LabWorkerSessions::open(data.path(), &log());
    workers.opened(peer("w3"), "W_anna".into(), &mut inputs);
    assert!(matches!(&inputs[..], [Input::Attached(_, AttachedEvent::Free(class))] if class == "B"));
    let message = workers.assign(WorkerId::Lab(1), &dispatch(8), "C_anna".into()).expect("a letter");
    let named = Bytes::from(JobId(8).to_string());
    assert_eq!(
        message.frames,
        wire::job_frames(&[], named, Bytes::new()),
        "a result of before must not fit this one"
    );
    inputs.clear();
    workers.opened(peer("w4"), "W_anna".into(), &mut inputs);
    assert!(inputs.is_empty(), "a name registered once is one worker's");
}

#[test]
fn a_result_for_somebody_else_is_no_result_and_frees_the_worker() {
    let data = tempfile::tempdir().expect("a folder");
    let none = BTreeSet::new();
    let mut inputs = Vec::new();
    let mut workers = LabWorkerSessions::open(data.path(), &log());
    workers.opened(peer("w1"), Bytes::new(), &mut inputs);
    workers.on_message(&peer("w1"), Vec::new(), registration("B"), &none, &mut inputs);
    workers.assign(WorkerId::Lab(1), &dispatch(7), "C_anna".into()).expect("a letter");
    inputs.clear();
    workers.on_message(&peer("w1"), Vec::new(), result("C_bert"), &none, &mut inputs);
    assert!(matches!(&inputs[..], [Input::Attached(WorkerId::Lab(1), AttachedEvent::Free(_))]));
}

#[test]
fn two_of_one_name_are_told_by_name_and_the_first_ones_job_is_offered_again() {
    let data = tempfile::tempdir().expect("a folder");
    let none = BTreeSet::new();
    let log = log();
    let mut inputs = Vec::new();
    let mut workers = LabWorkerSessions::open(data.path(), &log);
    for name in ["w1", "w2"] {
        workers.opened(peer(name), "Worker1".into(), &mut inputs);
    }
    workers.on_message(&peer("w1"), Vec::new(), registration("B"), &none, &mut inputs);
    workers.assign(WorkerId::Lab(1), &dispatch(7), "C_anna".into()).expect("a letter");
    inputs.clear();
    workers.on_message(&peer("w2"), Vec::new(), registration("B"), &none, &mut inputs);
    let first = Input::Attached(WorkerId::Lab(1), AttachedEvent::Disconnected);
    assert!(
        matches!(
            &inputs[..],
            [
                Input::Attached(WorkerId::Lab(1), AttachedEvent::Disconnected),
                Input::Attached(WorkerId::Lab(2), AttachedEvent::Free(_))
            ]
        ),
        "{first:?} first: {inputs:?}"
    );
    let is_logged =
        log.after(0, 100).iter().any(|line| line.message.contains("two peers call themselves Worker1"));
    assert!(is_logged);
}

#[test]
fn a_closed_class_is_not_served_by_strangers() {
    let data = tempfile::tempdir().expect("a folder");
    let mut inputs = Vec::new();
    let mut workers = LabWorkerSessions::open(data.path(), &log());
    workers.opened(peer("w1"), "W_eve".into(), &mut inputs);
    workers.on_message(&peer("w1"), Vec::new(), registration("sh"), &["sh".to_string()].into(), &mut inputs);
    assert!(inputs.is_empty());
}

/// What the node core is told in these steps, after a worker has registered on the connection `w1`.
fn told_after(steps: &'static str) -> String {
    let data = tempfile::tempdir().expect("a folder");
    let (mut workers, none, mut inputs) =
        (LabWorkerSessions::open(data.path(), &log()), BTreeSet::new(), Vec::new());
    for step in ["open w1", "register w1"].into_iter().chain(steps.split(", ")) {
        let (verb, word) = step.split_once(' ').expect("two words");
        let number = || word.parse::<u64>().expect("a number");
        match verb {
            "open" => workers.opened(peer(word), "W_anna".into(), &mut inputs),
            "close" => workers.closed(&peer(word), &mut inputs),
            "undelivered" => workers.delivery_failed(&peer(word), &mut inputs),
            "register" => workers.on_message(&peer(word), Vec::new(), registration("B"), &none, &mut inputs),
            "result" => workers.on_message(&peer(word), Vec::new(), result("C_anna"), &none, &mut inputs),
            "assign" => {
                assert!(workers.assign(WorkerId::Lab(number()), &dispatch(7), "C_anna".into()).is_some())
            }
            "late" => workers.on_late(WorkerId::Lab(number()), dispatch(7).attempt),
            "wait" => (0..number()).for_each(|_| inputs.extend(workers.check_reconnected())),
            _ => panic!("{step}"),
        }
    }
    let told = inputs[1..].iter().map(|input| match input {
        Input::Attached(WorkerId::Lab(id), AttachedEvent::Free(_)) => format!("free {id}"),
        Input::Attached(WorkerId::Lab(id), AttachedEvent::Done(..)) => format!("done {id}"),
        Input::Attached(WorkerId::Lab(id), AttachedEvent::Disconnected) => format!("gone {id}"),
        other => panic!("{other:?}"),
    });
    told.collect::<Vec<_>>().join(", ")
}

#[test]
fn a_worker_that_reconnects_becomes_free_again_in_whichever_order_the_node_learns_of_it() {
    for (steps, told) in [
        ("open w2, close w1", "gone 1, free 2"),
        ("assign 1, open w2, result w2, close w1", "done 1"),
        ("assign 1, open w2, close w1, result w2, wait 20", "gone 1, done 1"),
        ("open w2, assign 1, late 1, wait 2, close w1, wait 20", "gone 1, free 2"),
        ("open w2, open w3, close w1, assign 2, late 2, wait 20, close w2", "gone 1, free 2"),
        ("assign 1, undelivered w1, close w1, open w2", "gone 1, free 2"),
        ("assign 1, close w1, open w2, wait 9", "gone 1"),
        ("assign 1, close w1, open w2, wait 10", "gone 1, free 2"),
        (
            "assign 1, open w2, late 1, wait 2, assign 2, result w2, assign 1",
            "gone 1, free 2, done 1, gone 2",
        ),
    ] {
        assert_eq!(told_after(steps), told, "{steps}");
    }
}

#[test]
fn a_second_worker_of_one_name_is_not_taken_for_a_reconnect() {
    for (steps, told) in [
        ("open w2, assign 1, wait 20, result w1, register w2", "done 1, free 2"),
        ("open w2, register w2, assign 1, late 1, wait 20", "free 2"),
        ("open w2, register w2, assign 1, assign 2, open w3, late 1, wait 20, result w3", "free 2, free 3"),
        (
            "open w2, register w2, close w1, close w2, open w3, open w4",
            "free 2, gone 1, gone 2, free 3, free 4",
        ),
    ] {
        assert_eq!(told_after(steps), told, "{steps}");
    }
}
