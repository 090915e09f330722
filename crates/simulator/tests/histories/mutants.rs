//! Tests that the simulator finds every rule broken on purpose, by the invariant that the rule protects.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use simulator::limits::{
    FIRST_SEED_WITH_FILES, FIRST_SEED_WITH_HANDOVERS, FIRST_SEED_WITH_HOLDS, FIRST_SEED_WITH_OLD_DISKS,
    FIRST_SEED_WITH_WORKERS,
};
use simulator::{INVARIANTS, Mutant, Plan, Violation, run};

/// Maximum number of seeds that are tried to find a broken rule.
const SEEDS: u64 = 600;

/// Invariants that each broken rule may violate first.
const EXPECTED: &[(Mutant, &[&str])] = &[
    (Mutant::AckBeforeMajority, &["acked_survives"]),
    (Mutant::MessagesBeforeSync, &["acked_survives", "one_leader_a_term", "same_ledger"]),
    (Mutant::VotesTwice, &["one_leader_a_term"]),
    (Mutant::LeadBeforeOwnEntry, &["acked_survives", "no_repeat_in_calm", "never_over_capacity"]),
    // The incomplete write may contain the entry itself. The node must then stop before others miss the entry.
    (Mutant::TornTailTaken, &["acked_survives", "same_ledger"]),
    (Mutant::FailedSyncTrusted, &["acked_survives"]),
    (Mutant::ReadWithoutIndex, &["acked_survives"]),
    (Mutant::OwnWallTime, &["same_ledger"]),
    (Mutant::EarlierSessionHeard, &["no_run_while_held", "no_repeat_in_calm", "old_disk_ends"]),
    (Mutant::SecondResult, &["one_result", "terminal_is_final"]),
    (Mutant::CancelsEnded, &["terminal_is_final", "result_is_of_its_payload"]),
    (Mutant::LateFailureCounts, &["no_run_while_held"]),
    (Mutant::SameAttemptNumber, &["no_run_while_held"]),
    (Mutant::KeyPerGateway, &["key_is_one_job"]),
    (Mutant::SkipsFacts, &["logs_complete"]),
    (Mutant::OnceMore, &["at_most_once"]),
    (Mutant::TellsTwice, &["told_once"]),
    (Mutant::StartsBlocked, &["after_parents"]),
    (Mutant::ForgetsAwaited, &["nobody_forgotten"]),
    (Mutant::RedispatchWhileHeld, &["no_run_while_held", "no_repeat_in_calm"]),
    (Mutant::SlotFreedByJobsEnd, &["never_over_capacity"]),
    (Mutant::OverCapacity, &["never_over_capacity"]),
    (Mutant::ForgetsRestarts, &["queue_moves"]),
    (Mutant::RequeuesHanded, &["handover_keeps"]),
    (Mutant::IgnoresLostAfter, &["waited_for"]),
    (Mutant::IgnoresShares, &["shares_hold"]),
    (Mutant::NeverReserves, &["nobody_starves"]),
    (Mutant::NeverPauses, &["failing_node_is_avoided"]),
    (Mutant::OwnClock, &["not_too_early", "nobody_forgotten"]),
    (Mutant::ForgetsDelayed, &["nobody_forgotten"]),
    (Mutant::FiresAgain, &["fires_once"]),
    (Mutant::CountsRetries, &["batch_counts"]),
    (Mutant::RepeatsItem, &["item_is_one_job"]),
    (Mutant::LevelTooEarly, &["same_ledger"]),
    (Mutant::DeliveredUnsent, &["told_once"]),
    (Mutant::EndsWithLead, &["no_repeat_in_calm"]),
    (Mutant::SwapsResults, &["result_is_of_its_payload"]),
    (Mutant::FloorTooHigh, &["acked_survives"]),
    (Mutant::AdmitsCopy, &["copy_is_refused"]),
    (Mutant::FollowsCopy, &["acked_survives", "one_leader_a_term", "same_ledger", "old_disk_ends"]),
    (Mutant::RepeatsRequestNumbers, &["ack_names_its_job"]),
    (Mutant::TakesAnyAnswer, &["ack_names_its_job"]),
    (Mutant::RecordsNoRun, &["old_disk_ends", "no_repeat_in_calm", "no_run_while_held"]),
    (Mutant::HearsOldDisk, &["old_disk_ends", "no_repeat_in_calm", "no_run_while_held"]),
    (Mutant::IgnoresOwnPast, &["old_disk_ends"]),
    (Mutant::FoundsAgain, &["one_leader_a_term"]),
    (Mutant::AssignsHeld, &["held_never_starts"]),
    (Mutant::PlansDuringUpdate, &["placed_as_updated", "never_over_capacity", "shares_hold"]),
    (Mutant::IgnoresArrivingEntry, &["load_is_harmless"]),
    (Mutant::SilentWhileWriting, &["load_is_harmless"]),
    (Mutant::SilentWhileBusy, &["load_is_harmless"]),
    (Mutant::IgnoresArrivingData, &["load_is_harmless"]),
    (Mutant::NeverSaysHearing, &["load_is_harmless"]),
    (Mutant::TimesOutInTransfer, &["load_is_harmless"]),
    (Mutant::DropsEarlierRead, &["load_is_harmless"]),
    (Mutant::TrustsDeafNode, &["loss_is_noticed"]),
    (Mutant::ResendsByTimer, &["sent_once"]),
    (Mutant::NeverSaysPending, &["sent_once"]),
    (Mutant::LeavesLargeUnanswered, &["sent_once"]),
    (Mutant::SendsBeforeAnswer, &["sent_once"]),
    (Mutant::NoRequestWindow, &["sent_once"]),
    (Mutant::NoResultWindow, &["sent_once"]),
    (Mutant::NoDispatchWindow, &["sent_once"]),
    (Mutant::NoLogWindow, &["sent_once"]),
    (Mutant::ProbesWithEntries, &["sent_once"]),
    (Mutant::FreesSlotBeforeSend, &["never_over_capacity"]),
    (Mutant::ReadsOldLedger, &["acked_survives"]),
    (Mutant::LeavesEarly, &["copies_kept"]),
    (Mutant::ForgetsVacancy, &["vacancy_filled"]),
    (Mutant::LearnsAll, &["worker_is_empty"]),
    (Mutant::GreetsOnce, &["leader_is_followed"]),
    (Mutant::OutsiderStands, &["leader_is_followed"]),
    (Mutant::IgnoresHigherTerm, &["leader_is_followed"]),
    (Mutant::LeaseStays, &["leader_returns"]),
    (Mutant::HaveBeforeSync, &["files_survive", "named_stays"]),
    (Mutant::SubmitsUnplaced, &["files_survive"]),
    (Mutant::ResultBeforeFiles, &["files_survive"]),
    // The file may go just before the entry that names it.
    (Mutant::BreaksPromise, &["named_stays", "files_survive"]),
    (Mutant::OldNames, &["named_stays"]),
    (Mutant::ForgetsSchedules, &["named_stays"]),
    (Mutant::NeverCopies, &["files_heal"]),
    (Mutant::KeepsAll, &["files_heal"]),
];

