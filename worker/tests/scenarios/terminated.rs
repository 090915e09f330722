//! Programs that fail while their ephemeral node is being ended.

use std::sync::Arc;

use protocol::limits::RESEND_MS;
use protocol::{
    AttemptRef, Dispatch, FailureReason, JobId, LossCause, Offer, Outcome, ToMaster, ToNode, submit,
};
use worker::{Action, Worker};

const ATTEMPT: AttemptRef = AttemptRef { job: JobId(1), attempt: 1 };

fn running(is_ephemeral: bool) -> Worker {
    let offer = Offer { slots: 1, classes: ["sh".to_string()].into(), ..Offer::default() };
    let mut worker = Worker::new(offer).with_ephemeral(is_ephemeral);
    worker.on_session(true);
    let spec = Arc::new(submit::defaults("sh"));
    worker.on_message(ToNode::Dispatch(Dispatch { attempt: ATTEMPT, term: 1, spec }));
    worker
}

fn exit(code: i32) -> Outcome {
    Outcome { exit_code: Some(code), ..Outcome::failure(FailureReason::Exit, String::new()) }
}

/// Whether the leader was sent a result, and whether it was given the attempt back.
fn told(worker: &mut Worker) -> (bool, bool) {
    let (mut has_result, mut is_returned) = (false, false);
    for action in worker.drain() {
        match action {
            Action::Send(ToMaster::Result { .. }) => has_result = true,
            Action::Send(ToMaster::Report(report)) => {
                is_returned |= report.returned == [(ATTEMPT, LossCause::Abandoned)];
            }
            _ => {}
        }
    }
    (has_result, is_returned)
}

#[test]
fn a_failure_just_before_the_shutdown_does_not_count_and_an_earlier_one_does() {
    for (is_ephemeral, before_ms, counts) in
        [(true, RESEND_MS - 1, false), (true, RESEND_MS, true), (false, 0, true)]
    {
        let mut worker = running(is_ephemeral);
        worker.on_end(ATTEMPT, exit(1));
        worker.tick(before_ms);
        worker.on_session(true);
        worker.shut_down();
        assert_eq!(told(&mut worker), (counts, !counts), "{is_ephemeral} {before_ms}");
    }
}

#[test]
fn late_in_the_shutdown_only_an_end_by_a_signal_does_not_count() {
    let failure = |reason| Outcome::failure(reason, String::new());
    for (after_ms, outcome, counts) in [
        (0, exit(1), false),
        (0, failure(FailureReason::Timeout), true),
        (0, Outcome::success("ok".into()), true),
        (RESEND_MS, exit(1), true),
        (RESEND_MS, exit(143), false),
        (RESEND_MS, failure(FailureReason::Signal), false),
    ] {
        let mut worker = running(true);
        worker.shut_down();
        worker.tick(after_ms);
        worker.on_end(ATTEMPT, outcome.clone());
        assert_eq!(told(&mut worker), (counts, !counts), "{after_ms} {outcome:?}");
    }
}
