//! The filters about the end of a job: cause, retries and time.

use super::*;
use crate::EndFilter;

fn fail(model: &mut Model, id: u128, retry_of: Option<u128>, stderr: String) {
    let mut spec = JobSpec { max_attempts: 1, ..submit::defaults("sh") };
    spec.extensions.retry_of = retry_of.map(JobId);
    let job = model.submit(id, spec);
    model.assign(job);
    let failure = Outcome::failure(FailureReason::Exit, "exit code 1".to_string());
    model.finish(job, Outcome { stderr: stderr.into(), exit_code: Some(1), ..failure });
}

fn run_some(model: &mut Model, first: u128) {
    (first..first + 10).for_each(|id| model.run(id, submit::defaults("echo")));
}

async fn found(model: &Model, history: &History, end: EndFilter) -> Vec<u128> {
    let filter = JobFilter { states: vec![JobState::Failed], end, ..JobFilter::default() };
    pages(model, history, &filter, 1).await.iter().map(|job| job.id.0).collect()
}

#[tokio::test]
async fn causes_and_times_are_found_wherever_the_job_is_kept() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let slow = model.submit(9, JobSpec { max_attempts: 1, ..submit::defaults("sh") });
    model.assign(slow);
    fail(&mut model, 1, None, format!("{}row 7 is bad\n", "a warning\n".repeat(500)));
    fail(&mut model, 2, None, "disk full".to_string());
    let (as_of, from_ms) = (model.ledger.last_end(), model.ledger.wall_ms() + 1);
    model.finish(slow, Outcome::failure(FailureReason::Timeout, "late".to_string()));
    run_some(&mut model, 10);
    fail(&mut model, 3, None, "row 12 is bad".to_string());
    let cause = protocol::Cause::of(&model.ledger.job(JobId(3)).unwrap()).map(|cause| cause.key);
    push_all(&mut model, &history);
    for is_written in [false, true] {
        if is_written {
            wait_written(&history, model.ledger.applied()).await;
        }
        let any = EndFilter::default;
        assert_eq!(found(&model, &history, EndFilter { cause, ..any() }).await, [3, 1]);
        assert_eq!(found(&model, &history, EndFilter { cause, as_of: Some(as_of), ..any() }).await, [1]);
        assert_eq!(found(&model, &history, EndFilter { from_ms: Some(from_ms), ..any() }).await, [3, 9]);
        let ended = history.ended(2, 4).await.unwrap();
        assert_eq!(ended.iter().map(|job| job.id.0).collect::<Vec<_>>(), [2, 9]);
    }
    history.close().await;
}

#[tokio::test]
async fn a_retry_is_known_wherever_it_is_kept_and_whenever_it_came() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let retried = |retried| EndFilter { retried: Some(retried), ..EndFilter::default() };
    (1..=4).for_each(|id| fail(&mut model, id, None, String::new()));
    // The first retry is in the tables before the first question, the second gets there between two questions.
    for (old, unretried) in [(1, [101, 4, 3, 2]), (2, [102, 101, 4, 3])] {
        fail(&mut model, 100 + old, Some(old), String::new());
        run_some(&mut model, 1_000 * old);
        push_all(&mut model, &history);
        wait_written(&history, model.ledger.applied()).await;
        assert_eq!(found(&model, &history, retried(false)).await, unretried);
    }
    let mut waiting = submit::defaults("sh");
    waiting.extensions.retry_of = Some(JobId(3));
    model.submit(103, waiting);
    assert_eq!(found(&model, &history, retried(true)).await, [3, 2, 1]);
    assert_eq!(history.retries(&model.ledger, 0).await.unwrap().of(JobId(2)), Some(JobId(102)));
    history.close().await;
}

#[tokio::test]
async fn a_forced_retry_is_found_although_no_job_has_failed() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    model.run(1, submit::defaults("echo"));
    let mut forced = submit::defaults("echo");
    forced.extensions.retry_of = Some(JobId(1));
    model.run(2, forced);
    run_some(&mut model, 10);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let retries = crate::retries_from(&model.ledger, Some(&history), 1).await.unwrap();
    assert_eq!(retries.of(JobId(1)), Some(JobId(2)));
    history.close().await;
}
