//! Conversion of a ledger into a snapshot, and back.

use super::scene::*;
use crate::{BadSnapshot, Effect, Ledger, LedgerBuilder};
use alloc::string::ToString;
use alloc::vec::Vec;
use protocol::level::ProgramTooOld;
use protocol::people::{Grant, Invitation, PeopleChange};
use protocol::{
    Answer, ClusterChange, Command, CommandBatch, ForwardId, JobExtensions, JobId, JobSpec, LEVEL,
};

/// A ledger with items of every kind: ended, running, queued and scheduled jobs, keys, answers, facts.
fn full() -> Book {
    let mut book = Book::new();
    for job in 1..=300 {
        let origin = ForwardId { floor: 1, ..book.origin() };
        let answer = book.submit_as(job, spec("echo"), Some(&std::format!("key {job}")), [7; 32], origin);
        assert_eq!(answer, Answer::Accepted { job: JobId(job), replayed: false });
    }
    for job in 1..=200 {
        book.assign(job, 1, ANNA);
    }
    for job in 1..=100 {
        book.finish(job, 1, ANNA, success("well"));
    }
    book.finish(101, 1, ANNA, failure());
    book.cancel(300);
    book
}

fn pieces(ledger: &Ledger) -> Vec<Vec<u8>> {
    ledger.pieces().collect()
}

#[test]
fn people_and_invitations_are_one_piece_that_keeps_its_bytes() {
    let mut book = Book::new();
    let add = PeopleChange::Add { name: "a".into(), role: "b".into(), token: [7; 32] };
    for change in [add, PeopleChange::Invite([8; 32], Invitation { grant: Grant::Nodes, expires_ms: 9 })] {
        let origin = book.origin();
        book.apply(Command::People { change, origin });
    }
    let version = book.ledger.applied() as u8;
    let piece = [&[24, version, 1, 1, 97, 1, 98, 1][..], &[7; 32], &[1], &[8; 32], &[0, 9]].concat();
    assert!(pieces(&book.ledger).contains(&piece));
    assert_eq!(through_snapshot(&book.ledger, Ledger::new()).people(), book.ledger.people());
}

#[test]
fn it_comes_back_as_it_was_and_goes_on_alike() {
    let mut book = full();
    let restored = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!(pieces(&restored), pieces(&book.ledger));
    assert_eq!(
        (restored.digest(), restored.applied(), restored.rev()),
        (book.ledger.digest(), book.ledger.applied(), book.ledger.rev())
    );
    assert_eq!((restored.counts(), restored.live_bytes()), (book.ledger.counts(), book.ledger.live_bytes()));
    assert_eq!(restored.first_fact(), book.ledger.first_fact());
    assert!(restored.queued().eq(book.ledger.queued()) && restored.scheduled().eq(book.ledger.scheduled()));
    // Recorded answers stay valid, and a key still belongs to one job.
    let command = Command::Submit {
        job: JobId(900),
        spec: spec("echo").into(),
        key: Some("key 250".to_string()),
        fingerprint: [7; 32],
        origin: book.origin(),
    };
    let entry = CommandBatch { clock_ms: 1, wall_ms: 1, term: 1, commands: [command].into() };
    let mut twin = restored;
    let effects = twin.apply(book.ledger.applied() + 1, &entry);
    assert_eq!(effects, book.ledger.apply(book.ledger.applied() + 1, &entry));
    let known = Answer::Accepted { job: JobId(250), replayed: true };
    assert!(matches!(&effects[..], [Effect::Decided { answer, .. }] if *answer == known), "{effects:?}");
}

