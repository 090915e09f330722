//! A worker that hands its attempts to the next run of its node.

use std::sync::Arc;

use protocol::{
    AttemptRef, Boot, Dispatch, ExpectedAttempts, JobId, LossCause, Offer, Outcome, ToMaster, ToNode,
};
use protocol::{codec, submit};
use worker::{Action, HandedAttempts, Worker, WorkerId};

fn attempt(job: u128) -> AttemptRef {
    AttemptRef { job: JobId(job), attempt: 1 }
}

fn dispatch(job: u128, class: &str, at_most_once: bool) -> ToNode {
    let mut spec = submit::defaults(class);
    spec.extensions.at_most_once = at_most_once;
    ToNode::Dispatch(Dispatch { attempt: attempt(job), term: 1, spec: Arc::new(spec) })
}

fn expected(jobs: &[u128]) -> ToNode {
    let expected = jobs.iter().copied().map(attempt).collect();
    ToNode::Expected(ExpectedAttempts { number: 1, report: 1, expected, roster: vec![] })
}

fn worker(slots: u32) -> Worker {
    Worker::new(Offer { slots, classes: ["echo".to_string()].into(), ..Offer::default() })
}

/// Job 1 has a result, 2 runs, 3 is being stopped, 4 was prefetched, a lab worker has 5, and 6 and 7 come too late.
fn handed() -> HandedAttempts {
    let mut old = worker(2);
    old.on_session(true);
    old.attach_lab_worker(WorkerId::Lab(1), "lab");
    (1..=4).for_each(|job| old.on_message(dispatch(job, "echo", false)));
    old.on_message(dispatch(5, "lab", false));
    old.on_end(attempt(1), Outcome::success("ok".into()));
    old.on_message(expected(&[1, 2, 4, 5]));
    old.prepare_restart();
    old.on_message(dispatch(6, "echo", false));
    old.on_message(dispatch(7, "echo", true));
    assert!(old.is_returning_unstarted());
    old.hand_over(Some(Boot(9)))
}

#[test]
fn the_next_run_reports_what_was_handed_over_and_never_returns_an_at_most_once_job() {
    assert_eq!(handed().running().collect::<Vec<_>>(), [attempt(2), attempt(3)]);
    let mut new = worker(2);
    new.take_over(handed());
    new.on_session(true);
    let outputs = new.drain();
    let [Action::Send(ToMaster::Report(report)), Action::Send(ToMaster::Result { attempt: ended, .. })] =
        &outputs[..]
    else {
        panic!("{outputs:?}")
    };
    assert_eq!(
        (&report.held[..], *ended, report.offer.draining),
        (&[attempt(2), attempt(3)][..], attempt(1), false)
    );
    let (unstarted, restarted) = (LossCause::NotStarted, LossCause::Restarted);
    assert_eq!(report.returned, [(attempt(4), unstarted), (attempt(5), restarted), (attempt(6), unstarted)]);
    new.on_message(expected(&[]));
    assert_eq!(new.drain(), [Action::Kill(attempt(2))], "the other one was told before");
}

#[test]
fn with_fewer_slots_nothing_starts_until_enough_has_ended() {
    let mut new = worker(1);
    new.take_over(handed());
    new.on_message(dispatch(2, "echo", false));
    new.on_message(dispatch(7, "echo", true));
    new.on_end(attempt(2), Outcome::success("ok".into()));
    assert_eq!(new.drain(), []);
    new.on_end(attempt(3), Outcome::success("ok".into()));
    assert!(matches!(&new.drain()[..], [Action::Run(run)] if run.attempt == attempt(7)));
}

#[test]
fn handed_attempts_keep_their_bytes() {
    let result = codec::encode(&Outcome::success("ok".into()));
    let bytes =
        [&[1, 9, 2, 2, 1, 0, 3, 1, 1, 1, 1, 1][..], &result, &[3, 4, 1, 4, 5, 1, 1, 6, 1, 4]].concat();
    assert_eq!(codec::encode(&handed()), bytes);
    assert_eq!(codec::decode(&bytes), Ok(handed()));
}
