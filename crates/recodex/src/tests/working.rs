//! Tests with workers.

use broker::PortSide;
use bytes::Bytes;
use node_core::{AttachedEvent, Input, WorkerId};
use protocol::limits::RECODEX_HEADERS;
use protocol::recodex::RecodexCommand;
use protocol::{AttemptEnd, FailureReason, LossCause};

use super::fixture::*;
use crate::commands::PendingCommand;
use crate::workers::REGISTRATIONS;

#[test]
fn a_stranger_is_asked_who_he_is_and_a_registered_worker_is_answered() {
    let mut fixture = Fixture::new();
    fixture.workers.opened(peer("w1"));
    assert_eq!(sent(&fixture.send("w1", &["ping"]).messages), [(peer("w1"), frames(&["intro"]))]);
    let actions = fixture.register("w1", &[]);
    assert_eq!(
        (registered(&actions.inputs), actions.messages.len()),
        (Some((WorkerId::Recodex(1), None)), 0)
    );
    let actions = fixture.send("w1", &["ping"]);
    assert_eq!(sent(&actions.messages), [(peer("w1"), frames(&["pong"]))]);
    assert!(
        matches!(actions.inputs[..], [Input::Attached(WorkerId::Recodex(1), AttachedEvent::Seen)]),
        "{:?}",
        actions.inputs
    );
    let actions = fixture.send("w1", &["nonsense"]);
    assert!(
        matches!(actions.inputs[..], [Input::Attached(_, AttachedEvent::Seen)]),
        "any word shows that it is there"
    );
}

#[test]
fn an_evaluation_goes_out_with_its_frames_and_comes_back_once() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    let message = fixture.assign_job_1(1);
    assert_eq!((message.side, &message.to), (PortSide::Workers, &peer("w1")));
    assert_eq!(message.frames, frames(&["eval", "j1", "a", "r"]));
    let done = |actions: &crate::PortActions| {
        actions.inputs.iter().any(|input| matches!(input, Input::Attached(_, AttachedEvent::Done(_, None))))
    };
    assert!(!done(&fixture.send("w1", &["done", "j2", "OK", ""])), "it does not have that");
    assert!(!done(&fixture.send("w1", &["done", "j1", "PERHAPS", ""])), "nobody knows what that means");
    let actions = fixture.send("w1", &["done", "j1", "FAILED", "bad config"]);
    let [_, Input::Attached(WorkerId::Recodex(1), AttachedEvent::Done(outcome, None))] = &actions.inputs[..]
    else {
        panic!("{:?}", actions.inputs)
    };
    assert_eq!(
        (outcome.end, outcome.error.as_deref()),
        (AttemptEnd::Failure(FailureReason::Exit), Some("bad config"))
    );
    assert!(!done(&fixture.send("w1", &["done", "j1", "FAILED", "bad config"])), "once");
    assert_eq!(fixture.warnings(), 1, "a connection is complained of once");
}

#[test]
fn the_same_registration_is_nothing_and_another_one_is_told_and_counts_too() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    let actions = fixture.send("w1", &["init", "group1", "env=c", "", "description=again"]);
    assert!(
        matches!(actions.inputs[..], [Input::Attached(_, AttachedEvent::Seen)])
            && actions.commands.is_empty(),
        "{actions:?}"
    );
    let actions = fixture.send("w1", &["init", "group1", "env=go"]);
    assert_eq!(registered(&actions.inputs), Some((WorkerId::Recodex(1), None)), "the same worker");
    let text = "Received two different INIT messages from the same worker (7731 (w one))".to_owned();
    assert_eq!(actions.commands, [PendingCommand::Cluster(RecodexCommand::Notify { text })]);
    let actions = fixture.send("w1", &["init", "group1", "env=c"]);
    assert!(actions.commands.is_empty(), "it was said before");
    for number in 2..2 * REGISTRATIONS {
        let env = format!("env={number}");
        let counts = registered(&fixture.send("w1", &["init", "group1", &env]).inputs).is_some();
        assert_eq!(counts, number < REGISTRATIONS, "{number}");
    }
    let many: Vec<String> = (0..RECODEX_HEADERS).map(|number| format!("env={number}")).collect();
    fixture.register("w2", &[]);
    let parts: Vec<&str> = ["init", "group2"].into_iter().chain(many.iter().map(String::as_str)).collect();
    assert!(registered(&fixture.send("w2", &parts).inputs).is_none(), "all together would be too much");
}

