//! The record of each node's newest run.

use super::scene::*;
use crate::limits::RUNS;
use crate::{Ledger, LedgerBuilder};
use alloc::vec::Vec;
use protocol::runs::RunId;
use protocol::{Boot, ClusterChange, Command, Member, NodeId};

fn run(boot: u64, nonce: u32) -> RunId {
    RunId { boot: Boot(boot), nonce }
}

fn record(book: &mut Book, node: NodeId, run: RunId) {
    book.apply(Command::Configure(ClusterChange::Run { node, run }));
}

fn with_run_of_bert() -> Book {
    let mut book = Book::new();
    book.apply(Command::Configure(ClusterChange::Level(protocol::runs::LEVEL)));
    record(&mut book, BERT, run(1, 7));
    book
}

#[test]
fn a_boot_number_belongs_to_its_first_run_also_after_the_member_was_removed() {
    let mut book = with_run_of_bert();
    record(&mut book, BERT, run(1, 8));
    // A copy that was never admitted.
    record(&mut book, BERT, run(5, 9));
    book.apply(Command::Configure(ClusterChange::Leave(BERT)));
    let runs = [run(0, 7), run(1, 7), run(1, 8), run(2, 8)];
    assert_eq!(runs.map(|run| book.ledger.is_superseded(BERT, run)), [true, false, true, false]);
}

#[test]
fn runs_are_a_piece_of_the_snapshot_that_keeps_its_bytes() {
    let book = with_run_of_bert();
    assert!(book.ledger.pieces().any(|piece| piece == [32, 1, BERT.0 as u8, 1, 7]));
    let mut builder = LedgerBuilder::new(Ledger::new());
    for piece in book.ledger.pieces() {
        builder.add_piece(&piece).unwrap();
    }
    assert!(builder.finish().unwrap().is_superseded(BERT, run(1, 8)));
}

#[test]
fn the_runs_of_former_members_make_room() {
    let mut book = with_run_of_bert();
    let bert = book.ledger.member(BERT).unwrap().clone();
    let mut commands = Vec::new();
    for number in 0..=RUNS as u64 {
        let id = NodeId(1_000 + number);
        let guest = Member { id, name: "guest".into(), ..bert.clone() };
        commands.push(Command::Configure(ClusterChange::Member(guest)));
        commands.push(Command::Configure(ClusterChange::Run { node: id, run: run(1, 1) }));
        commands.push(Command::Configure(ClusterChange::Leave(id)));
    }
    // One entry, because the whole ledger is checked after each.
    book.apply_all(commands);
    assert!(book.ledger.is_superseded(NodeId(1_000 + RUNS as u64), run(1, 2)));
    assert!(book.ledger.runs.len() <= RUNS);
    assert!(book.ledger.is_superseded(BERT, run(1, 8)));
}
