//! Jobs after their end: they stay in the ledger for a while, become history, and are forgotten.

use super::scene::*;
use crate::limits::UNKNOWN_RETENTION_MS;
use crate::{Effect, LedgerLimits, MemberRetentions, Retention};
use alloc::sync::Arc;
use alloc::vec::Vec;
use protocol::limits::{FORGET_JOBS, KEEP_BYTES, KEEP_JOBS, KEEP_MS};
use protocol::{
    Answer, AttemptRef, Boot, Command, FactKind, ForwardId, JobId, JobSpec, JobState, Refusal, Request,
    ResultVerdict, ToMaster,
};

/// Limits that keep this many ended jobs.
fn keeping(ended_jobs: u64) -> LedgerLimits {
    LedgerLimits { ended_jobs, ..LedgerLimits::default() }
}

/// Submits a job and cancels it, in two entries.
fn end_one(book: &mut Book, job: u128) {
    book.submit(job, spec("echo"));
    book.cancel(job);
}

fn held(book: &Book) -> Vec<u128> {
    book.ledger.newest(None).map(|job| job.id.0).collect()
}

#[test]
fn who_ended_first_leaves_first_whatever_the_order_of_acceptance() {
    let mut book = Book::with_limits(keeping(2));
    for job in 1..=5 {
        book.submit(job, spec("echo"));
    }
    for job in [3, 1, 5, 2] {
        book.cancel(job);
    }
    // Old jobs are removed at the start of an entry, so the jobs that it ends can still be read after it.
    assert_eq!(held(&book), [5, 4, 2, 1]);
    book.submit(6, spec("echo"));
    assert_eq!(held(&book), [6, 5, 4, 2]);
    assert_eq!((book.ledger.last_end(), book.ledger.counts()[&JobState::Cancelled]), (4, 4));
    assert_eq!(book.job(2).ending.map(|ending| ending.number), Some(4));
    assert_eq!(book.ledger.newest(Some(5)).map(|job| job.id.0).collect::<Vec<_>>(), [4, 2]);
}

#[test]
fn an_entry_that_ends_more_than_is_held_can_be_looked_at_until_the_next_one() {
    let mut book = Book::with_limits(keeping(3));
    for job in 1..=20 {
        book.submit(job, spec("echo"));
    }
    book.apply_all((1..=20).map(|job| Command::Cancel { job: JobId(job) }).collect());
    assert!((1..=20).all(|job| book.state(job) == JobState::Cancelled));
    book.apply_all(Vec::new());
    assert_eq!(held(&book), [20, 19, 18]);
}

#[test]
fn bytes_of_what_left_are_not_counted_and_bytes_are_a_bound_too() {
    let large = JobSpec { payload: bytes::Bytes::from(alloc::vec![0; 10_000]), ..spec("echo") };
    let mut book = Book::with_limits(LedgerLimits {
        ended_bytes: 25_000,
        live_bytes: 40_000,
        ..LedgerLimits::default()
    });
    for job in 1..=50 {
        assert_eq!(book.submit(job, large.clone()), Answer::Accepted { job: JobId(job), replayed: false });
        book.cancel(job);
    }
    assert_eq!(held(&book).len(), 3, "what was held when the last entry began, and its own");
    assert!(book.ledger.live_bytes() < 40_000, "{}", book.ledger.live_bytes());
}

#[test]
fn a_result_that_comes_after_its_job_left_is_a_recorded_nothing() {
    let mut book = Book::with_limits(keeping(1));
    book.submit(1, spec("echo"));
    book.assign(1, 1, ANNA);
    book.cancel(1);
    end_one(&mut book, 2);
    book.apply_all(Vec::new());
    assert!(book.ledger.job(JobId(1)).is_none());
    let digest = book.ledger.digest();
    let effects = book.finish(1, 1, ANNA, success("late"));
    assert_eq!(effects, [Effect::NoEffect { command: 0, job: Some(JobId(1)) }]);
    assert_ne!(book.ledger.digest(), digest, "the entry counts all the same");
    assert!(is_void(&book.cancel(1)) && book.ledger.last_end() == 2);
}

