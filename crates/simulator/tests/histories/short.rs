//! What `scripts/test` simulates in some seconds, without optimisation.

use simulator::limits::{
    FIRST_SEED_WITH_FILES, FIRST_SEED_WITH_HANDOVERS, FIRST_SEED_WITH_PIPELINES, FIRST_SEED_WITH_WORKERS,
};
use simulator::{Mutant, Plan, run};

use crate::mutants::assert_found;

/// The broken rules that show early in their first history.
const FOUND_EARLY: &[Mutant] = &[
    Mutant::AckBeforeMajority,
    Mutant::MessagesBeforeSync,
    Mutant::OwnWallTime,
    Mutant::SecondResult,
    Mutant::SameAttemptNumber,
    Mutant::KeyPerGateway,
    Mutant::SkipsFacts,
    Mutant::StartsBlocked,
    Mutant::RedispatchWhileHeld,
    Mutant::SlotFreedByJobsEnd,
    Mutant::OverCapacity,
    Mutant::IgnoresShares,
    Mutant::PlansDuringUpdate,
    Mutant::OwnClock,
    Mutant::RepeatsItem,
    Mutant::EndsWithLead,
    Mutant::SwapsResults,
    Mutant::HaveBeforeSync,
    Mutant::SubmitsUnplaced,
    Mutant::ResultBeforeFiles,
    Mutant::BreaksPromise,
    Mutant::ForgetsSchedules,
    Mutant::NeverCopies,
];

#[expect(clippy::panic, reason = "a helper of tests")]
fn assert_whole(seed: u64) {
    let result = run(&Plan::of_seed(seed), &mut |_| {});
    let summary = result.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(summary.acknowledged > 0 && summary.crashes > 0, "too little happened: {summary}");
}

#[test]
fn a_history_with_an_upgrade_keeps_every_promise() {
    assert_whole(2);
}

#[test]
fn a_history_with_pipelines_keeps_every_promise() {
    assert_whole(FIRST_SEED_WITH_PIPELINES + 1);
}

#[test]
fn a_history_with_workers_and_handovers_keeps_every_promise() {
    assert_whole(FIRST_SEED_WITH_WORKERS + FIRST_SEED_WITH_HANDOVERS + 1);
}

#[test]
fn a_history_with_updates_keeps_every_promise() {
    assert_whole(simulator::limits::FIRST_SEED_WITH_UPDATES + 1);
}

#[test]
fn a_history_of_stored_files_keeps_every_promise() {
    assert_whole(FIRST_SEED_WITH_FILES + 1);
}

#[test]
fn broken_rules_that_show_early_are_found() {
    assert_found(FOUND_EARLY);
}
