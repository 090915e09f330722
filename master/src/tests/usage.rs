//! The sums of what submitters have used.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{Boot, ClusterChange, Command, JobId, JobSpec, LossCause};

use super::quotas::of;
use super::scene::*;
use crate::limits::{USAGE_MONTHS, USAGE_NAMES};
use crate::{Ledger, UsageSums};

const LONGEST_MONTH_MS: u64 = 31 * 86_400_000;

/// After a second each, job 1 has succeeded, 2 is lost and 3 is cancelled.
fn three_ends(level: u16) -> Book {
    let mut book = Book::new();
    book.apply(Command::Configure(ClusterChange::Level(level)));
    let mut job = JobSpec { cpu_milli: 2_000, ..of("eva") };
    job.extensions.resources.insert("gpu".to_string(), 500);
    for id in 1..=3 {
        book.submit(id, job.clone());
        book.assign(id, 1, BERT);
    }
    book.clock_ms = 1_000;
    book.finish(1, 1, BERT, success(""));
    book.requeue(2, 1, LossCause::Silent);
    book.cancel(3);
    book
}

fn months(book: &Book) -> Vec<UsageSums> {
    through_snapshot(&book.ledger, Ledger::new()).usage().values().map(|month| month.named["eva"]).collect()
}

fn sums(attempts: u64, lost: u64, cpu_ms: u64, slot_ms: u64) -> UsageSums {
    UsageSums { attempts, lost, cpu_ms, slot_ms, core_ms: 2 * slot_ms, gpu_ms: slot_ms / 2 }
}

#[test]
fn an_attempt_counts_once_in_the_month_of_its_end_also_if_its_result_is_late() {
    let mut book = three_ends(3);
    assert_eq!(months(&book), [sums(3, 1, 7, 3_000)]);
    book.clock_ms = 2_000;
    book.finish(3, 1, BERT, success(""));
    book.finish(3, 1, BERT, success(""));
    book.assign(2, 2, CARL);
    assert_eq!(months(&book), [sums(3, 1, 14, 4_000)]);
    book.clock_ms = LONGEST_MONTH_MS;
    book.finish(2, 1, BERT, success(""));
    assert_eq!(months(&book), [sums(2, 0, 14, 3_000), sums(2, 0, 7, 2 * LONGEST_MONTH_MS - 2_000)]);
}

#[test]
fn an_attempt_that_has_not_started_is_not_lost_from_level_5_on() {
    for (level, lost) in [(4, 2), (5, 1)] {
        let mut book = three_ends(level);
        book.assign(2, 2, CARL);
        book.requeue(2, 2, LossCause::NotStarted);
        book.assign(2, 3, ANNA);
        book.finish(2, 3, ANNA, success(""));
        assert_eq!(months(&book), [sums(5, lost, 14, 3_000)], "level {level}");
    }
}

#[test]
fn level_2_has_the_digest_and_the_snapshot_of_a_program_without_sums() {
    let mut book = three_ends(2);
    assert_eq!(
        (book.ledger.digest(), book.ledger.pieces().flatten().count()),
        (10_533_906_843_071_003_989, 614)
    );
    book.apply(Command::Configure(ClusterChange::Level(3)));
    book.clock_ms = 2_000;
    book.finish(2, 1, BERT, success(""));
    book.finish(3, 1, BERT, success(""));
    assert_eq!(months(&book), [sums(2, 0, 14, 4_000)], "what was never counted is not taken back");
}

#[test]
fn months_and_names_are_bounded() {
    let mut book = three_ends(3);
    let run = |book: &mut Book, names: usize| {
        let mut commands = Vec::new();
        for name in 0..names {
            let (origin, spec) = (book.origin(), Arc::new(of(&name.to_string())));
            let job = JobId(origin.number.into());
            commands.push(Command::Submit { job, spec, key: None, fingerprint: [0; 32], origin });
            commands.push(Command::Assign { job, attempt: 1, node: BERT, boot: Boot(1) });
            commands.push(Command::Cancel { job });
        }
        book.clock_ms += LONGEST_MONTH_MS;
        book.apply_all(commands);
    };
    (0..USAGE_MONTHS).for_each(|_| run(&mut book, 1));
    run(&mut book, USAGE_NAMES + 5);
    let (kept, newest) = (book.ledger.usage().len(), book.ledger.usage().values().next_back().unwrap());
    assert_eq!((kept, newest.named.len(), newest.others.attempts), (USAGE_MONTHS, USAGE_NAMES, 5));
}