#[test]
fn progress_of_what_a_worker_has_goes_to_the_monitor_as_it_came_and_into_the_jobs() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    assert_eq!(fixture.workers.progress(&fixture.ledger.0).count(), 0);
    assert_eq!(
        fixture.send("w1", &["progress", "j1", "STARTED"]).monitor_messages,
        [frames(&["j1", "STARTED"])]
    );
    let actions = fixture.send("w1", &["progress", "j1", "TASK", "t1", "COMPLETED"]);
    assert_eq!(actions.monitor_messages, [frames(&["j1", "TASK", "t1", "COMPLETED"])]);
    let progress: Vec<_> = fixture.workers.progress(&fixture.ledger.0).collect();
    assert_eq!(
        (progress[0].attempt, progress[0].permille, progress[0].text.as_str()),
        (attempt(1, 1), 200, "t1 COMPLETED")
    );
    assert!(fixture.send("w1", &["progress", "j2", "STARTED"]).monitor_messages.is_empty(), "not its own");
    let long = "x".repeat(5_000);
    assert!(fixture.send("w1", &["progress", "j1", &long]).monitor_messages.is_empty(), "bounded");
    fixture.send("w1", &["done", "j1", "OK", ""]);
    assert_eq!(fixture.workers.progress(&fixture.ledger.0).count(), 0);
}

#[test]
fn a_free_worker_is_forgotten_with_its_connection_and_a_busy_one_comes_back_with_what_it_has() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    assert!(matches!(
        fixture.disconnect("w1").inputs[..],
        [Input::Attached(WorkerId::Recodex(1), AttachedEvent::Disconnected)]
    ));
    fixture.register("w2", &[]);
    fixture.assign_job_1(2);
    assert!(matches!(
        fixture.disconnect("w2").inputs[..],
        [Input::Attached(WorkerId::Recodex(2), AttachedEvent::Disconnected)]
    ));
    let actions = fixture.register("w3", &["current_job=j1"]);
    assert_eq!(registered(&actions.inputs), Some((WorkerId::Recodex(3), Some("j1"))));
    fixture.workers.give_up(WorkerId::Recodex(2), Some(attempt(1, 1)));
    assert_eq!(fixture.warnings(), 0, "nobody is lost");
    fixture.send("w3", &["progress", "j1", "ENDED"]);
    let attempts: Vec<_> =
        fixture.workers.progress(&fixture.ledger.0).map(|progress| progress.attempt).collect();
    assert_eq!(attempts, [attempt(1, 1)], "the ledger knows which it is");
    let actions = fixture.send("w3", &["done", "j1", "OK", ""]);
    assert!(
        matches!(
            actions.inputs[..],
            [_, Input::Attached(WorkerId::Recodex(3), AttachedEvent::Done(_, None))]
        ),
        "{:?}",
        actions.inputs
    );
}

#[test]
fn the_last_words_of_a_connection_count_when_they_are_read_after_its_end() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    fixture.disconnect("w1");
    let actions = fixture.send("w1", &["done", "j1", "OK", ""]);
    let [
        Input::Attached(WorkerId::Recodex(1), AttachedEvent::Done(_, None)),
        Input::Attached(WorkerId::Recodex(1), AttachedEvent::Disconnected),
    ] = &actions.inputs[..]
    else {
        panic!("{:?}", actions.inputs);
    };
    assert!(fixture.send("w1", &["init", "group1"]).inputs.is_empty(), "nobody is there to be registered");
}

#[test]
fn a_worker_that_was_given_up_brings_what_it_had_late_and_once() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    fixture.workers.give_up(WorkerId::Recodex(1), Some(attempt(1, 1)));
    assert_eq!(sent(&fixture.send("w1", &["ping"]).messages), [(peer("w1"), frames(&["intro"]))]);
    let actions = fixture.send("w1", &["done", "j1", "OK", ""]);
    let [Input::LateResult { attempt: late, .. }] = &actions.inputs[..] else {
        panic!("{:?}", actions.inputs)
    };
    assert_eq!(*late, attempt(1, 1));
    assert!(fixture.send("w1", &["done", "j1", "OK", ""]).inputs.is_empty());
}

#[test]
fn a_worker_that_was_given_up_and_is_still_at_work_says_so_and_then_brings_it_as_a_guest() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    fixture.workers.give_up(WorkerId::Recodex(1), Some(attempt(1, 1)));
    fixture.ledger.lose(1, 1, LossCause::WorkerGone);
    let second = fixture.ledger.assign(1, 2, HERE, BOOT);
    fixture.register("w2", &[]);
    fixture.workers.assign(WorkerId::Recodex(2), &second);
    let actions = fixture.send("w1", &["init", "group1", "env=c", "", "description=w one", "current_job=j1"]);
    assert_eq!(registered(&actions.inputs), Some((WorkerId::Recodex(3), Some("j1"))));
    for (name, worker) in [("w2", 2), ("w1", 3)] {
        let actions = fixture.send(name, &["done", "j1", "OK", ""]);
        let [_, Input::Attached(WorkerId::Recodex(done), AttachedEvent::Done(_, None))] = &actions.inputs[..]
        else {
            panic!("{actions:?}")
        };
        assert_eq!(*done, worker);
    }
}

