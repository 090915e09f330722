//! Tests with front ends.

use std::time::{Duration, Instant};

use broker::{PortCodec, PortSide};
use bytes::Bytes;
use node_core::Input;
use protocol::limits::RECODEX_ID_BYTES;
use protocol::recodex::{CLASS, RecodexCommand};
use protocol::{Answer, Job, JobId, NodeLoad, Offer, Refusal, Request};
use worker::RequestOutcome;

use super::fixture::*;
use crate::actions::{ClusterSnapshot, PortActions};
use crate::clients::FrontEnds;
use crate::codec::{RecodexCodec, RecodexMessage};
use crate::commands::{PendingCommand, PendingCommands};
use crate::wire;

const EVAL: &[&str] = &["eval", "j1", "hwgroup=group1", "env=c", "", "a", "r"];

struct Fixture {
    clients: FrontEnds,
    ledger: TestLedger,
    roster: Vec<NodeLoad>,
    last_request_id: u64,
}

impl Fixture {
    fn new() -> Self {
        let mut clients = FrontEnds::new(logs().0, true, 3);
        clients.opened(peer("c1"));
        Self { clients, ledger: TestLedger::new(), roster: Vec::new(), last_request_id: 0 }
    }

    /// Sends a message at the time `at`. Returns the ports' immediate answer and the resulting actions.
    fn send_at(&mut self, parts: &[&str], at: Instant) -> (Option<Vec<Bytes>>, PortActions) {
        let read = RecodexCodec.decode(PortSide::Clients, &peer("c1"), &frames(parts));
        let Some(RecodexMessage::FrontEnd { message, .. }) = read.message else { panic!("{parts:?}") };
        let mut actions = PortActions { last_request_id: self.last_request_id, ..PortActions::default() };
        let cluster = ClusterSnapshot { ledger: &self.ledger.0, roster: &self.roster };
        self.clients.on_message(peer("c1"), message, at, true, cluster, &mut actions);
        self.last_request_id = actions.last_request_id;
        (read.reply, actions)
    }

    fn send(&mut self, parts: &[&str]) -> (Option<Vec<Bytes>>, PortActions) {
        self.send_at(parts, Instant::now())
    }

    /// Handles all deadlines up to `now`.
    fn process_deadlines(&mut self, now: Instant) -> PortActions {
        let mut actions = PortActions { last_request_id: self.last_request_id, ..PortActions::default() };
        self.clients.reject_overdue(now, &mut actions);
        self.last_request_id = actions.last_request_id;
        actions
    }

    fn on_outcome(&mut self, outcome: RequestOutcome) -> PortActions {
        let mut actions = PortActions { last_request_id: self.last_request_id, ..PortActions::default() };
        self.clients.on_outcome(self.last_request_id, &outcome, &mut actions);
        actions
    }
}

fn to_client(parts: &[&str]) -> Vec<(broker::RoutingId, Vec<Bytes>)> {
    vec![(peer("c1"), frames(parts))]
}

fn submitted(inputs: &[Input]) -> JobId {
    let [Input::Request { request: Request::Submit { job, .. }, .. }] = inputs else { panic!("{inputs:?}") };
    *job
}

#[test]
fn an_evaluation_is_acknowledged_at_the_port_and_accepted_when_it_is_decided() {
    let mut fixture = Fixture::new();
    let (ack, actions) = fixture.send(EVAL);
    assert_eq!(ack, Some(frames(&["ack"])));
    assert!(actions.messages.is_empty(), "nothing is decided yet");
    let [Input::Request { request: Request::Submit { spec, key: None, .. }, .. }] = &actions.inputs[..]
    else {
        panic!("{:?}", actions.inputs);
    };
    let evaluation = spec.extensions.recodex.as_ref().expect("it is an evaluation");
    assert_eq!(
        (spec.class.as_str(), evaluation.id.as_str(), evaluation.notify, spec.max_attempts),
        (CLASS, "j1", true, 3)
    );
    assert_eq!(evaluation.frames_of(&spec.payload), frames(&["a", "r"]));
    let job = submitted(&actions.inputs);
    let actions = fixture.on_outcome(RequestOutcome::Answer(Answer::Accepted { job, replayed: false }));
    assert_eq!(sent(&actions.messages), to_client(&["accept"]));
    assert!(actions.monitor_messages.is_empty() && fixture.clients.deadline().is_none());
    assert!(fixture.on_outcome(RequestOutcome::Busy).messages.is_empty(), "each is told once");
}