/// Returns the first violation found, or `None`.
fn find(mutant: Mutant) -> Option<Violation> {
    let simulate = |seed| run(&Plan { mutant: Some(mutant), ..Plan::of_seed(seed) }, &mut |_| {});
    let first = match mutant {
        Mutant::RequeuesHanded | Mutant::IgnoresLostAfter => FIRST_SEED_WITH_HANDOVERS,
        Mutant::AdmitsCopy | Mutant::FollowsCopy => simulator::limits::FIRST_SEED_WITH_MOVES,
        Mutant::RepeatsRequestNumbers
        | Mutant::TakesAnyAnswer
        | Mutant::IgnoresOwnPast
        | Mutant::FoundsAgain => FIRST_SEED_WITH_OLD_DISKS,
        // A worker has no ledger in which it could notice an old disk by itself.
        Mutant::RecordsNoRun | Mutant::HearsOldDisk => FIRST_SEED_WITH_WORKERS + FIRST_SEED_WITH_OLD_DISKS,
        Mutant::AssignsHeld => FIRST_SEED_WITH_HOLDS,
        Mutant::PlansDuringUpdate => simulator::limits::FIRST_SEED_WITH_UPDATES + 3,
        Mutant::NeverPauses => simulator::limits::FIRST_SEED_WITH_FAILING_NODE,
        Mutant::RepeatsItem => simulator::limits::FIRST_SEED_WITH_PIPELINES,
        // In every third history the first leader's clock is ahead. In others, a late schedule may show the fault first.
        Mutant::OwnClock => 3,
        // In the first history, the attempt that has lost its result starts again before the wrong result is recorded.
        Mutant::SwapsResults => 2,
        // Only one in several hundred histories shows it, and the search would take minutes.
        Mutant::SendsBeforeAnswer => simulator::limits::FIRST_SEED_WITH_SLOW_LINKS + 117,
        _ if mutant >= Mutant::HaveBeforeSync => FIRST_SEED_WITH_FILES,
        _ if mutant >= Mutant::ReadsOldLedger => FIRST_SEED_WITH_WORKERS,
        _ if mutant >= Mutant::IgnoresArrivingEntry => simulator::limits::FIRST_SEED_WITH_SLOW_LINKS,
        _ => 1,
    };
    (first..first + SEEDS).find_map(|seed| simulate(seed).err())
}