#[test]
fn a_worker_of_a_half_open_connection_has_to_register_there_again() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    fixture.register("w2", &["current_job=j1"]);
    fixture.workers.give_up(WorkerId::Recodex(1), Some(attempt(1, 1)));
    assert_eq!(sent(&fixture.send("w1", &["ping"]).messages), [(peer("w1"), frames(&["intro"]))]);
    assert_eq!(fixture.warnings(), 0, "it is here, by another connection");
}

#[test]
fn a_worker_at_work_at_what_nobody_knows_is_done_with_that_like_any_other() {
    let mut fixture = Fixture::new();
    let actions = fixture.register("w1", &["current_job=j9"]);
    assert_eq!(registered(&actions.inputs), Some((WorkerId::Recodex(1), Some("j9"))));
    fixture.send("w1", &["progress", "j9", "ENDED"]);
    assert_eq!(fixture.workers.progress(&fixture.ledger.0).count(), 0, "of no job");
    let actions = fixture.send("w1", &["done", "j9", "OK", ""]);
    assert!(
        matches!(
            actions.inputs[..],
            [_, Input::Attached(WorkerId::Recodex(1), AttachedEvent::Done(_, None))]
        ),
        "{actions:?}"
    );
    assert_eq!(reported(&actions), ["j9"], "the front end waits for it");
    // The result is also reported if the worker was given up in the meantime.
    fixture.register("w2", &["current_job=j8"]);
    fixture.workers.give_up(WorkerId::Recodex(2), None);
    assert_eq!(reported(&fixture.send("w2", &["done", "j8", "FAILED", "why"])), ["j8"]);
    assert!(reported(&fixture.send("w2", &["done", "j8", "FAILED", "why"])).is_empty(), "once");
}

/// Returns the ids of evaluations whose results the node itself reports to the front end.
fn reported(actions: &crate::PortActions) -> Vec<&str> {
    actions.earlier_results.iter().map(|(id, _)| id.as_str()).collect()
}

#[test]
fn what_the_cluster_knows_is_reported_by_the_cluster_alone() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    assert!(reported(&fixture.send("w1", &["done", "j1", "OK", ""])).is_empty());
    fixture.register("w2", &["current_job=j1"]);
    assert!(reported(&fixture.send("w2", &["done", "j1", "OK", ""])).is_empty());
}

#[test]
fn progress_that_comes_behind_the_end_still_goes_to_the_monitor() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    fixture.send("w1", &["done", "j1", "OK", ""]);
    let late = fixture.send("w1", &["progress", "j1", "FINISHED"]);
    assert_eq!(late.monitor_messages, [frames(&["j1", "FINISHED"])]);
    assert_eq!(fixture.workers.progress(&fixture.ledger.0).count(), 0, "the job itself has ended");
    fixture.register("w2", &[]);
    assert!(
        fixture.send("w2", &["progress", "j1", "FAILED"]).monitor_messages.is_empty(),
        "another one did not have it"
    );
    fixture.disconnect("w1");
    assert_eq!(
        fixture.send("w1", &["progress", "j1", "FINISHED"]).monitor_messages.len(),
        1,
        "its last words"
    );
}

#[test]
fn one_that_is_too_many_is_no_guest_and_one_too_many_kinds_leaves_it_as_it_was() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.workers.too_many(WorkerId::Recodex(1));
    assert_eq!(sent(&fixture.send("w1", &["ping"]).messages), [(peer("w1"), frames(&["intro"]))]);
    fixture.register("w2", &[]);
    fixture.send("w2", &["init", "group1", "env=go"]);
    fixture.workers.too_many(WorkerId::Recodex(2));
    assert_eq!(sent(&fixture.send("w2", &["ping"]).messages), [(peer("w2"), frames(&["pong"]))]);
}

#[test]
fn what_could_not_be_delivered_leaves_a_guest_that_counts_as_silent() {
    let mut fixture = Fixture::new();
    fixture.register("w1", &[]);
    fixture.assign_job_1(1);
    let mut actions = crate::PortActions::default();
    fixture.workers.delivery_failed(&peer("w1"), &mut actions);
    assert!(
        matches!(actions.inputs[..], [Input::Attached(WorkerId::Recodex(1), AttachedEvent::Disconnected)]),
        "{actions:?}"
    );
    assert!(fixture.send("w1", &["ping"]).inputs.is_empty(), "it never had it, whatever it says");
    fixture.workers.give_up(WorkerId::Recodex(1), Some(attempt(1, 1)));
    assert!(fixture.send("w1", &["done", "j1", "OK", ""]).inputs.is_empty());
    assert_eq!(fixture.send("w1", &["progress", "j1", "STARTED"]).monitor_messages, Vec::<Vec<Bytes>>::new());
}
