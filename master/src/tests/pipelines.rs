//! Runs of pipelines in the ledger, and the retention of results that open jobs need.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;

use protocol::inputs::InputSource;
use protocol::limits::BATCH_JOBS;
use protocol::step::Step;
use protocol::{CacheRule, Command, FailureReason, JobId, JobSetting, JobState, Pipeline, Resolution};

use super::scene::*;
use crate::{Ledger, Retention};

const RUN: JobId = JobId(99);
const NO_FILES: Resolution = Resolution::Inputs { manifest: None, sections: vec![], cache: None };

/// Job 100 has succeeded, 101 stands for each of its results, and 102 comes last.
fn after_split() -> Book {
    let step = |position: usize| {
        let (after, each) = (
            position.checked_sub(1).into_iter().collect(),
            (position == 1).then_some(InputSource { position: 0, pattern: None }),
        );
        let mut job = spec("echo");
        job.extensions.cache = Some(CacheRule { key: [0; 32], max_age_ms: 1, answer: None }.into());
        job.extensions.step = Some(
            Step { run: RUN, position, name: position.to_string(), needs: vec![], after, each, item: None }
                .into(),
        );
        Arc::new(job)
    };
    let (mut book, pipeline) = (
        Book::new(),
        Pipeline { name: "report".into(), steps: (0..3).map(step).collect(), webhooks: vec![] },
    );
    let origin = book.origin();
    book.apply(Command::SubmitBatch { round: Arc::new(pipeline.run(RUN)), origin });
    succeed(&mut book, 100);
    book
}

fn resolve(book: &mut Book, job: u128, resolution: Resolution) -> JobState {
    let origin = book.origin();
    book.apply(Command::Resolve { jobs: Arc::new(vec![(JobId(job), resolution)]), origin });
    book.state(job)
}

fn succeed(book: &mut Book, job: u128) {
    assert_eq!(resolve(book, job, NO_FILES), JobState::Queued);
    book.assign(job, 1, BERT);
    book.finish(job, 1, BERT, success("done"));
}

fn items(count: usize) -> Resolution {
    Resolution::Items((0..count).map(|item| item.to_string()).collect())
}

#[test]
fn a_step_is_expanded_once_and_the_next_one_waits_for_all_its_jobs() {
    let mut book = after_split();
    assert_eq!(resolve(&mut book, 101, NO_FILES), JobState::Blocked, "it has no item yet");
    resolve(&mut book, 101, items(2));
    book.ledger = through_snapshot(&book.ledger, Ledger::new());
    resolve(&mut book, 101, items(2));
    assert!(book.ledger.resolvable(RUN, 0).eq([JobId(101), JobId(103)]));
    succeed(&mut book, 101);
    assert_eq!(resolve(&mut book, 102, NO_FILES), JobState::Blocked);
    succeed(&mut book, 103);
    succeed(&mut book, 102);
    assert_eq!(book.ledger.batch(RUN).unwrap().end(), Some(JobState::Succeeded));
}

#[test]
fn a_cache_key_is_not_updated_during_its_resolution() {
    let ledger = after_split().ledger;
    let requirement = [JobSetting::Requirement("env".into(), Some("new".into()))];
    assert!(ledger.updated_spec(JobId(101), &requirement, true).is_err());
    assert!(ledger.updated_spec(JobId(101), &[JobSetting::Priority(9)], true).is_ok());
    assert!(ledger.updated_spec(JobId(102), &requirement, true).is_ok(), "it still waits for 101");
}

#[test]
fn a_run_has_at_most_the_jobs_of_a_batch() {
    assert_eq!(resolve(&mut after_split(), 101, items(BATCH_JOBS - 2)), JobState::Blocked);
    let mut book = after_split();
    resolve(&mut book, 101, items(BATCH_JOBS - 1));
    book.apply(Command::Ready { job: JobId(102) });
    assert_eq!(
        [101, 102].map(|job| book.job(job).reason),
        [FailureReason::Input, FailureReason::Dependency].map(Some)
    );
}

#[test]
fn retention_waits_for_the_jobs_that_need_results() {
    let (mut book, nothing) = (after_split(), Retention { keep_jobs: 0, ..Retention::default() });
    assert_eq!(through_snapshot(&book.ledger, Ledger::new()).past_retention(&nothing, 0), None);
    book.cancel(101);
    book.cancel(102);
    assert_eq!(book.ledger.past_retention(&nothing, 0), Some(3));
}

#[test]
fn a_step_fails_if_its_items_exceed_the_open_jobs_of_its_submitter() {
    for (count, state) in [(4, JobState::Blocked), (5, JobState::Failed)] {
        let mut book = after_split();
        super::quotas::limit(&mut book, protocol::Quota { open: Some(5), ..Default::default() });
        assert_eq!(resolve(&mut book, 101, items(count)), state);
        let error = book.job(101).dependency_error().unwrap_or_default();
        assert_eq!(
            error.contains("4 more would exceed the limit of 5"),
            state == JobState::Failed,
            "{error}"
        );
    }
}