/// Formats a row of the result table.
fn line(mutant: Mutant, found: Option<&Violation>) -> String {
    let rule = format!("{mutant:?}");
    match found {
        Some(Violation { invariant, seed, step, .. }) => {
            format!("{rule:<22} {invariant:<26} {seed:>5} {step:>8}")
        }
        None => format!("{rule:<22} nothing"),
    }
}

#[test]
fn each_broken_rule_is_found_by_the_promise_meant_for_it() {
    assert_found(Mutant::ALL);
}

/// Asserts that each of these broken rules violates an invariant that is meant for it.
#[expect(clippy::print_stdout, clippy::expect_used, reason = "a helper of tests, which prints their report")]
pub(crate) fn assert_found(mutants: &[Mutant]) {
    let expected: Vec<_> = EXPECTED.iter().filter(|(mutant, _)| mutants.contains(mutant)).collect();
    let next = AtomicUsize::new(0);
    let search = || {
        let mut found = Vec::new();
        while let Some((index, (mutant, _))) =
            Some(next.fetch_add(1, Ordering::Relaxed)).and_then(|index| Some((index, *expected.get(index)?)))
        {
            let violation = find(*mutant);
            println!("{}", line(*mutant, violation.as_ref()));
            found.push((index, violation));
        }
        found
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from).min(8);
    let mut found: Vec<(usize, Option<Violation>)> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(search)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no history panics")).collect()
    });
    found.sort_by_key(|(index, _)| *index);
    println!("\n{:<22} {:<26} {:>5} {:>8}", "broken rule", "found by", "seed", "step");
    let mut wrong = Vec::new();
    for (index, violation) in found {
        let (mutant, promises) = *expected[index];
        println!("{}", line(mutant, violation.as_ref()));
        let Some(violation) = violation else {
            wrong.push(format!("{mutant:?} lived through {SEEDS} histories"));
            continue;
        };
        if !promises.contains(&violation.invariant) {
            wrong.push(format!("{mutant:?} broke another promise: {violation}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_of_them_has_its_line_here() {
    let listed: BTreeSet<Mutant> = EXPECTED.iter().map(|(mutant, _)| *mutant).collect();
    assert_eq!(listed, Mutant::ALL.iter().copied().collect());
}

#[test]
fn each_promise_has_a_broken_rule_that_it_finds() {
    let tried: BTreeSet<&str> = EXPECTED.iter().flat_map(|(_, promises)| promises.iter().copied()).collect();
    assert_eq!(tried, BTreeSet::from(INVARIANTS));
}
