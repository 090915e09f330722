//! A running job is requeued: its next attempt waits until the old one is gone, however that ends.

use super::retries::once;
use super::scene::*;
use protocol::limits::REPORT_MS;
use protocol::{
    Adjustment, Answer, ClusterChange, Command, CommandBatch, JobId, JobSpec, JobState, LossCause, Refusal,
    Request,
};

fn scene(level: u16) -> Scene {
    let mut scene = super::start_times::scene(1);
    let level = Command::Configure(ClusterChange::Level(level));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: scene.wall_ms, term: 5, commands: [level].into() });
    scene
}

fn single_try() -> JobSpec {
    JobSpec { max_attempts: 1, max_lost: 1, ..spec("echo") }
}

fn requeue(scene: &mut Scene, job: JobId) -> Answer {
    scene.call(ANNA, Request::Adjust { job, adjustment: Adjustment::Requeue(1) }).expect("an answer")
}

/// The current attempt, and whether it is being stopped.
fn current(scene: &Scene, job: JobId) -> Option<(u32, bool)> {
    scene.ledger.job(job)?.current().map(|attempt| (attempt.number, attempt.details.is_requeued))
}

#[test]
fn the_next_attempt_waits_for_the_old_one_also_under_a_new_leader() {
    // Without a result, the attempt had not started.
    for outcome in [Some(success("saved")), Some(failure()), None] {
        let mut scene = scene(3);
        let job = scene.submit(single_try());
        let (node, attempt) = scene.holder(job).expect("it runs");
        assert_eq!(requeue(&mut scene, job), Answer::Done);
        scene.promote();
        for _ in 0..4 {
            // The worker has been told to stop it, but the program takes its time.
            scene.workers.get_mut(&node).expect("a worker").held.insert(attempt);
            scene.report(node);
            scene.process();
        }
        assert_eq!(current(&scene, job), Some((1, true)));
        assert_eq!(scene.holder(job), None);
        if let Some(outcome) = outcome {
            scene.finish(node, attempt, outcome);
        }
        scene.advance(4 * REPORT_MS);
        assert_eq!(requeue(&mut scene, job), Answer::Done, "a late repetition");
        assert_eq!(current(&scene, job), Some((2, false)));
    }
}

#[test]
fn neither_the_loss_nor_a_late_success_of_a_requeued_attempt_ends_its_job() {
    let mut book = Book::new();
    book.submit(1, single_try());
    book.assign(1, 1, BERT);
    let origin = book.origin();
    book.apply(Command::Adjust { job: JobId(1), adjustment: Adjustment::Requeue(1), origin });
    assert!(is_void(&book.requeue(1, 1, LossCause::Late)), "a late attempt still runs");
    book.requeue(1, 1, LossCause::Silent);
    assert!(is_void(&book.finish(1, 1, BERT, success("saved"))));
    assert_eq!((book.state(1), book.job(1).lost), (JobState::Queued, 0));
}

#[test]
fn a_requeue_is_refused_for_at_most_once_and_below_level_3() {
    for (level, job) in [(3, once("echo")), (2, spec("echo"))] {
        let mut scene = scene(level);
        let job = scene.submit(job);
        let before = scene.ledger.digest();
        assert!(matches!(
            requeue(&mut scene, job),
            Answer::Refused(Refusal::Impossible(_) | Refusal::NotNow(_))
        ));
        assert_eq!((current(&scene, job), scene.ledger.digest() == before), (Some((1, false)), level < 3));
    }
}
