//! The search in what jobs printed, and by the reason of a failure.

use super::*;
use crate::history::limits::SCAN_PRINTED_BYTES;

fn fail(model: &mut Model, id: u128, reason: FailureReason, (output, stderr): (String, &'static str)) {
    let job = model.submit(id, JobSpec { max_attempts: 1, ..submit::defaults("sh") });
    model.assign(job);
    let failure = Outcome::failure(reason, format!("ended by {}", reason.name()));
    model.finish(job, Outcome { output: output.into(), stderr: stderr.into(), ..failure });
}

fn printed(texts: &[&str]) -> JobFilter {
    JobFilter { printed: texts.iter().map(ToString::to_string).collect(), ..JobFilter::default() }
}

#[tokio::test]
async fn texts_and_reasons_are_found_wherever_the_job_is_kept() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let long = "x".repeat(50_000);
    fail(&mut model, 1, FailureReason::Exit, (format!("{long} ČAS VYPRŠEL {long}"), ""));
    fail(&mut model, 2, FailureReason::Exit, (long, "\u{1b}[31merror\u{1b}[0m: Timeout"));
    fail(&mut model, 3, FailureReason::Timeout, (String::new(), ""));
    (10..20).for_each(|id| model.run(id, submit::defaults("timeout")));
    fail(&mut model, 4, FailureReason::Memory, ("timeout".to_string(), ""));
    push_all(&mut model, &history);
    for is_written in [false, true] {
        if is_written {
            wait_written(&history, model.ledger.applied()).await;
        }
        let found = async |filter: JobFilter| -> Vec<u128> {
            pages(&model, &history, &filter, 1).await.iter().map(|job| job.id.0).collect()
        };
        assert_eq!(found(printed(&["timeout"])).await, [4, 3, 2]);
        assert_eq!(found(printed(&["čas vypršel"])).await, [1]);
        assert_eq!(found(printed(&["error: timeout", "xxx"])).await, [2]);
        let reasons = vec![FailureReason::Exit, FailureReason::Memory];
        assert_eq!(found(JobFilter { reasons: reasons.clone(), ..JobFilter::default() }).await, [4, 2, 1]);
        assert_eq!(found(JobFilter { reasons, ..printed(&["timeout"]) }).await, [4, 2]);
    }
    history.close().await;
}

#[tokio::test]
async fn a_page_ends_when_enough_output_was_searched_and_the_next_goes_on_there() {
    let mut model = Model::new();
    fail(&mut model, 1, FailureReason::Exit, ("wanted".to_string(), ""));
    fail(&mut model, 2, FailureReason::Exit, ("x".repeat(SCAN_PRINTED_BYTES), ""));
    let page =
        async |below| list_jobs(model.ledger.clone(), None, printed(&["wanted"]), below, 50).await.unwrap();
    let first = page(None).await;
    assert!(first.jobs.is_empty() && first.next.is_some());
    let second = page(first.next).await;
    assert_eq!((second.jobs[0].job.id, second.next), (JobId(1), None));
}
