//! The records of batches: counts, the final job, rounds, and their ends.

use super::scene::*;
use super::start_times::scene;
use crate::{Effect, Ledger, LedgerLimits};
use alloc::sync::Arc;
use alloc::vec::Vec;
use protocol::forced::Forced;
use protocol::{
    Answer, Batch, BatchCounts, BatchRecord, BatchRound, Command, FactKind, FailureReason, JobExtensions,
    JobId, JobSpec, JobState, Parent, Refusal, Request, RoundStart, WantedEnd, Webhook,
};

const BATCH: JobId = JobId(99);

/// A job of the batch with one attempt.
fn item(retry_of: Option<u128>) -> JobSpec {
    let retry_of = retry_of.map(JobId);
    let extensions = JobExtensions { retry_of, batch: Some(BATCH), ..JobExtensions::default() };
    JobSpec { max_attempts: 1, extensions, ..spec("echo") }
}

/// The final job.
fn last(on: WantedEnd, retry_of: Option<u128>) -> JobSpec {
    let after = [Parent { job: BATCH, on, ended: None }].into();
    JobSpec { extensions: JobExtensions { after, ..item(retry_of).extensions }, ..item(None) }
}

fn round(start: RoundStart, first: u128, specs: Vec<JobSpec>) -> BatchRound {
    let has_final = specs.last().is_some_and(|spec| !spec.extensions.after.is_empty());
    let specs = specs.into_iter().map(Arc::new).collect();
    let jobs = Batch { first: JobId(first), specs, key: None, fingerprint: [0; 32] };
    BatchRound { batch: BATCH, start, has_final, jobs }
}

/// Items 100 to 99 + `items`, and a final job after them.
fn first_round(items: usize, on: Option<WantedEnd>) -> BatchRound {
    let specs = core::iter::repeat_n(item(None), items).chain(on.map(|on| last(on, None)));
    round(RoundStart::First { name: "import".into(), webhooks: Vec::new() }, 100, specs.collect())
}

fn retry(ended: u32, first: u128, specs: Vec<JobSpec>) -> BatchRound {
    round(RoundStart::Retry { ended }, first, specs)
}

fn answer(effects: &[Effect]) -> Option<&Answer> {
    effects.iter().find_map(|effect| match effect {
        Effect::Decided { answer, .. } => Some(answer),
        _ => None,
    })
}

fn submit(book: &mut Book, round: BatchRound) -> Vec<Effect> {
    let origin = book.origin();
    book.apply(Command::SubmitBatch { round: Arc::new(round), origin })
}

fn cancel(book: &mut Book) -> Vec<Effect> {
    let origin = book.origin();
    book.apply(Command::CancelBatch { batch: BATCH, origin })
}

/// Runs a queued job to its end.
fn end(book: &mut Book, job: u128, succeeds: bool) -> Vec<Effect> {
    book.assign(job, 1, BERT);
    book.finish(job, 1, BERT, if succeeds { success("done") } else { failure() })
}

fn record(book: &Book) -> &BatchRecord {
    book.ledger.batch(BATCH).expect("the batch is known")
}

/// Open, succeeded, failed and cancelled items.
fn counts(book: &Book) -> [u32; 4] {
    let BatchCounts { open, succeeded, failed, cancelled } = record(book).counts;
    [open, succeeded, failed, cancelled]
}

/// The rounds that ended with these effects, and how.
fn ends(effects: &[Effect]) -> Vec<(u32, JobState)> {
    let ends = facts(effects).into_iter().filter_map(|fact| match fact {
        FactKind::BatchEnded { batch: BATCH, round, state, .. } => Some((round, state)),
        _ => None,
    });
    ends.collect()
}

#[test]
fn the_final_job_starts_after_all_items_and_ends_the_batch() {
    let mut book = Book::new();
    let accepted = Answer::AllAccepted { first: JobId(100), jobs: 4, replayed: false };
    assert_eq!(answer(&submit(&mut book, first_round(3, Some(WantedEnd::Ended)))), Some(&accepted));
    assert_eq!((counts(&book), book.state(103)), ([3, 0, 0, 0], JobState::Blocked));
    end(&mut book, 100, true);
    end(&mut book, 101, false);
    assert!(is_void(&book.apply(Command::Ready { job: JobId(103) })), "an item is open");
    let restored = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!((restored.batch(BATCH), restored.digest()), (book.ledger.batch(BATCH), book.ledger.digest()));
    book.ledger = restored;
    let effects = book.cancel(102);
    assert_eq!(facts(&effects)[1..], [FactKind::Released { job: JobId(103) }]);
    assert_eq!((counts(&book), ends(&effects)), ([0, 1, 1, 1], Vec::new()));
    let shown = book.job(103).spec.extensions.after[0].ended;
    assert_eq!((shown, record(&book).end()), (Some(JobState::Failed), None));
    book.clock_ms = 7_000;
    assert_eq!(ends(&end(&mut book, 103, true)), [(1, JobState::Failed)]);
    let record = record(&book);
    assert_eq!((record.submitted_wall_ms, record.finished_wall_ms), (WALL_MS, Some(WALL_MS + 7_000)));
}