#[test]
fn each_refusal_is_a_reject_with_its_reason_and_only_the_frozen_one_is_nothing_to_the_monitor() {
    let no_worker = "No worker available for given headers: env=c; hwgroup=group1; ";
    let table = [
        (Refusal::Frozen, "The broker is frozen.", 0),
        (Refusal::NoWorker, no_worker, 1),
        (Refusal::Full, "Too many jobs wait already.", 1),
        (Refusal::Starting, "The job cannot be taken yet: the cluster is starting.", 1),
        (Refusal::Short("disk".to_owned()), "The job cannot be taken: disk", 1),
        (Refusal::Withdrawn, "The job cannot be taken now.", 1),
    ];
    for (refusal, why, monitored) in table {
        let mut fixture = Fixture::new();
        fixture.send(EVAL);
        let actions = fixture.on_outcome(RequestOutcome::Answer(Answer::Refused(refusal)));
        assert_eq!(sent(&actions.messages), to_client(&["reject", why]));
        assert_eq!(actions.monitor_messages, vec![frames(&["j1", "FAILED"]); monitored], "{why}");
        assert!(actions.commands.is_empty(), "it never was");
    }
}

#[test]
fn without_a_verdict_in_time_it_is_rejected_and_taken_back_and_never_accepted() {
    let mut fixture = Fixture::new();
    let at = Instant::now();
    let (_, actions) = fixture.send_at(EVAL, at);
    let job = submitted(&actions.inputs);
    let due = fixture.clients.deadline().expect("a verdict is due");
    assert!(due > at && due < at + Duration::from_secs(1), "a front end waits a second");
    let actions = fixture.process_deadlines(due.checked_sub(Duration::from_millis(1)).expect("later"));
    assert!(actions.messages.is_empty() && actions.commands.is_empty());
    let actions = fixture.process_deadlines(due);
    let why = "The job cannot be taken now: no majority answered in time.";
    assert_eq!(sent(&actions.messages), to_client(&["reject", why]));
    assert_eq!(actions.monitor_messages, [frames(&["j1", "FAILED"])]);
    assert_eq!(actions.commands, [PendingCommand::Withdraw { submission_id: 1, job }]);
    let late = fixture.on_outcome(RequestOutcome::Answer(Answer::Accepted { job, replayed: false }));
    assert!(late.messages.is_empty() && late.commands.is_empty());
    let (_, actions) = fixture.send_at(EVAL, at.checked_sub(Duration::from_secs(1)).expect("the clock runs"));
    assert_eq!(sent(&actions.messages), to_client(&["reject", why]), "too late already: nobody is asked");
    assert!(actions.inputs.is_empty() && actions.commands.is_empty());
}

#[test]
fn what_nobody_decided_is_rejected_and_taken_back_too() {
    let mut fixture = Fixture::new();
    let job = submitted(&fixture.send(EVAL).1.inputs);
    let actions = fixture.on_outcome(RequestOutcome::NoQuorum { handed_over: true });
    assert_eq!(actions.commands, [PendingCommand::Withdraw { submission_id: 1, job }]);
    assert_eq!(actions.messages.len(), 1);
}

#[test]
fn a_withdrawal_is_asked_for_until_it_is_decided() {
    let mut commands = PendingCommands::default();
    let mut actions = PortActions { last_request_id: 7, ..PortActions::default() };
    commands.send(PendingCommand::Withdraw { submission_id: 1, job: JobId(5) }, &mut actions);
    let mut sent = |commands: &mut PendingCommands| {
        commands.resend(&mut actions);
        let id = |input| match input {
            Input::Withdraw { request_id, submission_id: 1, job: JobId(5) } => request_id,
            other => panic!("{other:?}"),
        };
        actions.inputs.drain(..).map(id).collect::<Vec<u64>>()
    };
    assert_eq!(sent(&mut commands), [8], "it is not sent again while it is on its way");
    commands.on_outcome(8, &RequestOutcome::NoQuorum { handed_over: true });
    commands.on_outcome(8, &RequestOutcome::Busy);
    assert_eq!(sent(&mut commands), [9]);
    commands.on_outcome(9, &RequestOutcome::Answer(Answer::Done));
    assert!(sent(&mut commands).is_empty());
}

#[test]
fn what_cannot_be_read_as_a_job_is_acknowledged_all_the_same() {
    let long = "x".repeat(RECODEX_ID_BYTES + 1);
    let table: [(&[&str], usize); 4] =
        [(&["eval"], 0), (&["eval", "j1"], 0), (&["eval", "j1", "env=c"], 0), (&["eval", &long, "", "a"], 1)];
    for (parts, rejects) in table {
        let mut fixture = Fixture::new();
        let (ack, actions) = fixture.send(parts);
        assert_eq!(ack, Some(frames(&["ack"])), "{parts:?}");
        assert!(actions.inputs.is_empty() && actions.messages.len() == rejects, "{actions:?}");
    }
    let (answer, actions) = Fixture::new().send(&["hello"]);
    assert!(answer.is_none() && actions.messages.is_empty() && actions.inputs.is_empty());
}

/// Returns the freeze command sent to the cluster, if there is one.
fn ordered(actions: &PortActions) -> Option<bool> {
    match actions.inputs[..] {
        [] => None,
        [Input::Request { request: Request::Recodex(RecodexCommand::Freeze { frozen }), .. }] => Some(frozen),
        _ => panic!("{:?}", actions.inputs),
    }
}