#[test]
fn a_key_lives_on_when_its_job_has_left_and_ends_when_it_is_forgotten() {
    let mut book = Book::with_limits(keeping(1));
    let origin = |number| ForwardId { gateway: BERT, boot: Boot(1), number, floor: number };
    book.submit_as(1, spec("echo"), Some("k"), [1; 32], origin(1));
    book.cancel(1);
    (2..=9).for_each(|job| end_one(&mut book, job));
    assert!(book.ledger.job(JobId(1)).is_none());
    let again = book.submit_as(10, spec("echo"), Some("k"), [1; 32], origin(2));
    assert_eq!(again, Answer::Accepted { job: JobId(1), replayed: true });
    let other = book.submit_as(11, spec("echo"), Some("k"), [2; 32], origin(3));
    assert_eq!(other, Answer::Refused(Refusal::KeyReused { job: JobId(1) }));
    book.apply(Command::Forget { after: 0, upto: 1 });
    assert!(book.ledger.job_of_key("k").is_none());
    let anew = book.submit_as(12, spec("echo"), Some("k"), [1; 32], origin(4));
    assert_eq!(anew, Answer::Accepted { job: JobId(12), replayed: false });
}

#[test]
fn forgetting_is_decided_by_applying_and_lets_jobs_in_memory_go_too() {
    let mut book = Book::with_limits(keeping(10));
    (1..=5).for_each(|job| end_one(&mut book, job));
    for (after, upto) in [(1, 2), (0, 0), (0, 6), (0, FORGET_JOBS + 1)] {
        assert!(is_void(&book.apply(Command::Forget { after, upto })), "{after} to {upto}");
    }
    assert_eq!(facts(&book.apply(Command::Forget { after: 0, upto: 3 })), [FactKind::Forgotten { upto: 3 }]);
    book.apply_all(Vec::new());
    assert_eq!((held(&book), book.ledger.retention_floor().upto), ([5, 4].to_vec(), 3));
    assert!(
        book.ledger.retention_floor().wall_ms >= 1_000_000,
        "a time until which it is forgotten is known"
    );
}

#[test]
fn what_is_past_its_retention_is_over_by_number_by_age_or_by_bytes() {
    let mut book = Book::with_limits(keeping(2));
    let all = Retention::default();
    for hour in 0..10 {
        book.clock_ms = hour * 3_600_000;
        end_one(&mut book, 1 + u128::from(hour));
    }
    let now_ms = 9 * 3_600_000;
    let past = |book: &Book, retention| book.ledger.past_retention(&retention, now_ms);
    assert_eq!(past(&book, all), None);
    assert_eq!(past(&book, Retention { keep_jobs: 4, ..all }), Some(6));
    assert_eq!(past(&book, Retention { keep_ms: 2 * 3_600_000, ..all }), Some(8));
    assert_eq!(past(&book, Retention { keep_ms: 10 * 3_600_000, ..all }), None);
    let bytes = spec("echo").weight_bytes();
    assert_eq!(past(&book, Retention { keep_bytes: 3 * bytes, ..all }), Some(7));
    book.apply(Command::Forget { after: 0, upto: 8 });
    assert_eq!(past(&book, Retention { keep_ms: 2 * 3_600_000, ..all }), None, "that is forgotten already");
    assert_eq!((all.keep_ms, all.keep_jobs, all.keep_bytes), (KEEP_MS, KEEP_JOBS, KEEP_BYTES));
}

#[test]
fn marks_stay_bounded_however_long_history_grows() {
    let mut book = Book::with_limits(keeping(1));
    let mut marks = crate::ledger::ended_jobs::EndTimeIndex::default();
    for hour in 0..100_000 {
        let clock_ms = hour * 3_600_000;
        marks.record(crate::ledger::ended_jobs::EndMark {
            number: hour + 1,
            clock_ms,
            wall_ms: clock_ms,
            bytes: hour,
        });
    }
    let days_30 = |mark: &crate::ledger::ended_jobs::EndMark| mark.clock_ms + KEEP_MS <= 99_999 * 3_600_000;
    let exact = 100_000 - 30 * 24;
    let found = marks.newest(days_30).map_or(0, |mark| mark.number);
    assert!(found <= exact && exact - found <= 64, "{found} of {exact}: never too much, little too late");
    marks.forget(found);
    assert_eq!(marks.newest(days_30), None);
    end_one(&mut book, 1);
}