#[test]
fn the_end_of_each_round_is_owed_to_the_webhooks_of_the_batch() {
    let mut book = Book::new();
    let webhook = Webhook { url: "https://a.test/".into(), on: [JobState::Failed].into(), body: None };
    let start = RoundStart::First { name: "import".into(), webhooks: [Arc::new(webhook)].into() };
    submit(&mut book, round(start, 100, [item(None)].into()));
    end(&mut book, 100, false);
    submit(&mut book, retry(1, 200, [item(Some(100))].into()));
    end(&mut book, 200, false);
    submit(&mut book, retry(2, 300, [item(Some(200))].into()));
    assert_eq!(ends(&end(&mut book, 300, true)), [(3, JobState::Succeeded)], "nobody wants to know that");
    let restored = through_snapshot(&book.ledger, Ledger::new());
    let ids: Vec<_> = restored.owed_calls(0).map(|call| call.delivery()).collect();
    assert_eq!(ids, [std::format!("{BATCH}.1.1"), std::format!("{BATCH}.1.2")]);
}

#[test]
fn a_retry_repeats_what_did_not_succeed_and_of_two_one_goes_through() {
    let mut book = Book::new();
    submit(&mut book, first_round(3, Some(WantedEnd::Succeeded)));
    let round_2 =
        || retry(1, 200, [item(Some(101)), item(Some(102)), last(WantedEnd::Succeeded, Some(103))].into());
    let open = Answer::Refused(Refusal::BatchOpen { batch: BATCH });
    end(&mut book, 101, false);
    end(&mut book, 102, false);
    assert_eq!(answer(&submit(&mut book, round_2())), Some(&open), "an item is open");
    assert_eq!(ends(&end(&mut book, 100, true)), [(1, JobState::Failed)], "with the final job");
    assert_eq!(book.job(103).reason, Some(FailureReason::Dependency));

    for specs in [[item(Some(100))], [item(None)], [last(WantedEnd::Ended, Some(102))]] {
        assert_eq!(answer(&submit(&mut book, retry(1, 300, specs.into()))), Some(&open));
    }
    let accepted = Answer::AllAccepted { first: JobId(200), jobs: 3, replayed: false };
    assert_eq!(answer(&submit(&mut book, round_2())), Some(&accepted));
    let other = BatchRound { jobs: Batch { first: JobId(300), ..round_2().jobs }, ..round_2() };
    assert_eq!(answer(&submit(&mut book, other)), Some(&open));
    assert_eq!((counts(&book), record(&book).round), ([2, 1, 0, 0], 2));
    end(&mut book, 200, true);
    end(&mut book, 201, true);
    assert_eq!((book.state(202), counts(&book)), (JobState::Queued, [0, 3, 0, 0]));
    assert_eq!(ends(&end(&mut book, 202, false)), [(2, JobState::Failed)]);

    submit(&mut book, retry(2, 400, [last(WantedEnd::Succeeded, Some(202))].into()));
    assert_eq!(book.state(400), JobState::Queued, "nothing else is left to wait for");
    assert_eq!(ends(&end(&mut book, 400, true)), [(3, JobState::Succeeded)]);
    let again = retry(3, 500, [last(WantedEnd::Succeeded, Some(400))].into());
    assert_eq!(answer(&submit(&mut book, again)), Some(&open), "it succeeded");
}

#[test]
fn a_cancel_ends_all_jobs_at_once_and_starts_none() {
    let mut book = Book::new();
    submit(&mut book, first_round(3, Some(WantedEnd::Ended)));
    end(&mut book, 100, true);
    book.assign(101, 1, ANNA);
    let effects = cancel(&mut book);
    assert_eq!((answer(&effects), ends(&effects)), (Some(&Answer::Done), [(1, JobState::Cancelled)].into()));
    let cancelled = |fact: &FactKind| matches!(fact, FactKind::Cancelled { .. });
    assert_eq!(
        (facts(&effects).iter().filter(|fact| cancelled(fact)).count(), facts(&effects).len()),
        (3, 4)
    );
    assert_eq!((counts(&book), book.state(103)), ([0, 1, 0, 2], JobState::Cancelled));
    assert_eq!(answer(&cancel(&mut book)), Some(&Answer::Done), "it is cancelled");
    submit(
        &mut book,
        retry(1, 200, [item(Some(101)), item(Some(102)), last(WantedEnd::Ended, Some(103))].into()),
    );
    for job in [200, 201, 202] {
        end(&mut book, job, true);
    }
    assert_eq!(answer(&cancel(&mut book)), Some(&Answer::Refused(Refusal::Ended { job: BATCH })));
}

