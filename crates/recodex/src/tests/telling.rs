//! Tests of the messages to the monitor about facts.

use bytes::Bytes;
use protocol::recodex::outcome;
use protocol::{Fact, LossCause, Outcome};

use super::fixture::*;
use crate::monitor;

fn monitor_messages(ledger: &TestLedger, facts: &[Fact]) -> Vec<Vec<Bytes>> {
    facts.iter().filter_map(|fact| monitor::of_fact(&fact.kind, &ledger.0)).collect()
}

fn ended(status: &str) -> Outcome {
    outcome(status, "why").expect("a known status")
}

/// Returns a ledger in which job 1 is running. It may fail twice.
fn running() -> TestLedger {
    let mut ledger = TestLedger::new();
    ledger.submit(1);
    ledger.assign(1, 1, HERE, BOOT);
    ledger
}

#[test]
fn a_lost_worker_aborts_and_the_last_one_that_may_be_lost_fails() {
    let mut ledger = running();
    let facts = ledger.lose(1, 1, LossCause::WorkerGone);
    assert_eq!(monitor_messages(&ledger, &facts), [frames(&["j1", "ABORTED"])]);
    ledger.assign(1, 2, HERE, BOOT);
    let facts = ledger.lose(1, 2, LossCause::Silent);
    assert_eq!(monitor_messages(&ledger, &facts), [frames(&["j1", "FAILED"])]);
}

#[test]
fn what_no_worker_had_is_not_aborted() {
    let mut ledger = running();
    let facts = ledger.lose(1, 1, LossCause::NotStarted);
    assert!(!facts.is_empty() && monitor_messages(&ledger, &facts).is_empty());
}

#[test]
fn a_job_that_is_given_up_fails_and_one_that_was_bad_or_is_tried_again_says_nothing() {
    let mut ledger = running();
    let facts = ledger.finish(1, 1, ended("INTERNAL_ERROR"));
    assert!(!facts.is_empty() && monitor_messages(&ledger, &facts).is_empty(), "it is tried again");
    ledger.release(1);
    ledger.assign(1, 2, HERE, BOOT);
    let facts = ledger.finish(1, 2, ended("INTERNAL_ERROR"));
    assert_eq!(monitor_messages(&ledger, &facts), [frames(&["j1", "FAILED"])]);
    for status in ["FAILED", "OK"] {
        let mut ledger = running();
        let facts = ledger.finish(1, 1, ended(status));
        assert!(!facts.is_empty() && monitor_messages(&ledger, &facts).is_empty(), "{status}");
    }
    let mut ledger = TestLedger::new();
    ledger.submit(1);
    let facts = ledger.expire(1);
    assert_eq!(monitor_messages(&ledger, &facts), [frames(&["j1", "FAILED"])]);
}

#[test]
fn other_jobs_are_none_of_the_monitors() {
    let (mut ledger, spec) = (TestLedger::new(), protocol::submit::defaults("echo"));
    ledger.submit_other(1, spec);
    ledger.assign(1, 1, HERE, BOOT);
    let facts = ledger.lose(1, 1, LossCause::WorkerGone);
    assert!(!facts.is_empty() && monitor_messages(&ledger, &facts).is_empty());
}

#[test]
fn a_message_is_addressed_to_the_monitor_by_name() {
    let message = monitor::addressed(monitor::state_message("j1", monitor::FAILED));
    assert_eq!(message, frames(&["recodex-monitor", "j1", "FAILED"]));
}
