//! Numbers of jobs, and what the jobs of a batch share, through upgrades, recoveries and snapshots.

use super::scene::*;
use crate::Ledger;
use protocol::{ClusterChange, ClusterId, Command, JobId};

fn at_level(level: u16) -> Book {
    let mut book = Book::new();
    book.apply(Command::Configure(ClusterChange::Level(level)));
    book
}

/// Submits a job to the ledger as a snapshot gives it back.
fn next_number(book: &mut Book, job: u128) -> Option<u64> {
    book.ledger = through_snapshot(&book.ledger, Ledger::new());
    book.submit(job, spec("echo"));
    book.ledger.numbering().number(book.job(job).order)
}

#[test]
fn numbers_begin_with_level_3_and_a_recovery_skips_more_the_older_its_state_is() {
    let mut book = at_level(2);
    assert_eq!(next_number(&mut book, 1), None);
    book.apply(Command::Configure(ClusterChange::Level(3)));
    assert_eq!([2, 3].map(|job| next_number(&mut book, job)), [Some(1), Some(2)]);
    book.clock_ms += 5_000;
    book.apply(Command::Recover { epoch: 1, node: ANNA, previous: ClusterId(1) });
    assert_eq!(next_number(&mut book, 4), Some(1_050_003));
    assert_eq!([1, 3].map(|order| book.ledger.numbering().number(order)), [None, Some(2)]);
}

#[test]
fn a_recovery_below_level_3_stores_nothing_about_numbers() {
    let mut book = at_level(2);
    let pieces = book.ledger.pieces().count();
    book.apply(Command::Recover { epoch: 1, node: ANNA, previous: ClusterId(1) });
    assert_eq!((book.ledger.pieces().count(), next_number(&mut book, 1)), (pieces, None));
}

#[test]
fn a_snapshot_has_a_shared_payload_once() {
    let (mut book, mut job) = (at_level(3), spec("echo"));
    (job.payload, job.extensions.shares_payload) = (alloc::vec![7; 100_000].into(), true);
    (1..=10).for_each(|id| drop(book.submit(id, job.clone())));
    book.cancel(1);
    assert!(book.ledger.pieces().map(|piece| piece.len()).sum::<usize>() < 110_000);
    let read = through_snapshot(&book.ledger, Ledger::new());
    let [first, last] = [1, 10].map(|id| read.job(JobId(id)).unwrap());
    assert!(last == book.job(10) && first.spec.payload.as_ptr() == last.spec.payload.as_ptr());
}