#[test]
fn a_job_that_is_retried_by_itself_counts_once() {
    let mut book = Book::new();
    submit(&mut book, first_round(2, Some(WantedEnd::Ended)));
    end(&mut book, 100, false);
    book.submit(200, item(Some(100)));
    book.submit(201, item(Some(100)));
    assert_eq!((counts(&book), record(&book).round), ([2, 0, 0, 0], 1));
    let batches = [200, 201].map(|job| book.job(job).spec.extensions.batch);
    assert_eq!(batches, [Some(BATCH), None], "the first retry replaces the job");
    end(&mut book, 201, true);
    end(&mut book, 101, true);
    assert_eq!((book.state(102), counts(&book)), (JobState::Blocked, [1, 1, 0, 0]));
    end(&mut book, 200, false);
    end(&mut book, 102, true);
    // After the end, it begins a round without the final job.
    book.submit(300, item(Some(200)));
    assert_eq!((counts(&book), record(&book).round, record(&book).end()), ([1, 1, 0, 0], 2, None));
    let effects = cancel(&mut book);
    assert_eq!((ends(&effects), book.state(300)), ([(2, JobState::Cancelled)].into(), JobState::Cancelled));
    // A job of a user cannot enter a batch.
    book.submit(400, item(None));
    assert_eq!(book.job(400).spec.extensions.batch, None);
}

#[test]
fn the_final_job_can_be_retried_by_itself_after_the_end() {
    let mut book = Book::new();
    submit(&mut book, first_round(1, Some(WantedEnd::Ended)));
    book.cancel(101);
    book.submit(200, item(Some(101)));
    assert_eq!(book.job(200).spec.extensions.batch, None, "an item is open");
    assert_eq!(ends(&end(&mut book, 100, true)), [(1, JobState::Cancelled)]);
    book.submit(201, item(Some(101)));
    assert_eq!(record(&book).final_job.map(|last| (last.job, last.end)), Some((JobId(201), None)));
    assert_eq!(ends(&end(&mut book, 201, true)), [(2, JobState::Succeeded)]);
}

#[test]
fn a_final_job_that_has_succeeded_runs_again_only_from_level_4_on() {
    for (level, rounds) in [(3, 1), (4, 2)] {
        let mut book = Book::new();
        book.apply(Command::Configure(protocol::ClusterChange::Level(level)));
        submit(&mut book, first_round(1, Some(WantedEnd::Ended)));
        end(&mut book, 100, true);
        end(&mut book, 101, true);
        submit(&mut book, retry(1, 200, alloc::vec![last(WantedEnd::Ended, Some(101))]));
        assert_eq!((book.ledger.level(), record(&book).round), (level, rounds));
        assert_eq!(book.ledger.holds(JobId(200)), level == 4);
    }
}

#[test]
fn a_forced_retry_replaces_a_success_once_and_only_from_level_7_on() {
    for (level, while_open, at_end) in [(6, [0, 2, 0, 0], [0, 2, 0, 0]), (7, [1, 1, 0, 0], [0, 1, 1, 0])] {
        let mut book = Book::new();
        book.apply(Command::Configure(protocol::ClusterChange::Level(level)));
        submit(&mut book, first_round(2, None));
        end(&mut book, 100, true);
        end(&mut book, 101, true);
        book.submit(200, item(Some(100)));
        let mut forced = item(Some(100));
        forced.extensions.forced = Some(Forced { cache_key: Some([1; 32]), was_cached: false }.into());
        book.submit(201, forced.clone());
        book.submit(202, forced);
        book.ledger = through_snapshot(&book.ledger, Ledger::new());
        assert_eq!(counts(&book), while_open);
        assert_eq!([200, 202].map(|job| book.job(job).spec.extensions.batch), [None, None]);
        end(&mut book, 201, false);
        assert_eq!((counts(&book), book.ledger.is_withdrawn(&[1; 32])), (at_end, true));
        book.cancel(202);
        assert!(!book.ledger.is_withdrawn(&[1; 32]));
    }
}