#[test]
fn a_leader_forgets_what_is_past_in_bounded_steps() {
    let mut scene = Scene::with_limits(&[2], keeping(5));
    scene.settings.retention.keep_jobs = 10;
    scene.promote();
    for _ in 0..30 {
        let job = scene.submit(spec("nobody serves this"));
        scene.call(ANNA, Request::Cancel { job });
    }
    scene.advance(100);
    assert_eq!((scene.ledger.last_end(), scene.ledger.retention_floor().upto), (30, 20));
    let digest = scene.ledger.digest();
    scene.advance(1_000);
    assert_eq!(scene.ledger.digest(), digest, "and nothing is proposed when nothing more is past");
}

/// Thirty ended jobs, and a new leader that keeps two of them and no files. anna keeps 25 and all files, bert 10.
fn unlike_retentions() -> Scene {
    let mut scene = Scene::with_slots(&[2, 2]);
    let level = Command::Configure(protocol::ClusterChange::Level(protocol::shared_settings::LEVEL));
    scene.apply(&protocol::CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    for (id, keep_jobs) in [(ANNA, 25), (BERT, 10)] {
        Retention { keep_jobs, ..Retention::default() }
            .add_to(&mut scene.workers.get_mut(&id).unwrap().offer);
    }
    for _ in 0..30 {
        let job = scene.submit(spec("nobody serves this"));
        scene.call(ANNA, Request::Cancel { job });
    }
    scene.advance(1_000);
    scene.settings.retention = Retention { keep_jobs: 2, keep_files_ms: 1, ..Retention::default() };
    scene
}

/// Passes the roster on to the leader, as its node does, and lets it act.
fn learn(scene: &mut Scene, known: &mut MemberRetentions) {
    scene.advance(1_000);
    known.update(&scene.master.roster(&scene.ledger));
    scene.master.set_member_retentions(known);
    scene.advance(1_000);
}

#[test]
fn the_longest_retention_applies_also_that_of_a_member_that_never_reports_to_this_leader() {
    let (mut scene, mut known) = (unlike_retentions(), MemberRetentions::default());
    learn(&mut scene, &mut known);
    scene.workers.get_mut(&ANNA).unwrap().cut = true;
    scene.promote();
    learn(&mut scene, &mut known);
    assert_eq!((scene.ledger.retention_floor().upto, scene.ledger.files_floor()), (5, 5));

    scene.workers.get_mut(&ANNA).unwrap().cut = false;
    scene.settings.retention.add_to(&mut scene.workers.get_mut(&ANNA).unwrap().offer);
    learn(&mut scene, &mut known);
    assert_eq!(scene.ledger.retention_floor().upto, 20, "now bert's is the longest");
}

#[test]
fn a_leader_waits_for_an_unknown_retention_for_a_limited_time() {
    let mut scene = unlike_retentions();
    scene.workers.get_mut(&ANNA).unwrap().cut = true;
    scene.promote();
    learn(&mut scene, &mut MemberRetentions::default());
    assert_eq!(scene.ledger.files_floor(), 0);
    scene.master.now_ms += UNKNOWN_RETENTION_MS;
    scene.advance(1_000);
    assert_eq!(scene.ledger.retention_floor().upto, 20);
}

#[test]
fn a_leader_ends_the_retention_of_files_by_age_and_a_snapshot_keeps_that() {
    let mut scene = Scene::with_slots(&[2]);
    scene.settings.retention.keep_files_ms = 1_000;
    scene.promote();
    let [ended, open] = [(); 2].map(|()| scene.submit(spec("nobody serves this")));
    scene.call(ANNA, Request::Cancel { job: ended });
    scene.advance(2_000);
    assert_eq!(scene.ledger.files_floor(), 0, "older nodes do not know the command");

    let apply = |scene: &mut Scene, command| {
        scene.apply(&protocol::CommandBatch { clock_ms: 0, wall_ms: 0, term: 5, commands: [command].into() })
    };
    apply(&mut scene, Command::Configure(protocol::ClusterChange::Level(2)));
    scene.advance(100);
    let restored = through_snapshot(&scene.ledger, crate::Ledger::with_limits(LedgerLimits::default()));
    assert_eq!(restored.digest(), scene.ledger.digest());
    assert_eq!([ended, open].map(|job| restored.keeps_files(&restored.job(job).unwrap())), [false, true]);
    for upto in [1, 2] {
        assert!(
            is_void(&apply(&mut scene, Command::ForgetFiles { upto })),
            "{upto} is done, or has not ended"
        );
    }

    scene.call(ANNA, Request::Cancel { job: open });
    scene.advance(500);
    assert_eq!(scene.ledger.files_floor(), 1, "its time is not over");
}

#[test]
fn a_late_result_of_a_job_that_left_is_answered_as_forgotten_also_when_it_was_on_its_way() {
    let mut scene = Scene::with_limits(&[2], keeping(1));
    let (one, two) = (scene.submit(spec("echo")), scene.submit(spec("echo")));
    let attempt = |job| AttemptRef { job, attempt: 1 };
    for worker in scene.workers.values_mut() {
        worker.cut = true;
    }
    for job in [one, two] {
        let number = scene.forward(ANNA, Request::Cancel { job });
        assert!(number > 0);
        scene.process();
    }
    // The second job is still in the ledger, and leaves it while its late result is in flight.
    let outcome = success("late");
    let result = ToMaster::Result { attempt: attempt(two), outcome: Arc::clone(&outcome) };
    scene.master.on_message(&scene.ledger, ANNA, Boot(1), 1, result);
    let third = JobId(77);
    let origin = ForwardId { gateway: BERT, boot: Boot(1), number: 1, floor: 1 };
    let submit = Command::Submit {
        job: third,
        spec: Arc::new(spec("nobody serves this")),
        key: None,
        fingerprint: [0; 32],
        origin,
    };
    for commands in [[submit].to_vec(), [Command::Cancel { job: third }].to_vec(), Vec::new()] {
        scene.apply(&protocol::CommandBatch { clock_ms: 0, wall_ms: 0, term: 5, commands });
    }
    assert!(scene.ledger.job(two).is_none());
    for worker in scene.workers.values_mut() {
        worker.cut = false;
    }
    scene.process();
    let late = ToMaster::Result { attempt: attempt(one), outcome };
    scene.master.on_message(&scene.ledger, ANNA, Boot(1), 1, late);
    scene.process();
    let settled = &scene.workers[&ANNA].settled;
    assert_eq!(
        settled,
        &[(attempt(two), ResultVerdict::Forgotten), (attempt(one), ResultVerdict::Forgotten)]
    );
}

#[test]
fn a_hundred_thousand_ended_jobs_leave_one_old_open_job_and_a_bounded_tail() {
    let mut book = Book::new();
    book.submit(1, spec("echo"));
    for round in 0..100_u128 {
        let jobs = (0..1_000).map(|n| JobId(2 + round * 1_000 + n));
        let mut commands = Vec::new();
        for job in jobs {
            let origin = book.origin();
            let spec = Arc::new(spec("echo"));
            commands.push(Command::Submit { job, spec, key: None, fingerprint: [0; 32], origin });
            commands.push(Command::Cancel { job });
        }
        let index = book.ledger.applied() + 1;
        book.ledger.apply(index, &protocol::CommandBatch { clock_ms: 0, wall_ms: 0, term: 5, commands });
    }
    book.apply_all(Vec::new());
    assert_eq!(book.ledger.newest(None).count() as u64, protocol::limits::ENDED_JOBS + 1);
    assert_eq!(book.ledger.newest(None).last().map(|job| job.id), Some(JobId(1)));
    assert_eq!(book.ledger.last_end(), 100_000);
}