fn is_frozen(fixture: &mut Fixture) -> bool {
    let (_, actions) = fixture.send(&["get-runtime-stats"]);
    actions.messages[0].frames.last().is_some_and(|frozen| &frozen[..] == b"1")
}

#[test]
fn freezing_is_acknowledged_when_the_cluster_has_done_it() {
    for (word, frozen) in [("freeze", true), ("unfreeze", false)] {
        let mut fixture = Fixture::new();
        let at = Instant::now();
        let (answer, actions) = fixture.send_at(&[word], at);
        assert!(answer.is_none() && actions.messages.is_empty());
        let actions = fixture.process_deadlines(at);
        assert_eq!((ordered(&actions), actions.messages.len()), (Some(frozen), 0));
        let actions = fixture.on_outcome(RequestOutcome::Answer(Answer::Done));
        assert_eq!(sent(&actions.messages), to_client(&["ack"]));
        assert_eq!(fixture.clients.deadline(), None);
    }
}

#[test]
fn a_freeze_that_the_cluster_is_slow_to_do_is_answered_in_time_and_asked_for_until_it_is_done() {
    let mut fixture = Fixture::new();
    let at = Instant::now();
    fixture.send_at(&["freeze"], at);
    assert_eq!(ordered(&fixture.process_deadlines(at)), Some(true));
    let due = fixture.clients.deadline().expect("an answer is due");
    assert!(due > at && due < at + Duration::from_millis(100), "a front end waits a tenth of a second");
    assert_eq!(sent(&fixture.process_deadlines(due).messages), to_client(&["ack"]));
    assert!(is_frozen(&mut fixture), "whoever ordered it sees it done");
    let (_, actions) = fixture.send(EVAL);
    assert_eq!(sent(&actions.messages), to_client(&["reject", "The broker is frozen."]));
    let actions = fixture.on_outcome(RequestOutcome::NoQuorum { handed_over: true });
    assert!(actions.messages.is_empty(), "answered once");
    let again = fixture.clients.deadline().expect("it is asked again");
    assert_eq!(ordered(&fixture.process_deadlines(again)), Some(true));
    fixture.on_outcome(RequestOutcome::Answer(Answer::Done));
    assert!(
        fixture.clients.deadline().is_none() && !is_frozen(&mut fixture),
        "from here on the cluster knows"
    );
}

#[test]
fn of_two_orders_the_last_one_stays() {
    let mut fixture = Fixture::new();
    let at = Instant::now();
    fixture.send_at(&["freeze"], at);
    assert_eq!(ordered(&fixture.process_deadlines(at)), Some(true));
    fixture.send_at(&["unfreeze"], at);
    assert_eq!(ordered(&fixture.process_deadlines(at)), None, "one after the other");
    assert!(!is_frozen(&mut fixture));
    let actions = fixture.on_outcome(RequestOutcome::Answer(Answer::Done));
    assert!(actions.messages.is_empty());
    let next = fixture.clients.deadline().expect("the second one is asked for");
    let actions = fixture.process_deadlines(next.max(Instant::now()));
    assert_eq!(ordered(&actions), Some(false));
    let actions = fixture.on_outcome(RequestOutcome::Answer(Answer::Done));
    assert_eq!(sent(&actions.messages), [to_client(&["ack"]), to_client(&["ack"])].concat());
}

#[test]
fn the_counts_are_the_clusters() {
    let mut fixture = Fixture::new();
    let node = |id, alive, workers| {
        let pool = protocol::recodex::HeaderPool { workers, headers: protocol::recodex::Headers::new() };
        let offer = Offer { pools: [(1, pool)].into(), ..Offer::default() };
        let load = protocol::Load::default();
        NodeLoad { id, alive, offer, load, running: 0, progress: Vec::new(), level: None }
    };
    fixture.roster = vec![node(HERE, true, 2), node(ELSEWHERE, true, 3), node(protocol::NodeId(3), false, 9)];
    (1..=3).for_each(|job| fixture.ledger.submit(job));
    fixture.ledger.assign(1, 1, HERE, BOOT);
    fixture.ledger.assign(2, 1, HERE, BOOT);
    fixture.ledger.finish(1, 1, protocol::recodex::outcome("OK", "").expect("known"));
    let is_done = |job: &Job| job.state.is_terminal();
    assert!(fixture.ledger.0.job(JobId(1)).is_some_and(|job| is_done(&job)));
    let (_, actions) = fixture.send(&["get-runtime-stats"]);
    let stats = wire::Stats {
        evaluated: 1,
        failed: 0,
        idle: 4,
        in_progress: 1,
        queued: 1,
        workers: 5,
        frozen: false,
    };
    assert_eq!(actions.messages[0].frames, stats.frames());
}