#[test]
fn a_job_can_wait_for_a_whole_batch() {
    let mut book = Book::new();
    let waits = |on| {
        let extensions = JobExtensions { batch: None, ..last(on, None).extensions };
        JobSpec { extensions, ..item(None) }
    };
    let unknown = Answer::Refused(Refusal::Unsettled { parent: BATCH });
    assert_eq!(book.submit(10, waits(WantedEnd::Ended)), unknown);
    submit(&mut book, first_round(1, Some(WantedEnd::Ended)));
    book.submit(11, waits(WantedEnd::Succeeded));
    end(&mut book, 100, false);
    assert!(is_void(&book.apply(Command::Ready { job: JobId(11) })), "the final job is open");
    end(&mut book, 101, true);
    // A retry that comes before the job is decided lets it wait on.
    book.submit(200, item(Some(100)));
    book.ledger = through_snapshot(&book.ledger, Ledger::new());
    assert!(is_void(&book.apply(Command::Ready { job: JobId(11) })), "the batch is open again");
    end(&mut book, 200, true);
    book.ledger = through_snapshot(&book.ledger, Ledger::new());
    book.apply(Command::Ready { job: JobId(11) });
    assert_eq!(book.state(11), JobState::Queued);
}

#[test]
fn the_latest_ended_batches_are_kept_and_all_open_ones() {
    let limits = LedgerLimits { ended_batches: 2, ..LedgerLimits::default() };
    let mut book = Book::with_limits(limits);
    for number in 1..=5 {
        let batch = JobId(number * 1_000);
        let extensions = JobExtensions { batch: Some(batch), ..JobExtensions::default() };
        let specs = [Arc::new(JobSpec { extensions, ..spec("echo") })].into();
        let jobs = Batch { first: JobId(batch.0 + 1), specs, key: None, fingerprint: [0; 32] };
        let start = RoundStart::First { name: "".into(), webhooks: Vec::new() };
        submit(&mut book, BatchRound { batch, start, has_final: false, jobs });
    }
    let known = |book: &Book| -> Vec<u128> {
        book.ledger.newest_batches(None).map(|record| record.id.0 / 1_000).collect()
    };
    for batch in [3, 1, 5] {
        end(&mut book, batch * 1_000 + 1, true);
    }
    assert_eq!(known(&book), [5, 4, 3, 2, 1]);
    book.ledger = through_snapshot(&book.ledger, Ledger::with_limits(limits));
    end(&mut book, 2_001, true);
    assert_eq!(known(&book), [5, 4, 2, 1], "the third ended first");
    assert!(book.ledger.newest_batches(Some(4)).map(|record| record.order).eq([2, 1]));
    let answers = book.submit(
        10,
        JobSpec {
            extensions: JobExtensions {
                retry_of: Some(JobId(3_001)),
                batch: Some(JobId(3_000)),
                ..JobExtensions::default()
            },
            ..spec("echo")
        },
    );
    assert!(matches!(answers, Answer::Accepted { .. }));
    assert_eq!(book.job(10).spec.extensions.batch, None, "its batch is forgotten");
}

#[test]
fn a_batch_runs_to_its_end_although_the_leader_changes() {
    let mut scene = scene(2);
    scene.call(ANNA, Request::SubmitBatch(first_round(4, Some(WantedEnd::Succeeded))));
    let after_batch = JobSpec { extensions: last(WantedEnd::Ended, None).extensions, ..spec("echo") };
    let extensions = JobExtensions { batch: None, ..after_batch.extensions.clone() };
    let waiting = scene.submit(JobSpec { extensions, ..after_batch });
    for _ in 0..4 {
        for job in (100..105).map(JobId).chain([waiting]) {
            if let Some((holder, attempt)) = scene.holder(job) {
                scene.finish(holder, attempt, success("done"));
            }
        }
        scene.promote();
        scene.advance(500);
    }
    let record = scene.ledger.batch(BATCH).expect("the batch is known");
    assert_eq!((record.end(), record.counts.succeeded), (Some(JobState::Succeeded), 4));
    assert_eq!(scene.state(waiting), JobState::Succeeded);
    assert_eq!(
        scene.call(ANNA, Request::CancelBatch { batch: JobId(7) }),
        Some(Answer::Refused(Refusal::NotFound))
    );
}

#[test]
fn from_level_3_on_a_batch_belongs_to_the_submitter_of_all_its_jobs() {
    let of = |name: &str, retry_of| JobSpec { submitter: name.into(), ..item(retry_of) };
    let accepted = |level, second| {
        let mut book = Book::new();
        book.apply(Command::Configure(protocol::ClusterChange::Level(level)));
        submit(
            &mut book,
            round(first_round(0, None).start, 100, [of("anna", None), of(second, None)].into()),
        );
        book
    };
    assert_eq!(
        (&record(&accepted(2, "anna")).submitter, &record(&accepted(3, "bert")).submitter),
        (&None, &None)
    );
    let mut book = accepted(3, "anna");
    let restored = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!(restored.batch(BATCH).unwrap().submitter.as_deref(), Some("anna"));
    end(&mut book, 100, false);
    book.submit(200, of("bert", Some(100)));
    assert_eq!(record(&book).submitter, None);
}