#[test]
fn a_missing_repeated_or_cut_piece_is_refused() {
    let whole = pieces(&full().ledger);
    assert!(whole.len() > 5, "there are several pieces");
    let restored = |pieces: &[Vec<u8>]| {
        let mut builder = LedgerBuilder::new(Ledger::new());
        pieces.iter().try_for_each(|piece| builder.add_piece(piece))?;
        builder.finish().map(|ledger| ledger.digest())
    };
    assert_eq!(restored(&whole), Ok(full().ledger.digest()));
    for index in 0..whole.len() {
        let mut missing = whole.clone();
        missing.remove(index);
        // The first piece of a gateway contains only its floor, which the other pieces repeat.
        let repeats_itself = index == 3;
        assert!(restored(&missing).is_err() || repeats_itself, "without piece {index}");
        let mut cut = whole.clone();
        cut[index].pop();
        assert_eq!(restored(&cut), Err(BadSnapshot::Malformed), "piece {index} cut");
    }
    let mut swapped = whole.clone();
    swapped.swap(0, 1);
    assert!(restored(&swapped).is_err());
    assert!(restored(&[]).is_err());
}

#[test]
fn a_snapshot_above_this_programs_level_is_refused() {
    let mut head = pieces(&Ledger::new()).remove(0);
    // The variant, then the version. Both take one byte in postcard.
    assert_eq!(head[..2], [0, 4]);
    head[1] = 99;
    let refused = LedgerBuilder::new(Ledger::new()).add_piece(&head);
    assert_eq!(refused, Err(BadSnapshot::Newer(ProgramTooOld { needed: 95, known: LEVEL })));
}

/// Processor time of this thread so far. Unlike elapsed time, it does not depend on the load of the machine.
fn cpu_time() -> std::time::Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux says");
    let ns = text.split_whitespace().next().and_then(|ns| ns.parse().ok()).expect("nanoseconds");
    std::time::Duration::from_nanos(ns)
}

/// A snapshot is made from a clone, on another thread, while the ledger continues. The cost for the ledger is the
/// copying of the shards that it modifies. This test uses the largest possible entries, with a thousand jobs each.
#[test]
fn a_snapshot_of_many_queued_jobs_does_not_make_an_entry_slow() {
    let count: u64 = std::env::var("SNAPSHOT_JOBS").ok().and_then(|n| n.parse().ok()).unwrap_or(100_000);
    let mut book = Book::new();
    let shared = alloc::sync::Arc::new(spec("echo"));
    // Random like real ids, so that the jobs spread over the shards.
    let id = |number: u64| {
        JobId(u128::from(number.wrapping_mul(0x9E37_79B9_7F4A_7C15)) << 32 | u128::from(number))
    };
    let entry = |first: u64, jobs: u64| CommandBatch {
        clock_ms: first,
        wall_ms: first,
        term: 1,
        commands: (first..first + jobs)
            .map(|number| Command::Submit {
                job: id(number),
                spec: alloc::sync::Arc::clone(&shared),
                key: None,
                fingerprint: [0; 32],
                origin: ForwardId { gateway: BERT, boot: protocol::Boot(1), number, floor: number },
            })
            .collect(),
    };
    let ledger = &mut book.ledger;
    let mut next = 1;
    let mut apply = |ledger: &mut Ledger, jobs: u64| {
        let made = entry(next, jobs);
        next += jobs;
        let began = cpu_time();
        ledger.apply(ledger.applied() + 1, &made);
        cpu_time() - began
    };
    for _ in 0..count / 1_000 {
        apply(ledger, 1_000);
    }
    let usual = (0..10).map(|_| apply(ledger, 1_000)).max().unwrap_or_default();
    let began = std::time::Instant::now();
    let copy = ledger.clone();
    let cloned = began.elapsed();
    let encoding = std::thread::spawn(move || {
        let began = std::time::Instant::now();
        let (pieces, bytes) = copy.pieces().fold((0, 0), |(n, bytes), piece| (n + 1, bytes + piece.len()));
        (pieces, bytes, began.elapsed(), copy)
    });
    let mut worst = std::time::Duration::ZERO;
    for _ in 0..20 {
        worst = worst.max(apply(ledger, 1_000));
    }
    let (pieces, bytes, took, copy) = encoding.join().expect("it ends");
    let made: Vec<_> = copy.pieces().collect();
    let mut builder = LedgerBuilder::new(Ledger::new());
    let began = cpu_time();
    made.iter().for_each(|piece| builder.add_piece(piece).expect("it is read"));
    let taken = cpu_time() - began;
    let same = builder.finish().expect("it is whole");
    let restored = cpu_time() - began;
    assert!(same.pieces().eq(made), "it comes back as it was");
    std::println!(
        "{count} jobs: clone {cloned:?}; an entry of 1,000 jobs takes {usual:?} at most, {worst:?} during a snapshot; {pieces} pieces, {bytes} bytes in {took:?}, read again in {taken:?}, whole after {restored:?}"
    );
    assert!(pieces as u64 > count / 4_096);
    assert!(worst < usual + std::time::Duration::from_millis(50), "{usual:?} {worst:?}");
}

/// A small ledger with jobs in several states. One of them is a manual retry of another.
fn small() -> Book {
    let mut book = Book::new();
    let origin = book.origin();
    book.submit_as(1, spec("echo"), Some("key"), [7; 32], origin);
    let extensions = JobExtensions { retry_of: Some(JobId(1)), ..JobExtensions::default() };
    book.submit(2, JobSpec { extensions, timeout_ms: Some(9), ..spec("sh") });
    book.submit(3, spec("sleep"));
    book.assign(1, 1, ANNA);
    book.finish(1, 1, ANNA, success("well"));
    book.assign(2, 1, BERT);
    book
}

/// The pieces in a fixture, one a line, and the ledger that they give.
fn read(fixture: &str) -> (Vec<Vec<u8>>, Ledger) {
    let byte = |hex: &str, at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
    let lines = fixture.lines();
    let given: Vec<Vec<u8>> =
        lines.map(|hex| (0..hex.len()).step_by(2).map(|at| byte(hex, at)).collect()).collect();
    let mut builder = LedgerBuilder::new(Ledger::new());
    given.iter().for_each(|piece| builder.add_piece(piece).expect("it is read"));
    (given, builder.finish().expect("it is whole"))
}

#[test]
fn a_snapshot_has_the_form_of_the_clusters_level() {
    let mut book = small();
    assert_eq!(pieces(&book.ledger)[0][1], 4);
    book.apply(Command::Configure(ClusterChange::Level(1)));
    let (given, restored) = read(include_str!("snapshot_5.hex"));
    assert_eq!((given[0][1], restored.level()), (5, 1));
    assert_eq!(pieces(&book.ledger), given, "it is written alike");
    assert_eq!(pieces(&restored), given);
}

#[test]
fn a_snapshot_written_by_the_first_version_is_read() {
    let (given, restored) = read(include_str!("snapshot_1.hex"));
    let same = small().ledger;
    assert_eq!((restored.digest(), pieces(&restored)), (same.digest(), pieces(&same)));
    assert_eq!(restored.job(JobId(2)).and_then(|job| job.spec.extensions.retry_of), Some(JobId(1)));
    // For jobs without extensions, the format differs only in the version and in the list of former clusters, which is empty.
    let mut now = pieces(&restored);
    assert_eq!(now.remove(1).len(), 2);
    assert_eq!((now[0][1], core::mem::replace(&mut now[0][1], 1)), (4, 4));
    assert_eq!(now, given);
}

#[test]
fn what_a_job_asks_beyond_the_first_version_is_in_a_snapshot() {
    let mut book = small();
    let extensions = JobExtensions { quiet_limit_ms: Some(60_000), ..JobExtensions::default() };
    book.submit(4, JobSpec { extensions: extensions.clone(), ..spec("sh") });
    let restored = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!(restored.job(JobId(4)).map(|job| job.spec.extensions.clone()), Some(extensions));
}

#[test]
fn secrets_are_a_piece_that_keeps_its_bytes() {
    let (mut book, name) = (Book::new(), protocol::secret::SecretName::new("a", "B"));
    let change = protocol::secret::SecretChange { name: name.clone(), ciphertext: Some("c".into()) };
    let origin = book.origin();
    book.apply(Command::Secret { change, origin });
    let set = protocol::codec::encode(&book.ledger.secret(&name).unwrap().set_ms);
    assert!(pieces(&book.ledger).contains(&[&[27, 1, 1, 97, 1, 66, 1, 99], &set[..]].concat()));
    assert_eq!(through_snapshot(&book.ledger, Ledger::new()).secret(&name), book.ledger.secret(&name));
}
